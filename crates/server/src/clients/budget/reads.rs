//! Admits the reads that clone records: reads of cold strings, and reads whose replies take long to build.
//!
//! § A read that waits for memory holds no records. Its clones would keep alive the strings that are spilled or evicted
//! to free that memory, so many such reads would wait for ever, and so would the writers. A read that cannot be
//! admitted at once therefore drops its clones, waits for a [`ReadReservation`], and runs again. Only a read that
//! a later write has passed keeps them, until its deadline or until its job is revoked.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use kvorum_command::{Revocation, WireError};
use kvorum_group::Relief;
use kvorum_runtime::ledger::{CONNECTION_BYTES, Reservation};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::clients::budget::account::{ADMITTED_BYTES_MIN, Account, Buffer, CROWDED_INTERVAL, Wait};
use crate::clients::budget::pool::can_spill;
use crate::clients::client::Client;

/// A read's strings are in memory twice at most: in their records, and in the reply.
const COPIES: usize = 2;
/// A batch holds this many bytes of finished replies only if a later write keeps it from sending them.
const HELD_BYTES_MIN: usize = 1 << 20;

// `admit_read` lets reads below `CONNECTION_BYTES` through uncounted, so none of them may be large.
const _: () = assert!(CONNECTION_BYTES <= ADMITTED_BYTES_MIN as u64);

/// Queues that give large reads their memory in order of arrival. Otherwise a client that has just been answered could
/// take the memory that it has just released, again and again.
#[derive(Debug)]
pub(super) struct ReadQueues {
    local: Semaphore,
    /// § Remote sessions wait for parked sessions, and the node's own clients must not. So they have separate queues.
    remote: Semaphore,
    /// For reads that span several groups and have lacked memory; see `commands/across/split.rs`.
    split: Semaphore,
}

/// What a read has to wait for before it runs again.
#[derive(Debug, Clone, Copy)]
pub struct Shortage {
    /// The total length of the read's strings.
    bytes: usize,
}

/// Why a read cannot go on.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Refusal {
    Deferred(Shortage),
    /// The read has waited already, and the node has no memory for it.
    NoMemory,
}

/// The memory that a read has obtained by waiting. It counts in the client's account until it is dropped.
#[derive(Debug)]
pub struct ReadReservation {
    client: Arc<Client>,
    bytes: usize,
    /// `None` if the node has no memory for the read.
    memory: Option<Reservation>,
    /// The read may go on although the budget is full; see `eviction.rs`.
    pub has_pass: bool,
}

impl Default for ReadQueues {
    fn default() -> Self {
        Self { local: Semaphore::new(1), remote: Semaphore::new(1), split: Semaphore::new(1) }
    }
}

impl Shortage {
    /// The read has to wait until the budget is no longer full. The size of its reply is unknown.
    pub const OF_MEMORY: Self = Self { bytes: 0 };
    /// The read has to queue after the large reads that are already waiting.
    pub const OF_TURN: Self = Self { bytes: ADMITTED_BYTES_MIN };
}

impl ReadReservation {
    /// Cancel-safe.
    pub async fn wait(client: &Arc<Client>, Shortage { bytes }: Shortage) -> Self {
        let account = &client.account;
        let is_large = bytes >= ADMITTED_BYTES_MIN;
        let ReadQueues { local, remote, .. } = &account.budget().pool.reads;
        let queue = if account.is_remote { remote } else { local };
        let turn = if is_large { account.wait_for_turn(queue).await } else { None };
        account.wait_for_memory().await;
        let mut reservation = Self { client: client.clone(), bytes, memory: None, has_pass: !account.has_capacity() };
        account.add(Buffer::Reserved, bytes);
        drop(turn);
        let bytes = if is_large { COPIES * bytes } else { 0 };
        reservation.memory =
            account.reserve(bytes, None).await.or_else(|| account.budget().reservation_from_reserve(bytes));
        reservation
    }

    /// Like [`Self::wait`], for a read that cannot run again. `None` if the read has run out of time.
    ///
    /// § On a full node the wait for other clients counts too. The read's batch holds replies that it cannot send yet,
    /// so no such client counts as stalled, and they could keep each other waiting for minutes.
    pub async fn wait_until_deadline(client: &Arc<Client>, shortage: Shortage) -> Option<Self> {
        let mut waiting = pin!(Self::wait(client, shortage));
        loop {
            let since = Instant::now();
            if let Ok(reservation) = timeout(CROWDED_INTERVAL, &mut waiting).await {
                return Some(reservation);
            }
            // A read of cold strings queues only for a short time, and then has the deadline of its reservation.
            if shortage.bytes == 0 && client.account.has_queued_too_long(since) {
                return None;
            }
        }
    }
}

impl Drop for ReadReservation {
    fn drop(&mut self) {
        self.client.account.subtract(Buffer::Reserved, self.bytes);
    }
}

