//! Clients that SET new keys as fast as they can, at every node and at the proxy, and judge the replies.
//!
//! Under `noeviction` a writer that gets `OOM` deletes some of its keys at random, so the cluster stays full and its
//! data keeps changing. Each acknowledged key must be there when it is deleted, or else at the end.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::harness::every_type;
use crate::harness::host::VIOLATION;
use crate::harness::random::Random;
use crate::harness::requests::{connect, exchange};
use crate::harness::{Connection, LIMIT, Node, Reply, encode, eventually};

pub const KEY_BYTES: usize = 12;
pub const VALUE_BYTES_MAX: usize = 100_000;
const WRITER_COUNT: usize = 8;
const PIPELINE_BYTES: usize = 400_000;
const PIPELINE_COUNT_MAX: usize = 250;
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    Cache,
    /// A cache that has the capacity for all keys, and so must keep them.
    RoomyCache,
    NoEviction,
}

pub struct Load {
    pub shared: Arc<Shared>,
    pub policy: Policy,
    idle: Vec<Writer>,
    running: Vec<JoinHandle<Writer>>,
}

#[derive(Default)]
pub struct Shared {
    /// Whether some keys expire, and requests of the other types go between the SETs.
    pub is_mixed: AtomicBool,
    /// Whether the writers read and overwrite their keys, instead of adding new ones.
    pub is_revisiting: AtomicBool,
    /// Counts the starts and ends of faults, so it is odd during a fault.
    pub fault_edges: AtomicU64,
    /// While an event waits for free memory, the writers only delete, and this much is left to delete.
    pub owed_bytes: Mutex<Option<usize>>,
    /// 0 ends the writers.
    value_bytes: AtomicUsize,
    /// Values are cut from these bytes, which do not compress.
    noise: Vec<u8>,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    /// Of the keys and values that were acknowledged.
    written_bytes: u64,
    step_set_count: u64,
    step_wait_max: Duration,
    calm_wait_max: Duration,
    fault_wait_max: Duration,
    errors: BTreeMap<String, u64>,
    violation: Option<String>,
}

struct Writer {
    shared: Arc<Shared>,
    policy: Policy,
    address: SocketAddr,
    connection: Option<Connection>,
    random: Random,
    last_number: usize,
    /// Unless keys may be evicted, those without an expiry that may exist.
    stored: Vec<Key>,
}

#[derive(Clone, Copy)]
struct Key {
    number: usize,
    value_bytes: usize,
    must_exist: bool,
}

impl Policy {
    pub fn name(self) -> &'static str {
        match self {
            Self::Cache | Self::RoomyCache => "allkeys-lru",
            Self::NoEviction => "noeviction",
        }
    }
}

impl Load {
    pub fn new(addresses: Vec<SocketAddr>, policy: Policy, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let noise = (0..2 * VALUE_BYTES_MAX).map(|_| random.next() as u8).collect();
        let shared = Arc::new(Shared { noise, ..Shared::default() });
        let writer = |(last_number, address)| {
            let random = Random::new(random.next());
            Writer {
                shared: shared.clone(),
                policy,
                address,
                connection: None,
                random,
                last_number,
                stored: Vec::new(),
            }
        };
        let idle = (0..WRITER_COUNT).zip(addresses.into_iter().cycle()).map(writer).collect();
        Self { shared, policy, idle, running: Vec::new() }
    }

    /// Sets the size of the values, and starts the writers unless they run.
    pub fn run(&mut self, value_bytes: usize) {
        self.shared.value_bytes.store(value_bytes, Relaxed);
        self.running.extend(self.idle.drain(..).map(|writer| std::thread::spawn(|| writer.run())));
    }

    /// Tells the writers to end. True once all have ended.
    pub fn try_stop(&mut self) -> bool {
        self.shared.value_bytes.store(0, Relaxed);
        if self.running.iter().all(JoinHandle::is_finished) {
            self.idle.extend(self.running.drain(..).map(|thread| thread.join().expect("a writer ends")));
        }
        self.running.is_empty()
    }

    pub fn written_bytes(&self) -> u64 {
        self.shared.tally.lock().written_bytes
    }

    pub fn check(&self) {
        if let Some(violation) = &self.shared.tally.lock().violation {
            panic!("{VIOLATION}{violation}");
        }
    }

