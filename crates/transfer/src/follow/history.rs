//! Decides whether a new snapshot of the source may replace the keys that the cluster holds.
//!
//! § A Redis that has restarted empty, or from an older file, offers a snapshot just like a Redis whose backlog was too
//! short. But then the cluster may hold the only copy of the lost writes. The source's INFO tells the two cases apart.

use kvorum_group::ResumePoint;
use kvorum_protocol::Frame;

use crate::client::{ClientError, Connection};

/// The source's reply to INFO. It is empty if the link's user may not send that command.
pub struct SourceHistory(String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceShape {
    Standalone,
    /// A shard of a Redis Cluster. Its failovers are followed even if the new primary lacked the last writes.
    Clustered,
}

impl SourceHistory {
    pub fn ask(connection: &mut Connection) -> Result<Self, ClientError> {
        let Some(Frame::Bulk(info)) = connection.try_call(&[b"INFO"])? else { return Ok(Self(String::new())) };
        Ok(Self(String::from_utf8_lossy(&info).into_owned()))
    }

    /// Names the source's process.
    pub fn run_id(&self) -> Option<&str> {
        self.field("run_id:")
    }

    /// Whether the source's `snapshot` descends from the data that the cluster has `held` so far. `held_run_id` names
    /// the process that sent that data, if this link has seen it.
    pub fn continues(
        &self,
        snapshot: &ResumePoint,
        held: &ResumePoint,
        held_run_id: Option<&str>,
        shape: SourceShape,
    ) -> bool {
        if snapshot.replication_id == held.replication_id {
            return snapshot.offset >= held.offset;
        }
        // After a failover, or a restart from a file, this is the first offset that is not from the earlier history.
        match self.field("second_repl_offset:").and_then(|offset| offset.parse::<u64>().ok()) {
            Some(end_offset) => {
                self.field("master_replid2:") == Some(&held.replication_id)
                    && (end_offset > held.offset || shape == SourceShape::Clustered)
            }
            // A primary also takes a new id, and keeps its data, when it has had no replica for `repl-backlog-ttl`.
            None => held_run_id.is_some() && self.run_id() == held_run_id && self.field("role:") == Some("master"),
        }
    }

    fn field(&self, label: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(label))
    }
}

#[cfg(test)]
mod tests {
    use super::SourceShape::{Clustered, Standalone};
    use super::*;

    #[test]
    fn only_a_source_with_the_held_history_may_replace_the_keys() {
        let point = |id: &str, offset| ResumePoint { replication_id: id.to_owned(), offset, database: 0 };
        let restarted = "run_id:second role:master second_repl_offset:-1";
        for (snapshot, info, shape, expected) in [
            (point("held", 900), "", Standalone, true),
            (point("held", 99), "", Standalone, false),
            (point("new", 900), "", Standalone, false),
            (point("new", 900), restarted, Standalone, false),
            (point("new", 0), restarted, Clustered, false),
            (point("new", 900), "run_id:first role:master second_repl_offset:-1", Standalone, true),
            (point("new", 900), "run_id:first role:slave second_repl_offset:-1", Standalone, false),
            (point("new", 900), "master_replid2:held second_repl_offset:101", Standalone, true),
            (point("new", 900), "master_replid2:held second_repl_offset:100", Standalone, false),
            (point("new", 900), "master_replid2:held second_repl_offset:50", Clustered, true),
            (point("new", 900), "master_replid2:other second_repl_offset:800", Clustered, false),
        ] {
            let history = SourceHistory(info.replace(' ', "\r\n"));
            let continues = history.continues(&snapshot, &point("held", 100), Some("first"), shape);
            assert_eq!(continues, expected, "{snapshot:?} with {info}");
        }
    }
}
