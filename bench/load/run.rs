//! The loop: requests out when they are due, replies in, latencies counted.
//!
//! Hot path. It runs on one thread, and may share its cores with the servers.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::fd::OwnedFd;

use crate::cluster::{Keys, owners};
use crate::connection::{Command, Connection, Outcome, Waiting};
use crate::histogram::Histogram;
use crate::options::Options;
use crate::request::{Encoder, encode};

/// Requests of an open loop that may be without a reply. Beyond this, the servers do not keep up.
const OUTSTANDING_MAX: usize = 500_000;
/// After the last request, how long its reply may take.
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// Between two questions who serves what, while replies say MOVED.
const RELOAD_PAUSE: Duration = Duration::from_millis(50);
/// Sockets that one wait reports.
const EVENTS_MAX: usize = 256;
const READ_BYTES: usize = 1 << 18;
/// Nanoseconds of one wait for sockets; then clocks are looked at.
const WAIT_MAX: u64 = 100_000_000;

/// One node's keys, and how many of them a fill has set.
#[derive(Default)]
struct Node {
    address: String,
    keys: Vec<u32>,
    filled: usize,
    /// The connections to it, and which of them has the next request of an open loop.
    connections: Vec<usize>,
    turn: usize,
}

pub struct Run {
    options: Options,
    keys: Keys,
    epoll: OwnedFd,
    nodes: Vec<Node>,
    connections: Vec<Connection>,
    encoder: Encoder,
    /// The command of `--after-pipeline`, encoded.
    after_pipeline: Vec<u8>,
    random: Random,
    start: Instant,
    counts: Counts,
    /// What reads go into.
    buffer: Vec<u8>,
    events: Vec<Event>,
    /// The connections that the latest wait has read from.
    answered: VecDeque<usize>,
    moved_seen: u64,
    reloaded: Option<Instant>,
}

#[derive(Default)]
struct Counts {
    sets: Histogram,
    gets: Histogram,
    /// Open loop: how long after they were due requests were sent. It is the generator's own share of the latency.
    late: Histogram,
    /// Replies within the time of the run.
    in_time: u64,
    missing: u64,
    moved: u64,
    failed: u64,
    failure: String,
}

/// xorshift64*.
struct Random(u64);

impl Random {
    fn draw(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 16
    }
}

impl Node {
    /// Without `--fill`, this is the count of all the node's keys.
    fn unfilled_count(&self) -> usize {
        self.keys.len().saturating_sub(self.filled)
    }

    fn draw_key(&self, options: &Options, random: &mut Random) -> u32 {
        let is_hot = options.hot_keys < self.keys.len() && !random.draw().is_multiple_of(20);
        let count = if is_hot { options.hot_keys } else { self.keys.len() };
        let index = (random.draw() % count as u64) as usize;
        // A draw among all keys needs no look-up, which would miss the processor's cache among millions of keys.
        if count == options.keys as usize { options.first_key + index as u32 } else { self.keys[index] }
    }
}

impl Run {
    pub fn new(options: Options) -> io::Result<Run> {
        let mut run = Run {
            encoder: Encoder::new(&options),
            after_pipeline: encode(&options.after_pipeline),
            keys: Keys::default(),
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            nodes: Vec::new(),
            connections: Vec::new(),
            random: Random(0x9e37_79b9_7f4a_7c15 ^ options.seed),
            start: Instant::now(),
            counts: Counts::default(),
            buffer: vec![0; READ_BYTES],
            events: Vec::with_capacity(EVENTS_MAX),
            answered: VecDeque::new(),
            moved_seen: 0,
            reloaded: None,
            options,
        };
        run.load(&format!("{}:{}", run.options.host, run.options.port))?;
        for index in 0..run.options.clients.max(run.nodes.len()) {
            run.connect(index % run.nodes.len())?;
        }
        Ok(run)
    }

    /// Asks this node who serves what. A node that is new here has no connection yet.
    fn load(&mut self, address: &str) -> io::Result<()> {
        let owners = owners(address, &self.options, &self.keys)?;
        self.nodes.iter_mut().for_each(|node| node.keys.clear());
        for (address, keys) in owners {
            match self.nodes.iter_mut().find(|node| node.address == address) {
                Some(node) => node.keys = keys,
                None => self.nodes.push(Node { address, keys, ..Node::default() }),
            }
        }
        Ok(())
    }

    fn connect(&mut self, node: usize) -> io::Result<()> {
        let index = self.connections.len();
        let connection = Connection::open(&self.nodes[node].address, node)?;
        epoll::add(&self.epoll, &connection.stream, EventData::new_u64(index as u64), EventFlags::IN)?;
        self.nodes[node].connections.push(index);
        self.connections.push(connection);
        Ok(())
    }

