//! Waiting for what a pass could not finish: ReadIndex, commits, and routing again what did not happen.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_command::{Target, WireError};
use kvorum_group::{ChunkJob, ChunkOutcome, Group};
use kvorum_protocol::{Protocol, Replies, Reply};
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::GroupId;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::clients::Account;
use crate::execute::batch::request_batch::{Load, Pass, RequestBatch, Task, Trust, is_of_load};
use crate::forward::{Backoff, Deadline, Leader, Subject, find_leader, refusal_at};
use crate::local_node::LocalNode;
use crate::session::{ReplyLocation, Session};

impl RequestBatch {
    /// Afterwards every step has its reply, or an unknown outcome. Steps at the end may have been removed, undone.
    pub async fn settle(&mut self, pass: &mut Pass<'_>, deadline: &mut Deadline) {
        if pass.reply.first_large().is_some() {
            pass.session.client.account.note_pins();
        }
        let mut backoff = Backoff::MIN;
        // A refused ReadIndex is a part of the wait. Groups are asked also when the pipeline's deadline is over.
        let mut of_reads = deadline.rest_or_new();
        loop {
            if self.dispel_doubts(pass, &mut of_reads).await {
                // A successful ReadIndex does not count against the next one's deadline.
                of_reads = deadline.rest_or_new();
            } else if !deadline.has_begun() {
                *deadline = of_reads;
            }
            let began = deadline.has_begun().then(Instant::now);
            let forwarded = if self.has_forwarded { Box::pin(self.forward(pass)).await } else { Vec::new() };
            let has_answers = self.answer_locally(pass).await;
            if (!forwarded.is_empty() && Box::pin(self.await_forwarded(forwarded, pass)).await) || has_answers {
                // A leader may answer a part of a call or chunk, which is progress and no reason to wait.
                (*deadline, backoff) = (Deadline::default(), Backoff::NONE);
            }
            if let Some(cut) = self.cut {
                self.truncate(cut);
            }
            debug_assert!(!self.has_jobs, "a read with a job would be routed again");
            let mut again: Vec<usize> = Vec::new();
            again.extend((0..self.steps.len()).filter(|step| self.steps[*step].location == ReplyLocation::Pending));
            let may_cut = (has_answers || self.has_forwarded) && !planted::is(Bug::RevokedReadRunsAlone);
            if again.first().is_none_or(|first| may_cut && self.cut_at(*first)) {
                began.into_iter().for_each(|began| deadline.exclude(began));
                return;
            }
            began.into_iter().for_each(|began| deadline.note_attempt(began));
            if !self.long_replies.is_empty() {
                let began = Instant::now();
                Box::pin(self.gather_tails(pass)).await;
                deadline.exclude(began);
            }
            // Boxed: these are rare, and their state would be copied at every write.
            Box::pin(
                backoff.pause(&mut pass.shared.local.control.routes.changes(), deadline.until(&pass.shared.local)),
            )
            .await;
            Box::pin(self.route_again(&again, pass, deadline)).await;
            if !deadline.is_over(&pass.shared.local) {
                of_reads = *deadline;
            }
            again.retain(|step| self.is_pending(*step));
            self.execute_all(&again, pass);
        }
    }

    /// Makes one attempt for the steps of local groups. Those that have not happened stay pending.
    pub async fn settle_once(&mut self, pass: &mut Pass<'_>) {
        self.dispel_doubts(pass, &mut Deadline::default()).await;
        self.mark(pass);
        self.answer_locally(pass).await;
        if let Some(cut) = self.cut {
            self.truncate(cut);
        }
    }

    /// Finishes the jobs and the chunks. Returns whether a chunk has answered any step.
    ///
    /// § The jobs so far go first. A write may wait for memory, and for the very records that they hold.
    async fn answer_locally(&mut self, pass: &mut Pass<'_>) -> bool {
        if self.has_jobs {
            Box::pin(self.finish_jobs(pass)).await;
        }
        debug_assert!(
            self.cut.is_none_or(|cut| self.steps.iter().skip(cut).all(|step| step.changes_nothing())),
            "a write is both submitted and left for the next batch"
        );
        let has_answers = self.submit(pass.session).await;
        if self.has_jobs {
            Box::pin(self.finish_jobs(pass)).await;
        }
        has_answers
    }

    /// § Runs one ReadIndex per doubtful group *before* its chunk is submitted, because reads that precede the
    /// pipeline's own writes must not see those writes. False if a group has refused the ReadIndex.
    async fn dispel_doubts(&mut self, pass: &mut Pass<'_>, deadline: &mut Deadline) -> bool {
        let doubtful: Vec<usize> =
            (0..self.loads.len()).filter(|load| self.loads[*load].trust == Trust::Doubtful).collect();
        doubtful.is_empty() || Box::pin(self.confirm_loads(doubtful, pass, deadline)).await
    }

