//! The subcommands of `kvorum cluster`: their flags, and which function runs each.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kvorum_config::HostPort;
use kvorum_control::bootstrap::{damaged_tail, power_loss};
use kvorum_transfer::client::{Access, AccessError, AccessFlags};

use super::cluster_status::{cluster_status, locate};
use super::operate::{self, Members};
use super::prefixes::prefixes;
use super::standby::{FollowFlags, PromoteFlags, Side};
use super::{moving, reset_groups};

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show nodes, groups, leaders, slot ranges and replication lag.
    Status(StatusFlags),
    /// Show a key's key slot, slot, group and leader. The key need not exist.
    Locate {
        #[command(flatten)]
        node: NodeFlags,
        /// The key's name.
        #[arg(value_name = "KEY")]
        name: String,
    },
    /// List the changes made to the cluster and their reasons, oldest first.
    Events(StatusFlags),
    /// Show keys, memory, hits, misses, evictions and expiries by key prefix, from a sample of three seconds.
    Prefixes(StatusFlags),
    /// Record that a backup from `kvorum backup -` has been stored, for the metric of the last good backup.
    ///
    /// Run it after every program of the pipe has succeeded. A backup to a file records itself.
    RecordBackup(NodeFlags),
    /// Add a running, empty node to the cluster.
    ///
    /// The new node must hold no keys and have no peers. It sets its data directory's contents aside and restarts in
    /// the same process as a member. Replicas and leaders then move to it automatically.
    ///
    /// For a node that is not running yet, use `kvorum server --join` instead.
    AddNode(AddNodeFlags),
    /// Move a node's replicas to the other nodes, then remove and stop it.
    ///
    /// The removal is refused if too few nodes would remain to hold all replicas. The command shows progress.
    /// Interrupting it does not stop the removal; use --cancel for that.
    RemoveNode(RemoveNodeFlags),
    /// Move a node's replicas to one other member, then remove it; the old node may be dead.
    ReplaceNode(ReplaceNodeFlags),
    /// Even out the cluster now: show the planned moves and their reasons, and follow their progress.
    ///
    /// This also lets the cluster move the slots that an operator has placed. With --dry-run it only shows the plan.
    Rebalance(RebalanceFlags),
    /// Stop starting new moves of replicas, leaders and slots.
    ///
    /// Until resume-rebalance, this also holds back moves away from nodes that are dead or being removed.
    PauseRebalance(NodeFlags),
    /// Resume automatic moves of replicas, leaders and slots.
    ResumeRebalance(NodeFlags),
    /// Move slots to another group while the cluster keeps serving.
    ///
    /// Each slot changes owner atomically, and its clients see a pause of milliseconds. The command shows progress. The
    /// moves continue after Ctrl-C and after node failures; use --cancel to abandon unfinished moves.
    MoveSlots(MoveSlotsFlags),
    /// Change the number of groups while the cluster keeps serving.
    ///
    /// With one group, commands, transactions and scripts may use keys of any slots, unless --spread is set. With more,
    /// writes spread over the nodes. The command shows progress. Interrupting it does not stop the change; set another
    /// count for that.
    SetGroups(SetGroupsFlags),
    /// Make a standby take the writes, and turn its source into its standby.
    ///
    /// Send this to the standby. No write is lost, except with --force. Interrupting the command does not stop the
    /// promotion, and it is safe to run again.
    Promote {
        #[command(flatten)]
        node: NodeFlags,
        #[command(flatten)]
        flags: PromoteFlags,
    },
    /// Change the addresses or the login by which a standby reaches its source.
    ///
    /// With --discard, this also turns an old source into a standby after a forced promotion.
    Follow {
        #[command(flatten)]
        node: NodeFlags,
        #[command(flatten)]
        flags: FollowFlags,
    },
    /// Stop keeping log for a standby that is gone for good.
    ForgetStandby(NodeFlags),
    /// Stop trying to reach an old source that is gone for good.
    ///
    /// After a forced promotion, a cluster tries to stop its old source's writes until it succeeds or gets this
    /// command. If the old source returns afterwards, it takes writes.
    ForgetSource(NodeFlags),
    /// Give the slots of groups that have lost their quorum for good to new, empty groups.
    ///
    /// This deletes the keys of those groups, also on the surviving nodes. Without --yes it only lists the groups, and
    /// says how to save their keys and how to confirm. The meta group must have a quorum, and the missing nodes must be
    /// stopped, not just cut off: the command refuses while one of them answers it.
    ResetGroups(ResetGroupsFlags),
    /// Restart a cluster that may have lost writes in a power failure.
    ///
    /// This is needed only with --appendfsync everysec or no, after a data directory was restored from an older copy,
    /// or if a node's last write is torn or damaged and another node never returns.
    ///
    /// A node that may have lost acknowledged writes normally gets them back from the other nodes.
    /// If too few intact nodes are left, the affected nodes wait.
    ///
    /// Run this command on just enough nodes to form a majority, choosing those with the newest log entries. The others
    /// then rejoin automatically. Writes that none of the chosen nodes has are lost for good.
    ///
    /// Without --yes, the command only prints the node's newest log entries.
    AcceptLoss(AcceptLossFlags),
}

