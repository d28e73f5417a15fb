//! What a group's leader does when the agreed wall clock is stepped, as when NTP sets a wrong clock right.
//!
//! § The group's clock does not follow the step. A jump ahead would expire keys early, and a jump back would revive
//! them. The leader logs a new [`Calibration`] instead. Stored keys keep the life that they have left, absolute times
//! are converted with the new offset, and a later start resumes from the wall clock plus that offset.
//!
//! A group that follows a Redis or a source stores that server's expiry times, and its clock deletes no key. So its
//! clock is set instead: to the wall clock for a Redis, without an offset, and to the source's clock for a standby.
//! `leadership.rs` starts the clock, and slews small differences away.

use std::sync::Arc;
use std::time::Duration;

use kvorum_protocol::Protocol;
use kvorum_raft::{AgreedTime, StoredMembership, Walls};
use kvorum_runtime::clock::{Boottime, Calibration, ClockOffset, STEP_MS_MIN, Timestamp};

use crate::replica::handle::Group;

/// How long a step must last if this node's own wall clock has not made it. § A report that was delayed makes a peer's
/// clock look behind until its next report, and peers report twice a second.
const HEARSAY_WAIT: Duration = Duration::from_secs(2);

pub(super) struct Timekeeper {
    group: Arc<Group>,
    walls: Arc<Walls>,
    /// Since when the agreed wall clock has been a step away from the group's.
    stepped_since: Option<Boottime>,
    /// Whether this process has seen the group's clock fit the wall clocks, or has taken it from a running leader.
    is_settled: bool,
}

impl Timekeeper {
    pub fn new(group: Arc<Group>, walls: Arc<Walls>) -> Self {
        Self { group, walls, stepped_since: None, is_settled: false }
    }

    /// Compares the group's clock with the wall clocks. Called on every replica, several times a second.
    pub async fn check(&mut self) {
        let state = self.group.state();
        let stepped_since = self.stepped_since.take();
        if state.is_founded() {
            self.walls.usual_calibration.store(state.calibration.load());
        }
        if !self.group.leads() {
            self.is_settled |= !state.clock.has_led() && state.last_stamp().seen.is_some();
            return;
        }
        let follows_redis = state.keyspace.is_expiry_suspended();
        if follows_redis {
            state.proposed_calibration.store(Calibration::default());
        }
        let now = Boottime::now();
        let agreed = self.walls.agreed();
        let clock = state.clock.now(now);
        let old = state.proposed_calibration.load();
        let mut offset = offset_for(clock, old.offset, agreed);
        let fits = offset == old.offset;
        if !fits {
            let since = *self.stepped_since.insert(stepped_since.unwrap_or(now));
            let is_witnessed = is_near(Timestamp::wall_now(), offset.to_wall(clock));
            if !(is_witnessed || now.saturating_since(since) >= HEARSAY_WAIT) {
                offset = old.offset;
            }
        }
        let doubt_ms = doubt_ms_for(offset.to_wall(clock), old.doubt_ms, agreed);
        let new = Calibration { offset, doubt_ms, setback_ms: setback_ms_for(offset, old, self.is_settled) };
        if (new == old && self.is_settled) || !self.knows_walls_of_quorum() {
            return;
        }
        self.is_settled |= fits || offset != old.offset;
        if new == old {
            return;
        }
        if follows_redis {
            return self.group.take_time_of_source(clock, offset.to_wall(clock)).await;
        }
        if offset != old.offset {
            let step_ms = old.offset.0.saturating_sub(offset.0);
            tracing::warn!(group = %self.group.id(), step_ms, "the wall clock has stepped against the group's clock");
        }
        state.proposed_calibration.store(new);
    }

    fn knows_walls_of_quorum(&self) -> bool {
        let membership = self.group.state().applied().membership;
        knows_walls_of_voters(&self.walls, &membership, membership.voter_ids().count() / 2)
    }
}

impl Group {
    /// Sets the clock of a standby's leader, or of a leader that follows a Redis, to the clock that its expiry times
    /// belong to. That clock said `at_source` some time after the group's clock had said `asked_at`.
    pub async fn take_time_of_source(&self, asked_at: Timestamp, at_source: Timestamp) {
        let is_following = self.pair().mode.is_standby() || self.keyspace().is_expiry_suspended();
        if !is_following || !self.leads() {
            return;
        }
        if asked_at.0.saturating_sub(at_source.0) <= STEP_MS_MIN {
            self.state.clock.raise(at_source, Boottime::now());
        } else if !self.refuses_writes() {
            let mut chunk = self.new_chunk(Protocol::Resp2);
            chunk.push_rewind(at_source);
            // Whatever the outcome, the caller compares the clocks again.
            let _ = self.submit(chunk).await;
        }
    }

