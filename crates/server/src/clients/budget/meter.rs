//! Counts a computed reply under `maxmemory-clients` while it is built, since it can be far larger than its sources.
//!
//! § Only one large reply of a node grows at a time. Two replies that each held half of the budget would wait for each
//! other.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use kvorum_command::Revocation;
use kvorum_group::Relief;
use kvorum_protocol::ReplyMeter;
use kvorum_runtime::ledger::Reservation;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clients::budget::account::{Buffer, CROWDED_INTERVAL};
use crate::clients::budget::pool::can_spill;
use crate::clients::client::Client;

/// A reply is large if it exceeds the budget divided by this. A lower threshold makes more replies take turns, and a
/// higher one lets a few replies together exceed the budget.
const LARGE_PART: usize = 8;
/// For this long a reply also waits for the client that is exempt from the limit, which usually reads quickly. A longer
/// wait would let one slow reader delay every large reply.
const EXEMPT_WAIT_MAX: Duration = Duration::from_secs(2);
/// After this long a reply stops waiting for other clients, because it holds one of the threads that compute replies. A
/// shorter wait would exceed the budget before clients that have paused are closed.
const WAIT_MAX: Duration = Duration::from_secs(10);

// A reply must get to disregard the exempt client before it stops waiting for all clients.
const _: () = assert!(EXEMPT_WAIT_MAX.as_millis() < WAIT_MAX.as_millis());

/// Meters one reply. The reply's bytes count in its client's account until the meter is dropped.
#[derive(Debug)]
pub struct Meter {
    client: Arc<Client>,
    /// The unspent reservation of a read whose size was known when it was admitted. § Such a read waits for no other
    /// client, since the others may be waiting for the strings that it holds.
    reservation: Option<Mutex<Reservation>>,
    /// That of the job which builds the reply.
    revocation: Option<Revocation>,
    has_turn: AtomicBool,
    /// How many times this reply has slept for other clients, over all calls of `add`.
    rest_count: AtomicU32,
}

impl Meter {
    pub fn new(client: Arc<Client>, reservation: Option<Reservation>, revocation: Option<Revocation>) -> Self {
        Self {
            client,
            reservation: reservation.map(Mutex::new),
            revocation,
            has_turn: AtomicBool::new(false),
            rest_count: AtomicU32::new(0),
        }
    }

    /// § A revoked job stops at its next step, whatever it waits for, because a committed write waits for its values.
    fn is_revoked(&self) -> bool {
        self.revocation.as_ref().is_some_and(Revocation::stops)
    }

    /// Takes as much of `bytes` as it can from the reservation, and returns the rest.
    fn spend_reservation(&self, bytes: usize) -> usize {
        let Some(mut reservation) = self.reservation.as_ref().map(Mutex::lock) else { return bytes };
        let reserved_bytes = reservation.bytes();
        reservation.try_resize(reserved_bytes.saturating_sub(bytes as u64));
        bytes.saturating_sub(reserved_bytes as usize)
    }

    /// Whether the reply may grow to `bytes` now.
    fn may_grow(&self, bytes: usize, waited: Duration) -> bool {
        let account = &self.client.account;
        let budget = self.client.account.budget();
        if !self.has_turn.load(Relaxed) && budget.is_building.swap(true, Relaxed) {
            return false;
        }
        self.has_turn.store(true, Relaxed);
        let is_other_exempt = waited >= EXEMPT_WAIT_MAX && !account.is_exempt.load(Relaxed);
        let exempt_bytes = if is_other_exempt { budget.exempt_bytes.load(Relaxed) } else { 0 };
        let others = budget.bytes().saturating_sub(account.bytes() + exempt_bytes + budget.parked_bytes.load(Relaxed));
        let fits = others + bytes <= budget.bytes_max() || others <= budget.bytes_max() / LARGE_PART;
        budget.wanted_bytes.store(if fits { 0 } else { bytes }, Relaxed);
        fits
    }
}

impl ReplyMeter for Meter {
    fn add(&self, bytes: usize) -> bool {
        let account = &self.client.account;
        let mut waited = CROWDED_INTERVAL * self.rest_count.load(Relaxed);
        let bytes = self.spend_reservation(bytes);
        let total = account.bytes_in(Buffer::Building) + bytes;
        let must_share = || self.reservation.is_none() && total > account.budget().bytes_max() / LARGE_PART;
        while must_share() && !self.may_grow(total, waited) && waited < WAIT_MAX && !self.is_revoked() {
            account.budget().is_contended.store(true, Relaxed);
            let since = Instant::now();
            kvorum_raft::rest(CROWDED_INTERVAL);
            if self.revocation.is_some() && account.has_held_replies_too_long(since) {
                return false;
            }
            self.rest_count.fetch_add(1, Relaxed);
            waited += CROWDED_INTERVAL;
        }
        let pool = &account.budget().pool;
        let began = Instant::now();
        while !self.is_revoked() && (bytes > pool.spare_bytes() || !pool.replies.add(bytes)) {
            let balance = pool.ledger.balance();
            let relief = if can_spill(&balance) { Relief::Freeing } else { Relief::None };
            if !pool.fits_beside_data(total as u64, &balance) || account.memory_wait.is_over(relief) {
                return false;
            }
            pool.ledger.note_awaited_for(began.elapsed());
            pool.is_awaited.store(true, Relaxed);
            kvorum_raft::rest(CROWDED_INTERVAL);
            account.memory_wait.note_rested(began, CROWDED_INTERVAL);
        }
        if self.is_revoked() {
            return false;
        }
        account.add(Buffer::Building, bytes);
        true
    }

    fn capacity_for(&self, bytes: usize) -> usize {
        self.client.account.budget().pool.replies.capacity_for(bytes)
    }

    fn bytes_max(&self) -> usize {
        self.client.account.budget().configured_bytes()
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        let account = &self.client.account;
        account.set(Buffer::Building, 0);
        if self.has_turn.load(Relaxed) {
            account.budget().wanted_bytes.store(0, Relaxed);
            account.budget().is_building.store(false, Relaxed);
        }
    }
}
