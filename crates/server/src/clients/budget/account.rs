//! Counts the memory that each client holds in the node's budget, and makes clients wait while it is full. Hot path.
//!
//! § Small requests and replies never wait, so a slow reader cannot delay them. They touch no counter that clients
//! share, unless the socket is full.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};
use std::time::Duration;

use kvorum_command::WireError;
use kvorum_config::ConfigTable;
use kvorum_group::{MemoryAccounts, MemoryWait};
use kvorum_protocol::Replies;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::ledger::{CountedConnection, Reservation};
use kvorum_runtime::platform;
use parking_lot::Mutex;

use crate::clients::budget::pool::{MemoryPool, Peak};
use crate::clients::budget::pushes::PushHold;
use crate::clients::push_pages::PushPages;

/// Replies of at least this size must be admitted by the budget. Smaller replies never wait for it. A lower threshold
/// lets slow readers delay ordinary replies, and a higher one lets many clients exceed the budget further.
pub const ADMITTED_BYTES_MIN: usize = 256 << 10;

/// The reply bytes that a client may hold without waiting when memory is tight; see [`Budget::part_bytes`]. Every
/// client may hold this much, so it is small; much less would split pipelines into many small writes.
const TIGHT_PART_BYTES: usize = 16 << 10;
/// How often a client that waits for memory checks again. It is also the time between the reviews in `eviction.rs`
/// while the budget is crowded. A review visits every client, so a shorter interval costs CPU; a longer one adds
/// latency.
pub(super) const CROWDED_INTERVAL: Duration = Duration::from_millis(20);

/// The address and length of a stored value, or of a piece of one.
type Extent = (usize, usize);

/// The sum of a node's accounts. The default has no limit.
#[derive(Debug, Default)]
pub struct Budget {
    parameters: Option<Arc<ConfigTable>>,
    pub(crate) pool: MemoryPool,
    bytes: AtomicUsize,
    /// The sum of the requests' reservations; see `requests.rs`.
    pub(super) reserved_bytes: AtomicUsize,
    /// The part of `reserved_bytes` that is for the requests themselves, as opposed to their copies.
    pub(super) covered_bytes: AtomicUsize,
    /// The bytes of the responses that are queued on connections to peers; see `responses.rs`.
    pub(super) response_bytes: Arc<AtomicUsize>,
    /// The mailboxes' memory, which has its own sum.
    pub(in crate::clients) push_pages: Arc<PushPages>,
    pub(super) push_hold: PushHold,
    /// The number of clients whose unsent replies refer to each value.
    pins: Mutex<HashMap<Extent, usize>>,
    /// The bytes of the clients that are exempt from the limit, as of the last review in `eviction.rs`. No client has
    /// to wait because of these bytes.
    pub(super) exempt_bytes: AtomicUsize,
    /// The bytes of parked remote sessions, as of the same review.
    pub(super) parked_bytes: AtomicUsize,
    /// Whether any client has waited for the budget since that review.
    pub(super) is_contended: AtomicBool,
    /// Whether a large reply is being built. Only one may grow at a time; see `meter.rs`.
    pub(super) is_building: AtomicBool,
    /// The size that this large reply is waiting to grow to, or 0 if it is not waiting.
    pub(super) wanted_bytes: AtomicUsize,
}

/// The kinds of memory in an account.
#[derive(Debug, Clone, Copy)]
pub enum Buffer {
    /// The read buffer, an open transaction and watched keys.
    Requests,
    /// Requests that were read while the connection was paused.
    ReadAhead,
    /// Memory set aside for a reply that is about to be built.
    Reserved,
    /// A reply that is being built on another thread.
    Building,
    /// Replies that have not reached the connection's output yet.
    Replies,
    /// Replies that the socket has not taken.
    Output,
}

/// Whether the node is waiting for the client, or the client for the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// The node waits for the client to send, or to read.
    Idle,
    /// The client waits for the node.
    Served,
    /// The node runs nothing further until the client reads.
    Paused,
    /// A remote session's reply waits for memory at the origin.
    Parked,
}

