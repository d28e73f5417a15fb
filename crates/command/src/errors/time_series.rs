//! The error replies of the time series commands. As in Redis, a few have no error code.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimeSeriesError {
    #[error("ERR TSDB: the key does not exist")]
    NotFound,
    #[error("ERR TSDB: key already exists")]
    Exists,
    #[error("ERR TSDB: the key is not a TSDB key")]
    NotASeries,
    #[error("ERR WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    #[error("ERR TSDB: Couldn't parse {0}")]
    Unparsable(&'static str),
    #[error("TSDB: Couldn't parse RETENTION")]
    NegativeRetention,
    #[error("ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]")]
    ChunkSize,
    #[error("ERR TSDB: unknown {0} parameter")]
    UnknownParameter(&'static str),
    #[error("ERR TSDB: Unknown DUPLICATE_POLICY")]
    UnknownPolicy,
    #[error("ERR TSDB: IGNORE arguments cannot be negative")]
    NegativeIgnore,
    #[error("ERR TSDB: invalid {0}")]
    Invalid(&'static str),
    #[error("ERR TSDB: invalid timestamp, must be a nonnegative integer")]
    NegativeTime,
    #[error("ERR TSDB: Timestamp is older than retention")]
    PastRetention,
    #[error(
        "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode, or either \
         current or new value is NaN and DUPLICATE_POLICY is MAX/MIN/SUM"
    )]
    Duplicate,
    #[error("TSDB: timestamp must be equal to or higher than the maximum existing timestamp")]
    IncrementInPast,
    #[error("ERR TSDB: cannot increment/decrement NaN value")]
    IncrementOfNan,
    #[error(
        "ERR TSDB: When a series has compactions, deleting samples or compaction buckets beyond the series retention \
         period is not possible"
    )]
    DeletionPastRetention,
    #[error("ERR TSDB: wrong {0}")]
    Wrong(&'static str),
    #[error("ERR TSDB: COUNT argument is missing")]
    NoCount,
    #[error("ERR TSDB: Invalid COUNT value")]
    Count,
    #[error("ERR TSDB: {0} one or more arguments are missing")]
    MissingArguments(&'static str),
    #[error("ERR TSDB: Unknown aggregation type")]
    UnknownAggregator,
    #[error("ERR TSDB: Empty aggregation type in list")]
    EmptyAggregator,
    #[error("ERR TSDB: Too many aggregation types")]
    TooManyAggregators,
    #[error("ERR TSDB: bucketDuration must be greater than zero")]
    BucketDuration,
    #[error("ERR TSDB: {flag} flag should be the {places} flag after AGGREGATION flag")]
    Misplaced { flag: &'static str, places: &'static str },
    #[error("ERR TSDB: ALIGN parameter can only be used with AGGREGATION")]
    AlignWithoutAggregation,
    #[error("ERR TSDB: {0} alignment can only be used with explicit {0} timestamp")]
    AlignToOpenEnd(&'static str),
    #[error("ERR TSDB: CREATERULE requires exactly one aggregation type")]
    SeveralAggregators,
    #[error("ERR TSDB: the source key and destination key should be different")]
    RuleToItself,
    #[error("ERR TSDB: the {key} key already has a {link} rule")]
    Linked { key: &'static str, link: &'static str },
    #[error("ERR TSDB: compaction rule does not exist")]
    NoRule,
    /// Our own.
    #[error("CROSSSLOT TSDB: the keys of a compaction rule must hash to the same slot; give them one {{tag}}")]
    RuleAcrossSlots,
    /// Our own.
    #[error("ERR TSDB: too many late samples for the compaction rules in one command; send this one again")]
    TooManyLateSamples,
    /// Our own.
    #[error("ERR TSDB: more than {max} {what}")]
    Limit { what: &'static str, max: usize },
}
