//! Issues the tickets of the writes that this node forwards (`group/outcomes/`). Hot path.

use std::sync::Arc;
use std::time::Duration;

use kvorum_group::{CallId, CallTicket, Floor};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::random;
use kvorum_topology::{GroupId, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// An older floor is not used. It would be safe, but a replica that has been sent a snapshot since could prove nothing.
pub const FLOOR_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Tickets {
    origin: u64,
    state: Mutex<State>,
}

/// Dropping it frees the ticket's cell for another call.
#[derive(Debug)]
pub struct IssuedTicket {
    pub ticket: CallTicket,
    issuer: Arc<Tickets>,
}

#[derive(Debug, Default)]
struct State {
    last_number: u64,
    groups: SortedMap<GroupId, GroupCalls>,
}

#[derive(Debug, Default)]
struct GroupCalls {
    /// The newest floor, its leader, and when it was learnt.
    floor: Option<(Floor, NodeId, Instant)>,
    free_cells: Vec<u32>,
    cell_count: u32,
}

impl Default for Tickets {
    fn default() -> Self {
        Self { origin: random::draw_u64(), state: Mutex::default() }
    }
}

impl Tickets {
    /// `None` without a recent floor from `leader`.
    pub fn issue(self: &Arc<Self>, group: GroupId, leader: NodeId) -> Option<IssuedTicket> {
        let State { last_number, groups } = &mut *self.state.lock();
        let calls = groups.get_mut(&group)?;
        let (floor, ..) =
            calls.floor.filter(|(_, node, learnt)| *node == leader && learnt.elapsed() < FLOOR_AGE_MAX)?;
        debug_assert!(calls.free_cells.len() <= calls.cell_count as usize, "a cell was freed twice");
        let cell = calls.free_cells.pop().unwrap_or_else(|| {
            calls.cell_count += 1;
            calls.cell_count
        });
        *last_number += 1;
        let id = CallId { origin: self.origin, cell, number: *last_number };
        Some(IssuedTicket { ticket: CallTicket { id, group, floor }, issuer: self.clone() })
    }

    pub fn learn_floor(&self, group: GroupId, leader: NodeId, floor: Floor) {
        self.state.lock().groups.entry(group).or_default().floor = Some((floor, leader, Instant::now()));
    }
}

impl Drop for IssuedTicket {
    fn drop(&mut self) {
        self.issuer.state.lock().groups.entry(self.ticket.group).or_default().free_cells.push(self.ticket.id.cell);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::Ballot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_ticket_needs_a_recent_floor_of_its_leader_and_a_free_cell() {
        let tickets = Arc::<Tickets>::default();
        let group = GroupId(1);
        let leader = NodeId([1; 20]);
        assert!(tickets.issue(group, leader).is_none());
        tickets.learn_floor(group, leader, Floor { ballot: Ballot::default(), index: 7 });
        assert!(tickets.issue(group, NodeId([2; 20])).is_none());
        let held = tickets.issue(group, leader).unwrap();
        let [second, third] = [(); 2].map(|()| tickets.issue(group, leader).unwrap().ticket.id);
        assert!(held.ticket.id.cell != second.cell && second.cell == third.cell && second.number < third.number);
        tokio::time::advance(FLOOR_AGE_MAX).await;
        assert!(tickets.issue(group, leader).is_none());
    }
}
