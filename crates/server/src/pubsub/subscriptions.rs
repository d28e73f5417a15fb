//! Who on this node subscribes to what, and delivery to those clients. Hot path.
//!
//! Messages for other nodes and the routing of shard channels are in `server/pubsub/`. The counts that clients ask for
//! include the subscribers of peers in plain mode (`feeds/`).
//!
//! § Messages are posted under the registry's read lock, and confirmations under its write lock. So a client gets no
//! message before `subscribe` or after `unsubscribe`, where a RESP2 client would take the message for a reply.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::{Audience, ChannelKind, GLOB_STEPS_MAX, PubsubError, SubscriptionKind, WireError, glob_matches};
use kvorum_config::ConfigTable;
use kvorum_protocol::Reply;
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::metrics::PubsubMetrics;
use parking_lot::{RwLock, RwLockWriteGuard};
use smallvec::SmallVec;

use crate::clients::{Client, Push, Signal, fan_out_bytes_max};
use crate::pubsub::events::may_match_events;
use crate::pubsub::feeds::{Relay, RemoteListeners};

/// The longest channel name or pattern.
pub const NAME_BYTES_MAX: usize = 64 << 10;
/// Names that are added or removed before others get a turn at the registry's lock.
const NAMES_AT_ONCE: usize = 1024;
/// Subscriptions of one connection.
const CLIENT_SUBSCRIPTIONS_MAX: usize = 250_000;
/// Distinct patterns on a node. Every message is matched against each.
const PATTERNS_MAX: usize = 65_536;
/// What all subscriptions of a node may take, each counted as its name and [`SUBSCRIPTION_BYTES`].
const NODE_BYTES_MAX: usize = 1 << 30;
/// About what a channel's first subscription takes beside the name.
pub const SUBSCRIPTION_BYTES: usize = 160;
/// Steps of pattern matching for one message: about ten milliseconds.
pub const MATCH_STEPS_MAX: usize = 1 << 23;
/// Deliveries that a task may make before it lets others run: a few milliseconds.
const BURST_DELIVERIES_MAX: usize = 1 << 17;
/// So many steps of pattern matching take as long as one delivery.
const STEPS_PER_DELIVERY: usize = 16;

pub type Name = Arc<[u8]>;
/// In the order of their ids. Most names have one subscriber, which then takes no allocation.
type Subscribers = SmallVec<Arc<Client>, 1>;

pub struct Subscriptions {
    registry: RwLock<Registry>,
    parameters: Arc<ConfigTable>,
    remote: Arc<RemoteListeners>,
    pub metrics: PubsubMetrics,
}

#[derive(Debug, Clone, Copy)]
pub struct MessageSize {
    pub channel_bytes: usize,
    pub message_bytes: usize,
}

/// A position in the list of all names with subscribers. The default is its start.
#[derive(Debug, Default)]
pub struct CountCursor {
    /// The index of a [`SubscriptionKind`].
    kind: usize,
    after: Option<Name>,
}

/// Where the confirmations of SUBSCRIBE, UNSUBSCRIBE and their variants go.
#[derive(Debug)]
pub enum Confirm<'a> {
    /// Into the mailbox, in order with the messages. CLIENT REPLY does not mute them.
    ByPush,
    /// Into the reply of a transaction.
    InReply(&'a mut Reply),
}

/// For INFO and the metrics.
#[derive(Debug, Default, Clone, Copy)]
pub struct SubscriptionFigures {
    pub clients: usize,
    pub channels: usize,
    pub patterns: usize,
    pub shard_channels: usize,
    pub bytes: usize,
}

#[derive(Default)]
struct Registry {
    /// By [`SubscriptionKind`], as are the arrays in `by_client`.
    by_name: [BTreeMap<Name, Subscribers>; 3],
    by_client: BTreeMap<u64, [BTreeSet<Name>; 3]>,
    /// The same clients, and since when each has had subscriptions.
    since: BTreeMap<u64, (Arc<Client>, Boottime)>,
    /// The shard channels of each slot that has any.
    by_slot: SortedMap<Slot, BTreeSet<Name>>,
    bytes: usize,
    /// The lengths of the patterns of all subscriptions, each plus one.
    pattern_bytes: usize,
    /// The subscriptions that may receive keyspace notifications.
    event_subscription_count: usize,
    /// In plain mode: the names whose counts the peers have yet to be told, and the task that tells them.
    changed: [BTreeSet<Name>; 3],
    relay: Option<Arc<Relay>>,
}

