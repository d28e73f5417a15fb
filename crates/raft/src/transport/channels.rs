//! Hot path. Channels multiplex many two-way message streams on one link. Each is reliable and ordered while it is
//! open.
//!
//! The server layer opens a channel for each client whose requests it forwards. A channel ends when either end is
//! dropped, or when its link closes. There is no flow control, so the two ends must take turns. `channel_frames.rs` has
//! the format.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use super::channel_frames::{ChannelFrame, ChannelId, Piece};
use super::errors::LinkError;
use super::link::Link;

/// The largest message: a reply of 1 GiB that follows another 1 GiB of replies, plus slack.
pub const CHANNEL_BYTES_MAX: usize = (2 << 30) + (64 << 20);
/// Limit on the channels of one link. Any further channel is closed as soon as the peer opens it.
const CHANNEL_COUNT_MAX: usize = 1 << 18;
/// Limit on a channel's unread messages. Exceeding it closes the channel.
const UNREAD_COUNT_MAX: usize = 16;
/// Pieces of a message that are joined before yielding to other tasks.
const JOINED_COUNT_MAX: usize = 8;

/// One end of a channel. Dropping it closes the channel.
#[derive(Debug)]
pub struct Channel {
    sender: ChannelSender,
    inbox: mpsc::Receiver<Message>,
    /// The start of the message that is being joined, and its remaining pieces.
    joining: Option<Box<(Vec<u8>, VecDeque<Bytes>)>>,
    is_pinned: bool,
}

/// § The reader joins the pieces, because the link's task also carries heartbeats and must make no long copy.
#[derive(Debug)]
enum Message {
    Whole(Bytes),
    Pieces(Box<[Bytes]>),
}

/// Sends on a channel without keeping it open.
#[derive(Clone)]
pub struct ChannelSender {
    link: Arc<Link>,
    id: ChannelId,
}

/// The channels of one link.
#[derive(Debug, Default)]
pub struct Channels {
    state: Mutex<State>,
    /// Shared by a main link and its side links.
    opened_count: Arc<AtomicU64>,
    load: Arc<ChannelLoad>,
}

/// What is under way on all channels with one peer. The server layer counts and bounds it.
#[derive(Debug, Default)]
pub struct ChannelLoad {
    /// This node's unannounced calls, and how much of them the peer has allowed.
    pub call_bytes: AtomicUsize,
    pub call_bytes_max: AtomicUsize,
    /// This node's unwritten responses. `drained` is notified when they fall.
    pub response_bytes: AtomicUsize,
    pub drained: Notify,
}

#[derive(Debug, Default)]
struct State {
    inboxes: BTreeMap<ChannelId, Inbox>,
    /// The peer is about to stop, or the link has ended, so nothing more is sent on channels that this node opens.
    is_peer_retired: bool,
    /// Signalled when the peer has confirmed this node's retirement.
    retiring: Option<oneshot::Sender<()>>,
}

#[derive(Debug)]
struct Inbox {
    /// `None` once the peer has confirmed that nothing more will come.
    sender: Option<mpsc::Sender<Message>>,
    /// The pieces received so far of an incomplete message.
    partial: Vec<Bytes>,
    partial_bytes: usize,
}

impl ChannelLoad {
    /// A shorter message is small beside its session, and touches no shared counter.
    pub const COUNTED_BYTES_MIN: usize = 2 << 10;
}

impl Channel {
    /// Opens a channel. `None` if the peer is stopping or the link has ended.
    pub(super) fn open(link: Arc<Link>) -> Option<Self> {
        let mut state = link.channels.state.lock();
        if state.is_peer_retired {
            return None;
        }
        let number = link.channels.opened_count.fetch_add(1, Ordering::Relaxed) + 1;
        let id = ChannelId { is_opened_here: true, number };
        let inbox = state.add(id);
        link.send_on_channel(ChannelFrame::signal(id, Piece::Open));
        drop(state);
        Some(Self { sender: ChannelSender { link, id }, inbox, joining: None, is_pinned: false })
    }

    pub fn sender(&self) -> &ChannelSender {
        &self.sender
    }

    pub fn load(&self) -> &Arc<ChannelLoad> {
        &self.sender.link.channels.load
    }

    /// The channel's number. Numbers ascend in the order in which a node opens its channels to one peer.
    pub fn number(&self) -> u64 {
        self.sender.id.number
    }

    /// The worker that runs the channel's link, if that is a side link.
    pub fn worker(&self) -> Option<usize> {
        self.sender.link.worker
    }

    /// Says that the other end holds state, so that a channel on another link cannot replace this one.
    pub fn pin(&mut self) {
        self.is_pinned = true;
    }

    /// The main link that the channel uses, if a channel on a side link may replace it.
    pub(super) fn movable_from(&self) -> Option<&Arc<Link>> {
        Some(&self.sender.link).filter(|link| link.worker.is_none() && !self.is_pinned)
    }

    /// Whether the peer has closed the channel, or the link has ended.
    pub fn is_closed(&self) -> bool {
        self.inbox.is_closed()
    }

