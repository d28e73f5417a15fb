//! The settings of one node. A field's doc comment is its `--help` text; its name with dashes is the flag, the key in
//! the TOML file and, in capitals after `KVORUM_`, the environment variable. A new setting is one field here and one
//! entry in `conf/kvorum.toml`.

use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

use super::cache::CacheSize;
use super::keyspace_events::KeyspaceEvents;
use super::redis_version::{DEFAULT_REDIS_VERSION, RedisVersion};
use super::syntax::Syntax;
use super::time_span::TimeSpan;
use super::tls_options::{TlsAuthClients, TlsProtocols};
use super::units::{
    Appendfsync, ByteSize, EvictionPolicy, HostPort, KeyspaceGaps, LogFormat, LogLevel, MemoryLimit, PubsubDefault,
    ReadMode, Secret, Storage, Supervised, YesNo, is_wildcard, normalized_host, percentiles,
};

pub(super) const REPLICAS_MAX: u32 = 7;
/// The value of `--groups auto`, also in a cluster's stored settings. It gives the same groups as no value, but says
/// that the operator has asked for them.
pub const GROUPS_AUTO: u32 = 0;
pub(super) const PEER_PORT_OFFSET: u16 = 10_000;
pub(super) const HTTP_PORT_OFFSET: u16 = 1_000;

/// Run one node.
///
/// Every setting is a flag (--data-dir), an environment variable (KVORUM_DATA_DIR) and a key of the --config file
/// (data-dir). Flags override the environment, which overrides the file.
#[derive(Debug, Clone, Args)]
#[command(args_override_self = true)]
pub struct Config {
    /// File to read settings from: a redis.conf, or TOML as in conf/kvorum.toml. It may also be the first argument.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The node is a proxy: it was started with `kvorum proxy`.
    #[arg(skip)]
    pub is_proxy: bool,

    /// The syntax of that file, which CONFIG REWRITE keeps.
    #[arg(skip)]
    pub syntax: Syntax,
    /// Values of Redis's parameters that are not settings, in the order in which they were given.
    #[arg(skip)]
    pub parameters: Vec<(String, Secret)>,
    /// The words of each `user` directive: a name and its ACL rules.
    #[arg(skip)]
    pub users: Vec<Vec<Secret>>,
    /// Those of `users` that CONFIG REWRITE cannot change, because flags or included files give them.
    #[arg(skip)]
    pub unwritable_users: Vec<Vec<Secret>>,
    /// Whether a `user` directive gives the unrestricted default user. That directive is not among `users`.
    #[arg(skip)]
    pub has_stock_user: bool,
    /// Whether a flag, a variable or a password file gives `requirepass`, so that the config file's value does not
    /// count.
    #[arg(skip)]
    pub overrides_password: bool,
    /// The old and the new name of each `rename-command`, in order.
    #[arg(skip)]
    pub renamed_commands: Vec<(Secret, Secret)>,
    /// Writes are refused unless committing them takes at least this many followers.
    #[arg(skip)]
    pub min_replicas_to_write: u32,