/// What the names of one request would add.
#[derive(Default)]
struct Demand {
    subscription_count: usize,
    pattern_count: usize,
    bytes: usize,
}

impl std::fmt::Debug for Subscriptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.figures().fmt(f)
    }
}

impl Subscriptions {
    /// `relay` is given in plain mode.
    pub fn new(parameters: Arc<ConfigTable>, relay: Option<Arc<Relay>>, remote: Arc<RemoteListeners>) -> Self {
        let registry = RwLock::new(Registry { relay, ..Registry::default() });
        Self { registry, parameters, remote, metrics: PubsubMetrics::default() }
    }

    /// Subscribes to all `names`, or to none if that would pass a limit.
    pub fn subscribe(
        &self,
        client: &Arc<Client>,
        kind: SubscriptionKind,
        names: &[&[u8]],
        mut confirm: Confirm<'_>,
    ) -> Result<(), PubsubError> {
        let mut registry = self.registry.write();
        let mut demand = Demand::default();
        for (number, names) in names.chunks(NAMES_AT_ONCE).enumerate() {
            if number > 0 {
                RwLockWriteGuard::bump(&mut registry);
            }
            registry.check_capacity(client, kind, names, &mut demand)?;
        }
        for (number, names) in names.chunks(NAMES_AT_ONCE).enumerate() {
            if number > 0 {
                RwLockWriteGuard::bump(&mut registry);
                // Other clients may have filled the node's limits on subscriptions meanwhile.
                registry.check_capacity(client, kind, names, &mut Demand::default())?;
            }
            for name in names {
                registry.add(client, kind, name);
                self.confirm(client, kind, kind.subscribe_word(), Some(name), &mut confirm);
            }
        }
        Ok(())
    }

    /// Without `names`, ends all of the client's subscriptions of this kind.
    pub fn unsubscribe(&self, client: &Client, kind: SubscriptionKind, names: &[&[u8]], mut confirm: Confirm<'_>) {
        let mut registry = self.registry.write();
        let all = if names.is_empty() { registry.names_of(client, kind) } else { Vec::new() };
        for (count, name) in (1..).zip(names.iter().copied().chain(all.iter().map(|name| &name[..]))) {
            registry.remove(client, kind, name);
            self.confirm(client, kind, kind.unsubscribe_word(), Some(name), &mut confirm);
            if count % NAMES_AT_ONCE == 0 {
                RwLockWriteGuard::bump(&mut registry);
            }
        }
        if names.is_empty() && all.is_empty() {
            self.confirm(client, kind, kind.unsubscribe_word(), None, &mut confirm);
        }
    }

    /// Ends all of a client's subscriptions without telling it.
    pub fn forget(&self, client: &Client) {
        if client.is_subscriber() {
            let mut registry = self.registry.write();
            for kind in SubscriptionKind::ALL {
                for names in registry.names_of(client, kind).chunks(NAMES_AT_ONCE) {
                    names.iter().for_each(|name| registry.remove(client, kind, name));
                    RwLockWriteGuard::bump(&mut registry);
                }
            }
        }
    }

    /// Whether some client may receive keyspace notifications.
    pub(crate) fn has_event_subscribers(&self) -> bool {
        self.registry.read().event_subscription_count > 0
    }

    /// Closes the clients that may receive keyspace notifications, and returns their number. They get no further one.
    pub(crate) fn close_event_subscribers(&self) -> usize {
        let registry = self.registry.read();
        let mut clients = BTreeMap::new();
        for kind in SubscriptionKind::ALL {
            let names = registry.by_name[kind as usize].iter().filter(|(name, _)| may_match_events(kind, name));
            clients.extend(names.flat_map(|(_, subscribers)| subscribers).map(|client| (client.id, client.clone())));
        }
        drop(registry);
        clients.values().for_each(|client| self.close(client));
        clients.len()
    }

    /// The clients that have been subscribers for at least `age`.
    pub(crate) fn subscribers_for(&self, age: Duration) -> Vec<Arc<Client>> {
        let registry = self.registry.read();
        let now = Boottime::now();
        let old = registry.since.values().filter(|(_, since)| now.saturating_since(*since) >= age);
        old.map(|(client, _)| client.clone()).collect()
    }

    /// Closes a subscriber's connection. It gets no further message.
    pub(crate) fn close(&self, client: &Client) {
        client.send(Signal::Kill);
        self.forget(client);
    }

