//! Reads and writes whose replies are large copies, and so need room (`server/state/budget/`).

use kvorum_command::{Row, WireError};
use kvorum_protocol::{Args, REPLY_BYTES_MAX, Reply};
use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Grant};
use kvorum_runtime::planted::{self, Bug};
use kvorum_runtime::task;

use crate::batch::request_batch::{Job, Pass, RequestBatch, Task};
use crate::client::{ReplyLocation, compute_reply, fetch_ahead};
use crate::state::Shared;

/// With so many bytes of computed replies, the reads at the end of a batch are left for the next one.
const COMPUTED_BYTES: usize = 1 << 20;
/// A read with fewer words is a job if its reply copies much. MGET and its kind are not, nor SORT_RO with patterns.
const METERED_WORDS_MIN: usize = 256;

/// Runs a command under its bucket's lock, and replaces a reply for which the node has no memory by an error.
#[inline]
pub fn within_room<T>(
    row: &Row,
    args: &Args<'_>,
    shared: &Shared,
    reply: &mut Reply,
    run: impl FnOnce(&mut Reply) -> T,
) -> T {
    let (start, is_metered) = (reply.len(), args.len() >= METERED_WORDS_MIN || row.check_reach.is_some());
    if is_metered {
        reply.set_meter(shared.clients.budget.room.replies.clone());
    }
    let outcome = run(reply);
    if is_metered && !reply.end_meter(start) {
        WireError::NoMemoryLeft.reply(reply);
    }
    outcome
}

impl RequestBatch {
    #[inline]
    pub fn lists_much(&self) -> bool {
        self.listed_bytes as u64 >= ASKED_BYTES_MIN
    }

    /// § Makes room for the replies of the batch's writes before they are proposed, since apply cannot wait. A write
    /// with a very large reply is alone in its batch, and is refused if there is no room.
    pub async fn admit_listed(&mut self, pass: &mut Pass<'_>) -> Option<Grant> {
        let grant = pass.shared.clients.budget.grant_listed(self.listed_bytes).await;
        if let (None, [step]) = (&grant, &mut self.steps[..]) {
            let (start, error) = (pass.reply.len(), WireError::NoMemoryLeft);
            error.reply(pass.reply);
            step.task = Task::Refused { row: step.task.row(), error };
            step.location = ReplyLocation::Own { start, end: pass.reply.len() };
            self.loads.clear();
        }
        grant
    }

    /// Runs a batch's first pass. Returns how many steps it ran.
    #[inline]
    pub fn begin(&mut self, pass: &mut Pass<'_>) -> usize {
        self.steps.first().and_then(|step| step.task.row()).into_iter().for_each(|row| task::name_command(row.name));
        match self.steps.first().map(|step| &step.task) {
            Some(Task::AtReplica { .. }) => self.execute_at_replicas(pass),
            _ => {
                self.warm(pass);
                self.execute(0..self.steps.len(), pass)
            }
        }
    }

    /// Takes back the last of the `ran` steps if it is a read whose reply has no room. A large reply ends its pass, so
    /// no earlier step can have one. Returns how many steps remain, which is at least one: a lone read waits and runs
    /// again.
    pub async fn admit_last_read(&mut self, ran: usize, pass: &mut Pass<'_>) -> usize {
        let (step, account) = (&mut self.steps[ran - 1], &pass.session.client.account);
        let ReplyLocation::Own { start, end } = step.location else { return ran };
        if !step.changes_nothing() || account.try_admit(end - start) {
            return ran;
        }
        pass.reply.take_back(start);
        step.location = ReplyLocation::Pending;
        if ran > 1 {
            return ran - 1;
        }
        account.reserve_deferred().await;
        self.steps.truncate(1);
        self.begin(pass)
    }

    /// Long computations run where they block nobody. Steps at the end may be removed, undone.
    pub async fn finish_jobs(&mut self, pass: &Pass<'_>) {
        self.jobs.sort_unstable_by_key(|job| job.step);
        let (mut bytes, mut jobs) = (0, std::mem::take(&mut self.jobs).into_iter());
        while let Some(Job { step, mut job }) = jobs.next() {
            // § A forwarded write may be under way although its step is pending.
            if bytes >= COMPUTED_BYTES && !self.has_forwarded && self.cut_at(step) {
                return;
            }
            if bytes > REPLY_BYTES_MAX {
                *job = kvorum_command::Job::new(|reply| WireError::ReplyTooLarge.reply(reply));
            }
            let _room;
            if job.cold_read().is_some_and(|read| read.places().len() > 0) {
                let mut all = vec![&mut *job];
                all.extend(jobs.as_mut_slice().iter_mut().map(|later| &mut *later.job));
                _room = Box::pin(fetch_ahead(all, pass.session)).await;
                if planted::is(Bug::LookupAfterFetch) && self.loads.last().is_some_and(|load| load.wrote) {
                    continue;
                }
            }
            let mut reply = Reply::new(pass.session.protocol);
            let rest = match job.cold_read().filter(|read| read.is_brief()) {
                Some(read) => read.answer(&mut reply),
                None => Some(job),
            };
            let reply = match rest {
                Some(job) => compute_reply(|reply| job.run(reply), pass.shared, pass.session).await,
                None => Some(reply),
            };
            // A panic there is a bug that has been reported; to the client the outcome of a read is simply not known.
            self.steps[step].location = match reply {
                Some(mut reply) => {
                    bytes += reply.total_len();
                    let end = u32::try_from(reply.len()).expect("a reply is below 4 GiB");
                    self.buffers.push(reply.take_replies());
                    ReplyLocation::Foreign { buffer: self.buffers.len() as u32 - 1, start: 0, end }
                }
                None => ReplyLocation::Unknown,
            };
        }
    }
}
