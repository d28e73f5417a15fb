//! The cluster's health in one sentence, which names the most serious trouble.

use serde::Serialize;

use super::status_table::awaits_voter;
use crate::cluster::{ClusterStatus, GroupId, NodeState, ReplicaStatus};

#[derive(Debug, Serialize)]
pub struct Verdict {
    state: State,
    summary: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Healthy,
    /// Every slot has a leader, but something needs attention.
    Degraded,
    /// Some slots have no leader.
    Unavailable,
}

impl Verdict {
    pub fn of(status: &ClusterStatus) -> Self {
        let leaderless = status.groups.iter().filter(|group| group.leader.is_none());
        let slot_count: u32 = leaderless.map(|group| group.slot_count).sum();
        let (state, summary) = match (slot_count, trouble(status)) {
            (0, None) => {
                let nodes = match status.nodes.len() {
                    1 => "The node is".to_owned(),
                    2 => "Both nodes are".to_owned(),
                    count => format!("All {count} nodes are"),
                };
                (State::Healthy, format!("{nodes} up and every slot is served."))
            }
            (0, Some(trouble)) => (State::Degraded, format!("Every slot has a leader, but {trouble}.")),
            (count, trouble) => {
                let cause = trouble.map(|trouble| format!(", and {trouble}")).unwrap_or_default();
                (State::Unavailable, format!("No leader serves {count} of the 1024 slots{cause}."))
            }
        };
        Self { state, summary }
    }
}

fn trouble(status: &ClusterStatus) -> Option<String> {
    let is_stalled = |replica: &ReplicaStatus| replica.stalled_seconds.is_some() || replica.lost_entries;
    let groups = || status.groups.iter();
    if let Some(nodes) = nodes_are(status, &[NodeState::Down, NodeState::Lost]) {
        Some(format!("{nodes} down"))
    } else if let Some(nodes) = nodes_are(status, &[NodeState::Full]) {
        Some(format!("{nodes} short of disk space"))
    } else if let Some(trouble) = status.following.as_ref().and_then(|following| following.link.trouble.as_ref()) {
        Some(format!("the link to Redis makes no progress: {trouble}"))
    } else if let Some([one, other]) = status.cuts.first() {
        Some(format!("{one} cannot reach {other}"))
    } else if let Some(group) = groups().find(|group| group.replicas.iter().any(is_stalled)) {
        Some(format!("a replica of group {} makes no progress", group.id))
    } else if let Some(group) = groups().find(|group| awaits_voter(status, group)) {
        Some(format!("a replica of group {} is catching up, and does not vote yet", group.id))
    } else if groups().any(|group| group.id == GroupId::META.0 && group.leader.is_none()) {
        Some("the meta group has no leader".to_owned())
    } else {
        let held_up = groups()
            .find(|group| group.move_trouble.is_some() && status.moves.iter().any(|moved| moved.from == group.id))?;
        Some(format!("a move from group {} is held up", held_up.id))
    }
}

/// The subject and verb for the nodes in one of `states`, if there are any.
fn nodes_are(status: &ClusterStatus, states: &[NodeState]) -> Option<String> {
    let nodes: Vec<_> = status.nodes.iter().filter(|node| states.contains(&node.state)).collect();
    match nodes.as_slice() {
        [] => None,
        [node] => Some(format!("{} is", node.address)),
        several => Some(format!("{} of {} nodes are", several.len(), status.nodes.len())),
    }
}
