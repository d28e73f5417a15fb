//! One client's connection: read, decode, answer one pipeline, write. Hot path.
//!
//! Each connection has one task, which owns all its state. Other tasks reach it through `server/clients/client.rs`. The
//! memory that a client can make it hold is bounded. The read buffer is limited by `client-query-buffer-limit`, and
//! grows with the bytes that arrive or have arrived before, never by an announced length alone. Replies are limited by
//! `server/session/output.rs`, the requests per pipeline by `REQUEST_COUNT_MAX`, and all clients together by
//! `server/clients/budget/`.
//!
//! § A client that has not authenticated can hold one request of 20 KiB (`protocol/limits.rs`) and
//! `UNREAD_BYTES_MAX_UNAUTHENTICATED` of replies. Beyond either it is closed. Its requests are decoded one at a time,
//! so whatever it has pipelined after a successful AUTH is under the ordinary limits.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::FutureExt;
use kvorum_command::WireError;
use kvorum_command::acl::DEFAULT_USER;
use kvorum_protocol::{Protocol, ProtocolError, ReadLimits, RequestReader, Requests};
use kvorum_runtime::queueing;
use kvorum_runtime::task::{self, Place};
use tokio::io::AsyncReadExt;
use tokio::sync::broadcast::{self, error::RecvError};

use crate::clients::{
    Activity, Buffer, Client, LARGE_REQUEST_BYTES_MIN, RequestReservation, Signal, UNRESERVED_BYTES_MAX,
};
use crate::connection::input::Input;
use crate::connection::placement::Placement;
use crate::connection::read_buffer::{
    READ_BYTES_MIN, Read, ReadState, fill, fill_byte, fill_word, next_read, next_read_bytes, reserve_expected,
};
use crate::connection::size_limits;
use crate::execute::{Pipeline, RequestBatch};
use crate::session::{Flow, Output, ReplyMode, Session, Stream};
use crate::shared::Shared;

/// The most requests in one pipeline. Further requests that have arrived form the next pipeline.
const REQUEST_COUNT_MAX: usize = 1024;
/// § Between pipelines, the lists of requests and words may keep this part of the size of a buffer. Otherwise each of
/// thousands of connections would keep the memory of its longest request.
const KEPT_LISTS_PART: usize = 2;
/// The most bytes that [`Connection::gather`] buffers before the requests are run.
const GATHERED_BYTES_MAX: usize = 1 << 20;
/// Only requests of at least this size make [`Connection::gather`] read on.
const GATHERED_REQUEST_BYTES_MIN: usize = 1 << 10;
/// The size of a read from a client that has yet to authenticate.
const READ_BYTES_UNAUTHENTICATED: usize = 4 << 10;
/// The most reply bytes that may wait for a client that has yet to authenticate.
const UNREAD_BYTES_MAX_UNAUTHENTICATED: usize = 4 << 10;
/// § A stopping node closes a connection only after it has been silent for this long, because a client never learns the
/// outcome of a request that is in transit at the close. Clients with a slot map learn from their next requests that
/// this node leads nothing, and leave by themselves. A client that was not told in time fails at the closed port (the
/// synchronous client of redis-rs does not fetch a new map then).
const QUIET: Duration = Duration::from_secs(1);
/// How long each of the last reads may wait when the node closes a connection (`Signal::Drain`). These reads pick up
/// the requests that have already arrived.
const LAST_LOOK: Duration = Duration::from_millis(5);
/// The most such reads, so that a client that keeps sending cannot delay the close.
const LAST_LOOKS: usize = 20;
/// How long a connection that is being closed may take to read its last replies.
const FAREWELL_WAIT_MAX: Duration = Duration::from_secs(5);

/// The state of a connection that outlasts its stay on one worker.
pub(super) struct Conversation {
    pub session: Session,
    /// The bytes that were read and are not answered yet.
    pub buffer: BytesMut,
    pub reader: RequestReader,
}

