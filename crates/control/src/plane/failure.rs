//! The error of an operation on the cluster.

/// The reason, in words for the operator. The operation may have taken effect all the same.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Failure(pub String);

impl From<Failure> for String {
    fn from(Failure(reason): Failure) -> Self {
        reason
    }
}
