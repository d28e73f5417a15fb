//! A client's connection to the oracle, which holds the same keys as Kvorum should.
//!
//! The oracle gets a unit only after Kvorum has answered it. § A unit that Kvorum has refused is left out, so a refused
//! write that has happened all the same shows as a difference later.

use std::collections::BTreeSet;

use super::keys::{Keys, spans_key_slots};
use super::plan::ClusterPlan;
use super::shared::Shared;
use super::units::{Purpose, Step, Unit};
use super::verdicts::Verdict;
use crate::harness::host::VIOLATION;
use crate::harness::random_commands::reply::{Reply, in_common_words};
use crate::harness::random_commands::template::{Request, show_request};
use crate::harness::{Connection, LIMIT, encode};

pub struct Mirror<'a> {
    shared: &'a Shared<'a>,
    oracle: Connection,
}

/// What Kvorum has made of a unit.
pub struct Outcome<'a> {
    pub unit: &'a Unit,
    pub verdict: Verdict,
    pub replies: Vec<Reply>,
}

impl<'a> Mirror<'a> {
    pub fn connect(shared: &'a Shared<'a>, greeting: &[Request]) -> Self {
        let mut oracle = Connection::open_at(shared.oracle).expect("the oracle accepts");
        oracle.set_timeout(LIMIT);
        for request in greeting {
            oracle.send(request).expect("the oracle reads");
            assert_ne!(Reply::read(oracle.reader()).kind, b'-');
        }
        Self { shared, oracle }
    }

    /// Repeats at the oracle what Kvorum has done, and compares the replies. Returns the key sets whose contents have
    /// become uncertain.
    pub fn repeat(&mut self, outcomes: Vec<Outcome<'_>>, keys: &Keys) -> BTreeSet<usize> {
        let mut uncertain = BTreeSet::new();
        let mut repeated = Vec::new();
        for outcome in outcomes {
            let Outcome { unit, verdict, .. } = outcome;
            let is_known = |set: &usize| keys.sets[*set].selection.is_compared && !uncertain.contains(set);
            let is_repeated = verdict == Verdict::Answered
                && matches!(unit.purpose, Purpose::Commands | Purpose::Garbage)
                && unit.sets.iter().all(is_known);
            if is_repeated {
                repeated.push(outcome);
                continue;
            }
            self.shared.tally.lock().count(verdict, unit.steps.len());
            if !matches!(verdict, Verdict::Refused(_)) && unit.may_write() {
                uncertain.extend(&unit.sets);
            }
        }
        uncertain.extend(self.compare(repeated, keys));
        uncertain
    }

    /// The oracle's replies to each unit.
    pub fn ask(&mut self, units: &[&Unit]) -> Vec<Vec<Reply>> {
        let requests: Vec<_> = units.iter().flat_map(|unit| &unit.steps).map(|step| encode(&step.request)).collect();
        self.oracle.send_raw(&requests.concat()).expect("the oracle reads");
        units.iter().map(|unit| unit.steps.iter().map(|_| Reply::read(self.oracle.reader())).collect()).collect()
    }

    /// Returns the key sets that differ for a documented reason.
    fn compare(&mut self, outcomes: Vec<Outcome<'_>>, keys: &Keys) -> BTreeSet<usize> {
        let all_theirs = self.ask(&outcomes.iter().map(|outcome| outcome.unit).collect::<Vec<_>>());
        let mut differing = BTreeSet::new();
        let mut has_lost_watch = false;
        for (Outcome { unit, replies: mut ours, .. }, mut theirs) in outcomes.into_iter().zip(all_theirs) {
            if unit.purpose == Purpose::Commands && differing.is_disjoint(&unit.sets) {
                let Some(text) = difference(unit, &mut ours, &mut theirs, &self.shared.plan.cluster) else {
                    self.shared.tally.lock().compared += unit.steps.len();
                    continue;
                };
                // A watch also ends when its group gets another leader or loses a slot. The tally limits how often.
                let cluster = &self.shared.plan.cluster;
                let is_lost = is_aborted(unit, &ours) && (cluster.nodes > 1 || cluster.groups > 1);
                assert!(is_lost || self.may_be_evicted(unit, keys), "{VIOLATION}the replies differ to {text}");
                has_lost_watch |= is_lost && self.shared.plan.memory.policy.is_none();
            }
            self.shared.tally.lock().uncompared += unit.steps.len();
            differing.extend(&unit.sets);
        }
        self.shared.tally.lock().lost_watches += usize::from(has_lost_watch);
        differing
    }

    fn may_be_evicted(&self, unit: &Unit, keys: &Keys) -> bool {
        let sets = unit.sets.iter().map(|set| &keys.sets[*set]).filter(|set| !keys.prefixes[set.prefix].is_protected);
        let names: Vec<&[u8]> = sets.map(|set| set.name.as_bytes()).collect();
        self.shared.plan.memory.policy.is_some() && !names.is_empty() && self.shared.evictions.may_include(&names)
    }
}

/// Whether the unit's EXEC has run nothing because of a watch.
fn is_aborted(unit: &Unit, replies: &[Reply]) -> bool {
    let last = &replies[replies.len() - 1];
    unit.transaction_start().is_some() && (last.kind == b'_' || last.text == b"-1")
}

/// Describes the first difference that the unit's comparisons do not remove.
fn difference(unit: &Unit, ours: &mut [Reply], theirs: &mut [Reply], cluster: &ClusterPlan) -> Option<String> {
    for replies in [&mut *ours, &mut *theirs] {
        let queued = unit.transaction_start().map_or(0..0, |start| start + 1..unit.steps.len() - 1);
        for (at, (step, reply)) in unit.steps.iter().zip(replies.iter_mut()).enumerate() {
            if !queued.contains(&at) || reply.kind == b'-' {
                normalise(step, reply, cluster);
            }
        }
        if let Some(results) = replies.last_mut().filter(|_| !queued.is_empty()) {
            unit.steps[queued]
                .iter()
                .zip(&mut results.items)
                .for_each(|(step, result)| normalise(step, result, cluster));
        }
    }
    let at = (0..ours.len()).find(|at| ours[*at] != theirs[*at])?;
    let ours = &ours[at];
    let theirs = &theirs[at];
    let element = ours.items.iter().zip(&theirs.items).position(|(ours, theirs)| ours != theirs);
    let queued = unit.transaction_start().zip(element).map(|(start, element)| start + 1 + element);
    let request = show_request(&unit.steps[queued.unwrap_or(at).min(at)].request);
    Some(format!("{request}\nKvorum: {ours}\noracle: {theirs}\nfirst at {}", ours.first_difference(theirs)))
}

fn normalise(step: &Step, reply: &mut Reply, cluster: &ClusterPlan) {
    // If all parts of a split JSON.MSET fail, the reply is the error of any of them.
    if reply.kind == b'-' && step.request[0] == b"JSON.MSET" && spans_key_slots(cluster, &step.keys) {
        reply.text.clear();
    }
    in_common_words(reply);
    (step.compare)(reply);
}
