//! The leader: it packs the waiting SETs into an entry, and answers them when two of the three copies are synced.
//!
//! Like Kvorum, it waits a moment for the clients that it has just answered, and sends small entries to the second
//! follower late. Any other command is answered at once, so it must not be pipelined with a SET.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::TcpListener;
use std::time::{Duration, Instant};

use crate::entry::{self, HEADER_BYTES, Table, split_request};
use crate::log::Log;
use crate::socket::{Poller, Socket};

/// Tokens of the poller. The followers have 0 and 1, and the clients count on from `LISTENER`.
const LOG: u64 = 2;
const LISTENER: u64 = 3;
const FULL_BYTES: usize = 1 << 20;
/// Only full entries follow one that is in flight.
const IN_FLIGHT_MAX: usize = 4;
const CLIENT_WAIT_MAX: Duration = Duration::from_micros(300);
const LATE_WAIT_MAX: Duration = Duration::from_millis(5);
const LATE_BYTES_MAX: usize = 64 << 10;

struct Leader {
    log: Log,
    followers: [Socket; 2],
    state: State,
}

#[derive(Default)]
struct State {
    clients: foldhash::HashMap<u64, Socket>,
    table: Table,
    forming: Batch,
    in_flight: VecDeque<Batch>,
    spares: Vec<Batch>,
    acknowledged_counts: [u64; 2],
    committed_count: u64,
    set_count: usize,
    /// Until when the next entry waits, and for how many clients.
    awaited: Option<(Instant, usize)>,
    /// What the second follower has yet to get, and when.
    late: Vec<u8>,
    late_until: Option<Instant>,
}

#[derive(Default)]
struct Batch {
    entry: Vec<u8>,
    shares: Vec<Share>,
}

/// One client's SETs in an entry.
struct Share {
    token: u64,
    count: usize,
    end: usize,
}

pub fn run(log: Log, listener: &TcpListener, followers: [Socket; 2]) -> io::Result<()> {
    let poller = Poller::new()?;
    (0..).zip(&followers).try_for_each(|(token, follower)| poller.add(&follower.stream, token))?;
    poller.add(&log.signal, LOG)?;
    poller.add(listener, LISTENER)?;
    let mut leader = Leader { log, followers, state: State::default() };
    let mut events = Vec::new();
    let mut last_token = LISTENER;
    loop {
        let deadlines = leader.state.awaited.map(|(until, _)| until).into_iter().chain(leader.state.late_until);
        poller.wait(&mut events, deadlines.min())?;
        for event in &events {
            match event.data.u64() {
                LOG => leader.log.take_back()?,
                LISTENER => {
                    let client = Socket::new(listener.accept()?.0)?;
                    last_token += 1;
                    poller.add(&client.stream, last_token)?;
                    leader.state.clients.insert(last_token, client);
                }
                token @ 0..LOG => {
                    let follower = &mut leader.followers[token as usize];
                    follower.fill()?;
                    leader.state.acknowledged_counts[token as usize] += follower.input.drain(..).len() as u64;
                }
                token => {
                    if leader.state.read(token).is_err() {
                        leader.state.clients.remove(&token);
                    }
                }
            }
            if leader.state.forming.entry.len() >= FULL_BYTES {
                leader.propose()?;
            }
        }
        leader.commit()?;
        leader.propose()?;
    }
}

impl Leader {
    /// Sends and writes whatever is due.
    fn propose(&mut self) -> io::Result<()> {
        let Self { log, followers: [near, far], state } = self;
        let now = Instant::now();
        state.awaited.take_if(|(until, count)| now >= *until || state.forming.shares.len() >= *count);
        let is_due = match state.forming.entry.len() {
            0 => false,
            1..FULL_BYTES => state.in_flight.is_empty() && state.awaited.is_none(),
            _ => state.in_flight.len() < IN_FLIGHT_MAX,
        };
        let is_large = is_due && state.forming.entry.len() >= LATE_BYTES_MAX;
        if state.late_until.take_if(|until| is_large || now >= *until).is_some() {
            far.stream.write_all(state.late.drain(..).as_slice())?;
        }
        if is_due {
            let mut batch = std::mem::replace(&mut state.forming, state.spares.pop().unwrap_or_default());
            entry::seal(&mut batch.entry, batch.shares.iter().map(|share| share.count).sum());
            near.stream.write_all(&batch.entry)?;
            if is_large {
                far.stream.write_all(&batch.entry)?;
            } else {
                state.late.extend_from_slice(&batch.entry);
                state.late_until.get_or_insert(now + LATE_WAIT_MAX);
            }
            log.append(&batch.entry);
            state.in_flight.push_back(batch);
        }
        log.flush()
    }

    /// § An entry is answered only when the median of the three copies has it on disk.
    fn commit(&mut self) -> io::Result<()> {
        let mut counts = [self.log.synced_count, self.state.acknowledged_counts[0], self.state.acknowledged_counts[1]];
        counts.sort_unstable();
        while self.state.committed_count < counts[1] {
            let batch = self.state.in_flight.pop_front().expect("only proposed entries are synced");
            self.state.committed_count += 1;
            if entry::is_heavy(&batch.entry) {
                // The disks should not rest while this one is answered.
                self.propose()?;
                self.state.answer(batch);
            } else {
                let client_count = batch.shares.len() + self.state.forming.shares.len();
                self.state.answer(batch);
                self.state.awaited = Some((Instant::now() + CLIENT_WAIT_MAX, client_count - client_count / 8));
            }
        }
        Ok(())
    }
}

impl State {
    fn read(&mut self, token: u64) -> io::Result<()> {
        let client = self.clients.get_mut(&token).ok_or(io::ErrorKind::NotConnected)?;
        client.fill()?;
        let mut unread = &client.input[..];
        let mut count = 0;
        let Batch { entry, shares } = &mut self.forming;
        while let Some((word_count, [name, ..], rest)) = split_request(unread) {
            if word_count == 3 && name.eq_ignore_ascii_case(b"SET") {
                entry.resize(entry.len().max(HEADER_BYTES), 0);
                entry.extend_from_slice(&unread[..unread.len() - rest.len()]);
                count += 1;
            } else {
                // A client that has gone is removed at its next read.
                let _ = client.stream.write_all(other_reply(name, self.set_count).as_bytes());
            }
            unread = rest;
        }
        shares.extend((count > 0).then_some(Share { token, count, end: entry.len() }));
        let bytes = client.input.len() - unread.len();
        client.input.drain(..bytes);
        Ok(())
    }

    fn answer(&mut self, mut batch: Batch) {
        let mut start = HEADER_BYTES;
        for Share { token, count, end } in batch.shares.drain(..) {
            self.table.apply(&batch.entry[std::mem::replace(&mut start, end)..end]);
            self.set_count += count;
            let _ = self.clients.get_mut(&token).map(|client| client.stream.write_all(&b"+OK\r\n".repeat(count)));
        }
        batch.entry.clear();
        self.spares.push(batch);
    }
}

/// What the load generator and the comparison ask before and after a run.
fn other_reply(name: &[u8], set_count: usize) -> String {
    match &name.to_ascii_uppercase()[..] {
        b"CLUSTER" => "-ERR This instance has cluster support disabled\r\n".to_owned(),
        b"INFO" => {
            let text = format!("role:master\r\ncmdstat_set:calls={set_count}\r\n");
            format!("${}\r\n{text}\r\n", text.len())
        }
        _ => "-ERR the floor serves only SET without options\r\n".to_owned(),
    }
}