/// Why a connection is no longer served on this worker.
pub(super) enum Ending {
    /// `is_kept`: the socket is kept, so that the client's CLUSTER MEET is answered after the restart.
    Closes {
        is_kept: bool,
    },
    Moves,
}

/// Serves a client on this worker, until either side ends the connection or `placement` wants it elsewhere.
pub(super) async fn serve(
    Conversation { session, buffer, reader }: &mut Conversation,
    stream: &mut Stream,
    client: &Client,
    shared: &Arc<Shared>,
    placement: Option<&Placement>,
) -> Ending {
    client.account.budget().pool.divide_share();
    let may_be_kept = stream.is_tcp() && !shared.config.exit_with_parent;
    let (read_half, write_half) = stream.split();
    let mut connection = Connection {
        shared,
        session,
        input: Input::new(read_half, &client.account),
        output: Output::new(write_half, &shared.output_bytes, client),
        buffer: std::mem::take(buffer),
        read_bytes: READ_BYTES_MIN,
        brought: 0,
        reservation: RequestReservation::new(&shared.large_requests, &client.account),
        lacks_memory: false,
        unread_unauthenticated: 0,
        reader,
        requests: Requests::default(),
        batch: RequestBatch::default(),
        may_be_kept,
        ending: Ending::Closes { is_kept: false },
        quiet_at: None,
    };
    connection.output.reply.set_protocol(connection.session.protocol);
    // The client cannot be told of an I/O error. `Output::send` fails with this kind when it closes the client.
    if connection.run(placement).await.is_err_and(|error| error.kind() == io::ErrorKind::OutOfMemory) {
        shared.stats.evicted_clients.fetch_add(1, Ordering::Relaxed);
        shared.stats.node.evicted_clients.increment(1);
    }
    *buffer = connection.buffer;
    connection.ending
}

struct Connection<'a> {
    shared: &'a Arc<Shared>,
    session: &'a mut Session,
    input: Input<'a>,
    output: Output<'a>,
    buffer: BytesMut,
    /// The minimum size of the next read, as far as memory allows.
    read_bytes: usize,
    /// The size of the largest pipeline so far. The buffer for a later request may grow to this size at once.
    brought: usize,
    /// Held from the start of a large request or transaction until it is answered.
    reservation: RequestReservation<'a>,
    /// The node has no memory for the request that is being read.
    lacks_memory: bool,
    /// How many of the waiting reply bytes were made while the client was not authenticated. Replies from before a
    /// RESET do not count.
    unread_unauthenticated: usize,
    reader: &'a mut RequestReader,
    requests: Requests,
    batch: RequestBatch,
    /// Whether the socket can be kept across a restart of the node, as the new process's standard input.
    may_be_kept: bool,
    ending: Ending,
    /// While the node stops: when the client will have been silent for [`QUIET`]. Messages do not postpone this time.
    quiet_at: Option<tokio::time::Instant>,
}

/// What woke an idle connection.
enum Event {
    Read(io::Result<usize>),
    Writable(io::Result<()>),
    /// A push for a client that asked for them.
    Notified(Bytes),
    /// A signal, or pushes in the mailbox.
    Signalled,
}

