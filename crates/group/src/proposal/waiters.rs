//! The clients that wait in a blocking command, on the leader of their keys' group.
//!
//! Waiters are not replicated. What a waiter takes, it takes by an *attempt*: its command as an ordinary op, or as a
//! read that rides along, which finds something or nothing.
//!
//! * § No wake-up is lost. A waiter is registered at apply, in log order, by the attempt that found nothing. Every
//!   later op marks the awaited keys that it names, and the proposer then looks at those keys.
//! * § No element is lost. The waiter's one channel to its connection travels with its attempt, so there is never a
//!   second attempt, and a timeout has to wait for the running attempt's outcome.
//! * The proposer also looks at the ops that it is about to propose, and puts the attempts that they may satisfy into
//!   the same entry. That saves a commit, and no later entry can overtake those waiters. A pop in the same entry can,
//!   and so can one that follows an op whose effect is not foreseen, such as RENAME.
//! * § Only the waiters that a key can serve make an attempt (`wait_queues.rs`). Whenever an attempt ends or a waiter
//!   leaves, its keys are marked again, so that what it has left over goes to the next waiter.
//! * § Time alone can serve XREADGROUP CLAIM. Each time the proposer checks a key, it sets an alarm for when the key's
//!   next pending entry can be claimed.
//! * § Workers take the registry's lock, so a waiter with many keys joins and leaves its queues in steps. The waiter is
//!   not idle meanwhile, and so makes no attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use kvorum_command::{Feed, Outline, Target, Wait, WireError};
use kvorum_keyspace::{Keyspace, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{OwnedArgs, Protocol};
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};
use kvorum_runtime::collections::CollectTree;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use crate::outcomes::{Awaited, CallTicket};
use crate::proposal::alarms::Alarms;
use crate::proposal::chunk::{Chunk, ChunkOutcome, WaiterId};
use crate::proposal::submissions::Submission;
use crate::proposal::wait_queues::{KeyQueues, Seat, Stock};

/// Limits on the number and the bytes of the attempts in one entry. Further attempts go in the next entry.
const ATTEMPTS_MAX: usize = 1024;
const ATTEMPT_BYTES_MAX: usize = 1 << 20;
/// § An entry whose other ops exceed this size takes no attempts, so that it still fits in a message to a follower.
const OTHER_BYTES_MAX: usize = 256 << 20;
/// Keys that are visited before others get a turn at the registry's lock. Few, since apply takes it for each op.
const KEYS_AT_ONCE: usize = 64;
/// The marked keys that the proposer looks at for one entry. The others stay marked.
const CHECKED_KEYS_MAX: usize = 4096;

/// A blocking command, with all that its attempts need.
#[derive(Debug, Clone)]
pub struct BlockingRequest {
    pub target: Target,
    pub args: OwnedArgs,
    pub database: u8,
    pub protocol: Protocol,
}

/// How many keys clients wait for.
#[derive(Debug, Clone, Copy)]
pub struct AwaitedKeys {
    pub all: usize,
    /// The keys whose deletion ends a wait.
    pub needed: usize,
}

#[derive(Debug, Default)]
pub struct Waiters {
    registry: Mutex<Registry>,
    /// Whether any key is awaited. If not, apply and the proposer skip the registry.
    is_in_use: AtomicBool,
    next_id: AtomicU64,
    /// Wakes the proposer when a key has been marked.
    pub marked: Notify,
}

#[derive(Debug, Default)]
struct Registry {
    waiters: BTreeMap<WaiterId, Waiter>,
    queues: BTreeMap<KeySlot, BTreeMap<Bytes, KeyQueues>>,
    /// The keys whose deletion ends a wait.
    needed: BTreeSet<Bytes>,
    marked: BTreeSet<Bytes>,
    alarms: Alarms,
}

#[derive(Debug)]
struct Waiter {
    request: BlockingRequest,
    /// § All attempts of a forwarded command carry its ticket.
    ticket: Option<CallTicket>,
    /// Sends the command's timeout when the first attempt has found nothing.
    registered: Option<oneshot::Sender<u64>>,
    /// `Some` once the first attempt has found nothing.
    wait: Option<Arc<Wait>>,
    /// The waiter stands in the queues of this many of its keys, counted from the first.
    seat_count: usize,
    timeout_reply: BytesMut,
    /// The channel to the connection; `None` while an attempt is under way.
    idle: Option<oneshot::Sender<ChunkOutcome>>,
    /// The next attempt is the last one, whatever it finds.
    is_leaving: bool,
}

