//! The error replies of the stream commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    // Ids.
    #[error("ERR Invalid stream ID specified as stream command argument")]
    InvalidId,
    #[error("ERR invalid {0} ID for the interval")]
    InvalidBound(&'static str),
    #[error("ERR The ID specified in XADD must be greater than 0-0")]
    IdZero,
    #[error("ERR The ID specified in XADD is equal or smaller than the target stream top item")]
    IdNotAboveLast,
    #[error("ERR The stream has exhausted the last possible ID, unable to add more items")]
    IdsExhausted,

    // Trimming.
    #[error("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")]
    TwoThresholds,
    #[error("ERR The {0} argument must be >= 0.")]
    Negative(&'static str),
    #[error("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")]
    LimitWithoutThreshold,
    #[error("ERR syntax error, XTRIM must be called with a trimming strategy")]
    NoThreshold,
    #[error("ERR syntax error, LIMIT cannot be used without the special ~ option")]
    LimitWhenExact,

    // XSETID.
    #[error("ERR entries_added must be positive")]
    EntriesAddedNegative,
    #[error("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")]
    BelowGivenMaxDeleted,
    #[error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")]
    BelowMaxDeleted,
    #[error("ERR The ID specified in XSETID is smaller than the target stream top item")]
    BelowTop,
    #[error("ERR The entries_added specified in XSETID is smaller than the target stream length")]
    EntriesAddedBelowLength,

    // XREAD and XREADGROUP.
    #[error("ERR Unbalanced '{command}' list of streams: for each stream key an ID or '{symbol}' must be specified.")]
    Unbalanced { command: &'static str, symbol: char },
    #[error("ERR The {0} option is only supported by XREADGROUP. You called XREAD instead.")]
    OnlyInReadGroup(&'static str),
    #[error("ERR Missing GROUP option for XREADGROUP")]
    MissingGroup,
    #[error(
        "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
         specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty result set."
    )]
    MeaninglessInGroup(char),
    #[error("ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.")]
    UndeliveredWithoutGroup,

    // Groups.
    #[error("NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option")]
    NoGroupToRead { key: String, group: String },
    #[error("NOGROUP No such key '{key}' or consumer group '{group}'")]
    NoKeyOrGroup { key: String, group: String },
    #[error("NOGROUP No such consumer group '{group}' for key name '{key}'")]
    NoGroup { key: String, group: String },
    #[error("BUSYGROUP Consumer Group name already exists")]
    GroupExists,
    #[error(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM \
         option to create an empty stream automatically."
    )]
    GroupWithoutKey,
    #[error("ERR value for ENTRIESREAD must be positive or -1")]
    EntriesRead,

    // Claims.
    #[error("ERR Invalid {what} argument for {command}")]
    ClaimArgument { what: &'static str, command: &'static str },
    #[error("ERR Unrecognized XCLAIM option '{0}'")]
    ClaimOption(String),
    #[error("ERR COUNT must be > 0")]
    ClaimCount,
    #[error("ERR min-idle-time is not an integer or out of range")]
    IdleTimeNotAnInteger,
    #[error("ERR min-idle-time must be a positive integer")]
    IdleTimeNegative,

    // XDELEX and XACKDEL.
    #[error("ERR Number of IDs must be a positive integer")]
    IdCountNotPositive,
    #[error("ERR The `numids` parameter must match the number of arguments")]
    TooFewIds,
    #[error("ERR IDS option is required")]
    NoIds,

    // XNACK.
    #[error("ERR mode must be SILENT, FAIL, or FATAL")]
    NackMode,
    #[error("ERR Unrecognized XNACK option '{0}'")]
    NackOption(String),
    #[error("ERR numids must be a positive integer")]
    NackIdCountNotPositive,
    #[error("ERR number of IDs doesn't match numids")]
    NackTooFewIds,
    #[error("ERR syntax error, expected IDS keyword")]
    NackNoIds,
    #[error("ERR Invalid RETRYCOUNT value, must be >= 0")]
    RetryCountNegative,

    // Idempotent producers.
    #[error("ERR syntax error, IDMP/IDMPAUTO specified multiple times")]
    ProducerRepeated,
    #[error("ERR syntax error, {option} requires a non-empty {what} ID")]
    OptionNeedsName { option: &'static str, what: &'static str },
    #[error("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")]
    ProducerWithExplicitId,
    #[error("ERR {0} ID must be non-empty")]
    EmptyName(&'static str),
    /// Our own.
    #[error("ERR a producer ID or an idempotent ID can have at most {0} bytes")]
    NameTooLong(usize),
    #[error("ERR No such message in stream")]
    NoSuchEntry,
    #[error("ERR IID already exists for this producer with a different stream ID")]
    ReceiptForOtherEntry,
    #[error("ERR At least one parameter must be specified")]
    NoSetting,
    #[error("ERR {0} specified multiple times")]
    SettingRepeated(&'static str),
    #[error("ERR {name} must be between 1 and {max} {unit}")]
    SettingOutOfRange { name: &'static str, max: u64, unit: &'static str },
}