/// One client's share of the budget.
#[derive(Debug, Default)]
pub struct Account {
    budget: Arc<Budget>,
    pub(crate) is_remote: bool,
    buffers: [AtomicUsize; 6],
    pinned_bytes: AtomicUsize,
    /// Since when unsent replies have held stored strings, as a `Boottime`; 0 if they hold none.
    pinned_since: AtomicU64,
    pub(crate) memory_wait: Arc<MemoryWait>,
    _counted: Option<CountedConnection>,
    /// The size of the reservation for the client's request; see `requests.rs`.
    pub(super) reserved_bytes: AtomicUsize,
    /// The bytes that this request occupies in its lane.
    pub(super) placed_bytes: AtomicUsize,
    /// The size of a reply that was discarded for lack of memory.
    deferred_bytes: AtomicUsize,
    has_lacked_memory: AtomicBool,
    activity: AtomicU8,
    /// The client has sent further requests, which are answered after the reply that is being sent.
    pub has_backlog: AtomicBool,
    /// The bytes of progress since the last review.
    pub(super) moved_bytes: AtomicU64,
    /// The client need not wait for the budget, even if it is full; see `eviction.rs`.
    pub(super) has_priority: AtomicBool,
    /// The client is the largest that makes progress, so its bytes do not count towards the limit.
    pub(super) is_exempt: AtomicBool,
    /// Since the last review, the node has refused to read what the client is sending.
    pub(super) was_held_back: AtomicBool,
    /// How many of the client's calls wait for another node.
    pub(super) peer_waits: AtomicUsize,
    /// How many of the client's replies wait for memory on this node.
    pub(super) memory_waits: AtomicUsize,
    /// One of the waiting replies may proceed although the budget is full; see `eviction.rs`.
    pub(super) has_pass: AtomicBool,
}

/// Counts a wait until it is dropped.
#[derive(Debug)]
pub(crate) struct Wait<'a>(&'a AtomicUsize);

/// Restores the previous activity when it is dropped.
#[derive(Debug)]
pub struct ActivityGuard<'a>(&'a Account, u8);

/// Stored values that a client's unsent replies refer to, and keep alive even if their keys are deleted.
#[derive(Debug)]
pub struct Pinned<'a>(&'a Account, BTreeSet<Extent>);

impl Budget {
    pub(crate) fn new(parameters: Arc<ConfigTable>, accounts: Arc<MemoryAccounts>) -> Self {
        Self { parameters: Some(parameters), pool: MemoryPool::new(Some(accounts)), ..Self::default() }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed) + self.push_pages.bytes()
    }

    /// The clients' bytes that the ledger does not know of otherwise. This excludes stored values, and the request
    /// buffers that reservations cover.
    pub(super) fn unreserved_bytes(&self) -> usize {
        let pinned_bytes: usize = self.pins.lock().keys().map(|(_, bytes)| bytes).sum();
        self.bytes().saturating_sub(pinned_bytes + self.covered_bytes.load(Relaxed)) + self.response_bytes.load(Relaxed)
    }

    pub fn bytes_max(&self) -> usize {
        self.configured_bytes().min(self.pool.share_bytes())
    }

    /// `maxmemory-clients`.
    pub fn configured_bytes(&self) -> usize {
        let configured = self.parameters.as_ref().map(|parameters| parameters.tunables().maxmemory_clients_bytes);
        configured.filter(|bytes| *bytes > 0).unwrap_or(usize::MAX)
    }

    pub fn is_exceeded(&self) -> bool {
        self.bytes() > self.bytes_max()
    }

    /// How many reply bytes a client may hold without waiting. This is `usual_bytes`, or less when memory is tight,
    /// because very many clients could otherwise take all the free memory of a full node.
    #[inline]
    pub fn part_bytes(&self, usual_bytes: usize) -> usize {
        if self.pool.is_tight() && self.bytes() > self.pool.share_bytes() / 2 { TIGHT_PART_BYTES } else { usual_bytes }
    }

    /// Whether a connection may read a large part of a pipeline at once. Such a read takes no reservation.
    pub fn may_gather(&self) -> bool {
        self.bytes() <= self.pool.share_bytes() / 4
    }

    /// § True if the clients exceed their share and the node has no spare memory. No exemption holds then.
    pub fn is_exhausted(&self) -> bool {
        self.bytes() > self.pool.share_bytes() && self.pool.spare_bytes() == 0
    }

    /// The fallback of [`Account::reserve_listed`]: does not wait, and may use a part of the node's reserve.
    pub(crate) fn reserve_for_pop_at_once(&self, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.pool.new_reservation();
        let of_reserve = || self.reservation_from_reserve(bytes).filter(|_| bytes as u64 <= self.pool.least_bytes());
        reservation.try_resize_for_freeing(bytes as u64).then_some(reservation).or_else(of_reserve)
    }

    pub(super) fn reservation_from_reserve(&self, bytes: usize) -> Option<Reservation> {
        (!self.pool.is_endangered_by(bytes)).then(|| self.pool.new_reservation())
    }
}

