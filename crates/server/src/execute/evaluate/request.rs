//! A transaction, a script or a plain command beside them on its way to be evaluated, and the answer that comes back.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kvorum_command::acl::Permissions;
use kvorum_command::{ChannelKind, Flag, NodeCommand, Row, Run, keys_of};
use kvorum_group::CallId;
use kvorum_keyspace::Marking;
use kvorum_protocol::Protocol;
use kvorum_protocol::slot::KeySlot;
use serde::{Deserialize, Serialize};

use crate::clients::Client;
use crate::execute::evaluate::tally::Tally;
use crate::pubsub::MessageId;
use crate::session::{NoticeSource, Queued, QueuedList, Watched};
use crate::shared::Shared;

#[derive(Debug)]
pub struct Request {
    /// EXEC, the command that runs the script, or the plain command.
    pub row: &'static Row,
    pub work: Work,
    /// The slot of its first key, by which it is routed; `None` if it names no key.
    pub key_slot: Option<KeySlot>,
    pub bytes: usize,
}

#[derive(Debug)]
pub enum Work {
    Transaction {
        commands: QueuedList,
        watched: Option<Box<Watched>>,
    },
    Script(Queued),
    /// A plain command with keys, which does not block.
    Command(Queued),
}

/// A request, and the key slot that it is routed by.
pub type Routable = (Arc<Request>, KeySlot);

/// The requests of one connection that one group evaluates in order. The answers are those of a prefix.
#[derive(Debug, Default)]
pub struct EvaluationBatch {
    pub requests: Vec<Routable>,
    /// § Only the first so many may publish. A later request that tries ends the batch, and does not happen.
    pub publishing_count: usize,
}

/// The connection that the requests come from, as it was when they came.
#[derive(Debug, Clone)]
pub struct Caller {
    pub shared: Arc<Shared>,
    pub client: Arc<Client>,
    /// For the commands that scripts call. The client's node has checked all others.
    pub permissions: Arc<Permissions>,
    pub protocol: Protocol,
    pub database: u8,
    pub marking: Marking,
    pub notice_source: Option<NoticeSource>,
    /// Set if the requests were forwarded with a ticket.
    pub call: Option<CallId>,
    /// A request that needs no evaluation, and finds no memory for one, may end in order to be planned.
    pub may_plan: bool,
}

/// § An answer from an evaluation is true, and may be acted on, only once its entry has been committed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Answer {
    pub pieces: Vec<Piece>,
    /// Those that the connection has to publish; see `messages.rs`.
    pub messages: Vec<Message>,
    /// Whether it has messages that its leader publishes.
    pub has_published: bool,
    /// Those messages, if the call has a ticket.
    #[serde(skip)]
    pub handed_over: Vec<Message>,
    pub tally: Tally,
    /// The time of its evaluation at this node.
    pub took: Duration,
    /// How long this node has waited for it, if it was forwarded.
    #[serde(skip)]
    pub waited: Option<Duration>,
    /// The commands of a transaction that took long, by their index.
    #[serde(skip)]
    pub long_commands: Vec<(usize, Duration)>,
}

/// What the connection does with an answer, in order.
#[derive(Debug, Serialize, Deserialize)]
pub enum Piece {
    /// Sends this part of the reply.
    Reply(BytesMut),
    /// Runs the transaction's command with this index, which touches no keys, and sends its reply.
    Command(usize),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Message {
    pub kind: ChannelKind,
    pub channel: Bytes,
    pub body: Bytes,
    #[serde(skip)]
    pub id: Option<MessageId>,
}

impl EvaluationBatch {
    pub fn all(&self) -> impl Iterator<Item = &Request> + Clone {
        self.requests.iter().map(|(request, _)| &**request)
    }

    pub fn bytes(&self) -> usize {
        self.all().map(|request| request.bytes).sum()
    }

    /// The index of the first plain command behind a script or transaction, or the other way round.
    pub fn first_change_of_kind(&self) -> Option<usize> {
        self.requests.windows(2).position(|pair| pair[0].0.is_plain() != pair[1].0.is_plain()).map(|at| at + 1)
    }

    pub fn may_publish(&self) -> bool {
        self.all().take(self.publishing_count).any(Request::may_publish)
    }
}

impl Piece {
    pub fn bytes(&self) -> usize {
        match self {
            Self::Reply(bytes) => size_of::<Self>() + bytes.len(),
            Self::Command(_) => size_of::<Self>(),
        }
    }
}

impl Answer {
    /// The memory of its pieces.
    pub fn bytes(&self) -> usize {
        self.pieces.iter().map(Piece::bytes).sum()
    }

    /// The beginning of the reply.
    pub fn first_reply(&self) -> &[u8] {
        if let Some(Piece::Reply(reply)) = self.pieces.first() { reply } else { &[] }
    }

    /// Whether the commands that it leaves to the connection are such commands of `request`.
    pub fn fits(&self, request: &Request) -> bool {
        self.pieces.iter().all(|piece| match piece {
            Piece::Reply(_) => true,
            Piece::Command(index) => {
                request.commands().get(*index).is_some_and(|command| matches!(command.row.run, Run::Node(_)))
            }
        })
    }
}

impl Request {
    pub fn commands(&self) -> &[Queued] {
        match &self.work {
            Work::Transaction { commands, .. } => commands,
            Work::Script(call) | Work::Command(call) => std::slice::from_ref(call),
        }
    }

    pub fn is_plain(&self) -> bool {
        matches!(self.work, Work::Command(_))
    }

    /// Whether `test` holds for any key that its commands declare.
    pub fn names_any(&self, mut test: impl FnMut(&[u8]) -> bool) -> bool {
        self.commands().iter().any(|Queued { row, args }| keys_of(row, &args.args()).any(&mut test))
    }

    /// The rows of its commands, each once.
    pub fn rows(&self) -> &[&'static Row] {
        match &self.work {
            Work::Transaction { commands, .. } => commands.rows(),
            Work::Script(call) | Work::Command(call) => std::slice::from_ref(&call.row),
        }
    }

    pub fn has_script(&self) -> bool {
        self.rows().iter().any(|row| matches!(row.run, Run::Node(NodeCommand::Eval(_))))
    }

    pub fn watched(&self) -> Option<&Watched> {
        match &self.work {
            Work::Transaction { watched, .. } => watched.as_deref().filter(|watched| watched.count() > 0),
            Work::Script(_) | Work::Command(_) => None,
        }
    }

    /// False if running it twice does no harm.
    pub fn may_write(&self) -> bool {
        self.rows().iter().any(|row| match row.run {
            Run::Read(_) => false,
            Run::Node(NodeCommand::Eval(_)) => !row.has(Flag::Readonly),
            Run::Node(_) | Run::Write { .. } | Run::Logged { .. } | Run::Container => true,
        })
    }

    /// False if it has neither a script nor a command that publishes.
    pub fn may_publish(&self) -> bool {
        self.rows().iter().any(|row| matches!(row.run, Run::Node(NodeCommand::Eval(_) | NodeCommand::Publish(_))))
    }

    /// Whether it may change the connection or the node in a way that later requests have to see.
    pub fn is_barrier(&self) -> bool {
        self.rows().iter().any(|row| match row.run {
            Run::Node(command) => {
                !matches!(command, NodeCommand::Eval(_) | NodeCommand::Ping | NodeCommand::Publish(_))
            }
            Run::Read(_) | Run::Write { .. } | Run::Logged { .. } | Run::Container => false,
        })
    }
}
