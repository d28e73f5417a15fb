//! One remote session: it answers the calls that an origin sends for one of its clients. Hot path.
//!
//! The session holds what must live at the leader, which is the client's watches and its place among the waiters. It
//! ends with its channel. § It never waits for a route and never forwards: what this node does not lead is `NotDone`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_command::acl::Permissions;
use kvorum_command::{Flag, WireError, table};
use kvorum_control::plane::Route;
use kvorum_group::{BlockingRequest, CallTicket, Group};
use kvorum_keyspace::DATABASE_COUNT;
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, OwnedArgs, Protocol, Reply, Requests};
use kvorum_raft::{CHANNEL_BYTES_MAX, Channel};
use kvorum_runtime::queueing;
use kvorum_runtime::task::{self, Place};
use kvorum_topology::{GroupId, NodeId};
use tokio::time::Instant;

use crate::backup::serve_part;
use crate::clients::{Buffer, Client, LARGE_REQUEST_BYTES_MIN, Need, Peak, RequestReservation, Use, node_of_client};
use crate::commands;
use crate::execute::{
    Accounting, Answer, BatchContext, BatchReplies, BlockingDeadline, Details, EvaluationBatch, QUORUM_CHECK_INTERVAL,
    Request, RequestBatch, Timing, Waited, Waiter, WatchLost, answer_with, decode_requests, encode_answers, propose,
};
use crate::forward::{
    Attempt, Call, CallHead, CallWriter, FLOOR_AGE_MAX, Opening, Outgoing, Remainder, Response, Terms, WHOLE_BYTES_MAX,
    inquire_here, peak_at_leader, read_commands, route_after_long_work, route_group_after_long_work, seal,
    seal_extended, target_of, unseal, unseal_extended,
};
use crate::per_group::{answer_for_group, command_of_question, encode_answer};
use crate::session::{Session, offload_if_long};
use crate::shared::Shared;

/// The unannounced calls of all origins may take the working memory divided by this.
const UNANNOUNCED_PART: u64 = 16;
/// The memory of an arriving call, in halves of its size. The third half is a margin: a call arrives in pieces, whose
/// pages may not be free again by the time that the call is copied.
const ARRIVING_CALL_HALVES: usize = 3;
/// Replaces `WHOLE_BYTES_MAX` for a batch while the queue to its origin is long.
const BACKED_UP_BYTES_MAX: usize = 16 << 10;

/// A response and its data.
type Responded = (BytesMut, Response);

struct RemoteSession<'a> {
    shared: &'a Arc<Shared>,
    channel: Channel,
    origin: Option<NodeId>,
    session: Session,
    batch: RequestBatch,
    reply: Reply,
    /// The rest of a long response.
    outgoing: Option<Box<Outgoing>>,
    /// For the call that was announced.
    reservation: RequestReservation<'a>,
}

/// Counts a session in the metrics and among the clients for as long as its task lives, however that ends.
struct Counted<'a>(&'a Shared, Arc<Client>);

/// A damaged message ends the session.
pub async fn serve(channel: Channel, shared: Arc<Shared>) {
    let is_admitted = shared.local.control.replicas.ledger().admits_connection().await;
    // Boxed, so that a session which waits is small.
    task::movable(Box::pin(serve_calls(channel, is_admitted, shared))).await;
}

