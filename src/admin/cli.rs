//! The command line: which subcommand, and what becomes the process's exit status.
//!
//! 0 is success, 1 a failure that is told on standard error, 2 wrong flags or settings.

use std::error::Error;
use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{Args, CommandFactory, Parser, Subcommand};
use kvorum_config::daemon::start_in_background;
use kvorum_config::{CacheSize, Config, ConfigError, HostPort, LoadedConfig, LogFormat, YesNo, proxy_help};
use kvorum_control::bootstrap::{damaged_tail, power_loss};
use kvorum_control::files::{arguments_as_text, load_proxy_settings, load_settings, settings_without_flags};
use kvorum_transfer::client::{Access, AccessError, AccessFlags, check_health};
use kvorum_transfer::{BackupFlags, ImportFlags, MigrateFlags};

use super::local_directory::NODE_COUNT_MAX;
use super::operate::{self, Members};
use super::secret_flags::hide_secrets;
use super::standby::{FollowFlags, PromoteFlags, Side};
use super::{local, moving, reset_groups};
use crate::admin::cluster_status::{cluster_status, locate};
use crate::node::NodeError;

const HEALTH_TIME_MAX: Duration = Duration::from_secs(3);
const WRONG_USAGE: u8 = 2;

/// Runs a node until it is stopped; `main` supplies it, because the node is made of layers above this one.
pub type RunNode = fn(LoadedConfig) -> Result<(), NodeError>;

/// A Redis-protocol cache that is never stale, and a store that never loses a write it acknowledged.
#[derive(Debug, Parser)]
#[command(
    name = "kvorum",
    version,
    subcommand_required = true,
    term_width = 100,
    after_help = "\
Try it:
  kvorum local --plain                three nodes on this machine that look like one Redis
  redis-cli -p 7004 set hello world
  kvorum cluster status --node 127.0.0.1:7001

In production, run one node on each of three machines, each with its own --bind address:
  export KVORUM_REQUIREPASS_FILE=password    # made once, with: openssl rand -hex 24
  kvorum server --bind 10.0.0.1 --initial-cluster 10.0.0.1:6379,10.0.0.2:6379,10.0.0.3:6379

Use the same password on every node. A node without one serves only clients on its own machine.
`kvorum [FILE] [FLAGS]` is short for `kvorum server [FILE] [FLAGS]`, and takes what Redis takes:
  kvorum redis.conf --port 7000 --appendonly yes"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one node (the default command).
    Server(Box<Config>),
    /// Run a node without data beside an application, which sees it as one Redis that survives failovers.
    #[command(mut_args = proxy_help, override_usage = "kvorum proxy --join <HOST:PORT,...> [OPTIONS]")]
    Proxy(Box<Config>),
    /// Run a trial cluster on this machine until Ctrl-C.
    Local(LocalFlags),
    /// Inspect or change a running cluster.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Exit with 0 if a node answers and its cluster serves all slots, else with 1.
    Health(HealthFlags),
    /// Load RDB or append-only files, or copy a running Redis, Valkey or Redis Cluster.
    ///
    /// The whole source is checked first. Nothing is written if it is damaged, if it has keys that Kvorum cannot store,
    /// or if one of its keys exists already. The import continues through failovers.
    Import(Box<ImportFlags>),
    /// Move a running Redis or Valkey into the cluster while its applications keep writing.
    ///
    /// The cluster follows the source as a replica, and the command compares both sides. On confirmation it holds the
    /// source's writers for a moment, makes the source read-only and opens the cluster for writes. After an
    /// interruption, run it again.
    Migrate(Box<MigrateFlags>),
    /// Save the whole cluster's data to one RDB file, which `kvorum import` and Redis can load.
    ///
    /// The cluster keeps serving. The file has every write that was acknowledged before the command began.
    ///
    /// With --data-dir it needs no running cluster: it saves what the directories hold, or held at an earlier time.
    Backup(Box<BackupFlags>),
    /// Print a script that completes commands and flags in a shell.
    ///
    /// For example, add this to ~/.bashrc: source <(kvorum completions bash)
    Completions { shell: clap_complete::Shell },
    /// Write a manual page for each command into a directory.
    ///
    /// For example: kvorum man ~/.local/share/man/man1
    Man {
        /// Created if it does not exist.
        directory: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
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

#[derive(Debug, Clone, Args)]
pub struct LocalFlags {
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=i64::from(NODE_COUNT_MAX)))]
    pub nodes: u16,
    /// Client port of the first node; the other nodes use the next ports.
    #[arg(long, default_value_t = 7001, value_parser = clap::value_parser!(u16).range(1..=55_000))]
    pub port: u16,
    /// Directory for data and logs; the default is ./kvorum-cache with --cache, and ./kvorum-plain with --plain. Run
    /// again with the same --nodes and --port to reuse the data.
    #[arg(
        long,
        default_value = "./kvorum-local",
        default_value_if("cache", ArgPredicate::IsPresent, "./kvorum-cache"),
        default_value_if("plain", "true", "./kvorum-plain")
    )]
    pub dir: PathBuf,
    /// Be an evicting cache with this much memory for each node; auto divides the machine's. Implies --plain.
    #[arg(long, value_name = "SIZE", conflicts_with_all = ["cluster_enabled", "evict_only"])]
    pub cache: Option<CacheSize>,
    /// Look like one Redis server, for clients without cluster support: one group, and a proxy to connect to.
    #[arg(long, conflicts_with = "cluster_enabled")]
    pub plain: bool,
    /// With no, every node presents itself as one Redis server, so clients need no cluster support [default: yes].
    #[arg(long, value_enum, value_name = "YES|NO", hide_possible_values = true, ignore_case = true)]
    pub cluster_enabled: Option<YesNo>,
    /// Spread only keys with these prefixes over the groups. May be repeated. Needs --plain or --cluster-enabled no.
    #[arg(long, value_name = "PREFIX,...")]
    pub spread: Vec<String>,
    /// Evict only these keys, and protect all others: PREFIX, db=NUMBER or keep=PREFIX. May be repeated.
    #[arg(long, value_name = "ENTRY,...")]
    pub evict_only: Vec<String>,
    /// Also start a proxy, on the port after the last node's. A new cluster then has one group, unless the nodes get
    /// --groups or --spread.
    #[arg(long)]
    pub proxy: bool,
    /// Flags to pass to every node, as in: kvorum local -- --appendfsync everysec
    #[arg(last = true, value_name = "SERVER FLAGS")]
    pub server_flags: Vec<String>,
}