impl Account {
    /// Counts a read's strings, and reserves the memory for a large read. § Unlike other small replies, cold strings
    /// take their memory while they wait for the disk, so very many small reads can add up.
    pub(crate) fn admit_read(
        &self,
        bytes: usize,
        reserved: Option<ReadReservation>,
    ) -> Result<Option<Reservation>, Refusal> {
        if bytes < CONNECTION_BYTES as usize {
            return Ok(None);
        }
        let pool = &self.budget().pool;
        let is_large = bytes >= ADMITTED_BYTES_MIN;
        let (reserved_bytes, reservation) = reserved.map_or((0, None), |mut own| (own.bytes, own.memory.take()));
        let is_refused = reservation.is_none() && (1..=bytes).contains(&reserved_bytes);
        // Strings that keep growing must not send their read to the end of the queue each time.
        let had_turn = !is_refused && bytes <= 2 * reserved_bytes;
        let has_turn = had_turn || (self.has_capacity() && !(is_large && self.has_waiting_reads()));
        let is_covered = !is_large || (reservation.is_some() && bytes <= reserved_bytes);
        let mut reservation = reservation.unwrap_or_else(|| pool.new_reservation());
        if !has_turn || !(is_covered || pool.try_resize(&mut reservation, (COPIES * bytes) as u64)) {
            return Err(if is_refused { Refusal::NoMemory } else { Refusal::Deferred(Shortage { bytes }) });
        }
        self.add(Buffer::Replies, bytes);
        Ok(is_large.then_some(reservation))
    }

    /// Whether a read that began at `began` has been revoked, and has time to run again. The time that it has lost
    /// counts as a wait, or a steady load of writes could have it repeated for ever.
    pub(crate) fn repeats_revoked(&self, revocation: &Revocation, began: Instant) -> bool {
        if !revocation.has_stopped() {
            return false;
        }
        self.memory_wait.note_waited(began);
        !self.memory_wait.is_over(Relief::None)
    }

    /// On a full node, counts the time since `since` as a wait for memory. Returns whether the deadline has passed.
    fn has_queued_too_long(&self, since: Instant) -> bool {
        let pool = &self.budget().pool;
        if !pool.is_tight() {
            return false;
        }
        self.memory_wait.note_waited(since);
        self.memory_wait.is_over(if can_spill(&pool.ledger.balance()) { Relief::Freeing } else { Relief::None })
    }

    /// § A client that holds finished replies queues only until its deadline. The clients ahead of it may be waiting
    /// for the memory of those replies.
    pub(crate) fn has_held_replies_too_long(&self, since: Instant) -> bool {
        self.bytes_in(Buffer::Replies) >= HELD_BYTES_MIN && self.has_queued_too_long(since)
    }

    /// Whether large reads of any client are queued for memory.
    pub(crate) fn has_waiting_reads(&self) -> bool {
        let ReadQueues { local, remote, .. } = &self.budget().pool.reads;
        local.available_permits() == 0 || remote.available_permits() == 0
    }

    /// Completes when one of the client's replies begins to wait for memory. This future registers no waker, so the
    /// client's task has to poll it after the work that may wait.
    pub(crate) async fn is_short_of_memory(&self) {
        std::future::poll_fn(|_| if self.memory_waits.load(Relaxed) > 0 { Poll::Ready(()) } else { Poll::Pending })
            .await;
    }

    /// Waits for the node's one permit for split reads. Its holder may keep some parts of a split read while it waits
    /// for memory for the other parts.
    pub(crate) async fn wait_to_gather(&self) -> Option<SemaphorePermit<'_>> {
        self.wait_for_turn(&self.budget().pool.reads.split).await
    }

    /// Waits for the queue's permit. § A client that `eviction.rs` lets go first skips the queue and gets `None`, since
    /// the reads ahead may be waiting for the memory that it holds.
    async fn wait_for_turn<'q>(&self, queue: &'q Semaphore) -> Option<SemaphorePermit<'q>> {
        let mut turn = pin!(queue.acquire());
        let _wait = Wait::begin(&self.memory_waits);
        loop {
            if let Ok(permit) = timeout(CROWDED_INTERVAL, &mut turn).await {
                return permit.ok();
            } else if self.has_priority.load(Relaxed) || self.has_pass.load(Relaxed) {
                return None;
            }
        }
    }

    /// Waits for the memory of a further copy of a split read's values, which the caller makes at once.
    pub(crate) async fn admit_read_copies(&self, bytes: usize) -> Result<(), WireError> {
        if bytes < ADMITTED_BYTES_MIN {
            return Ok(());
        }
        let _wait = Wait::begin(&self.memory_waits);
        self.admit_copies(bytes, None).await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;
    use crate::clients::client::Clients;

    const BYTES: usize = 1 << 20;

    /// The first client has filled the budget.
    fn crowd<const COUNT: usize>() -> [Arc<Client>; COUNT] {
        let all = Clients::default();
        let clients: [_; COUNT] = std::array::from_fn(|id| all.stand_in(id as u64, ([127, 0, 0, 1], 1).into()));
        clients[0].account.add(Buffer::Output, all.budget.bytes_max() + 1);
        clients
    }

    fn shortage_of(client: &Client) -> Shortage {
        let Err(Refusal::Deferred(shortage)) = client.account.admit_read(BYTES, None) else { panic!("no shortage") };
        shortage
    }

    #[tokio::test(start_paused = true)]
    async fn large_reads_go_on_in_their_order_and_a_new_one_does_not_overtake_them() {
        let [full, newcomer, readers @ ..] = crowd::<6>();
        let order = parking_lot::Mutex::new(Vec::new());
        let read = async |client: &Arc<Client>| {
            tokio::time::sleep(CROWDED_INTERVAL / 7 * client.id as u32).await;
            let reservation = ReadReservation::wait(client, shortage_of(client)).await;
            assert!(client.account.admit_read(BYTES, Some(reservation)).is_ok());
            assert_eq!(client.account.bytes(), BYTES);
            order.lock().push(client.id);
        };
        let release = async {
            tokio::time::sleep(CROWDED_INTERVAL * 5 / 2).await;
            full.account.release_all();
            shortage_of(&newcomer);
        };
        tokio::join!(join_all(readers.iter().map(&read)), release);
        assert_eq!(*order.lock(), [2, 3, 4, 5]);
    }
}
