//! The periodic review of a node whose clients are near `maxmemory-clients`: who is closed, and who may go on.
//!
//! Every client that holds memory has a deadline, which its progress extends. Above the limit, the clients that have
//! missed their deadlines are closed, the largest first.
//!
//! § The largest client that makes progress is exempt from the limit. A request or reply of any size therefore gets
//! through, and one slow reader keeps no other client waiting.
//!
//! § While the node itself is short of memory, writes wait for the memory that stalled clients hold. Those clients are
//! then closed after `STALL_MAX`, whatever their deadlines and exemptions.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvorum_runtime::clock::until_tick;
use kvorum_runtime::ledger::{Balance, PINNED_TIME_MAX, Reservation};
use tokio::time::Instant;

use crate::clients::budget::account::{Activity, Buffer, CROWDED_INTERVAL};
use crate::clients::budget::pushes::HoldDebt;
use crate::clients::client::{Client, Clients, Signal};
use crate::stats::Stats;

/// The time between reviews while less than half of the budget is in use. A shorter interval wakes an idle node more
/// often, and a longer one notices a burst later.
const CALM_INTERVAL: Duration = Duration::from_millis(100);
/// How long a client may take to begin reading. Less would close clients that are only busy, and more lets a client
/// that never reads keep others waiting.
const GRACE: Duration = Duration::from_secs(2);
/// Progress does not count for this long after the node begins to wait for a client, because the kernel's buffers
/// accept megabytes even if the client reads nothing. A shorter time would take the filling of those buffers for
/// reading.
const SETTLING: Duration = Duration::from_millis(500);
/// How long a client that has made progress may pause. A shorter time closes clients that read in bursts, and a longer
/// one lets a hung client keep its memory.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The slowest rate of progress that a client is allowed while other clients wait for memory. A higher rate closes
/// clients on slow links, and a lower one lets a trickling client hold up the others.
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// How far a client may fall behind `BYTES_PER_SECOND_MIN` on a node that is short of memory. Writes wait meanwhile, so
/// the time is short; much less would close a client over one retransmission.
const STALL_MAX: Duration = Duration::from_millis(500);
/// How long the client with priority may wait for another node before one waiting reply gets a *pass*: permission to
/// proceed although the budget is full. Each pass exceeds the budget, so the interval is well above an ordinary round
/// trip between nodes.
const PASS_INTERVAL: Duration = Duration::from_millis(100);
/// On a node that is short of memory, stalled clients together may keep the working memory divided by this. Less would
/// close clients that hold next to nothing, and more would keep writes waiting.
const STALLED_PART: u64 = 16;
/// The most unsent bytes that the kernel may queue for one client when memory is tight. Less lowers a connection's
/// throughput, and more lets each stalled client hold more of the node's memory.
pub const SOCKET_BYTES: usize = 256 << 10;

// A new client's progress must begin to count before its first deadline.
const _: () = assert!(SETTLING.as_millis() < GRACE.as_millis());
// Progress caps a deadline at `PAUSE_MAX` from now, which must not cut the grace short.
const _: () = assert!(GRACE.as_millis() <= PAUSE_MAX.as_millis());

#[derive(Debug, Default)]
pub struct Eviction {
    /// The clients that held memory at the last review, the largest first.
    holders: Vec<Holder>,
    /// Records in the ledger the client buffers that have no reservations of their own.
    recorded: Option<Reservation>,
    /// Since when the client with priority has waited for another node, or since the last pass.
    stuck_since: Option<Instant>,
    hold_debt: HoldDebt,
}

#[derive(Debug)]
struct Holder {
    client: Arc<Client>,
    bytes: usize,
    /// The client's progress since the previous review.
    moved_bytes: u64,
    /// Since when the node has been waiting for the client.
    since: Instant,
    deadline: Instant,
    /// The time up to which the client has kept to `BYTES_PER_SECOND_MIN`.
    paced: Instant,
}

