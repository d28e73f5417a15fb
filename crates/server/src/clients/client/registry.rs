//! Who is connected: the registry behind CLIENT LIST, CLIENT KILL, maxclients and the idle sweep.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::acl::DEFAULT_USER;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Client, ClientMemory, ClientSwitches, NOT_BLOCKED, Signal, now_ms};
use crate::clients::budget::{Account, Budget};
use crate::clients::ids::ClientIds;
use crate::clients::mailbox::Mailbox;
use crate::clients::watched_keys::WatchedKeys;

/// A client that was silent for this long gives its buffers back.
const TRIM_AFTER_MS: u64 = 2_000;
/// How often a node that stops looks whether its clients have left.
const LEFT_LOOK_INTERVAL: Duration = Duration::from_millis(5);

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

impl ClientFilter {
    /// One that was killed is gone, though its task may still have to end.
    pub fn covers(&self, client: &Client) -> bool {
        let is = |wanted: &Option<Box<[u8]>>, addr: SocketAddr| {
            // The port's last digit spares most clients the formatting.
            let may_be =
                |wanted: &[u8]| wanted.ends_with(b":0") || wanted.ends_with(&[b'0' + (addr.port() % 10) as u8]);
            wanted.as_ref().is_none_or(|wanted| may_be(wanted) && wanted[..] == *client.shown(addr).as_bytes())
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
    pub(crate) fn new(ids: ClientIds, budget: Budget) -> Self {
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

    pub(crate) fn with_stand_ins(&self) -> Vec<Arc<Client>> {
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
            mailbox: Mailbox::new(self.budget.clone()),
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
    use crate::clients::client::Unblocked;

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
