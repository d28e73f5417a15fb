//! Checks that the simulation finds each planted bug within a few seeds, by the check that is meant for it, and finds
//! nothing in the same seed without the bug.

use std::collections::BTreeSet;

use kvorum_runtime::planted::{Bug, plant};
use parking_lot::Mutex;

use crate::bank_scripts::{JOINT_BANK, MOVING_BANK, RETURNING_WATCH};
use crate::cold_scripts::COLD_READS;
use crate::collection_scripts::JOINT_COLLECTIONS;
use crate::damage_scripts::{DAMAGED_SOLE_VOTER, DAMAGED_VOTE, DAMAGED_WRITE};
use crate::event_scripts::{FAILOVER_EVENTS, SNAPSHOT_EVENTS};
use crate::eviction_scripts::EVICTIONS;
use crate::fill_scripts::{ABANDONED_FILLS, FAILING_FILLS, MOVING_FILLS, ORDERED_FILLS, STALLED_FILLS};
use crate::founder_scripts::LOST_FOUNDER;
use crate::holder_scripts::HELD_VALUES;
use crate::member_scripts::MEMBER_CRASHES;
use crate::memory_scripts::DROPPED_KEYS;
use crate::mixed_scripts::{DEPOSED_READS, FAILOVER_MIXED, RACING_WATCHES, STOPPED_SCRIPTS, UNCOMMITTED_READS};
use crate::move_scripts::MOVE_CRASHES;
use crate::outcome_scripts::{BURIED_CALL, EXACT_OUTCOMES, LATE_CALL, OVERTAKEN_CALL, RETURNED_CALL};
use crate::plain_scripts::{BROKEN_LINKS, BROKEN_WATCH};
use crate::replica_reads::REPLICA_READS;
use crate::restore_scripts::{COPIED_FILES, FORGOTTEN_REPLICA, RESTORED_VOLUME};
use crate::scenario::{Scenario, is_long};
use crate::scripts::{
    DEAF_TRANSFERS, EVERY_SECOND, FIGURE_EIGHT, LONE_LEADER, LOSS_OF_ALL, LOST_LEASE, LOST_SENDER, PAUSED_READS,
    READ_INDEX, SLOW_CLOCK, WIPE,
};
use crate::search_scripts::SEARCHES;
use crate::shortage_scripts::MEMORY_SHORTAGE;
use crate::silent_leader::SILENT_LEADER;
use crate::standby_scripts::{STANDBY_BATCHES, STANDBY_CANCELS, STANDBY_TAKE_OVER};
use crate::total::{check, in_parallel, print};
use crate::world::run;

const SEEDS_MAX: u64 = 40;

const DRAWN: Scenario = Scenario::drawn();

/// Of a lease.
const TWO_LEASES: &str = "two leases: ";
const EXPIRED: &str = ", which has minutes to live";
const BACK: &str = ", which had expired";
const TIME_BACK: &str = ": time ran backwards for readers of node ";
/// Of a history, behind the key.
const LOST: &str = ": acknowledged and lost: ";
const NOT_THERE_LATER: &str = ": a read saw what was not there later: ";
const HAPPENED: &str = ": was told that it did not happen, but it did: ";
const TWICE: &str = " was applied twice";
const OVERTOOK: &str = ": a read overtook its connection's write: ";
const STALE: &str = ": stale: ";
/// Of transactions and scripts.
const HALF_SEEN: &str = "a read between two ops: the accounts sum to ";
const COUNTED_TWICE: &str = ": the counter repeats itself: ";
const DELIVERED_TWICE: &str = ": delivered twice: ";
const UNBALANCED: &str = ": the accounts sum to ";
/// Of forwarding.
const STILL_WAITING: &str = ": (still waiting), not ";
const RAISED_TWICE: &str = " got 3, not ";
const READ_OUT_OF_PLACE: &str = "STRLEN piped got ";
/// Of searches.
const DISAGREE: &str = ": searches and keys disagree: ";
/// Of subscribers.
const OUT_OF_TURN: &str = " out of turn, ahead of ";
const NEEDLESSLY_CLOSED: &str = " has closed its subscriber, although ";
/// Of replicas.
const OTHER_ENTRY: &str = " where (LogId";
/// A node's own check, of a leader that replaces an applied entry.
const OTHER_HISTORY: &str = " have gone on without entries that are applied here";
const OTHER_STATE: &str = " holds (";
const BUCKET_AHEAD: &str = ", with a bucket ahead of it at ";
/// Of a node that cannot start.
const AHEAD_OF_LOG: &str = " has data of entries up to ";
const AMONG_ANOTHERS: &str = " are among another's";
/// openraft's own check, of a candidate whose term is older than its log.
const VOTE_BEHIND_LOG: &str = "must be greater than the leader id of last_log_id";
const OTHER_TOPOLOGY: &str = " has another topology of epoch ";
/// Of a group.
const NOT_LED: &str = " do not lead all groups without node ";
/// Of a slot.
const TWO_OWNERS: &str = " is served by group ";
const NOT_OVER: &str = " that was disturbed at ";
const NOT_FINISHED: &str = "moves are not over, ";
const OTHER_OWNER: &str = "; the topology names group ";
/// What every node says of a topology that names a replica on a node that is not there.
const NO_HOME: &str = "ReplicaWithoutNode(";
/// Of a member.
const GIVEN_UP: &str = ", and the topology has given it up";

