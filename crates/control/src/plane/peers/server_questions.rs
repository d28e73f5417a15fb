//! Carries questions between the server layers of two nodes. This layer does not know what they mean.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use kvorum_raft::{Ask, PeerState};
use kvorum_topology::NodeId;
use tokio::sync::{Semaphore, mpsc};

use crate::plane::peers::handle::Peers;
use crate::plane::peers::inbox::Question;

/// Questions that wait for this node's server layer. Further ones get no answer.
const INBOX_MAX: usize = 1024;
/// § Limit on the questions in flight to all peers together. Clients cause these questions, and must not use up a
/// link's request slots, which Raft needs.
const ASKED_AT_ONCE: usize = 64;
/// A live peer answers a ping sooner than this.
const SILENCE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct ServerQuestions {
    inbox: OnceLock<mpsc::Sender<Question>>,
    places: Semaphore,
}

impl Default for ServerQuestions {
    fn default() -> Self {
        Self { inbox: OnceLock::new(), places: Semaphore::new(ASKED_AT_ONCE) }
    }
}

impl Peers {
    /// The questions that peers ask with [`Self::ask_server`]. Only the first call gets any.
    pub fn server_questions(&self) -> mpsc::Receiver<Question> {
        let (sender, receiver) = mpsc::channel(INBOX_MAX);
        self.server_questions.inbox.get_or_init(|| sender);
        receiver
    }

    /// Peers that are worth asking. One that has fallen silent is left out before its connection is closed.
    pub fn responsive_peers(&self) -> Vec<NodeId> {
        heard(self.states()).chain(self.responsive_proxies()).collect()
    }

    /// The proxies among [`Self::responsive_peers`]. Between two proxies, the server in the middle checks for silence.
    pub(in crate::plane) fn responsive_proxies(&self) -> Vec<NodeId> {
        heard(self.transport.proxies()).chain(self.relayed_proxies()).collect()
    }

    /// `None` if the peer does not answer in time.
    pub async fn ask_server(&self, node: NodeId, body: &[u8], wait_max: Duration) -> Option<Bytes> {
        let asking = async {
            let _place = self.server_questions.places.acquire().await.ok()?;
            self.ask(node, Ask::Server, body, wait_max).await.ok()
        };
        tokio::time::timeout(wait_max, asking).await.ok()?
    }

    /// Queues a question for the server layer. If it is dropped instead, the asker is told that there is no answer.
    pub(in crate::plane) fn offer_server_question(&self, question: Question) {
        if let Some(inbox) = self.server_questions.inbox.get() {
            let _ = inbox.try_send(question);
        }
    }
}

fn heard(peers: Vec<PeerState>) -> impl Iterator<Item = NodeId> {
    peers.into_iter().filter(|peer| peer.silent_for.is_some_and(|silence| silence < SILENCE_MAX)).map(|peer| peer.node)
}
