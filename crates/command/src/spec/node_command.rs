//! The commands that are answered by the server layer, as closed enums: the server matches them without reading names
//! again.

use crate::spec::pubsub_command::{ChannelKind, PubsubCommand};

/// Everything the server layer answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeCommand {
    Keys,
    Scan,
    Randomkey,
    Dbsize,
    Flushall,
    Flushdb,
    Ping,
    Echo,
    Hello,
    Auth,
    Select,
    Quit,
    Reset,
    Info,
    Time,
    Lastsave,
    Wait,
    Debug,
    Shutdown,
    Function(FunctionCommand),
    Script(ScriptCommand),
    Readonly,
    Readwrite,
    Asking,
    Migrate,
    Monitor,
    Publish(ChannelKind),
    Pubsub(PubsubCommand),
    Acl(AclCommand),
    Client(ClientCommand),
    Config(ConfigCommand),
    Memory(MemoryCommand),
    Command(CommandCommand),
    Slowlog(SlowlogCommand),
    Latency(LatencyCommand),
    Cluster(ClusterCommand),
    /// `X HELP` of any container: `help_reply` answers it.
    Help,
    Role,
    Transaction(TransactionCommand),
    Watch,
    Unwatch,
    /// EVAL, FCALL and their kin.
    Eval(ScriptSource),
    Save,
    Bgsave,
    Bgrewriteaof,
    Replconf,
    Sync,
    Lolwut,
    ModuleList,
    /// MODULE LOAD, LOADEX and UNLOAD.
    ModuleChange,
    /// REPLICAOF and SLAVEOF.
    Replicaof,
    Standby,
    Failover,
    Clusterscan,
    Search(SearchCommand),
    HotKeys(HotKeysCommand),
    Labels(LabelCommand),
}

/// The queries of time series by label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LabelCommand {
    QueryIndex,
    Mget,
    Mrange,
    Mrevrange,
}

/// FT.*; `FT.CURSOR HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchCommand {
    Create,
    Alter,
    Drop,
    AliasAdd,
    AliasUpdate,
    AliasDelete,
    Search,
    Aggregate,
    Hybrid,
    TagValues,
    Info,
    List,
    CursorRead,
    CursorDelete,
}

/// The commands that open and close a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionCommand {
    Multi,
    Exec,
    Discard,
}

/// How a request names the script that it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptSource {
    Text,
    Sha,
    Function,
}

/// Subcommands of `ACL`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclCommand {
    Setuser,
    Deluser,
    Getuser,
    List,
    Users,
    Load,
    Save,
    Log,
    Dryrun,
    Whoami,
    Cat,
    Genpass,
}

/// Subcommands of `CLIENT`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCommand {
    Id,
    Info,
    List,
    Setname,
    Getname,
    Setinfo,
    Reply,
    Kill,
    Pause,
    Unpause,
    NoEvict,
    NoTouch,
    Tracking,
    Trackinginfo,
    Getredir,
    Caching,
    MaintNotifications,
    Unblock,
    Capa,
}

/// Subcommands of `CONFIG`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigCommand {
    Get,
    Set,
    Resetstat,
    Rewrite,
}

/// Subcommands of `FUNCTION`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FunctionCommand {
    Load,
    Delete,
    Flush,
    List,
    Dump,
    Restore,
    Stats,
    Kill,
}

/// Subcommands of `SCRIPT`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptCommand {
    Load,
    Exists,
    Flush,
    Kill,
    Debug,
    Show,
}

/// Subcommands of `MEMORY`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryCommand {
    Stats,
    Doctor,
    Purge,
    MallocStats,
}

/// Subcommands of `COMMAND`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandCommand {
    All,
    Count,
    Info,
    Docs,
    List,
    Getkeys,
    Getkeysandflags,
}

/// Subcommands of `HOTKEYS`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HotKeysCommand {
    Start,
    Stop,
    Get,
    Reset,
}

/// Subcommands of `SLOWLOG`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowlogCommand {
    Get,
    Len,
    Reset,
}

/// Subcommands of `LATENCY`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LatencyCommand {
    Latest,
    History,
    Reset,
    Doctor,
    Graph,
    Histogram,
}

/// Subcommands of `CLUSTER`; its `HELP` is `NodeCommand::Help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterCommand {
    Info,
    Nodes,
    Slots,
    Shards,
    Myid,
    Myshardid,
    Keyslot,
    Countkeysinslot,
    Getkeysinslot,
    Replicas,
    Links,
    CountFailureReports,
    Failover,
    Change(ClusterChange),
    Assign(ClusterSlots),
    Migrate(ClusterMigration),
    Hashslot,
    Kvorum,
    Peer,
    SlotStats,
}

/// Subcommands of `CLUSTER` by which Redis changes the nodes of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterChange {
    Meet,
    Forget,
    Reset,
    Replicate,
    SetConfigEpoch,
    Bumpepoch,
    Saveconfig,
}

/// Subcommands of `CLUSTER` by which Redis gives slots to nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterSlots {
    Setslot,
    Addslots,
    Addslotsrange,
    Delslots,
    Delslotsrange,
    Flushslots,
}

/// Subcommands of `CLUSTER` by which Valkey 9 and Redis 8.4 move slots whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterMigration {
    Migrateslots,
    Getslotmigrations,
    Cancelslotmigrations,
    /// Redis's: looks at its own subcommands itself.
    Migration,
}
