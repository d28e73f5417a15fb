//! The error replies that belong to no one family. Those that clients match on are word for word as Redis writes them.
//!
//! `Display` gives the line without its leading `-` and without the line end.

use kvorum_keyspace::rdb::DumpError;
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Reply, byte_char};
use kvorum_topology::NodeId;

use crate::errors::acl::AclError;
use crate::errors::label::LabelError;
use crate::errors::t_digest::TDigestError;
use crate::errors::top_k::TopKError;
use crate::errors::tracking::TrackingError;
use crate::errors::{
    BloomError, CountMinError, CuckooError, EvalError, FilterError, FunctionError, GeoError, HashError,
    HyperLogLogError, IndexError, JsonError, ListError, PubsubError, SetError, SortError, SortedSetError, StreamError,
    StringError, TimeSeriesError, TransactionError,
};

/// An error reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    // Form of a request.
    #[error("ERR unknown command '{name}', with args beginning with: {args}")]
    UnknownCommand { name: String, args: String },
    #[error("ERR unknown subcommand '{name}'. Try {container} HELP.")]
    UnknownSubcommand { name: String, container: String },
    #[error("ERR unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP.")]
    UnknownSubcommandOrArity { name: String, container: &'static str },
    #[error("ERR wrong number of arguments for '{0}' command")]
    WrongArity(&'static str),
    #[error("ERR syntax error")]
    Syntax,
    #[error("ERR CLIENT MAINT_NOTIFICATIONS ON needs RESP3: send HELLO 3 first")]
    NotificationsNeedResp3,
    #[error(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
    )]
    CachingWithoutTracking,
    #[error("ERR Unsupported option {0}")]
    UnsupportedOption(String),
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    #[error("ERR value is out of range, value must between {min} and {max}")]
    OutOfRange { min: i64, max: i64 },
    #[error("ERR value is out of range, must be positive")]
    NotPositive,
    #[error("ERR value is not a valid float")]
    NotAFloat,
    #[error("ERR invalid expire time in '{0}' command")]
    InvalidExpire(&'static str),
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    ExpireNxWithOthers,
    #[error("ERR GT and LT options at the same time are not compatible")]
    ExpireGtWithLt,
    #[error("ERR offset is out of range")]
    OffsetOutOfRange,
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    StringTooLong,
    #[error("ERR numkeys should be greater than 0")]
    NumkeysNotPositive,
    #[error("ERR Number of keys can't be greater than number of args")]
    NumkeysTooLarge,
    #[error("ERR count should be greater than 0")]
    CountNotPositive,
    #[error("ERR LIMIT can't be negative")]
    LimitNegative,
    #[error("ERR value is out of range")]
    ValueOutOfRange,
    #[error("ERR invalid numkeys value")]
    InvalidNumkeys,
    #[error("ERR wrong number of key-value pairs")]
    TooFewPairs,
    #[error("ERR bit offset is not an integer or out of range")]
    BitOffset,
    #[error("ERR bit is not an integer or out of range")]
    BitValue,
    #[error("ERR The bit argument must be 1 or 0.")]
    BitArgument,
    #[error("ERR BITOP NOT must be called with a single source key.")]
    BitopNotSources,
    #[error("ERR BITOP {0} must be called with at least two source keys.")]
    BitopTooFewSources(&'static str),
    /// Our own: every replica would be busy for too long.
    #[error("ERR BITOP sources exceed maximum allowed size (8589934592 bytes together)")]
    BitopTooLarge,
    #[error("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")]
    BitfieldType,
    #[error("ERR Invalid OVERFLOW type specified")]
    BitfieldOverflow,
    #[error("ERR BITFIELD_RO only supports the GET subcommand")]
    BitfieldReadOnly,
    #[error("ERR key exceeds maximum allowed size (16777216 bytes)")]
    KeyTooLong,
    #[error("ERR command exceeds maximum allowed size (570425344 bytes of arguments)")]
    CommandTooLarge,
    #[error("ERR reply exceeds maximum allowed size (1073741824 bytes, with the replies answered together with it)")]
    ReplyTooLarge,
    #[error("ERR reply exceeds what client-output-buffer-limit and other clients leave: use SCAN with a smaller COUNT")]
    TooManyKeys,
    #[error("ERR reply exceeds maximum allowed size (134217728 bytes of values below 4 KB)")]
    TooManySmallValues,
    #[error("ERR DB index is out of range")]
    DbOutOfRange,
    #[error("ERR Copying to another database is not allowed in cluster mode")]
    CopyAcrossDbs,
    #[error("ERR SELECT is not allowed in cluster mode")]
    SelectInCluster,
    #[error("ERR SWAPDB is not allowed in cluster mode")]
    SwapdbInCluster,
    #[error("ERR invalid {0} DB index")]
    InvalidSwappedDb(&'static str),
    /// Our own.
    #[error("ERR blocking command exceeds maximum allowed size (33554432 bytes of arguments)")]
    BlockingCommandTooLarge,
    #[error("ERR invalid DB index")]
    InvalidDb,
    #[error("ERR source and destination objects are the same")]
    SameObject,
    #[error("ERR If you want both the length and indexes, please just use IDX.")]
    LcsLenWithIdx,
    #[error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")]
    LcsTooLarge,
    #[error("ERR {0} is not a valid type name")]
    UnknownTypeName(String),
    /// Our own: Redis goes on, and answers nobody meanwhile.
    #[error("ERR matching the pattern takes too long: it is too long, or the keys are")]
    PatternTooSlow,
    #[error("ERR invalid cursor")]
    InvalidCursor,
    #[error("ERR Invalid command specified")]
    GetkeysUnknown,
    #[error("ERR The command has no key arguments")]
    GetkeysWithoutKeys,
    #[error("ERR Invalid number of arguments specified for command")]
    GetkeysArity,
    #[error("ERR Invalid arguments specified for command")]
    GetkeysInvalid,

    // What the data said.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    #[error("ERR no such key")]
    NoSuchKey,
    #[error("ERR increment or decrement would overflow")]
    IncrementOverflow,
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    #[error("ERR increment would produce NaN or Infinity")]
    IncrementNotFinite,
    #[error(
        "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching \
         between policies at runtime LRU and LFU data will take some time to adjust."
    )]
    NoLfuPolicy,
    #[error(
        "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between policies \
         at runtime LRU and LFU data will take some time to adjust."
    )]
    LfuPolicy,

    // Of one family.
    #[error(transparent)]
    Geo(#[from] GeoError),
    #[error(transparent)]
    Hash(#[from] HashError),
    #[error(transparent)]
    HyperLogLog(#[from] HyperLogLogError),
    #[error(transparent)]
    List(#[from] ListError),
    #[error(transparent)]
    Json(#[from] JsonError),
    #[error(transparent)]
    TopK(#[from] TopKError),
    #[error(transparent)]
    TDigest(#[from] TDigestError),
    #[error(transparent)]
    Bloom(#[from] BloomError),
    #[error(transparent)]
    Cuckoo(#[from] CuckooError),
    #[error(transparent)]
    CountMin(#[from] CountMinError),
    #[error(transparent)]
    VectorSet(#[from] super::VectorSetError),
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    TimeSeries(#[from] TimeSeriesError),
    #[error(transparent)]
    Label(#[from] LabelError),
    #[error(transparent)]
    Pubsub(#[from] PubsubError),
    #[error(transparent)]
    Set(#[from] SetError),
    #[error(transparent)]
    Sort(#[from] SortError),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    String(#[from] StringError),
    #[error(transparent)]
    Filter(#[from] FilterError),
    #[error(transparent)]
    Tracking(#[from] TrackingError),
    #[error(transparent)]
    Acl(#[from] AclError),
    #[error(transparent)]
    SortedSet(#[from] SortedSetError),
    #[error(transparent)]
    Dump(#[from] DumpError),
    #[error(transparent)]
    Function(#[from] FunctionError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    #[error(transparent)]
    Eval(#[from] EvalError),

    // Where a request belongs.
    #[error("MOVED {key_slot} {host}:{port}")]
    Moved { key_slot: u16, host: String, port: u16 },
    #[error("CROSSSLOT Keys in request don't hash to the same slot")]
    CrossSlot,
    /// Our own advice, behind the error of a request that would work with a single group.
    #[error("{0}; to allow this, use one group: kvorum cluster set-groups 1")]
    SeveralGroups(Box<WireError>),
    /// The same with `--spread`, where the number of groups makes no difference.
    #[error("{0}; the setting spread rules this out")]
    WithSpread(Box<WireError>),
    /// With `--spread`. The text names two keys and the prefixes.
    #[error("CROSSSLOT Keys in request don't hash to the same slot: {0}")]
    KeysApart(Box<str>),
    #[error("CLUSTERDOWN The cluster is down")]
    ClusterDown,
    /// Clients may take this node for a member of another cluster. The text says what to do.
    #[error("CLUSTERDOWN {0}")]
    Stranger(Box<str>),
    #[error("ERR This instance has cluster support disabled")]
    ClusterDisabled,
    #[error("CLUSTERDOWN Hash slot not served")]
    SlotNotServed,
    #[error("ERR Invalid slot")]
    InvalidSlot,
    #[error("ERR Invalid slot or number of keys")]
    InvalidSlotOrCount,
    #[error("ERR Unknown node {0}")]
    UnknownNode(String),
    #[error("ERR Invalid or out of range slot")]
    SlotOutOfRange,
    #[error("ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP")]
    SetslotAction,
    #[error("ERR I'm not the owner of hash slot {0}")]
    NotTheOwner(KeySlot),
    #[error("ERR I don't know about node {0}")]
    NodeNotKnown(String),
    #[error("ERR Slot {0} is already busy")]
    SlotBusy(KeySlot),
    #[error("ERR start slot number {0} is greater than end slot number {1}")]
    RangeReversed(KeySlot, KeySlot),
    #[error("ERR DB must be empty to perform CLUSTER FLUSHSLOTS.")]
    FlushslotsWithKeys,
    /// Our own: Redis knows slots that nobody serves.
    #[error("ERR each slot has an owner at all times: CLUSTER SETSLOT <slot> NODE <node-id> gives it to another node")]
    SlotsStayOwned,
    /// Our own: slots belong to groups.
    #[error(
        "ERR node {0} leads no group now, so it cannot be given slots: see kvorum cluster status; if it has a replica, CLUSTER FAILOVER sent to it makes it lead, and a new node gets one unless rebalancing is paused"
    )]
    LeadsNothing(NodeId),
    /// Valkey's, in the words that its tests look for; the next eight as well.
    #[error("ERR No slot ranges specified")]
    NoSlotRanges,
    #[error("ERR Start slot number {0} is greater than end slot number {1}")]
    SlotRangeReversed(KeySlot, KeySlot),
    #[error("ERR Slot range {}-{} overlaps with previous range {}-{}", range.0, range.1, before.0, before.1)]
    SlotRangesOverlap { range: (KeySlot, KeySlot), before: (KeySlot, KeySlot) },
    #[error("ERR Invalid node name: {0}")]
    InvalidNodeName(String),
    #[error("ERR Unknown node name: {0}")]
    UnknownNodeName(NodeId),
    #[error("ERR Target node can not be this node")]
    TargetIsMyself,
    #[error("ERR Slots are not served by this node.")]
    SlotsNotServed,
    #[error("ERR I am already migrating slot {0}.")]
    AlreadyMigrating(KeySlot),
    #[error("ERR No migrations ongoing.")]
    NoMigrations,
    /// Redis's, like the next.
    #[error("ERR slots belong to different source nodes")]
    SeveralSources,
    #[error("ERR unknown argument")]
    UnknownArgument,
    /// Our own: keys do not leave their slot.
    #[error(
        "ERR MIGRATE is not needed: a slot moves as a whole, with its keys, by CLUSTER SETSLOT <slot> NODE <node-id> or kvorum cluster move-slots"
    )]
    MigrateNotNeeded,
    #[error("ERR Invalid TCP base port specified: {0}")]
    InvalidBasePort(String),
    #[error("ERR Invalid TCP bus port specified: {0}")]
    InvalidBusPort(String),
    #[error("ERR Invalid node address specified: {0}")]
    InvalidNodeAddress(String),
    #[error("ERR I tried hard but I can't forget myself...")]
    ForgetMyself,
    #[error("ERR Can't replicate myself")]
    ReplicateMyself,
    #[error("ERR No node is another's replica here: this one is a member, and gets replicas and slots by itself")]
    ReplicaOfOther,
    #[error("ERR Invalid config epoch specified: {0}")]
    InvalidConfigEpoch(i64),
    #[error("ERR The user can assign a config epoch only when the node does not know any other node.")]
    ConfigEpochWithOthers,
    #[error("ERR Node config epoch is already non-zero")]
    ConfigEpochSet,
    #[error("ERR CLUSTER RESET can't be called with master nodes containing keys")]
    ResetWithKeys,
    /// Our own: in Redis the others would still know the node.
    #[error(
        "ERR CLUSTER RESET can't be called with members of a cluster: send CLUSTER FORGET to another node, then this one leaves"
    )]
    ResetMember,
    /// Our own, as is the next: CLUSTER RESET waited for this node to leave.
    #[error("ERR this node is to stay after all: its removal was cancelled")]
    RemovalCancelled,
    #[error("ERR this node has not left yet and goes on leaving: see kvorum cluster status")]
    StillLeaving,
    /// Our own: a command over all keys of the groups led here lost one of them on the way.
    #[error("ERR the groups led by this node changed meanwhile, start again")]
    LeadershipMoved,
    /// Our own: the client's slot map may lack a master. Cluster clients reload their map after this code.
    #[error("CLUSTERDOWN the cluster has a new master, so reload the slot map and send this command to all masters")]
    NewMaster,
    /// Begins with Redis's words, which clients and tools know from a replica.
    #[error(
        "READONLY You can't write against a read only replica. This node leads no group; send the command to one \
         that CLUSTER SLOTS shows as a master"
    )]
    FlushWithoutSlots,
    /// Our own: a write over several groups has happened in some of them. `reason` is the error of another one.
    #[error("ERR '{command}' was applied to only some of its keys; the others were refused: {reason}")]
    PartlyDone { command: &'static str, reason: Box<WireError> },
    /// The error reply of a group's leader, which may be another node.
    #[error("{0}")]
    Relayed(String),
    /// Our own.
    #[error("ERR a group's leader and this node do not understand each other; run the same release on all nodes")]
    Misunderstood,
    /// Our own: some node still runs a release that could not apply the command's op.
    #[error(
        "ERR this command needs feature level {needed}, but the cluster is at level {current}: upgrade every node, and \
         the level rises by itself"
    )]
    FeatureLevel { needed: u16, current: u16 },
    #[error("TRYAGAIN Multiple keys request during rehashing of slot")]
    TryAgain,
    #[error("LOADING Redis is loading the dataset in memory")]
    Loading,
    /// The error that Redis gives when its log cannot be written. Clients pass it to their caller and do not retry.
    #[error("MISCONF Errors writing to the AOF file: No space left on device")]
    DiskFull,
    #[error(
        "MISCONF Errors writing to the AOF file: a file in the data directory is lost; see `kvorum cluster status`"
    )]
    LostFile,
    #[error("NOREPLICAS Not enough good replicas to write.")]
    TooFewReplicas,
    #[error("ERR with storage memory, a restart loads no keys; run SAVE and SHUTDOWN, and later `kvorum import`")]
    SaveWithoutDisk,
    #[error("OOM command not allowed when used memory > 'maxmemory'.")]
    OutOfMemory,
    #[error("OOM command not allowed when it may need more memory than a node has left.")]
    NoMemoryLeft,

    // Connections.
    #[error("NOAUTH Authentication required.")]
    NoAuth,
    #[error(
        "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"
    )]
    NoAuthHello,
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    WrongPass,
    #[error(
        "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
         configuration is correct?"
    )]
    AuthWithoutPassword,
    #[error("NOPROTO unsupported protocol version")]
    NoProto,
    #[error("ERR Protocol version is not an integer or out of range")]
    ProtoNotAnInteger,
    #[error("ERR Syntax error in HELLO option '{0}'")]
    HelloOption(String),
    #[error("ERR Client names cannot contain spaces, newlines or special characters.")]
    ClientName,
    #[error("ERR a client's name or attribute may have at most {0} bytes")]
    ClientTextTooLong(usize),
    #[error("ERR No such client")]
    NoSuchClient,
    #[error("ERR Invalid client ID")]
    InvalidClientId,
    #[error("ERR client-id should be greater than 0")]
    ClientIdNotPositive,
    #[error("ERR Unknown client type '{0}'")]
    UnknownClientType(String),
    #[error("ERR No such user '{0}'")]
    NoSuchUser(String),
    #[error("ERR timeout is not an integer or out of range")]
    TimeoutNotAnInteger,
    #[error("ERR timeout is not a float or out of range")]
    TimeoutNotAFloat,
    #[error("ERR timeout is negative")]
    TimeoutNegative,
    #[error("ERR timeout is out of range")]
    TimeoutOutOfRange,
    #[error("ERR {0} cannot contain spaces, newlines or special characters.")]
    ClientAttribute(String),
    #[error("ERR Unrecognized option '{0}'")]
    UnrecognizedOption(String),
    #[error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")]
    UnblockReason,
    #[error("ERR CLIENT PAUSE mode must be WRITE or ALL")]
    PauseMode,
    #[error("UNBLOCKED client unblocked via CLIENT UNBLOCK")]
    Unblocked,
    #[error("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")]
    WaitAofWithoutLog,
    #[error("ERR max number of clients + cluster connections reached")]
    MaxClients,

    // The node itself.
    #[error("ERR count should be greater than or equal to -1")]
    SlowlogCount,
    #[error("ERR No samples available for event '{0}'")]
    NoLatencySamples(String),
    #[error("ERR The server is running without a config file")]
    NoConfigFile,
    #[error("ERR Rewriting config file: {0}")]
    ConfigRewrite(String),
    /// Our own: Redis keeps any bytes.
    #[error("ERR CONFIG SET failed (possibly related to argument '{0}') - argument must be UTF-8")]
    ConfigNotText(String),
    #[error("ERR No shutdown in progress.")]
    NoShutdown,
    /// Our own: leadership is being handed over already.
    #[error("ERR The shutdown in progress cannot be aborted.")]
    ShutdownUnderWay,
    #[error("ERR maxage is not an integer or out of range")]
    MaxageNotAnInteger,
    #[error("ERR maxage should be greater than 0")]
    MaxageNotPositive,
    #[error("READONLY You can't write against a read only replica.")]
    Following,
    #[error("ERR Invalid master port")]
    SourcePort,
    /// Our own.
    #[error("ERR the host must be 1 to 255 visible ASCII characters, and the user and password at most 16 KiB")]
    SourceLogin,
    /// Our own.
    #[error("ERR a Sentinel cannot manage this cluster; run SENTINEL RESET on it")]
    FromSentinel,
    /// Our own.
    #[error("ERR FAILOVER is not supported; send CLUSTER FAILOVER to the node that should lead")]
    UseClusterFailover,
    /// Our own.
    #[error("ERR Kvorum cannot load or unload modules; those that MODULE LIST names are built in")]
    NoModules,
}

/// Redis cuts a name it echoes back, and stops echoing arguments, at this many bytes.
const ECHO_BYTES_MAX: usize = 128;

impl WireError {
    /// Whether it is CROSSSLOT, with or without advice.
    pub fn is_cross_slot(&self) -> bool {
        matches!(self, Self::SeveralGroups(error) | Self::WithSpread(error) if error.is_cross_slot())
            || matches!(self, Self::CrossSlot | Self::KeysApart(_))
    }

    /// For a request whose name is in no row.
    pub fn unknown_command(args: &Args<'_>) -> Self {
        let mut echoed = String::new();
        for arg in args.iter().skip(1) {
            // A character is a byte here.
            let available = ECHO_BYTES_MAX.saturating_sub(echoed.chars().count());
            if available == 0 {
                break;
            }
            echoed.push_str(&format!("'{}' ", printable(arg, available)));
        }
        Self::UnknownCommand { name: printable(&args[0], ECHO_BYTES_MAX), args: echoed }
    }

    /// For a request whose container (lower case) has no such subcommand.
    pub fn unknown_subcommand(container: &str, subcommand: &[u8]) -> Self {
        Self::UnknownSubcommand {
            name: printable(subcommand, ECHO_BYTES_MAX),
            container: container.to_ascii_uppercase(),
        }
    }

    /// For a subcommand that its container looks at itself, when it or the number of its arguments is wrong.
    pub fn subcommand_or_arity(container: &'static str, subcommand: &[u8]) -> Self {
        Self::UnknownSubcommandOrArity { name: printable(subcommand, ECHO_BYTES_MAX), container }
    }

    pub fn unsupported_option(option: &[u8]) -> Self {
        Self::UnsupportedOption(printable(option, usize::MAX))
    }

    /// What a client sent, as an error repeats it.
    pub fn echo(bytes: &[u8]) -> String {
        printable(bytes, ECHO_BYTES_MAX)
    }

    /// Appends the error to `reply`.
    pub fn reply(&self, reply: &mut Reply) {
        if !reply.is_discarded() {
            reply.error(&self.to_string());
        }
    }
}

/// At most `length_max` bytes of `bytes`, up to the first NUL as C's `%s` has it, line ends as spaces: an error is
/// one line.
fn printable(bytes: &[u8], length_max: usize) -> String {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len()).min(length_max);
    let letters = bytes[..end].iter().map(|byte| if matches!(byte, b'\r' | b'\n') { ' ' } else { byte_char(*byte) });
    letters.collect()
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    fn unknown(words: &[&[u8]]) -> String {
        unknown_error(words).to_string()
    }

    fn unknown_error(words: &[&[u8]]) -> WireError {
        let words = OwnedArgs::from_words(words);
        WireError::unknown_command(&words.args())
    }

    #[test]
    fn an_unknown_command_is_echoed_with_its_arguments() {
        assert_eq!(unknown(&[b"FOO"]), "ERR unknown command 'FOO', with args beginning with: ");
        assert_eq!(unknown(&[b"foo", b"a", b"b c"]), "ERR unknown command 'foo', with args beginning with: 'a' 'b c' ");
    }

    #[test]
    fn an_echo_is_one_line_and_bounded() {
        assert_eq!(unknown(&[b"a\r\nb"]), "ERR unknown command 'a  b', with args beginning with: ");
        let long = vec![b'x'; 1000];
        let text = unknown(&[&long, &long, &long]);
        let x = "x".repeat(128);
        assert_eq!(text, format!("ERR unknown command '{x}', with args beginning with: '{x}' "));
    }

    #[test]
    fn an_echo_has_the_bytes_that_were_sent() {
        let written = |error: WireError| {
            let mut reply = Reply::default();
            error.reply(&mut reply);
            reply.take().to_vec()
        };
        let expected = b"-ERR unknown command 'foo', with args beginning with: '\xff\xfe' '\xc3\xa4' \r\n";
        assert_eq!(written(unknown_error(&[b"foo", b"\xff\xfe", "ä".as_bytes()])), expected);
        // Bytes are counted, as in Redis.
        let long = written(unknown_error(&[&[0xff; 200], &[0xfe; 100], &[0xfd; 100], b"x"]));
        assert_eq!([0xff, 0xfe, 0xfd].map(|byte| long.iter().filter(|other| **other == byte).count()), [128, 100, 25]);
        let subcommand = written(WireError::unknown_subcommand("config", b"\xff"));
        assert_eq!(subcommand, b"-ERR unknown subcommand '\xff'. Try CONFIG HELP.\r\n");
    }

    #[test]
    fn moved_has_exactly_three_words() {
        let moved = WireError::Moved { key_slot: 12182, host: "10.0.0.1".into(), port: 7001 };
        assert_eq!(moved.to_string(), "MOVED 12182 10.0.0.1:7001");
    }
}
