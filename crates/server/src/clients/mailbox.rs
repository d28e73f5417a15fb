//! Pushes that wait for one connection: messages, invalidations and MONITOR lines. Hot path.
//!
//! Any thread may add a push. Only the connection's own task takes pushes out, and only between two replies
//! (`server/session/output.rs`). The task is woken when the mailbox stops being empty, so pushes that arrive before it
//! runs share one wake-up and one write. The pushes of many mailboxes are in memory once (`push_pages.rs`).
//!
//! § No push is dropped silently for lack of memory. A mailbox that passes its limit closes the connection, which tells
//! the client that it has missed something.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvorum_config::{BufferLimit, ConfigTable};
use kvorum_protocol::{Protocol, Reply};
use kvorum_raft::reserve_message;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Ledger};
use parking_lot::Mutex;

use crate::clients::budget::Budget;
use crate::clients::push_pages::{PAGE_BYTES, Part, PushPages};

/// Pushes up to this size are *small*. They are gathered, which is cheaper than counting references across threads.
const SMALL_BYTES_MAX: usize = 1 << 10;
/// So many clients get a small push as a copy of their own, which needs no lock on a page. The others share one.
const COPY_COUNT_MAX: usize = 2;
/// A mailbox is *sparse* if it keeps this many times as much memory alive as its pushes take, beyond two pages.
const SPARSE_FACTOR: usize = 2;
/// What a part takes in a list that has doubled.
const LISTED_BYTES: usize = 2 * size_of::<Part>();
/// On a node without spare memory, a client whose socket is full may hold this much.
const BLOCKED_BYTES_MAX: usize = 2 * PAGE_BYTES;
/// While all mailboxes of a node together hold more than this, none may hold more than [`CROWDED_BYTES_MAX`].
const NODE_BYTES_MAX: usize = 1 << 30;
const CROWDED_BYTES_MAX: usize = 1 << 20;
/// Room for a short push, or for the framing around the words of a large one.
const FRAMING_BYTES: usize = 256;

/// One push for any number of clients. It is encoded at most once per protocol.
pub struct Push<F> {
    write: F,
    /// In RESP2 and in RESP3.
    encoded: [Option<Encoded>; 2],
    listener_limit: BufferLimit,
    other_bytes_max: usize,
    /// For a push whose encodings have to be reserved: the bytes of its words, and the node's ledger.
    large: Option<(usize, Arc<Ledger>)>,
}

struct Encoded {
    bytes: Bytes,
    copy_count: usize,
    shared: Option<Part>,
}

/// What became of a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Posted {
    /// The mailbox was empty, so the connection must be woken.
    First,
    Queued,
    /// The mailbox is closed, or the client could not tell the push from a reply.
    Ignored,
    /// The limit was passed just now, so the connection must be closed.
    Overflowed,
}

/// Which clients take a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// A subscriber or a monitor, to which `client-output-buffer-limit pubsub` applies.
    Listener,
    /// Any other client. It takes pushes only in RESP3.
    Other,
}

#[derive(Debug)]
pub struct Mailbox {
    queue: Mutex<Queue>,
    /// The bytes in `queue`. Written under its lock, and read without.
    bytes: AtomicUsize,
    budget: Arc<Budget>,
}

#[derive(Debug)]
struct Queue {
    protocol: Protocol,
    parts: VecDeque<Part>,
    parts_bytes: usize,
    /// The memory that `parts` keeps alive, which other mailboxes may keep alive too.
    pinned_bytes: usize,
    /// The mailbox has been sparse with a full socket since it was last empty. § It then takes copies, or a client that
    /// is behind with one quiet channel would keep the messages of all other channels alive.
    wants_copies: bool,
    /// The newest copied pushes, which follow `parts`. They fit into what any connection may take unreserved.
    tail: Vec<u8>,
    /// Since when the soft limit has been passed.
    behind_since: Option<Boottime>,
    has_overflowed: bool,
}

/// About the most memory that `push_count` pushes with words of `word_bytes` take in the mailboxes of so many clients.
pub fn fan_out_bytes_max(word_bytes: usize, push_count: usize, client_count: usize) -> usize {
    let copy_count = if word_bytes > SMALL_BYTES_MAX { 1 } else { 1 + COPY_COUNT_MAX };
    (FRAMING_BYTES + word_bytes).saturating_mul(copy_count * push_count).saturating_add(client_count * LISTED_BYTES)
}

