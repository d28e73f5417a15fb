//! Builds a client's long replies away from the async workers.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_command::{Job, Revocation, WireError};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::ledger::{POLL_INTERVAL, Reservation};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use crate::clients::{ADMITTED_BYTES_MIN, Account, Buffer, Meter, ReadReservation, ReplyLimits, Shortage};
use crate::session::fetching::fetch_ahead;
use crate::session::reply_locations::may_adopt;
use crate::session::state::Session;

/// A long reply is copied in parts of this size.
const PART_BYTES: usize = 1 << 20;

/// A reply that may be built now.
#[derive(Debug)]
pub(crate) enum Admitted {
    /// The read's cold strings and its reply are already counted in the client's account. A large read has a
    /// reservation.
    Counted(Option<Reservation>),
    /// The reply's size is unknown. The budget was not full when the permit to compute was acquired.
    Permitted(OwnedSemaphorePermit),
    /// The node has no memory for the read's cold strings, or the read has run out of time, so the reply is an error.
    Refused,
}

impl Admitted {
    /// Admits the first of a connection's jobs, and fetches its cold strings. § This never waits for memory, since the
    /// jobs hold records; see `clients/budget/reads.rs`.
    pub async fn first_of(
        jobs: &[impl AsRef<Job>],
        reserved: Option<ReadReservation>,
        limits: &ReplyLimits<'_>,
        account: &Account,
    ) -> Result<Self, Shortage> {
        let place_count = jobs[0].as_ref().cold_read().map(|read| read.places().len());
        match place_count {
            // An earlier job's fetch has covered it.
            Some(0) => Ok(Self::Counted(None)),
            Some(_) => Box::pin(fetch_ahead(jobs, reserved, account)).await,
            None => {
                let mut admitting = Box::pin(Self::while_memory_is_free(reserved, limits, account));
                loop {
                    let since = Instant::now();
                    if let Ok(admitted) = timeout(POLL_INTERVAL, &mut admitting).await {
                        break admitted;
                    } else if account.has_held_replies_too_long(since) {
                        break Ok(Self::Refused);
                    }
                }
            }
        }
    }

    /// Builds the reply on another thread. If memory runs out, or the job is revoked, the reply is an error. Also
    /// returns how long the work took.
    ///
    /// § The reply is counted before the permit is given back, so at most one reply for each permit can exceed the
    /// limit.
    pub async fn compute(
        self,
        write: impl FnOnce(&mut Reply) + Send + 'static,
        revocation: Option<Revocation>,
        limits: &ReplyLimits<'_>,
        session: &Session,
    ) -> Option<(Reply, Duration)> {
        let client = session.client.clone();
        let mut reply = Reply::new(session.protocol);
        let (permit, reservation) = match self {
            Self::Counted(reservation) => (limits.computing.clone().acquire_owned().await.ok()?, reservation),
            Self::Permitted(permit) => (permit, None),
            Self::Refused => {
                WireError::NoMemoryLeft.reply(&mut reply);
                return Some((reply, Duration::ZERO));
            }
        };
        let work = move || {
            let is_counted = reservation.is_some();
            reply.set_meter(Arc::new(Meter::new(client.clone(), reservation, revocation)));
            let began = Boottime::now();
            write(&mut reply);
            let took = Boottime::now().saturating_since(began);
            client.account.add(Buffer::Replies, if is_counted || reply.is_discarded() { 0 } else { reply.total_len() });
            if !reply.end_meter(0) {
                WireError::NoMemoryLeft.reply(&mut reply);
            } else if reply.len() >= ADMITTED_BYTES_MIN {
                client.account.memory_wait.note_granted();
            }
            drop(permit);
            (reply, took)
        };
        kvorum_raft::blocking(work).await.ok()
    }

    async fn while_memory_is_free(
        reserved: Option<ReadReservation>,
        limits: &ReplyLimits<'_>,
        account: &Account,
    ) -> Result<Self, Shortage> {
        let has_pass = reserved.is_some_and(|reservation| reservation.has_pass);
        let mut acquiring = pin!(limits.computing.clone().acquire_owned());
        let mut permit = None;
        while has_pass || account.has_capacity() {
            if let Some(permit) = permit {
                return Ok(Self::Permitted(permit));
            }
            permit = timeout(POLL_INTERVAL, &mut acquiring).await.ok().map(|own| own.expect("it is never closed"));
        }
        Err(Shortage::OF_MEMORY)
    }
}

/// Waits until the budget is no longer full, and then builds the reply with [`Admitted::compute`]. For work that holds
/// no records, or cannot be repeated.
pub async fn compute_reply(
    write: impl FnOnce(&mut Reply) + Send + 'static,
    limits: &ReplyLimits<'_>,
    session: &Session,
) -> Option<Reply> {
    let mut reserved = None;
    loop {
        match Admitted::while_memory_is_free(reserved, limits, &session.client.account).await {
            Ok(admitted) => return admitted.compute(write, None, limits, session).await.map(|(reply, _)| reply),
            Err(shortage) => reserved = Some(ReadReservation::wait(&session.client, shortage).await),
        }
    }
}

/// Appends encoded replies. If `reply` is empty, a long buffer is adopted without a copy where possible. Otherwise it
/// is copied in parts, and the task yields after each part.
pub(crate) async fn append_long(reply: &mut Reply, bytes: BytesMut) {
    if bytes.len() <= PART_BYTES {
        return reply.append_raw(&bytes);
    } else if reply.is_empty() && !reply.is_discarded() && reply.meter().is_none() && may_adopt(&bytes) {
        *reply.buffer_mut() = bytes;
        return;
    }
    reply.make_room(bytes.len());
    for part in bytes.chunks(PART_BYTES) {
        reply.append_raw(part);
        tokio::task::yield_now().await;
    }
}