    pub fn check_acknowledged(&self, node: &Node) {
        assert!(self.running.is_empty(), "the writers have ended");
        let keys: Vec<&Key> = self.idle.iter().flat_map(|writer| &writer.stored).filter(|key| key.must_exist).collect();
        let mut connection = connect(node);
        for keys in keys.chunks(PIPELINE_COUNT_MAX) {
            let requests: Vec<_> = keys.iter().map(|key| encode(&["GET", &key.name()])).collect();
            let mut replies = Vec::new();
            let are_read = || {
                replies = exchange(&mut connection, &requests);
                assert_eq!(replies.len(), keys.len(), "the connection stays open");
                !replies.iter().any(|reply| matches!(reply, Reply::Error(_)))
            };
            eventually(LIMIT, || "the keys are read".to_owned(), are_read);
            for (key, reply) in keys.iter().zip(replies) {
                let is_kept = matches!(&reply, Reply::Bulk(value) if value == key.value(&self.shared.noise));
                assert!(is_kept, "{VIOLATION}{} was acknowledged, and is now {:.20}", key.name(), reply.text());
            }
        }
    }

    /// The figures since the last call.
    pub fn take_step(&self) -> String {
        let mut tally = self.shared.tally.lock();
        let wait_ms = std::mem::take(&mut tally.step_wait_max).as_millis();
        format!("{} SETs, longest wait {wait_ms} ms", std::mem::take(&mut tally.step_set_count))
    }

    pub fn summary(&self) -> String {
        let Tally { calm_wait_max, fault_wait_max, errors, .. } = &*self.shared.tally.lock();
        format!("longest write wait: {calm_wait_max:.2?}, and {fault_wait_max:.2?} beside a fault\nerrors: {errors:?}")
    }
}

impl Drop for Load {
    /// After a failure a writer may wait for a reply. It ends when the nodes are killed.
    fn drop(&mut self) {
        self.shared.value_bytes.store(0, Relaxed);
    }
}

impl Writer {
    fn run(mut self) -> Self {
        while let value_bytes @ 1.. = self.shared.value_bytes.load(Relaxed) {
            let owed_bytes = self.shared.owed_bytes.lock().as_mut().map(std::mem::take);
            if self.connection.is_none() {
                std::thread::sleep(RETRY_PAUSE);
                self.connection = Connection::open_at(self.address).ok().inspect(|opened| opened.set_timeout(LIMIT));
            } else if let Some(bytes) = owed_bytes {
                self.delete_keys(bytes);
                std::thread::sleep(RETRY_PAUSE);
            } else if self.shared.is_revisiting.load(Relaxed) && !self.stored.is_empty() {
                self.revisit_keys();
                std::thread::sleep(RETRY_PAUSE);
            } else if self.shared.is_mixed.load(Relaxed) && self.random.below(4) == 0 {
                let requests = every_type::requests(self.random.below(every_type::TEMPLATES.len()), &mut self.random);
                self.send(&requests);
            } else {
                self.set_keys(value_bytes);
            }
        }
        self
    }

    fn set_keys(&mut self, value_bytes: usize) {
        let mut requests = Vec::new();
        let mut lasting = Vec::new();
        for index in 0..(PIPELINE_BYTES / value_bytes).min(PIPELINE_COUNT_MAX) {
            self.last_number += WRITER_COUNT;
            let key = Key { number: self.last_number, value_bytes, must_exist: false };
            let name = key.name();
            let life_ms = (1 + self.random.below(2000)).to_string();
            let mut words = vec![b"SET", name.as_bytes(), key.value(&self.shared.noise)];
            if self.shared.is_mixed.load(Relaxed) && self.random.below(8) == 0 {
                words.extend([b"PX", life_ms.as_bytes()]);
            } else if self.policy != Policy::Cache {
                lasting.push((index, key));
            }
            requests.push(encode(&words));
        }
        let edges = self.shared.fault_edges.load(Relaxed);
        let sent = Instant::now();
        let replies = self.send(&requests);
        let is_ok = |reply: &Reply| matches!(reply, Reply::Simple(_));
        let count = replies.iter().filter(|reply| is_ok(reply)).count() as u64;
        self.shared.note_sets(count, value_bytes, sent.elapsed(), edges);
        for (index, key) in lasting.into_iter().filter(|(index, _)| !replies.get(*index).is_some_and(is_oom)) {
            self.stored.push(Key { must_exist: replies.get(index).is_some_and(is_ok), ..key });
        }
        let refused_count = replies.iter().filter(|reply| is_oom(reply)).count();
        if refused_count > 0 {
            self.delete_keys(2 * refused_count * value_bytes);
        }
    }