impl<F: Fn(&mut Reply)> Push<F> {
    /// `write` appends the whole push, in the protocol of the reply that it is given.
    pub fn new(parameters: &ConfigTable, write: F) -> Self {
        let tunables = parameters.tunables();
        let listener_limit = tunables.pubsub_output_limit;
        let other_bytes_max = tunables.client_output_limit;
        Self { write, encoded: [None, None], listener_limit, other_bytes_max, large: None }
    }

    /// Declares the bytes of the push's words. A client is closed if the node has no memory to encode them.
    pub(crate) fn with_size(mut self, bytes: usize, ledger: &Arc<Ledger>) -> Self {
        self.large = (bytes as u64 > ASKED_BYTES_MIN).then(|| (bytes, ledger.clone()));
        self
    }

    /// `None` if the node has no memory for it.
    fn encoded(&mut self, protocol: Protocol) -> Option<&mut Encoded> {
        let encoded = &mut self.encoded[usize::from(protocol == Protocol::Resp3)];
        if encoded.is_none() {
            let (bytes, _reservation) = match &self.large {
                Some((bytes, ledger)) => (*bytes, Some(reserve_message(*bytes, ledger)?)),
                None => (0, None),
            };
            let mut reply = Reply::new(protocol);
            reply.buffer_mut().reserve(FRAMING_BYTES + bytes);
            (self.write)(&mut reply);
            // A buffer that has doubled would hold more memory than the mailboxes count.
            let is_wasteful = reply.len() > SMALL_BYTES_MAX && reply.buffer().capacity() > reply.len() * 5 / 4;
            let bytes = if is_wasteful { Bytes::copy_from_slice(&reply.take()) } else { reply.take().freeze() };
            *encoded = Some(Encoded { bytes, copy_count: 0, shared: None });
        }
        encoded.as_mut()
    }
}

impl Encoded {
    /// The push in the memory that its clients share. `None` if the next client is to get a copy.
    #[inline]
    fn share(&mut self, queue: &Queue, pages: &Arc<PushPages>) -> Option<&Part> {
        let is_small = self.bytes.len() <= SMALL_BYTES_MAX;
        if is_small && (queue.wants_copies || self.copy_count < COPY_COUNT_MAX) {
            self.copy_count += 1;
            return None;
        }
        let bytes = &self.bytes;
        let store = || if is_small { pages.append(bytes, queue.protocol) } else { pages.keep(bytes.clone()) };
        Some(self.shared.get_or_insert_with(store))
    }
}

