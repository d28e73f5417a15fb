//! What `COMMAND` tells clients about a command beside its keys: flags, ACL categories and tips.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flag {
    Write,
    Readonly,
    DenyOom,
    Admin,
    Pubsub,
    Noscript,
    Blocking,
    Loading,
    Stale,
    SkipMonitor,
    Asking,
    Fast,
    NoAuth,
    NoAsyncLoading,
    NoMulti,
    AllowBusy,
    /// `Row::keys` does not find all keys; the key specifications do.
    MovableKeys,
    /// The command has key specifications, but a request may name no key.
    NoMandatoryKeys,
    SkipSlowlog,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Category {
    Keyspace,
    Read,
    Write,
    String,
    Fast,
    Slow,
    Blocking,
    Dangerous,
    Admin,
    Connection,
    Scripting,
    Bitmap,
    Set,
    SortedSet,
    List,
    Hash,
    HyperLogLog,
    Geo,
    Pubsub,
    Stream,
    Transaction,
    Json,
    Bloom,
    Search,
    Cuckoo,
    CountMin,
    TopK,
    TDigest,
    TimeSeries,
}

/// Advice to cluster clients and proxies: <https://redis.io/docs/latest/develop/reference/command-tips/>.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tip {
    /// Equal requests on equal data may get different replies.
    Varies,
    /// The order of the reply's elements may differ.
    Unordered,
    ToAllNodes,
    ToAllLeaders,
    /// The client splits the request by key slot.
    Split,
    /// The client needs code of its own to route the request.
    SpecialRoute,
    /// The merged reply is a success if all replies are.
    AllOk,
    /// The merged reply is a success if any reply is.
    OneOk,
    /// An element of the merged reply is 1 if it is 1 in all replies.
    And,
    Sum,
    Min,
    /// The client needs code of its own to merge the replies.
    SpecialMerge,
}

impl Flag {
    /// As `COMMAND` prints it.
    pub fn text(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Readonly => "readonly",
            Self::DenyOom => "denyoom",
            Self::Admin => "admin",
            Self::Pubsub => "pubsub",
            Self::Noscript => "noscript",
            Self::Blocking => "blocking",
            Self::Loading => "loading",
            Self::Stale => "stale",
            Self::SkipSlowlog => "skip_slowlog",
            Self::SkipMonitor => "skip_monitor",
            Self::Asking => "asking",
            Self::Fast => "fast",
            Self::NoAuth => "no_auth",
            Self::NoAsyncLoading => "no_async_loading",
            Self::NoMulti => "no_multi",
            Self::AllowBusy => "allow_busy",
            Self::MovableKeys => "movablekeys",
            Self::NoMandatoryKeys => "no_mandatory_keys",
        }
    }
}

impl Category {
    /// All categories, in the order in which `COMMAND` prints them.
    pub const ALL: &[Self] = &[
        Self::Keyspace,
        Self::Read,
        Self::Write,
        Self::Set,
        Self::SortedSet,
        Self::List,
        Self::Hash,
        Self::String,
        Self::Bitmap,
        Self::HyperLogLog,
        Self::Geo,
        Self::Stream,
        Self::Pubsub,
        Self::Admin,
        Self::Fast,
        Self::Slow,
        Self::Blocking,
        Self::Dangerous,
        Self::Connection,
        Self::Transaction,
        Self::Scripting,
        Self::Json,
        Self::Bloom,
        Self::Search,
        Self::Cuckoo,
        Self::CountMin,
        Self::TopK,
        Self::TDigest,
        Self::TimeSeries,
    ];

    /// As `COMMAND` prints it, with the `@`.
    pub fn text(self) -> &'static str {
        match self {
            Self::Keyspace => "@keyspace",
            Self::Read => "@read",
            Self::Write => "@write",
            Self::String => "@string",
            Self::Fast => "@fast",
            Self::Slow => "@slow",
            Self::Blocking => "@blocking",
            Self::Dangerous => "@dangerous",
            Self::Admin => "@admin",
            Self::Connection => "@connection",
            Self::Transaction => "@transaction",
            Self::Scripting => "@scripting",
            Self::Bitmap => "@bitmap",
            Self::Set => "@set",
            Self::SortedSet => "@sortedset",
            Self::List => "@list",
            Self::Hash => "@hash",
            Self::HyperLogLog => "@hyperloglog",
            Self::Geo => "@geo",
            Self::Pubsub => "@pubsub",
            Self::Stream => "@stream",
            Self::Json => "@json",
            Self::Bloom => "@bloom",
            Self::Search => "@search",
            Self::Cuckoo => "@cuckoo",
            Self::CountMin => "@cms",
            Self::TopK => "@topk",
            Self::TDigest => "@tdigest",
            Self::TimeSeries => "@timeseries",
        }
    }
}

impl Tip {
    /// As `COMMAND` prints it.
    pub fn text(self) -> &'static str {
        match self {
            Self::Varies => "nondeterministic_output",
            Self::Unordered => "nondeterministic_output_order",
            Self::ToAllNodes => "request_policy:all_nodes",
            Self::ToAllLeaders => "request_policy:all_shards",
            Self::Split => "request_policy:multi_shard",
            Self::SpecialRoute => "request_policy:special",
            Self::AllOk => "response_policy:all_succeeded",
            Self::OneOk => "response_policy:one_succeeded",
            Self::And => "response_policy:agg_logical_and",
            Self::Sum => "response_policy:agg_sum",
            Self::Min => "response_policy:agg_min",
            Self::SpecialMerge => "response_policy:special",
        }
    }
}