/// The attempts for one entry.
struct Round<'a> {
    stock: Stock<'a>,
    offset: ClockOffset,
    level: u16,
    /// Keys to look at, each with what the entry may add to it.
    keys: BTreeMap<Bytes, Vec<Feed>>,
    attempts: Vec<Submission>,
    bytes: usize,
}

impl Waiters {
    /// Adds a waiter whose first attempt the caller submits. The receiver gets the timeout if that finds nothing.
    pub fn add(&self, request: BlockingRequest, ticket: Option<CallTicket>) -> (WaiterId, oneshot::Receiver<u64>) {
        let id = WaiterId(self.next_id.fetch_add(1, Ordering::Relaxed));
        let (sender, receiver) = oneshot::channel();
        let waiter = Waiter {
            request,
            ticket,
            registered: Some(sender),
            wait: None,
            seat_count: 0,
            timeout_reply: BytesMut::new(),
            idle: None,
            is_leaving: false,
        };
        self.registry.lock().waiters.insert(id, waiter);
        (id, receiver)
    }

    /// Ends the wait with the reply for a timeout: at once, or when an attempt that is under way has found nothing.
    pub fn withdraw(&self, id: WaiterId) {
        let mut registry = self.registry.lock();
        let Some(waiter) = registry.waiters.get_mut(&id) else { return };
        waiter.is_leaving = true;
        leave_if_idle(&mut registry, id);
        self.publish(&mut registry);
    }

    /// Whether the wait ends unless an attempt that is under way takes something.
    pub fn is_leaving(&self, id: WaiterId) -> bool {
        self.registry.lock().waiters.get(&id).is_some_and(|waiter| waiter.is_leaving)
    }

    /// The waiter's request as it would be tried next.
    pub fn request(&self, id: WaiterId) -> Option<BlockingRequest> {
        self.registry.lock().waiters.get(&id).map(|waiter| waiter.request.clone())
    }

    pub fn remove(&self, id: WaiterId) {
        let mut registry = self.registry.lock();
        leave_queues(&mut registry, id);
        let _freed_without_lock = registry.waiters.remove(&id);
        self.publish(&mut registry);
        drop(registry);
    }

    /// Removes a waiter from its queues, which makes the next waiter first in line. Call this at apply when an attempt
    /// has ended its command.
    pub fn note_served(&self, id: WaiterId) {
        let mut registry = self.registry.lock();
        leave_queues(&mut registry, id);
        self.publish(&mut registry);
    }

    pub fn awaited_keys(&self) -> AwaitedKeys {
        let registry = self.registry.lock();
        AwaitedKeys { all: registry.queues.values().map(BTreeMap::len).sum(), needed: registry.needed.len() }
    }

    pub fn is_awaited(&self, key: &[u8]) -> bool {
        self.is_in_use() && self.registry.lock().queues_of(key).is_some()
    }

    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    /// Call this at apply when an attempt has found nothing. `said` holds what the command waits for and its reply for
    /// a timeout, and is used only at the first attempt.
    pub fn keep_waiting(&self, id: WaiterId, outcome: oneshot::Sender<ChunkOutcome>, said: Option<(Wait, BytesMut)>) {
        let (wait, timeout_reply) = said.map(|(wait, reply)| (Arc::new(wait), reply)).unzip();
        let replacing = wait.as_ref().filter(|wait| !wait.replaced_words.is_empty());
        let args = replacing.and_then(|wait| self.request(id).map(|request| wait.applied_to(&request.args.args())));
        let mut registry = self.registry.lock();
        let Some(waiter) = registry.waiters.get_mut(&id) else { return };
        // After a later attempt the keys are marked again, since other waiters may have been held back for it.
        let mut to_mark = waiter.wait.clone();
        if let (Some(wait), Some(timeout_reply), Some(registered)) = (&wait, timeout_reply, waiter.registered.take()) {
            if let Some(args) = args {
                waiter.request.args = args;
            }
            waiter.wait = Some(wait.clone());
            waiter.timeout_reply = timeout_reply;
            in_steps(&mut registry, |registry| registry.join_next_queue(id));
            to_mark = wait.claim_idle_ms.map(|_| wait.clone());
            let _ = registered.send(wait.timeout_ms);
        }
        let Some(waiter) = registry.waiters.get_mut(&id) else { return };
        debug_assert!(waiter.idle.is_none(), "a waiter has two channels to its connection");
        waiter.idle = Some(outcome);
        leave_if_idle(&mut registry, id);
        let mut keys = to_mark.iter().flat_map(|wait| &wait.keys);
        in_steps(&mut registry, |registry| {
            let key = keys.next()?;
            if registry.queues_of(key).is_some() {
                registry.marked.insert(key.clone());
            }
            Some(())
        });
        self.publish(&mut registry);
        // The waiter may have been removed, and its keys are then freed here.
        drop(registry);
    }

