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
use kvorum_control::files::{arguments_as_text, load_proxy_settings, load_settings, settings_without_flags};
use kvorum_transfer::client::{Access, AccessError, AccessFlags, check_health};
use kvorum_transfer::{BackupFlags, ImportFlags, MigrateFlags};

use super::cluster_commands::{ClusterCommand, run_cluster};
use super::local;
use super::local_directory::NODE_COUNT_MAX;
use super::secret_flags::hide_secrets;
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
struct HealthFlags {
    /// Client address of the node to ask [default: the address and access that the KVORUM_ variables and the file in
    /// KVORUM_CONFIG give to a node on this machine, else 127.0.0.1:6379].
    #[arg(long, value_name = "HOST:PORT")]
    node: Option<HostPort>,
    #[command(flatten)]
    access: AccessFlags,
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
        Command::Cluster(command) => match command.access() {
            Ok(access) => told(run_cluster(command, &access)),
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
