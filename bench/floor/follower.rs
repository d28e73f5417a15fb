//! A follower: it syncs and applies the leader's entries, and sends one byte for each that is on its disk.

use std::io::{self, Write};
use std::net::TcpListener;

use crate::entry::{HEADER_BYTES, Table, entries};
use crate::log::Log;
use crate::socket::{Poller, Socket};

const LEADER: u64 = 0;
const LOG: u64 = 1;
const READ_BYTES: usize = 4 << 20;

pub fn run(mut log: Log, listener: &TcpListener) -> io::Result<()> {
    let mut leader = Socket::new(listener.accept()?.0)?;
    let poller = Poller::new()?;
    leader.input.reserve(READ_BYTES);
    poller.add(&leader.stream, LEADER)?;
    poller.add(&log.signal, LOG)?;
    let mut table = Table::default();
    let mut events = Vec::new();
    loop {
        let acknowledged_count = log.synced_count;
        poller.wait(&mut events, None)?;
        for event in &events {
            if event.data.u64() == LOG { log.take_back()? } else { leader.fill()? }
        }
        entries(&leader.input).for_each(|entry| log.append(entry));
        log.flush()?;
        leader.stream.write_all(&vec![0; (log.synced_count - acknowledged_count) as usize])?;
        let mut bytes = 0;
        for entry in entries(&leader.input) {
            table.apply(&entry[HEADER_BYTES..]);
            bytes += entry.len();
        }
        leader.input.drain(..bytes);
    }
}
