//! The task that turns openraft's view of leadership into the lease, the proposer's intake, the group clock and hints.
//!
//! § A leader starts serving (its leadership *opens*) only when an entry of its own term has been applied. All earlier
//! entries are applied by then, so reads see all that was ever acknowledged, and the group clock starts at or past the
//! last stamp of the log.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use kvorum_raft::election::{LeaderSighting, RoleChanges, led_before, sighted, won};
use kvorum_raft::log::Space;
use kvorum_raft::{Acks, LeaderId, StoredMembership, Walls, lease_of};
use kvorum_runtime::clock::{Boottime, ClockAlarm, STEP_MS_MIN, Timestamp, alarm_unless_near, until_tick};
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{DiskSpace, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::proposer::{Intake, Leadership};
use crate::replica::handle::{TransferError, TransferRequest};
use crate::replica::leader_transfer::{self, Late, Leaderships};
use crate::replica::liveness::{Liveness, Look};
use crate::replica::settings::Reads;
use crate::replica::timekeeper::knows_walls_of_voters;
use crate::state_machine::{GroupRaft, GroupState};

/// How often the lease is prolonged and the group clock slewed. A fraction of the lease (200 ms by default).
const TICK: Duration = Duration::from_millis(20);
/// Replaces `TICK` on a replica that has no lease to prolong and no unapplied entries.
const IDLE_TICK: Duration = Duration::from_millis(100);
/// How long a transfer waits for the target to catch up, with the intake paused.
const CATCH_UP_WAIT_MAX: Duration = Duration::from_millis(500);
const CLOCK_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How long a new leader waits to learn the wall clocks of all voters. After that, the clocks of a quorum are enough.
const WALLS_WAIT_MAX: Duration = Duration::from_secs(1);
const CATCH_UP_POLL: Duration = Duration::from_millis(1);

pub struct LeadershipTask {
    pub state: Arc<GroupState>,
    pub raft: GroupRaft,
    pub intake: watch::Sender<Intake>,
    pub leads: watch::Sender<bool>,
    pub transfers: mpsc::Receiver<TransferRequest>,
    pub sightings: mpsc::Sender<LeaderSighting>,
    pub election_timeout_max: Duration,
    pub reads: Reads,
    pub liveness: Arc<Liveness>,
    pub acks: Arc<Acks>,
    pub space: Arc<Space>,
    pub walls: Arc<Walls>,
    pub leaderships: Arc<ArcSwap<Leaderships>>,
    pub late: Arc<ArcSwap<Late>>,
    pub current: Option<Arc<Leadership>>,
    pub last_sighting: Option<LeaderSighting>,
    pub clock_warned: Option<Instant>,
    /// A new leadership that waits to learn the other voters' wall clocks, and since when; see `knows_the_time`.
    pub waits_for_walls: Option<(LeaderId, Boottime)>,
    /// The last quorum ack whose lease is known to have run out.
    pub lapsed_ack: Option<Boottime>,
}

impl LeadershipTask {
    /// Runs until the group's handle is dropped.
    pub async fn run(mut self) {
        let mut changes = RoleChanges::new(&self.raft);
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut logged = None;
        let mut given_up = None;
        loop {
            let look = self.evaluate().await;
            if self.state.apply_memory.needed_limit_bytes().is_some() {
                self.give_up(&mut given_up).await;
            }
            let is_idle = std::mem::replace(&mut logged, look.logged) == look.logged && self.has_nothing_to_do(look);
            tokio::select! {
                biased;
                is_running = changes.next() => if !is_running { break },
                () = self.state.leader_applied.notified() => (),
                _ = tick.tick(), if !is_idle => self.slew(),
                () = tokio::time::sleep(until_tick(IDLE_TICK)), if is_idle => self.slew(),
                request = self.transfers.recv() => match request {
                    Some(request) => self.serve_transfer(request).await,
                    None => break,
                },
            }
        }
        self.close();
        self.liveness.end();
    }

    /// § Hands over the leadership of a replica that waits for memory. An open leadership lacks it for the copies of
    /// its own entry (`copies.rs`). Any other cannot open, because it lacks memory for the earlier leaders' entries.
    /// `given_up` is the last leadership that was handed over without opening.
    async fn give_up(&mut self, given_up: &mut Option<LeaderId>) {
        let Some(own) = won(&self.raft, self.state.found_term).filter(|own| Some(*own) != *given_up) else { return };
        let logged = self.raft.metrics().borrow_watched().membership_config.clone();
        let Some(heir) = self.turns(&logged).into_iter().find(|heir| self.has_whole_log(*heir)) else { return };
        if self.current.is_some() {
            // A failure has been logged, and the next tick tries again.
            let _ = self.hand_over(heir).await;
            return;
        }
        *given_up = Some(own);
        self.state.lease.revoke(own);
        // This fails only if openraft's core has stopped.
        let _ = self.raft.trigger().transfer_leader(heir.0).await;
    }

    fn has_whole_log(&self, follower: ReplicaId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|peers| peers.get(&follower.0).copied().flatten());
        matched.map(|log_id| log_id.index) == metrics.last_log_index
    }

    fn close(&mut self) {
        self.current = None;
        if planted::is(Bug::LostLeadershipIsRefused) {
            self.state.pending.discard_older(LeaderId { term: u64::MAX, node_id: 0 });
        }
        self.state.lease.clear();
        self.acks.dissolve_front();
        self.intake.send_replace(Intake::Closed);
        self.leads.send_replace(false);
        self.state.reporter.report_interruption();
    }

    /// Whether all entries are applied, and the replica either follows, or is the sole voter and has the right time.
    fn has_nothing_to_do(&self, look: Look) -> bool {
        let leads_alone = || {
            let clock = self.state.clock.now(Boottime::now());
            let lead_ms = self.agreed_near(clock).0 - clock.0;
            look.is_open && lead_ms.abs() <= 1 && self.state.applied().membership.voter_ids().eq([self.state.replica.0])
        };
        look.applied == look.logged && (won(&self.raft, self.state.found_term).is_none() || leads_alone())
    }

    async fn evaluate(&mut self) -> Look {
        // openraft reports the end of a leadership only when the disk has taken the vote that ended it.
        let own = won(&self.raft, self.state.found_term).filter(|own| !self.state.lease.has_voted_past(*own));
        let applied = self.state.applied();
        let first_entry_applied = own.is_some() && applied.log_id.map(|log_id| log_id.leader_id) == own;
        let is_voter = applied.membership.voter_ids().any(|voter| voter == self.state.replica.0);
        match own {
            Some(own) if first_entry_applied && is_voter && self.knows_the_time(own, &applied.membership) => {
                self.open(own);
                self.prolong(own, &applied.membership);
                self.report_lapse(own, &applied.membership);
                self.acks.form_front(&applied.membership, self.turns(&applied.membership));
                self.state.take_note_of_space(self.space.of_group(self.state.replica, &applied.membership));
            }
            Some(_) | None => {
                if self.current.is_some() {
                    self.close();
                }
            }
        }
        let look = self.look(own);
        // A lasting wait for memory is an outage, not long work: requests must not wait for its end.
        let is_stuck = self.state.apply_memory.needed_limit_bytes().is_some();
        self.liveness.note(if is_stuck { Look { has_quorum: false, committed: look.applied, ..look } } else { look });
        self.report().await;
        look
    }

    fn look(&self, own: Option<LeaderId>) -> Look {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replica = self.state.replica;
        let membership = &metrics.membership_config;
        Look {
            has_quorum: own
                .is_some_and(|own| self.acks.hears_quorum(own, replica, membership, self.election_timeout_max)),
            is_open: self.current.is_some(),
            is_short_of_space: self.space.of_group(replica, membership) != DiskSpace::Enough,
            logged: metrics.last_log_index,
            committed: metrics.local_committed.map(|entry| entry.index),
            applied: self.state.applied_id().map(|entry| entry.index),
        }
    }

    /// The order in which the other voters would stand for election if this node were lost.
    fn turns(&self, membership: &StoredMembership) -> Vec<ReplicaId> {
        let others = membership.voter_ids().filter(|voter| *voter != self.state.replica.0);
        let node_of = |voter: &u64| membership.membership().get_node(voter).map(|member| member.node);
        let heirs: Vec<_> = others.map(|voter| (ReplicaId(voter), node_of(&voter))).collect();
        leader_transfer::turns(self.state.id, &heirs, &self.leaderships.load(), &self.late.load())
    }

    /// Whether the new leader knows enough to start the group clock.
    ///
    /// § If it has seen no stamp promptly, it must not rely on a single wall clock, whether its own or the earlier of
    /// two. Keys written under a slow clock would expire early once that clock is corrected. So the leader waits for
    /// the clocks of all voters, because the median of three is right. A node may be down, so after `WALLS_WAIT_MAX`
    /// the clocks of a quorum suffice. The nodes that voted are connected, and send their clocks with their hints.
    fn knows_the_time(&mut self, own: LeaderId, membership: &StoredMembership) -> bool {
        let is_open = self.current.as_ref().is_some_and(|current| current.leader == own);
        if is_open || self.state.last_stamp().seen.is_some() || self.state.clock.has_led() {
            return true;
        }
        let others = membership.voter_ids().filter(|voter| *voter != self.state.replica.0).count();
        let are_known = |count| knows_walls_of_voters(&self.walls, membership, count);
        let now = Boottime::now();
        let since = match self.waits_for_walls {
            Some((leader, since)) if leader == own => since,
            Some(_) | None => now,
        };
        self.waits_for_walls = Some((own, since));
        are_known(others) || (now.saturating_since(since) >= WALLS_WAIT_MAX && are_known(others.div_ceil(2)))
    }

    fn open(&mut self, own: LeaderId) {
        if self.current.as_ref().is_some_and(|current| current.leader == own) {
            return;
        }
        if let Some(alarm) = self.start_clock() {
            self.warn_of_clock(alarm);
        }
        let leadership = Arc::new(Leadership::new(own));
        self.current = Some(leadership.clone());
        self.intake.send_replace(Intake::Open(leadership));
        self.leads.send_replace(true);
        self.state.metrics.leader_changes.increment(1);
        tracing::info!(group = %self.state.id, term = own.term, "this node leads the group");
    }

    fn start_clock(&self) -> Option<ClockAlarm> {
        let last = self.state.last_stamp();
        let now = Boottime::now();
        let calibration =
            if self.state.is_founded() { self.state.calibration.load() } else { self.walls.usual_calibration.load() };
        self.state.proposed_calibration.store(calibration);
        let wall = match self.state.clock.expected(last, now) {
            Some(expected) => self.agreed_near(expected),
            // § Of two clocks the earlier counts, because a key that lives too long can still be deleted, while an
            // expired key cannot be restored.
            None => calibration.resume_at(self.walls.agreed().earlier),
        };
        self.state.clock.start(last, wall, now)
    }

    /// The agreed wall clock in the group's time, for a group whose own clock says `clock`.
    fn agreed_near(&self, clock: Timestamp) -> Timestamp {
        let offset = self.state.proposed_calibration.offset();
        offset.to_group(self.walls.agreed().nearest(offset.to_wall(clock)))
    }

    /// Extends the lease from the last quorum ack. § The quorum is that of the applied membership. The final step of
    /// a membership change is proposed only after the joint step is applied here (`membership.rs`), so any quorum that
    /// can elect another leader shares a voter with this quorum.
    fn prolong(&mut self, own: LeaderId, membership: &StoredMembership) {
        if self.reads == Reads::ByReadIndex || self.state.extend_endless_lease(own) {
            return;
        }
        if let Some(acked) = self.acks.quorum(own, self.state.replica, membership) {
            let promised = self.election_timeout_max;
            let lasts = if planted::is(Bug::LeaseWithoutMargin) { promised } else { lease_of(promised) };
            self.state.lease.extend(own, Some(acked.saturating_add(lasts)));
        }
    }

    /// § A leader that is cut off does not hear of its successor, so clients must drop their caches when its lease runs
    /// out. The lapse is computed from the acks, so that it is also reported when reads use no lease.
    fn report_lapse(&mut self, own: LeaderId, membership: &StoredMembership) {
        let acked = self.acks.quorum(own, self.state.replica, membership);
        let has_lapsed = |acked: Boottime| acked.saturating_add(lease_of(self.election_timeout_max)) <= Boottime::now();
        if acked != self.lapsed_ack && acked.is_some_and(has_lapsed) {
            self.lapsed_ack = acked;
            self.state.reporter.report_interruption();
        }
    }

    fn slew(&mut self) {
        if self.current.is_none() {
            return;
        }
        let now = Boottime::now();
        let clock = self.state.clock.now(now);
        let own_lead = self.state.proposed_calibration.offset().to_group(Timestamp::wall_now()).0 - clock.0;
        let agreed = self.agreed_near(clock);
        let is_for_timekeeper = (agreed.0 - clock.0).abs() > STEP_MS_MIN;
        let alarm = if is_for_timekeeper { None } else { self.state.clock.slew(agreed, now) };
        if let Some(alarm) = alarm_unless_near(own_lead).or(alarm) {
            self.warn_of_clock(alarm);
        }
    }

    fn warn_of_clock(&mut self, alarm: ClockAlarm) {
        self.state.metrics.stamps_clamped.increment(1);
        let now = Instant::now();
        if self.clock_warned.is_none_or(|warned| now - warned > CLOCK_WARNING_INTERVAL) {
            self.clock_warned = Some(now);
            tracing::warn!(group = %self.state.id, wall_lead_ms = alarm.0, "the wall clock and the group's clock disagree: check NTP on this machine");
        }
    }

    async fn report(&mut self) {
        let GroupState { id: group, replica, found_term, .. } = *self.state;
        let (term, leader) = sighted(&self.raft, found_term);
        let led_before = led_before(&self.raft, replica, found_term);
        let sighting = LeaderSighting { group, replica, term, leader, led_before, leads_here: self.current.is_some() };
        if self.last_sighting != Some(sighting) && self.sightings.send(sighting).await.is_ok() {
            self.last_sighting = Some(sighting);
        }
    }

    /// § Transfers leadership in this order: pause the intake, wait until the target has caught up, revoke the lease,
    /// then tell openraft. If the target does not take over within an election timeout, openraft has this replica stand
    /// again. It then leads in a later term, with a new lease.
    async fn serve_transfer(&mut self, request: TransferRequest) {
        let result = self.hand_over(request.target).await;
        // The asker may have given up; the transfer stands either way.
        let _ = request.done.send(result);
    }

    /// Transfers an open leadership, which takes requests again if that fails.
    async fn hand_over(&mut self, target: ReplicaId) -> Result<(), TransferError> {
        let result = self.transfer(target).await;
        if let Err(error) = result {
            tracing::info!(group = %self.state.id, %target, %error, "leadership was not handed over");
        }
        // Update the state before answering, so that a caller who learns of the hand-over never finds this replica
        // still leading.
        self.evaluate().await;
        if result.is_err()
            && let Some(current) = &self.current
        {
            self.intake.send_replace(Intake::Open(current.clone()));
        }
        result
    }

    async fn transfer(&mut self, target: ReplicaId) -> Result<(), TransferError> {
        let Some(current) = self.current.clone() else { return Err(TransferError::NotLeader) };
        if !self.state.applied().membership.voter_ids().any(|voter| voter == target.0) {
            return Err(TransferError::NotVoter);
        }
        if target == self.state.replica {
            return Ok(());
        }
        self.intake.send_replace(Intake::Paused);
        self.wait_until_caught_up(target).await?;
        if !planted::is(Bug::LeaseKeptAcrossTransfer) {
            self.state.lease.revoke(current.leader);
        }
        // § The successor may take writes before this replica hears of it.
        self.state.reporter.report_interruption();
        self.raft.trigger().transfer_leader(target.0).await.map_err(|_| TransferError::NotLeader)?;
        let mut changes = RoleChanges::new(&self.raft);
        let took_over = async {
            loop {
                let vote = changes.seen().vote;
                if vote.committed && vote.leader_id > current.leader {
                    return vote.leader_id.node_id == target.0;
                }
                if !changes.next().await {
                    return false;
                }
            }
        };
        match tokio::time::timeout(self.election_timeout_max, took_over).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(TransferError::TimedOut),
        }
    }

    /// Also waits for the log to be committed, as long as there is time. This replica applies nothing while it stores
    /// its vote for the target, so the clients of uncommitted entries would wait for the disk.
    async fn wait_until_caught_up(&self, target: ReplicaId) -> Result<(), TransferError> {
        let deadline = Instant::now() + CATCH_UP_WAIT_MAX;
        loop {
            let is_late = Instant::now() > deadline;
            let Look { logged, committed, .. } = self.look(None);
            // § Early fills were acknowledged, and a hand-over is no failure that may lose them.
            if self.has_whole_log(target) && ((committed == logged && self.state.fills.is_empty()) || is_late) {
                return Ok(());
            }
            if is_late {
                return Err(TransferError::Lagging);
            }
            tokio::time::sleep(CATCH_UP_POLL).await;
        }
    }
}
