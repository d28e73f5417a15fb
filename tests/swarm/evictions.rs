//! Learns from keyspace notifications which key sets a cache has evicted from. Only those may differ from the oracle.
//! A notification for a protected key fails the seed.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::keys::NAME_END;
use super::protection::CacheList;
use crate::harness::host::VIOLATION;
use crate::harness::{Connection, Reply, holds_within};

/// The setting that publishes evictions, and nothing else. The letters of a seed with `notifications` include these.
pub const NOTIFICATIONS: &str = "Ee";
/// A notification can arrive after the reply that shows the eviction.
const NOTIFICATION_WAIT: Duration = Duration::from_secs(10);

#[derive(Default, Clone)]
pub struct Evictions {
    names: Arc<Mutex<HashSet<Vec<u8>>>>,
    /// A node has closed the subscription, so notifications may be missing.
    is_incomplete: Arc<AtomicBool>,
    /// The first protected key that was evicted, with its database.
    violation: Arc<OnceLock<String>>,
}

impl Evictions {
    /// Listens to a node until the node ends.
    pub fn watch(&self, node: SocketAddr, list: Option<CacheList>) {
        let mut connection = Connection::open_at(node).expect("the node accepts");
        connection.call(&["PSUBSCRIBE", "__keyevent@*__:evicted"]).expect("the node answers");
        connection.set_timeout(Duration::from_secs(24 * 3600));
        let own = self.clone();
        std::thread::spawn(move || {
            while let Ok(message) = connection.receive() {
                let Reply::Bulk(key) = &message.items()[3] else { panic!("not a notification: {message:?}") };
                let channel = message.items()[2].text();
                let database = channel.trim_matches(|letter: char| !letter.is_ascii_digit());
                let database = database.parse().expect("the channel names a database");
                if list.is_some_and(|list| list.protects(database, key)) {
                    own.violation.get_or_init(|| format!("{} of database {database}", key.escape_ascii()));
                }
                own.names.lock().extend(key.split(|byte| *byte == NAME_END).next().map(<[u8]>::to_vec));
            }
            own.is_incomplete.store(true, SeqCst);
        });
    }

    pub fn check_protected(&self) {
        if let Some(key) = self.violation.get() {
            panic!("{VIOLATION}the protected key {key} was evicted");
        }
    }

    /// Notifications can be lost when a leader fails.
    pub fn note_fault(&self) {
        self.is_incomplete.store(true, SeqCst);
    }

    /// Whether a key that begins with one of these names, and then with [`NAME_END`], may have been evicted.
    pub fn may_include(&self, names: &[&[u8]]) -> bool {
        holds_within(NOTIFICATION_WAIT, || {
            self.is_incomplete.load(SeqCst) || names.iter().any(|name| self.names.lock().contains(*name))
        })
    }
}
