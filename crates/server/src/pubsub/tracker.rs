//! Client tracking on one node: who tracks what, and the invalidations that tell them of changes.
//!
//! § A key leaves the table only with an invalidation to its readers. That holds when the table is full, too.
//!
//! One lock guards everything. Only tracking clients' reads take it, and apply while such clients exist.
//!
//! On the connection that reads, an invalidation never overtakes the last reply that it concerns. A client gets the
//! invalidation for its own FLUSHALL, FLUSHDB or SWAPDB before the reply. For its other writes, also a flush inside a
//! transaction or script, the invalidation directly follows the reply, as in Redis.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_config::ConfigTable;
use kvorum_group::Observation;
use kvorum_keyspace::{Change, Event};
use kvorum_protocol::{Protocol, Reply};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::task;
use kvorum_topology::NodeId;
use parking_lot::{Mutex, MutexGuard};

use crate::clients::{Client, Push};
use crate::pubsub::feeds::Relay;
use crate::pubsub::tracked_keys::TrackedKeys;

/// The most keys that are evicted one by one at a time. A table that is further beyond its limit is emptied.
const EVICTIONS_MAX: usize = 10_000;
/// Keys of one read that are added before others get a turn at the lock.
const KEYS_AT_ONCE: usize = 1024;
/// A table with more keys is freed on another thread.
const FREED_IN_PLACE_KEYS_MAX: usize = 10_000;

/// Which keys a client hears of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum TrackingMode {
    /// Those that it reads.
    Default,
    /// Those that it reads right after CLIENT CACHING YES.
    OptIn,
    /// Those that it reads, except right after CLIENT CACHING NO.
    OptOut,
    /// Those that begin with one of its prefixes.
    Broadcast,
}

/// What CLIENT TRACKING ON has set.
#[derive(Debug, Clone)]
pub struct TrackingOptions {
    pub mode: TrackingMode,
    /// NOLOOP.
    pub skips_own_writes: bool,
    /// The id of the connection that gets the invalidations, and where that connection is.
    pub redirect: Option<(u64, Redirect)>,
    /// None of them begins with another, except with the empty prefix.
    pub prefixes: BTreeSet<Bytes>,
}

#[derive(Debug, Clone)]
pub enum Redirect {
    Here(Weak<Client>),
    /// In plain mode only.
    Peer(NodeId),
}

/// The keys that a client has to drop, or without any all keys, and the push that says so.
pub struct Invalidation<'a, F> {
    keys: Option<&'a [&'a [u8]]>,
    pub push: Push<F>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct TrackingFigures {
    pub clients: usize,
    pub keys: usize,
    pub items: usize,
    pub prefixes: usize,
}

#[derive(Debug)]
pub struct Tracker {
    state: Mutex<State>,
    /// Some client tracks.
    is_in_use: AtomicBool,
    relay: Arc<Relay>,
}

#[derive(Debug)]
struct State {
    ledger: Arc<Ledger>,
    parameters: Arc<ConfigTable>,
    clients: SortedMap<u64, Tracking>,
    keys: TrackedKeys,
    /// The ids of the clients in broadcast mode, by the length of a prefix and the prefix.
    prefixes: BTreeMap<usize, BTreeMap<Bytes, BTreeSet<u64>>>,
}

#[derive(Debug)]
struct Tracking {
    client: Arc<Client>,
    options: TrackingOptions,
    invalidation_count: u64,
    relay: Arc<Relay>,
}

/// The changed keys under each prefix, with the author of each if all its changes had the same.
type Broadcasts = BTreeMap<Bytes, BTreeMap<Bytes, Option<u64>>>;

impl Tracker {
    pub(crate) fn new(parameters: Arc<ConfigTable>, relay: Arc<Relay>, ledger: Arc<Ledger>) -> Self {
        let state = State {
            parameters,
            ledger,
            clients: SortedMap::new(),
            keys: TrackedKeys::default(),
            prefixes: BTreeMap::new(),
        };
        Self { state: Mutex::new(state), is_in_use: AtomicBool::new(false), relay }
    }

    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    /// Turns tracking on, or replaces the client's options. They include all of its earlier prefixes.
    pub fn start(&self, client: &Arc<Client>, options: TrackingOptions) {
        let mut state = self.state.lock();
        for prefix in &options.prefixes {
            state.prefixes.entry(prefix.len()).or_default().entry(prefix.clone()).or_default().insert(client.id);
        }
        let switches = &client.switches;
        switches.tracking.store(true, Ordering::Relaxed);
        switches.broadcast.store(options.mode == TrackingMode::Broadcast, Ordering::Relaxed);
        switches.redirect.store(options.redirect.as_ref().map_or(0, |(id, _)| *id), Ordering::Relaxed);
        switches.broken_redirect.store(false, Ordering::Relaxed);
        let tracking = Tracking { client: client.clone(), options, invalidation_count: 0, relay: self.relay.clone() };
        state.clients.insert(client.id, tracking);
        self.is_in_use.store(true, Ordering::Release);
    }

