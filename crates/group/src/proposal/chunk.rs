//! A chunk: a run of one connection's commands for one group, proposed together and answered together. Hot path.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kvorum_command::op::{self, OpWriter};
use kvorum_command::{Job, OpCode, Outline, Row, Target, WireError};
use kvorum_keyspace::{Keyspace, Marking, Warmer};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, OwnedArgs, Protocol, Replies};
use kvorum_raft::MESSAGE_BYTES_MAX;
use kvorum_raft::batch::{self, BATCH_BYTES_MAX, CHUNK_BYTES_MAX};
use kvorum_raft::log::WriteTrace;
use kvorum_runtime::clock::Moment;
use kvorum_runtime::feature::FLOOR_LEVEL;

use crate::outcomes::{Awaited, CallTicket};
use crate::proposal::evaluation::Evaluation;
use crate::proposal::fills::EarlyAnswer;
use crate::proposal::memory_wait::MemoryWait;
use crate::proposal::notice::TrackingNotice;

/// A chunk whose first command is at least this long is laid out so that it can become an entry without being copied.
const ENTRY_BYTES_MIN: usize = 32 << 10;
/// How much larger than its request an op may be, for its header and times. Its word lengths take less space than in
/// the request.
const OP_OVERHEAD_BYTES: usize = 24;
/// Space in the buffer after a large op, for the marker of a forwarded call and the entry's clock offset.
const TRAILER_BYTES: usize = 64;
/// The marker of transactions has a short note too.
const WHOLE_TRAILER_BYTES: usize = 2 * TRAILER_BYTES;
/// Limit on the memory that is reserved for ops that may never be added.
const RESERVED_BYTES_MAX: usize = 4 << 10;

/// § An entry that is too large for a follower must never be proposed, because the group could commit nothing after it.
/// The largest entry holds a batch of small ops, a chunk that was not yet full, and the largest op.
const _: () = assert!(BATCH_BYTES_MAX + CHUNK_BYTES_MAX + op::BODY_BYTES_MAX + 1024 * 1024 < MESSAGE_BYTES_MAX);

/// Identifies a client that waits in a blocking command. Ids increase in the order in which clients began to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId(pub u64);

/// What one position of a chunk stands for.
#[derive(Debug)]
pub enum Item {
    /// The next logged op; its reply is the client's.
    Op,
    /// The next logged op, whose reply is discarded: for example, the deletion of due keys that a read or the
    /// background task found.
    Silent,
    /// So many logged ops of transactions and scripts, which their evaluation has answered.
    Evaluated(u32),
    /// A read that rides along unlogged and is answered at apply, after the ops before it.
    Read { target: Target, args: OwnedArgs, marking: Marking },
    /// Not logged and not answered.
    TrackingNotice(TrackingNotice),
    /// A command for which the entry had no space. Its reply is empty, so its connection sends it again.
    Deferred,
}

#[derive(Debug)]
pub struct Chunk {
    pub(crate) protocol: Protocol,
    /// The highest feature level that its ops may have.
    pub(crate) level: u16,
    /// Encoded ops, back to back, after the first `header_bytes` bytes.
    pub(crate) ops: BytesMut,
    /// Bytes reserved at the start of `ops` for an entry's header. If the chunk is alone in its entry, `ops` becomes
    /// the entry without being copied.
    header_bytes: usize,
    /// The database of the chunk's reads, and of the ops that are added next.
    pub(crate) database: u8,
    /// The chunk is one attempt of this waiter.
    pub(crate) waiter: Option<WaiterId>,
    /// Set for a waiter's later attempts, unless a key of the wrong type should end the command.
    pub(crate) awaited: Option<Box<Awaited>>,
    pub(crate) mark: Option<Box<Mark>>,
    pub(crate) fence: Option<Box<FollowFence>>,
    pub(crate) op_count: u32,
    pub(crate) items: Vec<Item>,
    /// The chunk's entry is synced in every fsync mode.
    pub(crate) durable: bool,
    /// The ops are those of transactions. § They get an entry of their own, and are never divided.
    pub(crate) is_whole: bool,
    /// An op may follow the compaction rules of a time series.
    pub(crate) follows_links: bool,
    /// A ride-along read may take long under its locks.
    pub(crate) has_long_read: bool,
    /// A chunk of evictions holds `Account::eviction_token` until it is applied or given up.
    pub(crate) eviction_token: Option<Arc<()>>,
    /// The chunk is a run of a client's plain commands, whose fills may be acknowledged early.
    pub may_be_early: bool,
    /// Set once they are.
    pub(crate) early: Option<Box<EarlyAnswer>>,
    /// The chunk's transactions and scripts only read, so they may run during a pause of clients' writes.
    pub passes_pause: bool,
    /// Bytes held by ride-along reads, or by `requests`.
    read_bytes: usize,
    /// Transactions and scripts that the proposer has yet to evaluate. A chunk has these instead of items.
    requests: Option<Box<Requests>>,
    /// The entry that last answered a chunk of the same connection; see `group/proposal/group_commit.rs`.
    pub follows: Option<u64>,
    /// Set if the chunk is sampled.
    pub trace: Option<Arc<WriteTrace>>,
    /// The deadline of the chunk's request. A chunk without one gets its own when it begins to wait.
    pub memory_wait: Option<Arc<MemoryWait>>,
}

