//! How nodes with empty data directories form exactly one cluster, in any start order and despite crashes and wipes.
//!
//! A forming node repeatedly probes every listed peer, passes the answers to `step`, and performs the action that
//! `step` returns. Its incarnation and its plan must be durable before it acts on them or answers a probe. A normal
//! formation has these steps:
//!
//! 1. All listed nodes answer `Empty` with the same intent. The node with the smallest address, the founder, writes a
//!    plan: `Found`.
//! 2. The other nodes store the plan. They take it from the founder's probe answer, or the founder pushes it:
//!    `AcceptPlan`, `SendPlan`.
//! 3. The founder sees that every node holds exactly this plan, and it alone initializes the meta group: `Initialize`.
//! 4. A node is a `Member` as soon as its meta log or vote is not empty. Raft then makes the other nodes members.
//!
//! No node is ever in two clusters, for these reasons:
//!
//! - A meta group is initialized only when every node of its plan holds that plan.
//! - A node replaces its plan only with a later plan from the same founder incarnation. The founder writes a later plan
//!   only while it has initialized none, and afterwards never initializes an earlier plan.
//! - A wiped node is a new incarnation, which no earlier plan names.
//!
//! If the founder's own directory is lost before it has initialized, formation stops, because no node can tell whether
//! it did initialize. `Wait` then says which directories the operator has to empty.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_runtime::planted::{self, Bug};
use serde::{Deserialize, Serialize};

use super::{Address, ClusterId, Founder, FoundingPlan, Intent, NodeId, NodeInfo, PlanError, PlanSeed};

/// A forming node: what it was started with and what it has made durable.
#[derive(Debug, Clone)]
pub struct FormingNode {
    pub node: NodeId,
    pub info: NodeInfo,
    /// The listed nodes and the settings. Without `--initial-cluster`, it lists only this node. With `--join`, it lists
    /// the nodes to join through.
    pub intent: Intent,
    pub purpose: Purpose,
    /// The plan that this node holds. The node's meta log and vote are empty, or it would be a member and no longer
    /// forming.
    pub plan: Option<Box<FoundingPlan>>,
}

/// What a node with an empty directory was started for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To found a cluster with the listed nodes, or to join their cluster if they have one.
    FoundOrJoin,
    /// To join a cluster that exists.
    Join,
}

/// How a listed address answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// No plan and no cluster.
    Empty { founder: Founder, intent: Intent },
    /// Holds a plan, and its meta log and vote are empty.
    Planned { founder: Founder, intent: Intent, plan: Box<FoundingPlan> },
    /// Has a cluster id: its meta log or vote is not empty.
    Member { cluster: ClusterId },
    /// No answer in time. A listed address that is missing from the probes counts as unreachable too.
    Unreachable,
}

/// What a forming node does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Probe again a little later.
    Wait(WaitReason),
    /// Make this plan, which this node has written, durable. Then probe again.
    Found(Box<FoundingPlan>),
    /// This node is the founder: offer its plan to these addresses, then probe again.
    SendPlan(Vec<Address>),
    /// Make this plan durable in place of any older plan. Only then may the node answer that it holds the plan.
    AcceptPlan(Box<FoundingPlan>),
    /// Initialize the meta group with the plan's meta voters and propose `MetaOp::Found`.
    Initialize,
    /// A cluster exists, so never found another. Ask the member at this address for membership.
    JoinThrough(Address),
    /// The operator gave the nodes different lists or settings. Print both and stop.
    RefuseListMismatch { address: Address, theirs: Intent, ours: Intent },
    /// The list names members of two clusters, and joining either could be a lasting mistake. Print both addresses and
    /// stop.
    RefuseTwoClusters(Address, Address),
    /// This node is not on its own list, so it can only join, but no listed node answers as a member. Print that and
    /// stop.
    RefuseNotListed,
    /// The intent cannot be carried out. Print the error and stop.
    RefuseIntent(PlanError),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitReason {
    /// § These nodes do not answer, and any of them may be a member of a cluster.
    Unreachable(Vec<Address>),
    /// The node at this address, the smallest, will write the plan.
    FounderToPlan(Address),
    /// A plan exists. Its founder is collecting the other nodes' answers, or has just initialized.
    FounderToInitialize,
    /// The node at this address holds a plan whose founder incarnation will never carry it out. That node's directory
    /// must be emptied.
    DeadPlan(Address),
    /// This node's plan will never be carried out, because its founder is gone or a peer is in another cluster. This
    /// node's directory must be emptied.
    OwnPlanDead,
    /// This node is to join a cluster, and none of these addresses answers as a member of one.
    NoMember(Vec<Address>),
    /// The node at this address was given a different list or different settings from the majority, so it is the node
    /// that stops.
    OtherIntent(Address),
}

