//! The steps of `kvorum migrate`: check, copy, compare, ask, cut over.

use clap::Args;
use kvorum_config::{HostPort, SourceUrl};
use kvorum_control::plane::FollowError;
use kvorum_topology::RoleName;

use super::checks::{check_cut_over, check_source, is_watched};
use super::compare::compare;
use super::cut_over::{Counts, cut_over, finish, is_retired};
use super::differences::list_differences;
use super::error::MigrateError;
use super::failure::{Attempt, NOT_CUT_OVER};
use super::shards_cut_over;
use super::sides::{Info, REPLY_WAIT_MAX, Sides};
use crate::check::Existing;
use crate::client::{Access, AccessFlags, Connection, is_confirmed, progress, say};
use crate::error::TransferError;
use crate::follow::LinkError;
use crate::indexes::FoundIndexes;
use crate::layout::{SourceCluster, recorded};
use crate::prefixes::list_prefixes;
use crate::source::{SourceLogin, fetch_dumps};
use crate::target::Target;

#[derive(Debug, Args)]
pub struct MigrateFlags {
    #[arg(value_name = "SOURCE")]
    #[arg(help = "The primary to move, or any node of a Redis Cluster, as this machine and all nodes reach it: \
                redis[s]://[[USER]:PASSWORD@]HOST[:PORT]")]
    url: String,
    /// Client address of any node of the cluster, which must be empty.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    node: HostPort,
    /// Cut over without asking. Otherwise the command asks on a terminal, and elsewhere leaves the cluster following.
    #[arg(long)]
    yes: bool,
    /// Compare neither the keys nor their number.
    #[arg(long)]
    skip_comparison: bool,
    /// Only list the source's largest key prefixes, to choose a value for --spread. Needs no cluster, but disk space
    /// in TMPDIR for a snapshot of the source.
    #[arg(long, conflicts_with = "yes")]
    list_prefixes: bool,
    #[command(flatten)]
    login: SourceLogin,
    #[command(flatten)]
    pub access: AccessFlags,
}

/// Returns the last text to print.
pub fn migrate(flags: &MigrateFlags, access: &Access) -> Result<String, String> {
    if flags.list_prefixes {
        return prefixes_of_source(flags).map_err(|error| error.to_string());
    }
    let (mut sides, login) = connect(flags, access).map_err(|error| format!("{error}\n{NOT_CUT_OVER}"))?;
    let mut attempt = Attempt::default();
    run(flags, &mut sides, &login, &mut attempt).map_err(|error| attempt.fail(&error, &mut sides, &flags.node))
}

fn prefixes_of_source(flags: &MigrateFlags) -> Result<String, TransferError> {
    let url = SourceUrl::parse(&flags.url).ok_or(TransferError::Url)?;
    list_prefixes(&fetch_dumps(&url, &flags.login.clone().into(), &std::env::temp_dir(), &mut FoundIndexes::default())?)
}

/// Also returns how to log in to the source.
fn connect(flags: &MigrateFlags, access: &Access) -> Result<(Sides, Access), MigrateError> {
    let url = SourceUrl::parse(&flags.url).ok_or(TransferError::Url)?;
    if url.database.is_some() {
        return Err(MigrateError::OneDatabase);
    }
    let login = flags.login.access(&url)?;
    let cluster = Target::connect(&flags.node, access)?;
    let source = Connection::open(&url.address, &login, REPLY_WAIT_MAX)?;
    if Connection::needs_login(&url.address, &login)? && !Connection::needs_login(&flags.node, access)? {
        return Err(LinkError::Unguarded.into());
    }
    Ok((Sides { source, cluster, shards: None, cluster_user: access.user.clone() }, login))
}

