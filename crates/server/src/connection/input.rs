//! The reading side of a connection, which goes on reading while the connection is paused. Hot path.
//!
//! § Many clients send a whole pipeline before they read its first reply. If the node stopped reading whenever it waits
//! for such a client to read, each side would wait for the other.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use crate::clients::{Account, Activity, Buffer};
use crate::local_node::LocalNode;
use crate::session::ReadHalf;

/// The most that is read ahead, unless the client's own limits are lower.
const AHEAD_BYTES_MAX: usize = 512 << 20;
const READ_BYTES: usize = 64 << 10;

pub(super) struct Input<'a> {
    socket: ReadHalf<'a>,
    /// Bytes that were read ahead. They come before the socket's. They are kept in pieces, because a single buffer
    /// would be copied as it grew.
    ahead: VecDeque<BytesMut>,
    ahead_bytes: usize,
    account: &'a Account,
}

impl<'a> Input<'a> {
    pub fn new(socket: ReadHalf<'a>, account: &'a Account) -> Self {
        Self { socket, ahead: VecDeque::new(), ahead_bytes: 0, account }
    }

    /// How much may be read without a reservation.
    pub fn unreserved_bytes_max(&self) -> usize {
        self.account.budget().pool.unreserved_bytes_max()
    }

    pub fn is_ahead(&self) -> bool {
        !self.ahead.is_empty()
    }

    /// True if bytes have arrived that the connection has not taken yet.
    pub fn has_unread(&self) -> bool {
        self.is_ahead() || self.socket.has_unread()
    }

    pub fn unread_bytes(&self) -> usize {
        self.ahead_bytes + self.socket.socket_bytes()
    }

    /// Cancel-safe.
    pub async fn readable(&self) -> io::Result<()> {
        if self.is_ahead() { Ok(()) } else { self.socket.readable().await }
    }

    /// Reads ahead once the connection is paused, and never ends. Cancel-safe.
    ///
    /// The pause does not wake this future, so it must be polled after the future that pauses, in the same task.
    pub async fn read_ahead(&mut self, local: &LocalNode) -> std::convert::Infallible {
        let account = self.account;
        std::future::poll_fn(|_| if account.is(Activity::Paused) { Poll::Ready(()) } else { Poll::Pending }).await;
        // An error or the end of the stream shows again at the next ordinary read or write.
        let _ = Box::pin(self.fill_ahead(local)).await;
        std::future::pending().await
    }

    async fn fill_ahead(&mut self, local: &LocalNode) -> io::Result<()> {
        let bytes_max = {
            let tunables = local.parameters.tunables();
            AHEAD_BYTES_MAX.min(tunables.client_query_buffer_limit).min(tunables.client_output_limit)
        };
        while self.ahead_bytes < bytes_max {
            self.socket.readable().await?;
            if self.ahead_bytes > READ_BYTES && self.socket.has_unread() {
                self.account.wait_to_read_ahead().await;
            }
            let mut bytes = Vec::with_capacity(READ_BYTES);
            if self.socket.read_buf(&mut bytes).await? == 0 {
                break;
            }
            // A client that is still sending a long pipeline cannot read yet, so its sending counts as progress. A
            // trickle of small requests does not count.
            if bytes.len() >= READ_BYTES / 8 {
                self.account.note_progress(bytes.len() as u64);
            }
            match self.ahead.back_mut().filter(|last| last.len() + bytes.len() <= READ_BYTES) {
                Some(last) => last.extend_from_slice(&bytes),
                None => self.ahead.push_back(BytesMut::from(&bytes[..])),
            }
            self.ahead_bytes += bytes.len();
            self.account.set(Buffer::ReadAhead, self.ahead_bytes);
            self.account.has_backlog.store(true, Ordering::Relaxed);
            // Yielding also makes the task poll the paused future again, which checks `has_backlog`.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    #[cold]
    fn take_ahead(&mut self, buffer: &mut ReadBuf<'_>) {
        let Some(first) = self.ahead.front_mut() else { return };
        let count = first.len().min(buffer.remaining());
        buffer.put_slice(&first[..count]);
        first.advance(count);
        self.ahead.pop_front_if(|first| first.is_empty());
        self.ahead_bytes -= count;
        self.account.set(Buffer::ReadAhead, self.ahead_bytes);
    }
}

impl AsyncRead for Input<'_> {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_ahead() {
            self.take_ahead(buffer);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}
