//! What a connection has to send, and how much of it may wait. Hot path.
//!
//! Most replies leave with one `try_write` right after their pipeline. What the socket does not take waits here while
//! the connection goes on reading, since a client may well send its whole pipeline before it reads the first reply.
//! Beyond the limits the connection runs nothing further until the client reads.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use bytes::{Bytes, BytesMut};
use kvorum_protocol::{Protocol, Reply};
use tokio::io::Interest;

use crate::clients::{
    Account, Activity, Buffer, Client, Mailbox, Pause, ReplyLimits, SOCKET_BYTES, UNRESERVED_BYTES_MAX,
};
use crate::session::reply_locations::Rest;
use crate::session::stream::WriteHalf;

/// Reply bytes that may wait on a node without `maxmemory-clients`, all connections together.
const NODE_BYTES_MAX: usize = 1 << 30;
/// The reply bytes that may wait for each connection, even on a node that is at its limit.
const ASSURED_BYTES: usize = 64 << 10;
/// A reply up to this size is never refused for lack of memory.
const SMALL_BYTES: usize = 1 << 20;
/// How many bytes of a batch's replies are assembled before they are sent.
const PART_BYTES: usize = 256 << 10;
/// The smallest capacity of a buffer of waiting replies, so that small replies share an allocation.
const SMALL_PART_BYTES: usize = 16 << 10;
/// A reply buffer larger than this is given back after use. Buffers double as they grow.
const KEPT_BYTES_MAX: usize = 128 << 10;

#[derive(Debug)]
pub struct Output<'a> {
    stream: WriteHalf<'a>,
    /// Replies of the pipeline under way.
    pub reply: Reply,
    /// Replies of earlier pipelines that the socket has not taken yet. They are kept in parts, because a single buffer
    /// would be copied each time it grew.
    waiting: VecDeque<Part>,
    /// How much of the first part was sent. The part's memory is freed only when all of it has been sent.
    sent_bytes: usize,
    waiting_bytes: usize,
    /// The value of `waiting_bytes` that was last added to `node_bytes`.
    counted: usize,
    node_bytes: &'a AtomicUsize,
    client: &'a Client,
    pub written_bytes: u64,
    /// How many of `written_bytes` have been reported to the account as progress.
    noted_bytes: u64,
    /// The value of `written_bytes` when this task last yielded.
    yielded_bytes: u64,
    is_socket_limited: bool,
}

/// Tells when the client has closed its side of the connection.
#[derive(Debug, Clone, Copy)]
pub struct HangUp<'a>(&'a WriteHalf<'a>);

impl HangUp<'_> {
    /// Cancel-safe.
    async fn wait(self) {
        tokio::select! {
            biased;
            () = hung_up(self.0) => (),
            () = self.0.session_ended() => (),
        }
    }

    /// Runs a write that CLIENT PAUSE may hold back halfway. § It is dropped, and the result is `None`, if its client
    /// has left and a pause holds. That client may have sent it again, and others may write newer values first.
    pub async fn drop_if_paused<T>(self, pause: &Pause, write: impl Future<Output = T>) -> Option<T> {
        let abandoned = async {
            self.wait().await;
            pause.begun().await;
        };
        tokio::select! {
            biased;
            done = write => Some(done),
            () = abandoned => None,
        }
    }
}

#[derive(Debug)]
enum Part {
    Own(BytesMut),
    /// A large push, which other clients get too.
    Shared(Bytes),
}