fn run(flags: &MigrateFlags, sides: &mut Sides, login: &Access, attempt: &mut Attempt) -> Result<String, MigrateError> {
    let info = sides.info()?;
    let address = sides.source.address.clone();
    if is_retired(&info) {
        return finish(sides, &info);
    }
    let connect = |address| Connection::open(address, login, REPLY_WAIT_MAX);
    let (infos, layout) = if info.is_cluster() {
        sides.shards = Some(SourceCluster::new(address.clone(), login.clone()));
        sides.await_marks(None).map(|marks| (marks.infos, Some(marks.layout)))?
    } else {
        (vec![info], None)
    };
    let key_count = infos.iter().map(Info::key_count).sum();
    // The primaries come first.
    let addresses: Vec<_> =
        layout.iter().flat_map(|layout| &layout.nodes).map(|node| &node.address).chain([&address]).collect();
    if let Some(layout) = layout.as_ref().filter(|layout| shards_cut_over::has_begun(sides, layout)) {
        if !check_cluster(sides, &[], &addresses)? {
            start_following(sides, login)?;
        }
        return shards_cut_over::finish(sides, layout, key_count);
    }
    attempt.is_watched = layout.is_none() && is_watched(&mut sides.source)?;
    addresses.iter().zip(&infos).try_for_each(|(address, info)| check_source(connect(address)?, info))?;
    let is_new = check_cluster(sides, &infos, &addresses)?;
    let mut check = || match &layout {
        Some(layout) => shards_cut_over::check_nodes(sides, layout),
        None => check_cut_over(&mut sides.source),
    };
    if is_new && let Err(obstacle) = check() {
        if flags.yes {
            return Err(obstacle);
        }
        say(&format!("The copy can begin, but the cut-over would fail: {obstacle}."));
    }
    start_following(sides, login)?;
    attempt.has_started_following = is_new;
    sides.catch_up(&progress::bar(Some(key_count)))?;
    say("The cluster has copied the source, and follows its writes.");
    // Redis's snapshot has its indexes in a form that Kvorum does not read. Later changes come with the writes.
    let mut indexes = FoundIndexes::default();
    sides.turn_to_first()?;
    indexes.read_from(&mut sides.source)?;
    indexes.create(Existing::Keep, &mut sides.cluster)?.lines().for_each(say);
    if !flags.skip_comparison {
        say(&compare(sides)?.to_string());
    }
    sides.turn_to_first()?;
    list_differences(sides)?.lines().for_each(say);
    if !flags.yes && !is_confirmed("Cut over now? The source will refuse writes, and the cluster will take them.") {
        let way_back = attempt.way_back(&flags.node);
        return Ok(format!(
            "The cluster goes on following. To cut over, run this command again with --yes.\n{way_back}\n"
        ));
    }
    let counts = if flags.skip_comparison { Counts::Ignored } else { Counts::Compared };
    if layout.is_some() {
        return shards_cut_over::cut_over(sides, counts);
    }
    // The source may have closed the connection while the question stood.
    sides.source = connect(&address)?;
    cut_over(sides, counts)
}

/// Returns whether the cluster has yet to follow the source.
fn check_cluster(sides: &mut Sides, infos: &[Info], addresses: &[&HostPort]) -> Result<bool, MigrateError> {
    let status = sides.status()?;
    if status.pair.as_ref().is_some_and(|pair| pair.role != RoleName::Primary) {
        return Err(MigrateError::Standby);
    }
    // § This command repeats REPLICAOF, which would replace what may be the only copy.
    let links =
        status.following.iter().map(|whole| &whole.link).chain(status.streams.iter().map(|stream| &stream.link));
    if links.filter_map(|link| link.trouble.as_ref()).any(|trouble| *trouble == LinkError::OtherHistory.reason()) {
        return Err(LinkError::OtherHistory.into());
    }
    let is_source = |text: &str| addresses.iter().any(|address| recorded(address).to_string() == text);
    let has_shard = status.streams.iter().any(|stream| is_source(&stream.primary));
    let limits = status.nodes.iter().filter_map(|node| Some(node.memory?.max_bytes)).filter(|bytes| *bytes > 0);
    let total: u64 = infos.iter().map(|info| info.number("used_memory_dataset")).sum::<Result<_, _>>()?;
    // The meta group is listed too.
    let groups = status.groups.len().max(2) as u64 - 1;
    let nodes = status.nodes.len().max(1) as u64;
    let needed = total / groups * (groups * u64::from(status.replicas)).div_ceil(nodes).clamp(1, groups);
    match (status.following, limits.min()) {
        (Some(other), _) if !has_shard && !is_source(&format!("{}:{}", other.host, other.port)) => {
            Err(MigrateError::OtherSource(format!("{}:{}", other.host, other.port)))
        }
        (None, Some(limit)) if needed > limit => Err(MigrateError::TooLarge { needed, limit }),
        (following, _) => Ok(following.is_none()),
    }
}

fn start_following(sides: &mut Sides, login: &Access) -> Result<(), MigrateError> {
    let HostPort { host, port } = sides.source.address.clone();
    let user = login.user.clone().unwrap_or_default();
    let password = login.password.clone().unwrap_or_default();
    let tls = if login.tls.is_on() { "yes" } else { "no" };
    let words = [&host, &port.to_string(), "AUTH", &user, &password.0, "TLS", tls, "CLUSTER"];
    match sides.ask_cluster("REPLICAOF", &words[..words.len() - usize::from(sides.shards.is_none())]) {
        Err(MigrateError::Transfer(TransferError::CommandRefused { message, .. }))
            if message.ends_with(&FollowError::NotEmpty.to_string()) =>
        {
            Err(MigrateError::NotEmpty)
        }
        reply => reply.map(drop),
    }
}
