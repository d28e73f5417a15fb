//! One connected client, as other tasks see and signal it. `client/registry.rs` lists them all.
//!
//! A connection's own task owns its state (`Session`). What others may see of it is copied here into relaxed atomics,
//! and every string has a length limit.

mod registry;

use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Boottime;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub use self::registry::{ClientFilter, Clients};
use crate::clients::budget::{Account, Buffer};
use crate::clients::mailbox::{Audience, Mailbox, Posted, Push};
use crate::clients::watched_keys::WatchedKeys;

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
    /// These four are kept by `pubsub/tracker.rs`. `redirect` is a client's id, or 0.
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

impl ClientNames {
    /// Whether this is the connection on which a Redis Sentinel sends commands. Its name holds the start of its id.
    pub(crate) fn is_sentinel(&self) -> bool {
        let id = self.name.strip_prefix(b"sentinel-").and_then(|rest| rest.strip_suffix(b"-cmd"));
        id.is_some_and(|id| id.len() == 8 && id.iter().all(u8::is_ascii_hexdigit))
    }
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
    /// How many of each `SubscriptionKind` it has; kept by `pubsub/subscriptions.rs`.
    pub(crate) subscriptions: [AtomicUsize; 3],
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
    pub(crate) fn interrupt(&self) {
        self.interrupt.notify_one();
    }

    /// Ends when the client was unblocked or signalled since the last call. Cancel-safe.
    pub async fn interrupted(&self) {
        self.interrupt.notified().await;
    }

    /// Posts a push, from any thread. A RESP2 client ignores it unless it is a subscriber.
    ///
    /// § The push leaves ahead of the replies to request batches that begin later, and behind the replies of the batch
    /// that is running. Only a blocking command, WAIT or a paused command lets it pass.
    pub fn push<F: Fn(&mut Reply)>(&self, push: &mut Push<F>) {
        self.post(push, || if self.is_subscriber() { Audience::Listener } else { Audience::Other });
    }

    /// The same for a push that the client has asked for in either protocol.
    pub(crate) fn push_to_listener<F: Fn(&mut Reply)>(&self, push: &mut Push<F>) {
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

    pub(crate) fn set_subscriber(&self, is_subscriber: bool) {
        self.set_listens(SUBSCRIBER, is_subscriber);
    }

    pub(crate) fn set_monitor(&self, is_monitor: bool) {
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

    /// The beginning of the name, for slow logs.
    pub(crate) fn short_name(&self) -> Box<[u8]> {
        const BYTES_MAX: usize = 256;
        let name = &self.names.lock().name;
        name[..name.len().min(BYTES_MAX)].into()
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
    pub(crate) fn total_bytes(&self) -> usize {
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
        let multi = self.memory.transaction_bytes.load(Ordering::Relaxed);
        let total = self.total_bytes();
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
