//! Transactions, scripts and blocking consumers on real nodes, through faults. The workloads and their checks are the
//! simulation's, from `crates/simulation/src/bank/`.
//!
//! `KVORUM_TRANSACTION_SECONDS` is how long faults go on. The seed, kinds and flags are set as for `every_key.rs`.

use super::bank::ClientKind;
use super::bank_run::prove;
use super::nodes::{Groups, Layout};
use super::run::from_environment;
use super::schedule::Fault;
use crate::harness::length::ByLength;

/// The short form ends after the first faults and one that is drawn.
const DEFAULT_SECONDS: ByLength<u64> = ByLength { short: 0, long: 12 };
const FIRST_FAULTS: [Fault; 3] = [Fault::KillLeader, Fault::LeaderAlone, Fault::Transfers];

#[test]
#[ignore = "long"]
fn transactions_over_several_slots_hold_through_faults() {
    prove(Layout { clients: ClientKind::Cluster, groups: Groups::One }, &FIRST_FAULTS, seconds());
}

#[test]
#[ignore = "long"]
fn transactions_in_a_moving_slot_hold_through_faults() {
    prove(Layout { clients: ClientKind::Cluster, groups: Groups::Several }, &FIRST_FAULTS, seconds());
}

fn seconds() -> u64 {
    from_environment("KVORUM_TRANSACTION_SECONDS").unwrap_or(DEFAULT_SECONDS.get())
}
