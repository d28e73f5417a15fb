//! A batch: the requests of a pipeline between two barriers. Hot path.
//!
//! `execute` is one synchronous pass: local reads are answered, writes are planned into one chunk per group. What needs
//! waiting (commits, doubtful leases, re-routing) is `completion.rs`.

use std::sync::Arc;

use kvorum_command::{Job, NodeCommand, Row, Run, Target, WireError};
use kvorum_config::ReadMode;
use kvorum_group::{Chunk, Confirmation, Cue, Group};
use kvorum_keyspace::WARMED_AT_ONCE;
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
use crate::session::{Cueing, ReplyLocation, Session};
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
/// The memory of more keys would leave the processor's cache before its turn.
const WARMED_STEPS_MAX: usize = 128;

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
    /// `load` is an index into [`RequestBatch::loads`].
    Keyed {
        target: Target,
        load: usize,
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
pub struct Load {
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
    pub loads: Vec<Load>,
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
    /// The steps from this one on are left for the next batch, once the calls and chunks under way are answered.
    pub(super) cut: Option<usize>,
    /// What the first of those steps has to wait for, and then what it has got. Both outlast `clear`.
    pub shortage: Option<Shortage>,
    pub reservation: Option<Box<ReadReservation>>,
    /// Loads before this one are history: their steps were answered or have moved on to a later load.
    first_open_load: usize,
}

/// What a pass works with.
#[derive(Debug)]
pub struct Pass<'a> {
    pub shared: &'a Arc<Shared>,
    pub session: &'a mut Session,
    pub reply: &'a mut Reply,
    pub requests: &'a Requests,
    pub bytes: &'a [u8],
}

impl RequestBatch {
    /// Makes it empty; memory that an unusual batch took is given back.
    pub fn clear(&mut self) {
        self.steps.clear();
        self.loads.clear();
        self.has_jobs = false;
        self.cut = None;
        self.buffers.clear();
        self.listed_bytes = 0;
        (self.first_open_load, self.has_forwarded, self.has_trailing) = (0, false, false);
        if self.steps.capacity() > 128 {
            self.steps = Vec::new();
            self.places = Vec::new();
        }
    }

