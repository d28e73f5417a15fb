//! The reasons why a node is not ready, as `/readyz` and `kvorum health` show them.

use kvorum_topology::{Address, GroupId, LOST_FILE_ADVICE, SPLIT_ADVICE};

use crate::plane::settings::AWAITS_SOURCE;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("the cluster is still being founded")]
    Founding,
    #[error("this node is asking the listed addresses for their cluster")]
    AsksListed,
    #[error("the listed node {0} is in another cluster, with other data. {advice}", advice = SPLIT_ADVICE)]
    Split(Address),
    #[error(
        "the cluster of {0} has a member at this node's address, so this node serves no data of its own. Without keys it \
         rejoins that cluster as soon as it can. Otherwise save the keys with `kvorum backup` if you need them, stop the \
         node, move its data directory away, and start it again"
    )]
    Claimed(Address),
    #[error("this node refuses writes, because {0}. {advice}", advice = LOST_FILE_ADVICE)]
    LostFile(String),
    #[error("the meta group has not logged this node's cluster-wide settings yet")]
    UnloggedFlags,
    #[error("{AWAITS_SOURCE}")]
    AwaitsSource,
    #[error("group {0} has no leader now")]
    Leaderless(GroupId),
    #[error("group {0} commits no writes: `kvorum cluster status` names the stalled replicas")]
    Stuck(GroupId),
    #[error("group {0} has not logged its slots yet")]
    NoSlots(GroupId),
    #[error("the replica of group {0} is starting")]
    Starting(GroupId),
    #[error("the replica of group {0} is applying its log")]
    Replaying(GroupId),
    #[error("the replica of group {0} is looking for its leader")]
    SeeksLeader(GroupId),
    #[error("the replica of group {0} waits for disk space for a snapshot")]
    AwaitsSpace(GroupId),
    #[error("the replica of group {group} waits for memory: this node needs a limit of at least {} MiB", .bytes >> 20)]
    AwaitsMemory { group: GroupId, bytes: u64 },
    #[error("the replica of group {0} is catching up with its leader")]
    CatchingUp(GroupId),
    #[error("the replica of group {0} is catching up with its leader, and does not vote yet")]
    CatchingUpWithoutVote(GroupId),
    #[error("the replica of group {0} is building its search indexes")]
    Indexing(GroupId),
    #[error("the new replica of group {0} does not vote yet")]
    NoVote(GroupId),
    #[error("this node has no connection to {name} yet")]
    Unlinked { name: String },
    #[error("a proxy has not reached this node yet")]
    AwaitsProxy,
    #[error("this node is cut off from most of its cluster")]
    CutOff,
    #[error("this proxy is cut off from most of its cluster")]
    ProxyCutOff,
    #[error("this node reaches no group's leader")]
    NoLeaderAtAll,
}