#[derive(Debug, Args)]
pub struct NodeFlags {
    /// Client address of the node to ask.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    node: HostPort,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Debug, Args)]
pub struct StatusFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Print JSON instead of tables.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub struct AddNodeFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Client address of the new node.
    #[arg(value_name = "HOST:PORT")]
    address: HostPort,
}

#[derive(Debug, Args)]
pub struct RemoveNodeFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// The node to remove: its id, a prefix of its id, or its client address.
    #[arg(value_name = "ID")]
    leaving: String,
    /// Do not wait for the node, because it is dead for good: rebuild its replicas from the other copies. Also needed
    /// to shrink a cluster that already has fewer nodes than replicas.
    #[arg(long)]
    force: bool,
    /// Cancel the node's removal or replacement. Replicas move back to it automatically.
    #[arg(long, conflicts_with = "force")]
    cancel: bool,
}

#[derive(Debug, Args)]
pub struct ReplaceNodeFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// The node to remove: its id, a prefix of its id, or its client address.
    #[arg(value_name = "OLD")]
    old: String,
    /// The member that takes over the replicas it does not already have, named in the same way.
    #[arg(value_name = "NEW")]
    new: String,
}

#[derive(Debug, Args)]
pub struct RebalanceFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Show the plan and exit.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub struct MoveSlotsFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Slots to move, such as 0-99,200. These are the slots 0 to 1023 of `kvorum cluster status`, not Redis's 16384 key
    /// slots. `kvorum cluster locate KEY` shows a key's slot.
    #[arg(long, value_name = "RANGES")]
    slots: String,
    /// Number of the group to move the slots to.
    #[arg(long, value_name = "GROUP", required_unless_present = "cancel")]
    to: Option<u32>,
    /// Cancel unfinished moves of these slots.
    #[arg(long, conflicts_with = "to")]
    cancel: bool,
}

#[derive(Debug, Args)]
pub struct SetGroupsFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// 1 to 1024, or auto for one group per node.
    #[arg(value_name = "COUNT")]
    count: kvorum_topology::GroupCount,
}

#[derive(Debug, Args)]
pub struct ResetGroupsFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Reset the groups and delete their keys. Without --groups, that is all groups that are lost now.
    #[arg(long)]
    yes: bool,
    /// The groups that were listed without --yes, separated by commas. Nothing is reset unless just these are lost.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', requires = "yes")]
    groups: Vec<u32>,
}

#[derive(Debug, Args)]
pub struct AcceptLossFlags {
    /// Data directory of the waiting node.
    #[arg(long, value_name = "DIR", default_value = "./kvorum-data")]
    data_dir: PathBuf,
    /// Accept the loss and let the node continue with the data it has.
    #[arg(long)]
    yes: bool,
}

impl ClusterCommand {
    pub fn access(&self) -> Result<Access, AccessError> {
        self.node_flags().map_or_else(|| Ok(Access::default()), |flags| flags.access.resolve())
    }

    /// The flags that say which node to ask, if the command asks one.
    fn node_flags(&self) -> Option<&NodeFlags> {
        match self {
            Self::Status(StatusFlags { node, .. })
            | Self::Events(StatusFlags { node, .. })
            | Self::Prefixes(StatusFlags { node, .. })
            | Self::Locate { node, .. }
            | Self::AddNode(AddNodeFlags { node, .. })
            | Self::RemoveNode(RemoveNodeFlags { node, .. })
            | Self::ReplaceNode(ReplaceNodeFlags { node, .. })
            | Self::Rebalance(RebalanceFlags { node, .. })
            | Self::SetGroups(SetGroupsFlags { node, .. })
            | Self::Promote { node, .. }
            | Self::Follow { node, .. }
            | Self::ForgetStandby(node)
            | Self::ForgetSource(node)
            | Self::RecordBackup(node)
            | Self::ResetGroups(ResetGroupsFlags { node, .. })
            | Self::PauseRebalance(node)
            | Self::ResumeRebalance(node)
            | Self::MoveSlots(MoveSlotsFlags { node, .. }) => Some(node),
            Self::AcceptLoss(_) => None,
        }
    }
}

