//! Checks that a subscriber whose connection stays open gets every message whose publisher has had its reply.
//!
//! Each process has a subscriber, which subscribes again when it is closed. Each also has two publishers of numbered
//! messages: one sends `PUBLISH`, and one sends a script.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::host::VIOLATION;
use super::metrics::metric_at;
use super::{Connection, LIMIT, LONG_WAIT, Reply, eventually, eventually_with_backoff};

const CHANNEL: &str = "numbered";
const SCRIPT: &str = "return redis.call('publish', ARGV[1], ARGV[2])";
/// A publisher gives up a connection that is silent for this long.
const REPLY_WAIT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub struct MessageWitnesses {
    addresses: Vec<SocketAddr>,
    record: Arc<Mutex<Record>>,
    is_over: Arc<AtomicBool>,
    publishers: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Record {
    /// By number.
    messages: Vec<Message>,
    subscriptions: Vec<Subscription>,
}

struct Message {
    publisher: Publisher,
    is_acknowledged: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Publisher {
    address: SocketAddr,
    uses_script: bool,
}

struct Subscription {
    address: SocketAddr,
    /// The first message that was sent after the subscription had been confirmed.
    first_due: usize,
    heard: BTreeSet<usize>,
    repeated: Option<usize>,
    is_open: bool,
    /// [`MessageWitnesses::take_closed`] has returned it.
    is_taken: bool,
}

impl MessageWitnesses {
    /// A publisher pauses between two messages.
    pub fn start(addresses: &[SocketAddr], pause: Duration) -> Self {
        let mut witnesses =
            Self { addresses: addresses.to_vec(), record: Arc::default(), is_over: Arc::default(), publishers: vec![] };
        for &address in addresses {
            let record = witnesses.record.clone();
            let is_over = witnesses.is_over.clone();
            std::thread::spawn(move || repeat(&is_over, || listen(address, &record)));
        }
        witnesses.wait_for_subscribers();
        for &address in addresses {
            for uses_script in [false, true] {
                let record = witnesses.record.clone();
                let is_over = witnesses.is_over.clone();
                let publisher = Publisher { address, uses_script };
                let run = move || repeat(&is_over, || publisher.run(pause, &record, &is_over));
                witnesses.publishers.push(std::thread::spawn(run));
            }
        }
        witnesses
    }

    pub fn acknowledged_count(&self) -> usize {
        self.record.lock().messages.iter().filter(|message| message.is_acknowledged).count()
    }

    /// Waits until every process has a subscriber, and each publisher has then published a message.
    pub fn wait_for_all(&self) {
        self.wait_for_subscribers();
        let first = self.record.lock().messages.len();
        let count_publishers = || {
            let record = self.record.lock();
            let acknowledged = record.messages[first..].iter().filter(|message| message.is_acknowledged);
            let publishers = acknowledged.map(|message| (message.publisher.address, message.publisher.uses_script));
            publishers.collect::<BTreeSet<_>>().len()
        };
        eventually(LIMIT, || "all publish".to_owned(), || count_publishers() == self.publishers.len());
    }

    /// The address of each subscriber that has been closed since the last call.
    pub fn take_closed(&self) -> Vec<SocketAddr> {
        let mut closed = Vec::new();
        for subscription in self.record.lock().subscriptions.iter_mut().filter(|one| !one.is_open && !one.is_taken) {
            subscription.is_taken = true;
            closed.push(subscription.address);
        }
        closed
    }

    /// Stops the publishers, and waits until each subscriber has heard what it is due, or has been closed.
    pub fn check(&mut self) {
        self.is_over.store(true, SeqCst);
        self.publishers.drain(..).for_each(|thread| thread.join().expect("a publisher does not fail"));
        let finding = || {
            let record = self.record.lock();
            record.subscriptions.iter().find_map(|subscription| subscription.finding(&record.messages))
        };
        let describe = || format!("{VIOLATION}{}", finding().unwrap_or_default());
        eventually_with_backoff(LONG_WAIT, describe, || finding().is_none());
    }

    fn wait_for_subscribers(&self) {
        let open_count = || self.record.lock().subscriptions.iter().filter(|subscription| subscription.is_open).count();
        eventually(LIMIT, || "every process has a subscriber".to_owned(), || open_count() == self.addresses.len());
    }
}

impl Drop for MessageWitnesses {
    fn drop(&mut self) {
        self.is_over.store(true, SeqCst);
    }
}

impl Publisher {
    /// Publishes on one connection, until that fails.
    fn run(self, pause: Duration, record: &Mutex<Record>, is_over: &AtomicBool) -> Option<()> {
        let mut connection = Connection::open_at(self.address).ok()?;
        connection.set_timeout(REPLY_WAIT);
        let command: &[&str] = if self.uses_script { &["EVAL", SCRIPT, "0"] } else { &["PUBLISH"] };
        while !is_over.load(SeqCst) {
            let number = {
                let messages = &mut record.lock().messages;
                messages.push(Message { publisher: self, is_acknowledged: false });
                messages.len() - 1
            };
            let reply = connection.call(&[command, &[CHANNEL, &number.to_string()]].concat()).ok()?;
            let is_acknowledged = matches!(reply, Reply::Integer(_));
            record.lock().messages[number].is_acknowledged = is_acknowledged;
            std::thread::sleep(if is_acknowledged { pause } else { RETRY_PAUSE });
        }
        Some(())
    }
}

impl Subscription {
    /// § Even a subscriber that was closed has heard no `PUBLISH` from beyond a gap in that publisher's messages. A
    /// publisher's scripts can run on several nodes, whose gaps are found apart.
    fn finding(&self, messages: &[Message]) -> Option<String> {
        if let Some(number) = self.repeated {
            return Some(format!("a subscriber at {} has heard message {number} twice", self.address));
        }
        let has_heard_later = |number: usize, publisher: Publisher| {
            !publisher.uses_script && self.heard.range(number..).any(|later| messages[*later].publisher == publisher)
        };
        let mut due = messages.iter().enumerate().skip(self.first_due).filter(|(_, message)| message.is_acknowledged);
        let (number, message) = due.find(|(number, message)| {
            !self.heard.contains(number) && (self.is_open || has_heard_later(*number, message.publisher))
        })?;
        Some(format!("a subscriber at {} has missed message {number} of {:?}", self.address, message.publisher))
    }
}

/// How often the subscribers of the process with this client address may have missed messages.
pub fn message_gap_count(address: SocketAddr) -> u64 {
    metric_at(address, "kvorum_pubsub_message_gaps_total").expect("the process serves its metrics")
}

fn repeat(is_over: &AtomicBool, attempt: impl Fn() -> Option<()>) {
    while !is_over.load(SeqCst) {
        attempt();
        std::thread::sleep(RETRY_PAUSE);
    }
}

/// Subscribes, and records the messages until the connection is closed.
fn listen(address: SocketAddr, record: &Mutex<Record>) -> Option<()> {
    let mut connection = Connection::open_at(address).ok()?;
    connection.set_timeout(Duration::from_secs(24 * 3600));
    connection.call(&["SUBSCRIBE", CHANNEL]).ok().filter(|reply| matches!(reply, Reply::Array(_)))?;
    let index = {
        let Record { messages, subscriptions } = &mut *record.lock();
        subscriptions.push(Subscription {
            address,
            first_due: messages.len(),
            heard: BTreeSet::new(),
            repeated: None,
            is_open: true,
            is_taken: false,
        });
        subscriptions.len() - 1
    };
    while let Ok(message) = connection.receive() {
        let number = message.items()[2].text().parse().expect("a message is a number");
        let subscription = &mut record.lock().subscriptions[index];
        if !subscription.heard.insert(number) {
            subscription.repeated = Some(number);
        }
    }
    record.lock().subscriptions[index].is_open = false;
    Some(())
}
