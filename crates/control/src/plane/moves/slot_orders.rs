//! Starts, awaits and cancels the slot moves that an operator asks for. `rebalance/moves.rs` carries them out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_protocol::slot::Slot;
use kvorum_topology::{GroupId, MetaOp, Move, MoveId, MoveState, Topology};
use tokio::time::Instant;

use crate::plane::failure::Failure;
use crate::plane::moves::handle::Moves;

const START_TRIES_MAX: usize = 3;
const CANCEL_LOOKS_MAX: usize = 5;
/// Even a busy node learns within this time of moves that others have started.
const START_SEEN_WAIT: Duration = Duration::from_secs(1);
/// How long to wait for a move's clean-up, which takes two more commits after the slot has changed owner.
const CLEAN_UP_WAIT_MAX: Duration = Duration::from_secs(5);
/// If a started move is not in this node's topology after this long, it is assumed never to appear.
const MOVE_SEEN_WAIT: Duration = Duration::from_secs(5);

impl Moves {
    /// Starts moving `slots` to group `to`, and returns the new moves' ids or the reason why none was started. Slots
    /// that `to` owns, or that an operator is already moving there, are skipped, so an interrupted command can be
    /// repeated. The scheduler's moves of these slots are cancelled, because by the time they finished it would have
    /// started others.
    pub async fn start_moves(&self, to: GroupId, mut slots: BTreeSet<Slot>, why: &str) -> Result<Vec<MoveId>, Failure> {
        let mut topologies = self.replicas.newest_topologies();
        for tries_left in (0..START_TRIES_MAX).rev() {
            let topology = self.replicas.newest_topology();
            if topology.leaving_groups().contains(&to) {
                // Slots moved to this group would be moved away again at once.
                return Err(Failure(format!(
                    "group {to} is to be dissolved, as there are more groups than the cluster should have: see kvorum cluster status"
                )));
            }
            for (_, moved) in topology.moves().filter(|(_, moved)| moved.by_hand && moved.is_open()) {
                // This includes slots that `to` still owns, since their open move would take them away.
                if slots.remove(&moved.slot) && moved.to != to {
                    let Move { slot, to, .. } = moved;
                    return Err(Failure(format!(
                        "slot {slot} is moving already, to group {to}: `kvorum cluster move-slots --cancel` gives that up"
                    )));
                }
            }
            // If the group does not exist, leave the scheduler's moves alone. The proposal below reports the error.
            if topology.group(to).is_some() {
                self.cancel_moves(|moved| slots.contains(&moved.slot) && !moved.by_hand).await?;
            }
            self.wait_cleaned_up(&slots).await;
            let topology = self.replicas.newest_topology();
            let first = topology.next_move();
            let count = slots.iter().filter(|slot| topology.group_of(**slot) != to).count();
            let ids = (first.0..).take(count).map(MoveId).collect();
            let op = MetaOp::StartMoves { first, to, slots: slots.clone(), why: why.to_owned(), by_hand: true };
            let proposed = self.meta.propose_anywhere(&op).await;
            if proposed.is_ok() && count == 0 {
                return Ok(ids);
            }
            // Wait until this node sees the moves, so that the next request finds them. Wait after an error too: these
            // moves, or competing ones, may have started.
            let newer = topologies.wait_for(|now| now.as_ref().is_some_and(|now| now.next_move() > first));
            let is_newer = matches!(tokio::time::timeout(START_SEEN_WAIT, newer).await, Ok(Ok(_)));
            let Err(error) = proposed else { return Ok(ids) };
            let now = self.replicas.newest_topology();
            let moves_to = |slot: &Slot| now.moves().any(|(_, moved)| moved.slot == *slot && moved.to == to);
            if is_newer && slots.iter().all(|slot| now.group_of(*slot) == to || moves_to(slot)) {
                return Ok(ids);
            }
            if !is_newer || tries_left == 0 {
                return Err(error);
            }
        }
        Err(Failure("other moves were started again and again".to_owned()))
    }

    /// Waits, for a limited time, until both groups have cleaned up after each finished move of these slots. A slot
    /// that has only just moved can then move again.
    async fn wait_cleaned_up(&self, slots: &BTreeSet<Slot>) {
        let is_over =
            |topology: &Topology| !topology.moves().any(|(_, moved)| slots.contains(&moved.slot) && !moved.is_open());
        let mut topologies = self.replicas.newest_topologies();
        let over = topologies.wait_for(|now| now.as_ref().is_some_and(|now| is_over(now)));
        // After a timeout, the next proposal reports the problem.
        let _ = tokio::time::timeout(CLEAN_UP_WAIT_MAX, over).await;
    }

