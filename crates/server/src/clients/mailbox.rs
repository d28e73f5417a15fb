//! Pushes that wait for one connection: messages, invalidations and MONITOR lines. Hot path.
//!
//! Any thread may add a push. Only the connection's own task takes pushes out, and only between two replies
//! (`server/session/output.rs`). The task is woken when the mailbox stops being empty, so pushes that arrive before it
//! runs share one wake-up and one write.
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

/// Pushes up to this size are copied into each mailbox, which is cheaper than counting references across threads.
const COPIED_BYTES_MAX: usize = 1 << 10;
/// Copied pushes are gathered into parts of this size.
const PART_BYTES: usize = 32 << 10;
/// While all mailboxes of a node together hold more than this, none may hold more than [`CROWDED_BYTES_MAX`].
const NODE_BYTES_MAX: usize = 1 << 30;
const CROWDED_BYTES_MAX: usize = 1 << 20;
/// Room for a short push, or for the framing around the words of a large one.
const FRAMING_BYTES: usize = 256;

/// One push for any number of clients. It is encoded at most once per protocol.
pub struct Push<F> {
    write: F,
    /// In RESP2 and in RESP3.
    encoded: [Option<Bytes>; 2],
    listener_limit: BufferLimit,
    other_bytes_max: usize,
    /// For a push whose encodings have to be reserved: the bytes of its words, and the node's ledger.
    large: Option<(usize, Arc<Ledger>)>,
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
    /// The bytes in the parts of all mailboxes of the node.
    node_bytes: Arc<AtomicUsize>,
    budget: Option<Arc<Budget>>,
}

#[derive(Debug)]
struct Queue {
    protocol: Protocol,
    /// Each part holds whole pushes.
    parts: VecDeque<Bytes>,
    parts_bytes: usize,
    /// The newest pushes, which follow `parts`.
    tail: Vec<u8>,
    /// Since when the soft limit has been passed.
    behind_since: Option<Boottime>,
    has_overflowed: bool,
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
    fn encoded(&mut self, protocol: Protocol) -> Option<&Bytes> {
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
            let is_wasteful = reply.len() > COPIED_BYTES_MAX && reply.buffer().capacity() > reply.len() * 5 / 4;
            *encoded = Some(if is_wasteful { Bytes::copy_from_slice(&reply.take()) } else { reply.take().freeze() });
        }
        encoded.as_ref()
    }
}

impl Mailbox {
    pub fn new(node_bytes: Arc<AtomicUsize>) -> Self {
        let queue = Queue {
            protocol: Protocol::Resp2,
            parts: VecDeque::new(),
            parts_bytes: 0,
            tail: Vec::new(),
            behind_since: None,
            has_overflowed: false,
        };
        Self { queue: Mutex::new(queue), bytes: AtomicUsize::new(0), node_bytes, budget: None }
    }

    /// A mailbox that also overflows if it is behind while the node has no memory left for clients.
    pub(crate) fn within(budget: Arc<Budget>) -> Self {
        let mut mailbox = Self::new(budget.mailbox_bytes.clone());
        mailbox.budget = Some(budget);
        mailbox
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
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
        let Some(added) = push.encoded(queue.protocol).map(Bytes::len) else { return self.overflow(&mut queue) };
        let held = queue.parts_bytes + queue.tail.len();
        let is_over = match audience {
            Audience::Listener => queue.passes(push.listener_limit, held + unsent_bytes, added, Boottime::now),
            Audience::Other => held + added > push.other_bytes_max,
        };
        let lacks_memory = held > if unsent_bytes > 0 { PART_BYTES } else { CROWDED_BYTES_MAX }
            && self.budget.as_deref().is_some_and(Budget::is_exhausted);
        if is_over
            || lacks_memory
            || (held > CROWDED_BYTES_MAX && self.node_bytes.load(Ordering::Relaxed) > NODE_BYTES_MAX)
        {
            return self.overflow(&mut queue);
        }
        let encoded = push.encoded(queue.protocol).expect("it was encoded above");
        if added > COPIED_BYTES_MAX || queue.tail.len() + added > PART_BYTES {
            self.seal(&mut queue);
        }
        if added > COPIED_BYTES_MAX {
            self.add_part(&mut queue, encoded.clone());
        } else {
            queue.tail.extend_from_slice(encoded);
        }
        self.bytes.store(held + added, Ordering::Relaxed);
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
                self.bytes.store(0, Ordering::Relaxed);
                break;
            };
            queue.parts_bytes -= part.len();
            self.node_bytes.fetch_sub(part.len(), Ordering::Relaxed);
            self.bytes.store(queue.parts_bytes + queue.tail.len(), Ordering::Relaxed);
            drop(queue);
            if part.len() > bytes_max {
                return Some(part);
            }
            reply.append_raw(&part);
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

    fn overflow(&self, queue: &mut Queue) -> Posted {
        queue.has_overflowed = true;
        self.discard(queue);
        Posted::Overflowed
    }

    /// Turns the tail into a part of exactly its size.
    fn seal(&self, queue: &mut Queue) {
        if !queue.tail.is_empty() {
            let part = Bytes::copy_from_slice(&queue.tail);
            queue.tail.clear();
            self.add_part(queue, part);
        }
    }

    fn add_part(&self, queue: &mut Queue, part: Bytes) {
        queue.parts_bytes += part.len();
        self.node_bytes.fetch_add(part.len(), Ordering::Relaxed);
        queue.parts.push_back(part);
    }

    fn discard(&self, queue: &mut Queue) {
        self.node_bytes.fetch_sub(std::mem::take(&mut queue.parts_bytes), Ordering::Relaxed);
        queue.parts = VecDeque::new();
        queue.tail = Vec::new();
        self.bytes.store(0, Ordering::Relaxed);
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Queue {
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

    fn post(mailbox: &Mailbox, bytes: &[u8], listener_limit: BufferLimit, audience: Audience) -> Posted {
        let write = |reply: &mut Reply| reply.append_raw(bytes);
        let mut push = Push { write, encoded: [None, None], listener_limit, other_bytes_max: 100, large: None };
        mailbox.post(&mut push, 0, || audience)
    }

    #[test]
    fn pushes_leave_whole_and_in_order_and_only_the_first_wakes() {
        let node_bytes = Arc::new(AtomicUsize::new(0));
        let mailbox = Mailbox::new(node_bytes.clone());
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
        assert_eq!(node_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn the_hard_limit_closes_the_mailbox_and_frees_its_memory() {
        let node_bytes = Arc::new(AtomicUsize::new(0));
        let mailbox = Mailbox::new(node_bytes.clone());
        let limit = BufferLimit { hard_bytes: 5000, ..NO_LIMIT };
        let posted = [(); 4].map(|()| post(&mailbox, &[0; 2000], limit, Audience::Listener));
        assert_eq!(posted, [Posted::First, Posted::Queued, Posted::Overflowed, Posted::Ignored]);
        assert_eq!((mailbox.bytes(), node_bytes.load(Ordering::Relaxed), mailbox.has_overflowed()), (0, 0, true));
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
        let mailbox = Mailbox::new(Arc::new(AtomicUsize::new(NODE_BYTES_MAX)));
        let large = vec![0; CROWDED_BYTES_MAX + 1];
        assert_eq!(post(&mailbox, &large, NO_LIMIT, Audience::Listener), Posted::First);
        assert_eq!(post(&mailbox, b"x", NO_LIMIT, Audience::Listener), Posted::Overflowed);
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
