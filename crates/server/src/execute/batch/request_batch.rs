//! A batch: the requests of a pipeline between two barriers. Hot path.
//!
//! `execute` is one synchronous pass: local reads are answered, writes are planned into one chunk per group. What needs
//! waiting (commits, doubtful leases, re-routing) is `completion.rs`.

use std::sync::Arc;
use std::time::Duration;

use kvorum_command::{Job, Mark, NodeCommand, Row, Run, Target, WireError};
use kvorum_config::ReadMode;
use kvorum_group::{Chunk, Confirmation, Group, TrackingNotice};
use kvorum_keyspace::{Marking, WARMED_AT_ONCE, Warmer};
use kvorum_protocol::{Args, Protocol, Replies, Reply, Requests};
use kvorum_raft::CHUNK_BYTES_MAX;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::NodeId;
use smallvec::SmallVec;

use crate::clients::{ReadReservation, Shortage};
use crate::commands;
use crate::commands::CommandContext;
use crate::execute::batch::keyed_step::{KeyedOutcome, KeyedStep, Lease, run_keyed};
use crate::execute::batch::large_reads::{bytes_of_job, later_words_of, within_memory};
use crate::execute::batch::long_replies::{LongReplies, StepTail};
use crate::execute::dispatch::Keyed;
use crate::local_node::LocalNode;
use crate::session::{NoticeSource, ReplyLocation, Session};
use crate::shared::Shared;

/// A batch ends when it has this many requests, ...
pub const STEP_COUNT_MAX: usize = 1024;
/// ... its local replies this many bytes, ...
pub const LOCAL_BYTES_MAX: usize = 256 << 10;
/// ... or it has this many words of reads whose replies come later and are of unknown size. Large values in those
/// replies are copied as the client reads them.
pub(super) const LATER_WORDS_MAX: usize = 256;
/// A chunk's replies are all built at apply, where they cannot wait for the client. So the size of the collections that
/// its writes return, divided by this, counts towards the chunk's size.
const LISTED_PART: usize = 8;
/// A write that returns more fills a batch by itself.
const LISTED_ALONE_BYTES: usize = LISTED_PART * CHUNK_BYTES_MAX;
/// The proposer bounds a chunk's memory on its worker, word by word. So each word of a write beyond the first so many
/// adds this much to the chunk's size.
const FREE_WORDS: usize = 64;
const WORD_BYTES: usize = 24;
/// Jobs count so many times towards the chunk's size, which bounds them like local replies.
const JOB_FACTOR: usize = CHUNK_BYTES_MAX / LOCAL_BYTES_MAX;
/// So many steps, or about so many keys, are prefetched at a time. More would leave the processor's first cache.
const WARMED_STEPS: usize = 2 * WARMED_AT_ONCE;

/// What one request of the batch needs.
#[derive(Debug)]
pub enum Task {
    Refused {
        row: Option<&'static Row>,
        error: WireError,
    },
    Inline {
        row: &'static Row,
        command: NodeCommand,
    },
    /// An inline command behind a command with keys. § It runs only when the batch is settled, so a message goes out
    /// after the writes ahead of it have committed, and the batch can still be cut ahead of it.
    Trailing {
        row: &'static Row,
        command: NodeCommand,
    },
    /// `part` is an index into [`RequestBatch::parts`].
    Keyed {
        target: Target,
        part: usize,
    },
    Forwarded {
        target: Target,
        node: NodeId,
    },
    /// See `execute/pipeline/replica_reads.rs`. `replica` is `None` if it was not confirmed.
    AtReplica {
        target: Target,
        replica: Option<(Arc<Group>, Confirmation)>,
    },
}

/// § A batch can lose its last steps whenever it has waited. So whatever belongs to a step is kept in the step.
#[derive(Debug)]
pub struct Step {
    /// Index in the pipeline's requests.
    pub request: usize,
    pub task: Task,
    pub location: ReplyLocation,
    /// The work that is still to be done for a read whose values were taken under the lock.
    pub(super) job: Option<Box<Job>>,
    pub(super) tail: Option<StepTail>,
    /// Zero unless the command was timed by itself.
    pub(super) worked_us: u32,
}

