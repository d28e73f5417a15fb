//! Reads and writes whose replies are large copies, and so must be admitted by the clients' budget
//! (`server/clients/budget/`).
//!
//! § A read that lacks memory drops its records and is cut off its batch, together with all later steps. The read then
//! begins the connection's next batch, so no later command overtakes it. That is possible only if no write follows the
//! read, so a read that is known to be large ends its batch, and its reply is sent before the next is built. The same
//! holds for a read whose job is revoked. A read that a later write has passed gets OOM instead.

use std::collections::VecDeque;
use std::time::Duration;

use kvorum_command::{Category, Flag, ReadOutcome, Row, Target, WireError, keys_of};
use kvorum_keyspace::{Bucket, Lookup, Marking, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Protocol, REPLY_BYTES_MAX, Reply};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Reservation};
use kvorum_runtime::planted::{self, Bug};
use kvorum_runtime::task;
use tokio::time::Instant;

use crate::clients::{ADMITTED_BYTES_MIN, ReadReservation, ReplyLimits, Shortage};
use crate::execute::batch::request_batch::{
    BatchContext, GroupPart, LATER_WORDS_MAX, LOCAL_BYTES_MAX, RequestBatch, Task,
};
use crate::session::{Admitted, ReplyLocation};

/// Once a batch has this many bytes of computed replies, the reads at its end are left for the next batch.
const COMPUTED_BYTES: usize = 1 << 20;
/// Commands with at least this many arguments have their replies metered. A read with fewer arguments becomes a job if
/// its reply copies much. MGET and similar commands do not become jobs, nor does SORT_RO with patterns.
const METERED_WORDS_MIN: usize = 256;
/// A read that rides along is tried out first if it names a value above this size. A batch's reads of smaller values
/// add up to little.
const TRIED_VALUE_BYTES_MIN: usize = 8 << 10;
/// How many bytes of a reply count as one word towards `LATER_WORDS_MAX`.
const BYTES_PER_WORD: usize = LOCAL_BYTES_MAX / LATER_WORDS_MAX;

/// A job that [`RequestBatch::finish_jobs`] has taken out of its step. No step is removed while that function runs.
struct Job {
    step: usize,
    job: Box<kvorum_command::Job>,
}

/// Runs a command under its bucket's lock, and replaces a reply for which the node has no memory by an error.
#[inline(always)]
pub fn within_memory<T>(
    row: &Row,
    args: &Args<'_>,
    limits: &ReplyLimits<'_>,
    reply: &mut Reply,
    run: impl FnOnce(&mut Reply) -> T,
) -> T {
    let start = reply.len();
    let is_metered = args.len() >= METERED_WORDS_MIN || row.check_reach.is_some();
    if is_metered {
        reply.set_meter(limits.budget.pool.replies.clone());
    }
    let outcome = run(reply);
    if is_metered && !reply.end_meter(start) {
        WireError::NoMemoryLeft.reply(reply);
    }
    outcome
}

/// The bytes that a job counts towards the local replies of its batch. A reply of unknown size fills the batch.
pub(super) fn bytes_of_job(job: &kvorum_command::Job) -> usize {
    job.cold_read().map_or(LOCAL_BYTES_MAX + 1, |read| read.reply_bytes())
}

/// How much a read that is answered later counts towards `LATER_WORDS_MAX`. The present size of its reply counts too,
/// as it does for local replies, if the reply may be large: for strings that may be cold, and for slow commands.
#[inline]
pub(super) fn later_words_of(target: Target, args: &Args<'_>, part: &GroupPart) -> usize {
    let row = target.row;
    let keyspace = part.group.keyspace();
    let bytes = if args.len() >= LATER_WORDS_MAX {
        0
    } else if keyspace.has_stubs() && row.categories.contains(&Category::String) {
        let bytes_at = |key: &[u8]| {
            keyspace.read_isolated(KeySlot::of_key(key), part.database, |bucket| bucket.value_len(key, Timestamp(0)))
        };
        keys_of(row, args).map(|key| bytes_at(key).unwrap_or(LOCAL_BYTES_MAX)).sum()
    } else if row.has(Flag::Fast) {
        0
    } else {
        tried_reply_bytes(target, args, part)
    };
    args.len() + bytes / BYTES_PER_WORD
}