/// The forwarded call that a chunk runs; see `mark.rs`.
#[derive(Debug)]
pub(crate) struct Mark {
    pub ticket: CallTicket,
    /// `None` if it is too large to be logged.
    pub note: Option<Bytes>,
    /// How many of the chunk's replies make up the call's outcome. Known once the chunk is proposed.
    pub reply_count: usize,
}

/// What must hold when a chunk with a FOLLOW op is proposed; see `group/replica/following.rs`.
#[derive(Debug, Clone, Copy)]
pub enum FollowFence {
    /// No other FOLLOW op has come since this version.
    Link { version: u64, has_transaction: bool },
    /// No other REPLICAOF has come since this generation, and the group has no keys of its own.
    Operator { generation: u64 },
    /// No other REPLICAOF has come since this generation, and the source's snapshot is loaded whole.
    Loaded { generation: u64 },
    /// The group admits the `StreamStep` with which the chunk ends.
    Stream { has_transaction: bool },
    /// For a REWIND op instead: the group follows. The next entry is stamped only after the clock has been set back.
    Rewind,
    /// For a PAUSE op instead: nothing. The fence only keeps other entries from being in flight beside it.
    Pause,
}

/// What the proposer does for a chunk of transactions and scripts.
enum Requests {
    /// Runs the requests. `run` delivers their replies itself.
    Evaluate {
        run: Box<dyn FnOnce(&mut Evaluation<'_>) + Send + Sync>,
        may_be_brief: bool,
        reach: Option<Arc<dyn Reach>>,
    },
    /// Adds the requests' ops to the chunk, as of the entry's stamp. Returns false if they need an evaluation after
    /// all.
    Plan(Plan, Arc<dyn Reach>),
}

/// The keys and watches that a chunk's requests declare. The proposer checks them before it evaluates the requests on
/// top of entries in flight.
pub trait Reach: Send + Sync {
    fn has_watches(&self) -> bool;

    /// Whether `test` holds for a declared key.
    fn names_any(&self, test: &dyn Fn(&[u8]) -> bool) -> bool;
}

type Plan = Box<dyn FnOnce(&mut Chunk, Moment) -> bool + Send + Sync>;

impl std::fmt::Debug for Requests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Requests(..)")
    }
}

/// What became of a chunk. See the rules (a)-(e) in `group/proposal/pending.rs`.
#[derive(Debug)]
pub enum ChunkOutcome {
    /// Reply `i` is `replies[ends[i - 1]..ends[i]]`, one per item that is not silent. An *empty* reply means that this
    /// item did not happen and is to be routed again: the slot had left the group when the item's turn came. `entry` is
    /// for the next chunk's `follows`.
    Replied { entry: u64, replies: Replies, ends: Vec<u32>, jobs: Vec<ChunkJob>, times: ApplyTimes },
    /// The chunk certainly had no effect. Its commands must be routed and planned again.
    Reroute,
    /// Nothing is known. The connection must be closed without a reply: neither OK nor "did not happen" would be true.
    Unknown,
    /// Only for a waiter that has withdrawn: its attempts have found nothing.
    FoundNothing { timeout_reply: BytesMut },
    /// Only for the server's own scripts and transactions: they have changed nothing, and were evaluated without an
    /// entry under this term and replica. § Their answers are true only once that leadership is confirmed.
    Unlogged { leadership: (u64, u64) },
}

/// How long the leader has taken to apply a chunk.
#[derive(Debug, Default)]
pub struct ApplyTimes {
    /// Of all items but those in `long_items`.
    pub shared: Duration,
    /// The items that took long, by their index among the answered items.
    pub long_items: Vec<(usize, Duration)>,
}

