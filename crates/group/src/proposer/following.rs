//! How the writes of a followed Redis get into the log, and how all other writes are kept out of it.
//!
//! § A chunk with a FOLLOW op gets an entry of its own. It is proposed when all earlier entries are applied, and
//! nothing else is proposed until it is applied too. So the proposer always knows whether the group follows. No
//! client's write is logged after REPLICAOF, and no write of the source is logged after REPLICAOF NO ONE, twice, or out
//! of order.
//!
//! § A PAUSE op is fenced in the same way, so no client's write is logged during a pause.

use kvorum_protocol::slot::Slot;
use kvorum_raft::batch::BatchKind;

use crate::proposal::{Chunk, FollowFence, Submission, reroute};
use crate::proposer::append::Proposal;
use crate::proposer::round::Round;
use crate::state_machine::GroupState;

#[derive(Default)]
pub struct FollowGate {
    /// An entry with a fenced op may be in flight.
    awaits_fenced: bool,
}

impl FollowGate {
    /// Proposes the fenced chunks, and re-routes the writes that are not allowed after them. `None` if the leadership
    /// has ended or is being handed over.
    pub async fn propose_fenced(&mut self, round: &mut Round<'_>, submissions: &mut Vec<Submission>) -> Option<()> {
        let has_fence = || submissions.iter().any(|submission| submission.chunk.fence.is_some());
        if !self.awaits_fenced && !round.state().is_following() && !round.state().is_paused() && !has_fence() {
            return Some(());
        }
        loop {
            round.await_applied().await?;
            self.awaits_fenced = false;
            let next = submissions.iter_mut().enumerate().find_map(|(at, one)| Some((at, *one.chunk.fence.take()?)));
            let Some((at, fence)) = next else {
                reroute(submissions.extract_if(.., |submission| round.is_shut_out(&submission.chunk)));
                return Some(());
            };
            let submission = submissions.remove(at);
            if !holds(fence, &submission.chunk, round.state()) {
                reroute([submission]);
                continue;
            }
            let is_isolated = matches!(
                fence,
                FollowFence::Link { has_transaction: true, .. } | FollowFence::Stream { has_transaction: true }
            );
            let kind = if is_isolated { BatchKind::Isolated } else { BatchKind::Ops };
            let entry = round.next_entry();
            self.awaits_fenced = true;
            round
                .propose_as(Proposal { kind, entry, submissions: vec![submission], load: None, evaluated_bytes: 0 })
                .await;
        }
    }
}

fn holds(fence: FollowFence, chunk: &Chunk, state: &GroupState) -> bool {
    match fence {
        FollowFence::Link { version, .. } => state.following.lock().version == version,
        FollowFence::Stream { .. } => chunk.stream_step().is_some_and(|step| state.admits(&step)),
        FollowFence::Rewind => state.is_following(),
        FollowFence::Pause => true,
        FollowFence::Loaded { generation } => {
            let following = state.following.lock();
            following.generation == generation && following.point.is_some()
        }
        FollowFence::Operator { generation } => {
            let is_vacant = state.is_vacant() && Slot::all().all(|slot| state.keyspace.owns(slot));
            let following = state.following.lock();
            following.generation == generation && (following.source.is_some() || is_vacant)
        }
    }
}
