//! Who is connected: the registry behind CLIENT LIST, CLIENT KILL, maxclients and the idle sweep.
//!
//! A connection's own task owns its state (`Session`); what others may see of it is copied here
//! into relaxed atomics. Bounded: at most maxclients entries, and every string in one has a length limit.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::acl::DEFAULT_USER;
use crate::clock::Boottime;
use crate::protocol::Reply;
use crate::server::state::budget::{Account, Budget, Buffer};
use crate::server::state::client_ids::ClientIds;
use crate::server::state::mailbox::{Audience, Mailbox, Posted, Push};
use crate::server::state::watched_keys::WatchedKeys;

/// A client that was silent for this long gives its buffers back.
const TRIM_AFTER_MS: u64 = 2_000;
/// How often a node that stops looks whether its clients have left.
const LEFT_LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// Longest connection name, library name or version kept.
pub const CLIENT_TEXT_BYTES_MAX: usize = 4096;

/// What a connection's task is asked to do by others. Ordered: a later signal overrides an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    None,
    /// Idle: release buffers.
    Trim,
    /// The node stops: close once the client is quiet.
    Leave,
    /// Close once the replies under way are out.
    Drain,
    /// Close at once.
    Kill,
}

/// How a client that waits is woken before what it waits for has come; CLIENT UNBLOCK.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unblocked {
    /// As if its time were over.
    TimedOut,
    /// With an error.
    Refused,
}

const NOT_BLOCKED: u8 = 0;
const BLOCKED: u8 = 1;
const BLOCKED_TIMED_OUT: u8 = 2;
const BLOCKED_REFUSED: u8 = 3;
/// By CLIENT PAUSE, which no CLIENT UNBLOCK ends.
const POSTPONED: u8 = 4;

/// The bits of `Client::listens`.
const SUBSCRIBER: u8 = 1;
const MONITOR: u8 = 2;

/// A client counts as blocked while it holds this.
#[derive(Debug)]
pub struct Blocked<'a>(&'a Client);

impl Blocked<'_> {
    /// Whether somebody has ended the wait, and how.
    pub fn unblocked(&self) -> Option<Unblocked> {
        match self.0.blocked.load(Ordering::Relaxed) {
            BLOCKED_TIMED_OUT => Some(Unblocked::TimedOut),
            BLOCKED_REFUSED => Some(Unblocked::Refused),
            _ => None,
        }
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.0.blocked.store(NOT_BLOCKED, Ordering::Relaxed);
    }
}

/// Switches a client set for itself.
#[derive(Debug, Default)]
pub struct ClientSwitches {
    pub no_evict: AtomicBool,
    pub no_touch: AtomicBool,
    /// One more than the commands that an open transaction has queued; 0 without one.
    pub queued: AtomicUsize,
    pub readonly: AtomicBool,
    /// The client cannot follow MOVED, so its reads and writes are forwarded even in cluster mode.
    pub never_redirected: AtomicBool,
    /// CLIENT CAPA REDIRECT. It is only shown: a plain node forwards requests, and never redirects.
    pub(crate) takes_redirects: AtomicBool,
    pub resp3: AtomicBool,
    pub database: AtomicU8,
    /// It runs an ACL command, and closes the connection itself if that takes its access away.
    pub changes_users: AtomicBool,
    /// These four are kept by `tracker.rs`. `redirect` is a client's id, or 0.
    pub tracking: AtomicBool,
    pub broadcast: AtomicBool,
    pub broken_redirect: AtomicBool,
    pub redirect: AtomicU64,
}

impl ClientSwitches {
    /// The answer to CLIENT GETREDIR.
    pub fn shown_redirect(&self) -> i64 {
        if self.tracking.load(Ordering::Relaxed) { self.redirect.load(Ordering::Relaxed).cast_signed() } else { -1 }
    }
}

/// Bytes a connection holds, as of its last pipeline.
#[derive(Debug, Default)]
pub struct ClientMemory {
    pub query_bytes: AtomicUsize,
    pub query_free_bytes: AtomicUsize,
    pub output_bytes: AtomicUsize,
    /// An open transaction and watched keys.
    pub(crate) transaction_bytes: AtomicUsize,
}

