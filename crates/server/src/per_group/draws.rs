//! Draws a random key of one group, for RANDOMKEY.
//!
//! § The answer is nil only if the group has no key. When many keys expire together, random draws may meet none that is
//! alive, so a scan then looks for one.

use bytes::Bytes;
use kvorum_group::{Group, NoLeader};
use kvorum_keyspace::{Entry, ScanCursor};
use kvorum_protocol::slot::{KeySlot, SlotSet};

use crate::per_group::question::{Covered, Drawn, owned_among};
use crate::per_group::reads::{count_among, read_led};
use crate::per_group::slices::SLICE_KEYS;

/// What a scan has met.
#[derive(Default)]
struct Found {
    alive: Option<Bytes>,
    /// § A key that is due only by the clock is returned if there is no other, because only the log may declare it
    /// expired.
    due: Option<Bytes>,
}

pub(crate) async fn draw_among(
    group: &Group,
    wanted: &SlotSet,
    database: u8,
    seed: u64,
) -> Result<Covered<Drawn>, NoLeader> {
    let draw =
        |group: &Group| (count_among(group, wanted), group.keyspace().random_key_of(database, seed, group.time()));
    let (Covered { mut slots, value: counts }, mut key) = read_led(group, draw).await?;
    let key_count = counts[usize::from(database)].keys;
    if key.is_none() && key_count > 0 {
        key = Box::pin(search(group, &mut slots, database, seed)).await?;
    }
    Ok(Covered { slots, value: Drawn { key, key_count } })
}

/// Scans once around, from a random place on. § A slot that leaves the group meanwhile is taken out of `slots`, so that
/// its next owner is asked.
async fn search(group: &Group, slots: &mut SlotSet, database: u8, seed: u64) -> Result<Option<Bytes>, NoLeader> {
    let start = group.keyspace().random_cursor(database, seed).0;
    let mut due = None;
    for positions in [start..u64::MAX, 0..start] {
        let mut position = Some(positions.start);
        while let Some(from) = position.filter(|position| positions.contains(position)) {
            let read = |group: &Group| (owned_among(slots, group), read_step(group, slots, database, from));
            let (owned, (found, next)) = read_led(group, read).await?;
            *slots = owned;
            if found.alive.is_some() {
                return Ok(found.alive);
            }
            due = found.due.or(due);
            position = next;
            tokio::task::yield_now().await;
        }
    }
    Ok(due)
}

/// Also returns the position to go on from, unless the scan has reached the end.
fn read_step(group: &Group, slots: &SlotSet, database: u8, position: u64) -> (Found, Option<u64>) {
    let time = group.time();
    let mut found = Found::default();
    let mut visit = |_: &[u8], entry: Entry<'_>| {
        if !entry.is_gone_at(time.clock) {
            found.alive.get_or_insert_with(|| entry.shared_key());
        } else if !entry.is_gone_at(time.stamp) {
            found.due.get_or_insert_with(|| entry.shared_key());
        }
    };
    let is_wanted = |key_slot: KeySlot| slots.contains(key_slot.slot());
    let next = group.keyspace().scan_database(database, ScanCursor(position), is_wanted, SLICE_KEYS, &mut visit);
    (found, (next.0 != 0).then_some(next.0))
}
