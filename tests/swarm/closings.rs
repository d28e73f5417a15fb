//! Which closed connections a process's counters explain.
//!
//! Crowds and deaf subscribers are *bystanders*: a process is expected to close them. Its log names each client that it
//! closes, so their closings are taken off the counters and excuse no other client's.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

use parking_lot::Mutex;

use crate::harness::Node;
use crate::harness::metrics::metric_at;

const EVICTED: &str = "closing a client because of maxmemory-clients";
const OVERFLOWED: &str = "closed a client that passed client-output-buffer-limit";

pub struct Closings {
    logs: BTreeMap<SocketAddr, PathBuf>,
    processes: Mutex<BTreeMap<SocketAddr, SinceStart>>,
}

#[derive(Default)]
struct SinceStart {
    explained_count: u64,
    bystanders: BTreeSet<SocketAddr>,
}

impl Closings {
    pub fn new<'a>(processes: impl Iterator<Item = &'a Node>) -> Self {
        let logs = processes.map(|process| (process.address(), process.log_path())).collect();
        Self { logs, processes: Mutex::default() }
    }

    pub fn connect_bystander(&self, address: SocketAddr) -> TcpStream {
        let client = TcpStream::connect(address).expect("the process listens");
        let own = client.local_addr().expect("the socket is open");
        self.processes.lock().entry(address).or_default().bystanders.insert(own);
        client
    }

    /// A process's counters begin anew when it restarts.
    pub fn note_restart(&self, address: SocketAddr) {
        self.processes.lock().remove(&address);
    }

    /// Whether the clients that a process has evicted, and `further_count` others, include a closed connection that is
    /// not explained yet. That connection then counts as explained.
    pub fn explain(&self, address: SocketAddr, further_count: u64) -> bool {
        let count = self.count_others(address, "kvorum_evicted_clients_total", EVICTED) + further_count;
        let mut processes = self.processes.lock();
        let explained = &mut processes.entry(address).or_default().explained_count;
        let is_counted = count > *explained;
        *explained += u64::from(is_counted);
        is_counted
    }

    /// `client-output-buffer-limit` closes a subscriber that gets a large burst.
    pub fn has_passed_output_limit(&self, address: SocketAddr) -> bool {
        self.count_others(address, "kvorum_mailbox_overflows_total", OVERFLOWED) > 0
    }

    /// Whether a process has closed this very client because its unread pushes did not fit.
    pub fn has_overflowed(&self, address: SocketAddr, client: SocketAddr) -> bool {
        self.logged_clients(address, OVERFLOWED).contains(&client)
    }

    /// The counter, less the bystanders that the log names with this message.
    fn count_others(&self, address: SocketAddr, counter: &str, message: &str) -> u64 {
        let count = metric_at(address, counter).unwrap_or(0);
        let closed = self.logged_clients(address, message);
        let bystanders = |process: &SinceStart| process.bystanders.intersection(&closed).count() as u64;
        count.saturating_sub(self.processes.lock().get(&address).map_or(0, bystanders))
    }

    fn logged_clients(&self, address: SocketAddr, message: &str) -> BTreeSet<SocketAddr> {
        let log = self.logs.get(&address).and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let client_of = |line: &str| line.split(' ').find_map(|word| word.strip_prefix("client=")?.parse().ok());
        log.lines().filter(|line| line.contains(message)).filter_map(client_of).collect()
    }
}