impl Eviction {
    /// Returns the time until the next review.
    pub fn review(&mut self, clients: &Clients, stats: &Stats) -> Duration {
        let budget = &clients.budget;
        let now = Instant::now();
        let unreserved_bytes = budget.unreserved_bytes();
        let reserved_bytes = budget.reserved_bytes.load(Relaxed);
        self.recorded.get_or_insert_with(|| budget.pool.new_reservation()).record(unreserved_bytes as u64);
        let balance = budget.pool.review(unreserved_bytes + reserved_bytes);
        if budget.pool.ledger.take_unpinning_demand() {
            close_pinning(clients, stats);
        }
        self.hold_debt.review(&budget.push_hold);
        let is_short = budget.pool.is_awaited.swap(false, Relaxed) || balance.is_low();
        let bytes = budget.bytes() + budget.wanted_bytes.load(Relaxed);
        let bytes_max = budget.bytes_max();
        let is_crowded = bytes > bytes_max / 2 || ((is_short || budget.pool.is_tight()) && bytes + reserved_bytes > 0);
        self.observe(if is_crowded { clients.with_stand_ins() } else { Vec::new() }, budget.push_pages.bytes(), now);
        self.holders.iter_mut().for_each(|holder| holder.note_pace(now));
        if is_short {
            self.close_stalled(balance, now, clients, stats);
        }
        let is_contended = budget.is_contended.swap(false, Relaxed);
        let (protected, mut others): (Vec<_>, Vec<_>) =
            self.holders.iter_mut().partition(|holder| holder.client.switches.no_evict.load(Relaxed));
        for (rank, holder) in others.iter_mut().enumerate() {
            holder.extend_deadline((is_contended && rank > 0).then_some(BYTES_PER_SECOND_MIN), now);
        }
        let largest = others.iter().position(|holder| holder.deadline > now).map(|rank| others.remove(rank));
        largest.iter().for_each(|holder| holder.client.account.is_exempt.store(true, Relaxed));
        let exempt_bytes = protected.iter().chain(&largest).map(|holder| holder.bytes).sum();
        let bytes_of = |counts: &dyn Fn(&Holder) -> bool| -> usize {
            others.iter().filter(|holder| counts(holder)).map(|holder| holder.bytes).sum()
        };
        budget.exempt_bytes.store(exempt_bytes, Relaxed);
        budget.parked_bytes.store(bytes_of(&Holder::is_parked), Relaxed);

        // § If unfinished requests fill the budget, one of them must go on, or all would wait for each other.
        let first = largest.iter().chain(&others).find(|holder| !holder.has_unread() && !holder.is_parked());
        let first = first.filter(|_| bytes_of(&Holder::has_unread) <= bytes_max / 4);
        protected.iter().chain(first).for_each(|holder| holder.client.account.has_priority.store(true, Relaxed));

        // § The client with priority may hold one group's reply while it waits for another group's leader. That
        // leader's budget may in turn be full of replies that wait for memory on this node. To break the cycle, the
        // waiting replies get a pass one at a time, as far as the ledger allows.
        let is_stuck = first.is_some_and(|holder| holder.client.account.peer_waits.load(Relaxed) > 0);
        self.stuck_since = is_stuck.then(|| self.stuck_since.unwrap_or(now));
        if self.stuck_since.take_if(|since| now >= *since + PASS_INTERVAL).is_some() {
            let waiting =
                clients.with_stand_ins().into_iter().filter(|client| client.account.memory_waits.load(Relaxed) > 0);
            let next = waiting.max_by_key(|client| (client.account.bytes(), std::cmp::Reverse(client.id)));
            next.into_iter().for_each(|client| client.account.has_pass.store(true, Relaxed));
        }
        // Closing a few small clients would not help a node that is full of active ones.
        if bytes_of(&|holder| holder.deadline <= now) > bytes_max / 8 {
            let mut left = bytes.saturating_sub(exempt_bytes + bytes_of(&|holder| holder.client.is_killed()));
            for holder in others.iter().filter(|holder| holder.deadline <= now && !holder.client.is_killed()) {
                if left <= bytes_max {
                    break;
                }
                left = left.saturating_sub(holder.bytes);
                evict(&holder.client, holder.bytes, stats);
            }
        }
        if is_crowded { CROWDED_INTERVAL } else { until_tick(CALM_INTERVAL) }
    }

    /// Closes stalled clients, except for the smallest, which together may keep a little memory (`STALLED_PART`).
    /// CLIENT NO-EVICT protects a client until the clients have taken all that the node can spare.
    fn close_stalled(&self, balance: Balance, now: Instant, clients: &Clients, stats: &Stats) {
        let is_exhausted = clients.budget.is_exhausted();
        let stalled = self.holders.iter().filter(|Holder { client, paced, .. }| {
            now >= *paced + STALL_MAX
                && !client.is_killed()
                && (is_exhausted || !client.switches.no_evict.load(Relaxed))
        });
        let mut kept_bytes = 0;
        for holder in stalled.rev() {
            let account = &holder.client.account;
            let bytes = holder.bytes.max(account.reserved_bytes.load(Relaxed)).max(account.placed_bytes.load(Relaxed))
                + if holder.has_unread() { SOCKET_BYTES } else { 0 };
            if (kept_bytes + bytes) as u64 > balance.working_bytes / STALLED_PART {
                evict(&holder.client, holder.bytes, stats);
            } else {
                kept_bytes += bytes;
            }
        }
    }

