//! Whether the following of a Redis can end without a loss.
//!
//! § A load deletes the old keys first, and the end of following drops a part of a snapshot. If the source has died,
//! the snapshot in the spool is the only copy. So REPLICAOF NO ONE is refused from the start of a snapshot's transfer
//! until its last key is in. A living source may begin a load behind the check, so the end is also fenced:
//!
//! * With one group, the leader logs the end only if no load has begun ([`fence_against_load`]).
//! * With streams, the end replaces the version of the meta group's record that was read before the check. A link
//!   raises that version before it loads (`transfer/follow/link.rs`).

use futures_util::future::join_all;
use kvorum_group::{FollowFence, FollowState, Group};
use kvorum_raft::Ask;
use kvorum_topology::{FollowStatus, LinkState, StreamStatus};
use tokio::time::Instant;

use crate::plane::settings::cluster_config::ClusterSettings;
use crate::plane::settings::following::{FollowError, FollowRefusal, RETRY_PAUSE, STATUS_WAIT_MAX};
use crate::plane::settings::stream_calls::StreamCall;

impl ClusterSettings {
    /// A link reports the end of its load a moment after readers have seen it, so a load gets a short time to end.
    pub(super) async fn check_no_load(&self) -> Result<(), FollowRefusal> {
        let deadline = Instant::now() + STATUS_WAIT_MAX;
        loop {
            let Some((whole, streams)) = self.status_from_leaders().await? else { return Ok(()) };
            match judge(&whole, &streams) {
                Err(FollowRefusal::Loading) if Instant::now() < deadline => tokio::time::sleep(RETRY_PAUSE).await,
                judged => return judged,
            }
        }
    }

    /// § Fails unless every leader answers, after it has applied its log. Other replicas may not know of a load yet.
    async fn status_from_leaders(&self) -> Result<Option<(FollowStatus, Vec<StreamStatus>)>, FollowError> {
        let topology = self.replicas.newest_topology();
        let calls: Vec<_> = topology.groups_in_use().map(|group| StreamCall::new(group, None)).collect();
        if join_all(calls.iter().map(|call| self.call_group(call, &[]))).await.iter().any(Result::is_err) {
            return Err(FollowError::Unknown);
        } else if topology.follows_streams() {
            return self.complete_streams_status(&topology).await.map(Some).ok_or(FollowError::Unknown);
        }
        let whole: Option<FollowStatus> = match self.first_replica().filter(|group| group.leads()) {
            Some(group) => group.follow_status(),
            None => self.ask_leader(Ask::FollowStatus, &[], STATUS_WAIT_MAX).await.ok_or(FollowError::Unknown)?,
        };
        Ok(whole.map(|whole| (whole, Vec::new())))
    }
}

/// The fence under which the leader may log the end of following, or `None` during a load. § `known` must be read
/// before this call, so that the fence covers every op that the status does not show.
pub(super) fn fence_against_load(group: &Group, known: &FollowState) -> Option<FollowFence> {
    group.follow_status().map_or(Ok(()), |status| judge(&status, &[])).ok()?;
    Some(match known.point {
        Some(_) => FollowFence::Loaded { generation: known.generation },
        // The group has no keys yet, and the link's next op would begin a load.
        None => FollowFence::Link { version: known.version, has_transaction: false },
    })
}

fn judge(whole: &FollowStatus, streams: &[StreamStatus]) -> Result<(), FollowRefusal> {
    let links = || streams.iter().map(|stream| &stream.link).chain([&whole.link]);
    let lacks_snapshot = whole.replication_id.is_empty();
    if links().all(|link| link.state != LinkState::Sync) && !(lacks_snapshot && whole.key_count > 0) {
        return Ok(());
    }
    let obstacle = match whole.link.state {
        LinkState::Sync | LinkState::Connected => whole.link.trouble.as_deref(),
        LinkState::Connecting | LinkState::Stopped => whole.link.trouble.as_deref().or(Some("the link is down")),
    };
    match obstacle.filter(|_| lacks_snapshot) {
        Some(obstacle) => Err(FollowRefusal::Unfinished(obstacle.to_owned())),
        None => Err(FollowRefusal::Loading),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::LinkState::{Connected, Connecting, Stopped, Sync};
    use kvorum_topology::LinkStatus;

    use super::*;

    #[test]
    fn following_ends_only_with_a_whole_copy_or_with_nothing_to_lose() {
        let unfinished = |reason: &str| Err(FollowRefusal::Unfinished(reason.to_owned()));
        for (id, key_count, state, trouble, expected) in [
            ("", 0, Connecting, Some("refused"), Ok(())),
            ("", 0, Stopped, Some("a foreign type"), Ok(())),
            ("id", 5, Connected, None, Ok(())),
            ("id", 5, Connecting, Some("refused"), Ok(())),
            ("id", 5, Sync, None, Err(FollowRefusal::Loading)),
            ("", 0, Sync, None, Err(FollowRefusal::Loading)),
            ("", 5, Sync, Some("no memory"), unfinished("no memory")),
            ("", 5, Connecting, None, unfinished("the link is down")),
        ] {
            let link = LinkStatus { state, trouble: trouble.map(str::to_owned), ..LinkStatus::default() };
            let replication_id = id.to_owned();
            let whole = FollowStatus { host: String::new(), port: 1, replication_id, offset: 0, key_count, link };
            assert_eq!(judge(&whole, &[]), expected, "{whole:?}");
        }
    }
}