impl Account {
    pub fn local(budget: Arc<Budget>) -> Self {
        let mut account = Self::default();
        account._counted = Some(CountedConnection::new(&budget.pool.ledger));
        account.budget = budget;
        account
    }

    /// The account of a remote session.
    pub fn remote(budget: Arc<Budget>) -> Self {
        let mut account = Self::local(budget);
        (account.is_remote, account.activity) = (true, AtomicU8::new(Activity::Served as u8));
        account
    }

    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    pub fn bytes(&self) -> usize {
        self.buffers.iter().map(|bytes| bytes.load(Relaxed)).sum::<usize>() + self.pinned_bytes.load(Relaxed)
    }

    #[inline]
    pub fn bytes_in(&self, buffer: Buffer) -> usize {
        self.buffers[buffer as usize].load(Relaxed)
    }

    #[inline]
    pub fn set(&self, buffer: Buffer, bytes: usize) {
        if self.bytes_in(buffer) != bytes {
            let before = self.buffers[buffer as usize].swap(bytes, Relaxed);
            self.budget.bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    pub fn add(&self, buffer: Buffer, bytes: usize) {
        self.budget.bytes.fetch_add(bytes, Relaxed);
        self.buffers[buffer as usize].fetch_add(bytes, Relaxed);
    }

    /// Saturates at zero, because [`Self::release_replies`] or [`Self::release_all`] may have released the bytes
    /// already.
    pub(super) fn subtract(&self, buffer: Buffer, bytes: usize) {
        let less = |before: usize| Some(before.saturating_sub(bytes));
        let (Ok(before) | Err(before)) = self.buffers[buffer as usize].try_update(Relaxed, Relaxed, less);
        self.budget.bytes.fetch_sub(before.min(bytes), Relaxed);
    }

    /// Counts the actual size of `replies`, replacing the sizes that were counted when replies were admitted. A stored
    /// value counts once for the node, however many clients' replies refer to it.
    pub fn hold<'r>(&self, replies: impl Iterator<Item = &'r Replies> + Clone) -> Pinned<'_> {
        let values = replies.clone().flat_map(Replies::shared_values);
        let extents: BTreeSet<Extent> = values.map(|value| (value.as_ptr().addr(), value.len())).collect_tree();
        if !extents.is_empty() {
            self.note_pins();
        }
        let mut pins = self.budget.pins.lock();
        for extent @ (_, bytes) in &extents {
            self.pinned_bytes.fetch_add(*bytes, Relaxed);
            *pins.entry(*extent).or_insert_with(|| {
                self.budget.bytes.fetch_add(*bytes, Relaxed);
                0
            }) += 1;
        }
        self.set(Buffer::Replies, replies.map(|replies| replies.bytes().len()).sum());
        Pinned(self, extents)
    }

    /// § Call this when a reply that holds stored strings may have to wait. A write to such a string waits for it, and
    /// in the end has the client closed (`group/state_machine/copies.rs`).
    pub fn note_pins(&self) {
        if self.pinned_since.load(Relaxed) == 0 {
            self.pinned_since.store(Boottime::now().0.max(1), Relaxed);
        }
    }

    /// To be called when no unsent reply holds a stored string.
    #[inline]
    pub fn end_pins(&self) {
        self.pinned_since.store(0, Relaxed);
    }

    /// How long the client's unsent replies have held stored strings.
    pub(super) fn pinned_time(&self) -> Duration {
        match self.pinned_since.load(Relaxed) {
            0 => Duration::ZERO,
            since => Boottime::now().saturating_since(Boottime(since)),
        }
    }