    /// Marks the awaited keys that an applied op may have changed. Call this for every op but an attempt that found
    /// nothing.
    pub fn note_applied(&self, op: Outline<'_>) {
        let mut registry = self.registry.lock();
        let mut has_marked = false;
        let mut mark = |registry: &mut Registry, key: Bytes| {
            if op.may_feed() {
                registry.queues_of(&key).into_iter().for_each(KeyQueues::note_fed);
            }
            registry.marked.insert(key);
            has_marked = true;
        };
        if op.concerns_all_keys() {
            for key in registry.awaited_keys_of(op) {
                mark(&mut registry, key);
            }
        } else if registry.may_await_keys_of(op) {
            let mut words = op.words();
            in_steps(&mut registry, |registry| {
                if let Some(key) = registry.awaited_key(op, words.next()?) {
                    mark(registry, key);
                }
                Some(())
            });
        }
        if has_marked {
            self.publish(&mut registry);
        }
    }

    /// Adds the attempts that are due to an entry's submissions. They go behind the ops that may feed them, and before
    /// the first attempts of clients that have come later.
    pub fn add_attempts(&self, submissions: &mut Vec<Submission>, keyspace: &Keyspace, time: Time, level: u16) {
        let mut registry = self.registry.lock();
        registry.ring_alarms(time.clock);
        let Registry { waiters, marked, .. } = &mut *registry;
        let mut keys: BTreeMap<_, _> = std::iter::from_fn(|| marked.pop_first())
            .take(CHECKED_KEYS_MAX)
            .map(|key| (key, Vec::new()))
            .collect_tree();
        if !marked.is_empty() {
            // A newcomer's keys are looked at out of turn, or it could take what earlier waiters are due.
            let mut words_left = CHECKED_KEYS_MAX;
            for waiter in submissions.iter().filter_map(|submission| waiters.get(&submission.chunk.waiter?)) {
                for word in waiter.request.args.args().iter().take(words_left.max(KEYS_AT_ONCE)) {
                    keys.extend(marked.take(word).map(|key| (key, Vec::new())));
                    words_left = words_left.saturating_sub(1);
                }
            }
        }
        let goes_last = |submission: &mut Submission| {
            let goes_last = submission.chunk.waiter.is_some_and(|id| !registry.keeps_its_place(id, &keys));
            if !goes_last {
                registry.expect(&submission.chunk, &mut keys);
            }
            goes_last
        };
        let newcomers: Vec<_> = submissions.extract_if(.., goes_last).collect();
        let bytes: usize = submissions.iter().chain(&newcomers).map(|submission| submission.chunk.bytes()).sum();
        let bytes = bytes.saturating_sub(OTHER_BYTES_MAX);
        let mut round = Round {
            stock: Stock { keyspace, stamp: time.stamp },
            offset: time.offset,
            level,
            keys,
            attempts: Vec::new(),
            bytes,
        };
        while let Some((key, expected)) = round.keys.pop_first() {
            let Some(queues) = registry.queues_of(&key) else { continue };
            let mut due = queues.due(&key, &expected, round.stock, ATTEMPTS_MAX);
            let mut claims = queues.next_claims(&key, round.stock, time.offset);
            due.extend(claims.extract_if(.., |(at, _)| *at <= time.clock).map(|(_, id)| id));
            registry.alarms.set(&key, claims.into_iter().map(|(at, _)| at).min());
            for id in due {
                if round.is_full() {
                    registry.marked.insert(key);
                    break;
                }
                registry.attempt(id, &mut round);
            }
        }
        submissions.extend(round.attempts.into_iter().chain(newcomers));
        self.publish(&mut registry);
    }

    /// Whether the marked keys take the proposer more than one round.
    pub(crate) fn has_many_marks(&self) -> bool {
        self.is_in_use() && self.registry.lock().marked.len() > CHECKED_KEYS_MAX
    }

    /// The time of the earliest alarm. Only [`Self::add_attempts`] can make it earlier.
    pub fn next_alarm(&self) -> Option<Timestamp> {
        if self.is_in_use() { self.registry.lock().alarms.earliest() } else { None }
    }