    /// Does it, and gives its figures as JSON.
    ///
    /// # Errors
    /// A connection broke, a fill was told an error, or replies stayed out.
    pub fn go(mut self) -> io::Result<String> {
        self.start = Instant::now();
        if self.options.rate > 0.0 {
            self.open_loop()?
        } else {
            self.closed_loop()?
        }
        if self.options.is_fill && self.counts.failed + self.counts.moved > 0 {
            return Err(io::Error::other(format!("not every key was set: {}", self.counts.failure)));
        }
        Ok(self.report())
    }

    fn closed_loop(&mut self) -> io::Result<()> {
        (0..self.connections.len()).try_for_each(|index| self.send_batch(index))?;
        while self.is_sending() || self.is_waited_for() {
            self.wait(WAIT_MAX)?;
            while let Some(index) = self.answered.pop_front() {
                if self.connections[index].waiting.is_empty() {
                    self.send_batch(index)?;
                }
            }
            self.check_drain()?;
        }
        Ok(())
    }

    /// Requests are due at equal distances. One that cannot be sent in time keeps the time that it was due at.
    fn open_loop(&mut self) -> io::Result<()> {
        let interval = 1e9 / self.options.rate;
        let count = if self.options.is_fill {
            u64::from(self.options.keys)
        } else {
            (self.options.duration.as_secs_f64() * self.options.rate) as u64
        };
        let mut touched = Vec::new();
        let mut sent = 0u64;
        let mut outstanding = 0;
        while sent < count || outstanding > 0 {
            let now = self.elapsed();
            while sent < count && sent as f64 * interval <= now as f64 {
                let due = (sent as f64 * interval) as u64;
                self.counts.late.add(now - due);
                touched.push(self.queue_due(due));
                sent += 1;
            }
            touched.sort_unstable();
            touched.dedup();
            touched.drain(..).try_for_each(|index| self.flush(index))?;
            let next = if sent < count { (sent as f64 * interval) as u64 } else { u64::MAX };
            self.wait(next.saturating_sub(self.elapsed()))?;
            outstanding = self.connections.iter().map(|connection| connection.waiting.len()).sum();
            if outstanding > OUTSTANDING_MAX {
                return Err(io::Error::other(format!("{outstanding} requests without a reply: the rate is too high")));
            }
            self.check_drain()?;
        }
        Ok(())
    }

