//! The settings of `kvorum proxy`: those of a server, without the ones about data, placement and peers that dial in.
//!
//! Such a setting is refused on the command line. In the environment or a file it is ignored, because an image or a
//! config file is often shared with the servers.

use clap::Arg;

use super::environment::Environment;
use super::load::{ConfigError, LoadedConfig, load_unchecked};
use super::options::Config;
use super::translate::Files;

/// Why settings do not apply to a proxy. A name that ends in a dash stands for all that begin with it.
const SERVER_ONLY: &[(&str, &[&str])] = &[
    (
        "it stores nothing",
        &[
            "data-dir",
            "dir",
            "cache",
            "storage",
            "appendfsync",
            "appendonly",
            "save",
            "log-segment-bytes",
            "log-bytes-max",
            "disk-free-min",
            "spill-max",
            "spill-dir",
            "standby-of",
            "standby-log-bytes",
            "history",
        ],
    ),
    ("no other node connects to it", &["peer-port", "announce-"]),
    ("it joins a running cluster with --join", &["initial-cluster"]),
    ("it always looks like one standalone Redis", &["cluster-enabled", "cluster-list-replicas"]),
    ("it has the cluster's users", &["aclfile", "user"]),
    (
        "it takes the value from the cluster",
        &[
            "maxmemory",
            "maxmemory-policy",
            "maxmemory-samples",
            "evict-only",
            "evict-only-policy",
            "early-fills",
            "notify-keyspace-events",
            "notify-keyspace-gaps",
            "redis-version",
            "election-timeout-",
            "spread",
        ],
    ),
    (
        "it has no replicas",
        &[
            "replicas",
            "groups",
            "node-down-after",
            "move-rate-max",
            "read-mode",
            "replica-read-staleness-max",
            "heartbeat-ms",
            "min-replicas-to-write",
        ],
    ),
];

/// Resolves a proxy's settings. `flags` are the words after `kvorum proxy`.
pub fn load_proxy(
    flags: &[String],
    environment: &Environment<'_>,
    files: Files<'_>,
) -> Result<LoadedConfig, ConfigError> {
    let mut names = flags.iter().filter_map(|word| flag_name(word));
    if let Some((name, reason)) = names.find_map(|name| Some((name, objection(name)?))) {
        return Err(ConfigError::Combination(format!("--{name} does not apply to a proxy, because {reason}")));
    }
    let mut loaded = load_unchecked(flags, environment, files)?;
    if loaded.config.join.is_empty() {
        return Err(ConfigError::Combination(
            "a proxy needs --join HOST:PORT,... with the addresses of servers".into(),
        ));
    }
    let given = loaded.given.iter().map(String::as_str).chain((!loaded.config.users.is_empty()).then_some("user"));
    // The image sets `data-dir` for whatever runs in it.
    let ignored: Vec<&str> = given.filter(|name| objection(name).is_some() && *name != "data-dir").collect();
    if !ignored.is_empty() {
        loaded.warnings.push(format!("these settings do not apply to a proxy and are ignored: {}", ignored.join(", ")));
    }
    loaded.config = Config {
        is_proxy: true,
        cluster_enabled: false,
        initial_cluster: Vec::new(),
        peer_port: Some(0),
        announce_host: None,
        announce_port: None,
        aclfile: None,
        users: Vec::new(),
        min_replicas_to_write: 0,
        ..loaded.config
    };
    loaded.config.check().map_err(ConfigError::Combination)?;
    Ok(loaded)
}

/// A server's command line without the flags that a proxy refuses, and without their values.
pub fn flags_for_proxy(server_flags: &[String]) -> Vec<String> {
    let mut is_kept = true;
    let keeps = |word: &&String| {
        is_kept = flag_name(word).map_or(is_kept, |name| objection(name).is_none());
        is_kept
    };
    server_flags.iter().filter(keeps).cloned().collect()
}

/// A server's flag as `kvorum proxy --help` shows it.
pub fn proxy_help(flag: Arg) -> Arg {
    let help = match flag.get_long().unwrap_or_default() {
        "join" => "Client addresses of the cluster's servers. Required; one reachable server is enough",
        "bind" => "IP addresses to listen on; * means every IPv4 address, and a leading - makes an address optional",
        "port" => "Port for clients. With 0 and --unixsocket, the proxy listens on that socket alone",
        "sentinel-port" => "Port at which Sentinel clients are told the address of this proxy; 0 turns it off",
        "requirepass" => "The servers' password. The proxy joins with it. Its clients log in with it, or as ACL users",
        "park-ms-max" => {
            "How long a request waits for a leader before it gets CLUSTERDOWN; 0 means four times the servers' --election-timeout-max-ms"
        }
        name if objection(name).is_some() => return flag.hide(true),
        _ => return flag,
    };
    flag.help(help).long_help(None)
}

fn flag_name(word: &str) -> Option<&str> {
    word.strip_prefix("--")?.split('=').next()
}

fn objection(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    let covers = |listed: &&str| if listed.ends_with('-') { name.starts_with(listed) } else { name == *listed };
    SERVER_ONLY.iter().find(|(_, names)| names.iter().any(covers)).map(|(reason, _)| *reason)
}
