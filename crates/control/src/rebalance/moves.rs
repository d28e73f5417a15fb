//! Carries out slot moves. `group/state_machine/slots.rs` describes the protocol and why it is safe. This runs on every
//! node and acts for the groups that the node leads, so wherever the leaders are, a move has one driver at its source
//! and one that cleans up at its target.
//!
//! All of a move's state is in the logs. A driver compares the moves in the topology with the slots that its group
//! holds, and takes the next step. A step that fails, or whose outcome is unknown, is retried; every step is safe to
//! log twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_group::{Attempt, Group, Held, MoveOp, NoLeader, Outcome};
use kvorum_protocol::slot::Slot;
use kvorum_raft::failpoints;
use kvorum_runtime::clock::{ClockOffset, until_tick};
use kvorum_runtime::planted::{self, Bug};
use kvorum_runtime::task::Spawn;
use kvorum_topology::{DiskSpace, GroupId, MetaOp, Move, MoveEnd, MoveId, MoveState, Topology};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::plane::{CallMoveError, ControlPlane, Failure, MoveStep, STEP_WAIT_MAX};
use crate::rebalance::sending::{Sending, SendingError};
use crate::rebalance::turns::{Turns, View, Work};

/// How long a driver waits for a change before it looks again.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// How many slots this node may have frozen at once, waiting for commits of their target and the meta group. A client
/// with many requests in flight runs into every frozen slot, and the commits for one slot delay those for another.
const FROZEN_AT_ONCE: usize = 1;
/// The delay before a group tells the meta group that it has logged a move's outcome. No client waits for that, so the
/// requests that were parked get to use the disks first.
const FINISH_DELAY: Duration = Duration::from_millis(20);
/// The delay before a failed step is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long to wait for a decision of the meta group to appear in this node's topology.
const SEEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// Runs until aborted. `bytes_per_second` limits how fast each group sends. `park_time_max` is how long a request may
/// stay parked.
pub async fn drive_moves(control: Arc<ControlPlane>, bytes_per_second: u64, park_time_max: Duration) {
    let mut tasks = JoinSet::new();
    let mut turns = Turns::default();
    let bytes_per_second = bytes_per_second.max(1);
    // § A request that arrives just as its slot is frozen must see the move's outcome, and be answered, within
    // `park_time_max`.
    let frozen_max = park_time_max / 3;
    let attempts = Arc::new(AtomicU64::new(1));
    let freezing = Arc::new(Semaphore::new(FROZEN_AT_ONCE));
    let mut topologies = control.replicas.newest_topologies();
    loop {
        tokio::select! {
            biased;
            Some(ended) = tasks.join_next() => if let Ok((group, work, refused_by)) = ended {
                turns.ended(group, work);
                if let Some(by) = refused_by {
                    turns.refused(by, Instant::now());
                }
            },
            // The channel closes only when the node shuts down.
            _ = topologies.changed() => (),
            () = tokio::time::sleep(until_tick(LOOK_INTERVAL)) => (),
        }
        let topology = control.replicas.newest_topology();
        turns.forget(&topology);
        for group in control.replicas.led_groups() {
            let id = group.id();
            while let Some((work, slot_move)) = next_work(&mut turns, &topology, &group) {
                let control = control.clone();
                let attempts = attempts.clone();
                let freezing = freezing.clone();
                let driver = Driver { control, group: group.clone(), bytes_per_second, frozen_max, attempts, freezing };
                tasks.start(async move { (id, work, driver.carry_out(work, &slot_move).await) });
            }
        }
    }
}

fn next_work(turns: &mut Turns, topology: &Topology, group: &Group) -> Option<(Work, Move)> {
    let view = View {
        topology,
        group: group.id(),
        is_founded: group.is_founded(),
        space: group.space(),
        held: &|slot| group.held(slot),
        ended: &|slot| group.ended(slot),
    };
    turns.next(&view, Instant::now())
}

#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    NoLeader(#[from] NoLeader),
    #[error(transparent)]
    Sending(#[from] SendingError),
    #[error("the meta group does not answer: {0}")]
    Meta(Failure),
    #[error("slot {slot} is {held:?} here, which does not fit move {id}")]
    Unexpected { slot: Slot, id: MoveId, held: Option<Held> },
}

impl StepError {
    /// The group that refused the step for lack of disk space, if that is the error.
    fn refused_by(&self) -> Option<GroupId> {
        if let Self::Sending(SendingError::Call(CallMoveError::NoSpace(group))) = self { Some(*group) } else { None }
    }
}

