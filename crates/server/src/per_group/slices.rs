//! Slices: the runs of keys that SCAN and KEYS are made of.
//!
//! A position is a `ScanCursor` of the keyspace: a key slot, and a hash within it. All groups are scanned side by side
//! in the order of key slots, so one position serves them all.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::{GLOB_STEPS_MAX, WireError, glob_matches};
use kvorum_group::Group;
use kvorum_keyspace::{Entry, Keyspace, ScanCursor};
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_runtime::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::per_group::question::{Covered, owned_among};
use crate::per_group::reads::{ReadAllError, read_led};

/// The number of keys that are visited before other tasks get a turn.
pub const SLICE_KEYS: usize = 1_000;
/// The steps of pattern matching before other tasks get a turn: about a millisecond.
const STEPS_AT_ONCE: usize = 1 << 20;
/// A slice for another node ends early once its keys have this many bytes.
const SLICE_BYTES_MAX: usize = 1 << 20;

/// A run of keys, in the order of key slots.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slice {
    pub keys: Vec<Bytes>,
    /// The position behind the run; zero at the end.
    pub next: u64,
}

/// Which keys a scan returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFilter<'a> {
    pub database: u8,
    pub pattern: Option<&'a [u8]>,
    pub type_name: Option<&'a [u8]>,
}

/// Visits about `count` keys in each group, from `position` on, and returns those that match.
pub async fn read_slice(
    groups: &[Arc<Group>],
    position: u64,
    count: usize,
    filter: KeyFilter<'_>,
) -> Result<Slice, ReadAllError> {
    let mut parts = Vec::with_capacity(groups.len());
    let read = |group: &Group| read_part(group.keyspace(), group.time().stamp, &SlotSet::ALL, position, count, filter);
    for group in groups {
        let Slice { keys, next } = read_led(group, read).await?;
        parts.push(Slice { keys: matching(keys, filter.pattern).await?, next });
    }
    Ok(merge(parts))
}

/// Like [`read_slice`] for some slots of one group, and for a `count` of any size.
///
/// § A slot is covered only if the group has owned it at every step. The keys of other slots are dropped, because their
/// next owner is asked for the same run.
pub(crate) async fn scan_among(
    group: &Group,
    mut slots: SlotSet,
    position: u64,
    count: usize,
    filter: KeyFilter<'_>,
) -> Result<Covered<Slice>, ReadAllError> {
    let mut slice = Slice { keys: Vec::new(), next: position };
    let mut left = count;
    let mut bytes = 0;
    loop {
        let step = left.min(SLICE_KEYS);
        let read = |group: &Group| {
            let part = read_part(group.keyspace(), group.time().stamp, &slots, slice.next, step, filter);
            (owned_among(&slots, group), part)
        };
        let (owned, Slice { keys, next }) = read_led(group, read).await?;
        if owned != slots {
            slice.keys.retain(|key| owned.contains_key(key));
            slots = owned;
        }
        let keys = matching(keys, filter.pattern).await?;
        bytes += keys.iter().map(Bytes::len).sum::<usize>();
        slice.keys.extend(keys);
        slice.next = next;
        left -= step;
        if next == 0 || left == 0 || bytes >= SLICE_BYTES_MAX {
            return Ok(Covered { slots, value: slice });
        }
        tokio::task::yield_now().await;
    }
}

/// § Matching is kept apart from reading, because a long key can take long: no lock is held, and it is never repeated.
async fn matching(keys: Vec<Bytes>, pattern: Option<&[u8]>) -> Result<Vec<Bytes>, WireError> {
    let Some(pattern) = pattern else { return Ok(keys) };
    let mut matched = Vec::new();
    let mut steps_since = 0;
    for key in keys {
        let mut steps = GLOB_STEPS_MAX;
        if glob_matches(pattern, &key, &mut steps)? {
            matched.push(key);
        }
        steps_since += GLOB_STEPS_MAX - steps;
        if steps_since > STEPS_AT_ONCE {
            steps_since = 0;
            tokio::task::yield_now().await;
        }
    }
    Ok(matched)
}

/// Keeps the keys that match the pattern, on a thread that may block.
pub fn matching_now(keys: Vec<Bytes>, pattern: Option<&[u8]>) -> Result<Vec<Bytes>, WireError> {
    let Some(pattern) = pattern else { return Ok(keys) };
    let matches = |key: Bytes| Ok(glob_matches(pattern, &key, &mut { GLOB_STEPS_MAX })?.then_some(key));
    keys.into_iter().map(matches).filter_map(Result::transpose).collect()
}

/// Visits about `count` keys of `slots`. The filter's pattern is left to the caller.
///
/// § A key is left out as expired only if the log's `stamp` has passed its time. The clock alone does not decide that.
fn read_part(
    keyspace: &Keyspace,
    stamp: Timestamp,
    slots: &SlotSet,
    position: u64,
    count: usize,
    filter: KeyFilter<'_>,
) -> Slice {
    let is_wanted = |key_slot: KeySlot| slots.contains(key_slot.slot());
    slice_of(stamp, filter, |visit| {
        keyspace.scan_database(filter.database, ScanCursor(position), is_wanted, count, visit)
    })
}

/// Like `read_part`, for the keys that `scan` visits.
pub fn slice_of(
    stamp: Timestamp,
    filter: KeyFilter<'_>,
    scan: impl FnOnce(&mut dyn FnMut(&[u8], Entry<'_>)) -> ScanCursor,
) -> Slice {
    let mut keys = Vec::new();
    let next = scan(&mut |_, entry| {
        let dead = entry.expire_at().is_some_and(|at| at <= stamp);
        let has_type = |name: &[u8]| name.eq_ignore_ascii_case(entry.value_type().text().as_bytes());
        if !dead && filter.type_name.is_none_or(has_type) {
            keys.push(entry.shared_key());
        }
    });
    Slice { keys, next: next.0 }
}

/// Joins slices that begin at the same position and share no key slot. The result ends where the shortest one ends.
/// Keys behind that position are dropped, because the next slice finds them again.
pub fn merge(parts: Vec<Slice>) -> Slice {
    let end = |next: u64| if next == 0 { u64::MAX } else { next };
    let first = parts.iter().map(|part| end(part.next)).min().unwrap_or(u64::MAX);
    let mut keys = Vec::new();
    for part in parts {
        let whole = end(part.next) == first;
        keys.extend(part.keys.into_iter().filter(|key| whole || u64::from(KeySlot::of_key(key).get()) < first >> 32));
    }
    Slice { keys, next: if first == u64::MAX { 0 } else { first } }
}