struct Row {
    bug: Bug,
    /// What brings it out. A bug that takes several faults in a row at the right moments has a script of its own.
    scenario: Scenario,
    /// The seed that is tried first: it found the bug when last looked at.
    first: u64,
    /// § The error must contain one of these texts from the intended check. Another error may be caused by the bug, but
    /// does not show that the check works.
    found: &'static [&'static str],
}

const fn row(bug: Bug, scenario: Scenario, first: u64, found: &'static [&'static str]) -> Row {
    Row { bug, scenario, first, found }
}

const BUGS: &[Row] = &[
    row(Bug::AcknowledgeBeforeQuorum, LONE_LEADER, 1, &[LOST, NOT_THERE_LATER, AMONG_ANOTHERS, OTHER_ENTRY]),
    row(Bug::AcknowledgeBeforeSync, DRAWN, 18, &[LOST, OTHER_ENTRY, AMONG_ANOTHERS]),
    row(Bug::EverySecondIsForgotten, EVERY_SECOND, 8, &[" is gone, acknowledged at "]),
    row(Bug::FloorIsIgnored, DAMAGED_WRITE, 1, &[LOST, OTHER_ENTRY, AMONG_ANOTHERS, OTHER_HISTORY]),
    row(Bug::FloorIsIgnored, DAMAGED_SOLE_VOTER, 1, &[OTHER_ENTRY, AMONG_ANOTHERS, OTHER_HISTORY]),
    row(Bug::LostVoteIsIgnored, DAMAGED_VOTE, 1, &[LOST, OTHER_ENTRY, AMONG_ANOTHERS, OTHER_HISTORY]),
    row(Bug::CopiedFilesAreTrusted, COPIED_FILES, 1, &[LOST, OTHER_ENTRY, AMONG_ANOTHERS, OTHER_HISTORY]),
    row(Bug::UnknownStartIsIgnored, RESTORED_VOLUME, 1, &[LOST, OTHER_ENTRY, AMONG_ANOTHERS, OTHER_HISTORY]),
    row(Bug::ForgottenReplicaIsNew, FORGOTTEN_REPLICA, 3, &[LOST, OTHER_ENTRY, AMONG_ANOTHERS, OTHER_HISTORY]),
    row(Bug::LeaseWithoutMargin, SLOW_CLOCK, 1, &[TWO_LEASES]),
    row(Bug::LeaseWithoutEnd, DRAWN, 9, &[TWO_LEASES]),
    row(Bug::ReadUnconfirmed, PAUSED_READS, 1, &[STALE]),
    row(Bug::ReadIndexWithoutQuorum, READ_INDEX, 1, &[STALE]),
    row(Bug::LeaseKeptAcrossTransfer, DEAF_TRANSFERS, 1, &[TWO_LEASES]),
    row(Bug::FollowerAheadOfLeader, REPLICA_READS, 1, &[STALE]),
    row(Bug::ReadJoinsEarlierRound, REPLICA_READS, 1, &[STALE]),
    row(Bug::ReplicaReadsBeforeApplying, REPLICA_READS, 1, &[STALE]),
    row(Bug::RestartForgetsVote, DRAWN, 2, &[LOST, OTHER_ENTRY, AMONG_ANOTHERS, VOTE_BEHIND_LOG]),
    row(Bug::NoWaitAfterRestart, LOST_LEASE, 1, &[TWO_LEASES]),
    row(Bug::LostLeadershipIsRefused, FIGURE_EIGHT, 3, &[HAPPENED, TWICE]),
    row(Bug::TruncatedIsRefused, FIGURE_EIGHT, 3, &[HAPPENED, TWICE]),
    row(Bug::PositionWithoutOpNumber, DRAWN, 1, &[OVERTOOK, LOST]),
    row(Bug::SnapshotAheadOfLog, LOSS_OF_ALL, 11, &[OTHER_STATE, AHEAD_OF_LOG]),
    row(Bug::SnapshotSentAlone, LOST_SENDER, 1, &[BUCKET_AHEAD]),
    row(Bug::ElectedWithoutKeys, DROPPED_KEYS, 1, &[" is elected without its keys"]),
    row(Bug::JointOpSkipsCapture, JOINT_COLLECTIONS, 1, &[OTHER_STATE]),
    row(Bug::ExpiryByLocalClock, DRAWN, 1, &[EXPIRED, BACK, TIME_BACK]),
    row(Bug::EachReplicaChooses, DRAWN, 1, &[OTHER_STATE]),
    row(Bug::EvictionAsksOwnMark, EVICTIONS, 1, &[OTHER_STATE]),
    row(Bug::ApplyWaitsForItself, MEMORY_SHORTAGE, 1, &["apply waits for itself"]),
    row(Bug::ApplyOverdraws, HELD_VALUES, 1, &["apply has gone on without memory"]),
    row(Bug::TimerRefusesLoggedWrite, HELD_VALUES, 1, &[HAPPENED]),
    row(Bug::RevokedReadRunsAlone, HELD_VALUES, 1, &[": a reply went back in time: "]),
    row(Bug::ReadOvertakesWrite, DRAWN, 1, &[OVERTOOK]),
    row(Bug::OverwriteIsEarly, FAILING_FILLS, 1, &[STALE]),
    row(Bug::FillIgnoresEntries, ORDERED_FILLS, 1, &[": a fill overtook a write: "]),
    row(Bug::FillIsRerouted, ABANDONED_FILLS, 1, &[STALE]),
    row(Bug::RefusedFillIsDropped, STALLED_FILLS, 1, &[": vanished: "]),
    row(Bug::ReadMissesFill, MOVING_FILLS, 1, &[": vanished: "]),
    row(Bug::ReadInsideTransaction, JOINT_BANK, 1, &[HALF_SEEN]),
    row(Bug::EntryChangedAfterEvaluation, MOVING_BANK, 1, &[COUNTED_TWICE, DELIVERED_TWICE]),
    row(Bug::UnloggedWithoutLease, DEPOSED_READS, 1, &[STALE]),
    row(Bug::UnloggedSeesUncommitted, UNCOMMITTED_READS, 1, &[NOT_THERE_LATER, ": out of order: "]),
    row(Bug::WatchMissesScriptInFlight, RACING_WATCHES, 1, &["a watch missed a write: "]),
    row(Bug::StoppedWritesAreKept, STOPPED_SCRIPTS, 1, &["a stopped script's write was kept: "]),
    row(Bug::WatchOutlivesLeadership, RETURNING_WATCH, 1, &[UNBALANCED]),
    row(Bug::ForwardedWriteSentAgain, BROKEN_LINKS, 1, &[TWICE]),
    row(Bug::NotDoneWithoutProof, BURIED_CALL, 1, &[RAISED_TWICE]),
    row(Bug::CallUnderAnotherBallot, LATE_CALL, 1, &[RAISED_TWICE]),
    row(Bug::CallIsNotFenced, OVERTAKEN_CALL, 1, &[RAISED_TWICE]),
    row(Bug::ReadRunAgainBehindWrite, EXACT_OUTCOMES, 1, &[READ_OUT_OF_PLACE]),
    row(Bug::DoubtedWriteStaysPlanned, RETURNED_CALL, 1, &[" ; 3, not "]),
    row(Bug::DoubtedWriteStaysPlanned, FAILOVER_MIXED, 2, &[TWICE, ": out of order: "]),
    row(Bug::WatchOutlivesRemoteSession, BROKEN_WATCH, 1, &[UNBALANCED]),
    row(Bug::SilentLeaderIsAwaited, SILENT_LEADER, 1, &[STILL_WAITING]),
    row(Bug::WipedNodeFounds, WIPE, 1, &[OTHER_TOPOLOGY]),
    row(Bug::LostInitializerStays, LOST_FOUNDER, 1, &[NOT_LED]),
    row(Bug::VoterDoesNotBegin, LOST_FOUNDER, 1, &[NOT_LED]),
    row(Bug::ServeBeforeCommitted, MOVE_CRASHES, 1, &[TWO_OWNERS]),
    row(Bug::UnfreezeUnasked, MOVE_CRASHES, 1, &[TWO_OWNERS, NOT_OVER, LOST]),
    row(Bug::FreezeStopsNothing, DRAWN, 1, &[TWO_OWNERS]),
    row(Bug::LateStepCounts, DRAWN, 1, &[NOT_FINISHED, OTHER_OWNER]),
    row(Bug::DepartsWithVote, MEMBER_CRASHES, 1, &[GIVEN_UP]),
    row(Bug::ForgottenWithReplicas, MEMBER_CRASHES, 1, &[NO_HOME]),
    row(Bug::SearchAwaitsNoCut, SEARCHES, 1, &[DISAGREE]),
    row(Bug::SearchAwaitsNoBackfill, SEARCHES, 1, &[DISAGREE]),
    row(Bug::OwnershipLeavesNoMark, SEARCHES, 1, &[DISAGREE]),
    row(Bug::OnlyProposerReports, FAILOVER_EVENTS, 1, &[NEEDLESSLY_CLOSED]),
    row(Bug::RangeSpansSnapshot, SNAPSHOT_EVENTS, 1, &[OUT_OF_TURN]),
    row(Bug::BatchAppliedTwice, STANDBY_BATCHES, 1, &["the standby differs: "]),
    row(Bug::SlotTakenOverEarly, STANDBY_TAKE_OVER, 1, &["the standby differs: "]),
    row(Bug::SealLiftedEarly, STANDBY_CANCELS, 1, &["both clusters take writes"]),
    // The other bugs of spilling need no cluster; see `spill/tests.rs` and `command/cold_keys.rs`.
    row(Bug::LookupAfterFetch, COLD_READS, 1, &["a read saw the write behind it"]),
];