impl Connection<'_> {
    async fn run(&mut self, placement: Option<&Placement>) -> io::Result<()> {
        loop {
            if !self.session.client.mailbox.is_empty() {
                self.send_pushes().await?;
            }
            if self.input.is_ahead() {
                tokio::task::yield_now().await;
            }
            let event = match self.session.client.signal() {
                Signal::Kill => return Ok(()),
                Signal::Drain => {
                    for _ in 0..LAST_LOOKS {
                        // § Stop at `Flow::Close`: the requests that have run are then still in the buffer, and must
                        // not run again.
                        if self.answer_arrived().await? == Flow::Close || !self.input.has_unread() {
                            break;
                        }
                    }
                    return self.farewell().await;
                }
                Signal::Leave => match self.wait_until_quiet().await {
                    Some(event) => event,
                    // The timer can fire before the runtime has noticed bytes that have already arrived.
                    None if self.input.has_unread() => continue,
                    None => return self.farewell().await,
                },
                Signal::None if placement.is_some_and(Placement::avoids_this_worker) && self.is_at_rest() => {
                    self.ending = Ending::Moves;
                    return Ok(());
                }
                Signal::None | Signal::Trim => self.wait().await,
            };
            match event {
                // A peer that has shut down its sending side may still read.
                Event::Read(Ok(0)) => return self.farewell().await,
                Event::Read(Ok(count)) => {
                    let client = self.reservation.is_held().then(|| self.session.client.clone());
                    // § A client that holds memory has not stalled while it waits for its turn.
                    let served = client.as_ref().map(|client| client.account.enter(Activity::Served));
                    queueing::take_turn().await;
                    drop(served);
                    let count = count + self.gather();
                    self.shared.stats.count_read(count as u64);
                    let account = self.output.account();
                    // Sending more is no progress for a client that leaves its replies unread.
                    if (account.bytes_in(Buffer::Requests) > 0 || self.reservation.is_held())
                        && self.output.waiting_bytes() == 0
                    {
                        account.note_progress(count as u64);
                    }
                    if self.answer().await? == Flow::Close {
                        return self.farewell().await;
                    }
                    self.session.forget_redirect(|| self.buffer.is_empty() && !self.input.has_unread());
                }
                Event::Read(Err(error)) => return Err(error),
                Event::Writable(writable) => {
                    writable?;
                    self.send()?;
                }
                Event::Notified(push) => {
                    self.output.reply.append_raw(&push);
                    self.send()?;
                }
                Event::Signalled if self.session.client.should_trim() => self.trim(),
                Event::Signalled => (),
            }
        }
    }

    /// § Whether a [`Conversation`] holds all of the connection's state. A move would lose anything else.
    fn is_at_rest(&self) -> bool {
        self.output.reply.is_empty()
            && self.output.waiting_bytes() == 0
            && !self.input.is_ahead()
            && !self.reservation.is_held()
            && !self.lacks_memory
    }

    async fn send_pushes(&mut self) -> io::Result<()> {
        self.output.take_some_pushes(&self.session.client);
        let had_backlog = self.output.waiting_bytes() > 0;
        self.send()?;
        self.output.trim_after_pushes();
        if !self.session.client.mailbox.is_empty() {
            if had_backlog && self.output.waiting_bytes() == 0 {
                self.session.client.announce_pushes();
            }
            // Publishers on other threads could keep this task running for ever.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// `None` once the client has been silent for [`QUIET`].
    async fn wait_until_quiet(&mut self) -> Option<Event> {
        let quiet_at = self.quiet_at.take().unwrap_or_else(|| tokio::time::Instant::now() + QUIET);
        let event = tokio::time::timeout_at(quiet_at, self.wait()).await.ok();
        self.quiet_at = matches!(event, Some(Event::Signalled)).then_some(quiet_at);
        event
    }

    /// Waits for the next event. Before a read, it waits for the client's turn and for the memory of a large request.
    async fn wait(&mut self) -> Event {
        let output_bytes_max = self.shared.parameters.tunables().client_output_limit;
        let has_capacity = self.output.has_capacity(output_bytes_max);
        let wanted = self.next_read_bytes();
        let awaited_bytes = self.reader.wanted();
        // § A request that ends inside a line awaits no word, but needs memory all the same.
        let announced = if self.buffer.is_empty() { awaited_bytes } else { awaited_bytes.max(self.buffer.len() + 1) };
        let queued_bytes = self.session.queued_bytes();
        let bytes = announced + queued_bytes;
        let needs_reservation = bytes > self.kept_bytes_max();
        let need = (needs_reservation && !self.reservation.covers(announced, queued_bytes)).then(|| {
            // This may be the connection's first request.
            self.session.refresh_permissions(&self.shared.users);
            size_limits::need_of(self.reader.begun_words(&self.buffer), announced, self.session, &self.shared.local)
        });
        let Session { client, notifications, transaction, .. } = &mut *self.session;
        let read = async {
            if client.account.bytes_in(Buffer::Requests) > 0 {
                let _served = client.account.enter(Activity::Served);
                client.account.wait_to_read().await;
            }
            if let Some(need) = need.filter(|_| !self.lacks_memory) {
                self.input.readable().await?;
                let _served = client.account.enter(Activity::Served);
                let has_arrived = || self.buffer.len() + self.input.unread_bytes() >= need.expected_bytes;
                let word = self.reader.awaited_word(&self.buffer);
                let peak = || size_limits::peak_of(word, transaction.as_ref(), &self.shared.local);
                self.lacks_memory = !Box::pin(self.reservation.ask(need, &peak, &has_arrived)).await;
            }
            let state = ReadState {
                announced_bytes: announced,
                buffered_bytes: self.buffer.len(),
                wanted_bytes: wanted,
                is_in_length_line: awaited_bytes == 0 && self.reader.begun_words(&self.buffer).is_some(),
                is_reserved_tightly: needs_reservation
                    && client.account.budget().pool.unreserved_bytes_max() < UNRESERVED_BYTES_MAX,
                lacks_memory: self.lacks_memory,
            };
            match next_read(state) {
                Read::Whatever { bytes } => fill(&mut self.input, &mut self.buffer, bytes).await,
                Read::Byte { bytes } => fill_byte(&mut self.input, &mut self.buffer, bytes).await,
                Read::UpToWord { bytes, end } => {
                    if let Some(need) = need.filter(|_| !self.lacks_memory) {
                        reserve_expected(&mut self.buffer, need, &client.account);
                    }
                    fill_word(&mut self.input, &mut self.buffer, bytes, end).await
                }
            }
        };
        tokio::select! {
            biased;
            writable = self.output.writable() => Event::Writable(writable),
            read = read => Event::Read(read),
            // After reading, or a stream of pushes would keep a subscriber's requests from being read.
            () = client.signalled() => Event::Signalled,
            push = notified(notifications), if has_capacity => Event::Notified(push),
        }
    }

    /// Reads the bytes that have arrived after a large request, so that a pipeline of such requests shares its log
    /// entries. Returns how many bytes were read. An error or the end of the stream shows again at the next read.
    fn gather(&mut self) -> usize {
        let before = self.buffer.len();
        let awaited = self.reader.wanted();
        if !(GATHERED_REQUEST_BYTES_MIN..=before).contains(&awaited)
            || !(READ_BYTES_MIN..GATHERED_BYTES_MAX / 2).contains(&before)
            || awaited >= LARGE_REQUEST_BYTES_MIN
            || self.session.must_authenticate(&self.shared.access())
            || !self.output.account().has_capacity()
            || self.kept_bytes_max() < READ_BYTES_MIN
            || !self.output.account().budget().may_gather()
            || !self.input.has_unread()
        {
            return 0;
        }
        self.buffer.reserve(GATHERED_BYTES_MAX - before);
        while let available @ 1.. = GATHERED_BYTES_MAX - self.buffer.len()
            && let Some(Ok(1..)) = self.input.read_buf(&mut (&mut self.buffer).limit(available)).now_or_never()
        {
        }
        self.publish_memory();
        self.buffer.len() - before
    }

    /// Answers all requests that are complete.
    async fn answer(&mut self) -> io::Result<Flow> {
        self.read_bytes = if self.buffer.len() >= READ_BYTES_MIN { UNRESERVED_BYTES_MAX } else { READ_BYTES_MIN };
        if self.lacks_memory
            && let Some(transaction) = &mut self.session.transaction
        {
            transaction.abort_for_memory();
        }
        loop {
            if self.output.waiting_bytes() > 0 && self.send_backlog().await? == Flow::Close {
                return Ok(Flow::Close);
            }
            let is_stranger = self.session.must_authenticate(&self.shared.access());
            // AUTH lifts the limits for the very next request.
            let requests_max = if is_stranger { 1 } else { self.request_count_max() };
            self.session.sampler.begin_pipeline();
            let (consumed, malformed) = self.decode(requests_max);
            if !self.requests.is_empty() && self.answer_turn().await? == Flow::Close {
                return Ok(Flow::Close);
            }
            let last = self.requests.len() < requests_max;
            if let Some(error) = malformed {
                if matches!(error, ProtocolError::RequestTooBig) {
                    self.shared.stats.query_overflows.fetch_add(1, Ordering::Relaxed);
                }
                self.refuse(&format!("ERR {error}"));
                return Ok(Flow::Close);
            }
            self.consume(consumed);
            if self.session.meets.is_some() {
                // Only the socket survives the restart, as the new process's standard input if that is unused. Buffered
                // requests and the protocol version would be lost.
                let is_plain = self.buffer.is_empty() && self.session.protocol == Protocol::Resp2;
                // § After the restart the connection belongs to the default user, so no other user's connection is
                // kept.
                let is_default = self.session.client.user() == DEFAULT_USER;
                let is_kept = is_plain && is_default && self.may_be_kept && self.output.withhold(b"+OK\r\n");
                self.ending = Ending::Closes { is_kept };
                return Ok(Flow::Close);
            }
            let discards = last && self.refuse_oversized();
            let reply_bytes = self.output.reply.len();
            self.send()?;
            if let Some(times) = self.session.sampler.end_pipeline() {
                self.shared.note_write_stages(times);
            }
            if is_stranger {
                self.limit_stranger(reply_bytes).await?;
            }
            if last && !discards {
                break;
            }
        }
        if self.requests.capacity_bytes() + self.reader.capacity_bytes() > self.kept_bytes_max() / KEPT_LISTS_PART {
            self.free_lists();
        }
        self.publish_memory();
        Ok(Flow::Continue)
    }

    async fn send_backlog(&mut self) -> io::Result<Flow> {
        let bytes_max = self.shared.parameters.tunables().client_output_limit;
        tokio::select! {
            biased;
            made = self.output.send_down_to(bytes_max) => made.map(|()| Flow::Continue),
            // A client that reads nothing must not delay the node's shutdown indefinitely.
            () = self.session.client.killed() => Ok(Flow::Close),
            never = self.input.read_ahead(&self.shared.local) => match never {},
        }
    }

    /// Answers the unfinished request with an error if its announced lengths are too large, or too large for the memory
    /// that is left. The rest of it is read and discarded, so that a client which sends a whole request before it reads
    /// keeps its connection.
    fn refuse_oversized(&mut self) -> bool {
        let Some(word) = self.reader.awaited_word(&self.buffer) else { return false };
        let of_memory = if std::mem::take(&mut self.lacks_memory) { Err(WireError::NoMemoryLeft) } else { Ok(()) };
        let Err(error) = size_limits::check_announced(&word).and(of_memory) else { return false };
        if let Some(row) = size_limits::row_of(&word.before) {
            self.shared.stats.count_rejected(row);
        }
        self.reader.discard_request();
        self.session.client.account.memory_wait.end_request();
        self.refuse(&error.to_string());
        true
    }

    /// Limits the unread replies of an unauthenticated client. Called after a pipeline that began unauthenticated and
    /// made `reply_bytes`. An error closes the connection without sending the remaining replies.
    async fn limit_stranger(&mut self, reply_bytes: usize) -> io::Result<()> {
        if !self.session.must_authenticate(&self.shared.access()) {
            self.unread_unauthenticated = 0;
            return Ok(());
        }
        self.unread_unauthenticated = (self.unread_unauthenticated + reply_bytes).min(self.output.waiting_bytes());
        if self.unread_unauthenticated > UNREAD_BYTES_MAX_UNAUTHENTICATED {
            tracing::debug!(client = self.session.client.id, "closing a client that neither authenticates nor reads");
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        // Let other tasks run: each request of such a client costs a system call, and one read can bring hundreds.
        tokio::task::consume_budget().await;
        Ok(())
    }

    fn kept_bytes_max(&self) -> usize {
        self.output.account().budget().pool.unreserved_bytes_max()
    }

    fn request_count_max(&self) -> usize {
        REQUEST_COUNT_MAX.min(self.output.account().budget().pool.request_count_max())
    }

    fn next_read_bytes(&self) -> usize {
        if self.session.must_authenticate(&self.shared.access()) {
            return READ_BYTES_UNAUTHENTICATED;
        }
        next_read_bytes(self.reader.wanted(), self.buffer.len(), self.brought)
            .max(self.read_bytes.min(self.kept_bytes_max()))
    }

    /// § Answers the requests that have already arrived. Closing a socket with unread data makes the kernel reset it,
    /// which can lose replies in transit.
    async fn answer_arrived(&mut self) -> io::Result<Flow> {
        let wanted = self.next_read_bytes();
        let arrived = fill(&mut self.input, &mut self.buffer, wanted);
        match tokio::time::timeout(LAST_LOOK, arrived).await {
            Ok(Ok(1..)) => self.answer().await,
            Ok(_) | Err(_) => Ok(Flow::Continue),
        }
    }

    fn decode(&mut self, requests_max: usize) -> (usize, Option<ProtocolError>) {
        let tunables = self.shared.parameters.tunables();
        let word_bytes_max = tunables.proto_max_bulk_len as u64;
        let request_bytes_max = tunables.client_query_buffer_limit;
        self.reader.set_limits(ReadLimits { word_bytes_max, request_bytes_max, requests_max });
        self.reader.set_authenticated(!self.session.must_authenticate(&self.shared.access()));
        self.requests.clear();
        let mut decoded = self.reader.decode(&self.buffer, &mut self.requests);
        let names = &self.shared.local.command_names;
        if names.has_changes() {
            decoded = self.requests.replace_names(&self.buffer, |args| names.replacement(args)).and(decoded);
        }
        match decoded {
            Ok(consumed) => (consumed, None),
            Err(error) => (0, Some(error)),
        }
    }

    async fn answer_turn(&mut self) -> io::Result<Flow> {
        let client = self.session.client.clone();
        let _served = client.account.enter(Activity::Served);
        client.account.has_backlog.store(self.input.is_ahead(), Ordering::Relaxed);
        if self.reservation.is_held() {
            self.reservation.settle();
        }
        // Long work moves off the async worker. That includes dropping many watches or subscriptions, and the commands
        // that drop them all (UNWATCH, EXEC, UNSUBSCRIBE and others) consist of a single word.
        let is_long = self.requests.has_wide()
            || (self.session.holds_many_names() && self.requests.word_counts().any(|count| count == 1));
        if is_long {
            task::move_to(Place::Aside).await;
        }
        let pipeline = Pipeline {
            shared: self.shared,
            session: self.session,
            output: &mut self.output,
            requests: &self.requests,
            bytes: &self.buffer,
            batch: &mut self.batch,
        };
        // Poll the pipeline first, so that a pipeline that never waits skips the check for a kill. Dropping the
        // pipeline abandons its replies and the ops that have not been proposed yet; proposed ops go on.
        let flow = tokio::select! {
            biased;
            flow = pipeline.run() => flow,
            () = client.killed() => Ok(Flow::Close),
            never = self.input.read_ahead(&self.shared.local) => match never {},
        };
        if is_long {
            task::move_to(Place::Worker).await;
        }
        flow
    }

    /// Answers a request that does not reach the pipeline. CLIENT REPLY applies as to any other.
    fn refuse(&mut self, error: &str) {
        self.output.take_pushes(&self.session.client.mailbox);
        self.session.abort_transaction();
        let mark = self.output.reply.len();
        self.output.reply.error(error);
        self.shared.stats.count_error(&self.output.reply.buffer()[mark..]);
        match self.session.reply_mode {
            ReplyMode::On => (),
            ReplyMode::Off => self.output.reply.truncate(mark),
            ReplyMode::SkipNext | ReplyMode::SkipThis => {
                self.output.reply.truncate(mark);
                self.session.reply_mode = ReplyMode::On;
            }
        }
    }

    fn consume(&mut self, bytes: usize) {
        self.brought = self.brought.max(bytes);
        if bytes > 0 {
            self.lacks_memory = false;
            if self.reservation.is_held() {
                self.reservation.finish(self.session.queued_bytes());
            }
        }
        let rest_bytes = self.buffer.len() - bytes;
        // The start of the next request would keep all of a large buffer alive.
        if bytes > 2 * self.kept_bytes_max().max(rest_bytes) {
            self.buffer = BytesMut::from(&self.buffer[bytes..]);
        } else if bytes < self.buffer.len() {
            self.buffer.advance(bytes);
        } else if self.buffer.capacity() > self.kept_bytes_max() {
            self.buffer = BytesMut::new();
        } else {
            self.buffer.clear();
        }
    }

    fn send(&mut self) -> io::Result<()> {
        let before = self.output.written_bytes;
        self.output.send()?;
        self.shared.stats.count_write(self.output.written_bytes - before);
        Ok(())
    }

    fn publish_memory(&self) {
        let memory = &self.session.client.memory;
        memory.query_bytes.store(self.buffer.len(), Ordering::Relaxed);
        memory.query_free_bytes.store(self.buffer.capacity() - self.buffer.len(), Ordering::Relaxed);
        let transaction_bytes = self.session.transaction_bytes();
        memory.transaction_bytes.store(transaction_bytes, Ordering::Relaxed);
        let bytes = self.buffer.len() + transaction_bytes;
        self.output.account().set(Buffer::Requests, if bytes < LARGE_REQUEST_BYTES_MIN { 0 } else { bytes });
    }

    /// Frees the lists that are otherwise kept from one pipeline to the next.
    fn free_lists(&mut self) {
        self.requests = Requests::default();
        self.batch = RequestBatch::default();
        self.reader.trim();
    }

    /// Frees the buffers that an idle connection does not need.
    fn trim(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            self.brought = 0;
            self.free_lists();
        }
        self.output.trim();
        self.session.client.mailbox.trim();
        self.publish_memory();
    }

    /// Sends the remaining replies before the close, for at most [`FAREWELL_WAIT_MAX`].
    async fn farewell(&mut self) -> io::Result<()> {
        let client = self.session.client.clone();
        if client.signal() == Signal::Kill {
            return Ok(());
        }
        tokio::select! {
            drained = tokio::time::timeout(FAREWELL_WAIT_MAX, self.output.drain()) => drained.unwrap_or(Ok(())),
            () = client.killed() => Ok(()),
        }
    }
}

/// Waits for the next slot notification. Never completes for a client that has not asked for them. Cancel-safe.
async fn notified(notifications: &mut Option<broadcast::Receiver<Bytes>>) -> Bytes {
    while let Some(receiver) = notifications {
        match receiver.recv().await {
            Ok(push) => return push,
            // A slow client learns of the slot moves that it has missed from MOVED replies.
            Err(RecvError::Lagged(_)) => (),
            Err(RecvError::Closed) => *notifications = None,
        }
    }
    std::future::pending().await
}
