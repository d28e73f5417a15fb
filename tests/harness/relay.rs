//! A TCP relay on loopback, as the network between two regions: it delays bytes, and can be cut or redirected.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::ports::LOOPBACK;
use super::{Cluster, Node};

const FAR_ROUND_TRIP: Duration = Duration::from_millis(200);
const CHUNK_BYTES_MAX: usize = 64 << 10;
const CHUNK_COUNT_MAX: usize = 256;

/// Dropping a relay closes its sockets, which ends its threads.
pub struct Relay {
    pub address: SocketAddr,
    route: Arc<Mutex<Route>>,
}

#[derive(Default)]
struct Route {
    /// `None` while the relay is cut.
    target: Option<SocketAddr>,
    sockets: Vec<Arc<TcpStream>>,
}

impl Relay {
    pub fn start(node: &Node, round_trip: Duration) -> Self {
        let relay = Self::cut_at(TcpListener::bind((LOOPBACK, 0)).expect("a free port"), round_trip);
        relay.lead_to(node);
        relay
    }

    /// A relay at the address of `listener`, which is cut until [`Self::lead_to`].
    pub fn cut_at(listener: TcpListener, round_trip: Duration) -> Self {
        let relay = Self { address: listener.local_addr().expect("it is bound"), route: Arc::default() };
        let route = Arc::downgrade(&relay.route);
        std::thread::spawn(move || {
            while let (Ok((caller, _)), Some(route)) = (listener.accept(), route.upgrade()) {
                // The caller sees a failure as a closed connection.
                let _ = route.lock().connect(caller, round_trip / 2);
            }
        });
        relay
    }

    /// Closes all connections, and each new one until [`Self::lead_to`].
    pub fn cut(&self) {
        *self.route.lock() = Route::default();
    }

    /// Closes all connections, and passes new ones to `node`.
    pub fn lead_to(&self, node: &Node) {
        self.lead_to_address(node.address());
    }

    /// Like [`Self::lead_to`], for another port than the client port.
    pub fn lead_to_address(&self, target: SocketAddr) {
        *self.route.lock() = Route { target: Some(target), sockets: Vec::new() };
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.route = Arc::default();
        // Wakes the listener, which finds its route gone.
        let _ = TcpStream::connect(self.address);
    }
}

impl Route {
    fn connect(&mut self, caller: TcpStream, delay: Duration) -> io::Result<()> {
        let Some(target) = self.target else { return Ok(()) };
        let caller = Arc::new(caller);
        let callee = Arc::new(TcpStream::connect(target)?);
        self.sockets.retain(|socket| Arc::strong_count(socket) > 1);
        for (from, to) in [(caller.clone(), callee.clone()), (callee, caller)] {
            to.set_nodelay(true)?;
            self.sockets.push(to.clone());
            std::thread::spawn(move || carry(&from, &to, delay));
        }
        Ok(())
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        for socket in &self.sockets {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

/// Reads ahead while earlier bytes wait, so that the delay does not limit the throughput.
fn carry(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) {
    let (sender, chunks) = sync_channel::<(Instant, Vec<u8>)>(CHUNK_COUNT_MAX);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES_MAX];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                sender.send((Instant::now(), buffer[..count].to_vec())).expect("every chunk is taken");
            }
        });
        for (read_at, chunk) in chunks {
            std::thread::sleep(delay.saturating_sub(read_at.elapsed()));
            // If `to` is closed, the other direction ends both sockets.
            let _ = to.write_all(&chunk);
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Three nodes in plain mode, with [`FAR_ROUND_TRIP`] between their peer ports. The relays must outlive the nodes.
pub fn start_apart(flags: &[&str]) -> (Vec<Relay>, Cluster) {
    let mut cluster = Cluster::prepare(3, &[&["--cluster-enabled", "no"], flags].concat());
    let put_behind_relay = |node: &mut Node| {
        let relay = Relay::cut_at(TcpListener::bind((node.host, 0)).expect("a free port"), FAR_ROUND_TRIP);
        relay.lead_to_address((node.host, node.port + 10_000).into());
        node.flags.extend(["--announce-peer-port".to_owned(), relay.address.port().to_string()]);
        node.start();
        relay
    };
    (cluster.nodes.iter_mut().map(put_behind_relay).collect(), cluster)
}