impl LocalFlags {
    pub(super) fn is_plain(&self) -> bool {
        self.plain || self.cache.is_some()
    }
}

#[derive(Debug, Args)]
struct NodeFlags {
    /// Client address of the node to ask.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    node: HostPort,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Debug, Args)]
struct HealthFlags {
    /// Client address of the node to ask [default: the address and access that the KVORUM_ variables and the file in
    /// KVORUM_CONFIG give to a node on this machine, else 127.0.0.1:6379].
    #[arg(long, value_name = "HOST:PORT")]
    node: Option<HostPort>,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Debug, Args)]
struct StatusFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Print JSON instead of tables.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct AddNodeFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Client address of the new node.
    #[arg(value_name = "HOST:PORT")]
    address: HostPort,
}

#[derive(Debug, Args)]
struct RemoveNodeFlags {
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
struct ReplaceNodeFlags {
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
struct RebalanceFlags {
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
struct SetGroupsFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// 1 to 1024, or auto for one group per node.
    #[arg(value_name = "COUNT")]
    count: kvorum_topology::GroupCount,
}

#[derive(Debug, Args)]
struct ResetGroupsFlags {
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
struct AcceptLossFlags {
    /// Data directory of the waiting node.
    #[arg(long, value_name = "DIR", default_value = "./kvorum-data")]
    data_dir: PathBuf,
    /// Accept the loss and let the node continue with the data it has.
    #[arg(long)]
    yes: bool,
}

impl ClusterCommand {
    /// The flags that say which node to ask, if the command asks one.
    fn node_flags(&self) -> Option<&NodeFlags> {
        match self {
            Self::Status(StatusFlags { node, .. })
            | Self::Events(StatusFlags { node, .. })
            | Self::Locate { node, .. }
            | Self::AddNode(AddNodeFlags { node, .. })
            | Self::RemoveNode(RemoveNodeFlags { node, .. })
            | Self::ReplaceNode(ReplaceNodeFlags { node, .. })
            | Self::Rebalance(RebalanceFlags { node, .. })
            | Self::SetGroups(SetGroupsFlags { node, .. })
            | Self::Promote { node, .. }
            | Self::Follow { node, .. }
            | Self::ForgetStandby(node)
            | Self::RecordBackup(node)
            | Self::ResetGroups(ResetGroupsFlags { node, .. })
            | Self::PauseRebalance(node)
            | Self::ResumeRebalance(node)
            | Self::MoveSlots(MoveSlotsFlags { node, .. }) => Some(node),
            Self::AcceptLoss(_) => None,
        }
    }
}

/// Like `run`, for this process's own arguments. Refuses an argument that is not UTF-8, and hides secrets from
/// process lists.
pub fn run_arguments(arguments: Vec<OsString>, run_node: RunNode) -> ExitCode {
    match arguments_as_text(arguments) {
        Ok(words) => {
            hide_secrets(&words);
            run(words, run_node)
        }
        Err(error) => wrong_usage(&error),
    }
}

/// Runs the command that `words` (program name first) ask for.
fn run(mut words: Vec<String>, run_node: RunNode) -> ExitCode {
    // Redis's spelling.
    if let Some(word) = words.get_mut(1).filter(|word| *word == "-v") {
        *word = "--version".to_owned();
    }
    if let Some(flags) = server_flags(&words) {
        return run_server(load_settings(flags), flags, run_node);
    }
    // Like a server's flags, these may be Redis's directives, which clap does not know.
    if let [_, command, flags @ ..] = &words[..]
        && command == "proxy"
        && !flags.iter().any(|flag| flag == "-h" || flag == "--help")
    {
        return run_server(load_proxy_settings(flags), flags, run_node);
    }
    match Cli::parse_from(&words).command {
        Command::Server(_) => unreachable!("`server_flags` recognizes every spelling of this command"),
        Command::Proxy(_) => unreachable!("clap sees this command only to print its help"),
        Command::Completions { shell } => print_completions(shell),
        Command::Man { directory } => told(write_manual_pages(&directory)),
        Command::Local(flags) => local::run_local(&flags),
        Command::Cluster(command) => match command.node_flags().map(|flags| flags.access.resolve()).transpose() {
            Ok(access) => told(run_cluster(command, &access.unwrap_or_default())),
            Err(error) => wrong_usage(&error),
        },
        Command::Migrate(flags) => match flags.access.resolve() {
            Ok(access) => told(kvorum_transfer::migrate(&flags, &access)),
            Err(error) => wrong_usage(&error),
        },
        Command::Import(flags) => match flags.access.resolve() {
            Ok(access) => told(kvorum_transfer::import(&flags, &access)),
            Err(error) => wrong_usage(&error),
        },
        Command::Backup(flags) => match flags.access.resolve() {
            Ok(access) => told(kvorum_transfer::backup(&flags, &access)),
            Err(error) => wrong_usage(&error),
        },
        Command::Health(flags) => match health_target(flags) {
            Ok((node, access)) => told(check_health(&node, &access, HEALTH_TIME_MAX).map(|()| "ok\n".to_string())),
            Err(error) => wrong_usage(&error),
        },
    }
}

fn health_target(HealthFlags { node, access }: HealthFlags) -> Result<(HostPort, Access), AccessError> {
    if let Some(node) = node {
        return Ok((node, access.resolve()?));
    }
    let config = settings_without_flags()?.config;
    if config.is_socket_only() {
        let advice = "this tool needs a TCP port; with port 0, use `redis-cli -s SOCKET ping` or set http-port";
        return Err(kvorum_config::ConfigError::Combination(advice.to_owned()).into());
    }
    let node = HostPort { host: config.local_host().to_string(), port: config.port };
    Ok((node, access.resolve_with(&config)?))
}

fn print_completions(shell: clap_complete::Shell) -> ExitCode {
    // Into memory first, because the generator panics if it cannot write.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "kvorum", &mut script);
    kvorum_transfer::client::say(String::from_utf8_lossy(&script).trim_end());
    ExitCode::SUCCESS
}

fn write_manual_pages(directory: &Path) -> Result<String, String> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory))
        .map(|()| format!("Wrote the manual pages to {}.\n", directory.display()))
        .map_err(|error| format!("cannot write to {}: {error}", directory.display()))
}