    /// Replaces the holders by those among `clients`. A client that held memory before keeps its deadline.
    fn observe(&mut self, clients: Vec<Arc<Client>>, push_bytes: usize, now: Instant) {
        let mut known = HashMap::new();
        for Holder { client, since, deadline, paced, .. } in self.holders.drain(..) {
            client.account.has_priority.store(false, Relaxed);
            client.account.is_exempt.store(false, Relaxed);
            known.insert(Arc::as_ptr(&client), (since, deadline, paced));
        }
        // Mailboxes share their pages, so each is charged its part of the memory that all of them take.
        let pinned: Vec<usize> = clients.iter().map(|client| client.mailbox.memory_bytes()).collect();
        let own_part = (push_bytes as f64 / pinned.iter().sum::<usize>() as f64).min(1.0);
        for (client, pinned_bytes) in clients.into_iter().zip(pinned) {
            let bytes = client.account.bytes() + (pinned_bytes as f64 * own_part).ceil() as usize;
            if bytes + client.account.reserved_bytes.load(Relaxed) > 0 {
                let (since, deadline, paced) = known.remove(&Arc::as_ptr(&client)).unwrap_or((now, now + GRACE, now));
                let moved_bytes = client.account.moved_bytes.swap(0, Relaxed);
                self.holders.push(Holder { client, bytes, moved_bytes, since, deadline, paced });
            }
        }
        self.holders.sort_unstable_by_key(|holder| (std::cmp::Reverse(holder.bytes), holder.client.id));
    }
}

/// § Closes the clients whose unsent replies keep a committed write waiting, despite CLIENT NO-EVICT. Those replies
/// cannot become errors, since they may be a write's, or may have been sent in part.
fn close_pinning(clients: &Clients, stats: &Stats) {
    for client in clients.with_stand_ins() {
        if client.account.pinned_time() >= PINNED_TIME_MAX && !client.is_killed() {
            evict(&client, client.account.bytes(), stats);
        }
    }
}

fn evict(client: &Client, bytes: usize, stats: &Stats) {
    tracing::info!(client = %client.addr, bytes, "closing a client because of maxmemory-clients or the memory limit");
    stats.evicted_clients.fetch_add(1, Relaxed);
    stats.node.evicted_clients.increment(1);
    client.send(Signal::Kill);
}

impl Holder {
    /// Extends the deadline by the time that the client's progress has earned. Without a minimum rate, any progress
    /// earns `PAUSE_MAX`.
    fn extend_deadline(&mut self, bytes_per_second_min: Option<u64>, now: Instant) {
        let account = &self.client.account;
        let moved_bytes = self.moved_bytes;
        if account.was_held_back.swap(false, Relaxed) {
            self.deadline = self.deadline.max(now + GRACE);
        }
        if self.awaits_node() {
            (self.since, self.deadline) = (now, self.deadline.max(now + GRACE));
        } else if moved_bytes > 0 && now >= self.since + SETTLING {
            let earned =
                bytes_per_second_min.map_or(PAUSE_MAX, |rate| Duration::from_millis(moved_bytes * 1000 / rate));
            self.deadline = (self.deadline.max(now) + earned).min(now + PAUSE_MAX);
        }
    }

    fn note_pace(&mut self, now: Instant) {
        let earned = Duration::from_millis(self.moved_bytes * 1000 / BYTES_PER_SECOND_MIN);
        self.paced = if self.awaits_node() { now } else { now.min(self.paced + earned) };
    }

    /// § Pushes that wait although their client's socket is not full are the node's own backlog.
    fn awaits_node(&self) -> bool {
        let account = &self.client.account;
        let holds_only_pushes = account.bytes() + account.reserved_bytes.load(Relaxed) == 0;
        self.is_parked() || holds_only_pushes || (account.is(Activity::Served) && !self.client.is_blocked())
    }

    fn is_parked(&self) -> bool {
        self.client.account.is(Activity::Parked)
    }

    /// Whether the node waits for the client to read.
    fn has_unread(&self) -> bool {
        let account = &self.client.account;
        account.is(Activity::Paused) || (account.is(Activity::Idle) && account.bytes_in(Buffer::Output) > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_whose_pushes_wait_falls_behind_only_while_its_socket_is_full() {
        let address = ([127, 0, 0, 1], 1).into();
        let began = Instant::now();
        for (unsent_bytes, paced) in [(0, began + STALL_MAX), (1, began)] {
            let client = Clients::default().register(address, address, -1, 1).unwrap();
            client.account.set(Buffer::Output, unsent_bytes);
            let deadline = began + GRACE;
            let mut holder = Holder { client, bytes: 2 << 20, moved_bytes: 0, since: began, deadline, paced: began };
            holder.note_pace(began + STALL_MAX);
            assert_eq!(holder.paced, paced, "{unsent_bytes} unsent bytes");
        }
    }
}