impl Mailbox {
    pub(crate) fn new(budget: Arc<Budget>) -> Self {
        let queue = Queue {
            protocol: Protocol::Resp2,
            parts: VecDeque::new(),
            parts_bytes: 0,
            pinned_bytes: 0,
            wants_copies: false,
            tail: Vec::new(),
            behind_since: None,
            has_overflowed: false,
        };
        Self { queue: Mutex::new(queue), bytes: AtomicUsize::new(0), budget }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// The memory that the pushes keep alive, also if other mailboxes share it.
    pub(crate) fn memory_bytes(&self) -> usize {
        if self.is_empty() { 0 } else { self.queue.lock().memory_bytes() }
    }

    pub fn has_overflowed(&self) -> bool {
        self.queue.lock().has_overflowed
    }

    /// `unsent_bytes` is what the connection has taken or answered but could not write yet. `audience` is asked under
    /// the lock, so that no push gets in after a client has stopped listening and emptied its mailbox.
    pub fn post<F: Fn(&mut Reply)>(
        &self,
        push: &mut Push<F>,
        unsent_bytes: usize,
        audience: impl FnOnce() -> Audience,
    ) -> Posted {
        let mut queue = self.queue.lock();
        let audience = audience();
        if queue.has_overflowed || (audience, queue.protocol) == (Audience::Other, Protocol::Resp2) {
            return Posted::Ignored;
        }
        let Push { listener_limit, other_bytes_max, .. } = *push;
        let Some(encoded) = push.encoded(queue.protocol) else { return self.overflow(&mut queue) };
        let added = encoded.bytes.len();
        let held = queue.parts_bytes + queue.tail.len();
        let is_over = match audience {
            Audience::Listener => queue.passes(listener_limit, held + unsent_bytes, added, Boottime::now),
            Audience::Other => held + added > other_bytes_max,
        };
        if is_over {
            return self.overflow(&mut queue);
        }
        let pinned_before = queue.pinned_bytes;
        let is_sparse = pinned_before > SPARSE_FACTOR * (held + PAGE_BYTES);
        queue.wants_copies = held > 0 && (queue.wants_copies || (is_sparse && unsent_bytes > 0));
        if let Some(part) = encoded.share(&queue, &self.budget.push_pages) {
            self.seal(&mut queue);
            if queue.parts.back_mut().is_some_and(|last| last.extend(part)) {
                queue.parts_bytes += added;
            } else {
                self.add_part(&mut queue, part.clone());
            }
        } else {
            if queue.tail.len() + added > self.kept_bytes_max() {
                self.seal(&mut queue);
            }
            queue.tail.extend_from_slice(&encoded.bytes);
        }
        if queue.pinned_bytes > pinned_before && self.lacks_memory(held, unsent_bytes) {
            return self.overflow(&mut queue);
        }
        self.set_bytes(held + added);
        if held == 0 { Posted::First } else { Posted::Queued }
    }

    /// Appends the oldest pushes to `reply`: whole ones, and no further ones once `bytes_max` is reached.
    pub fn take(&self, reply: &mut Reply, bytes_max: usize) {
        if let Some(large) = self.take_until_large(reply, bytes_max) {
            reply.append_raw(&large);
        }
    }

    /// Like `take`, but a push of more than `bytes_max` is returned instead of being copied. It follows those in
    /// `reply`.
    pub(crate) fn take_until_large(&self, reply: &mut Reply, bytes_max: usize) -> Option<Bytes> {
        // Pushes that arrive meanwhile are left for the next call, or a fast publisher could keep this one going.
        let mut wanted = self.bytes().min(bytes_max);
        while wanted > 0 {
            let mut queue = self.queue.lock();
            let Some(part) = queue.parts.pop_front() else {
                reply.append_raw(&queue.tail);
                queue.tail.clear();
                if queue.tail.capacity() > bytes_max {
                    queue.tail = Vec::new();
                }
                self.set_bytes(0);
                break;
            };
            queue.parts_bytes -= part.len();
            queue.pinned_bytes -= LISTED_BYTES + part.page_bytes_beside(queue.parts.front());
            self.budget.push_pages.subtract_bytes(LISTED_BYTES);
            if queue.parts.is_empty() && queue.parts.capacity() * size_of::<Part>() > self.kept_bytes_max() {
                queue.parts = VecDeque::new();
            }
            self.set_bytes(queue.parts_bytes + queue.tail.len());
            drop(queue);
            if part.len() > bytes_max
                && let Some(large) = part.whole()
            {
                return Some(large);
            }
            part.append_to(reply);
            wanted = wanted.saturating_sub(part.len());
        }
        None
    }

    /// The connection took its pushes before HELLO or RESET ran. Any that have arrived since are discarded if the
    /// protocol changes, because the client could not parse them.
    pub fn set_protocol(&self, protocol: Protocol) {
        let mut queue = self.queue.lock();
        if std::mem::replace(&mut queue.protocol, protocol) != protocol {
            self.discard(&mut queue);
        }
    }

    /// Discards all pushes, and frees their memory.
    pub fn clear(&self) {
        self.discard(&mut self.queue.lock());
    }

    /// Whether `trim` would free anything.
    pub fn has_spare_memory(&self) -> bool {
        let queue = self.queue.lock();
        self.is_empty() && queue.tail.capacity() + queue.parts.capacity() > 0
    }

    pub fn trim(&self) {
        let mut queue = self.queue.lock();
        if self.is_empty() {
            self.discard(&mut queue);
        }
    }

    /// Call this under the queue's lock.
    #[inline]
    fn set_bytes(&self, bytes: usize) {
        let waiting_count = &self.budget.push_pages.waiting_count;
        match (self.bytes(), bytes) {
            (0, 1..) => _ = waiting_count.fetch_add(1, Ordering::Relaxed),
            (1.., 0) => _ = waiting_count.fetch_sub(1, Ordering::Relaxed),
            (0, 0) | (1.., 1..) => (),
        }
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    /// The most that the tail, or an empty list of parts, may take. The node's sum leaves both out.
    fn kept_bytes_max(&self) -> usize {
        self.budget.pool.unreserved_bytes_max() / 2
    }

    /// Whether a mailbox with `held_bytes` of pushes must take no more memory. § Whoever can wait for the readers has
    /// done so (`budget/pushes.rs`). Apply cannot, so even a client that reads is closed before the node is killed.
    fn lacks_memory(&self, held_bytes: usize, unsent_bytes: usize) -> bool {
        let budget = &self.budget;
        let is_crowding = held_bytes > CROWDED_BYTES_MAX;
        let is_blocked = unsent_bytes > 0 && held_bytes > BLOCKED_BYTES_MAX;
        (is_crowding && budget.push_pages.bytes() > NODE_BYTES_MAX)
            || (held_bytes > PAGE_BYTES
                && budget.is_exhausted()
                && (is_crowding || is_blocked || budget.pool.is_endangered_by(PAGE_BYTES)))
    }

    fn overflow(&self, queue: &mut Queue) -> Posted {
        queue.has_overflowed = true;
        self.discard(queue);
        Posted::Overflowed
    }

    /// Turns the tail into a part of exactly its size.
    #[inline]
    fn seal(&self, queue: &mut Queue) {
        if !queue.tail.is_empty() {
            let part = self.budget.push_pages.keep(Bytes::copy_from_slice(&queue.tail));
            queue.tail.clear();
            self.add_part(queue, part);
        }
    }

    fn add_part(&self, queue: &mut Queue, part: Part) {
        queue.parts_bytes += part.len();
        queue.pinned_bytes += LISTED_BYTES + part.page_bytes_beside(queue.parts.back());
        self.budget.push_pages.add_bytes(LISTED_BYTES);
        queue.parts.push_back(part);
    }

    fn discard(&self, queue: &mut Queue) {
        self.budget.push_pages.subtract_bytes(queue.parts.len() * LISTED_BYTES);
        queue.parts_bytes = 0;
        queue.pinned_bytes = 0;
        queue.parts = VecDeque::new();
        queue.tail = Vec::new();
        self.set_bytes(0);
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Queue {
    fn memory_bytes(&self) -> usize {
        self.pinned_bytes + self.tail.len()
    }

    /// Whether a client that has not read `unread` bytes passes the limit by `added` more.
    fn passes(&mut self, limit: BufferLimit, unread: usize, added: usize, now: impl FnOnce() -> Boottime) -> bool {
        if limit.hard_bytes > 0 && unread + added >= limit.hard_bytes {
            return true;
        }
        if unread < limit.soft_bytes {
            self.behind_since = None;
        }
        if limit.soft_bytes == 0 || unread + added < limit.soft_bytes {
            return false;
        }
        let now = now();
        now.saturating_since(*self.behind_since.get_or_insert(now)) > Duration::from_secs(limit.soft_seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LIMIT: BufferLimit = BufferLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 };

    fn push_of(bytes: &[u8], listener_limit: BufferLimit) -> Push<impl Fn(&mut Reply)> {
        let write = |reply: &mut Reply| reply.append_raw(bytes);
        Push { write, encoded: [None, None], listener_limit, other_bytes_max: 100, large: None }
    }

    fn post(mailbox: &Mailbox, bytes: &[u8], listener_limit: BufferLimit, audience: Audience) -> Posted {
        mailbox.post(&mut push_of(bytes, listener_limit), 0, || audience)
    }

    #[test]
    fn many_mailboxes_hold_the_same_pushes_once_and_each_gets_only_its_own() {
        let budget = Arc::<Budget>::default();
        let mailboxes: Vec<_> = (0..100).map(|_| Mailbox::new(budget.clone())).collect();
        let pushes: Vec<Vec<u8>> = (0..=255).map(|n| vec![n; if n % 100 == 0 { 70_000 } else { 700 }]).collect();
        // The first mailboxes miss a push here and there, so that the copies go to different ones.
        let gets = |mailbox: usize, push: usize| mailbox > 9 || !push.is_multiple_of(mailbox + 2);
        for (number, bytes) in pushes.iter().enumerate() {
            let mut push = push_of(bytes, NO_LIMIT);
            for (_, mailbox) in mailboxes.iter().enumerate().filter(|(mailbox, _)| gets(*mailbox, number)) {
                mailbox.post(&mut push, 0, || Audience::Listener);
            }
        }
        assert!(budget.push_pages.bytes() < (1 + COPY_COUNT_MAX) * pushes.concat().len());
        for (number, mailbox) in mailboxes.iter().enumerate() {
            assert!(mailbox.memory_bytes() >= mailbox.bytes());
            let mut reply = Reply::new(Protocol::Resp2);
            mailbox.take(&mut reply, usize::MAX);
            let own = pushes.iter().enumerate().filter(|(push, _)| gets(number, *push));
            assert!(reply.buffer().iter().eq(own.flat_map(|(_, bytes)| bytes)), "mailbox {number}");
            assert_eq!(mailbox.queue.lock().pinned_bytes, 0);
        }
        assert_eq!((budget.push_pages.bytes(), budget.push_pages.waiting_count.load(Ordering::Relaxed)), (0, 0));
    }

    #[test]
    fn a_client_that_is_behind_with_a_quiet_channel_keeps_no_other_messages_alive() {
        let budget = Arc::<Budget>::default();
        let [first, second, third, behind] = [(); 4].map(|()| Mailbox::new(budget.clone()));
        for number in 0..40_000 {
            let mut push = push_of(&[0; 500], NO_LIMIT);
            for reader in [&first, &second, &third] {
                reader.post(&mut push, 0, || Audience::Listener);
                reader.clear();
            }
            if number % 40 == 0 {
                behind.post(&mut push, 1, || Audience::Listener);
            }
        }
        assert_eq!(behind.bytes(), 500_000);
        assert!(budget.push_pages.bytes() < 600_000, "{} bytes", budget.push_pages.bytes());
    }

    #[test]
    fn pushes_leave_whole_and_in_order_and_only_the_first_wakes() {
        let budget = Arc::<Budget>::default();
        let mailbox = Mailbox::new(budget.clone());
        let pushes: Vec<Vec<u8>> = (0..=255).map(|n| vec![n; if n % 100 == 0 { 70_000 } else { 700 }]).collect();
        let posted: Vec<Posted> =
            pushes.iter().map(|push| post(&mailbox, push, NO_LIMIT, Audience::Listener)).collect();
        assert!(posted[0] == Posted::First && posted[1..].iter().all(|posted| *posted == Posted::Queued));
        let all = pushes.concat();
        let mut reply = Reply::new(Protocol::Resp2);
        assert_eq!(mailbox.bytes(), all.len());
        while !mailbox.is_empty() {
            mailbox.take(&mut reply, 1);
            assert_ne!(all.get(reply.len()), reply.buffer().last(), "a push was cut");
        }
        assert_eq!(reply.buffer()[..], all);
        assert_eq!(budget.push_pages.bytes(), 0);
    }

    #[test]
    fn the_hard_limit_closes_the_mailbox_and_frees_its_memory() {
        let budget = Arc::<Budget>::default();
        let mailbox = Mailbox::new(budget.clone());
        let limit = BufferLimit { hard_bytes: 5000, ..NO_LIMIT };
        let posted = [(); 4].map(|()| post(&mailbox, &[0; 2000], limit, Audience::Listener));
        assert_eq!(posted, [Posted::First, Posted::Queued, Posted::Overflowed, Posted::Ignored]);
        assert_eq!((mailbox.bytes(), budget.push_pages.bytes(), mailbox.has_overflowed()), (0, 0, true));
    }

    #[test]
    fn the_soft_limit_counts_the_time_without_a_break() {
        let mailbox = Mailbox::new(Arc::default());
        let limit = BufferLimit { hard_bytes: 0, soft_bytes: 100, soft_seconds: 10 };
        for (unread, second, passes) in
            [(95, 0, false), (200, 10, false), (99, 11, false), (200, 21, false), (200, 22, true)]
        {
            let now = || Boottime(second * 1_000_000_000);
            assert_eq!(mailbox.queue.lock().passes(limit, unread, 10, now), passes, "at second {second}");
        }
    }

    #[test]
    fn a_crowded_node_closes_only_the_mailboxes_that_are_behind() {
        let mailbox = Mailbox::new(Arc::default());
        mailbox.budget.push_pages.add_bytes(NODE_BYTES_MAX);
        let large = vec![0; CROWDED_BYTES_MAX + 1];
        assert_eq!(post(&mailbox, &large, NO_LIMIT, Audience::Listener), Posted::First);
        assert_eq!(post(&mailbox, &large, NO_LIMIT, Audience::Listener), Posted::Overflowed);
    }

    #[test]
    fn a_client_that_does_not_listen_takes_pushes_only_in_resp3() {
        let mailbox = Mailbox::new(Arc::default());
        assert_eq!(post(&mailbox, b"x", NO_LIMIT, Audience::Other), Posted::Ignored);
        mailbox.set_protocol(Protocol::Resp3);
        assert_eq!(post(&mailbox, b"x", NO_LIMIT, Audience::Other), Posted::First);
        assert_eq!(post(&mailbox, &[0; 100], NO_LIMIT, Audience::Other), Posted::Overflowed);
    }
}
