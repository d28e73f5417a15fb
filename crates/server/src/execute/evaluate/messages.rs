//! PUBLISH and SPUBLISH inside a transaction or script.
//!
//! § A message goes out only after the request's writes have been committed, and not at all if the request is
//! discarded. The leader publishes it when it applies the entry, so messages leave in the order of the writes that they
//! announce.

use std::ops::RangeFrom;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::{Audience, ChannelKind, WireError};
use kvorum_group::Evaluation;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::ledger::{Ledger, signed};

use crate::commands::count_elsewhere;
use crate::execute::evaluate::request::{Answer, Caller, Message};
use crate::execute::evaluate::run::{Interruption, RunningRequest};
use crate::pubsub;
use crate::pubsub::{MessageId, Messaging};

/// Applying an entry must not take long, so a request with more messages leaves them to its connection.
const MESSAGES_AT_APPLY_MAX: usize = 1024;
/// A message is in memory twice when it leaves: as the request has kept it, and as a record for the peers.
const COPIES: u64 = 2;
/// A shorter message is not refused, since its record may use the node's reserve.
const REFUSED_BYTES_MIN: usize = 1 << 20;

impl RunningRequest<'_, '_> {
    /// Keeps the message, and answers with the number of receivers that it has now.
    pub fn publish_later(&mut self, kind: ChannelKind, args: &Args<'_>, reply: &mut Reply) -> Result<(), Interruption> {
        let channel = &args[1];
        let body = &args[2];
        let shared = &self.caller.shared;
        if let Err(error) = pubsub::check_message(channel, body) {
            WireError::from(error).reply(reply);
            return Ok(());
        }
        if lacks_memory_for(body, shared.local.control.replicas.ledger()) {
            WireError::NoMemoryLeft.reply(reply);
            return Ok(());
        }
        let (mut remote_count, partial) = shared.remote_listeners.count(Audience::Receivers, kind, channel);
        if !partial.is_empty() {
            // § Only a thread of its own can wait for a peer. The answer needs nothing of this group's proposer.
            self.begin_long_work()?;
            let messaging = shared.messaging();
            let asking = count_elsewhere(&messaging, Audience::Receivers, kind, channel);
            remote_count = tokio::runtime::Handle::current().block_on(asking);
        }
        reply.integer(shared.pubsub.own_count(Audience::Receivers, kind, channel).saturating_add(remote_count) as i64);
        self.messages.push(Message {
            kind,
            channel: Bytes::copy_from_slice(channel),
            body: Bytes::copy_from_slice(body),
            id: None,
        });
        Ok(())
    }
}

/// Whether a message is unlikely to find memory after the commit, when its loss would be a gap. The evaluation's own
/// reservation has ended by then, so only the charge counts.
fn lacks_memory_for(body: &[u8], ledger: &Ledger) -> bool {
    if body.len() < REFUSED_BYTES_MIN {
        return false;
    }
    let balance = ledger.measure();
    signed(COPIES * body.len() as u64)
        > signed(balance.limit_bytes - balance.reserve_bytes) - signed(balance.charge_bytes)
}

impl Answer {
    /// Hands the messages of a request that was just kept to its entry, unless the connection has to publish them.
    /// `places` numbers the messages of the call.
    pub fn hand_over_messages(
        &mut self,
        places: &mut RangeFrom<u32>,
        caller: &Caller,
        evaluation: &mut Evaluation<'_>,
    ) {
        self.has_published = (1..=MESSAGES_AT_APPLY_MAX).contains(&self.messages.len());
        if !self.has_published {
            return;
        }
        let mut messages = std::mem::take(&mut self.messages);
        if let Some(call) = caller.call {
            for (message, place) in messages.iter_mut().zip(places) {
                message.id = Some(MessageId::new(call, place));
            }
            self.handed_over = messages.clone();
        }
        // Weak, because an entry that is never applied must not keep the node's state alive.
        let shared = Arc::downgrade(&caller.shared);
        let publisher = caller.client.id;
        evaluation.at_apply(move || {
            if let Some(shared) = shared.upgrade() {
                for message in messages.iter() {
                    message.publish(publisher, &shared.messaging());
                }
            }
        });
        evaluation.keep();
    }
}

impl Message {
    /// `publisher` is the id of the client that waits for the receipts.
    pub fn publish(&self, publisher: u64, messaging: &Messaging<'_>) {
        pubsub::publish_as(self.id, Some(publisher), messaging, self.kind, &self.channel, &self.body);
    }
}
