//! Where a recovery is to end.

use std::collections::BTreeMap;

use kvorum_runtime::clock::Timestamp;
use kvorum_topology::GroupId;

/// By default, at the end of each log.
#[derive(Debug, Default)]
pub struct RecoveryEnd {
    /// The last time to be recovered, in all groups.
    pub time: Option<Timestamp>,
    /// For some groups, the index of the first entry that is left out.
    pub entries: BTreeMap<GroupId, u64>,
}

impl RecoveryEnd {
    pub(super) fn limits(&self, group: GroupId) -> bool {
        self.time.is_some() || self.entries.contains_key(&group)
    }

    pub(super) fn leaves_out(&self, group: GroupId, index: u64) -> bool {
        self.entries.get(&group).is_some_and(|first| index >= *first)
    }
}
