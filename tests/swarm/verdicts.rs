//! Decides what the replies to a unit mean, and compares them with the oracle's.
//!
//! The oracle gets a unit only after Kvorum has answered it. § A unit that Kvorum has refused is left out there, so a
//! refused write that has happened all the same shows as a difference later.

use super::keys::spans_key_slots;
use super::pipelines::{Step, Unit};
use super::plan::Plan;
use crate::harness::host::VIOLATION;
use crate::harness::random_commands::reply::{Reply, in_common_words};
use crate::harness::random_commands::template::show_request;

/// The commands that the manual promises to split among groups.
const SPLIT_COMMANDS: [&str; 10] =
    ["MGET", "MSET", "MSETEX", "JSON.MGET", "JSON.MSET", "TS.MADD", "DEL", "UNLINK", "EXISTS", "TOUCH"];

/// The errors of docs/reference/errors.md that the swarm can cause, by a part of their text. The first match counts.
const REFUSALS: [(&str, Refusal); 14] = [
    ("was applied to only some of its keys", Refusal::Partial),
    ("OOM ", Refusal::Memory),
    ("MOVED ", Refusal::Moved),
    ("CLUSTERDOWN ", Refusal::Unavailable),
    ("LOADING ", Refusal::Unavailable),
    ("TRYAGAIN ", Refusal::Unavailable),
    ("the groups led by this node changed meanwhile", Refusal::Unavailable),
    ("NOSCRIPT ", Refusal::NoScript),
    ("CROSSSLOT ", Refusal::KeySlots),
    ("needs a cluster with a single group", Refusal::KeySlots),
    ("to allow this, use one group", Refusal::KeySlots),
    ("the setting spread", Refusal::KeySlots),
    ("denied in Cluster mode", Refusal::KeySlots),
    ("do not hash to the same slot", Refusal::KeySlots),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

impl Refusal {
    pub fn name(self) -> &'static str {
        match self {
            Self::Partial => "in part",
            Self::Memory => "OOM",
            Self::Moved => "MOVED",
            Self::Unavailable => "unavailable",
            Self::NoScript => "NOSCRIPT",
            Self::KeySlots => "CROSSSLOT",
        }
    }
}

/// The refusal that is the reply, or one of its elements.
pub fn refusal_in(reply: &Reply) -> Option<Refusal> {
    if reply.kind != b'-' {
        return reply.items.iter().find_map(refusal_in);
    }
    let text = String::from_utf8_lossy(&reply.text);
    REFUSALS.iter().find(|(part, _)| text.contains(part)).map(|(_, refusal)| *refusal)
}

/// Fails if the manual does not allow a refusal here. `replies` may end early.
pub fn judge(unit: &Unit, replies: &[Reply], plan: &Plan, entrance: Entrance) -> Verdict {
    let refusals: Vec<Option<Refusal>> = replies.iter().map(refusal_in).collect();
    for ((step, reply), refusal) in unit.steps.iter().zip(replies).zip(&refusals) {
        let is_allowed = match refusal {
            None | Some(Refusal::Unavailable | Refusal::NoScript) => true,
            Some(Refusal::Memory) => plan.memory.filled_bytes().is_some(),
            Some(Refusal::Moved) => entrance == Entrance::Redirecting && plan.cluster.nodes > 1,
            Some(Refusal::Partial) => spans_key_slots(&plan.cluster, unit.keys()),
            Some(Refusal::KeySlots) if unit.transaction_start().is_some() => {
                spans_key_slots(&plan.cluster, unit.keys())
            }
            Some(Refusal::KeySlots) => {
                spans_key_slots(&plan.cluster, &step.keys) && !(entrance == Entrance::Forwarding && is_split(step))
            }
        };
        assert!(is_allowed, "{VIOLATION}nothing explains {reply}, the reply to {}", show_request(&step.request));
    }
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

/// Whether the unit's EXEC has run nothing because of a watch.
pub fn is_aborted(unit: &Unit, replies: &[Reply]) -> bool {
    let last = &replies[replies.len() - 1];
    unit.transaction_start().is_some() && (last.kind == b'_' || last.text == b"-1")
}

/// Describes the first difference that the unit's comparisons do not remove.
pub fn difference(unit: &Unit, ours: &mut [Reply], theirs: &mut [Reply]) -> Option<String> {
    for replies in [&mut *ours, &mut *theirs] {
        let queued = unit.transaction_start().map_or(0..0, |start| start + 1..unit.steps.len() - 1);
        for (at, (step, reply)) in unit.steps.iter().zip(replies.iter_mut()).enumerate() {
            if !queued.contains(&at) || reply.kind == b'-' {
                normalise(step, reply);
            }
        }
        if let Some(results) = replies.last_mut().filter(|_| !queued.is_empty()) {
            unit.steps[queued].iter().zip(&mut results.items).for_each(|(step, result)| normalise(step, result));
        }
    }
    let at = (0..ours.len()).find(|at| ours[*at] != theirs[*at])?;
    let (ours, theirs) = (&ours[at], &theirs[at]);
    let element = ours.items.iter().zip(&theirs.items).position(|(ours, theirs)| ours != theirs);
    let queued = unit.transaction_start().zip(element).map(|(start, element)| start + 1 + element);
    let request = show_request(&unit.steps[queued.unwrap_or(at).min(at)].request);
    Some(format!("{request}\nKvorum: {ours}\noracle: {theirs}\nfirst at {}", ours.first_difference(theirs)))
}

fn normalise(step: &Step, reply: &mut Reply) {
    in_common_words(reply);
    (step.compare)(reply);
}
