//! Why a standby needs a copy, in the words of its log.

use kvorum_group::{PairChange, PairState};
use kvorum_protocol::slot::Slot;
use kvorum_topology::GroupId;

/// Why the source's logs no longer continue slots that the standby has followed so far.
#[derive(Debug, thiserror::Error)]
pub(super) enum Loss {
    #[error("the next writes lack memory at the source or here")]
    LackOfMemory,
    #[error(
        "the source's log no longer continues this standby; it keeps at most standby-log-bytes, and less if it lacks \
         memory or disk space"
    )]
    PurgedLog,
    /// Holds the op's command and first argument.
    #[error("the write {0} cannot be divided, and only some of its keys are followed here")]
    IndivisibleOp(String),
    #[error("the source has been a standby itself meanwhile")]
    SourceWasStandby,
    #[error("the source has followed a Redis meanwhile")]
    SourceFollowedRedis,
    #[error("the last writes to slot {} before its move were in the log of a dissolved group", .0.get())]
    MissedMove(Slot),
    #[error("slot {} has moved between groups whose clocks differ, which has changed its expiry times", .0.get())]
    ShiftedSlot(Slot),
    #[error("the source has dissolved its group {0} before this standby had read all of that group's log")]
    DissolvedGroup(GroupId),
}

impl Loss {
    /// The change that makes the lost slots stale.
    pub fn change(&self) -> PairChange {
        match self {
            Self::LackOfMemory
            | Self::PurgedLog
            | Self::IndivisibleOp(_)
            | Self::SourceWasStandby
            | Self::SourceFollowedRedis => PairChange::LoseAll,
            Self::MissedMove(slot) | Self::ShiftedSlot(slot) => PairChange::Lose(*slot),
            Self::DissolvedGroup(group) => PairChange::Close(*group),
        }
    }
}

/// What the group's state tells about a copy that begins. A [`Loss`] is not in that state: the leader that found the
/// loss has logged it.
pub(super) fn reason_of_copy(state: &PairState) -> &'static str {
    if state.copied_slots == 0 {
        "this is the first copy since the cluster became a standby"
    } else if !state.missing_slots().is_empty() {
        "an earlier copy was not finished"
    } else {
        "see the warning that the standby needs a new copy, here or at the group's previous leader"
    }
}