/// How far reads from the local replica may be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// Under the lease, confirmed after the pass.
    Lease,
    /// Not by a lease (`--read-mode read-index`).
    NoLease,
    /// § The lease was missing or did not hold to the end: what was read under it counts for nothing.
    Doubtful,
    /// A ReadIndex covers all reads of the group in this batch.
    Indexed,
}

/// What the batch wants from one group.
#[derive(Debug)]
pub struct GroupPart {
    pub group: Arc<Group>,
    pub chunk: Chunk,
    /// The step behind each item of the chunk that is answered, ascending. [`RequestBatch::truncate`] checks that
    /// these steps stay.
    pub items: Vec<usize>,
    pub trust: Trust,
    /// The chunk holds, or held, a client's write.
    pub wrote: bool,
    /// A write needs a higher feature level, so the next pass should wait for a rise that is under way.
    pub needs_level: bool,
    /// All reads ride along, also those ahead of the first write; see `marking.rs`.
    pub logs_reads: bool,
    protocol: Protocol,
    pub database: u8,
}

#[derive(Debug, Default)]
pub struct RequestBatch {
    /// § Only [`Self::truncate`] and [`Self::clear`] remove steps.
    pub steps: Vec<Step>,
    pub parts: Vec<GroupPart>,
    /// Some step may have a job.
    pub(super) has_jobs: bool,
    /// Replies made elsewhere; see [`ReplyLocation::Foreign`].
    pub buffers: Vec<Replies>,
    /// Replies of which other nodes still hold the larger part.
    pub long_replies: LongReplies,
    /// The steps' places, side by side for `assemble`; kept for its memory.
    pub places: Vec<ReplyLocation>,
    /// Some step is, or was, for another node.
    pub has_forwarded: bool,
    pub has_trailing: bool,
    /// About how large the replies of its writes will be.
    pub listed_bytes: usize,
    /// The time of the steps that were not timed by themselves.
    pub worked: Duration,
    /// The steps from this one on are left for the next batch, once the calls and chunks under way are answered.
    pub(super) cut: Option<usize>,
    /// What the first of those steps has to wait for, and then what it has got. Both outlast `clear`.
    pub shortage: Option<Shortage>,
    pub reservation: Option<Box<ReadReservation>>,
    /// Parts before this one are history: their steps were answered or have moved on to a later part.
    first_open_part: usize,
}

/// The connection and the requests that a batch works with.
#[derive(Debug)]
pub struct BatchContext<'a> {
    pub shared: &'a Arc<Shared>,
    pub session: &'a mut Session,
    pub reply: &'a mut Reply,
    pub requests: &'a Requests,
    pub bytes: &'a [u8],
}

/// The state of one pass of [`RequestBatch::execute`].
struct ExecutionProgress {
    /// What counts towards `CHUNK_BYTES_MAX`.
    chunk_bytes: usize,
    /// What counts towards `LATER_WORDS_MAX`.
    later_words: usize,
    ran_count: usize,
    began: Boottime,
    marking: Marking,
    notice_source: Option<NoticeSource>,
}

/// A step's group and its lease, which the pass holds apart from the batch.
struct HeldGroup<'a, 'g> {
    /// An index into [`RequestBatch::parts`].
    part: usize,
    group: &'g Group,
    lease: &'a mut Lease<'g>,
}

/// What a pass has done with a step.
enum StepOutcome {
    /// The reply was appended.
    Answered,
    AnsweredLater,
    /// The step needs a batch of its own.
    LeftOut,
}

impl RequestBatch {
    /// Makes it empty; memory that an unusual batch took is given back.
    pub fn clear(&mut self) {
        self.steps.clear();
        self.parts.clear();
        self.has_jobs = false;
        self.cut = None;
        self.buffers.clear();
        self.listed_bytes = 0;
        self.worked = Duration::ZERO;
        self.first_open_part = 0;
        self.has_forwarded = false;
        self.has_trailing = false;
        if self.steps.capacity() > 128 {
            self.steps = Vec::new();
            self.places = Vec::new();
        }
    }