    /// Half of the reads are for a fiftieth of the keys. The last key gets a value of another length.
    fn revisit_keys(&mut self) {
        let count = self.stored.len();
        let indexes = [count.div_ceil(50), count].repeat(8).into_iter().map(|count| self.random.below(count));
        let indexes: Vec<usize> = indexes.collect();
        let mut requests: Vec<_> = indexes.iter().map(|index| encode(&["GET", &self.stored[*index].name()])).collect();
        let last = indexes[indexes.len() - 1];
        let new = Key { value_bytes: self.stored[last].value_bytes - 1, ..self.stored[last] };
        requests.push(encode(&[b"SET", new.name().as_bytes(), new.value(&self.shared.noise)]));
        let edges = self.shared.fault_edges.load(Relaxed);
        let sent = Instant::now();
        let replies = self.send(&requests);
        for (key, reply) in indexes.iter().map(|index| self.stored[*index]).zip(&replies) {
            let is_right = matches!(reply, Reply::Bulk(value) if value == key.value(&self.shared.noise));
            if key.must_exist && !is_right && !matches!(reply, Reply::Error(_)) {
                self.report(&format!("{} was read as {:.20}", key.name(), reply.text()));
            }
        }
        let must_exist = matches!(replies.get(indexes.len()), Some(Reply::Simple(_)));
        self.shared.note_sets(must_exist.into(), new.value_bytes, sent.elapsed(), edges);
        self.stored[last] = Key { must_exist, ..new };
    }

    fn delete_keys(&mut self, bytes: usize) {
        let mut keys = Vec::new();
        let mut freed_bytes = 0;
        while freed_bytes < bytes && !self.stored.is_empty() {
            let key = self.stored.swap_remove(self.random.below(self.stored.len()));
            freed_bytes += key.value_bytes;
            keys.push(key);
        }
        let replies = self.send(&keys.iter().map(|key| encode(&["DEL", &key.name()])).collect::<Vec<_>>());
        for (index, key) in keys.into_iter().enumerate() {
            match replies.get(index) {
                Some(Reply::Integer(0)) if key.must_exist => self.report(&format!("{} was lost", key.name())),
                Some(Reply::Integer(_)) => (),
                Some(reply) if is_oom(reply) => self.report("a deletion got OOM"),
                _ => self.stored.push(Key { must_exist: false, ..key }),
            }
        }
    }

    /// A request without a reply has an unknown outcome.
    fn send(&mut self, requests: &[Vec<u8>]) -> Vec<Reply> {
        let replies = self.connection.as_mut().map(|connection| exchange(connection, requests)).unwrap_or_default();
        let count = |error: &str| *self.shared.tally.lock().errors.entry(format!("{error:.60}")).or_default() += 1;
        let mut is_serving = replies.len() == requests.len();
        if !is_serving {
            count("closed connection");
        }
        for (request, reply) in requests.iter().zip(&replies) {
            let Reply::Error(error) = reply else { continue };
            count(&error.replace(|letter: char| letter.is_ascii_digit(), ""));
            is_serving &= !error.starts_with("LOADING") && !error.starts_with("CLUSTERDOWN");
            if self.policy != Policy::NoEviction && is_oom(reply) {
                self.report(&format!("a cache answered {:.70} with {error}", request.escape_ascii().to_string()));
            }
        }
        if !is_serving {
            self.connection = None;
        }
        replies
    }

    fn report(&self, violation: &str) {
        self.shared.tally.lock().violation.get_or_insert_with(|| format!("at {}, {violation}", self.address));
    }
}

impl Shared {
    /// `edges` is `fault_edges` when the pipeline was sent.
    fn note_sets(&self, count: u64, value_bytes: usize, wait: Duration, edges: u64) {
        let tally = &mut *self.tally.lock();
        tally.written_bytes += count * (KEY_BYTES + value_bytes) as u64;
        tally.step_set_count += count;
        let was_calm = edges.is_multiple_of(2) && edges == self.fault_edges.load(Relaxed);
        let of_run = if was_calm { &mut tally.calm_wait_max } else { &mut tally.fault_wait_max };
        (*of_run, tally.step_wait_max) = (wait.max(*of_run), wait.max(tally.step_wait_max));
    }
}

impl Key {
    fn name(self) -> String {
        format!("{:0KEY_BYTES$}", self.number)
    }

    fn value(self, noise: &[u8]) -> &[u8] {
        &noise[self.number % VALUE_BYTES_MAX..][..self.value_bytes]
    }
}

/// Scripts and transactions put other words before the error.
pub fn is_oom(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.contains("OOM "))
}
