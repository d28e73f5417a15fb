//! The parameters of CONFIG GET and SET: one row each, with Redis's name, the values it takes and its initial value.
//!
//! There are three kinds. *Settings* configure this node, and some can change while it runs. *Fixed* parameters
//! describe how Kvorum works in Redis's terms, and refuse values that would promise otherwise. *Remembered* parameters
//! control encodings and background work that Kvorum does differently. Test suites and tools set them and read them
//! back, so they are validated and stored, but have no effect.

use std::path::Path;

use super::cache::EARLY_FILLS;
use super::evict_only::{EVICT_ONLY, EVICT_ONLY_POLICY, MAXMEMORY_POLICY};
use super::options::Config;
use super::units::LogLevel;

/// What a parameter's text must look like.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    YesNo,
    Integer {
        min: i64,
        max: i64,
    },
    /// Any count; beyond the bounds the nearest of them is kept.
    Clamped {
        min: i64,
        max: i64,
    },
    /// Bytes, with or without a unit; kept as a plain number, as Redis prints it.
    Memory {
        min: u64,
        max: u64,
    },
    /// Bytes as for `Memory`, or a percentage, which is kept as such.
    MemoryLimit,
    OneOf(&'static [&'static str]),
    /// Up to 16 percentiles from 0 to 100, separated by blanks.
    Percentiles,
    Text,
    /// The name of a file, without a directory.
    FileName,
    Zone,
    /// The letters of `notify-keyspace-events`.
    KeyspaceEvents,
    RedisVersion,
    EvictOnly,
    /// Redis's classes of clients with a hard and a soft limit and seconds each.
    OutputLimits,
    /// Exactly this: any other value would promise what Kvorum does not do.
    Only(&'static str),
    /// Like `Only`, for a value that depends on the cluster.
    OnlyCurrent,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Initial {
    Text(&'static str),
    Setting(fn(&Config) -> String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Allowed,
    /// "can't set immutable config"
    Immutable,
    /// The same to any value but the present one, for tools that write back what they have read.
    Unchanged,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Parameter {
    pub name: &'static str,
    /// Redis's older name for the same value.
    pub alias: Option<&'static str>,
    pub kind: Kind,
    pub initial: Initial,
    pub change: Change,
    /// Key in the TOML file, for CONFIG REWRITE.
    pub file_key: Option<&'static str>,
    /// The meta group holds the value for all nodes.
    pub is_cluster_wide: bool,
}

const POLICIES: Kind = Kind::OneOf(&[
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
    "volatile-weighted",
    "allkeys-weighted",
]);
const LOG_LEVELS: Kind = Kind::OneOf(&["debug", "verbose", "notice", "warning", "nothing"]);
/// Whatever is said, each acknowledged write is on disk, and the stop has a deadline.
const SHUTDOWNS: Kind = Kind::OneOf(&["default", "save", "nosave", "now", "force"]);
const COUNT: Kind = Kind::Integer { min: 0, max: i64::MAX };
const INT: Kind = Kind::Integer { min: i32::MIN as i64, max: i32::MAX as i64 };
const SECONDS: Kind = Kind::Integer { min: 0, max: i32::MAX as i64 };
const MB: u64 = 1 << 20;

/// Connections the kernel may complete before they are accepted; its own `somaxconn` may allow fewer.
pub const TCP_BACKLOG: i32 = 4096;

pub(super) const SCRIPT_TIME_MS_MAX: u64 = 3_600_000;
pub(super) const MAXMEMORY: &str = "maxmemory";
pub(super) const OUTPUT_LIMIT: &str = "client-output-limit";
pub(super) const OUTPUT_LIMITS: &str = "client-output-buffer-limit";
pub(super) const OUTPUT_LIMIT_MIN: u64 = MB;
pub(super) const OUTPUT_LIMIT_MAX: u64 = MB << 20;

const fn row(name: &'static str, kind: Kind, initial: Initial, change: Change) -> Parameter {
    Parameter { name, alias: None, kind, initial, change, file_key: None, is_cluster_wide: false }
}

const fn remembered(name: &'static str, kind: Kind, default: &'static str) -> Parameter {
    row(name, kind, Initial::Text(default), Change::Allowed)
}

const fn fixed(name: &'static str, value: &'static str) -> Parameter {
    row(name, Kind::Only(value), Initial::Text(value), Change::Immutable)
}

/// A setting that a restart is needed to change.
const fn started_with(name: &'static str, setting: fn(&Config) -> String) -> Parameter {
    row(name, Kind::Text, Initial::Setting(setting), Change::Unchanged)
}

/// A setting that takes effect at once and that CONFIG REWRITE writes under the same key.
const fn live(name: &'static str, kind: Kind, setting: fn(&Config) -> String) -> Parameter {
    let mut parameter = row(name, kind, Initial::Setting(setting), Change::Allowed);
    parameter.file_key = Some(name);
    parameter
}

impl Parameter {
    const fn or(mut self, alias: &'static str) -> Self {
        self.alias = Some(alias);
        self
    }

    /// Makes a `live` setting cluster-wide. Nothing else is needed for that.
    const fn cluster_wide(mut self) -> Self {
        self.is_cluster_wide = true;
        self
    }

    pub fn initial_text(&self, config: &Config) -> String {
        match self.initial {
            Initial::Text(text) => text.to_string(),
            Initial::Setting(setting) => setting(config),
        }
    }

    const fn under(mut self, key: &'static str) -> Self {
        self.file_key = Some(key);
        self
    }
}

/// The most that there can be is none to Redis, which writes 0.
pub(super) fn redis_hard_limit(output_limit: u64) -> u64 {
    if output_limit < OUTPUT_LIMIT_MAX { output_limit } else { 0 }
}

fn addresses(config: &Config) -> String {
    config.bind.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn yes_or_no(is_yes: bool) -> String {
    if is_yes { "yes" } else { "no" }.to_owned()
}

fn path_text(path: Option<&Path>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

fn redis_log_level(config: &Config) -> String {
    let word = match config.log_level {
        LogLevel::Error => "nothing",
        LogLevel::Warn => "warning",
        LogLevel::Info => "notice",
        LogLevel::Debug => "debug",
    };
    word.to_string()
}

pub(super) static PARAMETERS: &[Parameter] = &[
    // Settings that change while the node runs.
    live("maxclients", Kind::Integer { min: 1, max: 1_000_000 }, |config| config.maxclients.to_string()),
    live("timeout", SECONDS, |config| config.timeout.to_string()),
    live("tcp-keepalive", Kind::Integer { min: 0, max: 32_767 }, |config| config.tcp_keepalive.to_string()),
    live("requirepass", Kind::Text, |config| config.requirepass.0.clone()),
    live("protected-mode", Kind::YesNo, |config| config.protected_mode.to_string()),
    live("proto-max-bulk-len", Kind::Memory { min: MB, max: 512 * MB }, |config| {
        config.proto_max_bulk_len.0.to_string()
    }),
    live("client-query-buffer-limit", Kind::Memory { min: MB, max: MB << 20 }, |config| {
        config.client_query_buffer_limit.0.to_string()
    }),
    live(OUTPUT_LIMIT, Kind::Memory { min: OUTPUT_LIMIT_MIN, max: OUTPUT_LIMIT_MAX }, |config| {
        config.client_output_limit.0.to_string()
    }),
    live("maxmemory-clients", Kind::MemoryLimit, |config| config.maxmemory_clients.to_string()),
    // Of normal clients the hard limit is in force, within the bounds of the one above. The class `pubsub` is in force
    // too; the rest is remembered.
    row(
        OUTPUT_LIMITS,
        Kind::OutputLimits,
        Initial::Setting(|config| {
            let hard = redis_hard_limit(config.client_output_limit.0);
            format!("normal {hard} 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60")
        }),
        Change::Allowed,
    ),
    live("script-time-limit-ms", Kind::Integer { min: 1, max: SCRIPT_TIME_MS_MAX as i64 }, |config| {
        config.script_time_limit_ms.to_string()
    }),
    row("busy-reply-threshold", COUNT, Initial::Text("5000"), Change::Allowed).or("lua-time-limit").cluster_wide(),
    live("script-memory-limit", Kind::Memory { min: MB, max: MB << 16 }, |config| {
        config.script_memory_limit.0.to_string()
    }),
    live("slowlog-log-slower-than", Kind::Integer { min: -1, max: i64::MAX }, |config| {
        config.slowlog_log_slower_than.to_string()
    }),
    live("slowlog-max-len", Kind::Integer { min: 0, max: 1_000_000 }, |config| config.slowlog_max_len.to_string()),
    live("acllog-max-len", Kind::Integer { min: 0, max: u32::MAX as i64 }, |config| config.acllog_max_len.to_string()),
    live("acl-pubsub-default", Kind::OneOf(&["allchannels", "resetchannels"]), |config| {
        config.acl_pubsub_default.to_string()
    }),
    live("latency-monitor-threshold", Kind::Integer { min: 0, max: u32::MAX as i64 }, |config| {
        config.latency_monitor_threshold.to_string()
    }),
    live("loglevel", LOG_LEVELS, redis_log_level).or("log-level").under("log-level"),
    live("latency-tracking-info-percentiles", Kind::Percentiles, |config| {
        config.latency_tracking_info_percentiles.clone()
    }),
    live(MAXMEMORY, Kind::MemoryLimit, |config| config.maxmemory.to_string()).cluster_wide(),
    live(MAXMEMORY_POLICY, POLICIES, |config| config.maxmemory_policy.to_string()).cluster_wide(),
    live(EVICT_ONLY, Kind::EvictOnly, |config| config.evict_only_list().unwrap_or_default().to_string()).cluster_wide(),
    live(EVICT_ONLY_POLICY, POLICIES, |config| config.evict_only_policy.to_string()).cluster_wide(),
    live(EARLY_FILLS, Kind::YesNo, |config| config.early_fills.to_string()).cluster_wide(),
    live("maxmemory-samples", Kind::Integer { min: 1, max: 64 }, |config| config.maxmemory_samples.to_string())
        .cluster_wide(),
    live("notify-keyspace-events", Kind::KeyspaceEvents, |config| config.notify_keyspace_events.to_string())
        .cluster_wide(),
    live("notify-keyspace-gaps", Kind::OneOf(&["count", "close"]), |config| config.notify_keyspace_gaps.to_string())
        .cluster_wide(),
    live("redis-version", Kind::RedisVersion, |config| config.redis_version.to_string()).cluster_wide(),
    live("tracking-table-max-keys", COUNT, |config| config.tracking_table_max_keys.to_string()),
    // Settings that a restart changes.
    started_with("port", |config| if config.tls_port == 0 { config.port } else { 0 }.to_string()),
    started_with("peer-port", |config| config.peer_port().to_string()),
    started_with("http-keys", |config| config.http_keys.to_string()),
    started_with("http-port", |config| config.http_port().unwrap_or(0).to_string()),
    started_with("sentinel-port", |config| config.sentinel_port.to_string()),
    started_with("sentinel-name", |config| config.sentinel_name.clone()),
    started_with("sentinel-standby-as-master", |config| yes_or_no(config.sentinel_standby_as_master)),
    started_with("sentinel-list-replicas", |config| yes_or_no(config.sentinel_list_replicas)),
    started_with("sentinel-password", |config| config.sentinel_password.0.clone()),
    started_with("sentinel-password-file", |config| path_text(config.sentinel_password_file.as_deref())),
    started_with("announce-sentinel-port", |config| config.announced_sentinel_port().unwrap_or(0).to_string()),
    started_with("bind", addresses),
    started_with("unixsocket", |config| path_text(config.unixsocket.as_deref())),
    started_with("unixsocketperm", |config| format!("{:o}", config.unixsocketperm)),
    started_with("aclfile", |config| path_text(config.aclfile.as_deref())),
    started_with("dir", |config| config.dir.as_ref().unwrap_or(&config.data_dir).display().to_string()),
    started_with("data-dir", |config| config.data_dir.display().to_string()),
    started_with("logfile", |config| path_text(config.logfile.as_deref())),
    started_with("pidfile", |config| path_text(config.pidfile.as_deref())),
    started_with("daemonize", |config| yes_or_no(config.daemonize)),
    started_with("supervised", |config| config.supervised.to_string()),
    started_with("spread", |config| config.spread.join(",")),
    started_with("storage", |config| config.founding_storage().to_string()),
    started_with("appendfsync", |config| config.appendfsync.to_string()),
    started_with("cluster-announce-ip", |config| config.announce_host.clone().unwrap_or_default()).or("announce-host"),
    started_with("cluster-announce-port", |config| config.announce_port.unwrap_or(0).to_string()).or("announce-port"),
    started_with("cluster-announce-bus-port", |config| config.announce_peer_port.unwrap_or(0).to_string())
        .or("announce-peer-port"),
    started_with("cluster-port", |config| config.peer_port().to_string()),
    started_with("io-threads", |config| config.thread_count().to_string()).or("threads"),
    started_with("initial-cluster", |config| {
        config.initial_cluster.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }),
    started_with("join", |config| config.join.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")),
    live("availability-zone", Kind::Zone, |config| config.availability_zone.clone()),
    started_with("node-down-after", |config| config.node_down_after.to_string()),
    started_with("log-segment-bytes", |config| config.log_segment_bytes.0.to_string()),
    started_with("log-bytes-max", |config| config.log_bytes_max.0.to_string()),
    started_with("cache", |config| config.cache.map(|size| size.to_string()).unwrap_or_default()),
    started_with("memory-limit", |config| config.memory_limit.0.to_string()),
    started_with("client-socket-buffer", |config| config.client_socket_buffer.0.to_string()),
    started_with("disk-free-min", |config| config.disk_free_min.0.to_string()),
    started_with("spill-max", |config| config.spill_max.0.to_string()),
    started_with("standby-address", |config| config.standby_address.clone()),
    started_with("standby-log-bytes", |config| config.standby_log_bytes.0.to_string()),
    started_with("spill-dir", |config| path_text(config.spill_dir.as_deref())),
    started_with("history", |config| config.history.to_string()),
    started_with("move-rate-max", |config| config.move_rate_max.0.to_string()),
    started_with("log-format", |config| config.log_format.to_string()),
    started_with("park-ms-max", |config| config.park_ms_max.to_string()),
    started_with("park-bytes-max", |config| config.park_bytes_max.0.to_string()),
    started_with("replicas", |config| config.replica_count().to_string()),
    started_with("min-replicas-to-write", |config| config.min_replicas_to_write.to_string()).or("min-slaves-to-write"),
    started_with("groups", |config| config.group_count().to_string()),
    started_with("read-mode", |config| config.read_mode.to_string()),
    started_with("cluster-enabled", |config| yes_or_no(config.cluster_enabled)),
    started_with("replica-read-staleness-max", |config| config.replica_read_staleness_max.to_string()),
    started_with("cluster-list-replicas", |config| yes_or_no(config.cluster_list_replicas)),
    started_with("heartbeat-ms", |config| config.heartbeat_ms.to_string()),
    started_with("election-timeout-min-ms", |config| config.election_timeout_min_ms.to_string()),
    started_with("election-timeout-max-ms", |config| config.election_timeout_max_ms.to_string()),
    started_with("shutdown-timeout", |config| config.shutdown_timeout.to_string()),
    started_with("requirepass-file", |config| path_text(config.requirepass_file.as_deref())),
    started_with("tls-cert-file", |config| path_text(config.tls_cert_file.as_deref())),
    started_with("tls-key-file", |config| path_text(config.tls_key_file.as_deref())),
    started_with("tls-ca-cert-dir", |config| path_text(config.tls_ca_cert_dir.as_deref())),
    started_with("tls-ca-cert-file", |config| path_text(config.tls_ca_cert_file.as_deref())),
    started_with("tls-client-cert-file", |config| path_text(config.tls_client_cert_file.as_deref())),
    started_with("tls-client-key-file", |config| path_text(config.tls_client_key_file.as_deref())),
    started_with("tls", |config| yes_or_no(config.tls)),
    started_with("tls-cluster", |config| yes_or_no(config.tls)),
    started_with("tls-replication", |config| yes_or_no(config.tls_replication())),
    started_with("tls-verify-host", |config| yes_or_no(config.tls_verify_host)),
    started_with("tls-port", |config| if config.tls { config.port } else { 0 }.to_string()),
    started_with("tls-auth-clients", |config| config.tls_auth_clients.to_string()),
    started_with("tls-protocols", |config| config.tls_protocols.to_string()),
    // How Kvorum works, in Redis's words.
    row("tcp-backlog", Kind::Text, Initial::Setting(|_| TCP_BACKLOG.to_string()), Change::Immutable),
    fixed("databases", "16"),
    fixed("appenddirname", "log"),
    fixed("cluster-config-file", "node.kvn"),
    fixed("socket-mark-id", "0"),
    fixed("io-threads-do-reads", "yes"),
    fixed("syslog-enabled", "no"),
    fixed("syslog-ident", ""),
    fixed("syslog-facility", "local0"),
    fixed("set-proc-title", "no"),
    fixed("always-show-logo", "no"),
    fixed("disable-thp", "no"),
    fixed("enable-debug-command", "yes"),
    fixed("enable-module-command", "no"),
    fixed("enable-protected-configs", "no"),
    // No thread is bound to a processor.
    fixed("server-cpulist", "").or("server_cpulist"),
    fixed("bio-cpulist", "").or("bio_cpulist"),
    fixed("aof-rewrite-cpulist", "").or("aof_rewrite_cpulist"),
    fixed("bgsave-cpulist", "").or("bgsave_cpulist"),
    started_with("replicaof", |config| config.replica_of().unwrap_or_default().to_owned()).or("slaveof"),
    row("save", Kind::Only(""), Initial::Text(""), Change::Allowed),
    row("appendonly", Kind::OnlyCurrent, Initial::Text("yes"), Change::Allowed),
    row("replica-read-only", Kind::Only("yes"), Initial::Text("yes"), Change::Allowed).or("slave-read-only"),
    row("cluster-require-full-coverage", Kind::Only("no"), Initial::Text("no"), Change::Allowed),
    row("cluster-allow-reads-when-down", Kind::Only("no"), Initial::Text("no"), Change::Allowed),
    row("hide-user-data-from-log", Kind::Only("no"), Initial::Text("no"), Change::Allowed),
    row("ignore-warnings", Kind::Only(""), Initial::Text(""), Change::Allowed),
    row("jemalloc-bg-thread", Kind::Only("no"), Initial::Text("no"), Change::Allowed),
    row("locale-collate", Kind::Only("C"), Initial::Text("C"), Change::Allowed),
    row("propagation-error-behavior", Kind::Only("panic"), Initial::Text("panic"), Change::Allowed),
    row("proc-title-template", Kind::Only(""), Initial::Text(""), Change::Allowed),
    row("oom-score-adj-values", Kind::Only("0 0 0"), Initial::Text("0 0 0"), Change::Allowed),
    // Latencies are always counted: the metrics need them.
    row("latency-tracking", Kind::Only("yes"), Initial::Text("yes"), Change::Allowed),
    // Clients are told addresses, which `announce-host` names.
    row("cluster-announce-hostname", Kind::Only(""), Initial::Text(""), Change::Allowed),
    row("cluster-announce-human-nodename", Kind::Only(""), Initial::Text(""), Change::Allowed),
    row("cluster-announce-tls-port", Kind::Only("0"), Initial::Text("0"), Change::Allowed),
    row("replica-announce-ip", Kind::Only(""), Initial::Text(""), Change::Allowed).or("slave-announce-ip"),
    row("replica-announce-port", Kind::Only("0"), Initial::Text("0"), Change::Allowed).or("slave-announce-port"),
    row("cluster-preferred-endpoint-type", Kind::Only("ip"), Initial::Text("ip"), Change::Allowed),
    row("bind-source-addr", Kind::Only(""), Initial::Text(""), Change::Allowed),
    // A replica that cannot write does not acknowledge.
    row("replica-ignore-disk-write-errors", Kind::Only("no"), Initial::Text("no"), Change::Allowed),
    // Remembered: encodings.
    remembered("hash-max-listpack-entries", COUNT, "512").or("hash-max-ziplist-entries"),
    remembered("hash-max-listpack-value", COUNT, "64").or("hash-max-ziplist-value"),
    remembered("list-max-listpack-size", INT, "-2").or("list-max-ziplist-size"),
    remembered("list-compress-depth", SECONDS, "0"),
    remembered("set-max-intset-entries", COUNT, "512"),
    remembered("set-max-listpack-entries", COUNT, "128"),
    remembered("set-max-listpack-value", COUNT, "64"),
    remembered("zset-max-listpack-entries", COUNT, "128").or("zset-max-ziplist-entries"),
    remembered("zset-max-listpack-value", COUNT, "64").or("zset-max-ziplist-value"),
    remembered("hll-sparse-max-bytes", COUNT, "3000"),
    remembered("stream-node-max-bytes", COUNT, "4096"),
    remembered("stream-node-max-entries", COUNT, "100"),
    // Remembered: persistence, memory and background work.
    remembered("appendfilename", Kind::Text, "appendonly.aof"),
    remembered("dbfilename", Kind::FileName, "dump.rdb"),
    remembered("no-appendfsync-on-rewrite", Kind::YesNo, "no"),
    remembered("auto-aof-rewrite-percentage", SECONDS, "100"),
    remembered("auto-aof-rewrite-min-size", Kind::Memory { min: 0, max: u64::MAX }, "67108864"),
    remembered("aof-load-truncated", Kind::YesNo, "yes"),
    remembered("aof-use-rdb-preamble", Kind::YesNo, "yes"),
    remembered("rdbcompression", Kind::YesNo, "yes"),
    remembered("rdbchecksum", Kind::YesNo, "yes"),
    remembered("rdb-key-save-delay", INT, "0"),
    remembered("rdb-del-sync-files", Kind::YesNo, "no"),
    remembered("rdb-save-incremental-fsync", Kind::YesNo, "yes"),
    remembered("aof-rewrite-incremental-fsync", Kind::YesNo, "yes"),
    remembered("aof-timestamp-enabled", Kind::YesNo, "no"),
    remembered("stop-writes-on-bgsave-error", Kind::YesNo, "yes"),
    remembered("maxmemory-eviction-tenacity", Kind::Integer { min: 0, max: 100 }, "10"),
    remembered("lfu-log-factor", SECONDS, "10"),
    remembered("lfu-decay-time", SECONDS, "1"),
    remembered("active-expire-effort", Kind::Integer { min: 1, max: 10 }, "1"),
    remembered("activerehashing", Kind::YesNo, "yes"),
    remembered("activedefrag", Kind::YesNo, "no"),
    remembered("active-defrag-threshold-lower", Kind::Integer { min: 0, max: 1000 }, "10"),
    remembered("active-defrag-threshold-upper", Kind::Integer { min: 0, max: 1000 }, "100"),
    remembered("active-defrag-ignore-bytes", Kind::Memory { min: 1, max: u64::MAX }, "104857600"),
    remembered("active-defrag-cycle-min", Kind::Integer { min: 1, max: 99 }, "1"),
    remembered("active-defrag-cycle-max", Kind::Integer { min: 1, max: 99 }, "25"),
    remembered("active-defrag-max-scan-fields", Kind::Integer { min: 1, max: i64::MAX }, "1000"),
    remembered("lazyfree-lazy-eviction", Kind::YesNo, "no"),
    remembered("lazyfree-lazy-expire", Kind::YesNo, "no"),
    remembered("lazyfree-lazy-server-del", Kind::YesNo, "no"),
    remembered("lazyfree-lazy-user-del", Kind::YesNo, "no"),
    remembered("lazyfree-lazy-user-flush", Kind::YesNo, "no"),
    remembered("replica-lazy-flush", Kind::YesNo, "no").or("slave-lazy-flush"),
    remembered("repl-diskless-sync-max-replicas", SECONDS, "0"),
    remembered("cluster-allow-pubsubshard-when-down", Kind::YesNo, "yes"),
    remembered("hz", Kind::Clamped { min: 1, max: 500 }, "10"),
    remembered("dynamic-hz", Kind::YesNo, "yes"),
    remembered("oom-score-adj", Kind::OneOf(&["no", "yes", "relative", "absolute"]), "no"),
    remembered("max-new-connections-per-cycle", Kind::Integer { min: 1, max: 1000 }, "10"),
    remembered("max-new-tls-connections-per-cycle", Kind::Integer { min: 1, max: 1000 }, "1"),
    remembered("crash-log-enabled", Kind::YesNo, "yes"),
    remembered("crash-memcheck-enabled", Kind::YesNo, "yes"),
    remembered("shutdown-on-sigterm", SHUTDOWNS, "default"),
    remembered("shutdown-on-sigint", SHUTDOWNS, "default"),
    remembered("sanitize-dump-payload", Kind::OneOf(&["no", "yes", "clients"]), "no"),
    remembered("close-on-replica-write", Kind::YesNo, "yes"),
    // Remembered: replication and clustering as Redis does them.
    remembered("masterauth", Kind::Text, "").or("primaryauth"),
    remembered("masteruser", Kind::Text, "").or("primaryuser"),
    remembered("min-replicas-max-lag", SECONDS, "10").or("min-slaves-max-lag"),
    remembered("repl-backlog-size", Kind::Memory { min: 1, max: u64::MAX }, "1048576"),
    remembered("repl-backlog-ttl", SECONDS, "3600"),
    remembered("repl-timeout", SECONDS, "60"),
    remembered("repl-disable-tcp-nodelay", Kind::YesNo, "no"),
    remembered("repl-ping-replica-period", SECONDS, "10").or("repl-ping-slave-period"),
    remembered("repl-diskless-sync", Kind::YesNo, "yes"),
    remembered("repl-diskless-sync-delay", SECONDS, "5"),
    remembered("repl-diskless-load", Kind::OneOf(&["disabled", "on-empty-db", "swapdb"]), "disabled"),
    remembered("replica-serve-stale-data", Kind::YesNo, "yes").or("slave-serve-stale-data"),
    remembered("replica-priority", SECONDS, "100").or("slave-priority"),
    remembered("replica-announced", Kind::YesNo, "yes"),
    remembered("replica-ignore-maxmemory", Kind::YesNo, "yes").or("slave-ignore-maxmemory"),
    remembered("cluster-node-timeout", COUNT, "15000"),
    remembered("cluster-link-sendbuf-limit", Kind::Memory { min: 0, max: u64::MAX }, "0"),
    remembered("cluster-migration-barrier", SECONDS, "1"),
    remembered("cluster-replica-validity-factor", SECONDS, "10").or("cluster-slave-validity-factor"),
    remembered("cluster-replica-no-failover", Kind::YesNo, "no").or("cluster-slave-no-failover"),
    remembered("cluster-allow-replica-migration", Kind::YesNo, "yes"),
];
