//! Opens listening sockets. Every port of a node is opened here, so that `--bind` means the same for all of them.

use std::io;
use std::net::{SocketAddr, TcpListener};

use socket2::{Domain, SockRef, Socket, Type};

use super::linux::limit_unsent_bytes;

/// A non-blocking listener. An IPv6 listener accepts IPv6 only, so that `0.0.0.0` and `::` can be bound side by side.
pub fn listen(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = bind(address)?;
    socket.listen(backlog)?;
    Ok(socket.into())
}

/// Whether [`listen`] would succeed. This does not listen, since a client that connected meanwhile would be reset.
pub fn check_listen(address: SocketAddr) -> io::Result<()> {
    bind(address).map(drop)
}

/// Bounds what the kernel holds of unread and of unsent bytes, for each connection that arrives from now on. The bytes
/// in flight stay unbounded, so that a standby or a backup far away keeps its throughput.
///
/// § This is set on the listener. A connection whose buffer shrinks after its handshake drops what it has already
/// allowed its client to send, and stalls for about a second.
pub fn bound_buffers(listener: &TcpListener, bytes: u32) -> io::Result<()> {
    let socket = SockRef::from(listener);
    socket.set_recv_buffer_size(bytes as usize)?;
    limit_unsent_bytes(&socket, bytes)
}

fn bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}