    /// Leaves the steps from `count` on for the next batch. Their jobs and tails are dropped with them.
    #[inline]
    pub fn truncate(&mut self, count: usize) {
        if count < self.steps.len() {
            let mut last_items = self.parts.iter().filter_map(|part| part.items.last());
            assert!(last_items.all(|step| *step < count), "a step is both in a chunk and left for the next batch");
            self.steps.truncate(count);
        }
        self.cut = self.cut.filter(|cut| *cut < count);
    }

    /// Ends the batch ahead of a step that has to be routed again. Any shortage is that of a later step, so the next
    /// batch does not wait for it.
    pub(super) fn cut_ahead_of(&mut self, step: usize) {
        self.truncate(step);
        self.shortage = None;
    }

    pub fn push(&mut self, request: usize, task: Task) {
        self.has_forwarded |= matches!(task, Task::Forwarded { .. });
        self.has_trailing |= matches!(task, Task::Trailing { .. });
        self.steps.push(Step { request, task, location: ReplyLocation::Pending, job: None, tail: None, worked_us: 0 });
    }

    /// Returns the request's handle to its group, if the batch has one already.
    pub fn push_keyed(
        &mut self,
        request: usize,
        keyed: Keyed,
        local: &LocalNode,
        session: &Session,
    ) -> Option<Arc<Group>> {
        let Keyed { target, group } = keyed;
        let (part, cache) = match self.open_part(&group) {
            Some(part) => (part, Some(group)),
            None => (self.add_part(group, local, session), None),
        };
        self.push(request, Task::Keyed { target, part });
        cache
    }

    /// The open part of `group`, added if there is none.
    pub fn part_of(&mut self, group: Arc<Group>, local: &LocalNode, session: &Session) -> usize {
        self.open_part(&group).unwrap_or_else(|| self.add_part(group, local, session))
    }

    fn open_part(&self, group: &Arc<Group>) -> Option<usize> {
        (self.first_open_part..self.parts.len()).find(|part| Arc::ptr_eq(&self.parts[*part].group, group))
    }

    fn add_part(&mut self, group: Arc<Group>, local: &LocalNode, session: &Session) -> usize {
        let trust = match local.config.read_mode {
            ReadMode::Lease => Trust::Lease,
            ReadMode::ReadIndex => Trust::NoLease,
        };
        let protocol = session.protocol;
        let database = session.database;
        let chunk = group.new_chunk(protocol).in_database(database);
        self.parts.push(GroupPart {
            group,
            chunk,
            items: Vec::new(),
            trust,
            wrote: false,
            needs_level: false,
            logs_reads: false,
            protocol,
            database,
        });
        self.parts.len() - 1
    }

    /// Every part so far has been submitted and answered; steps that are still pending get new ones.
    pub fn close_parts(&mut self) {
        debug_assert!(self.parts.iter().all(|part| part.chunk.is_empty()), "a chunk was never submitted");
        self.first_open_part = self.parts.len();
    }

