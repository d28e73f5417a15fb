//! Runs a task on a set of slots, wherever they lie, and on each slot exactly once.
//!
//! § The slots are divided among the groups by this node's topology, which may be out of date. Each leader answers with
//! the slots that it has really covered, and only the others are divided again. So no slot is missed or covered twice,
//! however slots and leaderships move, and finished parts are never repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::cluster::GroupId;
use crate::command::WireError;
use crate::protocol::OwnedArgs;
use crate::raft::Route;
use crate::server::client::Session;
use crate::server::leader::Deadline;
use crate::server::per_group::asking::ask_each;
use crate::server::per_group::question::{AtLeader, Covered, decode_answer};
use crate::server::state::Shared;
use crate::slot::SlotSet;

/// The first pause before the slots that are left are tried again, unless the routes change earlier. It doubles.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// Why a write has not covered all its slots.
#[derive(Debug)]
pub enum WriteError {
    /// The error says whether a part of the write has happened.
    Refused(WireError),
    /// § The client's connection is closed without a reply, because neither OK nor an error would be true.
    Unknown,
}

/// `words` makes the question for one group's share of the slots.
pub async fn read_slots<T: DeserializeOwned>(
    shared: &Arc<Shared>,
    session: &mut Session,
    slots: SlotSet,
    words: impl Fn(SlotSet) -> OwnedArgs,
) -> Result<Vec<Covered<T>>, WireError> {
    let mut parts = Vec::new();
    match gather(shared, session, slots, words, false, &mut parts).await {
        Ok(()) => Ok(parts),
        Err(WriteError::Refused(error)) => Err(error),
        Err(WriteError::Unknown) => unreachable!("a lost read is tried again"),
    }
}

/// Like [`read_slots`]. `command` is the name for the error of a write that has happened in part.
pub async fn write_slots<T: DeserializeOwned>(
    shared: &Arc<Shared>,
    session: &mut Session,
    command: &'static str,
    slots: SlotSet,
    words: impl Fn(SlotSet) -> OwnedArgs,
) -> Result<Vec<Covered<T>>, WriteError> {
    let mut parts = Vec::new();
    match gather(shared, session, slots, words, true, &mut parts).await {
        Ok(()) => Ok(parts),
        // § Clients take OOM or CLUSTERDOWN to mean that nothing has happened.
        Err(WriteError::Refused(reason)) if !parts.is_empty() => {
            Err(WriteError::Refused(WireError::PartlyDone { command, reason: reason.into() }))
        }
        Err(WriteError::Refused(error)) => Err(WriteError::Refused(error)),
        Err(WriteError::Unknown) => {
            shared.stats.node.unknown_outcomes.increment(1);
            Err(WriteError::Unknown)
        }
    }
}

/// Gives up with CLUSTERDOWN when no slot has been covered for as long as a request may be parked.
async fn gather<T: DeserializeOwned>(
    shared: &Arc<Shared>,
    session: &mut Session,
    mut left: SlotSet,
    words: impl Fn(SlotSet) -> OwnedArgs,
    is_write: bool,
    parts: &mut Vec<Covered<T>>,
) -> Result<(), WriteError> {
    let (mut deadline, mut backoff) = (Deadline::default(), BACKOFF_MIN);
    loop {
        let (mut changes, before) = (shared.replication.changes(), left);
        // Leaders are awaited first, so that the wait is no part of the attempt.
        for group in by_group(&left, shared).into_keys() {
            let is_parked = || matches!(shared.replication.route_group(group), Route::Park);
            while is_parked() && deadline.await_change(group, &mut changes, shared).await {}
        }
        let questions = by_group(&left, shared).into_iter().map(|(group, slots)| (group, words(slots))).collect();
        let (mut refusal, began) = (None, Instant::now());
        for (group, outcome) in ask_each(shared, session, questions, is_write, deadline).await {
            match outcome {
                AtLeader::Done(reply) => match decode_answer::<Covered<T>>(&reply) {
                    Ok(part) if part.slots.is_empty() => (),
                    Ok(part) => {
                        if is_write {
                            session.note_write(group);
                        }
                        left = left.without(&part.slots);
                        parts.push(part);
                    }
                    Err(WireError::Misunderstood) if is_write => return Err(WriteError::Unknown),
                    Err(error) => refusal = Some(error),
                },
                AtLeader::Unknown if is_write => return Err(WriteError::Unknown),
                AtLeader::NotDone | AtLeader::Unknown => (),
            }
        }
        deadline.note_attempt(began);
        // § Only after all outcomes have been seen: an unknown one outweighs a refusal.
        if let Some(error) = refusal {
            return Err(WriteError::Refused(error));
        }
        if left.is_empty() {
            return Ok(());
        } else if left != before {
            deadline = Deadline::default();
        } else if deadline.is_over(shared) {
            return Err(WriteError::Refused(WireError::ClusterDown));
        }
        let _ = tokio::time::timeout(backoff, changes.changed()).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

fn by_group(slots: &SlotSet, shared: &Shared) -> BTreeMap<GroupId, SlotSet> {
    let (topology, mut groups) = (shared.replication.topology(), BTreeMap::<GroupId, SlotSet>::new());
    slots.iter().for_each(|slot| groups.entry(topology.group_of(slot)).or_default().insert(slot));
    groups
}