/// About how large the read's reply would be now. It is 0 for a read of small values, and fills a batch if the read
/// would be a job. Only running the read can tell, because a range of a huge collection is often short.
///
/// § A read of a busy bucket cannot be tried, and fills a batch too. A whole export would otherwise ride along behind a
/// trim, and its replies would wait for each other's memory.
#[inline(never)]
fn tried_reply_bytes(target: Target, args: &Args<'_>, part: &GroupPart) -> usize {
    let keyspace = part.group.keyspace();
    let marking = Marking { untouched: true, by_frequency: false, is_trial: true };
    let time = Time { marking, ..Time::new(Timestamp(0), Timestamp(0)) };
    let is_large = |key: &[u8]| {
        let is_large_in = |bucket: &Bucket| matches!(bucket.peek(key, time), Lookup::Hit(entry) if entry.memory_bytes() > TRIED_VALUE_BYTES_MIN);
        keyspace.read_isolated(KeySlot::of_key(key), part.database, is_large_in) != Some(false)
    };
    if !keys_of(target.row, args).any(is_large) {
        return 0;
    }
    let mut reply = Reply::kept_up_to(Protocol::Resp2, LOCAL_BYTES_MAX);
    match target.read_on_worker(args, keyspace, part.database, time, &mut reply) {
        Some(ReadOutcome::Done) if !reply.is_discarded() => reply.total_len(),
        Some(ReadOutcome::Done | ReadOutcome::Compute(_)) | None => LOCAL_BYTES_MAX,
        Some(ReadOutcome::Due) => 0,
    }
}

impl AsRef<kvorum_command::Job> for Job {
    fn as_ref(&self) -> &kvorum_command::Job {
        &self.job
    }
}

impl RequestBatch {
    /// How this batch's reads mark their keys as accessed. Reads that run again mark nothing, because they did so the
    /// first time, and a second access would bring cold strings back to memory.
    #[inline]
    pub(super) fn marking(&self, context: &BatchContext<'_>) -> Marking {
        let marking = context.session.marking(&context.shared.local);
        Marking { untouched: marking.untouched || self.reservation.is_some(), ..marking }
    }

    #[inline]
    pub fn lists_much(&self) -> bool {
        self.listed_bytes as u64 >= ASKED_BYTES_MIN
    }

    /// § Reserves memory for the replies of the batch's writes before they are proposed, since apply cannot wait. A
    /// write with a very large reply is alone in its batch, and is refused if the node has no memory for that reply.
    pub async fn admit_listed(&mut self, context: &mut BatchContext<'_>) -> Option<Reservation> {
        let reservation = context.session.client.account.reserve_listed(self.listed_bytes).await;
        if let (None, [step]) = (&reservation, &mut self.steps[..]) {
            let start = context.reply.len();
            let error = WireError::NoMemoryLeft;
            error.reply(context.reply);
            step.task = Task::Refused { row: step.task.row(), error };
            step.location = ReplyLocation::Own { start, end: context.reply.len() };
            self.parts.clear();
        }
        reservation
    }

    /// Runs a batch's first pass. Returns how many steps it ran.
    #[inline]
    pub fn begin(&mut self, context: &mut BatchContext<'_>) -> usize {
        if let Some(row) = self.steps.first().and_then(|step| step.task.row()) {
            task::name_command(row.name);
        }
        match self.steps.first().map(|step| &step.task) {
            Some(Task::AtReplica { .. }) => self.execute_at_replicas(context),
            _ => self.execute(0..self.steps.len(), context),
        }
    }

    /// Undoes the last of the `ran` steps if it is a read whose reply the budget does not admit. A large reply ends its
    /// pass, so no earlier step can have a large reply. Returns how many steps remain.
    pub async fn admit_last_read(&mut self, ran: usize, context: &mut BatchContext<'_>) -> usize {
        let step = &mut self.steps[ran - 1];
        let account = &context.session.client.account;
        let ReplyLocation::Own { start, end } = step.location else { return ran };
        // § A reply that shares stored values needs no new memory, but the values count in the budget while they are
        // sent. So such a read queues too, or a steady load of hot reads would starve the waiting reads.
        let overtakes = self.reservation.is_none()
            && account.has_waiting_reads()
            && context.reply.total_len_of(&(start..end)) >= ADMITTED_BYTES_MIN;
        if !step.changes_nothing() || (!overtakes && account.try_admit(end - start)) {
            return ran;
        }
        context.reply.take_back(start);
        step.location = ReplyLocation::Pending;
        self.shortage = overtakes.then_some(Shortage::OF_TURN);
        if ran > 1 || overtakes {
            return ran - 1;
        }
        account.reserve_deferred().await;
        self.truncate(1);
        self.begin(context)
    }

