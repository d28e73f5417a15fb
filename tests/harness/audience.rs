//! Hundreds of connections that read all their pushes, on one thread.
//!
//! They do not parse the pushes. A test puts one [`MARK`] into each message or key, and they count those.

use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use super::{Connection, LIMIT, holds_within};

pub const MARK: char = '~';
const READ_BYTES: usize = 64 << 10;
const IDLE_PAUSE: Duration = Duration::from_millis(5);

/// The thread ends when this is dropped.
pub struct Audience(Arc<[Member]>);

struct Member {
    stream: TcpStream,
    node: SocketAddr,
    mark_count: AtomicUsize,
    is_closed: AtomicBool,
}

impl Audience {
    pub fn start(connections: impl IntoIterator<Item = Connection>) -> Self {
        let new_member = |connection: Connection| {
            let stream = connection.into_stream();
            stream.set_nonblocking(true).expect("an open socket");
            let node = stream.peer_addr().expect("an open socket");
            Member { stream, node, mark_count: 0.into(), is_closed: false.into() }
        };
        let members: Arc<[Member]> = connections.into_iter().map(new_member).collect();
        let shared = Arc::downgrade(&members);
        std::thread::spawn(move || {
            let mut buffer = vec![0; READ_BYTES];
            while let Some(members) = shared.upgrade() {
                if members.iter().map(|member| member.read(&mut buffer)).sum::<usize>() == 0 {
                    std::thread::sleep(IDLE_PAUSE);
                }
            }
        });
        Self(members)
    }

    /// Waits until each open connection has heard `mark_count` marks. Returns how many have heard fewer.
    pub fn count_lacking(&self, mark_count: usize) -> usize {
        let lacks = |member: &&Member| !member.is_closed.load(SeqCst) && member.mark_count.load(SeqCst) < mark_count;
        holds_within(LIMIT, || !self.0.iter().any(|member| lacks(&member)));
        self.0.iter().filter(lacks).count()
    }

    /// The node of each connection that has been closed.
    pub fn closed_by(&self) -> Vec<SocketAddr> {
        self.0.iter().filter(|member| member.is_closed.load(SeqCst)).map(|member| member.node).collect()
    }
}

impl Member {
    /// Returns how many bytes had arrived.
    fn read(&self, buffer: &mut [u8]) -> usize {
        match (&self.stream).read(buffer) {
            Ok(count @ 1..) => {
                self.mark_count.fetch_add(memchr::memchr_iter(MARK as u8, &buffer[..count]).count(), SeqCst);
                count
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => 0,
            Ok(_) | Err(_) => {
                self.is_closed.store(true, SeqCst);
                0
            }
        }
    }
}