/// A short run plants only this bug, which shows quickly.
const QUICK_BUG: &str = "ReadOvertakesWrite";

#[test]
#[ignore = "ci"]
fn ci_every_planted_bug_is_found() {
    let named = std::env::var("KVORUM_SIMULATION_BUG").ok().or_else(|| (!is_long()).then(|| QUICK_BUG.to_owned()));
    let chosen = BUGS.iter().filter(|row| named.as_ref().is_none_or(|named| *named == format!("{:?}", row.bug)));
    let missed = Mutex::new(Vec::new());
    let clean = Mutex::new(BTreeSet::new());
    in_parallel(chosen, |row @ Row { bug, scenario, first, .. }| {
        let mut seeds = (*first..=SEEDS_MAX).chain(1..*first);
        match seeds.find(|seed| is_found(row, *seed)) {
            // § An error shows the bug only if the same seed passes without it.
            Some(seed) if clean.lock().insert((scenario.name, seed)) => {
                plant(None);
                check(seed, *scenario);
            }
            Some(_) => (),
            None => missed.lock().push(bug),
        }
    });
    let missed = missed.into_inner();
    let clean = clean.into_inner();
    print();
    assert!(missed.is_empty(), "not found within {SEEDS_MAX} seeds: {missed:?}");
    assert!(!clean.is_empty(), "no bug is named {named:?}");
}

fn is_found(row: &Row, seed: u64) -> bool {
    plant(Some(row.bug));
    let Err(error) = run(seed, row.scenario) else { return false };
    let is_found = row.found.iter().any(|text| error.contains(text));
    let verdict = if is_found { "found" } else { "an error of another kind" };
    println!("{:?}: {verdict}: {}", row.bug, error.chars().take(200).collect::<String>());
    is_found
}