    /// The client's subscriptions of this kind.
    pub fn names_of(&self, client: &Client, kind: SubscriptionKind) -> Vec<Name> {
        self.registry.read().names_of(client, kind)
    }

    /// The slots that have shard channels with subscribers.
    pub fn subscribed_slots(&self) -> Vec<Slot> {
        self.registry.read().by_slot.keys().copied().collect()
    }

    /// Ends all subscriptions to the shard channels of a slot, and tells their clients.
    pub fn unsubscribe_slot(&self, slot: Slot) {
        let mut registry = self.registry.write();
        let kind = SubscriptionKind::Shard;
        for name in registry.by_slot.get(&slot).cloned().unwrap_or_default() {
            for client in &registry.by_name[kind as usize][&name].clone() {
                registry.remove(client, kind, &name);
                self.confirm(client, kind, kind.unsubscribe_word(), Some(&name), &mut Confirm::ByPush);
            }
        }
    }

    /// Posts a message to this node's subscribers and returns their number. After an error nobody has got it.
    pub fn deliver(
        &self,
        kind: ChannelKind,
        channel: &[u8],
        message: &[u8],
        ledger: &Arc<Ledger>,
    ) -> Result<usize, PubsubError> {
        let registry = self.registry.read();
        let mut count = 0;
        for (pattern, subscribers) in registry.receivers(kind, channel)? {
            let mut push = Push::new(&self.parameters, |reply| {
                reply.push(3 + usize::from(pattern.is_some()));
                reply.bulk(match (kind, pattern) {
                    (ChannelKind::Shard, _) => b"smessage",
                    (ChannelKind::Plain, Some(_)) => b"pmessage",
                    (ChannelKind::Plain, None) => b"message",
                });
                pattern.into_iter().chain([channel, message]).for_each(|word| reply.bulk(word));
            })
            .with_size(pattern.map_or(0, |pattern| pattern.len()) + channel.len() + message.len(), ledger);
            subscribers.iter().for_each(|client| client.push_to_listener(&mut push));
            count += subscribers.len();
        }
        Ok(count)
    }

    /// A channel's audience on this node. No receivers if the patterns take too long to match.
    pub fn own_count(&self, audience: Audience, kind: ChannelKind, channel: &[u8]) -> usize {
        let registry = self.registry.read();
        match audience {
            Audience::Subscribers => registry.count(kind.into(), channel),
            Audience::Receivers => {
                registry.receivers(kind, channel).map_or(0, |all| all.map(|(_, clients)| clients.len()).sum())
            }
        }
    }

    /// How many messages of this size a task may deliver before it lets other tasks run, and how many fit into
    /// `bytes_max` of the mailboxes' memory.
    pub fn burst_max(&self, MessageSize { channel_bytes, message_bytes }: MessageSize, bytes_max: usize) -> usize {
        let remote_bytes = self.remote.sum(|counts| counts.pattern_bytes());
        let registry = self.registry.read();
        let steps_max = (registry.pattern_bytes + remote_bytes).saturating_mul(channel_bytes + STEPS_PER_DELIVERY);
        let by_time = BURST_DELIVERIES_MAX / (1 + registry.by_client.len() + steps_max / STEPS_PER_DELIVERY);
        // A push names its pattern, so each pattern that matches has a push of its own.
        let push_count = 1 + registry.by_name[SubscriptionKind::Pattern as usize].len();
        let bytes = fan_out_bytes_max(channel_bytes + message_bytes, push_count, registry.by_client.len());
        by_time.min(bytes_max / bytes)
    }