    async fn confirm_loads(&mut self, doubtful: Vec<usize>, pass: &mut Pass<'_>, deadline: &mut Deadline) -> bool {
        for load in self.loads.iter_mut().filter(|load| load.trust == Trust::Doubtful) {
            if std::mem::take(&mut load.needs_level) {
                let give_up = Instant::now() + pass.shared.config.park_time_max();
                pass.shared.local.control.peers.wait_for_level_rise(give_up).await;
                load.chunk = load.new_chunk();
            }
        }
        let groups: Vec<Arc<Group>> = doubtful.iter().map(|load| self.loads[*load].group.clone()).collect();
        let give_up = deadline.until(&pass.shared.local);
        let indexes =
            join_all(groups.iter().map(|group| tokio::time::timeout_at(give_up, group.read_past_lease()))).await;
        let mut all = true;
        for (load, result) in doubtful.iter().zip(indexes) {
            // Without a leader the group's steps stay pending and are routed again.
            if matches!(result, Ok(Ok(()))) {
                self.loads[*load].trust = Trust::Indexed;
            } else {
                all = false;
            }
        }
        let indexed = |load: usize| self.loads[load].trust == Trust::Indexed;
        let steps: Vec<usize> = (0..self.steps.len())
            .filter(|step| {
                let step = &self.steps[*step];
                step.location == ReplyLocation::Pending
                    && doubtful.iter().any(|load| indexed(*load) && is_of_load(step, *load))
            })
            .collect();
        self.execute_all(&steps, pass);
        all
    }

    /// Submits all chunks at once and takes in what became of them. Returns whether any step was answered.
    async fn submit(&mut self, session: &mut Session) -> bool {
        let mut loaded = self.loads.iter_mut().filter(|load| !load.chunk.is_empty());
        let take = |load: &mut Load| {
            let empty = load.new_chunk();
            let mut chunk = std::mem::replace(&mut load.chunk, empty);
            session.describe_chunk(&mut chunk, load.group.id());
            (load.group.clone(), chunk, std::mem::take(&mut load.items))
        };
        let waiting: Vec<_> = match (loaded.next(), loaded.next()) {
            (None, _) => return false,
            (Some(only), None) => {
                let (group, chunk, items) = take(only);
                let outcome = match planted::is(Bug::TimerRefusesLoggedWrite) {
                    true => Box::pin(refused_by_timer(group.submit(chunk), items.len())).await,
                    false => group.submit(chunk).await,
                };
                note_pins(&outcome, &session.client.account);
                return self.take_in(group.id(), outcome, &items, session);
            }
            (Some(first), Some(second)) => [first, second].into_iter().chain(loaded).map(take).collect(),
        };
        let account = &session.client.account;
        let outcomes = join_all(waiting.into_iter().map(|(group, chunk, items)| async move {
            let outcome = group.submit(chunk).await;
            note_pins(&outcome, account);
            (group.id(), outcome, items)
        }));
        let mut has_answers = false;
        for (group, outcome, items) in outcomes.await {
            has_answers |= self.take_in(group, outcome, &items, session);
        }
        has_answers
    }

    fn take_in(&mut self, group: GroupId, outcome: ChunkOutcome, items: &[usize], session: &mut Session) -> bool {
        match outcome {
            ChunkOutcome::Replied { entry, replies, ends, jobs } => {
                session.note_answer(group, entry);
                debug_assert_eq!(ends.len(), items.len());
                self.place_replies(replies, &ends, items);
                for ChunkJob { item, job } in jobs {
                    self.steps[items[item]].job = Some(job);
                    self.has_jobs = true;
                }
            }
            // § None of it happened: all of the chunk stays pending and is routed again, in order, and planned again.
            ChunkOutcome::Reroute | ChunkOutcome::FoundNothing { .. } | ChunkOutcome::Unlogged { .. } => (),
            ChunkOutcome::Unknown => items.iter().for_each(|step| self.steps[*step].location = ReplyLocation::Unknown),
        }
        items.iter().any(|step| matches!(self.steps[*step].location, ReplyLocation::Foreign { .. }))
    }

    pub fn place_replies(&mut self, replies: Replies, ends: &[u32], items: &[usize]) {
        debug_assert!(ends.len() <= items.len(), "there are more replies than commands");
        let buffer = self.buffers.len() as u32;
        let mut start = 0;
        for (step, end) in items.iter().zip(ends.iter().copied()) {
            // An empty reply: the slot had left the group, or the log entry was full. The step stays pending.
            if end > start {
                self.steps[*step].location = ReplyLocation::Foreign { buffer, start, end };
            }
            start = end;
        }
        self.buffers.push(replies);
    }

    /// Gives each of these steps a new route, waiting where there is none yet. A step that now belongs elsewhere is
    /// answered.
    async fn route_again(&mut self, again: &[usize], pass: &mut Pass<'_>, deadline: &mut Deadline) {
        self.close_loads();
        pass.session.refresh_permissions(&pass.shared.users);
        // § All by the same routes; see `Pipeline::collect`.
        loop {
            let version = pass.shared.local.control.routes.version();
            self.give_routes(again, pass, deadline).await;
            if version == pass.shared.local.control.routes.version() {
                return;
            }
        }
    }

