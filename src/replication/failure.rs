//! The error of an operation on the cluster. Its kind says what has become of the operation.

/// Each variant holds the reason, in words for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// The operation was not carried out, and would be refused again.
    #[error("{0}")]
    Refused(String),
    /// The operation was not carried out, but may succeed later.
    #[error("{0}")]
    Later(String),
    /// The operation may or may not take effect.
    #[error("{0}")]
    Unknown(String),
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        let (Failure::Refused(reason) | Failure::Later(reason) | Failure::Unknown(reason)) = failure;
        reason
    }
}