    fn elapsed(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn is_sending(&self) -> bool {
        if self.options.is_fill {
            return self.nodes.iter().any(|node| node.filled < node.keys.len());
        }
        self.start.elapsed() < self.options.duration
    }

    fn is_waited_for(&self) -> bool {
        self.connections.iter().any(|connection| !connection.waiting.is_empty())
    }

    fn check_drain(&self) -> io::Result<()> {
        if !self.options.is_fill && self.start.elapsed() > self.options.duration + DRAIN_MAX {
            return Err(io::Error::other(format!("requests without a reply {DRAIN_MAX:?} after the last was sent")));
        }
        Ok(())
    }

    fn send_batch(&mut self, index: usize) -> io::Result<()> {
        if self.options.is_fill || self.start.elapsed() < self.options.duration {
            let since = self.elapsed();
            for _ in 0..self.options.pipeline {
                self.queue(index, since);
            }
            let connection = &mut self.connections[index];
            if !self.options.after_pipeline.is_empty() && !connection.waiting.is_empty() {
                connection.out.extend_from_slice(&self.after_pipeline);
                connection.waiting.push_back(Waiting { command: Command::Other, since });
            }
        }
        self.flush(index)
    }

    /// Queues one request for whichever node has its key, on an idle connection, as a pool of clients would, or behind
    /// others if none is idle. Gives the connection.
    fn queue_due(&mut self, due: u64) -> usize {
        let all: usize = self.nodes.iter().map(Node::unfilled_count).sum();
        let mut at = (self.random.draw() % all as u64) as usize;
        let found = self.nodes.iter_mut().find(|node| {
            let is_there = at < node.unfilled_count();
            at = at.saturating_sub(node.unfilled_count());
            is_there
        });
        let node = found.expect("the number is below the count of all keys");
        node.turn += 1;
        let mut order =
            (0..node.connections.len()).map(|step| node.connections[(node.turn + step) % node.connections.len()]);
        let idle = order.clone().find(|index| self.connections[*index].waiting.is_empty());
        let index = idle.or_else(|| order.next()).expect("each node has a connection");
        self.queue(index, due);
        index
    }

    fn queue(&mut self, index: usize, since: u64) {
        let Run { options, encoder, random, .. } = self;
        let connection = &mut self.connections[index];
        let node = &mut self.nodes[connection.node];
        if node.unfilled_count() == 0 {
            return;
        }
        let out = &mut connection.out;
        let command = if options.is_fill {
            encoder.append_set(out, node.keys[node.filled]);
            node.filled += 1;
            Command::Set
        } else if let Some(number) = connection.missed.pop_front() {
            encoder.append_set(out, number);
            Command::Set
        } else if random.draw() % (options.sets + options.gets) < options.sets {
            encoder.append_set(out, node.draw_key(options, random));
            Command::Set
        } else if let Some(count) = options.mget_keys {
            encoder.append_read(out, (0..count.get()).map(|_| node.draw_key(options, random)));
            Command::Mget
        } else {
            let number = node.draw_key(options, random);
            if options.is_memcached {
                encoder.append_memcached_get(out, number);
            } else {
                encoder.append_read(out, [number]);
            }
            Command::Get(number)
        };
        connection.waiting.push_back(Waiting { command, since });
    }

    /// Writes, and hears of the socket when it can take more if it did not take all.
    fn flush(&mut self, index: usize) -> io::Result<()> {
        if !self.connections[index].flush()? {
            let both = EventFlags::IN | EventFlags::OUT;
            epoll::modify(&self.epoll, &self.connections[index].stream, EventData::new_u64(index as u64), both)?;
        }
        Ok(())
    }

    /// Waits for sockets, at most so many nanoseconds, reads, and lists those connections in `answered`.
    fn wait(&mut self, nanoseconds_max: u64) -> io::Result<()> {
        let limit = nanoseconds_max.min(WAIT_MAX);
        let limit = Timespec { tv_sec: 0, tv_nsec: limit as i64 };
        let mut events = std::mem::take(&mut self.events);
        match epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut events), Some(&limit)) {
            // Who pauses a process and lets it go on interrupts its wait.
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        self.answered.clear();
        for event in events.drain(..) {
            let index = event.data.u64() as usize;
            let flags = event.flags;
            if flags.contains(EventFlags::OUT) && self.connections[index].flush()? {
                let stream = &self.connections[index].stream;
                epoll::modify(&self.epoll, stream, EventData::new_u64(index as u64), EventFlags::IN)?;
            }
            if flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR) {
                self.receive(index, &mut buffer)?;
                self.answered.push_back(index);
            }
        }
        self.buffer = buffer;
        self.events = events;
        self.reload_after_moved()
    }

    fn receive(&mut self, index: usize, buffer: &mut [u8]) -> io::Result<()> {
        let now = self.elapsed();
        let is_in_time = self.start.elapsed() <= self.options.duration;
        let counts = &mut self.counts;
        let connection = &mut self.connections[index];
        let mut missed = std::mem::take(&mut connection.missed);
        let received = connection.receive(buffer, |request, outcome| {
            match outcome {
                Outcome::Done if request.command == Command::Other => return,
                Outcome::Done => {}
                Outcome::Missing => {
                    counts.missing += 1;
                    if self.options.fills_misses
                        && let Command::Get(number) = request.command
                    {
                        missed.push_back(number);
                    }
                }
                Outcome::Moved => return counts.moved += 1,
                Outcome::Failed(text) => {
                    counts.failed += 1;
                    counts.failure = text;
                    return;
                }
            }
            counts.in_time += u64::from(is_in_time);
            let latencies = if request.command == Command::Set { &mut counts.sets } else { &mut counts.gets };
            latencies.add(now.saturating_sub(request.since));
        });
        connection.missed = missed;
        match received {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => self.part(index, error),
            received => received,
        }
    }

    /// A node that has left its cluster closes its connections; any other should not.
    fn part(&mut self, index: usize, closed: io::Error) -> io::Result<()> {
        let node = self.connections[index].node;
        if !self.nodes[node].keys.is_empty() {
            self.reload()?;
        }
        let connection = &self.connections[index];
        if !self.nodes[node].keys.is_empty() || !connection.waiting.is_empty() {
            return Err(closed);
        }
        epoll::delete(&self.epoll, &connection.stream)?;
        self.nodes[node].connections.retain(|one| *one != index);
        Ok(())
    }

    fn reload_after_moved(&mut self) -> io::Result<()> {
        if self.counts.moved == self.moved_seen || self.reloaded.is_some_and(|at| at.elapsed() < RELOAD_PAUSE) {
            return Ok(());
        }
        self.reload()
    }

    /// A node that is new gets as many connections as each had at the start. In a closed loop those that had nothing
    /// to ask for begin.
    fn reload(&mut self) -> io::Result<()> {
        self.moved_seen = self.counts.moved;
        self.reloaded = Some(Instant::now());
        let known = self.nodes.iter().filter(|node| !node.keys.is_empty()).map(|node| node.address.clone());
        // One of them may have left.
        let loaded = known.collect::<Vec<_>>().iter().fold(None, |loaded, address| match loaded {
            Some(Ok(())) => loaded,
            _ => Some(self.load(address)),
        });
        loaded.unwrap_or_else(|| Err(io::Error::other("none of the nodes serves any key now")))?;
        let serving = self.nodes.iter().filter(|node| !node.keys.is_empty()).count();
        for node in 0..self.nodes.len() {
            while !self.nodes[node].keys.is_empty()
                && self.nodes[node].connections.len() < self.options.clients / serving
            {
                self.connect(node)?;
            }
        }
        if self.options.rate == 0.0 {
            let idle = |index: &usize| self.connections[*index].waiting.is_empty();
            (0..self.connections.len())
                .filter(idle)
                .collect::<Vec<_>>()
                .into_iter()
                .try_for_each(|index| self.send_batch(index))?;
        }
        Ok(())
    }

    fn report(&self) -> String {
        let Counts { sets, gets, late, in_time, missing, moved, failed, failure } = &self.counts;
        let missing = missing + self.connections.iter().map(Connection::null_element_count).sum::<u64>();
        let seconds = if self.options.is_fill { self.start.elapsed() } else { self.options.duration }.as_secs_f64();
        let replies = if self.options.is_fill { sets.total() } else { *in_time };
        let mut all = Histogram::default();
        [sets, gets].into_iter().for_each(|histogram| all.merge(histogram));
        format!(
            "{{\"seconds\":{seconds:.3},\"requests\":{},\"rps\":{:.1},\"missing\":{missing},\"moved\":{moved},\
             \"failed\":{failed},\"failure\":{:?},\"all\":{},\"set\":{},\"get\":{},\"late\":{}}}",
            all.total(),
            replies as f64 / seconds,
            failure.replace(|letter: char| !letter.is_ascii_graphic(), " "),
            all.json(),
            sets.json(),
            gets.json(),
            late.json()
        )
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Write};
    use std::net::TcpListener;

    use super::*;
    use crate::cluster::{Value, read_value};

    /// Runs one client against a server whose GETs all miss, and returns each request's command and key.
    fn requests_of(flags: &str) -> Vec<String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let flags = format!("--host 127.0.0.1 --port {} --clients 1 {flags}", listener.local_addr().unwrap().port());
        let server = std::thread::spawn(move || {
            let mut requests = Vec::new();
            // The first connection asks for the key slots, and the second carries the load.
            for stream in listener.incoming().take(2) {
                let mut stream = BufReader::new(stream.unwrap());
                while let Ok(Value::List(words)) = read_value(&mut stream) {
                    let [Value::Text(name), Value::Text(key), ..] = &words[..] else { panic!("no key") };
                    let reply = match name.as_str() {
                        "CLUSTER" => "-ERR cluster support disabled\r\n",
                        "GET" => "$-1\r\n",
                        _ => "+OK\r\n",
                    };
                    stream.get_mut().write_all(reply.as_bytes()).unwrap();
                    requests.push(format!("{name} {key}"));
                }
            }
            requests.split_off(1)
        });
        let options = Options::parse(flags.split(' ').map(str::to_owned)).unwrap();
        if options.is_fill {
            Run::new(options).unwrap().go().unwrap();
        } else {
            // Two requests, however long they take.
            let mut run = Run::new(options).unwrap();
            for _ in 0..2 {
                run.send_batch(0).unwrap();
                while run.is_waited_for() {
                    run.wait(WAIT_MAX).unwrap();
                }
            }
        }
        server.join().unwrap()
    }

    #[test]
    fn a_miss_is_followed_by_a_set_of_its_key() {
        let requests = requests_of("--sets 0 --gets 1 --fill-misses yes --seconds 600");
        assert!(requests[0].starts_with("GET"));
        assert_eq!(requests[1], requests[0].replace("GET", "SET"));
    }

    #[test]
    fn a_fill_at_a_rate_sets_each_key_once() {
        let requests = requests_of("--fill yes --rate 10000 --first-key 8 --keys 2");
        assert_eq!(requests, ["SET key:000000000008", "SET key:000000000009"]);
    }
}