/// Why a plan from a peer is not stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PlanRefusal {
    #[error("the plan names another incarnation of this node, or none")]
    NotNamed,
    #[error("the plan is for another list of nodes or other settings")]
    OtherIntent,
    #[error("a plan of another founder is held")]
    OtherFounder,
    #[error("the same or a later plan of this founder is held")]
    NotNewer,
}

impl FormingNode {
    /// Whether to store a plan that a peer offers. A member must not call this; it answers `Probe::Member` instead.
    pub fn judge_plan(&self, plan: &FoundingPlan) -> Result<(), PlanRefusal> {
        // A plan that names an earlier incarnation may still be in flight. It relies on a disk that is gone.
        if plan.members().get(&self.info.address()) != Some(&self.node) {
            return Err(PlanRefusal::NotNamed);
        }
        if *plan.intent() != self.intent {
            return Err(PlanRefusal::OtherIntent);
        }
        match &self.plan {
            None => Ok(()),
            // § The held plan's founder may have initialized it. Only a later plan from that same founder proves that
            // it has not.
            Some(held) if held.founder() != plan.founder() => Err(PlanRefusal::OtherFounder),
            Some(held) if held.number() >= plan.number() => Err(PlanRefusal::NotNewer),
            Some(_) => Ok(()),
        }
    }

    /// How this node answers a probe.
    pub fn answer(&self) -> Probe {
        let founder = Founder { node: self.node, info: self.info.clone() };
        let intent = self.intent.clone();
        match &self.plan {
            None => Probe::Empty { founder, intent },
            Some(plan) => Probe::Planned { founder, intent, plan: plan.clone() },
        }
    }

    /// Decides what to do after one round of probes of the listed addresses. `seed` is used only for `Found`. An answer
    /// from this node's own address is ignored.
    pub fn step(&self, probes: &BTreeMap<Address, Probe>, seed: PlanSeed) -> Action {
        let mut answers = self.answers(probes);
        if planted::is(Bug::WipedNodeFounds) {
            answers.retain(|(_, answer)| matches!(answer, Probe::Empty { .. } | Probe::Planned { .. }));
        }
        // § If any peer has a cluster id, never found a cluster.
        let mut members = answers.iter().filter_map(|(address, answer)| match answer {
            Probe::Member { cluster } => Some((*address, *cluster)),
            Probe::Empty { .. } | Probe::Planned { .. } | Probe::Unreachable => None,
        });
        if let Some((address, cluster)) = members.next() {
            let other = members.find(|(_, other)| *other != cluster);
            return match &self.plan {
                None => match other {
                    None => Action::JoinThrough(address.clone()),
                    Some((other, _)) => Action::RefuseTwoClusters(address.clone(), other.clone()),
                },
                Some(plan) if plan.cluster_id() == cluster => Action::Wait(WaitReason::FounderToInitialize),
                // This happens only after the lists were changed. A node that holds a plan may already count as a voter
                // of that plan's cluster, so it cannot join another cluster under the same incarnation.
                Some(_) => Action::Wait(WaitReason::OwnPlanDead),
            };
        }
        if self.purpose == Purpose::Join {
            return Action::Wait(WaitReason::NoMember(self.intent.addresses.iter().cloned().collect()));
        }
        if !self.intent.addresses.contains(&self.info.address()) {
            return Action::RefuseNotListed;
        }
        if let Some(refusal) = self.mismatch(&answers) {
            return refusal;
        }
        match &self.plan {
            Some(plan) if plan.founder() == self.node => self.step_as_founder(plan, &answers, seed),
            Some(plan) => self.step_as_acceptor(plan, &answers),
            None => self.step_empty(&answers, seed),
        }
    }

