//! Ports that no other test takes.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

/// Distance between a node's client port and its peer and HTTP ports.
const PEER_OFFSET: u16 = 10_000;
pub const HTTP_OFFSET: u16 = 1_000;
const BLOCK_PORTS: u16 = 500;
const HELD_PORTS_MAX: usize = 16;
pub const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// The ports of all running tests.
static TAKEN: Mutex<Vec<u16>> = Mutex::new(Vec::new());

thread_local! {
    static HELD: RefCell<Held> = const { RefCell::new(Held(Vec::new())) };
}

/// A test's latest ports. They stay its own until its thread ends, because a stopped node's port looks free.
struct Held(Vec<u16>);

impl Drop for Held {
    fn drop(&mut self) {
        TAKEN.lock().retain(|port| !self.0.contains(port));
    }
}

/// Client ports below the ephemeral range, whose peer and HTTP ports are free too. They ascend, because founders are
/// ranked by their addresses, and tests rely on the first node being the first founder.
pub fn free_ports(count: usize) -> Vec<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let mut taken = TAKEN.lock();
    let mut ports: Vec<u16> = (0..BLOCK_PORTS)
        .map(|_| block_of_ports() + NEXT.fetch_add(1, Ordering::Relaxed) % BLOCK_PORTS)
        .filter(|port| {
            !taken.contains(port) && [0, PEER_OFFSET, HTTP_OFFSET].iter().all(|offset| is_free(port + offset))
        })
        .take(count)
        .collect();
    assert_eq!(ports.len(), count, "too few ports are free");
    ports.sort_unstable();
    taken.extend(&ports);
    HELD.with_borrow_mut(|Held(held)| {
        held.extend(&ports);
        held.drain(..held.len().saturating_sub(HELD_PORTS_MAX)).for_each(|old| taken.retain(|port| *port != old));
    });
    ports
}

/// The probe does not listen. A child that another test is starting inherits it, and would keep the port for a moment.
fn is_free(port: u16) -> bool {
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    probe.set_reuse_address(true).and_then(|()| probe.bind(&SocketAddr::from((LOOPBACK, port)).into())).is_ok()
}

/// The first of this process's own client ports: a listener that it keeps says to other processes that they are taken. Client ports begin at 11, 13, 15,
/// 17 and 19 thousand, with the HTTP ports behind each and the peer ports from 21 thousand on.
fn block_of_ports() -> u16 {
    static BLOCK: OnceLock<(u16, TcpListener)> = OnceLock::new();
    let claim = || (0..10).find_map(|block| Some((block, TcpListener::bind(("127.0.0.1", 22_000 + block)).ok()?)));
    let (block, _claim) = BLOCK.get_or_init(|| claim().expect("fewer than ten runs of the tests side by side"));
    11_000 + block / 2 * 2_000 + block % 2 * BLOCK_PORTS
}
