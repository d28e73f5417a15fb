//! Bounds of the memory of the commands that deliver many entries to a consumer group.

use kvorum_keyspace::DOUBLING_FACTOR;
use kvorum_keyspace::types::stream::{Stream, StreamId};
use kvorum_runtime::clock::Timestamp;

use crate::families::stream::read::{ReadRequest, Reader};
use crate::parse::{Argv, parse_integer};
use crate::spec::{Size, Sizing, WorstCase};

/// A pending entry in the group's list, its owner's list and the idle queue; and in the idle queue alone.
const PENDING_BYTES: u64 = 160;
const QUEUED_BYTES: u64 = 64;
/// An entry in the list of those to answer with.
const LISTED_BYTES: u64 = 96;
/// Changing one pending entry of a cloned stream copies a leaf in each of the three lists.
const COPIED_LEAF_BYTES: u64 = 3 * 4096;
/// The least that a pending entry takes. Derived from its shortest elements in the parts `pending` and `owned`.
const PENDING_BYTES_MIN: u64 = 20;
/// What a byte of a group's name takes once stored. A margin, which `allocation_tests` checks.
const STORED_PER_GROUP_BYTE: u64 = 2;
/// Derived from that margin: a consumer's name is stored twice, in the stream's parts `consumers` and `numbers`.
const STORED_PER_CONSUMER_BYTE: u64 = 2 * STORED_PER_GROUP_BYTE;

/// The most entries that a group may have when an op has its turn.
#[derive(Debug, Clone, Copy)]
struct Backlog {
    undelivered: u64,
    pending: u64,
    /// Pending entries that a first CLAIM or XNACK puts into the idle queue.
    unqueued: u64,
}

pub(super) fn xreadgroup_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let request = ReadRequest::parse(args, Reader::Group, Timestamp::default()).ok()?;
    let (group, consumer) = request.group?;
    let count_max = request.count as u64;
    let mut worst_case = WorstCase::working(DOUBLING_FACTOR * (group.len() + consumer.len()) as u64);
    for (key, start) in request.sources() {
        let Backlog { undelivered, pending, unqueued } = Backlog::of(key, group, sizing);
        let new = if request.needs_ack { undelivered.min(count_max) } else { 0 };
        let (again, queued) = match request.claim_idle_ms {
            // Deleted entries do not count towards COUNT, and all pending entries may be deleted ones.
            Some(_) => (pending, unqueued),
            None => (if start == b">" { 0 } else { pending.min(count_max) }, 0),
        };
        let bytes = new * PENDING_BYTES + queued * QUEUED_BYTES + STORED_PER_CONSUMER_BYTE * consumer.len() as u64;
        sizing.grow(key, Size { bytes, len: 0 });
        let copied_bytes = (again * COPIED_LEAF_BYTES).min(pending * PENDING_BYTES);
        worst_case = worst_case.and(WorstCase::keeping(bytes)).and_working(again * LISTED_BYTES + copied_bytes);
    }
    Some(worst_case)
}

pub(super) fn xnack_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let group = args.next()?;
    Some(WorstCase::keeping(
        Backlog::of(key, group, sizing).unqueued * QUEUED_BYTES + args.len() as u64 * PENDING_BYTES,
    ))
}

pub(super) fn xautoclaim_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let group = args.next()?;
    let consumer = args.next()?.len() as u64;
    // The slack of any write covers the default COUNT.
    let count = args.skip(2).filter_map(parse_integer).max().unwrap_or(0).max(0).unsigned_abs();
    let claimed = Backlog::of(key, group, sizing).pending.min(count);
    let kept_bytes = STORED_PER_CONSUMER_BYTE * consumer + claimed * QUEUED_BYTES;
    Some(WorstCase::keeping(kept_bytes).and_working(DOUBLING_FACTOR * consumer + claimed * LISTED_BYTES))
}

/// XGROUP CREATE and XGROUP SETID can make every entry undelivered.
pub(super) fn setid_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let group = args.next()?.len() as u64;
    sizing.replace(key, Size::default());
    Some(WorstCase::keeping(STORED_PER_GROUP_BYTE * group).and_working(DOUBLING_FACTOR * group))
}

impl Backlog {
    fn of(key: &[u8], group: &[u8], sizing: &Sizing<'_>) -> Self {
        let ahead = sizing.pending(key);
        if ahead.is_replaced {
            // Pending entries may outlive the entries themselves.
            let size = sizing.size(key);
            let pending = size.len.max(size.bytes / PENDING_BYTES_MIN);
            return Self { undelivered: size.len, pending, unqueued: pending };
        }
        let delivered_ahead = sizing.noted(key).added.bytes / PENDING_BYTES;
        let found = sizing.collection::<Stream>(key).and_then(|stream| Some((stream.group(group)?, stream)));
        let (undelivered, pending, has_queue) = found.map_or((0, 0, false), |(group, stream)| {
            let pending = stream.pending_from(&group, StreamId::ZERO).len();
            (stream.ranks_after(group.last_id).len(), pending, stream.has_idle_queue(&group))
        });
        let pending = pending as u64 + delivered_ahead + ahead.added.len;
        Self {
            undelivered: undelivered as u64 + ahead.added.len,
            pending,
            unqueued: if has_queue { 0 } else { pending },
        }
    }
}
