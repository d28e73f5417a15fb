//! The memory of a request, and what the request is halted with if it finds too little.
//!
//! § The request's work is discarded whole, even if a script uses `pcall`. If the request may fit later, the proposer
//! waits for it, and a cache evicts keys. It runs again when twice its measured use is free
//! (`group/proposal/evaluation/memory.rs`). Otherwise it waits once, until the node is no longer low on memory. Its
//! last try may take all free memory, and if that is too little, the request is refused. So is a request that still
//! lacks memory at its deadline.

use std::sync::Arc;

use kvorum_command::{TransactionError, WireError};
use kvorum_group::{Halt, ReplyMemory, needed_bytes};
use kvorum_protocol::{Reply, ReplyMeter};
use kvorum_runtime::ledger::{MeteredReservation, Part, Reservation, Share};

use crate::clients::{ADMITTED_BYTES_MIN, Peak};
use crate::execute::evaluate::proposal::answer_with;
use crate::execute::evaluate::request::{Answer, Piece, Request, Work};
use crate::execute::evaluate::run::{BRIEF_BYTES_MAX, RunningRequest};
use crate::session::Session;

/// Reserves the copy of a large transaction that its ops or its forwarded call will be. Its connection has reserved
/// only the queued commands, whereas a remote session has reserved all copies. The error is the transaction's answer.
/// `at_leader_bytes` is the transaction's peak on another node, if it is forwarded.
#[expect(clippy::result_large_err, reason = "the error is an answer, which the caller returns as it is")]
pub async fn reserve_copy(
    request: &Request,
    at_leader_bytes: usize,
    session: &Session,
) -> Result<Option<Reservation>, Answer> {
    let account = &session.client.account;
    let Work::Transaction { commands, .. } = &request.work else { return Ok(None) };
    if request.bytes < ADMITTED_BYTES_MIN || account.is_remote {
        return Ok(None);
    }
    let peak_bytes = at_leader_bytes.max(needed_bytes(commands.worst_case()) as usize);
    let peak = Peak { held_bytes: request.bytes as u64, ..Peak::known(peak_bytes) };
    match Box::pin(account.reserve(request.bytes, request.may_write().then_some(peak))).await {
        Some(reservation) => Ok(Some(reservation)),
        None => Err(answer_with(session, |reply| WireError::NoMemoryLeft.reply(reply))),
    }
}

impl RunningRequest<'_, '_> {
    /// Call this when the request has run to its end, with the last part of its reply.
    pub fn end_request(&mut self, reply: &Reply) -> Result<(), Halt> {
        if let Some(place) = &mut self.place {
            place.evaluation.end_request()?;
        }
        let reply_bytes = self.pieces.iter().map(Piece::bytes).sum::<usize>() + reply.total_len();
        // The reply is copied on its way to the client, when the request can no longer be refused. Values that it
        // shares with the keyspace cost one more copy.
        let copied_bytes = if reply.total_len() > reply.len() { 2 * reply_bytes } else { reply_bytes };
        if reply_bytes > BRIEF_BYTES_MAX && !self.caller.shared.clients.budget.pool.replies.add(copied_bytes) {
            return Err(self.lack_of(reply_bytes + copied_bytes));
        }
        if self.caller.client.account.try_admit(reply_bytes) { Ok(()) } else { Err(Halt::BuffersFull) }
    }

    pub fn reservation(&mut self) -> &mut MeteredReservation {
        let ledger = self.caller.shared.local.control.replicas.ledger();
        match &mut self.place {
            Some(place) => place.evaluation.reservation(),
            None => self.own_reservation.get_or_insert_with(|| MeteredReservation::new(ledger, Part::Scripts)),
        }
    }

    /// The part of the free memory that a script's next instruction may take.
    pub fn heap_share(&self) -> Share {
        if self.caller.client.account.has_deferred() { Share::All } else { Share::Third }
    }

    /// The meter for the reply of one command. It must ignore a reservation that has taken all free memory.
    pub fn reply_memory(&mut self) -> Arc<ReplyMemory> {
        let shared = &self.caller.shared;
        if self.place.as_mut().is_some_and(|place| place.evaluation.reservation().takes_all()) {
            return Arc::new(ReplyMemory::Committed(shared.local.control.replicas.ledger().clone()));
        }
        shared.clients.budget.pool.replies.clone()
    }

    /// The halt of a script whose heap has outgrown its reservation.
    pub fn lack_of_heap(&mut self) -> Halt {
        let is_short = self.reservation().is_short();
        let bytes = self.reservation().needed_bytes();
        // Nothing is evicted for a script that has not been offered all of the free memory yet.
        let may_evict = is_short || self.heap_share() == Share::All;
        let waits = may_evict && self.place.as_mut().is_some_and(|place| place.evaluation.awaits_more_than(bytes));
        if waits { Halt::AwaitsMemory } else { Halt::NoMemory }
    }

    /// The halt of a request whose reply lacks `bytes`. A cache evicts for the reply only if the request writes.
    fn lack_of(&mut self, bytes: usize) -> Halt {
        let writing = self.place.as_mut().filter(|place| place.evaluation.logged_bytes() > 0);
        let waits = writing.is_some_and(|place| place.evaluation.awaits_for_reply(bytes as u64));
        if waits { Halt::AwaitsMemory } else { Halt::NoMemoryForReply }
    }

    /// Like [`Self::lack_of`], for a write whose reply was refused more memory when it had `reply_bytes` of its
    /// `wanted_bytes`.
    ///
    /// § The whole reply and its copy count at once, so that a cache does not evict step by step for a request that it
    /// refuses in the end. § The request also waits for more than it has just had, or it could be evaluated again
    /// without end.
    pub fn lack_for_reply(&mut self, reply_bytes: usize, wanted_bytes: usize) -> Halt {
        let free_bytes = self.caller.shared.local.control.replicas.ledger().balance().free_bytes;
        let had_bytes = (reply_bytes as u64).saturating_add_signed(free_bytes.max(0));
        let bytes = self.reservation().needed_bytes().saturating_add(had_bytes.max(2 * wanted_bytes as u64));
        self.lack_of(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// The error for a request that has lacked memory for good. If it was freeing memory, the error tells the client
    /// how to clean a full node.
    pub fn refusal_for(&mut self, halt: Halt) -> WireError {
        let was_freeing = halt != Halt::NoMemoryForReply && self.reservation().is_freeing;
        if was_freeing { TransactionError::DeletesTooMuch.into() } else { WireError::NoMemoryLeft }
    }
}