/// A ride-along read that has captured its values in log order but takes long to compute. The connection finishes it.
#[derive(Debug)]
pub struct ChunkJob {
    /// The read's index among the answered items. Its reply in the outcome is empty.
    pub item: usize,
    pub job: Box<Job>,
}

impl ChunkOutcome {
    /// Replies that no entry has made.
    pub fn unapplied(replies: Replies, ends: Vec<u32>) -> Self {
        Self::Replied { entry: 0, replies, ends, jobs: Vec::new(), times: ApplyTimes::default() }
    }
}

impl ApplyTimes {
    pub fn total(&self) -> Duration {
        self.shared + self.long_items.iter().map(|(_, took)| *took).sum::<Duration>()
    }
}

impl Item {
    /// Whether the chunk's outcome has a reply for it.
    pub(crate) fn is_answered(&self) -> bool {
        !matches!(self, Self::Silent | Self::Evaluated(_) | Self::TrackingNotice(_))
    }
}

impl Chunk {
    /// A chunk for ops of the floor level. `Group::new_chunk` makes one for all ops that the cluster allows.
    pub fn new(protocol: Protocol) -> Self {
        Self::at_level(protocol, FLOOR_LEVEL)
    }

    /// § `level` must be one that the cluster has reached.
    pub(crate) fn at_level(protocol: Protocol, level: u16) -> Self {
        Self {
            protocol,
            level,
            ops: BytesMut::new(),
            header_bytes: 0,
            database: 0,
            waiter: None,
            awaited: None,
            mark: None,
            fence: None,
            op_count: 0,
            items: Vec::new(),
            durable: false,
            is_whole: false,
            follows_links: false,
            has_long_read: false,
            eviction_token: None,
            may_be_early: false,
            early: None,
            passes_pause: false,
            read_bytes: 0,
            requests: None,
            follows: None,
            trace: None,
            memory_wait: None,
        }
    }

    /// Sets the chunk's database, which is 0 by default.
    pub fn in_database(self, database: u8) -> Self {
        Self { database, ..self }
    }