    pub fn stop(&self, client: &Client) {
        let switches = &client.switches;
        if !switches.tracking.swap(false, Ordering::Relaxed) {
            return;
        }
        let mut state = self.state.lock();
        for prefix in state.clients.remove(&client.id).into_iter().flat_map(|tracking| tracking.options.prefixes) {
            state.remove_prefix(&prefix, client.id);
        }
        [&switches.broadcast, &switches.broken_redirect]
            .iter()
            .for_each(|switch| switch.store(false, Ordering::Relaxed));
        if state.clients.is_empty() {
            self.is_in_use.store(false, Ordering::Release);
            state.clear_keys();
        }
    }

    /// `None` if the client does not track.
    pub fn options(&self, client: &Client) -> Option<TrackingOptions> {
        self.state.lock().clients.get(&client.id).map(|tracking| tracking.options.clone())
    }

    pub fn figures(&self) -> TrackingFigures {
        let state = self.state.lock();
        let keys = state.keys.key_count();
        let items = state.keys.item_count();
        TrackingFigures {
            clients: state.clients.len(),
            keys,
            items,
            prefixes: state.prefixes.values().map(BTreeMap::len).sum(),
        }
    }

    /// Rises with each invalidation that is sent for the client.
    pub fn invalidation_count(&self, client: &Client) -> u64 {
        self.state.lock().clients.get(&client.id).map_or(0, |tracking| tracking.invalidation_count)
    }

    /// Tells one client to drop these keys, or without any all keys.
    pub fn invalidate_for(&self, client: &Client, keys: Option<&[&[u8]]>) {
        let State { clients, parameters, .. } = &mut *self.state.lock();
        if let Some(tracking) = clients.get_mut(&client.id) {
            tracking.send(&mut invalidation(parameters, keys), parameters);
        }
    }

    /// Has the targets of redirections on this peer drop all keys.
    pub fn invalidate_redirected_to(&self, node: NodeId) {
        let State { clients, parameters, .. } = &mut *self.state.lock();
        let mut push = invalidation(parameters, None);
        let redirected = clients.values_mut().filter(|tracking| tracking.target_on(node).is_some());
        redirected.for_each(|tracking| tracking.send(&mut push, parameters));
    }

    /// Tells the clients that redirect to the peer's client `target` that it is unreachable. Without a `target`, this
    /// applies to all of the peer's clients.
    pub fn break_redirects(&self, node: NodeId, target: Option<u64>) {
        let state = self.state.lock();
        for tracking in state.clients.values() {
            let is_told = tracking.client.switches.broken_redirect.load(Ordering::Relaxed);
            if let Some(id) =
                tracking.target_on(node).filter(|id| !is_told && target.is_none_or(|target| target == *id))
            {
                tracking.break_redirect(id, &state.parameters);
            }
        }
    }

    /// Evicts keys after `tracking-table-max-keys` has been lowered.
    pub fn trim(&self) {
        self.state.lock().trim();
    }

    pub fn observe(&self, observations: Vec<Observation>) {
        let mut state = self.state.lock();
        let mut broadcasts = Broadcasts::new();
        for observation in observations {
            match observation {
                Observation::Read { client, keys } if state.clients.contains_key(&client) => {
                    for (count, key) in (1..).zip(keys) {
                        state.keys.add(key, client);
                        // The prefixes of noted broadcasts must stay until those are sent.
                        if count % KEYS_AT_ONCE == 0 && broadcasts.is_empty() {
                            MutexGuard::bump(&mut state);
                        }
                    }
                }
                Observation::Changed { change: Change::Key { event, key, .. }, author } if event.is_modification() => {
                    let author = author_of(event, author);
                    state.invalidate(&key, author);
                    state.note_broadcast(key, author, &mut broadcasts);
                }
                Observation::Read { .. } | Observation::Changed { change: Change::Key { .. }, .. } => (),
                Observation::Changed {
                    change: Change::Flushed(_) | Change::Swapped(_) | Change::Overflowed, ..
                }
                | Observation::Interrupted => {
                    broadcasts.clear();
                    state.invalidate_all();
                }
            }
        }
        broadcasts.iter().for_each(|(prefix, keys)| state.broadcast(prefix, keys));
        state.trim();
    }
}

impl State {
    /// Tells the key's readers, except for `author`. § The author stays a reader, because it may have read the key
    /// after its own write.
    fn invalidate(&mut self, key: &Bytes, author: Option<u64>) {
        let readers = self.keys.remove(key);
        if readers.is_empty() {
            return;
        }
        let keys = [&key[..]];
        let mut push = invalidation(&self.parameters, Some(&keys));
        for reader in readers {
            match self.clients.get_mut(&reader).filter(|tracking| tracking.options.mode != TrackingMode::Broadcast) {
                None => (),
                Some(_) if author == Some(reader) => self.keys.add(key.clone(), reader),
                Some(tracking) => tracking.send(&mut push, &self.parameters),
            }
        }
    }

    fn invalidate_all(&mut self) {
        self.clear_keys();
        let mut push = invalidation(&self.parameters, None);
        self.clients.values_mut().for_each(|tracking| tracking.send(&mut push, &self.parameters));
    }

