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

use crate::clients::{Account, Paused};
use crate::execute::batch::attempts::{AttemptOutcome, Next, Waits, next_after};
use crate::execute::batch::request_batch::{BatchContext, GroupPart, RequestBatch, Step, Task, Trust, is_of_part};
use crate::forward::{Deadline, Leader, RoutesVersion, Subject, find_leader, refusal_at};
use crate::local_node::LocalNode;
use crate::session::{HangUp, ReplyLocation, Session};

impl RequestBatch {
    /// Repeats attempts until every step has its reply, or an unknown outcome. Steps at the end may be removed instead,
    /// undone. A step that finds no leader before `deadline` gets CLUSTERDOWN.
    pub async fn settle(&mut self, context: &mut BatchContext<'_>, deadline: &mut Deadline, hang_up: HangUp<'_>) {
        if context.reply.first_large().is_some() {
            context.session.client.account.note_pins();
        }
        let mut waits = Waits::new(deadline);
        loop {
            if self.confirm_reads_by_read_index(context, &mut waits.read_index).await {
                waits.note_confirmed_reads();
            } else {
                waits.note_refused_read_index();
            }
            waits.begin_attempt();
            // The rare steps are boxed, because their state would be copied at every write.
            let calls = if self.has_forwarded { Box::pin(self.forward(context)).await } else { Vec::new() };
            let has_local_answers = self.answer_locally(context).await;
            let has_remote_answers = !calls.is_empty() && Box::pin(self.await_forwarded(calls, context)).await;
            if let Some(cut) = self.cut {
                self.truncate(cut);
            }
            debug_assert!(!self.has_jobs, "a read with a job would be routed again");
            let first_pending = self.steps.iter().position(|step| step.location == ReplyLocation::Pending);
            let outcome = AttemptOutcome {
                has_local_answers,
                has_remote_answers,
                has_forwarded: self.has_forwarded,
                first_pending,
                can_repeat_rest: first_pending
                    .is_some_and(|first| self.can_be_repeated_from(first) && !planted::is(Bug::RevokedReadRunsAlone)),
            };
            let next = next_after(outcome);
            waits.end_attempt(outcome, next);
            match next {
                Next::Finish => return,
                Next::CutAheadOf(step) => return self.cut_ahead_of(step),
                // The pipeline waits for the pause, since it can send the earlier replies meanwhile.
                Next::Retry
                    if let Some(first) = first_pending.filter(|_| outcome.can_repeat_rest)
                        && self.has_paused_write(context) =>
                {
                    return self.cut_ahead_of(first);
                }
                Next::Retry => Box::pin(self.prepare_retry(context, &mut waits, hang_up)).await,
            }
        }
    }

    /// A leader turns back the writes that were on their way when CLIENT PAUSE began.
    fn has_paused_write(&self, context: &BatchContext<'_>) -> bool {
        let is_pending_write = |step: &Step| step.location == ReplyLocation::Pending && !step.changes_nothing();
        context.shared.pause.paused().is_some() && self.steps.iter().any(is_pending_write)
    }

    /// Pauses, routes the pending steps again, and runs a pass over those that have found a leader.
    async fn prepare_retry(&mut self, context: &mut BatchContext<'_>, waits: &mut Waits<'_>, hang_up: HangUp<'_>) {
        let local = &context.shared.local;
        let mut pending: Vec<usize> = (0..self.steps.len()).filter(|step| self.is_pending(*step)).collect();
        if !self.long_replies.is_empty() {
            let began = Instant::now();
            self.gather_tails(context).await;
            waits.leaders.exclude(began);
        }
        if self.has_paused_write(context) {
            let pause = &context.shared.pause;
            if hang_up.drop_if_paused(pause, pause.outlast(Paused::Writes)).await.is_none() {
                for step in pending {
                    self.steps[step].location = ReplyLocation::Unknown;
                }
                return;
            }
            *waits.leaders = Deadline::default();
        }
        waits.backoff.pause(&mut local.control.routes.changes(), waits.leaders.until(local)).await;
        self.route_again(&pending, context, waits.leaders).await;
        waits.note_new_routes(local);
        pending.retain(|step| self.is_pending(*step));
        self.execute_all(&pending, context);
    }

    /// Makes one attempt for the steps of local groups. Those that have not happened stay pending.
    pub async fn settle_once(&mut self, context: &mut BatchContext<'_>) {
        self.confirm_reads_by_read_index(context, &mut Deadline::default()).await;
        self.mark(context);
        self.answer_locally(context).await;
        if let Some(cut) = self.cut {
            self.truncate(cut);
        }
    }

    /// Finishes the jobs and the chunks. Returns whether a chunk has answered any step.
    ///
    /// § The jobs so far go first. A write may wait for memory, and for the very records that they hold.
    async fn answer_locally(&mut self, context: &mut BatchContext<'_>) -> bool {
        if self.has_jobs {
            Box::pin(self.finish_jobs(context)).await;
        }
        debug_assert!(
            self.cut.is_none_or(|cut| self.steps.iter().skip(cut).all(|step| step.changes_nothing())),
            "a write is both submitted and left for the next batch"
        );
        let has_answers = self.submit(context.session).await;
        if self.has_jobs {
            Box::pin(self.finish_jobs(context)).await;
        }
        has_answers
    }

