//! The node's side of `kvorum cluster reset-groups`: finds the groups on disk that have no quorum, and gives them up.
//! `resets.rs` then replaces them.
//!
//! § A group is lost only if no leader answers for it, and none of its replicas can be elected without the dead nodes.
//! A node is dead if no member is connected to it and the meta leader has logged its absence, so a quick restart or one
//! broken link does not count. The operator promises that the dead nodes will not return.

use std::collections::BTreeSet;

use kvorum_config::Storage;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{GroupId, MetaOp, NodeId};
use serde::{Deserialize, Serialize};

use crate::plane::{ControlPlane, Failure};
use crate::rebalance::quorum_loss::Survey;

/// What `CLUSTER KVORUM LOST-GROUPS` answers, as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LostGroups {
    pub lost: BTreeSet<GroupId>,
    /// Groups without a leader that may yet elect one.
    pub undecided: BTreeSet<GroupId>,
    #[serde(skip)]
    dead: BTreeSet<NodeId>,
}

/// Fails if this cluster cannot reset groups now.
pub async fn find_lost_groups(control: &ControlPlane) -> Result<LostGroups, Failure> {
    check_resettable(control).await?;
    let topology = control.replicas.newest_topology();
    let (led, reports) = tokio::join!(control.reports.led_everywhere(), control.members.survey_replicas());
    let is_dead = |node: &NodeId| topology.absence_of(*node).is_some() && !control.peers.has_any_link(*node);
    let dead = topology.nodes().keys().copied().filter(is_dead).collect_tree();
    let is_lost =
        |group: &GroupId| Survey::new(&topology, &topology.groups()[group], &reports).without(&dead).has_lost_quorum();
    let (lost, undecided) = topology.groups_in_use().filter(|group| !led.contains_key(group)).partition(is_lost);
    Ok(LostGroups { lost, undecided, dead })
}

/// Returns once the groups are fenced. Changes nothing unless all of them are lost.
pub async fn give_up_groups(control: &ControlPlane, groups: BTreeSet<GroupId>) -> Result<(), Failure> {
    let LostGroups { lost, dead, .. } = find_lost_groups(control).await?;
    if let Some(group) = groups.difference(&lost).next() {
        return Err(Failure(format!(
            "group {group} is not among those that have lost their quorum; nothing was changed"
        )));
    }
    let unknown =
        |reason| Failure(format!("the meta group did not confirm the reset, so it may or may not happen ({reason})"));
    control.meta.propose_anywhere(&MetaOp::GiveUpGroups { groups, dead }).await.map_err(unknown)
}

async fn check_resettable(control: &ControlPlane) -> Result<(), Failure> {
    const NEW_CLUSTER: &str = "If the missing nodes cannot return, save the keys with `kvorum backup FILE --data-dir DIR` \
                               and import them into a new cluster";
    let topology = control.replicas.newest_topology();
    if topology.storage() == Storage::Memory {
        return Err(Failure(
            "groups in memory are reset automatically, once their dead nodes are restarted or removed with \
                    `kvorum cluster remove-node --force`"
                .to_owned(),
        ));
    }
    let no_quorum =
        |_| Failure(format!("this node reaches no quorum of the meta group, so no group can be reset. {NEW_CLUSTER}"));
    control.settings.check_meta_quorum().await.map_err(no_quorum)
}