    /// The next of this node's names that match, up to the one that reaches `bytes_max`.
    pub fn own_names(
        &self,
        kind: SubscriptionKind,
        pattern: Option<&[u8]>,
        after: Option<&[u8]>,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>, WireError> {
        let registry = self.registry.read();
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut steps = GLOB_STEPS_MAX;
        let mut names = Vec::new();
        let mut bytes = 0;
        for (name, _) in registry.by_name[kind as usize].range::<[u8], _>((start, Bound::Unbounded)) {
            if bytes >= bytes_max {
                break;
            }
            if pattern.map_or(Ok(true), |pattern| glob_matches(pattern, name, &mut steps))? {
                bytes += size_of::<Bytes>() + name.len();
                names.push(Bytes::copy_from_slice(name));
            }
        }
        Ok(names)
    }

    /// The names with subscribers that are known here, each once; with a `pattern`, those that match it.
    pub fn names(&self, kind: SubscriptionKind, pattern: Option<&[u8]>) -> Result<BTreeSet<Name>, WireError> {
        let mut steps = GLOB_STEPS_MAX;
        let mut names = BTreeSet::new();
        let mut add = |name: &Name| -> Result<(), WireError> {
            if pattern.map_or(Ok(true), |pattern| glob_matches(pattern, name, &mut steps))? {
                names.insert(name.clone());
            }
            Ok(())
        };
        self.registry.read().by_name[kind as usize].keys().try_for_each(&mut add)?;
        self.remote.visit(|counts| counts.names(kind).try_for_each(&mut add))?;
        Ok(names)
    }

    /// Passes on this node's counts that have changed, for as long as `take` returns true. False if `take` stopped it
    /// early.
    pub fn take_changed_counts(&self, mut take: impl FnMut(SubscriptionKind, &[u8], usize) -> bool) -> bool {
        if self.registry.read().changed.iter().all(BTreeSet::is_empty) {
            return true;
        }
        let mut registry = self.registry.write();
        for kind in SubscriptionKind::ALL {
            while let Some(name) = registry.changed[kind as usize].pop_first() {
                if !take(kind, &name, registry.count(kind, &name)) {
                    return false;
                }
            }
        }
        true
    }

    /// Passes on this node's counts from the cursor on. If `take` returns false, the result is where to continue.
    pub fn list_counts(
        &self,
        cursor: &CountCursor,
        mut take: impl FnMut(SubscriptionKind, &[u8], usize) -> bool,
    ) -> Option<CountCursor> {
        let registry = self.registry.read();
        let mut after = cursor.after.as_deref();
        for kind in SubscriptionKind::ALL.into_iter().skip(cursor.kind) {
            let start = after.take().map_or(Bound::Unbounded, Bound::Excluded);
            for (name, subscribers) in registry.by_name[kind as usize].range::<[u8], _>((start, Bound::Unbounded)) {
                if !take(kind, name, subscribers.len()) {
                    return Some(CountCursor { kind: kind as usize, after: Some(name.clone()) });
                }
            }
        }
        None
    }

    pub fn figures(&self) -> SubscriptionFigures {
        let registry = self.registry.read();
        let [channels, patterns, shard_channels] = registry.by_name.each_ref().map(BTreeMap::len);
        let clients = registry.by_client.len();
        let bytes = registry.bytes;
        SubscriptionFigures { clients, channels, patterns, shard_channels, bytes }
    }

    fn confirm(&self, client: &Client, kind: SubscriptionKind, word: &str, name: Option<&[u8]>, to: &mut Confirm<'_>) {
        let [channels, patterns, shard_channels] = client.subscription_counts();
        let count = if kind == SubscriptionKind::Shard { shard_channels } else { channels + patterns };
        let write = |reply: &mut Reply| {
            reply.push(3);
            reply.bulk(word.as_bytes());
            match name {
                Some(name) => reply.bulk(name),
                None => reply.null(),
            }
            reply.integer(count as i64);
        };
        match to {
            Confirm::ByPush => client.push_to_listener(&mut Push::new(&self.parameters, write)),
            Confirm::InReply(reply) => write(reply),
        }
    }
}

impl Registry {
    /// The subscribers of the channel itself, then each matching pattern with its subscribers.
    fn receivers(
        &self,
        kind: ChannelKind,
        channel: &[u8],
    ) -> Result<impl Iterator<Item = (Option<&[u8]>, &Subscribers)>, PubsubError> {
        let mut steps = MATCH_STEPS_MAX;
        let mut matching = Vec::new();
        if kind == ChannelKind::Plain {
            for (pattern, subscribers) in &self.by_name[SubscriptionKind::Pattern as usize] {
                if glob_matches(pattern, channel, &mut steps).map_err(|_| PubsubError::PatternsTooSlow)? {
                    matching.push((Some(&pattern[..]), subscribers));
                }
            }
        }
        let direct = self.by_name[SubscriptionKind::from(kind) as usize].get(channel);
        Ok(direct.map(|subscribers| (None, subscribers)).into_iter().chain(matching))
    }

    fn count(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        self.by_name[kind as usize].get(name).map_or(0, SmallVec::len)
    }

    fn note_change(&mut self, kind: SubscriptionKind, name: &Name) {
        if let Some(relay) = &self.relay {
            self.changed[kind as usize].insert(name.clone());
            relay.wake.notify_one();
        }
    }