    /// § Runs one ReadIndex per doubtful group *before* its chunk is submitted, because reads that precede the
    /// pipeline's own writes must not see those writes. False if a group has refused the ReadIndex.
    async fn confirm_reads_by_read_index(&mut self, context: &mut BatchContext<'_>, deadline: &mut Deadline) -> bool {
        let doubtful: Vec<usize> =
            (0..self.parts.len()).filter(|part| self.parts[*part].trust == Trust::Doubtful).collect();
        doubtful.is_empty() || Box::pin(self.confirm_parts(doubtful, context, deadline)).await
    }

    async fn confirm_parts(
        &mut self,
        doubtful: Vec<usize>,
        context: &mut BatchContext<'_>,
        deadline: &mut Deadline,
    ) -> bool {
        for part in self.parts.iter_mut().filter(|part| part.trust == Trust::Doubtful) {
            if std::mem::take(&mut part.needs_level) {
                context.shared.local.await_level_rise().await;
                part.chunk = part.new_chunk();
            }
        }
        let groups: Vec<Arc<Group>> = doubtful.iter().map(|part| self.parts[*part].group.clone()).collect();
        let give_up = deadline.until(&context.shared.local);
        let indexes =
            join_all(groups.iter().map(|group| tokio::time::timeout_at(give_up, group.read_past_lease()))).await;
        let mut all = true;
        for (part, result) in doubtful.iter().zip(indexes) {
            // Without a leader the group's steps stay pending and are routed again.
            if matches!(result, Ok(Ok(()))) {
                self.parts[*part].trust = Trust::Indexed;
            } else {
                all = false;
            }
        }
        let indexed = |part: usize| self.parts[part].trust == Trust::Indexed;
        let steps: Vec<usize> = (0..self.steps.len())
            .filter(|step| {
                let step = &self.steps[*step];
                step.location == ReplyLocation::Pending
                    && doubtful.iter().any(|part| indexed(*part) && is_of_part(step, *part))
            })
            .collect();
        self.execute_all(&steps, context);
        all
    }

    /// Submits all chunks at once and takes in what became of them. Returns whether any step was answered.
    async fn submit(&mut self, session: &mut Session) -> bool {
        let mut submitted = self.parts.iter_mut().filter(|part| !part.chunk.is_empty());
        let take = |part: &mut GroupPart| {
            let empty = part.new_chunk();
            let mut chunk = std::mem::replace(&mut part.chunk, empty);
            session.describe_chunk(&mut chunk, part.group.id());
            chunk.may_be_early = true;
            (part.group.clone(), chunk, std::mem::take(&mut part.items))
        };
        let waiting: Vec<_> = match (submitted.next(), submitted.next()) {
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
            (Some(first), Some(second)) => [first, second].into_iter().chain(submitted).map(take).collect(),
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
            ChunkOutcome::Replied { entry, replies, ends, jobs, times } => {
                self.worked += times.shared;
                for (item, took) in times.long_items {
                    self.steps[items[item]].add_work(took);
                }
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
            ChunkOutcome::Unknown => {
                for step in items {
                    self.steps[*step].location = ReplyLocation::Unknown;
                }
            }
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
    async fn route_again(&mut self, again: &[usize], context: &mut BatchContext<'_>, deadline: &mut Deadline) {
        self.close_parts();
        context.session.refresh_permissions(&context.shared.users);
        let mut version = RoutesVersion::new(&context.shared.local);
        while version.needs_routing() {
            self.give_routes(again, context, deadline).await;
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

    async fn give_routes(&mut self, again: &[usize], context: &mut BatchContext<'_>, deadline: &mut Deadline) {
        for step in again.iter().filter(|step| self.is_pending(**step)).copied().collect::<Vec<_>>() {
            let Some(target) = self.steps[step].task.target() else { continue };
            let detour = context.session.detour(target.row, target.key_slot, &context.shared.local);
            let found = find_leader(
                Subject::KeySlot(target.key_slot),
                detour,
                context.bytes.len(),
                &context.shared.forwarder(),
                deadline,
            )
            .await;
            let args = context.requests.get(self.steps[step].request, context.bytes);
            let refusal = if let Ok(Leader::Local(group)) = &found {
                refusal_at(group, target, &args, &context.shared.local)
            } else {
                // § The next call claims that it was checked against the users as they are now.
                let denial = context.session.permissions.check_in(context.session.database, target.row, &args).err();
                denial.inspect(|denial| context.session.note_refusal(denial, &context.shared.access())).map(Into::into)
            };
            if self.cut_for_split(step, target, &context.shared.local) {
                return;
            }
            let error = match found.and_then(|leader| deadline.check(&context.shared.local).map(|()| leader)) {
                _ if let Some(error) = refusal => error,
                Ok(Leader::Local(group)) => {
                    self.steps[step].task =
                        Task::Keyed { target, part: self.part_of(group, &context.shared.local, context.session) };
                    continue;
                }
                Ok(Leader::Remote(node)) => {
                    self.steps[step].task = Task::Forwarded { target, node };
                    self.has_forwarded = true;
                    continue;
                }
                Err(error) => {
                    context.session.note_redirect();
                    error
                }
            };
            let start = context.reply.len();
            error.reply(context.reply);
            self.steps[step].location = ReplyLocation::Own { start, end: context.reply.len() };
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
        let mut reply = Reply::new(Protocol::Resp2);
        let mut ends = Vec::new();
        for _ in 0..item_count {
            WireError::NoMemoryLeft.reply(&mut reply);
            ends.push(reply.len() as u32);
        }
        ChunkOutcome::unapplied(reply.into_replies(), ends)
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