struct Driver {
    control: Arc<ControlPlane>,
    group: Arc<Group>,
    bytes_per_second: u64,
    /// § The longest time for which a slot may be frozen while its last page is sent. The meta group must also have
    /// answered within this time before the slot is frozen. A target that does not adopt the slot must not keep it from
    /// its clients, so after this time the move is aborted and retried.
    frozen_max: Duration,
    /// The counter that numbers this node's attempts to send a slot.
    attempts: Arc<AtomicU64>,
    freezing: Arc<Semaphore>,
}

impl Driver {
    /// Performs `work`. Returns the target group if it refused the slot for lack of disk space.
    async fn carry_out(&self, work: Work, slot_move: &Move) -> Option<GroupId> {
        let outcome = match work {
            Work::GiveUp(id) => self.give_up(id, slot_move.slot).await,
            Work::Settle(id) => self.settle(id, slot_move).await,
            Work::Finish(id, end) => self.finish(id, end).await,
            Work::Send(id) => self.send(id, slot_move.slot, slot_move.to).await,
        };
        // A cancelled move is not retried and its target is right to have dropped the data, so its errors are not
        // reported as trouble.
        let topology = self.control.replicas.newest_topology();
        let is_over = topology.destination_of(slot_move.slot) == topology.group_of(slot_move.slot);
        if is_over && slot_move.from == self.group.id() {
            self.group.note_move_trouble(None);
        }
        let error = outcome.err()?;
        let refused_by = error.refused_by();
        match refused_by {
            // The cluster status reports a shortage of disk space separately, for as long as it lasts.
            Some(_) => self.group.note_move_trouble(None),
            None if is_over => (),
            None => self.group.note_move_trouble(Some(&error)),
        }
        tracing::info!(group = %self.group.id(), slot = %slot_move.slot, %error, "a move's step is tried again");
        tokio::time::sleep(RETRY_DELAY).await;
        refused_by
    }

    async fn settle(&self, id: MoveId, slot_move: &Move) -> Result<(), StepError> {
        let slot = slot_move.slot;
        let outcome = match slot_move.state {
            MoveState::Started => return Ok(()),
            MoveState::Committed => Outcome::Committed,
            MoveState::Aborted { .. } => Outcome::Aborted,
        };
        failpoints::before("settle", self.group.id().0).await;
        self.group.log_move(slot, &MoveOp::Settle { id, outcome }, &[]).await?;
        if self.group.ended(slot) < id {
            return Err(StepError::Unexpected { slot, id, held: self.group.held(slot) });
        }
        Ok(())
    }

    /// Tells the meta group that this group has logged the move's outcome.
    async fn finish(&self, id: MoveId, end: MoveEnd) -> Result<(), StepError> {
        tokio::time::sleep(FINISH_DELAY).await;
        failpoints::before("finish", self.group.id().0).await;
        self.propose(&MetaOp::FinishMove { id, end }).await?;
        self.see(|topology| topology.slot_move(id).is_none_or(|kept| kept.is_done(end))).await;
        Ok(())
    }

    async fn propose(&self, op: &MetaOp) -> Result<(), StepError> {
        self.control.meta.propose_anywhere(op).await.map_err(StepError::Meta)
    }

    /// Waits up to `SEEN_WAIT_MAX` for this node's topology to meet `condition`. Returns whether it does.
    async fn see(&self, condition: impl Fn(&Topology) -> bool) -> bool {
        let mut topologies = self.control.replicas.newest_topologies();
        let seen = topologies.wait_for(|topology| topology.as_ref().is_some_and(|topology| condition(topology)));
        matches!(tokio::time::timeout(SEEN_WAIT_MAX, seen).await, Ok(Ok(_)))
    }

    async fn send(&self, id: MoveId, slot: Slot, to: GroupId) -> Result<(), StepError> {
        let (term, replica) = self.group.leadership().ok_or(NoLeader)?;
        let attempt = Attempt { term, replica, number: self.attempts.fetch_add(1, Ordering::Relaxed) };
        let mut sending = Sending::new(&self.control, &self.group, to, slot, id, attempt, self.bytes_per_second);
        let _permit = match self.send_most(&mut sending, id).await {
            Ok(permit) => permit,
            // The move has ended in the meantime. The next step cleans up.
            Err(SendingError::Over(_)) => return Ok(()),
            Err(error) if error.is_final() => {
                tracing::warn!(%slot, to = %to, %error, "a slot cannot be moved now");
                self.group.note_move_trouble(Some(&error));
                return self.give_up(id, slot).await;
            }
            Err(error) => return Err(error.into()),
        };
        failpoints::before("freeze", self.group.id().0).await;
        self.group.log_move(slot, &MoveOp::Freeze { id }, &[]).await?;
        if self.group.held(slot) != Some(Held::Frozen { id }) {
            return Err(StepError::Unexpected { slot, id, held: self.group.held(slot) });
        }
        let frozen = Instant::now();
        failpoints::before("adopt", self.group.id().0).await;
        match sending.finish(self.frozen_max).await {
            Ok(()) => self.commit(id, slot, to, frozen).await,
            Err(error) => {
                tracing::warn!(%slot, to = %to, %error, "a move did not come to its end");
                self.group.note_move_trouble(Some(&error));
                self.give_up(id, slot).await
            }
        }
    }

