//! The time in a group's log never runs backwards, and is the same on all replicas.

use std::collections::BTreeMap;

use kvorum_group::{Group, Witnessed};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::GroupId;

#[derive(Default)]
pub struct Time {
    stamps: BTreeMap<(GroupId, u64), Timestamp>,
    /// The last that a read was answered by.
    read: SortedMap<GroupId, Timestamp>,
}

impl Time {
    pub fn look(&mut self, node: usize, group: &Group, applied: &[Witnessed]) -> Result<(), String> {
        if let Some(lease) = group.lease() {
            let stamp = group.time().stamp;
            if lease.confirm() {
                let last = self.read.entry(group.id()).or_insert(stamp);
                if stamp < *last {
                    return Err(format!("group {}: time ran backwards for readers of node {node}", group.id()));
                }
                *last = stamp;
            }
        }
        for entry in applied {
            let index = entry.log_id.index;
            if let Some((_, before)) =
                self.stamps.range(..(group.id(), index)).next_back().filter(|((id, _), _)| *id == group.id())
                && *before > entry.stamp
            {
                return Err(format!("group {}: time ran backwards at entry {index} on node {node}", group.id()));
            }
            let known = *self.stamps.entry((group.id(), index)).or_insert(entry.stamp);
            if known != entry.stamp {
                return Err(format!("group {}: entry {index} has other times on other replicas", group.id()));
            }
        }
        Ok(())
    }
}