    /// To be called once the replies so far have been handed to the output, or to the origin.
    #[inline]
    pub fn release_replies(&self) {
        self.set(Buffer::Replies, 0);
        self.set(Buffer::Reserved, 0);
        self.end_pins();
        self.deferred_bytes.store(0, Relaxed);
        self.has_lacked_memory.store(false, Relaxed);
    }

    /// To be called when the client has gone, since other tasks may keep the account alive.
    pub fn release_all(&self) {
        let bytes = self.buffers.iter().map(|bytes| bytes.swap(0, Relaxed)).sum();
        self.budget.bytes.fetch_sub(bytes, Relaxed);
    }

    pub fn has_capacity(&self) -> bool {
        self.is_within(self.budget.bytes_max())
    }

    /// § A node's own clients do not wait for parked sessions, or two full nodes could wait for each other for ever.
    fn is_within(&self, bytes_max: usize) -> bool {
        let budget = &self.budget;
        let parked_bytes = if self.is_remote { 0 } else { budget.parked_bytes.load(Relaxed) };
        let counted = budget.bytes().saturating_sub(budget.exempt_bytes.load(Relaxed) + parked_bytes);
        counted <= bytes_max || self.has_priority.load(Relaxed)
    }

    /// Cancel-safe.
    pub async fn wait_for_memory(&self) {
        while !self.has_capacity() && !self.has_pass.swap(false, Relaxed) {
            let _wait = Wait::begin(&self.memory_waits);
            self.budget.is_contended.store(true, Relaxed);
            tokio::time::sleep(CROWDED_INTERVAL).await;
        }
    }