    /// One answer per listed peer.
    fn answers<'a>(&'a self, probes: &'a BTreeMap<Address, Probe>) -> Vec<(&'a Address, &'a Probe)> {
        let own = self.info.address();
        let peers = self.intent.addresses.iter().filter(|address| **address != own);
        peers.map(|address| (address, probes.get(address).unwrap_or(&Probe::Unreachable))).collect()
    }

    fn mismatch(&self, answers: &[(&Address, &Probe)]) -> Option<Action> {
        let agrees = |answer: &Probe| matches!(answer, Probe::Empty { intent, .. } | Probe::Planned { intent, .. } if *intent == self.intent);
        let agreeing = 1 + answers.iter().filter(|(_, answer)| agrees(answer)).count();
        answers.iter().find_map(|(address, answer)| match answer {
            Probe::Empty { intent, .. } | Probe::Planned { intent, .. } if *intent != self.intent => {
                if 2 * agreeing > self.intent.addresses.len() {
                    return Some(Action::Wait(WaitReason::OtherIntent((*address).clone())));
                }
                let address = (*address).clone();
                let theirs = intent.clone();
                let ours = self.intent.clone();
                Some(Action::RefuseListMismatch { address, theirs, ours })
            }
            Probe::Empty { .. } | Probe::Planned { .. } | Probe::Member { .. } | Probe::Unreachable => None,
        })
    }

    fn step_empty(&self, answers: &[(&Address, &Probe)], seed: PlanSeed) -> Action {
        if let Some(plan) = self.offered_plan(answers) {
            return Action::AcceptPlan(plan);
        }
        if let Some(address) = holders_of_plans(answers, |_| true).first() {
            // The plan's founder may still replace it with a plan that names this node. A wiped founder never will.
            return match self.founder_is_alive(answers) {
                true => Action::Wait(WaitReason::FounderToInitialize),
                false => Action::Wait(WaitReason::DeadPlan(address.clone())),
            };
        }
        let missing = unreachable(answers);
        if !missing.is_empty() {
            return Action::Wait(WaitReason::Unreachable(missing));
        }
        // § All listed nodes are empty and were given the same list.
        self.found(1, answers, seed)
    }

    fn step_as_founder(&self, plan: &FoundingPlan, answers: &[(&Address, &Probe)], seed: PlanSeed) -> Action {
        let foreign = holders_of_plans(answers, |held| held.founder() != self.node);
        if let Some(address) = foreign.into_iter().next() {
            return Action::Wait(WaitReason::DeadPlan(address));
        }
        let missing = unreachable(answers);
        let outdated = *plan.intent() != self.intent
            || answers.iter().any(|(address, answer)| match answer {
                Probe::Empty { founder, .. } | Probe::Planned { founder, .. } => {
                    plan.members().get(*address) != Some(&founder.node)
                }
                Probe::Member { .. } | Probe::Unreachable => false,
            });
        if outdated {
            // A node was wiped after the plan was written. This founder's meta log is empty, so it has initialized
            // nothing and may write another plan, but only once it knows every node's incarnation.
            return match missing.is_empty() {
                true => self.found(plan.number() + 1, answers, seed),
                false => Action::Wait(WaitReason::Unreachable(missing)),
            };
        }
        let lacking = answers.iter().filter(|(_, answer)| match answer {
            Probe::Empty { .. } => true,
            Probe::Planned { plan: held, .. } => **held != *plan,
            Probe::Member { .. } | Probe::Unreachable => false,
        });
        let lacking: Vec<Address> = lacking.map(|(address, _)| (*address).clone()).collect();
        if !lacking.is_empty() {
            return Action::SendPlan(lacking);
        }
        match missing.is_empty() {
            // § Every node of the plan has the plan on disk.
            true => Action::Initialize,
            false => Action::Wait(WaitReason::Unreachable(missing)),
        }
    }

    fn step_as_acceptor(&self, plan: &FoundingPlan, answers: &[(&Address, &Probe)]) -> Action {
        if let Some(newer) = self.offered_plan(answers) {
            return Action::AcceptPlan(newer);
        }
        let founder_is_gone = answers.iter().any(|(address, answer)| match answer {
            Probe::Empty { founder, .. } | Probe::Planned { founder, .. } => {
                plan.members().get(*address) == Some(&plan.founder()) && founder.node != plan.founder()
            }
            Probe::Member { .. } | Probe::Unreachable => false,
        });
        match founder_is_gone {
            true => Action::Wait(WaitReason::OwnPlanDead),
            false => Action::Wait(WaitReason::FounderToInitialize),
        }
    }

    /// A plan that this node should store, taken from the answer of the plan's own founder.
    fn offered_plan(&self, answers: &[(&Address, &Probe)]) -> Option<Box<FoundingPlan>> {
        answers.iter().find_map(|(_, answer)| match answer {
            Probe::Planned { founder, plan, .. } if founder.node == plan.founder() => {
                self.judge_plan(plan).is_ok().then(|| plan.clone())
            }
            Probe::Planned { .. } | Probe::Empty { .. } | Probe::Member { .. } | Probe::Unreachable => None,
        })
    }

    /// Whether the founder of a plan that peers hold has answered, or could be among the unreachable nodes.
    fn founder_is_alive(&self, answers: &[(&Address, &Probe)]) -> bool {
        answers.iter().any(|(_, answer)| match answer {
            Probe::Planned { founder, plan, .. } => founder.node == plan.founder(),
            Probe::Unreachable => true,
            Probe::Empty { .. } | Probe::Member { .. } => false,
        })
    }

    /// Writes a plan if this node has the smallest address. All peers must have answered, and none as a member.
    fn found(&self, number: u64, answers: &[(&Address, &Probe)], seed: PlanSeed) -> Action {
        let own = self.info.address();
        let smallest = self.intent.addresses.first().expect("this node's own address is listed");
        if *smallest != own {
            return Action::Wait(WaitReason::FounderToPlan(smallest.clone()));
        }
        let mut members: BTreeMap<Address, Founder> = BTreeMap::new();
        members.insert(own, Founder { node: self.node, info: self.info.clone() });
        for (address, answer) in answers {
            match answer {
                Probe::Empty { founder, .. } | Probe::Planned { founder, .. } => {
                    members.insert((*address).clone(), founder.clone());
                }
                Probe::Member { .. } | Probe::Unreachable => unreachable!("a plan is written only when all answered"),
            }
        }
        match FoundingPlan::new(number, self.node, self.intent.clone(), &members, seed) {
            Ok(plan) => Action::Found(Box::new(plan)),
            Err(error) => Action::RefuseIntent(error),
        }
    }
}