    /// IP addresses to listen on; * means every IPv4 address, and a leading - makes an address optional. If omitted on
    /// a restart, the node listens on the addresses it used before.
    #[arg(long, value_name = "ADDR,...", default_value = "127.0.0.1", value_delimiter = ',',
          value_parser = parse_bind, help_heading = "Network")]
    pub bind: Vec<IpAddr>,
    /// Those of `bind` that are skipped if this machine does not have them.
    #[arg(skip)]
    pub optional_bind: Vec<IpAddr>,
    /// While no password is set, accept clients from this machine only.
    #[arg(
        long,
        value_enum,
        default_value = "yes",
        value_name = "YES|NO",
        hide_possible_values = true,
        help_heading = "Network"
    )]
    pub protected_mode: YesNo,
    /// Port for clients. With 0 and --unixsocket, a single node listens on that socket alone.
    #[arg(long, default_value_t = 6379, value_parser = parse_port, help_heading = "Network")]
    pub port: u16,
    /// Also accept clients on a Unix socket at this path.
    #[arg(long, value_name = "PATH", value_parser = parse_optional_path, help_heading = "Network")]
    pub unixsocket: Option<PathBuf>,
    /// Permissions of the Unix socket, in octal, such as 770; with 0 the umask decides.
    #[arg(long, default_value = "0", value_name = "MODE", value_parser = parse_mode, help_heading = "Network")]
    pub unixsocketperm: u32,
    /// Port for traffic between nodes [default: port + 10000].
    #[arg(long, value_parser = value_parser!(u16).range(1..), help_heading = "Network")]
    pub peer_port: Option<u16>,
    /// Port for metrics, health checks and the status page; 0 turns it off [default: port + 1000].
    #[arg(long, help_heading = "Network")]
    pub http_port: Option<u16>,
    /// Serve GET, PUT and DELETE on /api/v1/keys/KEY at the HTTP port, to the same users as the client port.
    #[arg(
        long,
        value_enum,
        default_value = "no",
        value_name = "YES|NO",
        hide_possible_values = true,
        help_heading = "Network"
    )]
    pub http_keys: YesNo,
    /// Host name or IP address at which clients and other nodes reach this node [default: its entry in
    /// --initial-cluster, else the first --bind address; a restarted member keeps its host].
    #[arg(long, value_name = "HOST", value_parser = parse_announced_host, help_heading = "Network")]
    pub announce_host: Option<String>,
    /// Client port to announce, if a proxy or container maps it [default: port].
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..), help_heading = "Network")]
    pub announce_port: Option<u16>,
    /// Peer port to announce, if a proxy or container maps it [default: peer-port].
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..), help_heading = "Network")]
    pub announce_peer_port: Option<u16>,
    /// Maximum number of client connections.
    #[arg(long, default_value_t = 10_000, value_name = "COUNT", value_parser = value_parser!(u32).range(1..=1_000_000),
          help_heading = "Network")]
    pub maxclients: u32,
    /// Disconnect a client that has been idle this long; 0 means never.
    #[arg(long, default_value_t = 0, value_name = "SECONDS", value_parser = value_parser!(u32).range(0..=2_147_483_647),
          help_heading = "Network")]
    pub timeout: u32,
    /// Send TCP keepalive probes after this much silence; 0 turns them off.
    #[arg(long, default_value_t = 300, value_name = "SECONDS", value_parser = value_parser!(u32).range(0..=32_767),
          help_heading = "Network")]
    pub tcp_keepalive: u32,
    /// Password that clients must give with AUTH or HELLO. KVORUM_REQUIREPASS keeps it out of the shell's history. A
    /// node that had a password and has peers or a config file refuses to start open, unless it is given
    /// --requirepass "".
    #[arg(long, default_value = "", value_name = "PASSWORD", hide_default_value = true, help_heading = "Network")]
    pub requirepass: Secret,
    /// Read the password from this file, such as a mounted secret. It overrides --requirepass.
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "Network")]
    pub requirepass_file: Option<PathBuf>,

    /// Port for Sentinel clients, usually 26379; 0 turns it off. Needs --cluster-enabled no.
    #[arg(long, default_value_t = 0, value_name = "PORT", help_heading = "Sentinel")]
    pub sentinel_port: u16,
    /// The master name that Sentinel clients ask for. Use the same name on every node.
    #[arg(long, default_value = "mymaster", value_name = "NAME", help_heading = "Sentinel")]
    pub sentinel_name: String,
    /// Name a master even while the cluster is a standby and refuses writes, for clients that only read.
    #[arg(long, default_value = "no", value_name = "YES|NO", action = clap::ArgAction::Set,
          value_parser = parse_yes_no, help_heading = "Sentinel")]
    pub sentinel_standby_as_master: bool,
    /// While the cluster is a standby, list its nodes as replicas, for clients that accept reading old data.
    #[arg(long, default_value = "no", value_name = "YES|NO", action = clap::ArgAction::Set,
          value_parser = parse_yes_no, help_heading = "Sentinel")]
    pub sentinel_list_replicas: bool,
    /// Password of the Sentinel port, where --requirepass and ACL users do not apply.
    #[arg(long, default_value = "", value_name = "PASSWORD", hide_default_value = true, help_heading = "Sentinel")]
    pub sentinel_password: Secret,
    /// Read that password from this file. It overrides --sentinel-password.
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "Sentinel")]
    pub sentinel_password_file: Option<PathBuf>,
    /// Sentinel port to announce, if a container maps it [default: sentinel-port].
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..), help_heading = "Sentinel")]
    pub announce_sentinel_port: Option<u16>,

    /// Use TLS on the client, peer, HTTP and Sentinel ports. Use the same value on every node.
    #[arg(long, default_value = "no", value_name = "YES|NO", action = clap::ArgAction::Set,
          value_parser = parse_yes_no, help_heading = "TLS")]
    pub tls: bool,
    /// Redis's spelling: --port 0 --tls-port N means --tls yes --port N.
    #[arg(long, default_value_t = 0, value_name = "PORT", help_heading = "TLS")]
    pub tls_port: u16,
    /// The node's certificate, in PEM format. All TLS files are read again when they change, and on SIGHUP.
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "TLS")]
    pub tls_cert_file: Option<PathBuf>,
    /// The private key of that certificate, without a passphrase.
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "TLS")]
    pub tls_key_file: Option<PathBuf>,
    /// The authorities that sign the certificates of nodes and clients.
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "TLS")]
    pub tls_ca_cert_file: Option<PathBuf>,
    /// A directory of such authorities, prepared with `openssl rehash`.
    #[arg(long, value_name = "DIR", value_parser = parse_optional_path, help_heading = "TLS")]
    pub tls_ca_cert_dir: Option<PathBuf>,
    /// Whether clients must present a certificate; nodes always must. With a redis.conf the default is yes.
    #[arg(long, value_enum, default_value = "optional", value_name = "WHEN", help_heading = "TLS")]
    pub tls_auth_clients: TlsAuthClients,
    /// The certificate to present when connecting to other nodes [default: tls-cert-file].
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "TLS")]
    pub tls_client_cert_file: Option<PathBuf>,
    /// The private key of that certificate [default: tls-key-file].
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "TLS")]
    pub tls_client_key_file: Option<PathBuf>,
    /// Check that another node's certificate names the host at which it is reached.
    #[arg(long, default_value = "yes", value_name = "YES|NO", action = clap::ArgAction::Set,
          value_parser = parse_yes_no, help_heading = "TLS")]
    pub tls_verify_host: bool,
    /// The versions of TLS to speak.
    #[arg(long, default_value = "TLSv1.2 TLSv1.3", value_name = "VERSIONS", help_heading = "TLS")]
    pub tls_protocols: TlsProtocols,

    /// File of ACL users, in Redis's format. It replaces the cluster's users at founding, on ACL LOAD, and when this
    /// node is restarted after the file has changed.
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "Users")]
    pub aclfile: Option<PathBuf>,
    /// The channels that a new ACL user starts with.
    #[arg(long, value_enum, default_value = "resetchannels", value_name = "RULE", help_heading = "Users")]
    pub acl_pubsub_default: PubsubDefault,
    /// Maximum number of entries in ACL LOG; at most 10000 are kept.
    #[arg(long, default_value_t = 128, value_name = "COUNT", help_heading = "Users")]
    pub acllog_max_len: u32,

    /// Directory for the log, snapshots and the node's identity.
    #[arg(long, default_value = "./kvorum-data", value_name = "DIR", help_heading = "Storage")]
    pub data_dir: PathBuf,
    /// Redis's working directory: the default --data-dir and a relative --logfile, --pidfile or --unixsocket lie in it.
    /// Not available as a variable or a TOML key.
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    pub dir: Option<PathBuf>,
    /// Redis's `appendonly`, if a directive or a redis.conf's default sets it. It says which of Redis's files has the
    /// data.
    #[arg(skip)]
    pub appendonly: Option<bool>,
    /// Where the cluster keeps its keys. Fixed when the cluster is founded [default: disk, or memory with both
    /// --appendonly no and --save ""; a member or a node that joins takes the cluster's value].
    #[arg(long, value_enum, help_heading = "Storage")]
    pub storage: Option<Storage>,

    /// Both `appendonly no` and `save ""` were given, which is how Redis is told to keep nothing on disk.
    #[arg(skip)]
    pub turns_persistence_off: bool,

    /// When the log is synced to disk. This decides which failures an acknowledged write survives. A redis.conf
    /// cannot ask for everysec.
    #[arg(long, value_enum, default_value = "always", help_heading = "Storage")]
    pub appendfsync: Appendfsync,
    /// Size of one file of the write-ahead log.
    #[arg(long, default_value = "64mb", value_name = "SIZE", help_heading = "Storage")]
    pub log_segment_bytes: ByteSize,
    /// Snapshot a group after it has logged this much, or as much as its last snapshot's size if that is more and the
    /// disk has the space. With --storage memory, the most log that a leader keeps for a follower that is behind.
    #[arg(long, default_value = "256mb", value_name = "SIZE", help_heading = "Storage")]
    pub log_bytes_max: ByteSize,
    /// With less free disk space than this, the node hands leadership to other nodes. If most of a group's nodes are
    /// short of space, the group refuses writes.
    #[arg(long, default_value = "64mb", value_name = "SIZE", help_heading = "Storage")]
    pub disk_free_min: ByteSize,
    /// Most disk space for strings that do not fit in memory. The node then holds up to half of this beside its memory.
    /// 0 keeps all data in memory.
    #[arg(long, default_value = "0", value_name = "SIZE", help_heading = "Storage")]
    pub spill_max: ByteSize,
    /// Directory for those strings, on a local SSD. Nothing in it outlasts the process [default: data-dir].
    #[arg(long, value_name = "DIR", value_parser = parse_optional_path, help_heading = "Storage")]
    pub spill_dir: Option<PathBuf>,
    /// Found this cluster as a standby of another: `redis[s]://[[USER]:PASSWORD@]HOST:PORT[,HOST:PORT...]`. Give it to
    /// every founding node.
    #[arg(long, default_value = "", value_name = "URL", hide_default_value = true, help_heading = "Storage")]
    pub standby_of: Secret,
    /// Where the other cluster of a pair reaches this one: `HOST:PORT[,HOST:PORT...]`. After a promotion, the old
    /// source follows these addresses [default: the nodes' announced addresses].
    #[arg(long, default_value = "", value_name = "ADDRESSES", hide_default_value = true, help_heading = "Storage")]
    pub standby_address: String,
    /// Log that each replica keeps while the cluster has a standby, as far as disk and memory allow. A standby that
    /// falls further behind is copied again.
    #[arg(long, default_value = "512mb", value_name = "SIZE", help_heading = "Storage")]
    pub standby_log_bytes: ByteSize,
    /// Keep old snapshots and log files for this long, such as 6h, so that `kvorum backup --until` can go back that
    /// far. They are deleted earlier if the disk runs short. 0 keeps none, and deletes those that were kept. A start
    /// without this setting goes on with the last value.
    #[arg(long, default_value = "0", value_name = "DURATION", help_heading = "Storage")]
    pub history: TimeSpan,

    /// With yes, the node is a Redis Cluster node and redirects clients with MOVED. With no, it presents itself as one
    /// Redis server and forwards commands to the leader, so clients need no cluster support. Unless this is given, a
    /// node that joins takes its cluster's mode.
    #[arg(long, default_value = "yes", value_name = "YES|NO", action = clap::ArgAction::Set,
          value_parser = parse_yes_no, help_heading = "Cluster")]
    pub cluster_enabled: bool,
    /// Nothing has chosen `cluster_enabled`, so a node that joins takes its cluster's mode.
    #[arg(skip)]
    pub is_mode_open: bool,
    /// Client addresses of all founding nodes, including this one. Give every node the same list and start them in any
    /// order. Without this or --join, a new node forms a cluster of one.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', action = clap::ArgAction::Set,
          value_parser = parse_host_port, help_heading = "Cluster")]
    pub initial_cluster: Vec<HostPort>,
    /// Client addresses of members of an existing cluster, which a new node then joins. One reachable member is enough.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', action = clap::ArgAction::Set,
          value_parser = parse_host_port, help_heading = "Cluster")]
    pub join: Vec<HostPort>,
    /// Rebuild a node's replicas on other nodes after it has been down this long. Use the same value on every node.
    #[arg(long, default_value_t = 300, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..=31_536_000),
          help_heading = "Cluster")]
    pub node_down_after: u32,
    /// Maximum bytes per second for copying a slot to another group. Writes made during the move are sent without this
    /// limit.
    #[arg(long, default_value = "64mb", value_name = "SIZE", help_heading = "Cluster")]
    pub move_rate_max: ByteSize,
    /// Number of copies of each key, at most one per node. Fixed when the cluster is founded [default: 3, or the
    /// cluster's value with --join].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..=i64::from(REPLICAS_MAX)),
          help_heading = "Cluster")]
    pub replicas: Option<u32>,
    /// The zone, rack or room that this node is in. Each group's replicas are spread over the zones [default: none].
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAME",
          value_parser = super::zone::parse_zone, help_heading = "Cluster")]
    pub availability_zone: String,
    /// Number of Raft groups that share the slots, or auto for one per node, adjusted as nodes join and leave. Used
    /// when the cluster is founded; `kvorum cluster set-groups` changes it later [default: 1 in plain mode without
    /// --spread; otherwise like auto, but a proxy or a node in plain mode refuses several groups].
    #[arg(long, value_name = "COUNT", value_parser = parse_groups, help_heading = "Cluster")]
    pub groups: Option<u32>,
    /// Spread only keys with these prefixes over the groups, and keep all others together as in one Redis. May be
    /// repeated. Needs --cluster-enabled no, and is fixed at founding [default: none; a joining node takes the
    /// cluster's].
    #[arg(long, value_name = "PREFIX,...", value_delimiter = ',', help_heading = "Cluster")]
    pub spread: Vec<String>,
    /// How a leader confirms that it is still the leader before it answers a read.
    #[arg(long, value_enum, default_value = "lease", help_heading = "Cluster")]
    pub read_mode: ReadMode,
    /// How far a replica's answer to a READONLY client may lag behind the leader; 0 makes these reads linearizable.
    #[arg(long, default_value_t = 0, value_name = "MS", value_parser = value_parser!(u64).range(0..=3_600_000),
          help_heading = "Cluster")]
    pub replica_read_staleness_max: u64,
    /// With yes, CLUSTER SLOTS lists followers to every client, and they answer reads without READONLY. For cluster
    /// clients that read from replicas but do not say so, such as ioredis, node-redis and GLIDE.
    #[arg(long, default_value = "no", value_name = "YES|NO", action = clap::ArgAction::Set,
          value_parser = parse_yes_no, help_heading = "Cluster")]
    pub cluster_list_replicas: bool,
    /// Interval between a leader's heartbeats.
    #[arg(long, default_value_t = 60, value_name = "MS", value_parser = value_parser!(u64).range(5..=60_000),
          help_heading = "Cluster")]
    pub heartbeat_ms: u64,
    /// Minimum of the random delay that is added to the election timeout.
    #[arg(long, default_value_t = 200, value_name = "MS", value_parser = value_parser!(u64).range(10..=300_000),
          help_heading = "Cluster")]
    pub election_timeout_min_ms: u64,
    /// How long a leader may be silent before an election. A lease lasts half this time. Two nodes refuse to connect if
    /// one's value is more than 1.5 times the other's.
    #[arg(long, default_value_t = 400, value_name = "MS", value_parser = value_parser!(u64).range(20..=600_000),
          help_heading = "Cluster")]
    pub election_timeout_max_ms: u64,
    /// How long a request waits for a leader before it gets CLUSTERDOWN; 0 means four times --election-timeout-max-ms.
    #[arg(long, default_value_t = 0, value_name = "MS", value_parser = value_parser!(u64).range(0..=600_000),
          help_heading = "Cluster")]
    pub park_ms_max: u64,
    /// Total size of the requests that may wait for a leader on this node. Not enforced during the first half of
    /// --park-ms-max of an outage or a slot move.
    #[arg(long, default_value = "64mb", value_name = "SIZE", help_heading = "Cluster")]
    pub park_bytes_max: ByteSize,

    /// Maximum size of one argument, and so of a value. Keys are limited to 16mb.
    #[arg(long, default_value = "512mb", value_name = "SIZE", help_heading = "Limits")]
    pub proto_max_bulk_len: ByteSize,
    /// Disconnect a client whose pending requests exceed this size.
    #[arg(long, default_value = "1gb", value_name = "SIZE", help_heading = "Limits")]
    pub client_query_buffer_limit: ByteSize,
    /// Pause a client whose unsent replies exceed this size, until it reads some of them.
    #[arg(long, default_value = "1gb", value_name = "SIZE", help_heading = "Limits")]
    pub client_output_limit: ByteSize,
    /// What the kernel buffers of each client's unread requests and unsent replies. From 512kb on, the kernel decides.
    /// 0 means 1/16384 of the memory limit, at least 16kb, under cgroup v2, and elsewhere that the kernel decides.
    #[arg(long, default_value = "0", value_name = "SIZE", help_heading = "Limits")]
    pub client_socket_buffer: ByteSize,
    /// Most memory for the buffers of all clients of this node: a size, or a percentage (10%) of --maxmemory; 0 means
    /// no limit. At the limit, large requests and replies wait, and the largest clients that make no progress are
    /// closed.
    #[arg(long, default_value = "256mb", value_name = "SIZE|PERCENT", help_heading = "Limits")]
    pub maxmemory_clients: MemoryLimit,
    /// Be an evicting cache for any client, within this much memory; auto takes the container's limit. It changes the
    /// defaults to --memory-limit SIZE --maxmemory-policy allkeys-weighted --storage memory --cluster-enabled no.
    #[arg(long, value_name = "SIZE", help_heading = "Limits")]
    pub cache: Option<CacheSize>,
    /// Most memory that this process may take. To stay below it, the node evicts keys, delays writes or refuses them. 0
    /// means the least of its container's limit, its address space and the machine's memory, which also cap any other
    /// value.
    #[arg(long, default_value = "0", value_name = "SIZE", help_heading = "Limits")]
    pub memory_limit: ByteSize,
    /// Most memory that data may take on each node: a size, or a percentage (60%) of the node's memory limit. 0 means
    /// as much as that limit allows. Cluster-wide.
    #[arg(long, default_value = "0", value_name = "SIZE|PERCENT", help_heading = "Limits")]
    pub maxmemory: MemoryLimit,
    /// Which keys to evict at --maxmemory. With noeviction, writes that need more memory are refused. Cluster-wide.
    #[arg(long, value_enum, default_value = "noeviction", value_name = "POLICY", help_heading = "Limits")]
    pub maxmemory_policy: EvictionPolicy,
    /// Evict only these keys, and protect all others: a PREFIX, a database (db=1), or an exception (keep=PREFIX). The
    /// longest prefix decides. May be repeated. Implies --maxmemory-policy noeviction. Cluster-wide [default: none].
    #[arg(long, value_name = "ENTRY,...", value_delimiter = ',', help_heading = "Limits")]
    pub evict_only: Vec<String>,
    /// Which of the keys that --evict-only names are evicted first. Cluster-wide.
    #[arg(long, value_enum, default_value = "allkeys-weighted", value_name = "POLICY", help_heading = "Limits")]
    pub evict_only_policy: EvictionPolicy,
    /// Acknowledge the SET of an absent key that may be evicted before it is replicated. If the leader then fails, the
    /// key may be absent again, so this is unsafe for libraries that invalidate by setting a key. Cluster-wide.
    #[arg(
        long,
        value_enum,
        default_value = "no",
        value_name = "YES|NO",
        hide_possible_values = true,
        help_heading = "Limits"
    )]
    pub early_fills: YesNo,
    /// How many keys the lru, lfu and ttl policies compare for each eviction. Cluster-wide.
    #[arg(long, default_value_t = 5, value_name = "COUNT", value_parser = value_parser!(u32).range(1..=64),
          help_heading = "Limits")]
    pub maxmemory_samples: u32,
    /// Stop a script or function that runs longer than this. None of its writes are kept.
    #[arg(long, default_value_t = 5000, value_name = "MS", value_parser = value_parser!(u32).range(1..=3_600_000),
          help_heading = "Limits")]
    pub script_time_limit_ms: u32,
    /// Stop a script or function that takes more memory than this. None of its writes are kept.
    #[arg(long, default_value = "256mb", value_name = "SIZE", help_heading = "Limits")]
    pub script_memory_limit: ByteSize,
    /// Most keys that a node remembers for clients that use CLIENT TRACKING; 0 means no limit on their number.
    #[arg(long, default_value_t = 1_000_000, value_name = "COUNT", value_parser = value_parser!(i64).range(0..),
          help_heading = "Limits")]
    pub tracking_table_max_keys: i64,
    /// Number of worker threads; 0 means one per two cores, up to 16.
    #[arg(long, default_value_t = 0, value_name = "COUNT", value_parser = value_parser!(u32).range(0..=256),
          help_heading = "Limits")]
    pub threads: u32,
    /// Time allowed for a clean shutdown, after which the process exits anyway.
    #[arg(long, default_value_t = 10, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..=3600),
          help_heading = "Limits")]
    pub shutdown_timeout: u32,

    /// Lowest severity to log.
    #[arg(long, value_enum, default_value = "info", help_heading = "Observability")]
    pub log_level: LogLevel,
    /// Format of log lines.
    #[arg(long, value_enum, default_value = "text", help_heading = "Observability")]
    pub log_format: LogFormat,
    /// Append the log to this file instead of writing it to standard error.
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "Observability")]
    pub logfile: Option<PathBuf>,
    /// Record commands that take at least this many microseconds in the slow log; 0 records all, -1 none.
    #[arg(long, default_value_t = 10_000, value_name = "US", allow_negative_numbers = true,
          value_parser = value_parser!(i64).range(-1..), help_heading = "Observability")]
    pub slowlog_log_slower_than: i64,
    /// Maximum number of entries in the slow log.
    #[arg(long, default_value_t = 128, value_name = "COUNT", value_parser = value_parser!(u32).range(0..=1_000_000),
          help_heading = "Observability")]
    pub slowlog_max_len: u32,
    /// Record events that take at least this long for LATENCY LATEST and LATENCY HISTORY; 0 turns this off.
    #[arg(long, default_value_t = 0, value_name = "MS", value_parser = value_parser!(u32), help_heading = "Observability")]
    pub latency_monitor_threshold: u32,
    /// Up to 16 percentiles for INFO latencystats, separated by spaces or commas.
    #[arg(long, default_value = "50 99 99.9", value_name = "PERCENT ...", value_parser = parse_percentiles,
          help_heading = "Observability")]
    pub latency_tracking_info_percentiles: String,
    /// Which keyspace notifications to publish, in Redis's letters, such as KEA or Ex. Cluster-wide.
    #[arg(long, default_value = "", value_name = "LETTERS", help_heading = "Observability")]
    pub notify_keyspace_events: KeyspaceEvents,
    /// What a node does when its subscribers have missed messages or keyspace notifications. Cluster-wide.
    #[arg(long, value_enum, default_value = "close", value_name = "ACTION", help_heading = "Observability")]
    pub notify_keyspace_gaps: KeyspaceGaps,
    /// The version of Redis that INFO, HELLO and Lua announce, for clients that choose their commands by it. It changes
    /// no command. Cluster-wide.
    #[arg(long, default_value = DEFAULT_REDIS_VERSION, value_name = "X.Y.Z", help_heading = "Observability")]
    pub redis_version: RedisVersion,

    /// Run in the background. The command returns once the node has started, or with the node's error.
    #[arg(long, default_value = "no", value_name = "YES|NO", action = clap::ArgAction::Set,
          value_parser = parse_yes_no, help_heading = "Process")]
    pub daemonize: bool,
    /// Keep the process id in this file while the node runs.
    #[arg(long, value_name = "FILE", value_parser = parse_optional_path, help_heading = "Process")]
    pub pidfile: Option<PathBuf>,
    /// With systemd or auto, a node in a unit of Type=notify reports its start and ignores --daemonize.
    #[arg(long, value_enum, default_value = "no", help_heading = "Process")]
    pub supervised: Supervised,

    /// Stop as if by SIGTERM when standard input ends: `kvorum local` must not leave nodes behind.
    #[arg(long, hide = true)]
    pub exit_with_parent: bool,
}