/// § A session that the node has no memory for refuses one call, and ends. If it ended without a word, its origin would
/// open it again and again.
async fn serve_calls(mut channel: Channel, is_admitted: bool, shared: Arc<Shared>) {
    let Some((name, Opening { id, address })) = channel.receive().await.and_then(unseal) else { return };
    shared.stats.node.remote_sessions.increment(1.0);
    let session = Session::new(shared.clients.stand_in(id, address), false);
    session.client.rename(|names| names.name = (*name).into());
    let reply = Reply::default();
    shared.clients.add_stand_in(&session.client);
    let counted = Counted(&shared, session.client.clone());
    let origin = node_of_client(id, &shared.local);
    let mut remote = RemoteSession {
        shared: &shared,
        channel,
        origin,
        session,
        batch: RequestBatch::default(),
        reply,
        outgoing: None,
        reservation: RequestReservation::new(&shared.large_requests, &counted.1.account),
    };
    let mut commands = Requests::default();
    while let Some((data, head, terms)) = remote.channel.receive().await.and_then(unseal_extended::<CallHead, _>) {
        queueing::take_turn().await;
        remote.session.sampler.begin_pipeline();
        let is_announcement = matches!(head.call, Call::Announce { .. }) && !remote.reservation.is_held();
        // A transaction may have too many commands to be read on a worker.
        if read_commands(if head.call.is_evaluated() { &[] } else { &data }, &mut commands).is_none() {
            break;
        }
        if !is_admitted && remote.refuse(&head.call, commands.len()) {
            break;
        }
        let is_long = commands.has_wide() || (matches!(head.call, Call::Unwatch) && remote.session.holds_many_names());
        if is_long {
            task::move_to(Place::Aside).await;
        }
        if remote.answer(head, terms.unwrap_or_default(), &commands, data).await.is_none() {
            break;
        }
        if is_long {
            task::move_to(Place::Worker).await;
        }
        if !is_announcement {
            remote.session.client.account.memory_wait.end_request();
            if remote.reservation.is_held() {
                remote.reservation.finish(0);
            }
        }
        if let Some(times) = remote.session.sampler.end_pipeline() {
            shared.note_write_stages(times);
        }
        remote.session.client.account.set(Buffer::Requests, 0);
        if let Some(outgoing) = remote.outgoing.take()
            && Box::pin(outgoing.serve(&mut remote.channel, &mut remote.session)).await.is_none()
        {
            break;
        }
        remote.session.client.account.release_replies();
        // An eviction may have crossed the last pull.
        if remote.session.client.is_killed() {
            break;
        }
    }
    if remote.session.holds_many_names() {
        task::move_to(Place::Aside).await;
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.stats.node.remote_sessions.decrement(1.0);
        self.0.clients.remove_stand_in(&self.1);
    }
}

