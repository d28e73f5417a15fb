//! Routes key slots by the routes and replicas of one moment. Hot path.

use std::sync::Arc;

use arc_swap::Guard;
use kvorum_group::{Group, Held};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, RouteTable};

/// Where a key slot's commands go.
#[derive(Debug, Clone)]
pub enum Route {
    /// This node leads the group.
    Local(Arc<Group>),
    /// Another node leads it: its client address, `host:port`.
    Moved(Arc<str>),
    /// No leader is known, or the slot is changing owner. The request waits for a bounded time.
    Park,
    /// The topology has no node that could serve the slot.
    Down,
}

#[derive(Debug)]
pub struct RouteView {
    pub(super) table: Guard<Arc<RouteTable>>,
    pub(super) groups: Guard<Arc<SortedMap<GroupId, Arc<Group>>>>,
}

impl RouteView {
    /// Takes the handle in `spare` if that is the group's. All workers share the group's reference count, so a pipeline
    /// should not change it for every command.
    #[inline]
    pub fn route(&self, key_slot: KeySlot, spare: &mut Option<Arc<Group>>) -> Route {
        if let kvorum_topology::Route::Local(id) = self.table.route(key_slot)
            && let Some(group) = self.groups.get(&id).filter(|group| group.keyspace().owns(key_slot.slot()))
        {
            return Route::Local(spare.take_if(|spare| Arc::ptr_eq(spare, group)).unwrap_or_else(|| group.clone()));
        }
        self.route_elsewhere(key_slot)
    }

    /// § A group's own record of its slots may be ahead of this node's topology. A slot that has arrived is served, and
    /// requests for an arriving slot wait. If they were redirected to the old owner, it would redirect them back.
    fn route_elsewhere(&self, key_slot: KeySlot) -> Route {
        let slot = key_slot.slot();
        let named = self.table.group_of(key_slot);
        for group in self.groups.values().filter(|group| Some(group.id()) != named && group.leads()) {
            if group.keyspace().owns(slot) {
                return Route::Local(group.clone());
            }
            if matches!(group.held(slot), Some(Held::Adopted { .. })) {
                return Route::Park;
            }
        }
        match self.table.route(key_slot) {
            kvorum_topology::Route::Moved(address) => Route::Moved(address.clone()),
            // The slot is frozen, or has left and the topology is behind.
            kvorum_topology::Route::Local(_) | kvorum_topology::Route::Park(_) => Route::Park,
            kvorum_topology::Route::Down => Route::Down,
        }
    }
}
