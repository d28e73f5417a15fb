//! Decides what the replies to a unit mean, and whether the manual allows their refusals.

use super::keys::spans_key_slots;
use super::plan::Plan;
use super::units::{Step, Unit};
use crate::harness::host::VIOLATION;
use crate::harness::random_commands::reply::Reply;
use crate::harness::random_commands::template::show_request;

/// The commands that the manual promises to split among groups.
const SPLIT_COMMANDS: [&str; 10] =
    ["MGET", "MSET", "MSETEX", "JSON.MGET", "JSON.MSET", "TS.MADD", "DEL", "UNLINK", "EXISTS", "TOUCH"];

/// Is part of the error of a write that has happened in part. The cause follows it.
const PARTIAL: &str = "was applied to only some of its keys";
/// The errors of docs/reference/errors.md that the swarm can cause, by a part of their text. The first match counts.
const REFUSALS: [(&str, Refusal); 14] = [
    ("OOM ", Refusal::Memory),
    ("MOVED ", Refusal::Moved),
    ("the cluster has a new master", Refusal::Moved),
    ("CLUSTERDOWN ", Refusal::Unavailable),
    ("LOADING ", Refusal::Unavailable),
    ("TRYAGAIN ", Refusal::Unavailable),
    ("the groups led by this node changed meanwhile", Refusal::Moved),
    ("NOSCRIPT ", Refusal::NoScript),
    ("CROSSSLOT ", Refusal::KeySlots),
    ("needs a cluster with a single group", Refusal::KeySlots),
    ("to allow this, use one group", Refusal::KeySlots),
    ("the setting spread", Refusal::KeySlots),
    ("denied in Cluster mode", Refusal::KeySlots),
    ("do not hash to the same slot", Refusal::KeySlots),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    Partial,
    Memory,
    Moved,
    Unavailable,
    /// Each node has a script cache of its own.
    NoScript,
    KeySlots,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Answered,
    /// Nothing has happened.
    Refused(Refusal),
    /// Only a part of the unit has happened.
    PartlyRefused(Refusal),
    Unanswered,
}

/// Where a client sends its requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entrance {
    /// A proxy, or a node in plain mode.
    Forwarding,
    Redirecting,
}

/// What decides which refusals a pipeline may get.
#[derive(Clone, Copy)]
pub struct Circumstances<'a> {
    pub plan: &'a Plan,
    pub entrance: Entrance,
    /// A pause or a kill has overlapped the pipeline.
    pub has_fault: bool,
}

impl Circumstances<'_> {
    fn allows(self, refusal: Refusal, error: &Reply, unit: &Unit, step: &Step) -> bool {
        let cluster = &self.plan.cluster;
        match refusal {
            Refusal::NoScript => true,
            Refusal::Unavailable => self.has_fault,
            Refusal::Memory => self.plan.memory.filled_bytes().is_some(),
            Refusal::Moved => self.entrance == Entrance::Redirecting && (cluster.nodes > 1 || cluster.groups > 1),
            Refusal::Partial => {
                // Only JSON.MSET can fail in part on its data.
                let has_json = || unit.steps.iter().any(|step| step.request[0] == b"JSON.MSET");
                spans_key_slots(cluster, unit.keys())
                    && cause_of(error).map_or_else(has_json, |cause| self.allows(cause, error, unit, step))
            }
            Refusal::KeySlots if unit.transaction_start().is_some() => spans_key_slots(cluster, unit.keys()),
            Refusal::KeySlots => {
                spans_key_slots(cluster, &step.keys) && !(self.entrance == Entrance::Forwarding && is_split(step))
            }
        }
    }
}

/// The refusal that is the reply, or one of its elements.
pub fn refusal_in(reply: &Reply) -> Option<Refusal> {
    if reply.kind != b'-' {
        return reply.items.iter().find_map(refusal_in);
    }
    if String::from_utf8_lossy(&reply.text).contains(PARTIAL) { Some(Refusal::Partial) } else { cause_of(reply) }
}

/// The refusal that an error names, also as the cause of a partial failure.
fn cause_of(error: &Reply) -> Option<Refusal> {
    let text = String::from_utf8_lossy(&error.text);
    REFUSALS.iter().find(|(part, _)| text.contains(part)).map(|(_, refusal)| *refusal)
}

/// Fails if the manual does not allow a refusal here. `replies` may end early.
pub fn judge(unit: &Unit, replies: &[Reply], circumstances: Circumstances<'_>) -> Verdict {
    for (step, reply) in unit.steps.iter().zip(replies) {
        for error in reply.items.iter().chain([reply]).filter(|error| error.kind == b'-') {
            let is_allowed = refusal_in(error).is_none_or(|refusal| circumstances.allows(refusal, error, unit, step));
            assert!(is_allowed, "{VIOLATION}nothing explains {error}, in the reply to {}", show_request(&step.request));
        }
    }
    let refusals: Vec<Option<Refusal>> = replies.iter().map(refusal_in).collect();
    if replies.len() < unit.steps.len() {
        return Verdict::Unanswered;
    }
    let Some(refusal) = refusals.iter().flatten().next().copied() else { return Verdict::Answered };
    let is_whole = |at: usize| replies[at].kind == b'-' && refusals[at].is_some_and(|one| one != Refusal::Partial);
    let has_done_nothing = match unit.transaction_start() {
        // Only WATCH may come before a transaction that has failed as a whole.
        Some(start) => start <= 1 && replies[replies.len() - 1].kind == b'-',
        None => (0..replies.len()).all(is_whole),
    };
    if has_done_nothing { Verdict::Refused(refusal) } else { Verdict::PartlyRefused(refusal) }
}

/// Whether the manual promises to split the request, if its keys lie in several groups.
pub fn is_split(step: &Step) -> bool {
    let is_conditional =
        step.request.iter().any(|word| word.eq_ignore_ascii_case(b"nx") || word.eq_ignore_ascii_case(b"xx"));
    !is_conditional && SPLIT_COMMANDS.iter().any(|name| name.as_bytes() == step.request[0])
}