    /// Waits for the next message. `None` once no more can arrive. Cancel-safe.
    pub async fn receive(&mut self) -> Option<Bytes> {
        if self.joining.is_none() {
            let pieces = match self.inbox.recv().await? {
                Message::Whole(bytes) => return Some(bytes),
                Message::Pieces(pieces) => pieces.into_vec(),
            };
            self.joining = Some(Box::new((Vec::with_capacity(pieces.iter().map(Bytes::len).sum()), pieces.into())));
        }
        let (joined, pieces) = self.joining.as_deref_mut()?;
        loop {
            pieces.drain(..pieces.len().min(JOINED_COUNT_MAX)).for_each(|piece| joined.extend_from_slice(&piece));
            if pieces.is_empty() {
                return self.joining.take().map(|joining| joining.0.into());
            }
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        let ChannelSender { link, id } = &self.sender;
        if link.channels.state.lock().inboxes.remove(id).is_some() {
            link.send_on_channel(ChannelFrame::signal(*id, Piece::Close));
        }
    }
}

impl ChannelSender {
    /// § False means that the peer will certainly never get the message.
    pub fn send(&self, message: Bytes) -> bool {
        assert!(message.len() <= CHANNEL_BYTES_MAX, "the server layer bounds its messages");
        // Held while the message is queued, so that the confirmation of a retirement cannot overtake it.
        let state = self.link.channels.state.lock();
        let is_open = state.inboxes.contains_key(&self.id) && !(self.id.is_opened_here && state.is_peer_retired);
        is_open && self.link.send_on_channel(ChannelFrame { channel: self.id, piece: Piece::Last, bytes: message })
    }
}

impl PartialEq for ChannelSender {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.link, &other.link) && self.id == other.id
    }
}

impl std::fmt::Debug for ChannelSender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.id.fmt(f)
    }
}

impl Channels {
    /// The channels of a side link.
    pub fn sibling(&self) -> Self {
        Self { state: Mutex::default(), opened_count: Arc::clone(&self.opened_count), load: Arc::clone(&self.load) }
    }

    /// Closes all channels. Called when the link has ended.
    pub fn close(&self) {
        *self.state.lock() = State { is_peer_retired: true, ..State::default() };
    }
}

impl Link {
    /// Asks the peer to send nothing more on the channels that it opens. § When the returned receiver yields `Ok`,
    /// everything that the peer sent on those channels has arrived, and the peer has received everything sent to it
    /// before this call.
    pub fn retire_channels(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.channels.state.lock();
        state.retiring =
            self.send_on_channel(ChannelFrame::signal(ChannelId::default(), Piece::Retire)).then_some(sender);
        receiver
    }

    /// Handles a received frame. Returns the new channel if the frame opens one.
    pub(super) fn receive_on_channel(self: &Arc<Self>, frame: ChannelFrame) -> Result<Option<Channel>, LinkError> {
        let id = frame.channel;
        let mut state = self.channels.state.lock();
        let refuse = || self.send_on_channel(ChannelFrame::signal(id, Piece::Close));
        match frame.piece {
            Piece::Open if id.is_opened_here || state.inboxes.contains_key(&id) => {
                return Err(LinkError::Damaged("a channel is opened twice"));
            }
            Piece::Open if state.inboxes.len() >= CHANNEL_COUNT_MAX => drop(refuse()),
            Piece::Open => {
                let sender = ChannelSender { link: self.clone(), id };
                return Ok(Some(Channel { sender, inbox: state.add(id), joining: None, is_pinned: false }));
            }
            Piece::Last | Piece::More => {
                // The local end of the channel may have been dropped meanwhile.
                let Some(inbox) = state.inboxes.get_mut(&id) else { return Ok(None) };
                if !inbox.take_in(frame) {
                    state.inboxes.remove(&id);
                    refuse();
                }
            }
            Piece::Close => drop(state.inboxes.remove(&id)),
            Piece::Retire => {
                state.is_peer_retired = true;
                self.send_on_channel(ChannelFrame::signal(ChannelId::default(), Piece::Retired));
            }
            Piece::Retired => {
                let served = state.inboxes.iter_mut().filter(|(id, _)| !id.is_opened_here);
                served.for_each(|(_, inbox)| inbox.sender = None);
                state.retiring.take().map(|retiring| retiring.send(()));
            }
        }
        Ok(None)
    }
}

impl State {
    fn add(&mut self, id: ChannelId) -> mpsc::Receiver<Message> {
        let (sender, receiver) = mpsc::channel(UNREAD_COUNT_MAX);
        self.inboxes.insert(id, Inbox { sender: Some(sender), partial: Vec::new(), partial_bytes: 0 });
        receiver
    }
}

impl Inbox {
    /// Adds a piece, and delivers the message if it is complete. False if the peer has exceeded a limit.
    fn take_in(&mut self, ChannelFrame { piece, bytes, .. }: ChannelFrame) -> bool {
        let message = if piece == Piece::Last && self.partial.is_empty() {
            Message::Whole(bytes)
        } else {
            // An empty piece takes memory too.
            self.partial_bytes += if piece == Piece::More { bytes.len().max(size_of::<Bytes>()) } else { bytes.len() };
            if self.partial_bytes > CHANNEL_BYTES_MAX {
                return false;
            }
            // A copy, because the piece would keep the link's whole read buffer alive.
            self.partial.push(Bytes::copy_from_slice(&bytes));
            if piece == Piece::More {
                return true;
            }
            self.partial_bytes = 0;
            Message::Pieces(std::mem::take(&mut self.partial).into())
        };
        self.sender.as_ref().is_some_and(|sender| sender.try_send(message).is_ok())
    }
}
