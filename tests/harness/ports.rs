//! Ports that no other test takes.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

/// Distance between a node's client port and its peer and HTTP ports.
const PEER_OFFSET: u16 = 10_000;
pub const HTTP_OFFSET: u16 = 1_000;
const BLOCK_PORTS: u16 = 500;
pub const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// Tests run side by side: each takes the next ports, below the ephemeral range, and skips those in use. A port can be free only because its node
/// is stopped at the moment, so a run of all tests has ports enough to come by none twice.
pub fn free_ports(count: usize) -> Vec<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = block_of_ports();
    let mut ports = Vec::new();
    while ports.len() < count {
        let port = base + NEXT.fetch_add(1, Ordering::Relaxed) % BLOCK_PORTS;
        let free = [port, port + PEER_OFFSET, port + HTTP_OFFSET]
            .iter()
            .all(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
        if free {
            ports.push(port);
        }
    }
    ports
}

/// The first of this process's own client ports: a listener that it keeps says to other processes that they are taken. Client ports begin at 11, 13, 15,
/// 17 and 19 thousand, with the HTTP ports behind each and the peer ports from 21 thousand on.
fn block_of_ports() -> u16 {
    static BLOCK: OnceLock<(u16, TcpListener)> = OnceLock::new();
    let claim = || (0..10).find_map(|block| Some((block, TcpListener::bind(("127.0.0.1", 22_000 + block)).ok()?)));
    let (block, _claim) = BLOCK.get_or_init(|| claim().expect("fewer than ten runs of the tests side by side"));
    11_000 + block / 2 * 2_000 + block % 2 * BLOCK_PORTS
}