    fn note_broadcast(&self, key: Bytes, author: Option<u64>, broadcasts: &mut Broadcasts) {
        for (length, prefixes) in self.prefixes.range(..=key.len()) {
            if let Some((prefix, _)) = prefixes.get_key_value(&key[..*length]) {
                let noted = broadcasts.entry(prefix.clone()).or_default().entry(key.clone()).or_insert(author);
                *noted = noted.filter(|_| *noted == author);
            }
        }
    }

    /// Sends one push with all changed keys to each client with this prefix.
    fn broadcast(&mut self, prefix: &[u8], changed: &BTreeMap<Bytes, Option<u64>>) {
        let all: Vec<&[u8]> = changed.keys().map(|key| &key[..]).collect();
        let authors: BTreeSet<u64> = changed.values().flatten().copied().collect_tree();
        let mut push = invalidation(&self.parameters, Some(&all));
        for id in &self.prefixes[&prefix.len()][prefix] {
            let tracking = self.clients.get_mut(id).expect("a client's prefixes are removed with it");
            if !authors.contains(id) {
                tracking.send(&mut push, &self.parameters);
                continue;
            }
            let of_others = changed.iter().filter(|(_, author)| **author != Some(*id));
            let keys: Vec<&[u8]> = of_others.map(|(key, _)| &key[..]).collect();
            if !keys.is_empty() {
                tracking.send(&mut invalidation(&self.parameters, Some(&keys)), &self.parameters);
            }
        }
    }

    fn trim(&mut self) {
        let key_count_max = self.parameters.tunables().tracking_table_max_keys;
        for _ in 0..=EVICTIONS_MAX {
            let Some(key) = self.keys.next_victim(key_count_max, self.ledger.limit_bytes()) else { return };
            self.invalidate(&key, None);
        }
        self.invalidate_all();
    }

    fn clear_keys(&mut self) {
        let keys = std::mem::take(&mut self.keys);
        if keys.key_count() > FREED_IN_PLACE_KEYS_MAX {
            task::drop_elsewhere(keys);
        }
    }

    fn remove_prefix(&mut self, prefix: &[u8], client: u64) {
        let Some(of_length) = self.prefixes.get_mut(&prefix.len()) else { return };
        if of_length.get_mut(prefix).is_some_and(|clients| clients.remove(&client) && clients.is_empty()) {
            of_length.remove(prefix);
        }
        if of_length.is_empty() {
            self.prefixes.remove(&prefix.len());
        }
    }
}

impl Tracking {
    fn send<F: Fn(&mut Reply)>(
        &mut self,
        Invalidation { keys, push }: &mut Invalidation<'_, F>,
        parameters: &ConfigTable,
    ) {
        self.invalidation_count += 1;
        match &self.options.redirect {
            Some((_, Redirect::Here(target))) if let Some(target) = target.upgrade() => target.push(push),
            Some((id, Redirect::Here(_))) => self.break_redirect(*id, parameters),
            Some((id, Redirect::Peer(node))) => self.relay.redirect(*node, *id, *keys),
            None => self.push_in_resp3(push),
        }
    }

    fn target_on(&self, node: NodeId) -> Option<u64> {
        let (id, redirect) = self.options.redirect.as_ref()?;
        matches!(redirect, Redirect::Peer(peer) if *peer == node).then_some(*id)
    }

    fn break_redirect(&self, target: u64, parameters: &ConfigTable) {
        self.client.switches.broken_redirect.store(true, Ordering::Relaxed);
        self.push_in_resp3(&mut Push::new(parameters, |reply: &mut Reply| {
            reply.push(2);
            reply.bulk(b"tracking-redir-broken");
            reply.integer(target.cast_signed());
        }));
    }

    /// A RESP2 client could only get these pushes while it is a subscriber, and would not expect them then.
    fn push_in_resp3<F: Fn(&mut Reply)>(&self, push: &mut Push<F>) {
        if self.client.switches.resp3.load(Ordering::Relaxed) {
            self.client.push(push);
        }
    }
}

/// The client that caused an event of `author`'s op. An expiry has no author, since the op only came across the expired
/// key.
pub fn author_of(event: Event, author: Option<u64>) -> Option<u64> {
    author.filter(|_| !matches!(event, Event::Expired | Event::Hexpired))
}

/// In RESP2 the push is a message.
pub fn invalidation<'a>(
    parameters: &ConfigTable,
    keys: Option<&'a [&'a [u8]]>,
) -> Invalidation<'a, impl Fn(&mut Reply) + use<'a>> {
    let push = Push::new(parameters, move |reply: &mut Reply| {
        let words: &[&[u8]] = match reply.protocol() {
            Protocol::Resp2 => &[b"message", b"__redis__:invalidate"],
            Protocol::Resp3 => &[b"invalidate"],
        };
        reply.push(words.len() + 1);
        words.iter().for_each(|word| reply.bulk(word));
        let Some(keys) = keys else { return reply.null() };
        reply.array(keys.len());
        keys.iter().for_each(|key| reply.bulk(key));
    });
    Invalidation { keys, push }
}