    /// Marks the keys whose alarms are due.
    pub fn ring_alarms(&self, now: Timestamp) {
        self.registry.lock().ring_alarms(now);
    }

    fn publish(&self, registry: &mut Registry) {
        if registry.queues.is_empty() {
            registry.marked.clear();
        }
        self.is_in_use.store(!registry.queues.is_empty(), Ordering::Release);
        if !registry.marked.is_empty() {
            self.marked.notify_one();
        }
    }
}

impl Registry {
    fn ring_alarms(&mut self, now: Timestamp) {
        self.marked.extend(std::iter::from_fn(|| self.alarms.pop_due(now)));
    }

    fn queues_of(&mut self, key: &[u8]) -> Option<&mut KeyQueues> {
        self.queues.get_mut(&KeySlot::of_key(key))?.get_mut(key)
    }

    /// § The first attempt of a client that has gone is not moved behind later pushes, whose elements it would take and
    /// lose. It does make way for earlier waiters, if one of the `due` keys is its own.
    fn keeps_its_place(&self, id: WaiterId, due: &BTreeMap<Bytes, Vec<Feed>>) -> bool {
        let waiter = self.waiters.get(&id).filter(|waiter| waiter.is_leaving);
        waiter.is_some_and(|waiter| !waiter.request.args.args().iter().any(|word| due.contains_key(word)))
    }

    /// `None` if the waiter stands in all of its queues, or is leaving.
    fn join_next_queue(&mut self, id: WaiterId) -> Option<()> {
        let waiter = self.waiters.get_mut(&id).filter(|waiter| !waiter.is_leaving)?;
        let wait = waiter.wait.as_deref()?;
        let key_index = waiter.seat_count;
        let key = wait.keys.get(key_index)?;
        let queues = self.queues.entry(KeySlot::of_key(key)).or_default().entry(key.clone()).or_default();
        queues.join(Seat { id, database: waiter.request.database, wait, key_index });
        if wait.group.is_some() {
            self.needed.insert(key.clone());
        }
        waiter.seat_count += 1;
        Some(())
    }

    /// `None` if the waiter stands in no queue.
    fn leave_last_queue(&mut self, id: WaiterId) -> Option<()> {
        let waiter = self.waiters.get_mut(&id)?;
        waiter.seat_count = waiter.seat_count.checked_sub(1)?;
        let wait = waiter.wait.as_deref()?;
        let key_index = waiter.seat_count;
        let key = &wait.keys[key_index];
        let key_slot = KeySlot::of_key(key);
        // A command may name a key twice.
        let Some(keys) = self.queues.get_mut(&key_slot) else { return Some(()) };
        let Some(queues) = keys.get_mut(key) else { return Some(()) };
        queues.leave(Seat { id, database: waiter.request.database, wait, key_index });
        if !queues.is_needed() {
            self.needed.remove(key);
        }
        if queues.is_empty() {
            self.marked.remove(key);
            self.alarms.set(key, None);
            if keys.remove(key).is_some() && keys.is_empty() {
                self.queues.remove(&key_slot);
            }
        } else {
            // The element that this waiter was to get may still be there.
            self.marked.insert(key.clone());
        }
        Some(())
    }

    /// The keys whose waits the op may end. An argument that merely looks like such a key does no harm.
    fn awaited_keys_of(&self, op: Outline<'_>) -> BTreeSet<Bytes> {
        if op.is_flush_or_swap() && !op.may_feed() {
            self.needed.clone()
        } else if op.concerns_all_keys() {
            self.queues.values().flat_map(BTreeMap::keys).cloned().collect_tree()
        } else if self.may_await_keys_of(op) {
            op.words().filter_map(|word| self.awaited_key(op, word)).collect_tree()
        } else {
            BTreeSet::new()
        }
    }

    fn may_await_keys_of(&self, op: Outline<'_>) -> bool {
        op.header.is_joint || self.queues.contains_key(&op.header.key_slot)
    }

    fn awaited_key(&self, op: Outline<'_>, word: &[u8]) -> Option<Bytes> {
        let key_slot = if op.header.is_joint { KeySlot::of_key(word) } else { op.header.key_slot };
        self.queues.get(&key_slot)?.get_key_value(word).map(|(key, _)| key.clone())
    }

