//! Checks that a subscriber whose connection stays open hears each keyspace event once.
//!
//! A [`Listener`] records what it hears. [`WitnessWriters`] write keys whose final values say which events they have
//! had, so a write with an unknown outcome needs no guess. Each *stem* names these keys, which share a key slot:
//!
//! | Key | Holds | Has had the events |
//! |---|---|---|
//! | `STEM:counter` | A number | That many `incrby` |
//! | `STEM:story` | A list of the names of its own events, in a random pattern | Those, in that order |
//! | `STEM:births` | A list of the fleeting keys that were set | One `rpush` for each |
//! | `STEM:fleeting:*` | Nothing any more | `set`, `expire` and `expired` |

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::host::VIOLATION;
use super::metrics::metric_at;
use super::random::Random;
use super::requests::exchange;
use super::{Connection, LIMIT, LONG_WAIT, Reply, encode, eventually, eventually_with_backoff};

/// The value of `notify-keyspace-events` that a listener needs.
pub const ALL_EVENTS: &str = "EA";
const PATTERN: &str = "__keyevent@*__:*";
const ADD_TWO_EVENTS: &str = "redis.call('rpush', KEYS[1], 'rpush') redis.call('lset', KEYS[1], -1, 'rpush lset')";
const SET_FLEETING: &str = "redis.call('rpush', KEYS[1], KEYS[2]) redis.call('set', KEYS[2], 1, 'px', ARGV[1])";
/// The longer lives end during the next fault.
const LIVES_MS: [&str; 4] = ["1", "50", "400", "1200"];
const PIPELINE_LEN: usize = 12;
/// A writer gives up a connection that is silent for this long.
const REPLY_WAIT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const SHOWN_EVENTS_MAX: usize = 8;

/// A subscriber to all events, which reads on a thread of its own until its node closes the connection.
pub struct Listener {
    pub address: SocketAddr,
    heard: Arc<Mutex<Events>>,
    reader: JoinHandle<()>,
}

/// One writer at each of some proxies or servers in plain mode.
pub struct WitnessWriters {
    addresses: Vec<SocketAddr>,
    stems: Vec<String>,
    acknowledged_count: Arc<AtomicUsize>,
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Each key's events must come in the order of its writes.
    Kept,
    /// Keys have moved, and no order is promised between the events of two groups.
    Any,
}

/// By database and key, the names of the events, each with a space behind it.
type Events = BTreeMap<(u8, Vec<u8>), String>;

impl Listener {
    pub fn start(address: SocketAddr) -> Self {
        let mut connection = Connection::open_at(address).expect("the node accepts");
        connection.set_timeout(Duration::from_secs(24 * 3600));
        let reply = connection.call(&["PSUBSCRIBE", PATTERN]).expect("the node answers");
        assert_eq!(reply.text(), format!("psubscribe {PATTERN} 1"));
        let heard = Arc::<Mutex<Events>>::default();
        let events = heard.clone();
        let reader = std::thread::spawn(move || {
            while let Ok(message) = connection.receive() {
                let [_, _, channel, Reply::Bulk(key)] = message.items() else { panic!("not an event: {message:?}") };
                let channel = channel.text();
                let (database, name) = channel["__keyevent@".len()..].split_once("__:").expect("an event's channel");
                let database = database.parse().expect("the channel names a database");
                events.lock().entry((database, key.clone())).or_default().extend([name, " "]);
            }
        });
        Self { address, heard, reader }
    }

    pub fn is_open(&self) -> bool {
        !self.reader.is_finished()
    }

    pub fn event_count(&self) -> usize {
        self.heard.lock().values().map(|names| names.split_whitespace().count()).sum()
    }
}