    /// Makes this a chunk of transactions and scripts that hold `bytes` of memory. The proposer calls `evaluate` on a
    /// thread that may block. § The answers that `evaluate` produces are true only if the chunk's outcome is `Replied`.
    pub fn evaluated_by(
        self,
        bytes: usize,
        evaluate: impl FnOnce(&mut Evaluation<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.with_requests(bytes, Requests::Evaluate { run: Box::new(evaluate), may_be_brief: false, reach: None })
    }

    /// Declares the keys and watches of the requests, and allows the outcome `Unlogged`. With `is_brief` the proposer
    /// may try the evaluation on its own thread, where the requests must stay within a brief evaluation's budget.
    pub fn describe_requests(&mut self, named: Arc<dyn Reach>, is_brief: bool) {
        if let Some(Requests::Evaluate { may_be_brief, reach, .. }) = self.requests.as_deref_mut() {
            *may_be_brief = is_brief;
            *reach = Some(named);
        }
    }

    /// Makes this a chunk of transactions that need no evaluation. The proposer calls `plan`, which must be quick and
    /// add only writes. The writes are applied all or not at all, and the chunk is answered like any other. If `plan`
    /// returns false, the outcome is `Reroute`.
    pub fn planned_by(
        self,
        bytes: usize,
        reach: Arc<dyn Reach>,
        plan: impl FnOnce(&mut Self, Moment) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with_requests(bytes, Requests::Plan(Box::new(plan), reach))
    }

    /// Like [`Self::planned_by`], for transactions of any size. `plan` runs at once and adds at most `bytes` of ops.
    /// The chunk then borrows memory or waits for it like a plain write. `None` if `plan` returns false.
    pub fn planned_whole(mut self, bytes: usize, plan: impl FnOnce(&mut Self) -> bool) -> Option<Self> {
        self.is_whole = true;
        self.header_bytes = batch::HEADER_BYTES;
        self.ops.reserve(self.header_bytes + bytes + WHOLE_TRAILER_BYTES);
        self.ops.resize(self.header_bytes, 0);
        plan(&mut self).then_some(())?;
        // The rest was never touched, so it takes no memory. Without it the ops become the entry as they are.
        drop(self.ops.split_off(self.ops.capacity().min(self.ops.len() + WHOLE_TRAILER_BYTES)));
        Some(self)
    }

    fn with_requests(self, bytes: usize, requests: Requests) -> Self {
        Self { read_bytes: bytes, requests: Some(Box::new(requests)), ..self }
    }

    /// Whether it is a chunk of transactions and scripts that the proposer has yet to turn into ops.
    pub(crate) fn has_requests(&self) -> bool {
        self.requests.is_some()
    }

    pub(crate) fn is_evaluated(&self) -> bool {
        matches!(self.requests.as_deref(), Some(Requests::Evaluate { .. }))
    }

    pub(crate) fn may_be_brief(&self) -> bool {
        matches!(self.requests.as_deref(), Some(Requests::Evaluate { may_be_brief: true, .. }))
    }

    pub(crate) fn reach(&self) -> Option<&dyn Reach> {
        if let Some(Requests::Evaluate { reach, .. }) = self.requests.as_deref() { reach.as_deref() } else { None }
    }

    /// Whether a client's write, transaction or script names a key for which `test` holds. Other words of a write with
    /// several keys may pass for keys.
    pub(crate) fn may_write_any(&self, test: &dyn Fn(&[u8]) -> bool) -> bool {
        match self.requests.as_deref() {
            Some(Requests::Evaluate { reach, .. }) => reach.as_ref().is_some_and(|reach| reach.names_any(test)),
            Some(Requests::Plan(_, reach)) => reach.names_any(test),
            None => {
                let is_clients = self.fence.is_none()
                    && self.waiter.is_none()
                    && self.items.iter().any(|item| matches!(item, Item::Op));
                let is_keyed = |op: &Outline<'_>| op.header.database == 0 && !op.header.code.is_group_wide();
                is_clients && Outline::all(self.op_bytes()).filter(is_keyed).flat_map(Outline::possible_keys).any(test)
            }
        }
    }

    /// Evaluates the chunk's requests. Returns the chunk's notices if it needs no entry.
    pub(crate) fn evaluate(&mut self, evaluation: &mut Evaluation<'_>) -> Option<Vec<TrackingNotice>> {
        let Requests::Evaluate { run, reach, .. } = *self.requests.take()? else { return None };
        evaluation.begin_chunk();
        run(evaluation);
        // Requests that have changed nothing leave no note. They need no marker, since they can be run again.
        self.mark = self.mark.take().zip(evaluation.take_note()).map(|(mut mark, note)| {
            mark.note = note;
            mark
        });
        self.read_bytes = 0;
        reach.and_then(|_| evaluation.take_unlogged())
    }

    /// See [`Self::planned_by`].
    pub(crate) fn plan(&mut self, now: Moment) -> bool {
        self.read_bytes = 0;
        let Some(Requests::Plan(plan, _)) = self.requests.take().map(|requests| *requests) else { return false };
        plan(self, now)
    }

    /// Adds the op of a write. Nothing is added if planning fails.
    pub fn push_write(&mut self, target: Target, args: &Args<'_>, now: Moment) -> Result<(), WireError> {
        let code = target.code().expect("a write has an op code");
        self.follows_links |= target.row.follows_links;
        self.push_op(code, target.key_slot, args.span(), |writer| target.plan(args, now, writer))
    }

    /// Reserves memory for `count` more ops from requests of `bytes` each, up to `RESERVED_BYTES_MAX`.
    pub fn reserve(&mut self, count: usize, bytes: usize) {
        let count = count.min(RESERVED_BYTES_MAX / (bytes + OP_OVERHEAD_BYTES));
        self.ops.reserve(count * (bytes + OP_OVERHEAD_BYTES));
        self.items.reserve(count);
    }

    pub fn level(&self) -> u16 {
        self.level
    }

    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Adds one op whose body `plan` writes. Nothing is added if `plan` fails. `bytes` is the request's size, so that
    /// the op's memory is allocated only once.
    pub fn push_op(
        &mut self,
        code: OpCode,
        key_slot: KeySlot,
        bytes: usize,
        plan: impl FnOnce(&mut OpWriter<'_>) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        let needed = bytes + OP_OVERHEAD_BYTES;
        if self.ops.is_empty() && bytes >= ENTRY_BYTES_MIN {
            self.header_bytes = batch::HEADER_BYTES;
            self.ops.reserve(self.header_bytes + needed + TRAILER_BYTES);
            self.ops.resize(self.header_bytes, 0);
        } else {
            self.ops.reserve(needed);
        }
        self.encode(code, key_slot, plan)?;
        self.op_count += 1;
        self.items.push(Item::Op);
        Ok(())
    }

    /// § Every logged op passes this check of the feature level, because a node of an older release would stop at an op
    /// that it does not know. The check follows the plan, which may choose another code than `code`.
    fn encode(
        &mut self,
        code: OpCode,
        key_slot: KeySlot,
        plan: impl FnOnce(&mut OpWriter<'_>) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        let current = self.level;
        let database = self.database;
        op::encode(&mut self.ops, code, key_slot, |writer| {
            writer.set_database(database);
            plan(writer)?;
            let needed = writer.level(code);
            if needed <= current { Ok(()) } else { Err(WireError::FeatureLevel { needed, current }) }
        })
    }

    /// Like `push_op`, without a reply. Panics if the chunk's feature level does not allow the op.
    pub fn push_silent(&mut self, code: OpCode, key_slot: KeySlot, body: impl FnOnce(&mut OpWriter<'_>)) {
        let plan = |writer: &mut OpWriter<'_>| {
            body(writer);
            Ok(())
        };
        self.encode(code, key_slot, plan).expect("the node makes no op of its own above the feature level");
        self.op_count += 1;
        self.items.push(Item::Silent);
    }

    pub fn push_read(&mut self, row: &'static Row, args: OwnedArgs, key_slot: KeySlot, marking: Marking) {
        self.push_targeted_read(Target { row, key_slot, is_joint: false }, args, marking);
    }

    pub fn push_targeted_read(&mut self, target: Target, args: OwnedArgs, marking: Marking) {
        self.read_bytes += args.args().iter().map(<[u8]>::len).sum::<usize>();
        self.has_long_read |= target.may_lock_for_long(&args.args());
        self.items.push(Item::Read { target, args, marking });
    }

    /// Adds a notice, which the node's observer gets when the items before it have been applied.
    pub fn push_notice(&mut self, notice: TrackingNotice) {
        self.read_bytes += notice.bytes();
        self.items.push(Item::TrackingNotice(notice));
    }

    /// Keeps the first `count` ops, at least one. If there are more, everything behind the last of them is deferred.
    pub(crate) fn defer_behind(&mut self, count: usize) {
        if count >= self.op_count as usize {
            return;
        }
        assert!(!self.is_whole, "a transaction is never divided");
        let bytes: usize = Outline::all(self.op_bytes()).take(count).map(|op| op::HEADER_BYTES + op.body.len()).sum();
        self.ops.truncate(self.header_bytes + bytes);
        self.op_count = count as u32;
        let mut logged = (0..self.items.len()).filter(|index| matches!(self.items[*index], Item::Op | Item::Silent));
        let last = logged.nth(count - 1).expect("each op has an item");
        let answered = self.items.drain(last + 1..).filter(Item::is_answered).count();
        self.items.extend((0..answered).map(|_| Item::Deferred));
    }

    /// Drops the ride-along reads, which have been answered.
    pub(crate) fn drop_reads(&mut self) {
        self.items.retain(|item| !matches!(item, Item::Read { .. }));
        self.read_bytes = 0;
    }

    /// Number of items, silent ones included.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Whether the chunk has reads and no client's write, so that it logs only the deletion of expired keys.
    pub(crate) fn only_reads(&self) -> bool {
        let has = |wanted: fn(&Item) -> bool| self.items.iter().any(wanted);
        has(|item| matches!(item, Item::Read { .. })) && !has(|item| matches!(item, Item::Op))
    }

    pub fn bytes(&self) -> usize {
        self.op_bytes().len() + self.read_bytes
    }

    pub(crate) fn op_bytes(&self) -> &[u8] {
        &self.ops[self.header_bytes..]
    }

    /// Takes the ops, together with space for an entry's header and trailer. `None` if that space is missing, or if the
    /// buffer has so much spare capacity that the entry would waste memory.
    pub(crate) fn take_ops_with_header(&mut self, trailer_bytes: usize) -> Option<BytesMut> {
        let spare = self.ops.capacity() - self.ops.len();
        (self.header_bytes > 0 && (trailer_bytes..=self.ops.len() / 8).contains(&spare)).then(|| self.take_ops())
    }

    pub(crate) fn take_ops(&mut self) -> BytesMut {
        self.header_bytes = 0;
        std::mem::take(&mut self.ops)
    }
}

/// Prefetches the keys of the reads that ride along with a chunk.
#[inline]
pub(crate) fn warm_reads(items: &[Item], keyspace: &Keyspace, database: u8) {
    let mut warmer = Warmer::default();
    for item in items {
        if let Item::Read { target, args, .. } = item {
            target.warm(&args.args(), keyspace, database, &mut warmer);
        }
    }
    warmer.finish();
}

#[cfg(test)]
mod tests {
    use kvorum_command::table;

    use super::*;

    fn push(chunk: &mut Chunk, value: &[u8]) {
        let plan = |op: &mut OpWriter<'_>| {
            op.bytes(b"key");
            op.bytes(value);
            op.optional_timestamp(None);
            op.u8(0);
            Ok(())
        };
        // The length of the shortest request that gives this op.
        let bytes = "SET\r\n$3\r\nkey\r\n$1\r\n".len() + value.len();
        chunk.push_op(OpCode::SET, KeySlot::of_key(b"key"), bytes, plan).expect("is planned");
    }

    #[test]
    fn a_chunk_that_writes_too_is_not_one_of_reads_alone() {
        let mut chunk = Chunk::new(Protocol::Resp2);
        let key_slot = KeySlot::of_key(b"key");
        chunk.push_silent(OpCode::EXPIRE_DUE, key_slot, |_| ());
        assert!(!chunk.only_reads(), "found by the background");
        let get = table::lookup(b"get").expect("a row");
        chunk.push_read(get, OwnedArgs::copy(&Args::new(&[], &[])), key_slot, Marking::default());
        assert!(chunk.only_reads());
        push(&mut chunk, b"value");
        assert!(!chunk.only_reads());
    }

    #[test]
    fn memory_of_a_large_op_is_asked_for_once_and_becomes_the_entrys() {
        let value = vec![7; ENTRY_BYTES_MIN];
        let mut chunk = Chunk::new(Protocol::Resp2);
        let mut small = Chunk::new(Protocol::Resp2);
        push(&mut chunk, &value);
        push(&mut small, &value[..100]);
        assert!(small.bytes() <= small.ops.capacity() && small.ops.capacity() < 150, "{}", small.ops.capacity());
        assert_eq!(chunk.bytes(), op::HEADER_BYTES + 4 + 3 + 4 + value.len() + 8 + 1);
        let begin = chunk.ops.as_ptr();
        let bytes = chunk.op_bytes().to_vec();
        let ops = chunk.take_ops_with_header(TRAILER_BYTES).expect("there is room");
        assert_eq!((ops.as_ptr(), &ops[batch::HEADER_BYTES..]), (begin, &bytes[..]));
        assert!(
            ops.capacity() <= ops.len() + OP_OVERHEAD_BYTES + TRAILER_BYTES,
            "{} for {}",
            ops.capacity(),
            ops.len()
        );
        assert!(chunk.bytes() == 0 && small.take_ops_with_header(0).is_none());
    }

    #[test]
    fn an_entry_is_a_copy_where_it_would_keep_much_more_memory_than_it_needs() {
        let mut chunk = Chunk::new(Protocol::Resp2);
        push(&mut chunk, &[7; ENTRY_BYTES_MIN]);
        push(&mut chunk, &[7; 100]);
        assert_eq!((chunk.take_ops_with_header(0), chunk.op_count), (None, 2));
        assert!(chunk.bytes() > ENTRY_BYTES_MIN);
    }

    #[test]
    fn an_op_above_the_feature_level_is_refused_and_leaves_nothing() {
        let push = |chunk: &mut Chunk, code| chunk.push_op(OpCode(code), KeySlot::of_key(b"key"), 0, |_| Ok(()));
        let mut floor = Chunk::new(Protocol::Resp2);
        let refusal = Err(WireError::FeatureLevel { needed: 9, current: 8 });
        assert_eq!(push(&mut floor, 902), refusal);
        let recoded = floor.push_op(OpCode::SET, KeySlot::of_key(b"key"), 0, |op| {
            op.recode(OpCode(902));
            Ok(())
        });
        assert_eq!(recoded, refusal);
        assert!(floor.is_empty() && floor.bytes() == 0);
        assert_eq!((push(&mut floor, 901), push(&mut Chunk::at_level(Protocol::Resp2, 9), 902)), (Ok(()), Ok(())));
    }

    #[test]
    fn a_large_op_that_is_refused_leaves_nothing() {
        let mut chunk = Chunk::new(Protocol::Resp2);
        let refused = chunk.push_op(OpCode::SET, KeySlot::of_key(b"key"), ENTRY_BYTES_MIN, |_| Err(WireError::Syntax));
        assert!(refused.is_err() && chunk.is_empty() && chunk.bytes() == 0);
        push(&mut chunk, b"value");
        assert_eq!(op::decode(&mut chunk.op_bytes().to_vec().into()).expect("sound").expect("one").code, OpCode::SET);
    }
}
