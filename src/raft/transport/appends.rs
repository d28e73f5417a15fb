//! Hot path. Appends on the receiving side: one long-lived `stream_append` per link, replica and lane.
//!
//! openraft's stream answers in order and ends with the first error. The ids of requests in it are kept in the same order;
//! when it ends, those still there are refused, and the next frame opens a new stream. Heartbeats have a stream of their
//! own, or they would wait behind entries that are being written to disk; see `heartbeats.rs`.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::codec::{AppendRequest, encode_append_answer};
use super::errors::Refusal;
use super::frame::Kind;
use super::heartbeats::{self, Answer, PROMISE_LEVEL};
use super::link::Link;
use super::registry::Registered;
use super::tasks::Tasks;
use crate::raft::types::{LogId, Vote};

/// Requests that wait for the core. A sender keeps at most 64 in flight, but may start over.
const APPENDS_WAITING_MAX: usize = 256;

#[derive(Default)]
struct Waiting {
    /// Ids, and the leaderships they are of.
    requests: VecDeque<(u64, Vote)>,
    /// The leadership whose request was accepted last: what it sends from then on follows entries that are here, unless one was refused in between.
    accepted: Option<Vote>,
    ended: bool,
}

impl Waiting {
    /// As far as the request's own entries, or those they follow, are committed: Raft's figure 2, `AppendEntries`, 5.
    ///
    /// § openraft would remember the rest until it has the entries. When those are lost with the power of all who had them, and the operator accepts that, others
    /// come in their place, which it would take for committed, or pass over.
    fn commit_here(&self, append: &AppendRequest) -> Option<LogId> {
        let last = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id)?;
        let committed = append.leader_commit.filter(|_| self.accepted == Some(append.vote))?;
        Some(if committed.index < last.index { committed } else { last })
    }
}

pub struct AppendStream {
    pub registered: Arc<Registered>,
    waiting: Arc<Mutex<Waiting>>,
    input: mpsc::Sender<AppendRequest>,
}

impl AppendStream {
    pub fn open(registered: Arc<Registered>, kind: Kind, link: Arc<Link>, tasks: &Tasks) -> Self {
        let (input, mut receiver) = mpsc::channel(APPENDS_WAITING_MAX);
        let waiting = Arc::new(Mutex::new(Waiting::default()));
        let runtime = registered.runtime.clone();
        let (ids, replica) = (Arc::clone(&waiting), Arc::clone(&registered));
        let pump = async move {
            let requests = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context)).boxed();
            let answers = if kind == Kind::Heartbeat && link.carries(PROMISE_LEVEL) {
                heartbeats::answer_all(replica.port.clone(), requests)
            } else {
                replica.port.stream_append(requests).map(Answer::Core).boxed()
            };
            tokio::select! {
                biased;
                () = answer_in_order(&replica, answers, &ids, &link) => {}
                () = replica.gone() => {}
            }
            let mut ids = ids.lock();
            ids.ended = true;
            ids.requests.drain(..).for_each(|(request, _)| link.refuse(request, Refusal::Stopped));
        };
        tasks.spawn_on(&runtime, pump);
        Self { registered, waiting, input }
    }

    /// False if the stream has ended and a new one is needed.
    pub fn push(&self, request: u64, mut append: AppendRequest, link: &Link) -> Result<(), AppendRequest> {
        // The id and the request enter under one lock, so the pump cannot end between them and leave one unanswered.
        let mut waiting = self.waiting.lock();
        if waiting.ended {
            return Err(append);
        }
        // § A leader commits only by entries of its own term: what it remembers of an earlier one may have been lost.
        append.leader_commit = append.leader_commit.filter(|committed| committed.leader_id == append.vote.leader_id);
        {
            let mut heard = self.registered.place.heard_commit.lock();
            *heard = append.leader_commit.max(*heard);
        }
        let (unsent_commit, vote) = (append.leader_commit, append.vote);
        append.leader_commit = waiting.commit_here(&append);
        match self.input.try_send(append) {
            Ok(()) => waiting.requests.push_back((request, vote)),
            Err(mpsc::error::TrySendError::Full(_)) => link.refuse(request, Refusal::Busy),
            Err(mpsc::error::TrySendError::Closed(append)) => {
                return Err(AppendRequest { leader_commit: unsent_commit, ..append });
            }
        }
        Ok(())
    }
}

async fn answer_in_order(
    registered: &Registered,
    mut answers: openraft::base::BoxStream<'static, Answer>,
    waiting: &Mutex<Waiting>,
    link: &Link,
) {
    while let Some(answer) = answers.next().await {
        // The core may answer before `push` has let go of the lock, but not before the id is in.
        let request = {
            let mut waiting = waiting.lock();
            let (request, vote) = waiting.requests.pop_front().expect("openraft answers each request once, in order");
            match answer {
                Answer::Core(Ok(Ok(_))) => waiting.accepted = Some(vote),
                Answer::Core(_) => (),
                Answer::Promise { accepted } => waiting.accepted = accepted.or(waiting.accepted),
            }
            request
        };
        match answer {
            Answer::Promise { .. } => link.refuse(request, Refusal::Syncing),
            Answer::Core(Ok(result)) => link.answer(request, encode_append_answer(&result)),
            Answer::Core(Err(fatal)) => {
                // The failure watch says why a replica ended that was not told to.
                tracing::debug!(group = %registered.group, replica = %registered.replica, %fatal, "append refused: the replica has stopped");
                link.refuse(request, Refusal::Stopped);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::types::{Batch, Entry, LeaderId};

    #[test]
    fn a_commit_counts_as_far_as_its_entries_are_here() {
        let id = |index| LogId { leader_id: LeaderId { term: 4, node_id: 1 }, index };
        let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Normal(Batch::default()) };
        let (current, former) = (Vote::new_committed(4, 1), Vote::new_committed(3, 1));
        for (accepted, previous, entries, committed, here) in [
            (current, Some(7), vec![], 9, Some(7)),
            (current, Some(7), vec![], 5, Some(5)),
            (current, Some(7), vec![8, 9], 12, Some(9)),
            (current, Some(7), vec![8, 9], 8, Some(8)),
            (current, None, vec![], 9, None),
            // Whether entry 7 is here, nobody has said yet.
            (former, Some(7), vec![], 9, None),
        ] {
            let waiting = Waiting { accepted: Some(accepted), ..Waiting::default() };
            let entries = entries.into_iter().map(entry).collect();
            let (prev_log_id, leader_commit) = (previous.map(id), Some(id(committed)));
            let append = AppendRequest { vote: current, prev_log_id, entries, leader_commit };
            assert_eq!(waiting.commit_here(&append), here.map(id), "{append:?}");
        }
    }
}
