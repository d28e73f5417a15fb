//! The steps of `kvorum migrate`: check, copy, compare, ask, cut over.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;

use super::compare::compare;
use super::cut_over::{Counts, cut_over, finish, is_retired};
use super::error::MigrateError;
use super::sides::{Info, Sides};
use crate::client::{Access, AccessFlags, Connection, progress, say};
use crate::config::HostPort;
use crate::transfer::error::{TransferError, keys};
use crate::transfer::follow::check_kind;
use crate::transfer::source::SourceLogin;
use crate::transfer::target::Target;
use crate::transfer::url::SourceUrl;

const REPLY_WAIT_MAX: Duration = Duration::from_secs(60);
/// A busy source fills a smaller backlog during one failover of the cluster.
const BACKLOG_BYTES_ADVISED: u64 = 64 << 20;

#[derive(Debug, Args)]
pub struct MigrateFlags {
    #[arg(value_name = "SOURCE")]
    #[arg(
        help = "The primary to move, as this machine and all nodes reach it: redis[s]://[[USER]:PASSWORD@]HOST[:PORT]"
    )]
    url: String,
    /// Client address of any node of the cluster, which must be empty and have one group.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    node: HostPort,
    /// Cut over without asking. Otherwise the command asks on a terminal, and elsewhere leaves the cluster following.
    #[arg(long)]
    yes: bool,
    /// Compare neither the keys nor their number.
    #[arg(long)]
    skip_comparison: bool,
    #[command(flatten)]
    login: SourceLogin,
    #[command(flatten)]
    pub access: AccessFlags,
}

/// Returns the last text to print.
pub fn migrate(flags: &MigrateFlags, access: &Access) -> Result<String, String> {
    run(flags, access).map_err(|error| match error {
        MigrateError::Halfway(_) => format!(
            "{error}\nThe cut-over is unfinished, and both sides may refuse writes. Run this command again. To go back \
             instead, check that the cluster's ROLE is still slave, and send REPLICAOF NO ONE to the source."
        ),
        MigrateError::Differs { .. } | MigrateError::Counts { .. } => format!(
            "{error}\nNothing was cut over, and the source goes on as it was. To copy it anew, send REPLICAOF NO ONE, \
             FLUSHALL and FUNCTION FLUSH to Kvorum at {}, and run this command again.",
            flags.node
        ),
        _ => format!("{error}\nNothing was cut over, and the source goes on as it was."),
    })
}

fn run(flags: &MigrateFlags, access: &Access) -> Result<String, MigrateError> {
    let url = SourceUrl::parse(&flags.url).ok_or(TransferError::Url)?;
    if url.database.is_some() {
        return Err(MigrateError::OneDatabase);
    }
    let login = flags.login.access(&url)?;
    let connect = || Connection::open(&url.address, &login, REPLY_WAIT_MAX);
    let mut sides = Sides { cluster: Target::connect(&flags.node, access)?, source: connect()? };
    let info = sides.info()?;
    if is_retired(&info) {
        return finish(&mut sides, &info);
    }
    check_source(&mut sides.source, &info)?;
    start_following(&mut sides, &info, &login)?;
    sides.catch_up(&progress::bar(Some(info.key_count())))?;
    say("The cluster has copied the source, and follows its writes.");
    if !flags.skip_comparison {
        say(&compare(&mut sides)?.to_string());
    }
    if !flags.yes && !is_confirmed() {
        return Ok("The cluster goes on following. To cut over, run this command again with --yes.\n".to_owned());
    }
    // The source may have closed the connection while the question stood.
    sides.source = connect()?;
    cut_over(&mut sides, if flags.skip_comparison { Counts::Ignored } else { Counts::Compared })
}

fn check_source(source: &mut Connection, info: &Info) -> Result<(), MigrateError> {
    check_kind(source)?;
    let version = info.field("redis_version").ok_or(MigrateError::Info("redis_version"))?;
    if version.split('.').map(|number| number.parse().unwrap_or(0)).lt([6, 2]) {
        return Err(MigrateError::Old);
    } else if info.field("role") != Some("master") {
        return Err(MigrateError::Replica);
    }
    say(&format!("{} has {} in {}.", source.address, keys(info.key_count()), HumanBytes(info.number("used_memory")?)));
    if info.number("repl_backlog_size")? < BACKLOG_BYTES_ADVISED {
        say("Its repl-backlog-size is below 64mb, so a short break in the link may start the copy anew.");
    }
    Ok(())
}

fn start_following(sides: &mut Sides, info: &Info, login: &Access) -> Result<(), MigrateError> {
    let (status, HostPort { host, port }) = (sides.status()?, sides.source.address.clone());
    let limits = status.nodes.iter().filter_map(|node| Some(node.memory?.max_bytes)).filter(|bytes| *bytes > 0);
    let needed = info.number("used_memory_dataset")?;
    match (status.following, limits.min()) {
        (Some(other), _) if (&other.host, other.port) != (&host, port) => {
            return Err(MigrateError::OtherSource(format!("{}:{}", other.host, other.port)));
        }
        (None, Some(limit)) if needed > limit => return Err(MigrateError::Room { needed, limit }),
        (_, _) => (),
    }
    let (user, password) = (login.user.clone().unwrap_or_default(), login.password.clone().unwrap_or_default());
    let tls = if login.tls.is_on() { "yes" } else { "no" };
    sides.ask_cluster("REPLICAOF", &[&host, &port.to_string(), "AUTH", &user, &password.0, "TLS", tls]).map(drop)
}

fn is_confirmed() -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    eprint!("Cut over now? The source will refuse writes, and the cluster will take them. [y/N] ");
    let answer = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