fn wrong_usage(error: &dyn Display) -> ExitCode {
    eprintln!("error: {error}");
    ExitCode::from(WRONG_USAGE)
}

fn run_cluster(command: ClusterCommand, access: &Access) -> Result<String, String> {
    let members = |flags: NodeFlags| Members::new(flags.node, access.clone());
    match command {
        ClusterCommand::Status(StatusFlags { node, json }) => cluster_status(&node.node, access, json),
        ClusterCommand::Locate { node, name } => locate(&node.node, access, &name),
        ClusterCommand::Events(StatusFlags { node, json }) => operate::events(&members(node), json),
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

/// The words after `kvorum server`, if that is meant: said, or implied by a flag, a file, or by nothing at all.
fn server_flags(words: &[String]) -> Option<&[String]> {
    let rest = words.get(1..).unwrap_or_default();
    match rest.first().map(String::as_str) {
        Some("server") => Some(&rest[1..]),
        Some("-h" | "--help" | "-V" | "--version") => None,
        Some(word) if word == "help" || Cli::command().find_subcommand(word).is_some() => None,
        // Anything else is more likely a mistyped command, for which clap has suggestions.
        Some(word) => (word.starts_with('-') || word.contains(['.', '/']) || Path::new(word).is_file()).then_some(rest),
        None => Some(rest),
    }
}

fn run_server(loaded: Result<LoadedConfig, ConfigError>, flags: &[String], run_node: RunNode) -> ExitCode {
    let loaded = match loaded {
        Ok(loaded) => loaded,
        Err(ConfigError::Flags(error)) => error.exit(),
        Err(error) => return wrong_usage(&error),
    };
    match start_in_background(&loaded.config, flags) {
        Ok(None) => (),
        Ok(Some(status)) => return status,
        Err(error) => return told(Err(format!("cannot start the node in the background: {error}"))),
    }
    let is_json = loaded.config.log_format == LogFormat::Json;
    let has_logfile = loaded.config.logfile.is_some();
    let Err(error) = run_node(loaded).map_err(|error| chain(error.as_ref())) else { return ExitCode::SUCCESS };
    if is_json || has_logfile {
        tracing::error!(error, "the node has ended");
    }
    // Whoever reads JSON from standard error can read nothing else there.
    if is_json && !has_logfile { ExitCode::FAILURE } else { told(Err(error)) }
}

/// An error with its causes, outermost first.
fn chain(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |outer: &&(dyn Error + 'static)| (**outer).source());
    let mut texts: Vec<String> = causes.map(ToString::to_string).collect();
    // Some errors already print their source.
    texts.dedup_by(|inner, outer| outer.ends_with(inner.as_str()));
    texts.join(": ")
}

fn told(outcome: Result<String, String>) -> ExitCode {
    match outcome {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(message) => {
            eprintln!("error: {message}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use std::any::TypeId;

    use clap::CommandFactory;
    use kvorum_config::Secret;

    use super::*;
    use crate::admin::secret_flags::SECRET_FLAGS;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_flag_that_takes_a_secret_is_hidden_from_process_lists() {
        let mut commands = vec![Cli::command()];
        let mut names = Vec::new();
        while let Some(command) = commands.pop() {
            let is_secret = |flag: &&clap::Arg| flag.get_value_parser().type_id() == TypeId::of::<Secret>();
            names.extend(command.get_arguments().filter(is_secret).filter_map(clap::Arg::get_long).map(str::to_owned));
            commands.extend(command.get_subcommands().cloned());
        }
        assert!(names.iter().any(|name| name == "source-password"), "{names:?}");
        assert!(names.iter().all(|name| SECRET_FLAGS.contains(&name.as_str())), "{names:?}");
    }

    #[test]
    fn a_node_is_what_no_command_means() {
        let table: [(&[&str], Option<&[&str]>); 9] = [
            (&["kvorum", "redis.conf", "--port", "1"], Some(&["redis.conf", "--port", "1"])),
            (&["kvorum", "help"], None),
            (&["kvorum"], Some(&[])),
            (&["kvorum", "--port", "7001"], Some(&["--port", "7001"])),
            (&["kvorum", "server", "--help"], Some(&["--help"])),
            (&["kvorum", "--help"], None),
            (&["kvorum", "-V"], None),
            (&["kvorum", "local"], None),
            (&["kvorum", "srever"], None),
        ];
        for (words, expected) in table {
            let words: Vec<String> = words.iter().map(|word| (*word).to_string()).collect();
            let expected: Option<Vec<String>> =
                expected.map(|flags| flags.iter().map(|flag| (*flag).to_string()).collect());
            assert_eq!(server_flags(&words).map(<[String]>::to_vec), expected, "{words:?}");
        }
    }

    #[test]
    fn an_error_is_told_with_its_causes() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot open the log")]
        struct Outer(#[source] std::io::Error);
        let error = Outer(std::io::Error::other("disk on fire"));
        assert_eq!(chain(&error), "cannot open the log: disk on fire");
    }
}