impl Part {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Own(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

impl<'a> Output<'a> {
    pub fn new(stream: impl Into<WriteHalf<'a>>, node_bytes: &'a AtomicUsize, client: &'a Client) -> Self {
        let reply = Reply::new(Protocol::Resp2);
        Self {
            stream: stream.into(),
            reply,
            waiting: VecDeque::new(),
            sent_bytes: 0,
            waiting_bytes: 0,
            counted: 0,
            node_bytes,
            client,
            written_bytes: 0,
            noted_bytes: 0,
            yielded_bytes: 0,
            is_socket_limited: false,
        }
    }

    pub(crate) fn account(&self) -> &'a Account {
        &self.client.account
    }

    /// Puts all pushes that have arrived ahead of the next reply. § Call this only between two replies.
    #[inline]
    pub fn take_pushes(&mut self, mailbox: &Mailbox) {
        if !mailbox.is_empty() {
            mailbox.take(&mut self.reply, usize::MAX);
        }
    }

    /// Puts the client's pushes ahead of the last reply, which begins at `mark`. § That reply must hold nothing that a
    /// client caches, or the client would keep a value whose invalidation it has already seen.
    pub fn insert_pushes(&mut self, mark: usize, mailbox: &Mailbox) {
        let last = self.reply.split_off(mark);
        self.take_pushes(mailbox);
        last.append_to(self.reply.buffer_mut(), 0..last.bytes().len());
    }

    /// Takes a part of the client's pushes if the socket has taken all earlier output. Until then they stay in the
    /// mailbox, where large ones share their memory with other clients' mailboxes. § Call this only between two
    /// replies.
    pub fn take_some_pushes(&mut self, client: &Client) {
        if self.waiting.is_empty() {
            self.take_part_of_pushes();
            if !client.mailbox.is_empty() {
                client.announce_pushes();
            }
        }
    }

    /// Whether [`Self::take_pushes`] would copy more than a part.
    #[inline]
    pub fn has_many_pushes(&self) -> bool {
        !self.client.mailbox.is_empty() && self.client.mailbox.bytes() > self.account().budget().push_part_bytes()
    }

    /// Sends the pushes that have arrived, a part at a time and within the limits of the output, until less than a part
    /// of them is left. § Call this only between two replies. Cancel-safe.
    pub async fn send_many_pushes(&mut self, bytes_max: usize) -> io::Result<()> {
        let mut left_bytes = self.client.mailbox.bytes();
        while left_bytes > 0 && self.has_many_pushes() {
            left_bytes = left_bytes.saturating_sub(self.take_part_of_pushes());
            self.send_down_to(bytes_max).await?;
        }
        Ok(())
    }

    /// Returns how many bytes it has taken. A large push is not copied.
    fn take_part_of_pushes(&mut self) -> usize {
        let part_bytes = self.account().budget().push_part_bytes();
        let unsent_bytes = self.waiting_bytes + self.reply.len();
        if let Some(large) = self.client.mailbox.take_until_large(&mut self.reply, part_bytes) {
            self.keep_reply();
            self.waiting_bytes += large.len();
            self.waiting.push_back(Part::Shared(large));
        }
        self.waiting_bytes + self.reply.len() - unsent_bytes
    }

    /// Frees the buffer that pushes have left, if very many clients may have one like it.
    pub fn trim_after_pushes(&mut self) {
        if self.reply.buffer().capacity() > self.account().budget().push_part_bytes() {
            self.trim();
        }
    }

    /// Ends when the client has closed its side, and sends nothing meanwhile. Cancel-safe.
    pub async fn closed(&mut self) {
        self.reply_and_hang_up().1.wait().await;
    }

    /// For a command that writes its reply, and has to notice meanwhile that its client leaves.
    pub fn reply_and_hang_up(&mut self) -> (&mut Reply, HangUp<'_>) {
        (&mut self.reply, HangUp(&self.stream))
    }

    /// Sends earlier replies and pushes while a command waits. Ends when the client has gone. Cancel-safe.
    pub async fn send_until_closed(&mut self, client: &Client) {
        loop {
            self.take_some_pushes(client);
            let had_backlog = !self.waiting.is_empty();
            if self.send().is_err() {
                return;
            }
            if had_backlog && self.waiting.is_empty() {
                continue;
            }
            tokio::select! {
                biased;
                () = hung_up(&self.stream) => return,
                () = self.stream.session_ended() => return,
                writable = self.writable() => if writable.is_err() { return },
                () = client.pushed() => tokio::task::yield_now().await,
            }
        }
    }

    /// Removes the unsent output if it is exactly `replies`, all from the current pipeline. Returns whether it did.
    pub fn withhold(&mut self, replies: &[u8]) -> bool {
        let is_all = self.waiting.is_empty() && self.reply.buffer()[..] == *replies;
        if is_all {
            self.reply.truncate(0);
        }
        is_all
    }

    /// Sends what the socket takes without waiting; keeps the rest.
    pub fn send(&mut self) -> io::Result<()> {
        debug_assert!(!self.waiting.is_empty() || self.waiting_bytes + self.sent_bytes == 0, "output is miscounted");
        // § The kernel would queue megabytes for each client that reads nothing, and charge them to the node's cgroup.
        if !self.is_socket_limited && self.account().budget().pool.is_tight() {
            self.stream.limit_unsent(SOCKET_BYTES);
            self.is_socket_limited = true;
        }
        if self.waiting.is_empty() {
            if self.reply.is_empty() {
                return Ok(());
            }
            let sent = try_write(&self.stream, self.reply.buffer())?;
            self.written_bytes += sent as u64;
            if sent == self.reply.len() {
                self.reply.truncate(0);
                let kept_bytes_max = match self.account().budget().pool.unreserved_bytes_max() {
                    UNRESERVED_BYTES_MAX => KEPT_BYTES_MAX,
                    bytes => bytes,
                };
                if self.reply.buffer().capacity() > kept_bytes_max {
                    *self.reply.buffer_mut() = BytesMut::new();
                }
                return Ok(());
            }
            self.keep_reply();
            self.sent_bytes = sent;
            self.waiting_bytes -= sent;
        } else {
            self.keep_reply();
            while let Some(part) = self.waiting.front().map(Part::bytes) {
                let sent = try_write(&self.stream, &part[self.sent_bytes..])?;
                self.written_bytes += sent as u64;
                self.waiting_bytes -= sent;
                self.sent_bytes += sent;
                if self.sent_bytes < part.len() {
                    break;
                }
                self.waiting.pop_front();
                self.sent_bytes = 0;
            }
            if self.waiting.is_empty() {
                self.waiting = VecDeque::new();
            }
        }
        let has_grown = self.waiting_bytes > self.counted;
        self.recount();
        // § Small replies never wait, so very many clients that read nothing could pass the limit before the next
        // review in `clients/budget/eviction.rs`.
        let budget = self.account().budget();
        let is_small = self.waiting_bytes <= SMALL_BYTES;
        if has_grown && is_small && budget.is_exceeded() && budget.pool.is_endangered_by(self.waiting_bytes) {
            tracing::info!(client = %self.client.addr, "closing a client whose unread replies do not fit in memory");
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }

    /// Takes the pipeline's replies out of their buffer. § Waiting replies must not keep a much larger buffer alive. A
    /// reply that was refused, or muted by CLIENT REPLY, can leave such a buffer behind.
    fn take_reply(&mut self) -> BytesMut {
        let part = self.reply.take();
        let spare_bytes = self.reply.buffer().capacity();
        // The spare capacity would keep the whole allocation alive after the part is sent.
        if part.len() + spare_bytes > KEPT_BYTES_MAX {
            *self.reply.buffer_mut() = BytesMut::new();
        }
        if spare_bytes <= KEPT_BYTES_MAX.max(2 * part.len()) { part } else { BytesMut::from(&part[..]) }
    }

    fn keep_reply(&mut self) {
        if self.reply.is_empty() {
            return;
        }
        let part = self.take_reply();
        self.waiting_bytes += part.len();
        match self.waiting.back_mut() {
            Some(Part::Own(last)) if last.capacity() - last.len() >= part.len() => last.extend_from_slice(&part),
            // Leave space for later replies, or each of a pipeline's small replies would have its own allocation.
            _ if part.len() < SMALL_PART_BYTES => {
                let mut has_spare = BytesMut::with_capacity(SMALL_PART_BYTES);
                has_spare.extend_from_slice(&part);
                self.waiting.push_back(Part::Own(has_spare));
            }
            _ => self.waiting.push_back(Part::Own(part)),
        }
    }

    fn recount(&mut self) {
        let bytes = self.waiting_bytes;
        if bytes > self.counted {
            self.node_bytes.fetch_add(bytes - self.counted, Ordering::Relaxed);
        } else {
            self.node_bytes.fetch_sub(self.counted - bytes, Ordering::Relaxed);
        }
        self.counted = bytes;
        self.client.memory.output_bytes.store(bytes, Ordering::Relaxed);
        self.account().set(Buffer::Output, bytes + self.sent_bytes);
        self.account().note_progress(self.written_bytes - std::mem::replace(&mut self.noted_bytes, self.written_bytes));
    }

    /// Bytes of earlier pipelines' replies that the socket has not taken.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Whether the unsent replies are so few that they may wait for the next ones.
    pub fn holds_little(&self) -> bool {
        self.waiting.is_empty() && self.reply.total_len() < self.account().budget().part_bytes(SMALL_PART_BYTES)
    }

    /// All that the socket has not taken, in order.
    #[cfg(debug_assertions)]
    pub fn unsent(&self) -> impl Iterator<Item = &[u8]> {
        let mut sent = self.sent_bytes;
        self.waiting
            .iter()
            .map(move |part| &part.bytes()[std::mem::take(&mut sent)..])
            .chain([&self.reply.buffer()[..]])
    }

    /// True if more replies may be made before the client has read some.
    pub fn has_capacity(&self, bytes_max: usize) -> bool {
        self.waiting_bytes < self.account().budget().part_bytes(ASSURED_BYTES)
            || (self.waiting_bytes < bytes_max && self.node_has_capacity())
    }

    fn node_has_capacity(&self) -> bool {
        let budget = self.account().budget();
        let is_within_cap = || self.node_bytes.load(Ordering::Relaxed) < NODE_BYTES_MAX;
        if self.client.switches.no_evict.load(Ordering::Relaxed) {
            return is_within_cap() && budget.bytes() <= budget.pool.share_bytes();
        }
        !budget.is_exceeded() && (budget.configured_bytes() < usize::MAX || is_within_cap())
    }

    /// Ends when the socket takes bytes again; never if nothing waits. Cancel-safe.
    pub async fn writable(&self) -> io::Result<()> {
        if self.waiting.is_empty() {
            return std::future::pending().await;
        }
        self.stream.writable().await
    }

    /// Gives unused memory back.
    pub fn trim(&mut self) {
        if self.reply.is_empty() {
            *self.reply.buffer_mut() = BytesMut::new();
        }
    }

    /// Appends a batch's replies until the buffer holds one part (`PART_BYTES`). Usually all of them fit.
    pub fn append(&mut self, rest: &mut Rest<'_>) {
        let part_bytes = self.account().budget().part_bytes(PART_BYTES);
        while !rest.is_empty() && self.reply.len() < part_bytes {
            rest.append_next(self.reply.buffer_mut(), part_bytes);
        }
    }

    /// Appends the replies before the one with index `end`, a part at a time, and sends them on the way.
    pub async fn append_until(&mut self, rest: &mut Rest<'_>, end: usize, bytes_max: usize) -> io::Result<()> {
        while rest.appended_count() < end {
            let part_bytes = self.account().budget().part_bytes(PART_BYTES);
            if self.reply.len() >= part_bytes {
                self.pace(bytes_max).await?;
            }
            rest.append_next(self.reply.buffer_mut(), part_bytes);
        }
        Ok(())
    }

    /// Sends until the next part of a long reply may be copied. That is when the socket has taken all earlier parts,
    /// unless further requests wait: those run as long as the output is within its limits, whether or not the client
    /// reads. Cancel-safe.
    pub async fn pace(&mut self, bytes_max: usize) -> io::Result<()> {
        self.send()?;
        let account = self.account();
        let has_backlog = || account.has_backlog.load(Ordering::Relaxed);
        while !self.waiting.is_empty() && !has_backlog() {
            let _paused = account.enter(Activity::Paused);
            tokio::select! {
                biased;
                writable = self.stream.writable() => writable?,
                // This task sets the flag itself, and then polls again; see `server/connection/input.rs`.
                () = std::future::poll_fn(|_| if has_backlog() { Poll::Ready(()) } else { Poll::Pending }) => (),
            }
            self.send()?;
        }
        self.send_down_to(bytes_max).await
    }

    /// Sends until the unsent output is within its limits again. Cancel-safe.
    ///
    /// § A client's unread output may grow to the limit, and building a gigabyte takes seconds. So this yields after
    /// each part, which lets heartbeats, peers and other tasks run.
    pub async fn send_down_to(&mut self, bytes_max: usize) -> io::Result<()> {
        self.send()?;
        if !self.waiting.is_empty() || self.written_bytes >= self.yielded_bytes + PART_BYTES as u64 {
            self.yielded_bytes = self.written_bytes;
            tokio::task::yield_now().await;
        }
        while !self.has_capacity(bytes_max) {
            let _paused = self.account().enter(Activity::Paused);
            self.stream.writable().await?;
            self.send()?;
        }
        Ok(())
    }

    /// Sends everything. Cancel-safe.
    pub async fn drain(&mut self) -> io::Result<()> {
        self.send()?;
        while !self.waiting.is_empty() {
            self.stream.writable().await?;
            self.send()?;
        }
        Ok(())
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.counted, Ordering::Relaxed);
    }
}

/// Limit on a reply that is built whole before any of it is sent. § Without it, each client that reads nothing could
/// hold a gigabyte, whatever the other limits are.
pub fn whole_reply_bytes_max(limits: &ReplyLimits<'_>) -> usize {
    growing_reply_bytes_max(&Reply::default(), limits)
}

/// Like [`whole_reply_bytes_max`], for a reply that is being built. The reply's meter bounds its memory, unless large
/// values have yet to be copied in.
pub(crate) fn growing_reply_bytes_max(reply: &Reply, limits: &ReplyLimits<'_>) -> usize {
    let left = NODE_BYTES_MAX.saturating_sub(limits.output_bytes.load(Ordering::Relaxed));
    let is_copied = reply.meter().is_none() || reply.first_large().is_some();
    let left = if is_copied { left.min(limits.budget.pool.spare_bytes() / 2) } else { left };
    left.min(limits.local.parameters.tunables().client_output_limit).max(SMALL_BYTES)
}

/// Ends when the client has closed its side.
///
/// Requests that were not read yet keep a socket readable. A wait for priority data, which is never registered, ends
/// only on the close. § So a blocked client that has closed leaves its queue before it can take an element.
#[cfg(target_os = "linux")]
async fn hung_up(stream: &WriteHalf<'_>) {
    let _closed_or_failed = stream.ready(Interest::PRIORITY).await;
}

/// Ends when the client has closed its side. Requests that were not read yet keep a socket readable, so it is polled.
#[cfg(not(target_os = "linux"))]
async fn hung_up(stream: &WriteHalf<'_>) {
    const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);
    while let Ok(ready) = stream.ready(Interest::READABLE).await {
        if ready.is_read_closed() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn try_write(stream: &WriteHalf<'_>, bytes: &[u8]) -> io::Result<usize> {
    let mut sent = 0;
    while sent < bytes.len() {
        match stream.try_write(&bytes[sent..]) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => sent += count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(sent)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::session::reply_locations::{ReplyLocation, assemble};

    fn pipelining_client() -> std::sync::Arc<Client> {
        let client = crate::clients::Clients::default().stand_in(1, ([127, 0, 0, 1], 1).into());
        client.account.has_backlog.store(true, Ordering::Relaxed);
        client
    }

    async fn connect() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let accepted = async { listener.accept().await.unwrap().0 };
        let (server, client) = tokio::join!(accepted, TcpStream::connect(listener.local_addr().unwrap()));
        (server, client.unwrap())
    }

    #[tokio::test]
    async fn large_replies_of_a_batch_are_made_as_the_client_reads_them() {
        const VALUE_BYTES: usize = 4 << 20;
        const READS: usize = 60;
        let (mut server, mut client) = connect().await;
        let node_bytes = AtomicUsize::new(0);
        let owner = pipelining_client();
        let mut output = Output::new(server.split().1, &node_bytes, &owner);
        let mut replies = Reply::new(Protocol::Resp2);
        let mut places = Vec::new();
        let value = bytes::Bytes::from(vec![b'v'; VALUE_BYTES]);
        for _ in 0..READS {
            let start = replies.len() as u32;
            replies.bulk_pieces(value.len(), [value.clone()]);
            places.push(ReplyLocation::Foreign { buffer: 0, start, end: replies.len() as u32 });
        }
        let mut buffers = [replies.take_replies()];
        let (_, mut rest) = assemble(&mut output.reply, 0, &places, &mut buffers);
        let reply_bytes = VALUE_BYTES + format!("${VALUE_BYTES}\r\n\r\n").len();
        let send = async {
            output.append_until(&mut rest, READS, SMALL_BYTES).await?;
            output.drain().await
        };
        let read = async {
            // A client that reads from the start may leave nothing to wait.
            while node_bytes.load(Ordering::Relaxed) <= SMALL_BYTES {
                tokio::task::yield_now().await;
            }
            let mut left = READS * reply_bytes;
            let mut most = 0;
            let mut bytes = vec![0; 1 << 20];
            while left > 0 {
                most = most.max(node_bytes.load(Ordering::Relaxed));
                left -= client.read(&mut bytes).await.unwrap();
            }
            most
        };
        let (sent, most) = tokio::join!(send, read);
        sent.unwrap();
        assert!(most <= SMALL_BYTES + 2 * PART_BYTES, "{most} bytes waited");
        assert_eq!((owner.memory.output_bytes.load(Ordering::Relaxed), node_bytes.load(Ordering::Relaxed)), (0, 0));
    }

    #[tokio::test]
    async fn a_large_reply_that_was_taken_back_leaves_no_large_buffer() {
        let (mut server, _client) = connect().await;
        server.writable().await.unwrap();
        let node_bytes = AtomicUsize::new(0);
        let owner = pipelining_client();
        let mut output = Output::new(server.split().1, &node_bytes, &owner);
        let block = vec![b'v'; 8 << 20];
        let refuse = |output: &mut Output<'_>| {
            output.reply.append_raw(&block);
            output.reply.truncate(0);
            output.reply.error("ERR no");
            output.send().unwrap();
            output.reply.buffer().capacity()
        };
        assert!(refuse(&mut output) <= KEPT_BYTES_MAX && output.waiting.is_empty(), "sent at once");
        while output.waiting.is_empty() {
            output.reply.append_raw(&block);
            output.send().unwrap();
        }
        assert!(refuse(&mut output) <= KEPT_BYTES_MAX, "behind replies that wait");
    }

    #[tokio::test]
    async fn replies_the_socket_does_not_take_wait_and_leave_in_order() {
        let (mut server, mut client) = connect().await;
        let node_bytes = AtomicUsize::new(0);
        let owner = pipelining_client();
        let mut output = Output::new(server.split().1, &node_bytes, &owner);
        let block: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
        for _ in 0..64 {
            output.reply.append_raw(&block);
            output.send().unwrap();
        }
        assert!(owner.memory.output_bytes.load(Ordering::Relaxed) > SMALL_BYTES && !output.has_capacity(SMALL_BYTES));
        assert_eq!(node_bytes.load(Ordering::Relaxed), owner.memory.output_bytes.load(Ordering::Relaxed));
        let read = async {
            let mut received = vec![0; 64 << 20];
            client.read_exact(&mut received).await.unwrap();
            received
        };
        let (drained, received) = tokio::join!(output.drain(), read);
        drained.unwrap();
        assert!(received.chunks(1 << 20).all(|chunk| chunk == block));
        assert_eq!((owner.memory.output_bytes.load(Ordering::Relaxed), node_bytes.load(Ordering::Relaxed)), (0, 0));
    }
}
