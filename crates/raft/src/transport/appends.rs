//! Hot path. Appends on the receiving side: one long-lived `stream_append` per link, replica and lane.
//!
//! openraft's stream answers in order and ends at the first error. The ids of its requests are queued in the same
//! order. When the stream ends, the requests still queued are refused, and the next frame opens a new stream.
//! Heartbeats have their own stream, so that they do not wait behind entries that are being written to disk; see
//! `heartbeats.rs`.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::backlog::Unwritten;
use super::codec::{AppendRequest, encode_append_answer};
use super::errors::Refusal;
use super::frame::Kind;
use super::heartbeats::{self, Answer};
use super::link::Link;
use super::registry::Registered;
use super::tasks::Tasks;
use crate::types::{LogId, Vote};

/// Limit on the requests that wait for the Raft core. A sender keeps at most 64 in flight, but may restart its stream.
const APPENDS_WAITING_MAX: usize = 256;

#[derive(Default)]
struct Waiting {
    /// The id of each unanswered request, the vote of the leader that sent it, and its place in the replica's backlog
    /// if it has entries.
    requests: VecDeque<(u64, Vote, Option<Unwritten>)>,
    /// The vote of the leader whose request was accepted last. That leader's later requests follow entries that this
    /// replica has, unless a request was refused in between.
    accepted: Option<Vote>,
    ended: bool,
}

impl Waiting {
    /// Caps the leader's commit index at the request's last entry, or at its previous log id if it has no entries
    /// (Raft's figure 2, `AppendEntries`, step 5).
    ///
    /// § Without the cap, openraft would remember the higher commit index until the entries arrived. Those entries can
    /// be lost if every node that has them loses power and the operator accepts the loss. Other entries then take their
    /// indexes, and openraft would treat these as committed, or skip them.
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
        let ids = Arc::clone(&waiting);
        let replica = Arc::clone(&registered);
        let pump = async move {
            let requests = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context)).boxed();
            let answers = if kind != Kind::Heartbeat {
                replica.port.stream_append(requests).map(Answer::Core).boxed()
            } else {
                heartbeats::answer_all(Arc::clone(&replica), requests)
            };
            tokio::select! {
                biased;
                () = answer_in_order(&replica, answers, &ids, &link) => {}
                () = replica.gone() => {}
            }
            let mut ids = ids.lock();
            ids.ended = true;
            ids.requests.drain(..).for_each(|(request, ..)| link.refuse(request, Refusal::Stopped));
        };
        tasks.spawn_on(&runtime, pump);
        Self { registered, waiting, input }
    }

    /// Queues the request for the core. If the stream has ended, returns the request so that it can go to a new stream.
    pub fn push(&self, request: u64, mut append: AppendRequest, link: &Link) -> Result<(), AppendRequest> {
        // Queue the id and the request under one lock, so that the pump cannot end in between and leave it unanswered.
        let mut waiting = self.waiting.lock();
        if waiting.ended {
            return Err(append);
        }
        // § Trust a commit index only from the leader's own term. An earlier term's entries may have been lost since.
        append.leader_commit = append.leader_commit.filter(|committed| committed.leader_id == append.vote.leader_id);
        {
            let mut heard = self.registered.place.heard_commit.lock();
            *heard = append.leader_commit.max(*heard);
        }
        let unsent_commit = append.leader_commit;
        let vote = append.vote;
        append.leader_commit = waiting.commit_here(&append);
        let has_entries = !append.entries.is_empty();
        match self.input.try_send(append) {
            Ok(()) => waiting.requests.push_back((request, vote, has_entries.then(|| self.registered.backlog.enter()))),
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
        // The core may answer while `push` still holds the lock. Once the lock is free, the id is queued.
        let request = {
            let mut waiting = waiting.lock();
            let (request, vote, _) =
                waiting.requests.pop_front().expect("openraft answers each request once, in order");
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
                // If the replica stopped unexpectedly, the failure watch reports the cause.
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
    use crate::types::{Batch, Entry, LeaderId};

    #[test]
    fn a_commit_counts_as_far_as_its_entries_are_here() {
        let id = |index| LogId { leader_id: LeaderId { term: 4, node_id: 1 }, index };
        let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Normal(Batch::default()) };
        let current = Vote::new_committed(4, 1);
        let former = Vote::new_committed(3, 1);
        for (accepted, previous, entries, committed, here) in [
            (current, Some(7), vec![], 9, Some(7)),
            (current, Some(7), vec![], 5, Some(5)),
            (current, Some(7), vec![8, 9], 12, Some(9)),
            (current, Some(7), vec![8, 9], 8, Some(8)),
            (current, None, vec![], 9, None),
            // This leader has had no request accepted yet, so entry 7 is not known to be here.
            (former, Some(7), vec![], 9, None),
        ] {
            let waiting = Waiting { accepted: Some(accepted), ..Waiting::default() };
            let entries = entries.into_iter().map(entry).collect();
            let prev_log_id = previous.map(id);
            let leader_commit = Some(id(committed));
            let append = AppendRequest { vote: current, prev_log_id, entries, leader_commit };
            assert_eq!(waiting.commit_here(&append), here.map(id), "{append:?}");
        }
    }
}