impl WitnessWriters {
    /// Each stem must have a hash tag. A writer pauses between two pipelines.
    pub fn start(addresses: &[SocketAddr], stems: &[String], pause: Duration) -> Self {
        let acknowledged_count = Arc::<AtomicUsize>::default();
        let is_over = Arc::<AtomicBool>::default();
        let spawn = |&address: &SocketAddr| {
            let stems = stems.to_vec();
            let acknowledged_count = acknowledged_count.clone();
            let is_over = is_over.clone();
            std::thread::spawn(move || {
                let mut random = Random::new(address.port().into());
                while !is_over.load(SeqCst) {
                    let Ok(mut connection) = Connection::open_at(address) else {
                        std::thread::sleep(RETRY_PAUSE);
                        continue;
                    };
                    connection.set_timeout(REPLY_WAIT);
                    while !is_over.load(SeqCst) {
                        let requests: Vec<_> = (0..PIPELINE_LEN).map(|_| draw_write(&stems, &mut random)).collect();
                        let replies = exchange(&mut connection, &requests);
                        let count = replies.iter().filter(|reply| !matches!(reply, Reply::Error(_))).count();
                        acknowledged_count.fetch_add(count, SeqCst);
                        std::thread::sleep(if count == 0 { RETRY_PAUSE } else { pause });
                        if replies.len() < requests.len() {
                            break;
                        }
                    }
                }
            })
        };
        let threads = addresses.iter().map(spawn).collect();
        Self { addresses: addresses.to_vec(), stems: stems.to_vec(), acknowledged_count, is_over, threads }
    }

    pub fn acknowledged_count(&self) -> usize {
        self.acknowledged_count.load(SeqCst)
    }

    /// Waits until so many further writes have been acknowledged.
    pub fn wait_for_writes(&self, count: usize) {
        let goal = self.acknowledged_count() + count;
        eventually(LIMIT, || format!("{count} writes succeed"), || self.acknowledged_count() >= goal);
    }

    pub fn stop(&mut self) {
        self.is_over.store(true, SeqCst);
        self.threads.drain(..).for_each(|thread| thread.join().expect("a writer does not fail"));
    }

    /// Stops the writers. Then each listener that stays open must hear the events that the witness keys have had, and
    /// the same events of all other keys as the other listeners. All must have subscribed before the first write.
    pub fn check(&mut self, listeners: &[Listener], order: Order) {
        self.stop();
        let finding = Mutex::new(Ok(()));
        // Keys still expire, and a write with an unknown outcome may still happen, so each attempt reads the keys anew.
        let is_heard = || {
            let outcome = self.read_events().and_then(|written| self.compare(&written, listeners, order));
            *finding.lock() = outcome;
            finding.lock().is_ok()
        };
        eventually_with_backoff(LONG_WAIT, || finding.lock().clone().err().unwrap_or_default(), is_heard);
    }

    /// The events that the witness keys have had since they were last evicted, by their values.
    fn read_events(&self) -> Result<Events, String> {
        let mut connection = Connection::open_at(self.addresses[0]).map_err(|error| error.to_string())?;
        let mut read = |request: &[&str]| match connection.call(request) {
            Ok(Reply::Array(items)) => Ok(items.iter().map(Reply::text).collect::<Vec<_>>()),
            other => Err(format!("{request:?} gives {other:?}")),
        };
        let mut events = Events::new();
        for stem in &self.stems {
            let [counter, story, births] = ["counter", "story", "births"].map(|name| format!("{stem}:{name}"));
            let count = read(&["MGET", &counter])?[0].parse().unwrap_or(0);
            let names = read(&["LRANGE", &story, "0", "-1"])?.into_iter().map(|names| names + " ").collect();
            let fleeting = read(&["LRANGE", &births, "0", "-1"])?;
            let lasting =
                [(counter, "incrby ".repeat(count)), (story, names), (births, "rpush ".repeat(fleeting.len()))];
            let fleeting = fleeting.into_iter().map(|key| (key, "set expire expired ".to_owned()));
            events.extend(lasting.into_iter().chain(fleeting).map(|(key, names)| ((0, key.into_bytes()), names)));
        }
        Ok(events)
    }