    /// Runs the steps with these indices, in order, until one of the batch's bounds is met. Returns how many it ran.
    /// Afterwards a step is answered, or in its group's chunk, or a job, or, if its group's trust is doubtful or the
    /// slot is not here, still pending.
    pub fn execute(&mut self, steps: impl Iterator<Item = usize>, context: &mut BatchContext<'_>) -> usize {
        let handles: SmallVec<Arc<Group>, 4> = self.parts.iter().map(|part| part.group.clone()).collect();
        let mut leases: SmallVec<Lease<'_>, 4> = self.parts.iter().map(|part| Lease::of(part.trust)).collect();
        let end = context.reply.total_len() + context.shared.clients.budget.part_bytes(LOCAL_BYTES_MAX);
        let mut progress = ExecutionProgress {
            chunk_bytes: 0,
            later_words: 0,
            ran_count: 0,
            began: Boottime::now(),
            marking: self.marking(context),
            notice_source: context.session.notice_source(&context.shared.local),
        };
        // A lone request with a single key has nothing to overlap.
        let mut warmed_end =
            usize::from(matches!(&self.steps[..], [step] if !step.task.row().is_some_and(Row::has_several_keys)));
        for index in steps {
            if context.reply.total_len() > end
                || progress.chunk_bytes > CHUNK_BYTES_MAX
                || progress.later_words >= LATER_WORDS_MAX
            {
                break;
            }
            if index >= warmed_end {
                warmed_end = self.warm(index, context);
            }
            let step = &self.steps[index];
            let start = context.reply.len();
            let outcome = match step.task {
                Task::Refused { ref error, .. } => {
                    error.reply(context.reply);
                    StepOutcome::Answered
                }
                Task::Inline { command, .. } => {
                    context.run_inline(command, step.request);
                    // It may have been CONFIG SET or CLIENT NO-TOUCH.
                    progress.marking = context.session.marking(&context.shared.local);
                    StepOutcome::Answered
                }
                // An empty reply holds its place.
                Task::Trailing { .. } => StepOutcome::Answered,
                Task::AtReplica { .. } => unreachable!("replica reads form batches of their own"),
                Task::Forwarded { .. } => {
                    progress.chunk_bytes += context.requests.get(step.request, context.bytes).span();
                    StepOutcome::AnsweredLater
                }
                Task::Keyed { target, part } => {
                    let held = HeldGroup { part, group: &handles[part], lease: &mut leases[part] };
                    self.execute_keyed(index, target, held, &mut progress, context)
                }
            };
            match outcome {
                StepOutcome::Answered => {
                    self.steps[index].location = ReplyLocation::Own { start, end: context.reply.len() };
                }
                StepOutcome::AnsweredLater => (),
                StepOutcome::LeftOut => break,
            }
            progress.ran_count += 1;
        }
        let doubtful: Vec<usize> =
            leases.into_iter().enumerate().filter_map(|(part, lease)| (!lease.confirm()).then_some(part)).collect();
        for part in doubtful {
            self.doubt(part);
        }
        progress.ran_count
    }

    #[inline(always)]
    fn execute_keyed(
        &mut self,
        index: usize,
        target: Target,
        HeldGroup { part, group, lease }: HeldGroup<'_, '_>,
        progress: &mut ExecutionProgress,
        context: &mut BatchContext<'_>,
    ) -> StepOutcome {
        let part = &mut self.parts[part];
        let args = context.requests.get(self.steps[index].request, context.bytes);
        let listed_bytes = kvorum_command::listed_bytes(target.row, &args, group.keyspace(), part.database);
        if listed_bytes > LISTED_ALONE_BYTES && progress.ran_count > 0 {
            return StepOutcome::LeftOut;
        }
        if listed_bytes > 0 && kvorum_command::is_listed_closely(target.row) {
            self.listed_bytes += listed_bytes;
        }
        let bytes_before = part.chunk.bytes();
        let awaits_fill =
            matches!(target.row.run, Run::Read(_)) && part.chunk.is_empty() && group.awaits_fill(target, &args);
        if let Some(source) = &progress.notice_source {
            part.add_notices(source, target.row, &args, awaits_fill);
        }
        let steps_left = self.steps.len() - index;
        let keyed =
            KeyedStep { index, target, args, marking: progress.marking, now: progress.began, steps_left, awaits_fill };
        let run = |reply: &mut Reply| run_keyed(&keyed, part, group, lease, reply);
        let outcome = within_memory(target.row, &args, &context.shared.reply_limits(), context.reply, run);
        progress.chunk_bytes += part.chunk.bytes() - bytes_before + listed_bytes.div_ceil(LISTED_PART);
        if target.code().is_some() {
            progress.chunk_bytes += args.len().saturating_sub(FREE_WORDS) * WORD_BYTES;
        }
        match outcome {
            KeyedOutcome::Answered => return StepOutcome::Answered,
            KeyedOutcome::InChunk | KeyedOutcome::Pending if matches!(target.row.run, Run::Read(_)) => {
                progress.later_words += later_words_of(target, &args, part);
            }
            KeyedOutcome::InChunk | KeyedOutcome::Pending => (),
            KeyedOutcome::Compute(job) => {
                group.state().register_job(&job);
                progress.chunk_bytes += JOB_FACTOR * bytes_of_job(&job);
                self.steps[index].job = Some(job);
                self.has_jobs = true;
            }
        }
        StepOutcome::AnsweredLater
    }