    /// Leaves the steps from `count` on for the next batch. Their jobs and tails are dropped with them.
    #[inline]
    pub fn truncate(&mut self, count: usize) {
        if count < self.steps.len() {
            let mut last_items = self.loads.iter().filter_map(|load| load.items.last());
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
        self.steps.push(Step { request, task, location: ReplyLocation::Pending, job: None, tail: None });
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
        let (load, spare) = match self.open_load(&group) {
            Some(load) => (load, Some(group)),
            None => (self.add_load(group, local, session), None),
        };
        self.push(request, Task::Keyed { target, load });
        spare
    }

    /// The open load of `group`, added if there is none.
    pub fn load_of(&mut self, group: Arc<Group>, local: &LocalNode, session: &Session) -> usize {
        self.open_load(&group).unwrap_or_else(|| self.add_load(group, local, session))
    }

    fn open_load(&self, group: &Arc<Group>) -> Option<usize> {
        (self.first_open_load..self.loads.len()).find(|load| Arc::ptr_eq(&self.loads[*load].group, group))
    }

    fn add_load(&mut self, group: Arc<Group>, local: &LocalNode, session: &Session) -> usize {
        let trust = match local.config.read_mode {
            ReadMode::Lease => Trust::Lease,
            ReadMode::ReadIndex => Trust::NoLease,
        };
        let (protocol, database) = (session.protocol, session.database);
        let chunk = group.new_chunk(protocol).in_database(database);
        self.loads.push(Load {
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
        self.loads.len() - 1
    }

    /// Every load so far has been submitted and answered; steps that are still pending get new ones.
    pub fn close_loads(&mut self) {
        debug_assert!(self.loads.iter().all(|load| load.chunk.is_empty()), "a chunk was never submitted");
        self.first_open_load = self.loads.len();
    }

    /// Runs the steps with these indices, in order, until one of the batch's bounds is met. Returns how many it ran.
    /// Afterwards a step is answered, or in its group's chunk, or a job, or, if its group's trust is doubtful or the
    /// slot is not here, still pending.
    pub fn execute(&mut self, steps: impl Iterator<Item = usize>, pass: &mut Pass<'_>) -> usize {
        let handles: SmallVec<[Arc<Group>; 4]> = self.loads.iter().map(|load| load.group.clone()).collect();
        let mut leases: SmallVec<[Lease<'_>; 4]> = self.loads.iter().map(|load| Lease::of(load.trust)).collect();
        let end = pass.reply.total_len() + pass.shared.clients.budget.part_bytes(LOCAL_BYTES_MAX);
        let (mut chunk_bytes, mut later_words) = (0, 0);
        let (mut ran, step_count, now) = (0, self.steps.len(), Boottime::now());
        let mut marking = self.marking(pass);
        let cueing = pass.session.cueing(&pass.shared.local);
        for index in steps {
            if pass.reply.total_len() > end || chunk_bytes > CHUNK_BYTES_MAX || later_words >= LATER_WORDS_MAX {
                break;
            }
            ran += 1;
            let step = &mut self.steps[index];
            let start = pass.reply.len();
            match &step.task {
                Task::Refused { error, .. } => error.reply(pass.reply),
                Task::Inline { command, .. } => {
                    pass.run_inline(*command, step.request);
                    // It may have been CONFIG SET or CLIENT NO-TOUCH.
                    marking = pass.session.marking(&pass.shared.local);
                }
                // An empty reply holds its place.
                Task::Trailing { .. } => (),
                Task::AtReplica { .. } => unreachable!("replica reads form batches of their own"),
                Task::Forwarded { .. } => {
                    chunk_bytes += pass.requests.get(step.request, pass.bytes).span();
                    continue;
                }
                Task::Keyed { target, load } => {
                    let (load_index, load) = (*load, &mut self.loads[*load]);
                    let args = pass.requests.get(step.request, pass.bytes);
                    let (before, words) = (load.chunk.bytes(), args.len());
                    let listed = kvorum_command::listed_bytes(target.row, &args, load.group.keyspace(), load.database);
                    if listed > LISTED_ALONE_BYTES && ran > 1 {
                        ran -= 1;
                        break;
                    }
                    self.listed_bytes +=
                        if listed > 0 && kvorum_command::is_listed_closely(target.row) { listed } else { 0 };
                    cueing.iter().for_each(|cueing| load.add_cues(cueing, target.row, &args));
                    let keyed =
                        KeyedStep { index, target: *target, args, marking, now, steps_left: step_count - index };
                    let (group, lease) = (&handles[load_index], &mut leases[load_index]);
                    let run = |reply: &mut Reply| run_keyed(&keyed, load, group, lease, reply);
                    let outcome = within_memory(target.row, &args, &pass.shared.reply_limits(), pass.reply, run);
                    chunk_bytes += load.chunk.bytes() - before + listed.div_ceil(LISTED_PART);
                    chunk_bytes += target.code().map_or(0, |_| words.saturating_sub(FREE_WORDS) * WORD_BYTES);
                    match outcome {
                        KeyedOutcome::Answered => (),
                        KeyedOutcome::InChunk | KeyedOutcome::Pending => {
                            if matches!(target.row.run, Run::Read(_)) {
                                later_words += later_words_of(*target, &args, load);
                            }
                            continue;
                        }
                        KeyedOutcome::Compute(job) => {
                            group.state().register_job(&job);
                            chunk_bytes += JOB_FACTOR * bytes_of_job(&job);
                            step.job = Some(job);
                            self.has_jobs = true;
                            continue;
                        }
                    }
                }
            }
            step.location = ReplyLocation::Own { start, end: pass.reply.len() };
        }
        let doubtful: Vec<usize> =
            leases.into_iter().enumerate().filter_map(|(load, lease)| (!lease.confirm()).then_some(load)).collect();
        doubtful.into_iter().for_each(|load| self.doubt(load));
        ran
    }

    /// Fetches the memory that the first reads will need, so that their cache misses overlap.
    pub fn warm(&self, pass: &Pass<'_>) {
        let read_of = |step: &Step| match step.task {
            Task::Keyed { target, load } if matches!(target.row.run, Run::Read(_)) => {
                Some((load, (target.key_slot, pass.requests.get(step.request, pass.bytes).get(1)?)))
            }
            _ => None,
        };
        for steps in self.steps.chunks(WARMED_AT_ONCE).take(WARMED_STEPS_MAX / WARMED_AT_ONCE) {
            let Some((load, _)) = read_of(&steps[0]).filter(|_| steps.len() > 1) else { continue };
            let keys = steps.iter().filter_map(read_of).filter_map(|(own, key)| (own == load).then_some(key));
            self.loads[load].group.keyspace().warm(&keys.collect::<SmallVec<[_; WARMED_AT_ONCE]>>());
        }
    }

    /// Runs all of these steps regardless of the bounds, because later steps of the batch may have been answered
    /// already. The pass that first took them in kept to the bounds.
    pub fn execute_all(&mut self, steps: &[usize], pass: &mut Pass<'_>) {
        let mut ran = 0;
        while ran < steps.len() {
            ran += self.execute(steps[ran..].iter().copied(), pass);
        }
        // § A later pass may have planned writes for a group that an earlier pass has doubted. They would overtake the
        // pending reads, and be planned a second time after the ReadIndex.
        for load in self.first_open_load..self.loads.len() {
            if self.loads[load].trust == Trust::Doubtful && !planted::is(Bug::DoubtedWriteStaysPlanned) {
                self.doubt(load);
            }
        }
    }

    /// Runs the trailing commands of a settled batch. § Those behind a step whose outcome is unknown do not run.
    pub fn run_trailing(&mut self, pass: &mut Pass<'_>) {
        for step in self.steps.iter_mut().take_while(|step| step.location != ReplyLocation::Unknown) {
            debug_assert!(step.location != ReplyLocation::Pending, "the batch is not settled");
            let Task::Trailing { command, .. } = step.task else { continue };
            let start = pass.reply.len();
            pass.run_inline(command, step.request);
            step.location = ReplyLocation::Own { start, end: pass.reply.len() };
        }
    }

    /// Whether a step so far has keys.
    pub fn has_keys(&self) -> bool {
        self.has_forwarded || !self.loads.is_empty()
    }

    /// Whether a step so far is a write, or is for another node.
    pub fn would_wait(&self) -> bool {
        self.has_forwarded
            || self.steps.iter().filter_map(|step| step.task.target()).any(|target| target.code().is_some())
    }

    /// Tells the session which groups it has written to.
    pub fn note_writes(&self, session: &mut Session) {
        self.loads.iter().filter(|load| load.wrote).for_each(|load| session.note_write(load.group.id()));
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
            self.steps.iter().filter(|step| is_of_load(step, doubtful)).all(is_unsent),
            "a step that may have had an effect would run again"
        );
        let load = &mut self.loads[doubtful];
        load.trust = Trust::Doubtful;
        load.chunk = load.new_chunk();
        load.items.clear();
        for step in self.steps.iter_mut().filter(|step| is_of_load(step, doubtful)) {
            step.location = ReplyLocation::Pending;
            step.job = None;
        }
    }
}

impl Pass<'_> {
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

impl Load {
    pub fn new_chunk(&self) -> Chunk {
        self.group.new_chunk(self.protocol).in_database(self.database)
    }

    /// § A key is registered before it is read. For a read that will ride along, that happens at its turn in the log,
    /// or the connection's own earlier write would undo it.
    #[cold]
    fn add_cues(&mut self, cueing: &Cueing, row: &'static Row, args: &Args<'_>) {
        let is_local = self.chunk.is_empty() && !self.logs_reads;
        for cue in cueing.cues(row, args, self.database) {
            match cue {
                Cue::Read { .. } | Cue::Lookup { .. } if is_local => self.group.report_cue(cue),
                Cue::Read { .. } | Cue::Lookup { .. } | Cue::Author(_) | Cue::Overflowed | Cue::Action(_) => {
                    self.chunk.push_cue(cue)
                }
            }
        }
    }
}

pub fn is_of_load(step: &Step, index: usize) -> bool {
    matches!(step.task, Task::Keyed { load, .. } if load == index)
}