impl RemoteSession<'_> {
    /// `None` ends the session: the call is damaged, or was a backup.
    async fn answer(&mut self, head: CallHead, terms: Terms, commands: &Requests, data: Bytes) -> Option<()> {
        let protocol = if head.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        self.session.protocol = protocol;
        self.session.database = head.database;
        self.session.tracking = head.tracking;
        self.session.client.switches.no_touch.store(head.no_touch, Ordering::Relaxed);
        self.reply.set_protocol(protocol);
        self.session.ticket = terms.ticket;
        if let Some(encoded) = head.permissions.filter(|encoded| encoded != self.session.permissions.encoded()) {
            self.session.permissions = Arc::new(Permissions::decode(&encoded));
        }
        if self.reservation.is_held() {
            self.reservation.settle();
        }
        // Plain writes go on. If their replies are large, those wait to be pulled.
        let budget = &self.shared.clients.budget;
        let is_plain_write = terms.ticket.is_some() && !head.call.is_evaluated();
        if budget.is_backed_up(&self.channel) && !data.is_empty() && !is_plain_write {
            Box::pin(budget.wait_to_respond(&self.channel)).await;
        }
        if data.len() >= LARGE_REQUEST_BYTES_MIN {
            self.session.client.account.set(Buffer::Requests, data.len());
        }
        let only = (commands.len() == 1).then(|| commands.get(0, &data));
        // The rare calls are boxed, because their state would make every session's task larger.
        let responded = match head.call {
            _ if usize::from(head.database) >= DATABASE_COUNT => return None,
            _ if terms.users_version.is_some_and(|version| version < self.shared.users.version()) => not_done(),
            Call::Batch => {
                self.batch(commands, &data).await;
                return Some(());
            }
            Call::Evaluate(outlines) => Box::pin(self.evaluate(outlines, usize::MAX, data)).await?,
            Call::EvaluateMixed { outlines, publishing_count } => {
                Box::pin(self.evaluate(outlines, publishing_count, data)).await?
            }
            Call::Watch => Box::pin(self.watch(&only?)).await,
            Call::Block => Box::pin(self.block(&only?)).await,
            Call::Group(group) => Box::pin(self.ask_group(group, &only?)).await,
            Call::Floor(group) => Box::pin(self.floor(group)).await,
            Call::Announce { bytes, is_write } => {
                Box::pin(self.reserve_for_call(bytes, if is_write { Use::Write } else { Use::Other })).await
            }
            Call::Inquire(ticket) => Box::pin(self.inquire(*ticket)).await,
            Call::Backup => {
                Box::pin(serve_part(&mut self.channel, &self.shared.local)).await;
                return None;
            }
            // The command has ended by itself meanwhile.
            Call::Withdraw => return Some(()),
            Call::Pull(_) => return None,
            Call::Unwatch => {
                self.session.watched = None;
                return Some(());
            }
        };
        let is_cut_off = std::mem::take(&mut self.session.awaits_receipts)
            && Box::pin(self.shared.messaging().finish_publishing(self.session.client.id)).await.is_err();
        // An origin that recovers the outcome publishes the messages again.
        self.respond_in_pieces(if is_cut_off { (BytesMut::new(), Response::Unknown) } else { responded });
        Some(())
    }

    /// Answers a call with OOM. False for the calls that do nothing for a client, and are answered as usual.
    #[cold]
    fn refuse(&mut self, call: &Call, command_count: usize) -> bool {
        let error = WireError::NoMemoryLeft;
        let responded = match call {
            Call::Floor(_) | Call::Inquire(_) => return false,
            Call::Backup | Call::Withdraw | Call::Unwatch | Call::Pull(_) => return true,
            Call::Batch => {
                let mut refuse_next = |_| {
                    error.reply(&mut self.reply);
                    self.reply.len() as u32
                };
                let ends = (0..command_count).map(&mut refuse_next).collect();
                (self.reply.take(), Response::Batch { ends, remainder: Remainder::NotDone, written: Vec::new() })
            }
            Call::Evaluate(_) | Call::EvaluateMixed { .. } => {
                let answer = answer_with(&self.session, |reply| error.reply(reply));
                (encode_answers(&[answer]).into(), Response::Evaluated { written: Vec::new() })
            }
            Call::Watch | Call::Block => self.refused(&error),
            Call::Group(_) => self.replied(encode_answer(Err::<(), _>(error))),
            Call::Announce { .. } => self.replied(BytesMut::new()),
        };
        self.respond(responded);
        true
    }

    async fn reserve_for_call(&mut self, bytes: usize, purpose: Use) -> Responded {
        let peak = Peak::known(peak_at_leader(bytes.min(CHANNEL_BYTES_MAX)));
        let bytes = bytes.min(CHANNEL_BYTES_MAX) / 2 * ARRIVING_CALL_HALVES;
        let need = Need { announced_bytes: bytes, expected_bytes: bytes, word_count: 0, queued_bytes: 0, purpose };
        let control = &self.shared.local.control;
        let mut data = BytesMut::new();
        if self.reservation.ask(need, &|| peak, &|| false).await {
            let origin_count = control.peers.responsive_peers().len().max(1) as u64;
            data.put_u64_le(control.replicas.ledger().working_bytes() / UNANNOUNCED_PART / origin_count);
        } else {
            self.reservation.finish(0);
            self.session.client.account.memory_wait.end_request();
        }
        (data, Response::Replied { written: Vec::new() })
    }

    /// Announces a long response, and sends any other as it is.
    fn respond_in_pieces(&mut self, (data, response): Responded) {
        if data.len() <= WHOLE_BYTES_MAX || data.len() > CHANNEL_BYTES_MAX {
            return self.respond((data, response));
        }
        let bytes = u32::try_from(data.len()).expect("a message is below 4 GiB");
        self.respond((seal(BytesMut::new(), &response).into(), Response::Long { bytes }));
        self.outgoing = Some(Box::new(Outgoing::whole(data)));
    }

    fn respond(&self, (data, response): Responded) {
        let mark = self.origin.map(|origin| self.shared.remote_listeners.mark(origin)).unwrap_or_default();
        let floor =
            self.session.ticket.and_then(|ticket| self.shared.local.control.replicas.group(ticket.group)?.floor());
        let message = seal_extended(data, &(response, mark), floor);
        let message = Some(message).filter(|message| message.len() <= CHANNEL_BYTES_MAX);
        let message = message.unwrap_or_else(|| seal(BytesMut::new(), &(Response::Unknown, mark)));
        self.shared.clients.budget.respond(&self.channel, message);
    }

    fn replied(&self, reply: BytesMut) -> Responded {
        (reply, Response::Replied { written: self.session.written.clone() })
    }

    async fn batch(&mut self, requests: &Requests, bytes: &[u8]) {
        let budget = &self.shared.clients.budget;
        let channel = &self.channel;
        let whole_bytes_max = || if budget.is_backed_up(channel) { BACKED_UP_BYTES_MAX } else { WHOLE_BYTES_MAX };
        let mut context =
            BatchContext { shared: self.shared, session: &mut self.session, reply: &mut self.reply, requests, bytes };
        let BatchReplies { data, ends, remainder, long } =
            self.batch.answer_forwarded(&mut context, whole_bytes_max).await;
        let written = self.session.written.clone();
        let Some((tails, outgoing)) = long else {
            // The group's next leader may know more.
            let is_open = remainder == Remainder::Unknown && self.session.ticket.is_some();
            let answered = (data, Response::Batch { ends, remainder, written });
            return self.respond_in_pieces(if is_open { (BytesMut::new(), Response::Unknown) } else { answered });
        };
        self.respond((data, Response::LongBatch { ends, remainder, written, tails }));
        self.outgoing = Some(Box::new(outgoing));
    }

    async fn evaluate(&mut self, outlines: Bytes, publishing_count: usize, data: Bytes) -> Option<Responded> {
        let shared = self.shared;
        let session = &mut self.session;
        // § The origin sends a request again that was not done, so the session keeps its watches until `Call::Unwatch`.
        let watched = session.watched.as_ref().map(|watched| Box::new(watched.share()));
        let requests = offload_if_long(data.len(), move || decode_requests(&outlines, &data, watched)).await??;
        for request in requests.iter().flatten().filter(|request| request.has_script()) {
            commands::fetch_scripts(shared, request.commands()).await;
        }
        let outcome = match requests {
            Err(WatchLost) => Attempt::Done(vec![answer_with(session, Reply::null_array)]),
            Ok(requests) => match route_after_long_work(requests.first()?.key_slot?, &shared.local).await {
                Route::Local(group) => {
                    let routable = |request: Request| request.key_slot.map(|slot| (Arc::new(request), slot));
                    let is_here = |(_, key_slot): &(_, KeySlot)| matches!(shared.local.control.routes.route(*key_slot), Route::Local(own) if Arc::ptr_eq(&own, &group));
                    let mut requests = requests.into_iter().filter_map(routable);
                    let requests = requests.next().into_iter().chain(requests.take_while(is_here)).collect();
                    let batch = Arc::new(EvaluationBatch { requests, publishing_count });
                    let attempt = propose(&group, &batch, shared, session).await.take_in(session);
                    if let Attempt::Done(answers) = &attempt {
                        let mut accounting = Accounting::of_peer(shared, session);
                        batch.all().zip(answers).for_each(|(request, answer)| accounting.add_answer(request, answer));
                    }
                    attempt
                }
                Route::Moved(_) | Route::Park | Route::Down => Attempt::NotDone,
            },
        };
        let answers = match outcome {
            Attempt::Done(answers) => answers,
            Attempt::NotDone => return Some(not_done()),
            Attempt::Unknown => return Some((BytesMut::new(), Response::Unknown)),
        };
        let data = offload_if_long(answers.iter().map(Answer::bytes).sum(), move || encode_answers(&answers)).await?;
        Some((data.into(), Response::Evaluated { written: session.written.clone() }))
    }

    async fn ask_group(&mut self, group: GroupId, args: &Args<'_>) -> Responded {
        let Route::Local(group) = route_group_after_long_work(group, &self.shared.local).await else {
            return not_done();
        };
        match answer_for_group(&self.shared.executor(), &mut self.session, &group, args).await {
            Attempt::Done(reply) => {
                let worked = std::mem::take(&mut self.session.worked_on_parts);
                if let Some(command) = command_of_question(args) {
                    self.account(command, &reply, worked);
                }
                self.replied(reply)
            }
            Attempt::NotDone => not_done(),
            Attempt::Unknown => (BytesMut::new(), Response::Unknown),
        }
    }

    fn account(&self, args: Args<'_>, reply: &[u8], worked: Duration) {
        if let Ok(row) = table::resolve(&args) {
            let mut accounting = Accounting::of_peer(self.shared, &self.session);
            accounting.add(row, reply, Timing::local(worked), || Details { args, reply_bytes: 0 });
        }
    }

    async fn floor(&mut self, group: GroupId) -> Responded {
        let Route::Local(group) = route_group_after_long_work(group, &self.shared.local).await else {
            return not_done();
        };
        group.floor().map_or_else(not_done, |floor| (BytesMut::new(), Response::Floor(Some(floor))))
    }

    async fn inquire(&mut self, ticket: CallTicket) -> Responded {
        let found = postcard::to_vec(&inquire_here(ticket, &self.shared.local).await).expect("plain data encodes");
        self.replied(Bytes::from(found).into())
    }

    /// The origin has checked the keys, and sends only those that are not watched yet.
    async fn watch(&mut self, args: &Args<'_>) -> Responded {
        let registration = self.session.watched.get_or_insert_default().registration(args);
        let _reservation = match self.session.client.account.admit_registration(registration).await {
            Ok(reservation) => reservation,
            Err(error) => return self.refused(&error),
        };
        let keys: Vec<Bytes> = args.iter().map(Bytes::copy_from_slice).collect();
        match route_after_long_work(KeySlot::of_key(&keys[0]), &self.shared.local).await {
            Route::Local(group) if commands::watch_here(&group, &keys, &mut self.session).await => {
                self.replied(BytesMut::new())
            }
            Route::Local(_) | Route::Moved(_) | Route::Park | Route::Down => not_done(),
        }
    }

    fn refused(&mut self, error: &WireError) -> Responded {
        error.reply(&mut self.reply);
        let reply = self.reply.take();
        self.replied(reply)
    }

    async fn block(&mut self, args: &Args<'_>) -> Responded {
        let shared = self.shared;
        let Session { database, protocol, .. } = &self.session;
        let target = table::resolve(args).ok().filter(|row| row.has(Flag::Blocking));
        let target = match target.map(|row| target_of(row, args, &shared.local)) {
            Some(Ok(target)) => target,
            Some(Err(error)) => return self.refused(&error),
            None => return not_done(),
        };
        let deadline = BlockingDeadline::new(target.row, args);
        let Route::Local(group) = route_after_long_work(target.key_slot, &shared.local).await else {
            return not_done();
        };
        let mut request =
            BlockingRequest { target, args: OwnedArgs::copy(args), database: *database, protocol: *protocol };
        let mut is_unwatched = false;
        let gone = withdrawn(&mut self.channel, || is_unwatched = true);
        let begun =
            Waiter::begin_here(&group, &mut request, deadline, &shared.executor(), &mut self.session, gone).await;
        if is_unwatched {
            self.session.watched = None;
        }
        let attempt = match begun {
            Ok(waiter) => {
                let command = CallWriter::of([request.args.args()].into_iter());
                self.respond((command.into_data(), Response::Waiting { timeout_ms: waiter.timeout_ms }));
                self.reservation.finish(0);
                self.wait(waiter, &group).await
            }
            Err(attempt) => attempt,
        };
        match attempt {
            Attempt::Done(Waited::Served(reply)) => {
                self.account(*args, &reply, Duration::ZERO);
                self.replied(reply)
            }
            Attempt::Done(Waited::InVain(timeout_reply)) => (timeout_reply, Response::FoundNothing),
            Attempt::NotDone => not_done(),
            Attempt::Unknown => (BytesMut::new(), Response::Unknown),
        }
    }

    /// Waits until the command has found something, the origin withdraws it or has gone, or this node stops leading.
    async fn wait(&mut self, mut waiter: Waiter<'_>, group: &Group) -> Attempt<Waited> {
        let shared = self.shared;
        let mut changes = self.shared.local.control.routes.changes();
        let forwarder = shared.forwarder();
        let mut raised = Instant::now();
        let ending = loop {
            // Without this, a long wait would outlast the replicas' proof that it has taken nothing.
            if let Some(ticket) = self.session.ticket.as_mut().filter(|_| raised.elapsed() >= FLOOR_AGE_MAX)
                && group.raise_floor(ticket)
            {
                let index = ticket.floor.index;
                self.respond((BytesMut::new(), Response::StillWaiting { index }));
                raised = Instant::now();
            }
            if !waiter.is_home(&shared.local) {
                break waiter.withdraw(&forwarder).await;
            }
            tokio::select! {
                biased;
                ending = waiter.ending(&forwarder) => break ending,
                () = withdrawn(&mut self.channel, || self.session.watched = None) => break waiter.withdraw(&forwarder).await,
                Ok(()) = changes.changed() => (),
                () = tokio::time::sleep(QUORUM_CHECK_INTERVAL) => (),
            }
        };
        waiter.finish(ending, &shared.executor(), &mut self.session).await
    }
}

/// Ends when the origin withdraws its blocking command, or has gone. Cancel-safe.
async fn withdrawn(channel: &mut Channel, mut unwatch: impl FnMut()) {
    while let Some((_, CallHead { call: Call::Unwatch, .. })) = channel.receive().await.and_then(unseal) {
        unwatch();
    }
}

fn not_done() -> Responded {
    (BytesMut::new(), Response::NotDone)
}