    /// What the group takes for the wall clock, at any replica. At a follower it may be as old as the last entry.
    pub fn rough_wall_time(&self) -> Timestamp {
        let last = self.state.last_stamp();
        let time = self.state.clock.expected(last, Boottime::now()).unwrap_or(last.stamp);
        self.state.calibration.offset().to_wall(time)
    }

    pub(super) fn has_unlogged_calibration(&self) -> bool {
        self.state.proposed_calibration.load() != self.state.calibration.load()
    }
}

/// Whether the wall clocks of at least `count` other voters are known.
pub(super) fn knows_walls_of_voters(walls: &Walls, membership: &StoredMembership, count: usize) -> bool {
    let voters = membership.nodes().filter(|(replica, _)| membership.voter_ids().any(|voter| voter == **replica));
    walls.are_known(voters.map(|(_, member)| member.node), count)
}

/// The offset for a group whose clock says `clock`. It stays `old` unless the agreed wall clock is a step away. A step
/// that is taken back leaves no offset, so absolute times are exact again.
fn offset_for(clock: Timestamp, old: ClockOffset, agreed: AgreedTime) -> ClockOffset {
    let wall = agreed.nearest(old.to_wall(clock));
    if is_near(wall, old.to_wall(clock)) {
        old
    } else if is_near(wall, clock) {
        ClockOffset::NONE
    } else {
        ClockOffset(clock.0.saturating_sub(wall.0))
    }
}

/// How much later than `wall` the right time may be. It stays `old_ms` through small changes, which need no entry.
fn doubt_ms_for(wall: Timestamp, old_ms: i64, agreed: AgreedTime) -> i64 {
    let doubt_ms = agreed.later.0.saturating_sub(wall.0);
    if doubt_ms <= STEP_MS_MIN {
        0
    } else if (doubt_ms - old_ms).abs() <= STEP_MS_MIN {
        old_ms
    } else {
        doubt_ms
    }
}

/// § A wall clock that is found behind the log at a start may be set right during a later downtime, which must then not
/// look longer. A step back while the group runs is taken for a correction. Any step forward makes up for a setback.
fn setback_ms_for(offset: ClockOffset, old: Calibration, is_settled: bool) -> i64 {
    let back_ms = offset.0.saturating_sub(old.offset.0);
    let setback_ms = old.setback_ms.saturating_add(if is_settled { back_ms.min(0) } else { back_ms });
    if setback_ms <= STEP_MS_MIN { 0 } else { setback_ms }
}

fn is_near(one: Timestamp, other: Timestamp) -> bool {
    one.0.abs_diff(other.0) <= STEP_MS_MIN.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn a_step_changes_the_offset_and_two_clocks_that_disagree_change_only_the_doubt() {
        let clock = Timestamp(100 * HOUR_MS);
        // The old offset, the leads of the two middle wall clocks on the group's clock, and the new offset and doubt.
        for (old, earlier, later, expected) in [
            (0, 0, 0, (0, 0)),
            (0, 1500, 1500, (0, 0)),
            (0, HOUR_MS, HOUR_MS + 3, (-HOUR_MS, 0)),
            (0, -HOUR_MS - 3, -HOUR_MS, (HOUR_MS, 0)),
            (HOUR_MS, -HOUR_MS + 700, -HOUR_MS + 700, (HOUR_MS, 0)),
            (HOUR_MS, 7, 7, (0, 0)),
            (0, -HOUR_MS, 0, (0, 0)),
            (0, 0, HOUR_MS, (0, HOUR_MS)),
            (0, HOUR_MS, 3 * HOUR_MS, (-HOUR_MS, 2 * HOUR_MS)),
        ] {
            let agreed = AgreedTime { earlier: Timestamp(clock.0 + earlier), later: Timestamp(clock.0 + later) };
            let offset = offset_for(clock, ClockOffset(old), agreed);
            let doubt_ms = doubt_ms_for(offset.to_wall(clock), 0, agreed);
            let calibration = Calibration { offset, doubt_ms, setback_ms: 0 };
            assert_eq!((offset.0, calibration.doubt_ms), expected, "{old} {earlier} {later}");
            assert!(calibration.resume_at(agreed.later).0 <= clock.0 + STEP_MS_MIN, "a restart shortens lives");
        }
    }
}