    /// Prefetches the keys of the next reads, from the step `from` on. Returns the step at which to do so again. Reads
    /// behind a write ride along with it, and are prefetched at apply.
    #[inline(never)]
    fn warm(&self, from: usize, context: &BatchContext<'_>) -> usize {
        let mut warmer = Warmer::default();
        let mut written = SmallVec::<usize, 4>::new();
        let mut end = from;
        for step in self.steps[from..].iter().take(WARMED_STEPS) {
            if warmer.key_count() >= WARMED_STEPS {
                break;
            }
            end += 1;
            let Task::Keyed { target, part } = step.task else { continue };
            let GroupPart { group, chunk, database, logs_reads, .. } = &self.parts[part];
            if *logs_reads || !chunk.is_empty() || written.contains(&part) {
                continue;
            }
            if matches!(target.row.run, Run::Read(_)) {
                target.warm(
                    &context.requests.get(step.request, context.bytes),
                    group.keyspace(),
                    *database,
                    &mut warmer,
                );
            } else {
                written.push(part);
            }
        }
        warmer.finish();
        end
    }

    /// Runs all of these steps regardless of the bounds, because later steps of the batch may have been answered
    /// already. The pass that first took them in kept to the bounds.
    pub fn execute_all(&mut self, steps: &[usize], context: &mut BatchContext<'_>) {
        let mut ran = 0;
        while ran < steps.len() {
            ran += self.execute(steps[ran..].iter().copied(), context);
        }
        // § A later pass may have planned writes for a group that an earlier pass has doubted. They would overtake the
        // pending reads, and be planned a second time after the ReadIndex.
        for part in self.first_open_part..self.parts.len() {
            if self.parts[part].trust == Trust::Doubtful && !planted::is(Bug::DoubtedWriteStaysPlanned) {
                self.doubt(part);
            }
        }
    }

    /// Runs the trailing commands of a settled batch. § Those behind a step whose outcome is unknown do not run.
    pub fn run_trailing(&mut self, context: &mut BatchContext<'_>) {
        for step in self.steps.iter_mut().take_while(|step| step.location != ReplyLocation::Unknown) {
            debug_assert!(step.location != ReplyLocation::Pending, "the batch is not settled");
            let Task::Trailing { command, .. } = step.task else { continue };
            let start = context.reply.len();
            context.run_inline(command, step.request);
            step.location = ReplyLocation::Own { start, end: context.reply.len() };
        }
    }

    /// Whether a step so far has keys.
    pub fn has_keys(&self) -> bool {
        self.has_forwarded || !self.parts.is_empty()
    }

    /// Whether a step so far is a write, or is for another node.
    pub fn would_wait(&self) -> bool {
        self.has_forwarded
            || self.steps.iter().filter_map(|step| step.task.target()).any(|target| target.code().is_some())
    }

    /// Tells the session which groups it has written to.
    pub fn note_writes(&self, session: &mut Session) {
        for part in self.parts.iter().filter(|part| part.wrote) {
            session.note_write(part.group.id());
        }
    }

    /// Whether a step so far may be acknowledged before its commit.
    pub fn may_fill_early(&self, local: &LocalNode) -> bool {
        local.parameters.tunables().has_early_fills
            && self.steps.iter().filter_map(|step| step.task.target()).any(|target| target.row.is(Mark::Fills))
    }

    /// Tells a client's session what the batch means for its early fills.
    pub fn note_fills(&self, session: &mut Session, local: &LocalNode) {
        if self.may_fill_early(local) {
            session.fills.note_fill();
        } else if self.steps.iter().filter_map(|step| step.task.target()).any(|target| target.code().is_some()) {
            session.fills.note_write();
        }
    }