/// What a client calls itself and the library it uses.
#[derive(Debug, Clone, Default)]
pub struct ClientNames {
    pub name: Box<[u8]>,
    pub library_name: Box<[u8]>,
    pub library_version: Box<[u8]>,
}

#[derive(Debug)]
pub struct Client {
    pub id: u64,
    pub addr: SocketAddr,
    pub laddr: SocketAddr,
    /// Set for a client of the Unix socket, whose `addr` is a loopback address with port 0.
    pub socket_path: std::sync::OnceLock<Box<std::path::Path>>,
    /// The client presented a TLS certificate that our authorities have signed. Set before its first request.
    pub has_verified_certificate: AtomicBool,
    pub fd: i32,
    pub switches: ClientSwitches,
    pub memory: ClientMemory,
    pub(crate) account: Account,
    pub(crate) watched_keys: WatchedKeys,
    pub mailbox: Mailbox,
    /// How many of each `SubscriptionKind` it has; kept by `subscriptions.rs`.
    pub(super) subscriptions: [AtomicUsize; 3],
    listens: AtomicU8,
    created_ms: u64,
    active_ms: AtomicU64,
    /// Number of the last command in the statistics; see `server/stats/counters.rs`.
    last_command: AtomicU32,
    names: Mutex<ClientNames>,
    user: Mutex<Bytes>,
    signal: AtomicU8,
    blocked: AtomicU8,
    wake: Notify,
    /// Wakes a blocking command. The connection listens to `wake` at the same time.
    interrupt: Notify,
    /// Announces pushes while a command waits. An idle connection learns of them by `wake`.
    pushed: Notify,
}

/// Which clients CLIENT KILL and CLIENT LIST mean; every condition given must hold.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ClientFilter {
    pub ids: Option<BTreeSet<u64>>,
    pub addr: Option<Box<[u8]>>,
    pub laddr: Option<Box<[u8]>>,
    pub user: Option<Box<[u8]>>,
    /// A client type that this server does not have.
    pub nobody: bool,
    /// Subscribers only, or all others only.
    pub is_subscriber: Option<bool>,
    pub except: Option<u64>,
}

#[derive(Debug, Default)]
pub struct Clients {
    connected: Mutex<HashMap<u64, Arc<Client>>>,
    /// Those who connect now are asked to leave, too.
    leaving: AtomicBool,
    ids: Mutex<ClientIds>,
    /// The clients of remote sessions, by their address in memory: one client may have several sessions.
    stand_ins: Mutex<HashMap<usize, Arc<Client>>>,
    pub(crate) budget: Arc<Budget>,
    pub accepted: AtomicU64,
    pub rejected: AtomicU64,
}

fn now_ms() -> u64 {
    Boottime::now().0 / 1_000_000
}

impl Client {
    /// Called once per pipeline.
    pub fn mark_active(&self, now: Boottime, last_command: u32) {
        self.active_ms.store(now.0 / 1_000_000, Ordering::Relaxed);
        self.last_command.store(last_command, Ordering::Relaxed);
    }

    pub fn last_command(&self) -> u32 {
        self.last_command.load(Ordering::Relaxed)
    }