    /// Sends the slot's data, except for what changes between now and the freeze. Returns the permit to freeze the
    /// slot.
    ///
    /// § A slot is frozen only right after the meta group has answered. Without the meta group, neither the source nor
    /// the target could ever serve a frozen slot again.
    async fn send_most(&self, sending: &mut Sending<'_>, id: MoveId) -> Result<SemaphorePermit<'_>, SendingError> {
        failpoints::before("begin", self.group.id().0).await;
        sending.begin().await?;
        loop {
            sending.until_little_is_left().await?;
            // § A slot that is frozen while the log accepts no entries would stay frozen. Wait for space without
            // holding the permit, so that other groups can still freeze their slots. A paused group refuses the freeze.
            while self.group.space() == DiskSpace::Ended || self.group.state().is_paused() {
                tokio::time::sleep(RETRY_DELAY).await;
                sending.check()?;
            }
            sending.send_marks().await?;
            // The permit is released if the meta group is too slow, so that other slots do not wait for this slot.
            let permit = self.freezing.acquire().await.expect("it is never closed");
            sending.until_little_is_left().await?;
            let asked = Instant::now();
            match self.control.meta.propose_anywhere(&MetaOp::ConfirmMove { id }).await {
                Ok(()) if asked.elapsed() <= self.frozen_max => return sending.check().map(|()| permit),
                Ok(()) => {
                    self.group.note_move_trouble(Some(&"the meta group answers too slowly for a slot to be frozen"))
                }
                Err(error) => {
                    tracing::info!(%id, %error, "a slot is not frozen yet: the meta group does not confirm its move");
                }
            }
            drop(permit);
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Commits a move whose target has adopted the slot.
    ///
    /// § Only the meta group's decision is missing, so the proposal is repeated until the outcome is known. Aborting
    /// now would not unfreeze the slot any sooner, and the slot would have to be sent again.
    async fn commit(&self, id: MoveId, slot: Slot, to: GroupId, frozen: Instant) -> Result<(), StepError> {
        failpoints::before("commit", self.group.id().0).await;
        while let Err(error) = self.propose(&MetaOp::CommitMove { id }).await {
            if self.see_over(id).await {
                return Ok(());
            }
            if !self.group.leads() {
                return Err(error);
            }
            tracing::info!(%slot, %error, "a slot that its new group has is still frozen");
        }
        let frozen = frozen.elapsed();
        self.group.note_frozen(slot, frozen);
        failpoints::before("tell", self.group.id().0).await;
        // § The meta group has committed the move, so the outcome is final. The target is told directly, and need not
        // wait for its node's topology to catch up.
        let settle = MoveOp::Settle { id, outcome: Outcome::Committed };
        let told = self.control.moves.call_move(
            to,
            slot,
            MoveStep { op: settle, offset: ClockOffset::NONE },
            &[],
            STEP_WAIT_MAX,
        );
        let (told, logged) = tokio::join!(told, self.group.log_move(slot, &settle, &[]));
        if let Err(error) = told {
            tracing::info!(%slot, %error, "the new group hears of the slot by the topology");
        }
        tracing::info!(%slot, from = %self.group.id(), %to, ?frozen, "moved a slot");
        self.group.note_move_trouble(None);
        Ok(logged?)
    }

    /// Asks the meta group to abort the move, which is then restarted a limited number of times. § The slot stays
    /// frozen until the meta group has decided; only then may the source serve it again.
    async fn give_up(&self, id: MoveId, slot: Slot) -> Result<(), StepError> {
        if planted::is(Bug::UnfreezeUnasked) {
            let settle = MoveOp::Settle { id, outcome: Outcome::Aborted };
            return Ok(self.group.log_move(slot, &settle, &[]).await?);
        }
        let aborted = self.propose(&MetaOp::AbortMove { id, again: true }).await;
        if self.see_over(id).await { Ok(()) } else { aborted }
    }

    async fn see_over(&self, id: MoveId) -> bool {
        self.see(|topology| topology.slot_move(id).is_none_or(|kept| kept.state != MoveState::Started)).await
    }
}
