//! Runs a task on a set of slots, wherever they lie, and on each slot exactly once.
//!
//! § The slots are divided among the groups by this node's topology, which may be out of date. Each leader answers with
//! the slots that it has really covered, and only the others are divided again. So no slot is missed or covered twice,
//! however slots and leaderships move, and finished parts are never repeated.

use bytes::BytesMut;
use kvorum_command::{Row, WireError};
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_topology::GroupId;
use serde::de::DeserializeOwned;

use crate::forward::{Attempt, Detour, Retry, Subject, find_leader};
use crate::local_node::LocalNode;
use crate::per_group::asking::ask_each;
use crate::per_group::executor::Executor;
use crate::per_group::question::{Covered, decode_answer};
use crate::session::{Session, offload_if_long};

/// Why a write has not covered all its slots.
#[derive(Debug)]
pub enum WriteError {
    /// The error says whether a part of the write has happened.
    Refused(WireError),
    /// § The client's connection is closed without a reply, because neither OK nor an error would be true.
    Unknown,
}

/// `command` is what the user must be allowed to run. `words` makes the question for one group's share of the slots.
pub async fn read_slots<T: DeserializeOwned + Send + 'static>(
    executor: &Executor<'_>,
    session: &mut Session,
    command: (&'static Row, &Args<'_>),
    slots: SlotSet,
    words: impl Fn(SlotSet) -> OwnedArgs,
) -> Result<Vec<Covered<T>>, WireError> {
    let mut parts = Vec::new();
    match gather(executor, session, command, slots, words, false, &mut parts).await {
        Ok(()) => Ok(parts),
        Err(WriteError::Refused(error)) => Err(error),
        Err(WriteError::Unknown) => unreachable!("a lost read is tried again"),
    }
}

/// Like [`read_slots`].
pub async fn write_slots<T: DeserializeOwned + Send + 'static>(
    executor: &Executor<'_>,
    session: &mut Session,
    command: (&'static Row, &Args<'_>),
    slots: SlotSet,
    words: impl Fn(SlotSet) -> OwnedArgs,
) -> Result<Vec<Covered<T>>, WriteError> {
    let mut parts = Vec::new();
    match gather(executor, session, command, slots, words, true, &mut parts).await {
        Ok(()) => Ok(parts),
        // § Clients take OOM or CLUSTERDOWN to mean that nothing has happened.
        Err(WriteError::Refused(reason)) if !parts.is_empty() => {
            Err(WriteError::Refused(WireError::PartlyDone { command: command.0.name, reason: reason.into() }))
        }
        Err(WriteError::Refused(error)) => Err(WriteError::Refused(error)),
        Err(WriteError::Unknown) => {
            executor.forwarder.stats.node.unknown_outcomes.increment(1);
            Err(WriteError::Unknown)
        }
    }
}

/// Gives up with CLUSTERDOWN when no slot has been covered for as long as a request may be parked.
async fn gather<T: DeserializeOwned + Send + 'static>(
    executor: &Executor<'_>,
    session: &mut Session,
    (row, args): (&'static Row, &Args<'_>),
    mut left: SlotSet,
    words: impl Fn(SlotSet) -> OwnedArgs,
    is_write: bool,
    parts: &mut Vec<Covered<T>>,
) -> Result<(), WriteError> {
    let mut retry = Retry::new(executor.local);
    loop {
        // Leaders are awaited first, so that the wait is no part of the attempt.
        for (group, _) in by_group(&left, executor.local) {
            let _ =
                find_leader(Subject::Group(group), Detour::Forward, 0, &executor.forwarder, &mut retry.deadline).await;
        }
        retry.begin_attempt();
        let questions =
            by_group(&left, executor.local).into_iter().map(|(group, slots)| (group, words(slots))).collect();
        let mut refusal = None;
        let before = left;
        for (group, outcome) in ask_each(executor, session, questions, is_write, retry.deadline).await {
            // Decoding copies an answer. Queries have their own memory allowance, and the other answers are small.
            if let (Attempt::Done(reply), false, Some(_)) = (&outcome, is_write, row.split) {
                session.client.account.admit_read_copies(reply.len()).await.map_err(WriteError::Refused)?;
            }
            match outcome {
                Attempt::Done(reply) => match decode(reply).await {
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
                Attempt::Unknown if is_write => return Err(WriteError::Unknown),
                Attempt::NotDone | Attempt::Unknown => (),
            }
        }
        // § Only after all outcomes have been seen: an unknown one outweighs a refusal.
        if let Some(error) = refusal {
            return Err(WriteError::Refused(error));
        }
        if left.is_empty() {
            return Ok(());
        }
        match left == before {
            true if is_write && executor.forwarder.pause.paused().is_some() => {
                retry.outlast_client_pause(&executor.forwarder).await;
            }
            true => retry.pause().await.map_err(WriteError::Refused)?,
            false => retry = Retry::new(executor.local),
        }
        session.check_again(row, args, &executor.access).map_err(|error| WriteError::Refused(error.into()))?;
    }
}

async fn decode<T: DeserializeOwned + Send + 'static>(reply: BytesMut) -> Result<Covered<T>, WireError> {
    // The work is dropped only when the node stops.
    offload_if_long(reply.len(), move || decode_answer(&reply)).await.ok_or(WireError::Misunderstood)?
}

fn by_group(slots: &SlotSet, local: &LocalNode) -> Vec<(GroupId, SlotSet)> {
    slots.by_owner(local.control.replicas.topology().slots())
}