    pub fn block(&self) -> Blocked<'_> {
        self.blocked.store(BLOCKED, Ordering::Relaxed);
        Blocked(self)
    }

    pub fn postpone(&self) -> Blocked<'_> {
        self.blocked.store(POSTPONED, Ordering::Relaxed);
        Blocked(self)
    }

    pub fn is_blocked(&self) -> bool {
        self.blocked.load(Ordering::Relaxed) != NOT_BLOCKED
    }

    /// False if the client does not wait, or was woken already.
    pub fn unblock(&self, how: Unblocked) -> bool {
        let woken = match how {
            Unblocked::TimedOut => BLOCKED_TIMED_OUT,
            Unblocked::Refused => BLOCKED_REFUSED,
        };
        let was_blocked = self.blocked.compare_exchange(BLOCKED, woken, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        self.interrupt.notify_one();
        was_blocked
    }

    /// Makes a blocking command check whether it may go on waiting.
    pub(super) fn interrupt(&self) {
        self.interrupt.notify_one();
    }

    /// Ends when the client was unblocked or signalled since the last call. Cancel-safe.
    pub async fn interrupted(&self) {
        self.interrupt.notified().await;
    }

    /// Posts a push, from any thread. A RESP2 client ignores it unless it is a subscriber.
    ///
    /// § The push leaves ahead of the replies to request batches that begin later, and behind the replies of the batch that
    /// is running. Only a blocking command, WAIT or a paused command lets it pass.
    pub fn push<F: Fn(&mut Reply)>(&self, push: &mut Push<F>) {
        self.post(push, || if self.is_subscriber() { Audience::Listener } else { Audience::Other });
    }

    /// The same for a push that the client has asked for in either protocol.
    pub(super) fn push_to_listener<F: Fn(&mut Reply)>(&self, push: &mut Push<F>) {
        self.post(push, || Audience::Listener);
    }

    fn post<F: Fn(&mut Reply)>(&self, push: &mut Push<F>, audience: impl FnOnce() -> Audience) {
        match self.mailbox.post(push, self.memory.output_bytes.load(Ordering::Relaxed), audience) {
            Posted::First => self.announce_pushes(),
            Posted::Queued | Posted::Ignored => (),
            Posted::Overflowed => self.send(Signal::Kill),
        }
    }

    /// Ends `signalled` and `pushed`.
    pub fn announce_pushes(&self) {
        self.wake.notify_one();
        self.pushed.notify_one();
    }

    /// Ends when the mailbox has stopped being empty since the last call. Cancel-safe.
    pub async fn pushed(&self) {
        self.pushed.notified().await;
    }

    /// Whether it is a subscriber or a monitor.
    #[inline]
    pub fn is_listener(&self) -> bool {
        self.listens.load(Ordering::Relaxed) != 0
    }

    pub fn is_subscriber(&self) -> bool {
        self.listens.load(Ordering::Relaxed) & SUBSCRIBER != 0
    }

    pub fn is_monitor(&self) -> bool {
        self.listens.load(Ordering::Relaxed) & MONITOR != 0
    }

    pub(super) fn set_subscriber(&self, is_subscriber: bool) {
        self.set_listens(SUBSCRIBER, is_subscriber);
    }

    pub(super) fn set_monitor(&self, is_monitor: bool) {
        self.set_listens(MONITOR, is_monitor);
    }

    fn set_listens(&self, bit: u8, is_set: bool) {
        if is_set {
            self.listens.fetch_or(bit, Ordering::Relaxed);
        } else {
            self.listens.fetch_and(!bit, Ordering::Relaxed);
        }
    }

    /// Its channels, patterns and shard channels.
    pub fn subscription_counts(&self) -> [usize; 3] {
        self.subscriptions.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// The name of its ACL user.
    pub fn user(&self) -> Bytes {
        self.user.lock().clone()
    }

    pub(crate) fn become_user(&self, name: &[u8]) {
        *self.user.lock() = Bytes::copy_from_slice(name);
    }

    pub fn names(&self) -> ClientNames {
        self.names.lock().clone()
    }

    pub fn rename(&self, change: impl FnOnce(&mut ClientNames)) {
        change(&mut self.names.lock());
    }

    pub fn send(&self, signal: Signal) {
        self.signal.fetch_max(signal as u8, Ordering::AcqRel);
        self.wake.notify_one();
        self.interrupt.notify_one();
    }

    /// The strongest signal sent. A trim is forgotten by asking.
    pub fn signal(&self) -> Signal {
        let trim = Signal::Trim as u8;
        let _ = self.signal.compare_exchange(trim, Signal::None as u8, Ordering::AcqRel, Ordering::Acquire);
        match self.signal.load(Ordering::Acquire) {
            leave if leave == Signal::Leave as u8 => Signal::Leave,
            drain if drain == Signal::Drain as u8 => Signal::Drain,
            kill if kill == Signal::Kill as u8 => Signal::Kill,
            _ => Signal::None,
        }
    }

    /// Whether a trim was sent since the last call of `signal`.
    pub fn should_trim(&self) -> bool {
        self.signal.load(Ordering::Acquire) == Signal::Trim as u8
    }

    /// Ends when a signal was sent or pushes were announced since the last call. Cancel-safe.
    pub async fn signalled(&self) {
        self.wake.notified().await;
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.signal.load(Ordering::Acquire) == Signal::Kill as u8
    }

    /// Ends when this client was killed. Cancel-safe.
    pub async fn killed(&self) {
        while !self.is_killed() {
            self.wake.notified().await;
        }
    }

    /// The memory that the client holds, without the stored values that its replies refer to.
    pub(super) fn total_bytes(&self) -> usize {
        let ClientMemory { query_bytes, query_free_bytes, output_bytes, transaction_bytes } = &self.memory;
        let own =
            [query_bytes, query_free_bytes, output_bytes, transaction_bytes].map(|bytes| bytes.load(Ordering::Relaxed));
        let pending = self.account.bytes_in(Buffer::Replies) + self.account.bytes_in(Buffer::ReadAhead);
        own.iter().sum::<usize>() + pending + self.mailbox.bytes() + size_of::<Self>()
    }

    /// One of the client's two addresses, as CLIENT LIST shows it.
    fn shown(&self, address: SocketAddr) -> String {
        self.socket_path.get().map_or_else(|| address.to_string(), |path| format!("{}:0", path.display()))
    }

    /// One line of CLIENT LIST, as Redis 7.4 prints it. `command` is the full name of the last command.
    pub fn describe(&self, command: &str) -> Vec<u8> {
        let now = now_ms();
        let names = self.names.lock();
        let mut flags = String::new();
        let queued = self.switches.queued.load(Ordering::Relaxed).cast_signed() - 1;
        let states =
            [(self.is_monitor(), 'O'), (self.is_subscriber(), 'P'), (queued >= 0, 'x'), (self.is_blocked(), 'b')];
        flags.extend(states.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)));
        for (set, flag) in [
            (&self.switches.tracking, 't'),
            (&self.switches.broken_redirect, 'R'),
            (&self.switches.broadcast, 'B'),
            (&AtomicBool::new(self.socket_path.get().is_some()), 'U'),
            (&self.switches.readonly, 'r'),
            (&self.switches.no_evict, 'e'),
            (&self.switches.no_touch, 'T'),
        ] {
            if set.load(Ordering::Relaxed) {
                flags.push(flag);
            }
        }
        if flags.is_empty() {
            flags.push('N');
        }
        let query = self.memory.query_bytes.load(Ordering::Relaxed);
        let query_free = self.memory.query_free_bytes.load(Ordering::Relaxed);
        let output = self.memory.output_bytes.load(Ordering::Relaxed) + self.mailbox.bytes();
        let [sub, psub, ssub] = self.subscription_counts();
        let age = now.saturating_sub(self.created_ms) / 1000;
        let idle = now.saturating_sub(self.active_ms.load(Ordering::Relaxed)) / 1000;
        let mut line = Vec::with_capacity(320);
        line.extend_from_slice(
            format!(
                "id={} addr={} laddr={} fd={} name=",
                self.id,
                self.shown(self.addr),
                self.shown(self.laddr),
                self.fd
            )
            .as_bytes(),
        );
        line.extend_from_slice(&names.name);
        let mut rest = String::new();
        let resp = if self.switches.resp3.load(Ordering::Relaxed) { 3 } else { 2 };
        let database = self.switches.database.load(Ordering::Relaxed);
        let redirect = self.switches.shown_redirect();
        let (multi, total) = (self.memory.transaction_bytes.load(Ordering::Relaxed), self.total_bytes());
        write!(
            rest,
            " age={age} idle={idle} flags={flags} db={database} sub={sub} psub={psub} ssub={ssub} multi={queued} \
             watch={watch} qbuf={query} qbuf-free={query_free} \
             argv-mem=0 multi-mem={multi} rbs={output} rbp=0 obl=0 oll=0 omem={output} tot-mem={total} events=r cmd={command} \
             user={user} redir={redirect} resp={resp} lib-name=",
            watch = self.watched_keys.count(),
            user = String::from_utf8_lossy(&self.user()),
        )
        .expect("writing to a String cannot fail");
        line.extend_from_slice(rest.as_bytes());
        line.extend_from_slice(&names.library_name);
        line.extend_from_slice(b" lib-ver=");
        line.extend_from_slice(&names.library_version);
        // Some clients fail on a field that Redis lacks, so only those that have sent CLIENT CAPA show this one.
        if self.switches.takes_redirects.load(Ordering::Relaxed) {
            line.extend_from_slice(b" capa=r");
        }
        line
    }
}