    /// Counts all steps for the slot of one of them, which is drawn by the clock: many clients begin each pipeline with
    /// the same key.
    pub fn note_slot_requests(&self, now: Boottime, local: &LocalNode) {
        let steps = &self.steps;
        let drawn = (now.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % steps.len().max(1);
        let keyed = steps[drawn..].iter().chain(&steps[..drawn]).filter(|step| matches!(step.task, Task::Keyed { .. }));
        if let Some(target) = keyed.filter_map(|step| step.task.target()).next() {
            local.control.routes.slot_requests().note(target.key_slot.slot(), steps.len());
        }
    }

    /// § Forgets what the pass did for this group, so that after a ReadIndex all of it is done again in order. Planning
    /// has no effects, so nothing else has to be undone.
    fn doubt(&mut self, doubtful: usize) {
        let is_unsent = |step: &Step| matches!(step.location, ReplyLocation::Pending | ReplyLocation::Own { .. });
        debug_assert!(
            self.steps.iter().filter(|step| is_of_part(step, doubtful)).all(is_unsent),
            "a step that may have had an effect would run again"
        );
        let part = &mut self.parts[doubtful];
        part.trust = Trust::Doubtful;
        part.chunk = part.new_chunk();
        part.items.clear();
        for step in self.steps.iter_mut().filter(|step| is_of_part(step, doubtful)) {
            step.location = ReplyLocation::Pending;
            step.job = None;
        }
    }
}

impl BatchContext<'_> {
    /// Appends the reply of a command without keys.
    #[inline]
    fn run_inline(&mut self, command: NodeCommand, request: usize) {
        let args = self.requests.get(request, self.bytes);
        let mut context = CommandContext { shared: self.shared, session: self.session, reply: self.reply };
        commands::run(command, &args, &mut context);
    }
}

impl Task {
    pub fn target(&self) -> Option<Target> {
        match self {
            Self::Keyed { target, .. } | Self::Forwarded { target, .. } | Self::AtReplica { target, .. } => {
                Some(*target)
            }
            Self::Refused { .. } | Self::Inline { .. } | Self::Trailing { .. } => None,
        }
    }

    /// The command that runs; `None` if the request is refused.
    pub fn row(&self) -> Option<&'static Row> {
        match self {
            Self::Refused { .. } => None,
            Self::Inline { row, .. }
            | Self::Trailing { row, .. }
            | Self::Keyed { target: Target { row, .. }, .. }
            | Self::Forwarded { target: Target { row, .. }, .. }
            | Self::AtReplica { target: Target { row, .. }, .. } => Some(row),
        }
    }
}

impl Step {
    /// Whether it may be run again after what the batch has done for it until it is settled.
    pub fn changes_nothing(&self) -> bool {
        matches!(self.task, Task::Trailing { .. }) || self.task.row().is_none_or(|row| matches!(row.run, Run::Read(_)))
    }
}

impl GroupPart {
    pub fn new_chunk(&self) -> Chunk {
        self.group.new_chunk(self.protocol).in_database(self.database)
    }

    /// § A key is registered before it is read. For a read that will ride along, that happens at its turn in the log,
    /// or the connection's own earlier write would undo it.
    #[cold]
    fn add_notices(&mut self, notice_source: &NoticeSource, row: &'static Row, args: &Args<'_>, awaits_fill: bool) {
        let is_local = self.chunk.is_empty() && !self.logs_reads && !awaits_fill;
        for notice in notice_source.notices(row, args, self.database) {
            match notice {
                TrackingNotice::Read { .. } | TrackingNotice::Lookup { .. } if is_local => {
                    self.group.report_notice(notice)
                }
                TrackingNotice::Read { .. }
                | TrackingNotice::Lookup { .. }
                | TrackingNotice::Author(_)
                | TrackingNotice::Overflowed
                | TrackingNotice::Action(_) => self.chunk.push_notice(notice),
            }
        }
    }
}

pub fn is_of_part(step: &Step, index: usize) -> bool {
    matches!(step.task, Task::Keyed { part, .. } if part == index)
}
