//! Heartbeats on the receiving side, answered without waiting for the disk.
//!
//! openraft renews a follower's promise not to vote as soon as a heartbeat arrives. The ordinary answer is sent only
//! when all earlier entries are on the disk. If that answer does not come at once, the leader is told of the promise
//! alone, which is all that its lease and its ReadIndex need.
//!
//! * § The promise is read from the Raft core, which is also what refuses votes. The core's vote must equal the
//!   heartbeat's, and must have been renewed after the heartbeat arrived.
//! * § The promise survives a restart, because a replica with a stored vote waits out all leases
//!   (`lease/restart_vote_delay.rs`). The leader counts a promise only after an ordinary answer, which proves that the
//!   vote is stored (`lease/acks.rs`).
//! * § A disk that takes longer than `DISK_WAIT_MAX` counts as hung. Its replica stops answering, which also limits how
//!   many answers the core holds back.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use openraft::alias::InstantOf;
use openraft::base::BoxStream;
use openraft::errors::Fatal;
use openraft::type_config::TypeConfigExt;

use super::codec::{AppendRequest, AppendResult};
use super::registry::Registered;
use crate::lease::DISK_WAIT_MAX;
use crate::types::{TypeConfig, Vote};

/// How long to wait for the ordinary answer, which is preferred because it also shows that the disk works.
const ANSWER_WAIT: Duration = Duration::from_millis(1);

type CoreAnswer = Result<AppendResult, Fatal<TypeConfig>>;

pub enum Answer {
    Core(CoreAnswer),
    /// The replica follows the sender. `accepted` is the vote of an earlier heartbeat that the core has accepted since.
    Promise {
        accepted: Option<Vote>,
    },
}

/// A heartbeat whose ordinary answer has not come yet.
struct Unanswered {
    vote: Vote,
    arrived: InstantOf<TypeConfig>,
    answer: BoxStream<'static, CoreAnswer>,
}

/// The core's answers to heartbeats. An acceptance is held back until the appends that arrived earlier are answered.
///
/// § openraft waits only for the entries that the heartbeat names, which the follower has acknowledged already. It
/// would answer at once with a hung disk, and the leader would take that follower for fit to lead or to vote.
fn ordinary_answers(
    replica: &Registered,
    requests: BoxStream<'static, AppendRequest>,
) -> BoxStream<'static, CoreAnswer> {
    let backlog = Arc::clone(&replica.backlog);
    let answers = replica.port.stream_append(requests).then(move |answer| {
        let cleared = backlog.cleared();
        async move {
            if matches!(answer, Ok(Ok(_))) {
                cleared.await;
            }
            answer
        }
    });
    answers.boxed()
}

/// Answers each heartbeat, in order. Like openraft's stream, this one ends after its first error.
pub fn answer_all(replica: Arc<Registered>, requests: BoxStream<'static, AppendRequest>) -> BoxStream<'static, Answer> {
    let answers = stream::unfold(Some((replica, requests, None)), |state| async move {
        let (replica, mut requests, mut oldest) = state?;
        let answer = answer(&replica, requests.next().await?, &mut oldest).await?;
        let goes_on = matches!(answer, Answer::Core(Ok(Ok(_))) | Answer::Promise { .. });
        Some((answer, goes_on.then_some((replica, requests, oldest))))
    });
    answers.boxed()
}

/// Answers one heartbeat. `oldest` is the oldest heartbeat without an ordinary answer, and its age shows how long
/// the disk is taking. Returns `None` to end the stream.
async fn answer(replica: &Registered, request: AppendRequest, oldest: &mut Option<Unanswered>) -> Option<Answer> {
    let mut accepted = None;
    if let Some(Unanswered { vote, arrived, answer }) = oldest {
        let is_hung = TypeConfig::now() - *arrived > DISK_WAIT_MAX;
        let late = if is_hung { Some(answer.next().await) } else { answer.next().now_or_never() };
        if let Some(late) = late {
            late?.ok()?.ok()?;
            accepted = Some(*vote);
            *oldest = None;
        }
    }
    let vote = request.vote;
    let arrived = TypeConfig::now();
    let mut answer = ordinary_answers(replica, stream::iter([request]).boxed());
    let has_promised = async {
        tokio::time::sleep(ANSWER_WAIT).await;
        replica.port.has_renewed(vote, arrived).await
    };
    tokio::select! {
        biased;
        answer = answer.next() => return answer.map(Answer::Core),
        true = has_promised => (),
    }
    oldest.get_or_insert(Unanswered { vote, arrived, answer });
    Some(Answer::Promise { accepted })
}