fn unreachable(answers: &[(&Address, &Probe)]) -> Vec<Address> {
    let silent = answers.iter().filter(|(_, answer)| **answer == Probe::Unreachable);
    silent.map(|(address, _)| (*address).clone()).collect()
}

/// The peers that hold a plan for which `matches` is true.
fn holders_of_plans(answers: &[(&Address, &Probe)], matches: impl Fn(&FoundingPlan) -> bool) -> Vec<Address> {
    let holders = answers.iter().filter(|(_, answer)| match answer {
        Probe::Planned { plan, .. } => matches(plan),
        Probe::Empty { .. } | Probe::Member { .. } | Probe::Unreachable => false,
    });
    holders.map(|(address, _)| (*address).clone()).collect()
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(addresses) => {
                let list: Vec<String> = addresses.iter().map(Address::to_string).collect();
                write!(f, "no answer from {}", list.join(", "))
            }
            Self::NoMember(addresses) => {
                let list: Vec<String> = addresses.iter().map(Address::to_string).collect();
                write!(f, "no member of a cluster answers at {}", list.join(", "))
            }
            Self::OtherIntent(address) => write!(f, "{address} has another list or other settings than most"),
            Self::FounderToPlan(address) => write!(f, "{address} is to write the founding plan"),
            Self::FounderToInitialize => f.write_str("the founder is to initialize the cluster"),
            Self::DeadPlan(address) => {
                write!(
                    f,
                    "{address} holds a founding plan of a node that has lost its directory; empty the directory of {address} too"
                )
            }
            Self::OwnPlanDead => f.write_str(
                "the founding plan held here cannot be carried out any more; empty this node's directory too",
            ),
        }
    }
}