    /// Moves `slots` to `to`, and returns when this node's topology shows them there. Slots that are already there, or
    /// on their way, are left as they are.
    ///
    /// Fails if an operator is moving one of the slots elsewhere, if a move is aborted, or if `wait_max` passes. In the
    /// last case the moves continue.
    pub async fn move_slots(
        &self,
        to: GroupId,
        slots: &BTreeSet<Slot>,
        why: &str,
        wait_max: Duration,
    ) -> Result<(), Failure> {
        let topology = self.replicas.newest_topology();
        if slots.iter().any(|slot| topology.destination_of(*slot) != to) {
            self.start_moves(to, slots.clone(), why).await?;
        }
        match tokio::time::timeout(wait_max, self.wait_moved(to, slots)).await {
            Ok(moved) => moved,
            Err(_) => Err(Failure("it takes long and goes on, see kvorum cluster status".to_owned())),
        }
    }

    async fn wait_moved(&self, to: GroupId, slots: &BTreeSet<Slot>) -> Result<(), Failure> {
        let mut topologies = self.replicas.newest_topologies();
        let began = Instant::now();
        let mut seen = false;
        loop {
            let topology = self.replicas.newest_topology();
            let mut left = slots.iter().copied().filter(|slot| topology.group_of(*slot) != to).peekable();
            if left.peek().is_none() {
                return Ok(());
            }
            let given_up = left.find(|slot| topology.destination_of(*slot) != to);
            // A new move takes a moment to appear here, so it counts as aborted only once seen, or after a timeout.
            seen |= given_up.is_none();
            if let Some(slot) = given_up.filter(|_| seen || began.elapsed() > MOVE_SEEN_WAIT) {
                let owner = topology.group_of(slot);
                return Err(Failure(format!(
                    "slot {slot} stays in group {owner}: its move was given up, see kvorum cluster events"
                )));
            }
            match tokio::time::timeout(START_SEEN_WAIT, topologies.changed()).await {
                Ok(Ok(())) | Err(_) => (),
                Ok(Err(_)) => return Err(Failure("the node stops".to_owned())),
            }
        }
    }

    /// Cancels the open moves of these slots, which an operator may have started on another node a moment ago. If a
    /// move restarts just as it is cancelled, the next round finds it.
    pub async fn cancel_moves_of(&self, slots: &BTreeSet<Slot>) -> Result<(), Failure> {
        let unwanted = |moved: &Move| slots.contains(&moved.slot);
        for _ in 0..CANCEL_LOOKS_MAX {
            if !self.with_all_moves().await?.moves().any(|(_, moved)| unwanted(moved) && moved.is_open()) {
                return Ok(());
            }
            self.cancel_moves(unwanted).await?;
        }
        Err(Failure("these slots are moved again and again: first run `kvorum cluster pause-rebalance`".to_owned()))
    }

    /// Returns a topology that includes every move started before this call. As proof it proposes an empty set of moves
    /// under the topology's next move id, which the meta group accepts only if that id is still the next.
    pub async fn with_all_moves(&self) -> Result<Arc<Topology>, Failure> {
        let deadline = Instant::now() + MOVE_SEEN_WAIT;
        let mut topologies = self.replicas.newest_topologies();
        loop {
            let topology = self.replicas.newest_topology();
            let first = topology.next_move();
            let to = topology.slots()[0];
            let none = MetaOp::StartMoves { first, to, slots: BTreeSet::new(), why: String::new(), by_hand: true };
            let Err(error) = self.meta.propose_anywhere(&none).await else { return Ok(topology) };
            let newer = topologies.wait_for(|now| now.as_ref().is_some_and(|now| now.epoch() > topology.epoch()));
            if Instant::now() >= deadline || !matches!(tokio::time::timeout_at(deadline, newer).await, Ok(Ok(_))) {
                return Err(error);
            }
        }
    }

    /// Aborts the `unwanted` moves that are not yet committed. Returns once this node's topology shows that, so that
    /// the next request does not find them open.
    pub async fn cancel_moves(&self, unwanted: impl Fn(&Move) -> bool) -> Result<(), Failure> {
        let topology = self.replicas.newest_topology();
        let open = |(_, moved): &(MoveId, &Move)| unwanted(moved) && moved.is_open();
        let ids: Vec<MoveId> = topology.moves().filter(open).map(|(id, _)| id).collect();
        for id in &ids {
            let aborted = self.meta.propose_anywhere(&MetaOp::AbortMove { id: *id, again: false }).await;
            let now = self.replicas.newest_topology();
            // Ignore the error if the move has been committed or has ended meanwhile.
            if now.slot_move(*id).is_some_and(|kept| kept.state == MoveState::Started) {
                aborted?;
            }
        }
        let mut topologies = self.replicas.newest_topologies();
        let is_over = |now: &Topology| !ids.iter().any(|id| now.slot_move(*id).is_some_and(Move::is_open));
        let known = topologies.wait_for(|now| now.as_ref().is_some_and(|now| is_over(now)));
        let known = tokio::time::timeout(MOVE_SEEN_WAIT, known).await;
        known.map_or_else(|_| Err(Failure("this node has not heard of it yet".to_owned())), |_| Ok(()))
    }
}
