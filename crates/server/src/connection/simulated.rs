//! A connection without a socket, for the simulation: a pipeline's bytes in, its replies out.

use std::io::Read;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use bytes::BytesMut;
use kvorum_protocol::{Protocol, ReadLimits, Reply, RequestReader, Requests};

use crate::clients::Signal;
use crate::execute::{Pipeline, RequestBatch};
use crate::session::{Flow, KnownMasters, Output, Session};
use crate::shared::Shared;

pub struct SimulatedConnection {
    shared: Arc<Shared>,
    session: Session,
    batch: RequestBatch,
    /// A real socket is needed, because a pipeline may send its first replies while it works on the rest.
    socket: tokio::net::TcpStream,
    peer: TcpStream,
}

impl SimulatedConnection {
    /// Must be called on the node's runtime.
    pub fn open(shared: Arc<Shared>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("binds");
        let peer = TcpStream::connect(listener.local_addr().expect("bound")).expect("connects");
        let (socket, _) = listener.accept().expect("accepts");
        socket.set_nonblocking(true).expect("sockets can");
        socket.set_nodelay(true).expect("sockets can");
        // A linger of zero avoids TIME_WAIT: a simulation opens more connections than there are ports.
        for end in [socket2::SockRef::from(&socket), socket2::SockRef::from(&peer)] {
            end.set_linger(Some(std::time::Duration::ZERO)).expect("sockets can");
        }
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let client = shared.clients.register(address, address, 0, usize::MAX).expect("there is no limit");
        let mut session = Session::new(client, false);
        session.known_masters = KnownMasters::now(&shared.local);
        let socket = tokio::net::TcpStream::from_std(socket).expect("on a runtime");
        Self { shared, session, batch: RequestBatch::default(), socket, peer }
    }

    /// The replies to one pipeline of complete requests, or `None` if the connection would be closed.
    pub async fn pipeline(&mut self, bytes: &[u8]) -> Option<BytesMut> {
        let mut requests = Requests::default();
        let limits = ReadLimits { requests_max: 1024, ..ReadLimits::default() };
        RequestReader::new(limits).decode(bytes, &mut requests).expect("the simulation sends what it should");
        let (_, write_half) = self.socket.split();
        let client = self.session.client.clone();
        let mut output = Output::new(write_half, &self.shared.output_bytes, &client);
        let pipeline = Pipeline {
            shared: &self.shared,
            session: &mut self.session,
            output: &mut output,
            requests: &requests,
            bytes,
            batch: &mut self.batch,
        };
        if !matches!(pipeline.run().await, Ok(Flow::Continue)) {
            return None;
        }
        let mut replies = BytesMut::zeroed(output.written_bytes as usize);
        self.peer.read_exact(&mut replies).expect("the socket has taken them");
        output.unsent().for_each(|part| replies.extend_from_slice(part));
        Some(replies)
    }

    /// Waits for pushes, and returns them. `None` if the connection would be closed.
    pub async fn pushes(&mut self) -> Option<BytesMut> {
        let client = &self.session.client;
        while client.mailbox.is_empty() {
            if client.signal() == Signal::Kill {
                return None;
            }
            client.signalled().await;
        }
        let mut pushes = Reply::new(Protocol::Resp2);
        client.mailbox.take(&mut pushes, usize::MAX);
        Some(pushes.take())
    }
}