    fn compare(&self, written: &Events, listeners: &[Listener], order: Order) -> Result<(), String> {
        let open = listeners.iter().filter(|listener| listener.is_open());
        let open: Vec<_> = open.map(|listener| (listener.address, listener.heard.lock())).collect();
        for (address, heard) in &open {
            let since_evictions = self.witness_events(heard, written);
            compare_events(&since_evictions, written, order)
                .map_err(|finding| format!("the subscriber at {address} differs from the data: {finding}"))?;
            let (first_address, first) = &open[0];
            compare_events(heard, first, order)
                .map_err(|finding| format!("the subscribers at {address} and {first_address} differ: {finding}"))?;
        }
        Ok(())
    }

    /// The heard events of the witness keys, without those of which an eviction has removed the evidence.
    fn witness_events(&self, heard: &Events, written: &Events) -> Events {
        let mut events = Events::new();
        for stem in &self.stems {
            let births = heard.get(&(0, format!("{stem}:births").into_bytes()));
            let has_lost_births = births.is_some_and(|names| names.contains("evicted"));
            let start = format!("{stem}:").into_bytes();
            let fleeting = format!("{stem}:fleeting:").into_bytes();
            let of_stem = heard.range((0, start.clone())..).take_while(|(key, _)| key.1.starts_with(&start));
            for (key, names) in of_stem {
                if !key.1.starts_with(&fleeting) {
                    events.insert(key.clone(), names.rsplit("evicted ").next().unwrap_or_default().to_owned());
                } else if !has_lost_births || written.contains_key(key) {
                    events.insert(key.clone(), names.replace("evicted", "expired"));
                }
            }
        }
        events
    }
}

impl Drop for WitnessWriters {
    fn drop(&mut self) {
        self.is_over.store(true, SeqCst);
    }
}

/// How often the subscribers of the process with this client address may have missed events.
pub fn gap_count(address: SocketAddr) -> u64 {
    metric_at(address, "kvorum_keyspace_event_gaps_total").expect("the process serves its metrics")
}

/// The listener's connection is open, and its node has counted no gap.
pub fn assert_no_gap(listener: &Listener) {
    let address = listener.address;
    let count = gap_count(listener.address);
    assert_eq!(count, 0, "{VIOLATION}{address} has had gaps in its keyspace events");
    assert!(listener.is_open(), "{VIOLATION}{address} has closed its subscriber");
}

fn draw_write(stems: &[String], random: &mut Random) -> Vec<u8> {
    let stem = &stems[random.below(stems.len())];
    match random.below(4) {
        0 => encode(&["INCR", &format!("{stem}:counter")]),
        1 => encode(&["RPUSH", &format!("{stem}:story"), "rpush"]),
        2 => encode(&["EVAL", ADD_TWO_EVENTS, "1", &format!("{stem}:story")]),
        _ => {
            let births = format!("{stem}:births");
            let key = format!("{stem}:fleeting:{:x}", random.next());
            encode(&["EVAL", SET_FLEETING, "2", &births, &key, random.pick(&LIVES_MS)])
        }
    }
}

/// Describes the first key whose events differ.
fn compare_events(left: &Events, right: &Events, order: Order) -> Result<(), String> {
    if left == right {
        return Ok(());
    }
    for key in left.keys().chain(right.keys().filter(|key| !left.contains_key(*key))) {
        let [left, right] = [left, right].map(|events| {
            let mut names: Vec<&str> = events.get(key).map_or("", String::as_str).split_whitespace().collect();
            if order == Order::Any {
                names.sort_unstable();
            }
            names
        });
        if left != right {
            let same_count = left.iter().zip(&right).take_while(|(left, right)| left == right).count();
            let [left, right] = [left, right].map(|names| {
                let next: Vec<_> = names.iter().skip(same_count).take(SHOWN_EVENTS_MAX).collect();
                format!("{next:?} of {} events", names.len())
            });
            let database = key.0;
            let key = key.1.escape_ascii();
            return Err(format!(
                "after {same_count} equal events, {key} of database {database} has {left}, not {right}"
            ));
        }
    }
    Ok(())
}