    /// Returns a guard that the caller keeps while the client waits for another node's response.
    #[inline]
    pub(crate) fn await_peer(&self) -> Wait<'_> {
        Wait::begin(&self.peer_waits)
    }

    /// Waits until more of a request may be read. Only `maxmemory-clients` applies, not the pool's lower limit. § A
    /// request has its own reservation, so that writes on a full node do not wait for unread replies. Cancel-safe.
    pub async fn wait_to_read(&self) {
        while !self.is_within(self.budget.configured_bytes()) {
            self.budget.is_contended.store(true, Relaxed);
            tokio::time::sleep(CROWDED_INTERVAL).await;
        }
    }

    /// Waits until more of a paused client's pipeline may be read. § Such a client may not read replies until it has
    /// sent its whole pipeline. So the wait does not count against its deadline, and the exempt client does not wait
    /// unless the budget is exhausted. Cancel-safe.
    pub async fn wait_to_read_ahead(&self) {
        while (!self.has_capacity() && !self.is_exempt.load(Relaxed)) || self.budget.is_exhausted() {
            self.budget.is_contended.store(true, Relaxed);
            self.was_held_back.store(true, Relaxed);
            tokio::time::sleep(CROWDED_INTERVAL).await;
        }
    }

    /// Waits for a reservation of `bytes`. `None` if the node has no memory for it. Cancel-safe.
    pub(crate) async fn reserve(&self, bytes: usize, peak: Option<Peak>) -> Option<Reservation> {
        let mut reservation = self.budget.pool.new_reservation();
        self.budget.pool.resize(&mut reservation, bytes as u64, peak, &self.memory_wait).await.then_some(reservation)
    }

    /// Like [`Self::reserve`], for copies that the caller makes at once, so no reservation is kept. Small copies may
    /// use the node's reserve.
    pub(crate) async fn admit_copies(&self, bytes: usize, peak: Option<Peak>) -> Result<(), WireError> {
        let pool = &self.budget.pool;
        let is_admitted = bytes < ADMITTED_BYTES_MIN
            || Box::pin(self.reserve(bytes, peak)).await.is_some()
            || (bytes as u64 <= pool.least_bytes() && !pool.is_endangered_by(bytes));
        if is_admitted { Ok(()) } else { Err(WireError::NoMemoryLeft) }
    }

    /// Like [`Self::reserve`], for the reply of a write. § Pops are how a full node is emptied, so they need not leave
    /// the pool's margin free, and they use a part of the node's reserve if waiting has not helped.
    pub(crate) async fn reserve_listed(&self, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.budget.pool.new_reservation();
        if reservation.try_resize(bytes as u64) {
            return Some(reservation);
        }
        // The reply has to fit beside the value that it is made from.
        self.reserve(bytes, Some(Peak::known(2 * bytes))).await.or_else(|| self.budget.reserve_for_pop_at_once(bytes))
    }

    /// Waits until a reply of this size may be built, and counts the reply. The reservation covers `copies` times its
    /// size. `None` if the node has no memory for them. Cancel-safe.
    pub(crate) async fn admit(&self, bytes: usize, copies: usize) -> Option<Reservation> {
        if bytes < ADMITTED_BYTES_MIN {
            return Some(self.budget.pool.new_reservation());
        }
        self.wait_for_memory().await;
        self.add(Buffer::Replies, bytes);
        // Fall back on the node's reserve, because the reply may belong to a committed write.
        self.reserve(copies * bytes, None).await.or_else(|| self.budget.reservation_from_reserve(copies * bytes))
    }

    /// Records that a request has found the node short of memory. True the first time: the caller then discards its
    /// work, and tries again after [`Self::reserve_deferred`].
    pub fn defer(&self) -> bool {
        let is_first = !self.has_lacked_memory.swap(true, Relaxed);
        if is_first {
            self.deferred_bytes.store(ADMITTED_BYTES_MIN, Relaxed);
        }
        is_first
    }

    /// Whether [`Self::defer`] has been called for the requests under way.
    pub fn has_deferred(&self) -> bool {
        self.has_lacked_memory.load(Relaxed)
    }

    /// Counts a reply whose size was unknown until it was built. False if the budget is full: the caller then discards
    /// the reply, and builds it again after [`Self::reserve_deferred`].
    pub fn try_admit(&self, bytes: usize) -> bool {
        if bytes < ADMITTED_BYTES_MIN {
            return true;
        }
        if self.bytes_in(Buffer::Reserved) == 0 && !self.has_capacity() {
            self.deferred_bytes.store(bytes, Relaxed);
            return false;
        }
        self.add(Buffer::Replies, bytes);
        self.set(Buffer::Reserved, 0);
        true
    }

    /// Waits for memory for the reply that `try_admit` has refused, so that the next try succeeds. False if no reply
    /// was deferred.
    pub async fn reserve_deferred(&self) -> bool {
        let bytes = self.deferred_bytes.swap(0, Relaxed);
        if bytes > 0 {
            if self.has_lacked_memory.load(Relaxed) {
                // The next try is the last, and the pages of the discarded work would count against it for a second.
                platform::collect_empty_pages();
                let _ = kvorum_raft::blocking(platform::release_free_memory).await;
                self.budget.pool.ledger.measure();
                // The request's need is unknown, so it waits until the node is no longer low on memory.
                self.reserve((self.budget.pool.ledger.working_bytes() / 2) as usize, None).await;
            }
            self.wait_for_memory().await;
            self.set(Buffer::Reserved, bytes);
        }
        bytes > 0
    }

    /// Records progress: the client has read `bytes` of its waiting replies, or sent `bytes` of a large request.
    pub fn note_progress(&self, bytes: u64) {
        self.moved_bytes.fetch_add(bytes, Relaxed);
    }

    #[inline]
    pub fn is(&self, activity: Activity) -> bool {
        self.activity.load(Relaxed) == activity as u8
    }

    /// Sets the activity until the guard is dropped. Only the client's own task may call this.
    #[inline]
    pub fn enter(&self, activity: Activity) -> ActivityGuard<'_> {
        let before = self.activity.load(Relaxed);
        self.activity.store(activity as u8, Relaxed);
        ActivityGuard(self, before)
    }
}

impl<'a> Wait<'a> {
    pub(super) fn begin(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Relaxed);
        Self(count)
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.release_all();
    }
}

impl Drop for ActivityGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.activity.store(self.1, Relaxed);
    }
}

impl Drop for Pinned<'_> {
    fn drop(&mut self) {
        let Self(account, extents) = self;
        let mut pins = account.budget.pins.lock();
        for extent @ (_, bytes) in extents.iter() {
            account.pinned_bytes.fetch_sub(*bytes, Relaxed);
            let count = pins.get_mut(extent).expect("`hold` has entered it");
            *count -= 1;
            if *count == 0 {
                pins.remove(extent);
                account.budget.bytes.fetch_sub(*bytes, Relaxed);
            }
        }
    }
}
