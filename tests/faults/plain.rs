//! The runs of `every_key.rs` and `transactions.rs` with `--cluster-enabled no`. Clients stay at their nodes, which forward
//! their requests, and a MOVED is a violation.
//!
//! `cargo test` gives each workload one layout and a few faults. With `KVORUM_PLAIN_SECONDS`, each runs that long with
//! one group and that long with several. The seed, kinds and flags are set as for `every_key.rs`.

use super::bank::ClientKind;
use super::bank_run;
use super::nodes::{Groups, Layout, Nodes};
use super::run::{Run, from_environment, possible_kinds, seed};
use super::schedule::{Fault, Schedule};

#[test]
#[ignore = "long"]
fn keys_are_linearizable_for_plain_clients() {
    for (layout, seconds) in runs(Groups::Several) {
        let nodes = Nodes::kvorum_as(layout);
        let seed = seed();
        println!("replay: KVORUM_FAULT_SEED={seed}");
        let schedule = Schedule::new(possible_kinds(&nodes, layout.groups)).beginning_with(&Fault::FORWARDING);
        Run::new(nodes, seed).prove(schedule, layout.groups, seed, seconds);
    }
}

#[test]
#[ignore = "long"]
fn transactions_scripts_and_queues_hold_for_plain_clients() {
    for (layout, seconds) in runs(Groups::One) {
        bank_run::prove(layout, &Fault::FORWARDING, seconds);
    }
}

/// The layouts to run, each with its seconds.
fn runs(short: Groups) -> impl Iterator<Item = (Layout, u64)> {
    let seconds = from_environment("KVORUM_PLAIN_SECONDS");
    let wanted = [Groups::One, Groups::Several].into_iter().filter(move |groups| seconds.is_some() || *groups == short);
    let runs = wanted.map(move |groups| (Layout { clients: ClientKind::Plain, groups }, seconds.unwrap_or(0)));
    runs.inspect(|(layout, _)| println!("{layout:?}"))
}
