//! The error replies of conditional writes, INCREX and CL.THROTTLE.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StringError {
    #[error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")]
    UnknownCondition,
    #[error("ERR Key should be of string type if conditions are specified")]
    ConditionOnCollection,
    #[error("ERR must be exactly 16 hexadecimal characters")]
    DigestLength,

    // INCREX.
    #[error("ERR {0} is not an integer or out of range")]
    NotAnInteger(&'static str),
    #[error("ERR {0} is not a valid float")]
    NotAFloat(&'static str),
    #[error("ERR {0} cannot be Infinity")]
    Infinite(&'static str),
    #[error("ERR LBOUND can't be greater than UBOUND")]
    BoundsReversed,
    #[error("ERR ENX flag requires an expiration")]
    EnxWithoutExpiry,
    #[error("ERR applied increment would overflow")]
    ChangeOverflows,
    #[error("ERR applied increment would be Infinity")]
    ChangeInfinite,

    // CL.THROTTLE, as Dragonfly has it.
    #[error("ERR zero rates are not supported")]
    ZeroRate,
}