    fn names_of(&self, client: &Client, kind: SubscriptionKind) -> Vec<Name> {
        self.by_client.get(&client.id).map_or_else(Vec::new, |own| own[kind as usize].iter().cloned().collect())
    }

    /// Adds `names` to `demand`, and checks that all of it fits.
    fn check_capacity(
        &self,
        client: &Client,
        kind: SubscriptionKind,
        names: &[&[u8]],
        demand: &mut Demand,
    ) -> Result<(), PubsubError> {
        if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(PubsubError::NameTooLong(NAME_BYTES_MAX));
        }
        let own = self.by_client.get(&client.id).map(|own| &own[kind as usize]);
        let known = &self.by_name[kind as usize];
        let is_pattern = kind == SubscriptionKind::Pattern;
        for name in names.iter().filter(|name| own.is_none_or(|own| !own.contains(**name))) {
            demand.subscription_count += 1;
            demand.pattern_count += usize::from(is_pattern && !known.contains_key(*name));
            demand.bytes += name.len() + SUBSCRIPTION_BYTES;
        }
        if client.subscription_counts().iter().sum::<usize>() + demand.subscription_count > CLIENT_SUBSCRIPTIONS_MAX {
            Err(PubsubError::TooManySubscriptions(CLIENT_SUBSCRIPTIONS_MAX))
        } else if self.bytes + demand.bytes > NODE_BYTES_MAX {
            Err(PubsubError::SubscriptionsTooLarge(NODE_BYTES_MAX))
        } else if is_pattern && known.len() + demand.pattern_count > PATTERNS_MAX {
            Err(PubsubError::TooManyPatterns(PATTERNS_MAX))
        } else {
            Ok(())
        }
    }

    fn add(&mut self, client: &Arc<Client>, kind: SubscriptionKind, name: &[u8]) {
        let by_name = &mut self.by_name[kind as usize];
        let name = by_name.get_key_value(name).map_or_else(|| Name::from(name), |(known, _)| known.clone());
        let subscribers = by_name.entry(name.clone()).or_default();
        let Err(index) = subscribers.binary_search_by_key(&client.id, |other| other.id) else { return };
        subscribers.insert(index, client.clone());
        self.note_change(kind, &name);
        self.bytes += name.len() + SUBSCRIPTION_BYTES;
        self.event_subscription_count += usize::from(may_match_events(kind, &name));
        match kind {
            SubscriptionKind::Channel => (),
            SubscriptionKind::Pattern => self.pattern_bytes += name.len() + 1,
            SubscriptionKind::Shard => {
                self.by_slot.entry(KeySlot::of_key(&name).slot()).or_default().insert(name.clone());
            }
        }
        self.by_client.entry(client.id).or_default()[kind as usize].insert(name);
        self.since.entry(client.id).or_insert_with(|| (client.clone(), Boottime::now()));
        client.subscriptions[kind as usize].fetch_add(1, Ordering::Relaxed);
        client.set_subscriber(true);
    }

    fn remove(&mut self, client: &Client, kind: SubscriptionKind, name: &[u8]) {
        let Some(own) = self.by_client.get_mut(&client.id) else { return };
        let Some(removed) = own[kind as usize].take(name) else { return };
        client.subscriptions[kind as usize].fetch_sub(1, Ordering::Relaxed);
        if own.iter().all(BTreeSet::is_empty) {
            self.by_client.remove(&client.id);
            self.since.remove(&client.id);
            client.set_subscriber(false);
        }
        self.note_change(kind, &removed);
        self.bytes -= name.len() + SUBSCRIPTION_BYTES;
        self.event_subscription_count -= usize::from(may_match_events(kind, name));
        if kind == SubscriptionKind::Pattern {
            self.pattern_bytes -= name.len() + 1;
        }
        let by_name = &mut self.by_name[kind as usize];
        let subscribers = by_name.get_mut(name).expect("both maps list every subscription");
        let index = subscribers.binary_search_by_key(&client.id, |other| other.id);
        subscribers.remove(index.expect("both maps list every subscription"));
        if !subscribers.is_empty() {
            if subscribers.len() < subscribers.capacity() / 4 {
                subscribers.shrink_to_fit();
            }
            return;
        }
        by_name.remove(name);
        if kind == SubscriptionKind::Shard {
            let slot = KeySlot::of_key(name).slot();
            let channels = self.by_slot.get_mut(&slot).expect("every shard channel is listed under its slot");
            channels.remove(name);
            if channels.is_empty() {
                self.by_slot.remove(&slot);
            }
        }
    }
}
