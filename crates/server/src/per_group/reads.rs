//! Linearizable reads of a whole group, at its leader.

use std::time::Duration;

use kvorum_command::WireError;
use kvorum_group::{Group, NoLeader};
use kvorum_protocol::slot::SlotSet;

use crate::per_group::question::{Covered, DatabaseCounts, owned_among};

/// The pause between two looks at a move's outcome, which takes a few milliseconds.
const SETTLED_POLL: Duration = Duration::from_millis(2);
const SETTLED_TRIES_MAX: usize = 1000;

/// Why a read of whole groups has failed.
#[derive(Debug)]
pub enum ReadAllError {
    /// The leadership was lost between routing and reading.
    NoLeader,
    Refused(WireError),
}

impl From<NoLeader> for ReadAllError {
    fn from(NoLeader: NoLeader) -> Self {
        Self::NoLeader
    }
}

impl From<WireError> for ReadAllError {
    fn from(error: WireError) -> Self {
        Self::Refused(error)
    }
}

/// Runs `read` so that it sees every write acknowledged before the call. It may run several times.
///
/// § If a slot arrived, left or was frozen during the read, only a part of that slot may have been seen, so the read is
/// repeated.
pub async fn read_led<T>(group: &Group, read: impl Fn(&Group) -> T) -> Result<T, NoLeader> {
    for _ in 0..SETTLED_TRIES_MAX {
        let version = group.slot_version();
        let value = read_leading(group, &read).await?;
        if version.is_some() && version == group.slot_version() {
            return Ok(value);
        }
        tokio::time::sleep(SETTLED_POLL).await;
    }
    Err(NoLeader)
}

/// Like [`read_led`], for a read that checks by itself whether its slots are owned.
///
/// § The lease is checked before and after the read. If either check fails, the read follows a ReadIndex instead.
pub async fn read_leading<T>(group: &Group, read: impl Fn(&Group) -> T) -> Result<T, NoLeader> {
    group.await_fills().await?;
    group.await_wide_entry().await;
    if let Some(value) = read_leased(group, &read) {
        return Ok(value);
    }
    group.read_past_lease().await?;
    group.await_wide_entry().await;
    Ok(read(group))
}

fn read_leased<T>(group: &Group, read: impl Fn(&Group) -> T) -> Option<T> {
    let guard = group.lease()?;
    let value = read(group);
    guard.confirm().then_some(value)
}

/// Uses the group's totals, unless it owns other slots than the wanted ones too.
pub(crate) fn count_among(group: &Group, wanted: &SlotSet) -> Covered<DatabaseCounts> {
    let keyspace = group.keyspace();
    let slots = owned_among(wanted, group);
    let value = if slots == owned_among(&SlotSet::ALL, group) {
        std::array::from_fn(|database| keyspace.key_counts(database as u8))
    } else {
        keyspace.key_counts_in(slots.iter())
    };
    Covered { slots, value }
}