pub(super) fn parse_yes_no(text: &str) -> Result<bool, String> {
    YesNo::from_str(text, true).map(YesNo::is_yes).map_err(|_| "give yes or no".to_owned())
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().map_err(|_| "a port is a number from 1 to 65535")
}

/// Accepts an empty path, which `load` takes as none.
fn parse_optional_path(text: &str) -> Result<PathBuf, std::convert::Infallible> {
    text.parse()
}

fn parse_mode(text: &str) -> Result<u32, &'static str> {
    u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777).ok_or("give an octal number up to 777")
}

pub(super) fn parse_bind(text: &str) -> Result<IpAddr, String> {
    let text = text.trim();
    match text.strip_prefix('-').unwrap_or(text) {
        "::*" => Ok(Ipv6Addr::UNSPECIFIED.into()),
        "*" => Ok(IpAddr::from([0, 0, 0, 0])),
        "localhost" => Ok(IpAddr::from([127, 0, 0, 1])),
        address => normalized_host(address)
            .and_then(|host| host.parse().ok())
            .ok_or_else(|| format!("'{address}' is not an IP address")),
    }
}

fn parse_announced_host(text: &str) -> Result<String, String> {
    match (normalized_host(text), text.parse::<HostPort>()) {
        // What an unset variable in a script leaves; `load` takes it as no host.
        _ if text.is_empty() => Ok(String::new()),
        (Some(host), _) if is_wildcard(&host) => Err(format!("{host} is not an address that others can connect to")),
        (Some(host), _) => Ok(host),
        (None, Ok(HostPort { host, port })) => {
            Err(format!("give the port separately: --announce-host {host} --announce-port {port}"))
        }
        (None, Err(_)) => Err("not a host name or an IP address".to_owned()),
    }
}

fn parse_host_port(text: &str) -> Result<HostPort, String> {
    text.parse()
}

fn parse_groups(text: &str) -> Result<u32, String> {
    if text.eq_ignore_ascii_case("auto") {
        return Ok(GROUPS_AUTO);
    }
    text.parse().ok().filter(|count| (1..=1024).contains(count)).ok_or_else(|| "give 1 to 1024, or auto".to_owned())
}

fn parse_percentiles(text: &str) -> Result<String, String> {
    let text = text.replace(',', " ");
    percentiles(&text)?;
    Ok(text)
}

impl Default for Config {
    fn default() -> Self {
        super::load(&[], &|_| None, &|_| unreachable!("no --config flag was given"))
            .expect("the defaults are valid, which a test asserts")
            .config
    }
}
