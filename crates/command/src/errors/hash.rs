//! The error replies of the hash commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    #[error("ERR hash value is not an integer")]
    NotAnInteger,
    #[error("ERR hash value is not a float")]
    NotAFloat,
    #[error("ERR value is NaN or Infinity")]
    IncrementNotFinite,
    #[error("ERR NOVALUES option can only be used in HSCAN")]
    NoValuesOutsideHscan,

    // Commands with a list of fields.
    #[error("ERR invalid expire time, must be >= 0")]
    NegativeExpireTime,
    #[error("ERR Mandatory argument FIELDS is missing or not at the right position")]
    FieldsMissing,
    #[error("ERR Number of fields must be a positive integer")]
    FieldCountNotPositive,
    /// The same mistake in HEXPIRE and its kin.
    #[error("ERR Parameter `numFields` should be greater than 0")]
    ExpireFieldCountNotPositive,
    #[error("ERR The `numfields` parameter must match the number of arguments")]
    FieldCountMismatch,
    #[error("ERR FIELDS requires at least numfields and one field argument")]
    ExpireFieldsCutOff,
    #[error("ERR FIELDS keyword specified multiple times")]
    FieldsRepeated,
    #[error("ERR Multiple condition flags specified")]
    SeveralExpireConditions,
    #[error("ERR unknown argument: {0}")]
    UnknownArgument(String),
    #[error("ERR wrong number of arguments")]
    TooFewFields,
    #[error("ERR missing FIELDS argument")]
    NoFields,

    // HGETEX and HSETEX.
    #[error("ERR invalid number of fields")]
    InvalidFieldCount,
    #[error("ERR missing expire time")]
    NoExpireTime,
    #[error("ERR Only one of EX, PX, EXAT, PXAT or {0} arguments can be specified")]
    SeveralExpiries(&'static str),
    #[error("ERR Only one of FXX or FNX arguments can be specified")]
    SeveralConditions,
}