    /// Ends the batch ahead of a pending step that was taken in while the cluster had one group, and has to be split
    /// now. The pipeline then dispatches it again. Returns whether the batch was cut.
    ///
    /// § It is not cut if a later write has happened, which the split command would overtake. The step gets CROSSSLOT
    /// then.
    fn cut_for_split(&mut self, step: usize, target: Target, local: &LocalNode) -> bool {
        let is_joint = target.is_joint && !local.config.cluster_enabled && target.row.split.is_some();
        let cuts = is_joint && !local.has_single_group() && self.can_be_repeated_from(step);
        if cuts {
            self.cut_ahead_of(step);
        }
        cuts
    }

    /// False also for a step that was cut off the batch.
    fn is_pending(&self, step: usize) -> bool {
        self.steps.get(step).is_some_and(|step| step.location == ReplyLocation::Pending)
    }

    async fn give_routes(&mut self, again: &[usize], pass: &mut Pass<'_>, deadline: &mut Deadline) {
        for step in again.iter().filter(|step| self.is_pending(**step)).copied().collect::<Vec<_>>() {
            let Some(target) = self.steps[step].task.target() else { continue };
            let detour = pass.session.detour(target.row, target.key_slot, &pass.shared.local);
            let found = find_leader(
                Subject::KeySlot(target.key_slot),
                detour,
                pass.bytes.len(),
                &pass.shared.forwarder(),
                deadline,
            )
            .await;
            let args = pass.requests.get(self.steps[step].request, pass.bytes);
            let refusal = if let Ok(Leader::Local(group)) = &found {
                refusal_at(group, target, &args, &pass.shared.local)
            } else {
                // § The next call claims that it was checked against the users as they are now.
                let denial = pass.session.permissions.check_in(pass.session.database, target.row, &args).err();
                denial.inspect(|denial| pass.session.note_refusal(denial, &pass.shared.access())).map(Into::into)
            };
            if self.cut_for_split(step, target, &pass.shared.local) {
                return;
            }
            let error = match found.and_then(|leader| deadline.check(&pass.shared.local).map(|()| leader)) {
                _ if let Some(error) = refusal => error,
                Ok(Leader::Local(group)) => {
                    self.steps[step].task =
                        Task::Keyed { target, load: self.load_of(group, &pass.shared.local, pass.session) };
                    continue;
                }
                Ok(Leader::Remote(node)) => {
                    (self.steps[step].task, self.has_forwarded) = (Task::Forwarded { target, node }, true);
                    continue;
                }
                Err(error) => {
                    pass.session.note_redirect();
                    error
                }
            };
            let start = pass.reply.len();
            error.reply(pass.reply);
            self.steps[step].location = ReplyLocation::Own { start, end: pass.reply.len() };
        }
    }
}

/// The replies of one group wait for those of the batch's other groups and nodes.
#[inline]
fn note_pins(outcome: &ChunkOutcome, account: &Account) {
    if matches!(outcome, ChunkOutcome::Replied { replies, .. } if replies.shared_values().next().is_some()) {
        account.note_pins();
    }
}

/// The planted bug `TimerRefusesLoggedWrite`.
async fn refused_by_timer(outcome: impl Future<Output = ChunkOutcome>, item_count: usize) -> ChunkOutcome {
    tokio::time::timeout(Duration::from_secs(5), outcome).await.unwrap_or_else(|_| {
        let (mut reply, mut ends) = (Reply::new(Protocol::Resp2), Vec::new());
        for _ in 0..item_count {
            WireError::NoMemoryLeft.reply(&mut reply);
            ends.push(reply.len() as u32);
        }
        ChunkOutcome::Replied { entry: 0, replies: reply.into_replies(), ends, jobs: Vec::new() }
    })
}

/// Runs `work` where it blocks nobody, once there is a permit for it.
///
/// § The work gives the permit back, not who waits for it: it goes on when a client has gone.
pub async fn compute<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let permit = permits.clone().acquire_owned().await.map_err(io::Error::other)?;
    kvorum_raft::blocking(move || {
        let _permit = permit;
        work()
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_computation_keeps_its_permit_until_it_ends_whoever_waits_for_it() {
        let permits = Arc::new(Semaphore::new(1));
        let (end, ended) = sync_channel::<()>(0);
        let begun = compute(&permits, move || ended.recv()).now_or_never();
        assert!(begun.is_none() && permits.available_permits() == 0, "it goes on, and nobody waits");
        assert!(compute(&permits, || ()).now_or_never().is_none(), "one that is given up before its turn");
        end.send(()).unwrap();
        assert_eq!(compute(&permits, || 7).await.unwrap(), 7);
        assert_eq!(permits.available_permits(), 1);
    }
}
