//! What each directive of Redis 7.0 to 8 and Valkey 9 means to Kvorum.
//!
//! A directive has a counterpart, is accepted without effect, or is refused. § It is refused if going on without it
//! would open access, weaken durability, or make the node something other than the file describes.

/// What to do with a directive's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// One value, for the setting of the same name.
    Same,
    /// One value, for this setting.
    Renamed(&'static str),
    /// Any number of values, for the list setting of the same name.
    List,
    /// Like `Renamed`, but the listed values ask for the setting's default.
    OrDefault(&'static str, &'static [&'static str]),
    /// Like `Renamed`, but 0 leaves the setting as it is.
    UnlessZero(&'static str),
    Include,
    User,
    RenameCommand,
    MinReplicas,
    Appendonly,
    Appendfsync,
    Databases,
    Dbfilename,
    OutputLimits,
    LoadModule,
    Replicaof,
    /// One value, which has no flag and is read as a parameter.
    Parameter,
    NoEffect,
    /// Refused with this advice, unless the value is `harmless`, which turns the feature off.
    Refused {
        harmless: Option<&'static str>,
        advice: &'static str,
    },
}

/// Whether these values of `user` are the unrestricted default user, which Redis's CONFIG REWRITE adds to every file.
pub(super) fn is_stock_user(values: &[String]) -> bool {
    values.join(" ").replace(" sanitize-payload", "") == "default on nopass ~* &* +@all"
}

/// Accepts the values of a `loadmodule` line for a module whose commands are built in.
pub(super) fn check_module(values: &[String]) -> Result<(), &'static str> {
    let file = values.first().and_then(|path| path.rsplit('/').next()).unwrap_or_default().to_ascii_lowercase();
    match file.trim_start_matches("lib").split('.').next() {
        Some("redisbloom" | "rebloom" | "valkey_bloom") if values.len() > 1 => Err(BLOOM_DEFAULTS),
        Some("redistimeseries") if values.len() > 1 => Err(SERIES_DEFAULTS),
        Some("redistimeseries") => Ok(()),
        Some("redisearch" | "search") if values.len() > 1 => Err(SEARCH_SETTINGS),
        Some("redisbloom" | "rebloom" | "valkey_bloom" | "rejson" | "redisjson" | "json" | "redisearch" | "search") => {
            Ok(())
        }
        Some(_) | None => Err(NO_MODULES),
    }
}

const fn refused(advice: &'static str) -> Rule {
    Rule::Refused { harmless: None, advice }
}

const fn refused_unless(harmless: &'static str, advice: &'static str) -> Rule {
    Rule::Refused { harmless: Some(harmless), advice }
}

const CIPHERS: &str =
    "Kvorum offers only AES-GCM and ChaCha20 with forward secrecy, and the list is fixed; remove this";
const NO_MODULES: &str = "Kvorum cannot load modules; remove this, or keep the data that needs the module in Redis";
const BLOOM_DEFAULTS: &str = "the defaults of Bloom filters are fixed; remove this, and size filters with BF.RESERVE";
const CUCKOO_DEFAULTS: &str = "the defaults of cuckoo filters are fixed; remove this, and size filters with CF.RESERVE";
const SEARCH_SETTINGS: &str = "search has no settings; remove this, and give options such as DIALECT with each query";
const SERIES_DEFAULTS: &str =
    "the defaults of time series are fixed; remove this, and use the options of TS.CREATE and TS.CREATERULE";
const ONE_ADDRESS: &str = "clients and nodes are told the same address; set it with announce-host and announce-port";

/// The lists whose entries add up within one source, and replace those of weaker sources.
pub(super) const ADDING_LISTS: [&str; 2] = ["spread", "evict-only"];

/// Names, separated by white space, and their rule. The first match counts; a name that ends in `*` is a prefix.
/// Kvorum's own settings need no row, unless they take a list.
pub(super) static DIRECTIVES: &[(&str, Rule)] = &[
    // With a counterpart.
    (
        "port unixsocket unixsocketperm protected-mode requirepass maxclients timeout tcp-keepalive dir
         cluster-enabled proto-max-bulk-len client-query-buffer-limit maxmemory maxmemory-policy maxmemory-samples
         maxmemory-clients tracking-table-max-keys slowlog-log-slower-than slowlog-max-len latency-monitor-threshold
         notify-keyspace-events logfile pidfile daemonize supervised tls-port tls-cert-file tls-key-file
         tls-ca-cert-file tls-ca-cert-dir tls-auth-clients tls-client-cert-file tls-client-key-file availability-zone",
        Rule::Same,
    ),
    ("bind latency-tracking-info-percentiles initial-cluster join spread evict-only tls-protocols", Rule::List),
    ("loglevel", Rule::Renamed("log-level")),
    ("io-threads", Rule::Renamed("threads")),
    ("cluster-announce-ip", Rule::Renamed("announce-host")),
    ("commandlog-execution-slower-than", Rule::Renamed("slowlog-log-slower-than")),
    ("commandlog-slow-execution-max-len", Rule::Renamed("slowlog-max-len")),
    ("cluster-port", Rule::OrDefault("peer-port", &["0"])),
    ("cluster-announce-port", Rule::OrDefault("announce-port", &["0"])),
    ("cluster-announce-tls-port", Rule::UnlessZero("announce-port")),
    ("cluster-announce-bus-port", Rule::OrDefault("announce-peer-port", &["0"])),
    ("shutdown-timeout", Rule::OrDefault("shutdown-timeout", &["0"])),
    ("log-format", Rule::OrDefault("log-format", &["legacy", "logfmt"])),
    ("aclfile acl-pubsub-default acllog-max-len", Rule::Same),
    ("user", Rule::User),
    ("include", Rule::Include),
    ("appendonly", Rule::Appendonly),
    ("appendfsync", Rule::Appendfsync),
    ("rename-command", Rule::RenameCommand),
    ("min-replicas-to-write min-slaves-to-write", Rule::MinReplicas),
    ("dbfilename", Rule::Dbfilename),
    ("databases cluster-databases", Rule::Databases),
    ("client-output-buffer-limit", Rule::OutputLimits),
    ("replicaof slaveof", Rule::Replicaof),
    ("masterauth masteruser primaryauth primaryuser tls-replication aof-load-truncated", Rule::Parameter),
    ("busy-reply-threshold lua-time-limit", Rule::Parameter),
    // Refused.
    ("sentinel", refused("Kvorum needs no Sentinel process; run three nodes with cluster-enabled no and sentinel-port")),
    ("loadmodule", Rule::LoadModule),
    ("bf-error-rate", refused_unless("0.01", BLOOM_DEFAULTS)),
    ("bf-initial-size", refused_unless("100", BLOOM_DEFAULTS)),
    ("bf-expansion-factor", refused_unless("2", BLOOM_DEFAULTS)),
    ("cf-bucket-size", refused_unless("2", CUCKOO_DEFAULTS)),
    ("cf-initial-size", refused_unless("1024", CUCKOO_DEFAULTS)),
    ("cf-max-iterations", refused_unless("20", CUCKOO_DEFAULTS)),
    ("cf-expansion-factor", refused_unless("1", CUCKOO_DEFAULTS)),
    ("cf-max-expansions", refused_unless("32", CUCKOO_DEFAULTS)),
    ("search-*", refused(SEARCH_SETTINGS)),
    ("ts-compaction-policy", refused_unless("", SERIES_DEFAULTS)),
    ("ts-retention-policy ts-ignore-max-time-diff ts-ignore-max-val-diff", refused_unless("0", SERIES_DEFAULTS)),
    ("ts-duplicate-policy", refused_unless("block", SERIES_DEFAULTS)),
    ("ts-chunk-size-bytes ts-encoding ts-num-threads ts-libmr-protocol", Rule::NoEffect),
    ("bf-* cf-* ts-*", refused(NO_MODULES)),
    ("tls-key-file-pass tls-client-key-file-pass", refused_unless("", "decrypt the key with `openssl pkey`")),
    ("tls-ciphers tls-ciphersuites", refused_unless("", CIPHERS)),
    ("tls-auth-clients-user", refused_unless("off", "a certificate does not select a user; have clients send AUTH")),
    (
        "unixsocketgroup",
        refused_unless("", "put the socket in a directory that has this group and the set-group-ID bit instead"),
    ),
    ("rdma-port", refused_unless("0", "Kvorum has no RDMA; use port or unixsocket")),
    ("bind-source-addr", refused_unless("", "Kvorum cannot choose its source address; set it in the routing table")),
    ("socket-mark-id", refused_unless("0", "Kvorum does not mark its sockets; match its user or cgroup instead")),
    ("cluster-preferred-endpoint-type", refused_unless("ip", ONE_ADDRESS)),
    ("cluster-announce-client-ipv4 cluster-announce-client-ipv6", refused_unless("", ONE_ADDRESS)),
    ("cluster-announce-client-port cluster-announce-client-tls-port", refused_unless("0", ONE_ADDRESS)),
    ("client-default-resp", refused_unless("2", "connections start in RESP2; have clients send HELLO 3")),
    ("import-mode", refused_unless("no", "Kvorum cannot suspend expiry and eviction; remove this")),
    // Without effect: TLS covers all ports or none, sessions are not resumed, and changed files are always reloaded.
    (
        "tls-cluster tls-session-caching tls-session-cache-size tls-session-cache-timeout
         tls-prefer-server-ciphers tls-dh-params-file tls-auto-reload-interval",
        Rule::NoEffect,
    ),
    // Without effect: snapshots and the append-only file. Kvorum logs every write and takes its own snapshots.
    (
        "save appendfilename appenddirname stop-writes-on-bgsave-error no-appendfsync-on-rewrite
         rdbcompression rdbchecksum rdb-del-sync-files rdb-save-incremental-fsync rdb-key-save-delay rdb-version-check
         auto-aof-rewrite-percentage auto-aof-rewrite-min-size aof-load-corrupt-tail-max-size
         aof-use-rdb-preamble aof-timestamp-enabled aof-rewrite-incremental-fsync aof-disable-auto-gc key-load-delay
         loading-process-events-interval-bytes sanitize-dump-payload shutdown-on-sigint shutdown-on-sigterm",
        Rule::NoEffect,
    ),
    // Without effect: Redis's replication and cluster bus, whose work Raft does.
    (
        "min-replicas-max-lag min-slaves-max-lag close-on-replica-write
         dual-channel-replication-enabled propagation-error-behavior
         slot-migration-max-failover-repl-bytes repl-backlog-size repl-backlog-ttl repl-timeout repl-mptcp
         repl-disable-tcp-nodelay repl-ping-replica-period repl-ping-slave-period repl-diskless-load repl-diskless-sync
         repl-diskless-sync-delay repl-diskless-sync-max-replicas repl-rdb-channel
         replica-announce-ip replica-announce-port replica-announced replica-full-sync-buffer-limit
         replica-ignore-disk-write-errors replica-ignore-maxmemory replica-lazy-flush replica-priority replica-read-only
         replica-serve-stale-data slave-announce-ip slave-announce-port slave-ignore-maxmemory slave-lazy-flush
         slave-priority slave-read-only slave-serve-stale-data
         cluster-allow-pubsubshard-when-down cluster-allow-reads-when-down cluster-allow-replica-migration
         cluster-announce-hostname cluster-announce-human-nodename cluster-blacklist-ttl
         cluster-compatibility-sample-ratio cluster-config-file cluster-config-save-behavior cluster-link-sendbuf-limit
         cluster-manual-failover-timeout cluster-message-gossip-perc cluster-migration-barrier cluster-node-timeout
         cluster-ping-interval cluster-replica-no-failover cluster-replica-validity-factor
         cluster-require-full-coverage cluster-slave-no-failover cluster-slave-validity-factor cluster-slot-migration-*
         cluster-slot-stats-enabled",
        Rule::NoEffect,
    ),
    // Without effect: encodings and memory management.
    (
        "hash-max-listpack-entries hash-max-listpack-value hash-max-ziplist-entries hash-max-ziplist-value hash-seed
         list-compress-depth list-max-listpack-size list-max-ziplist-size list-max-ziplist-entries
         list-max-ziplist-value set-max-intset-entries set-max-listpack-entries set-max-listpack-value
         zset-max-listpack-entries zset-max-listpack-value zset-max-ziplist-entries zset-max-ziplist-value
         hll-sparse-max-bytes stream-node-max-bytes stream-node-max-entries stream-idmp-duration stream-idmp-maxsize
         array-slice-size array-sparse-kmax array-sparse-kmin vset-force-single-threaded-execution
         maxmemory-eviction-tenacity lfu-decay-time lfu-log-factor active-expire-effort
         activerehashing activedefrag active-defrag-* lazyfree-lazy-eviction lazyfree-lazy-expire
         lazyfree-lazy-server-del lazyfree-lazy-user-del lazyfree-lazy-user-flush lazyexpire-nested-arbitrary-keys
         jemalloc-bg-thread disable-thp oom-score-adj oom-score-adj-values key-memory-histograms",
        Rule::NoEffect,
    ),
    // Without effect: the event loop and threads.
    (
        "hz dynamic-hz tcp-backlog mptcp rdma-* io-threads-do-reads io-threads-always-active events-per-io-thread
         min-io-threads-avoid-copy-reply min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded
         lookahead prefetch-batch-max-size max-new-connections-per-cycle max-new-tls-connections-per-cycle
         server-cpulist server_cpulist bio-cpulist bio_cpulist aof-rewrite-cpulist aof_rewrite_cpulist bgsave-cpulist
         bgsave_cpulist",
        Rule::NoEffect,
    ),
    // Without effect: logs, scripts and debugging. DEBUG cannot harm a node, and CONFIG SET cannot change a path.
    (
        "syslog-enabled syslog-facility syslog-ident log-timestamp-format hide-user-data-from-log always-show-logo
         set-proc-title proc-title-template ignore-warnings crash-log-enabled crash-memcheck-enabled latency-tracking
         slowlog-entry-max-argc slowlog-entry-max-string-len commandlog-large-reply-max-len
         commandlog-large-request-max-len commandlog-reply-larger-than commandlog-request-larger-than
         lua-replicate-commands lua-enable-deprecated-api
         lua-enable-insecure-api locale-collate extended-redis-compatibility enable-debug-command enable-debug-assert
         enable-module-command enable-protected-configs debug-context req-res-logfile use-exit-on-panic watchdog-period",
        Rule::NoEffect,
    ),
];

/// The rule of a directive, whose name must be in lower case.
pub(super) fn rule_of(name: &str) -> Option<Rule> {
    let matches = |listed: &str| listed.strip_suffix('*').map_or(listed == name, |prefix| name.starts_with(prefix));
    DIRECTIVES.iter().find(|(names, _)| names.split_whitespace().any(matches)).map(|(_, rule)| *rule)
}

/// All names, without the prefixes.
pub(super) fn directive_names() -> impl Iterator<Item = &'static str> {
    DIRECTIVES.iter().flat_map(|(names, _)| names.split_whitespace()).filter(|name| !name.ends_with('*'))
}