    /// Adds to `keys` the awaited keys that the chunk's ops may feed, with what each op is expected to add.
    fn expect(&self, chunk: &Chunk, keys: &mut BTreeMap<Bytes, Vec<Feed>>) {
        for op in Outline::all(chunk.op_bytes()).filter(|op| op.may_feed()) {
            for key in self.awaited_keys_of(op) {
                if let Some(feed) = Feed::of(op, &key) {
                    keys.entry(key).or_default().push(feed);
                }
            }
        }
    }

    /// Adds the waiter's attempt to the round, unless one is under way.
    fn attempt(&mut self, id: WaiterId, round: &mut Round<'_>) {
        let waiter = self.waiters.get_mut(&id).expect("a queue holds only registered waiters");
        debug_assert!(waiter.wait.is_some(), "a waiter is queued before its first attempt has ended");
        // § Nothing is taken for a client that is known to have gone.
        let Some(outcome) = waiter.idle.take_if(|outcome| !outcome.is_closed()) else { return };
        let chunk = Chunk::of_attempt(
            id,
            &waiter.request,
            round.level,
            Moment { clock: round.stock.stamp, offset: round.offset },
        );
        let mut chunk = chunk.expect("the first attempt was planned from the same request");
        chunk.mark(waiter.ticket, Bytes::new);
        chunk.awaited = waiter.wait.as_ref().filter(|wait| !wait.needs_keys).map(|wait| {
            Box::new(Awaited {
                keys: wait.keys.clone(),
                database: waiter.request.database,
                value_type: wait.value_type,
            })
        });
        // BLMOVE feeds its destination, for which others may wait.
        let wait = waiter.wait.clone();
        let mut fed = BTreeMap::new();
        self.expect(&chunk, &mut fed);
        for (key, feeds) in fed.into_iter().filter(|(key, _)| wait.as_ref().is_none_or(|wait| !wait.keys.contains(key)))
        {
            round.keys.entry(key).or_default().extend(feeds);
        }
        round.bytes += chunk.bytes();
        round.attempts.push(Submission::new(chunk, outcome));
    }
}

impl Awaited {
    /// Whether this reply only says that an awaited key has the wrong type. The client then keeps waiting.
    pub(crate) fn ignores(&self, reply: &[u8], keyspace: &Keyspace, stamp: Timestamp) -> bool {
        let stock = Stock { keyspace, stamp };
        reply.starts_with(b"-WRONGTYPE")
            && self.keys.iter().all(|key| stock.get(key, self.database, self.value_type).is_none())
    }
}

impl Round<'_> {
    fn is_full(&self) -> bool {
        self.attempts.len() >= ATTEMPTS_MAX || self.bytes >= ATTEMPT_BYTES_MAX
    }
}

impl Chunk {
    /// Builds the chunk for one attempt of a waiter.
    pub(crate) fn of_attempt(
        id: WaiterId,
        request: &BlockingRequest,
        level: u16,
        now: Moment,
    ) -> Result<Self, WireError> {
        let mut chunk = Self::at_level(request.protocol, level).in_database(request.database);
        chunk.waiter = Some(id);
        match request.target.code() {
            Some(_) => chunk.push_write(request.target, &request.args.args(), now)?,
            None => chunk.push_targeted_read(request.target, request.args.clone(), Default::default()),
        }
        Ok(chunk)
    }
}

fn leave_if_idle(registry: &mut MutexGuard<'_, Registry>, id: WaiterId) {
    let Some(waiter) = registry.waiters.get_mut(&id).filter(|waiter| waiter.is_leaving) else { return };
    if let Some(outcome) = waiter.idle.take() {
        let _ = outcome.send(ChunkOutcome::FoundNothing { timeout_reply: std::mem::take(&mut waiter.timeout_reply) });
        leave_queues(registry, id);
    }
}

/// Apply and the waiter's connection may both be in here. Each returns only when the waiter stands in no queue.
fn leave_queues(registry: &mut MutexGuard<'_, Registry>, id: WaiterId) {
    let Some(waiter) = registry.waiters.get_mut(&id) else { return };
    waiter.is_leaving = true;
    waiter.idle = None;
    in_steps(registry, |registry| registry.leave_last_queue(id));
}

/// Repeats `step` until it returns `None`. Other threads may change the registry between two steps.
fn in_steps(registry: &mut MutexGuard<'_, Registry>, mut step: impl FnMut(&mut Registry) -> Option<()>) {
    while (0..KEYS_AT_ONCE).all(|_| step(registry).is_some()) {
        MutexGuard::bump(registry);
    }
}