pub fn run_cluster(command: ClusterCommand, access: &Access) -> Result<String, String> {
    let members = |flags: NodeFlags| Members::new(flags.node, access.clone());
    match command {
        ClusterCommand::Status(StatusFlags { node, json }) => cluster_status(&node.node, access, json),
        ClusterCommand::Locate { node, name } => locate(&node.node, access, &name),
        ClusterCommand::Events(StatusFlags { node, json }) => operate::events(&members(node), json),
        ClusterCommand::Prefixes(StatusFlags { node, json }) => prefixes(&members(node), json),
        ClusterCommand::RecordBackup(flags) => kvorum_transfer::record_backup(&flags.node, access)
            .map(|()| "Recorded the time of the backup.\n".to_owned())
            .map_err(|error| error.to_string()),
        ClusterCommand::AddNode(AddNodeFlags { node, address }) => operate::add_node(members(node), &address),
        ClusterCommand::RemoveNode(RemoveNodeFlags { node, leaving, cancel: true, .. }) => {
            operate::keep_node(members(node), &leaving)
        }
        ClusterCommand::RemoveNode(RemoveNodeFlags { node, leaving, force, .. }) => {
            operate::remove_node(members(node), &leaving, force)
        }
        ClusterCommand::ReplaceNode(ReplaceNodeFlags { node, old, new }) => {
            operate::replace_node(members(node), &old, &new)
        }
        ClusterCommand::Rebalance(RebalanceFlags { node, dry_run }) => operate::rebalance(&members(node), dry_run),
        ClusterCommand::PauseRebalance(node) => operate::pause(&members(node)),
        ClusterCommand::ResumeRebalance(node) => operate::resume(&members(node)),
        ClusterCommand::MoveSlots(flags) => move_slots(&flags, access),
        ClusterCommand::SetGroups(SetGroupsFlags { node, count }) => operate::set_groups(members(node), count),
        ClusterCommand::ResetGroups(ResetGroupsFlags { node, yes: false, .. }) => reset_groups::preview(members(node)),
        ClusterCommand::ResetGroups(ResetGroupsFlags { node, yes: true, groups }) => {
            reset_groups::reset(members(node), &groups)
        }
        ClusterCommand::Promote { node, flags } => Side::at(node.node, access)?.promote(&flags),
        ClusterCommand::Follow { node, flags } => Side::at(node.node, access)?.follow(&flags),
        ClusterCommand::ForgetStandby(node) => Side::at(node.node, access)?.forget_standby(),
        ClusterCommand::ForgetSource(node) => Side::at(node.node, access)?.forget_source(),
        ClusterCommand::AcceptLoss(flags) => accept_loss(&flags),
    }
}

fn move_slots(flags: &MoveSlotsFlags, access: &Access) -> Result<String, String> {
    let node = &flags.node.node;
    match flags.to {
        Some(to) => moving::move_slots(node, access, &flags.slots, to),
        None => moving::cancel(node, access, &flags.slots),
    }
}

fn accept_loss(flags: &AcceptLossFlags) -> Result<String, String> {
    let directory = flags.data_dir.display();
    let reports = [power_loss::report(&flags.data_dir), damaged_tail::report(&flags.data_dir)];
    let report = reports.into_iter().find_map(Result::transpose).transpose();
    let report = report.map_err(|error| format!("{directory}: {error}"))?;
    let report = report.ok_or_else(|| format!("no node waits in {directory} for a loss to be accepted"))?;
    if !flags.yes {
        return Ok(format!(
            "{report}\nNothing was changed. To let this node go on with that, run this again with --yes.\n"
        ));
    }
    power_loss::accept(&flags.data_dir).map_err(|error| format!("{directory}: {error}"))?;
    Ok(format!("{report}\nAccepted: the node goes on with that within a second, or when it is started.\n"))
}