    /// Runs the batch's jobs, the long ones on other threads. Reads at the end of the batch may be left undone, and
    /// `cut` is then the first such step.
    pub async fn finish_jobs(&mut self, context: &BatchContext<'_>) {
        let mut jobs = self.take_jobs();
        if jobs.is_empty() {
            return;
        }
        // § Only the steps after the last write can run again. A write may be under way although its step is pending.
        let repeatable_from = self.steps.iter().rposition(|step| !step.changes_nothing()).map_or(0, |last| last + 1);
        let client = &context.session.client;
        let mut reserved = self.reservation.take().map(|own| *own);
        let mut bytes = 0;
        let began = Instant::now();
        while let Some(first) = jobs.front_mut() {
            if bytes >= COMPUTED_BYTES && first.step >= repeatable_from {
                self.cut = Some(first.step);
                return;
            } else if bytes > REPLY_BYTES_MAX {
                *first.job = kvorum_command::Job::new(|reply| WireError::ReplyTooLarge.reply(reply));
            }
            match Admitted::first_of(
                jobs.make_contiguous(),
                reserved.take(),
                &context.shared.reply_limits(),
                &client.account,
            )
            .await
            {
                Ok(admitted) => {
                    let job = jobs.pop_front().expect("the first job was admitted");
                    let step = job.step;
                    let revocation = job.job.revocation();
                    bytes += self.finish_job(job, admitted, context).await;
                    // § The later steps run again too, or their replies could be older than this read's.
                    if step >= repeatable_from && client.account.repeats_revoked(&revocation, began) {
                        if planted::is(Bug::RevokedReadRunsAlone) {
                            self.steps[step].location = ReplyLocation::Pending;
                            continue;
                        }
                        self.cut = Some(step);
                        self.shortage = Some(Shortage::OF_MEMORY);
                        return;
                    }
                }
                Err(shortage) => {
                    while let Some(job) = jobs.pop_back_if(|job| job.step >= repeatable_from) {
                        self.cut = Some(job.step);
                    }
                    if jobs.is_empty() {
                        self.shortage = Some(shortage);
                        return;
                    }
                    reserved = Box::pin(ReadReservation::wait_until_deadline(client, shortage)).await;
                    if reserved.is_none() {
                        let Job { step, .. } = jobs.pop_front().expect("a job is left");
                        self.refuse_job(step, context);
                    }
                }
            }
        }
    }

    /// The jobs in the order of their steps. Those of the steps that are left for the next batch are dropped.
    fn take_jobs(&mut self) -> VecDeque<Job> {
        self.has_jobs = false;
        let kept_count = self.cut.unwrap_or(self.steps.len());
        let jobs = self.steps.iter_mut().enumerate().filter_map(|(step, own)| Some(Job { step, job: own.job.take()? }));
        jobs.filter(|job| job.step < kept_count).collect()
    }

    fn refuse_job(&mut self, step: usize, context: &BatchContext<'_>) {
        let mut reply = Reply::new(context.session.protocol);
        WireError::NoMemoryLeft.reply(&mut reply);
        self.place_reply(step, reply);
    }

    /// Returns the length of the reply.
    async fn finish_job(&mut self, Job { step, job }: Job, admitted: Admitted, context: &BatchContext<'_>) -> usize {
        if planted::is(Bug::LookupAfterFetch)
            && job.cold_read().is_some()
            && self.parts.last().is_some_and(|part| part.wrote)
        {
            return 0;
        }
        let mut reply = Reply::new(context.session.protocol);
        let revocation = Some(job.revocation());
        let answered = job.cold_read().filter(|read| read.is_brief()).map(|read| read.answer(&mut reply));
        let reply = match answered.unwrap_or(Some(job)) {
            Some(job) => {
                admitted
                    .compute(|reply| job.run(reply), revocation, &context.shared.reply_limits(), context.session)
                    .await
            }
            None => Some((reply, Duration::ZERO)),
        };
        let Some((reply, took)) = reply else {
            // The job has panicked, which is a bug and has been reported. For the client, the read's outcome is
            // unknown.
            self.steps[step].location = ReplyLocation::Unknown;
            return 0;
        };
        let bytes = reply.total_len();
        self.steps[step].add_work(took);
        self.place_reply(step, reply);
        bytes
    }

    fn place_reply(&mut self, step: usize, mut reply: Reply) {
        let end = u32::try_from(reply.len()).expect("a reply is below 4 GiB");
        self.steps[step].location = ReplyLocation::Foreign { buffer: self.buffers.len() as u32, start: 0, end };
        self.buffers.push(reply.take_replies());
    }
}