impl ClientFilter {
    /// One that was killed is gone, though its task may still have to end.
    pub fn covers(&self, client: &Client) -> bool {
        let is = |wanted: &Option<Box<[u8]>>, addr: SocketAddr| {
            wanted.as_ref().is_none_or(|wanted| wanted[..] == *client.shown(addr).as_bytes())
        };
        !self.nobody
            && !client.is_killed()
            && self.is_subscriber.is_none_or(|wanted| wanted == client.is_subscriber())
            && self.except != Some(client.id)
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&client.id))
            && self.user.as_ref().is_none_or(|user| client.user() == user[..])
            && is(&self.addr, client.addr)
            && is(&self.laddr, client.laddr)
    }
}

impl Clients {
    pub(super) fn new(ids: ClientIds, budget: Budget) -> Self {
        Self { ids: Mutex::new(ids), budget: Arc::new(budget), ..Self::default() }
    }

    /// `None` when `clients_max` are connected already.
    pub fn register(&self, addr: SocketAddr, laddr: SocketAddr, fd: i32, clients_max: usize) -> Option<Arc<Client>> {
        let mut connected = self.connected.lock();
        if connected.len() >= clients_max {
            self.rejected.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        self.accepted.fetch_add(1, Ordering::Relaxed);
        // Under the lock of `leave`, so that nobody is forgotten.
        let signal = if self.leaving.load(Ordering::Relaxed) { Signal::Leave } else { Signal::None };
        let id = self.ids.lock().draw(|id| connected.contains_key(&id));
        let client = self.new_client(id, (addr, laddr), fd, signal, Account::local(self.budget.clone()));
        connected.insert(client.id, client.clone());
        Some(client)
    }

    /// Stands for another node's client in a remote session. It is not registered, so nothing reaches it here.
    pub fn stand_in(&self, id: u64, addr: SocketAddr) -> Arc<Client> {
        self.new_client(id, (addr, addr), -1, Signal::None, Account::remote(self.budget.clone()))
    }

    /// Lets `maxmemory-clients` see and close a stand-in, until it is removed.
    pub(crate) fn add_stand_in(&self, client: &Arc<Client>) {
        self.stand_ins.lock().insert(Arc::as_ptr(client).addr(), client.clone());
    }

    pub(crate) fn remove_stand_in(&self, client: &Arc<Client>) {
        self.stand_ins.lock().remove(&Arc::as_ptr(client).addr());
    }

    pub(super) fn with_stand_ins(&self) -> Vec<Arc<Client>> {
        let mut clients: Vec<_> = self.connected.lock().values().cloned().collect();
        clients.extend(self.stand_ins.lock().values().cloned());
        clients
    }

    fn new_client(
        &self,
        id: u64,
        (addr, laddr): (SocketAddr, SocketAddr),
        fd: i32,
        signal: Signal,
        account: Account,
    ) -> Arc<Client> {
        let now = now_ms();
        Arc::new(Client {
            id,
            addr,
            laddr,
            socket_path: Default::default(),
            has_verified_certificate: AtomicBool::new(false),
            fd,
            switches: ClientSwitches::default(),
            memory: ClientMemory::default(),
            account,
            watched_keys: WatchedKeys::default(),
            mailbox: Mailbox::new(self.budget.mailbox_bytes.clone()),
            subscriptions: Default::default(),
            listens: AtomicU8::new(0),
            created_ms: now,
            active_ms: AtomicU64::new(now),
            last_command: AtomicU32::new(u32::MAX),
            names: Mutex::default(),
            user: Mutex::new(Bytes::from_static(DEFAULT_USER)),
            signal: AtomicU8::new(signal as u8),
            blocked: AtomicU8::new(NOT_BLOCKED),
            wake: Notify::new(),
            interrupt: Notify::new(),
            pushed: Notify::new(),
        })
    }

    pub fn remove(&self, id: u64) {
        self.connected.lock().remove(&id);
    }

    pub fn count(&self) -> usize {
        self.connected.lock().len()
    }

    /// The clients the filter covers, each once, oldest first.
    pub fn select(&self, filter: &ClientFilter) -> Vec<Arc<Client>> {
        let mut clients: Vec<_> =
            self.connected.lock().values().filter(|client| filter.covers(client)).cloned().collect();
        clients.sort_unstable_by_key(|client| client.id);
        clients
    }

    /// Sends the signal to everyone; used when the node stops.
    pub fn send_all(&self, signal: Signal) {
        self.connected.lock().values().for_each(|client| client.send(signal));
    }

    /// Asks all clients to leave, also those that connect meanwhile; returns when nobody is left, or at `deadline`.
    pub async fn leave(&self, deadline: Instant) {
        {
            let connected = self.connected.lock();
            self.leaving.store(true, Ordering::Relaxed);
            connected.values().for_each(|client| client.send(Signal::Leave));
        }
        while self.count() > 0 && Instant::now() < deadline {
            tokio::time::sleep(LEFT_LOOK_INTERVAL).await;
        }
    }

    /// Called every second: kills clients that idled longer than `timeout_ms` (0: never), trims the quiet ones.
    /// Subscribers and monitors are never killed for idling.
    pub fn sweep(&self, timeout_ms: u64) {
        let now = now_ms();
        for client in self.connected.lock().values() {
            let idle_ms = now.saturating_sub(client.active_ms.load(Ordering::Relaxed));
            if timeout_ms > 0 && idle_ms > timeout_ms && !client.is_blocked() && !client.is_listener() {
                client.send(Signal::Kill);
            } else if (TRIM_AFTER_MS..TRIM_AFTER_MS + 1_500).contains(&idle_ms)
                || (idle_ms >= TRIM_AFTER_MS && client.mailbox.has_spare_memory())
            {
                client.send(Signal::Trim);
            }
        }
    }

    /// What all mailboxes hold. A large push counts once for each mailbox, although they share its memory.
    pub fn mailbox_bytes(&self) -> usize {
        self.connected.lock().values().map(|client| client.mailbox.bytes()).sum()
    }

    /// (largest query buffer, largest output buffer), for INFO.
    pub fn largest_buffers(&self) -> (usize, usize) {
        self.connected.lock().values().fold((0, 0), |(query, output), client| {
            (
                query.max(client.memory.query_bytes.load(Ordering::Relaxed)),
                output.max(client.memory.output_bytes.load(Ordering::Relaxed) + client.mailbox.bytes()),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn the_client_past_the_limit_is_refused_and_counted() {
        let clients = Clients::default();
        let first = clients.register(addr(1), addr(6379), 3, 1).expect("one fits");
        assert!(clients.register(addr(2), addr(6379), 4, 1).is_none());
        assert_eq!(clients.rejected.load(Ordering::Relaxed), 1);
        clients.remove(first.id);
        assert!(clients.register(addr(2), addr(6379), 4, 1).is_some());
    }

    #[test]
    fn a_filter_covers_the_clients_that_meet_all_its_conditions() {
        let clients = Clients::default();
        for port in 1..=3 {
            clients.register(addr(port), addr(6379), 3, 10).expect("fits");
        }
        let ids =
            |filter: ClientFilter| -> Vec<u64> { clients.select(&filter).iter().map(|client| client.id).collect() };
        assert_eq!(ids(ClientFilter::default()), [1, 2, 3]);
        assert_eq!(ids(ClientFilter { except: Some(2), ..ClientFilter::default() }), [1, 3]);
        assert_eq!(ids(ClientFilter { ids: Some([2, 9, 1, 2].into()), ..ClientFilter::default() }), [1, 2]);
        assert_eq!(ids(ClientFilter { addr: Some((*b"127.0.0.1:3").into()), ..ClientFilter::default() }), [3]);
        assert_eq!(ids(ClientFilter { nobody: true, ..ClientFilter::default() }), [0; 0]);
    }

    #[test]
    fn a_killed_client_is_gone_before_its_task_has_ended() {
        let clients = Clients::default();
        let killed = clients.register(addr(1), addr(6379), 3, 2).expect("fits");
        let other = clients.register(addr(2), addr(6379), 4, 2).expect("fits");
        killed.send(Signal::Kill);
        let left = clients.select(&ClientFilter::default());
        assert_eq!(left.iter().map(|client| client.id).collect::<Vec<_>>(), [other.id]);
        assert!(clients.select(&ClientFilter { ids: Some([killed.id].into()), ..ClientFilter::default() }).is_empty());
        assert_eq!(clients.count(), 2, "its socket is still open");
    }

    #[test]
    fn a_kill_overrides_a_drain_and_a_trim_is_forgotten_once_seen() {
        let clients = Clients::default();
        let client = clients.register(addr(1), addr(6379), 3, 1).expect("fits");
        client.send(Signal::Trim);
        assert_eq!(client.signal(), Signal::None);
        client.send(Signal::Kill);
        client.send(Signal::Drain);
        assert_eq!(client.signal(), Signal::Kill);
    }

    #[tokio::test(start_paused = true)]
    async fn who_connects_while_the_others_leave_is_asked_to_leave_too() {
        let clients = Clients::default();
        let early = clients.register(addr(1), addr(6379), 3, 9).expect("fits");
        let start = Instant::now();
        clients.leave(start + Duration::from_secs(3)).await;
        assert_eq!((start.elapsed(), early.signal()), (Duration::from_secs(3), Signal::Leave));
        let late = clients.register(addr(2), addr(6379), 4, 9).expect("fits");
        assert_eq!(late.signal(), Signal::Leave);
        clients.remove(early.id);
        clients.remove(late.id);
        clients.leave(Instant::now() + Duration::from_secs(3)).await;
        assert_eq!(start.elapsed(), Duration::from_secs(3), "nobody is waited for");
    }

    #[test]
    fn a_client_that_waits_is_woken_once_and_one_that_does_not_never() {
        let clients = Clients::default();
        let client = clients.register(addr(1), addr(6379), 3, 1).expect("fits");
        assert!(!client.unblock(Unblocked::TimedOut));
        let blocked = client.block();
        assert_eq!((blocked.unblocked(), client.is_blocked()), (None, true));
        assert!(client.unblock(Unblocked::Refused) && !client.unblock(Unblocked::TimedOut));
        assert_eq!(blocked.unblocked(), Some(Unblocked::Refused));
        drop(blocked);
        assert!(!client.is_blocked());
        let postponed = client.postpone();
        assert!(client.is_blocked() && !client.unblock(Unblocked::TimedOut), "by a pause");
        drop(postponed);
        assert!(!client.is_blocked());
    }

    #[test]
    fn a_line_of_the_client_list_has_the_fields_of_redis() {
        let clients = Clients::default();
        let client = clients.register(addr(7), addr(6379), 9, 1).expect("fits");
        client.rename(|names| names.name = (*b"worker").into());
        let line = String::from_utf8(client.describe("client|list")).expect("text");
        assert!(line.starts_with(
            "id=1 addr=127.0.0.1:7 laddr=127.0.0.1:6379 fd=9 name=worker age=0 idle=0 flags=N db=0 sub=0"
        ));
        assert!(line.ends_with(" events=r cmd=client|list user=default redir=-1 resp=2 lib-name= lib-ver="), "{line}");
        let switches = &client.switches;
        for switch in [&switches.no_touch, &switches.no_evict, &switches.readonly] {
            switch.store(true, Ordering::Relaxed);
        }
        let _blocked = client.block();
        let line = String::from_utf8(client.describe("wait")).expect("text");
        assert!(line.contains(" flags=breT "), "{line}");
    }
}
