//! Cleans up after a failed migration, and says what state both sides are in and what to do next.
//!
//! § A whole copy is never deleted here, nor a load that can still finish: if the source has died, the cluster has the
//! only copy. Following that this run did not start is not ended either.

use kvorum_config::HostPort;
use kvorum_topology::{FollowStatus, LinkState};

use super::error::MigrateError;
use super::sides::Sides;
use crate::error::TransferError;
use crate::follow::LinkError;

pub const NOT_CUT_OVER: &str = "Nothing was cut over, and the source goes on as it was.";
const ONLY_COPY: &str = "If the source has died, the cluster may hold the only copy. To keep the copy, send the \
                         cluster REPLICAOF NO ONE and nothing else.";
const HALFWAY: &str = "The cut-over is unfinished, and both sides may refuse writes. Run this command again. To go back \
                       instead, check that the cluster's ROLE is still slave, and send REPLICAOF NO ONE and CONFIG \
                       REWRITE to the source.";
const HALFWAY_SHARDS: &str = "The cut-over is unfinished, and both sides may refuse writes. Run this command again. To go \
                              back instead, check that the cluster's ROLE is still slave, and on each node of the source \
                              set min-replicas-to-write back and send CONFIG REWRITE.";
const ANY_MASTER: &str = "In cluster mode, a node that leads no group refuses FLUSHALL; send it to another.";
const SENTINELS: &str = "The source's Sentinels remember the cluster as a replica. Once it no longer follows, run \
                         SENTINEL RESET on each of them.";

/// What this run has done and seen so far.
#[derive(Default)]
pub struct Attempt {
    /// The cluster followed nothing before this run sent it REPLICAOF.
    pub has_started_following: bool,
    /// Sentinels watch the source.
    pub is_watched: bool,
}

impl Attempt {
    /// Undoes a copy that has failed, and returns the message for the operator.
    pub fn fail(&self, error: &MigrateError, sides: &mut Sides, node: &HostPort) -> String {
        if let MigrateError::Halfway(_) = error {
            return format!("{error}\n{}", if sides.shards.is_some() { HALFWAY_SHARDS } else { HALFWAY });
        } else if matches!(
            error,
            MigrateError::Retired
                | MigrateError::RetiredShards
                | MigrateError::OtherSource(_)
                | MigrateError::NotEmpty
                | MigrateError::Source(LinkError::OtherHistory)
        ) {
            return error.to_string();
        }
        // Asking a cluster that is down would take another minute.
        let is_down = matches!(error, MigrateError::Transfer(TransferError::Unavailable(_)));
        let status = if is_down { None } else { sides.status().ok() };
        // § A snapshot may be missing while other shards, or an earlier copy, are whole.
        let has_streams = sides.shards.is_some() || status.as_ref().is_some_and(|status| !status.streams.is_empty());
        let should_undo =
            |following: &FollowStatus| self.should_undo(error, following) && !(has_streams && following.key_count > 0);
        let cluster = match status.map(|status| status.following) {
            Some(None) => return format!("{error}\n{NOT_CUT_OVER}"),
            Some(Some(following)) if should_undo(&following) && stop_following(sides) => format!(
                "The cluster no longer follows, and is empty again. Remove the cause and run this command again, or stop \
                 the source's writers and run `kvorum import`, whose --skip-unsupported leaves out the keys that Kvorum \
                 cannot store.{}",
                self.sentinel_advice()
            ),
            Some(Some(_)) if matches!(error, MigrateError::Differs { .. } | MigrateError::Counts { .. }) => format!(
                "To copy it anew, send REPLICAOF NO ONE, FLUSHALL and FUNCTION FLUSH to Kvorum at {node}, and run this \
                 command again. {ANY_MASTER}"
            ),
            Some(Some(_)) => format!(
                "The cluster still follows, and refuses writes. Remove the cause and run this command again.\n\
                 {ONLY_COPY}\n{}",
                self.way_back(node)
            ),
            None => format!("The cluster may still follow. Run this command again.\n{}", self.way_back(node)),
        };
        format!("{error}\n{NOT_CUT_OVER}\n{cluster}")
    }

    /// How to abandon the migration while the cluster follows.
    pub fn way_back(&self, node: &HostPort) -> String {
        format!(
            "To give up, or before `kvorum import`, send REPLICAOF NO ONE DISCARD, FLUSHALL and FUNCTION FLUSH to \
             Kvorum at {node}. {ANY_MASTER}{}",
            self.sentinel_advice()
        )
    }

    fn should_undo(&self, error: &MigrateError, following: &FollowStatus) -> bool {
        let is_stuck = matches!(error, MigrateError::Link(_)) || following.link.state == LinkState::Connecting;
        self.has_started_following && following.replication_id.is_empty() && is_stuck
    }

    fn sentinel_advice(&self) -> String {
        if self.is_watched { format!("\n{SENTINELS}") } else { String::new() }
    }
}

/// Also deletes the part of a snapshot that has been loaded.
fn stop_following(sides: &mut Sides) -> bool {
    sides.ask_cluster("REPLICAOF", &["NO", "ONE", "DISCARD"]).is_ok()
}
