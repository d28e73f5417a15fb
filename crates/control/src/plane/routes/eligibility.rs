//! Which nodes should be given a leadership: not those that are about to stop, nor replicas that are still applying
//! their logs, and preferably those that lead few groups.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_group::{Late, Leaderships};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{GroupId, NodeId};

use crate::plane::routes::handle::Routes;

impl Routes {
    /// How many data groups each reachable node leads.
    pub(in crate::plane) fn leaderships(&self) -> Arc<Leaderships> {
        self.leaderships.load_full()
    }

    /// Peers that have said that they are about to stop.
    pub(in crate::plane) fn leaving(&self) -> Arc<BTreeSet<NodeId>> {
        self.leaving.load_full()
    }

    pub(in crate::plane) fn note_departure(&self, node: NodeId, is_leaving: bool) {
        let known = self.leaving.load();
        if known.contains(&node) != is_leaving {
            let others = known.iter().copied().filter(|other| *other != node);
            self.leaving.store(Arc::new(others.chain(is_leaving.then_some(node)).collect_tree()));
        }
    }

    /// Whether this node is about to stop.
    pub(in crate::plane) fn is_leaving(&self) -> bool {
        self.leaves.load(Ordering::Acquire)
    }

    pub(in crate::plane) fn mark_leaving(&self) {
        self.leaves.store(true, Ordering::Release);
    }

    pub(in crate::plane) fn late(&self) -> Arc<Late> {
        self.late.load_full()
    }

    /// The groups whose replica on this node is late, that is, still applying its log.
    pub(in crate::plane) fn late_here(&self) -> BTreeSet<GroupId> {
        self.late
            .load()
            .iter()
            .filter(|(node, _)| *node == self.replicas.node())
            .map(|(_, group)| *group)
            .collect_tree()
    }

    /// Records which replicas on `node` are late. Returns true if that changed anything.
    pub(in crate::plane) fn note_late(&self, node: NodeId, late: BTreeSet<GroupId>) -> bool {
        let known = self.late.load();
        let changed = !known.iter().filter(|(other, _)| *other == node).map(|(_, group)| group).eq(&late);
        if changed {
            let others = known.iter().filter(|(other, _)| *other != node).copied();
            self.late.store(Arc::new(others.chain(late.into_iter().map(|group| (node, group))).collect_tree()));
        }
        changed
    }
}
