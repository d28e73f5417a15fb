//! Why a server or a proxy was not admitted, and how that travels.
//!
//! § On the wire the reason is a text, and a final refusal is marked by a prefix. Only this file writes or
//! reads that prefix.

use std::fmt::Display;

const REFUSED: &str = "refused: ";

/// `Display` gives the form that is sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinFailure {
    /// The refusal is final: the operator has to change something.
    #[error("{REFUSED}{0}")]
    Refused(String),
    /// The node asks again.
    #[error("{0}")]
    Later(String),
}

impl JoinFailure {
    pub fn refused(reason: impl Display) -> Self {
        Self::Refused(reason.to_string())
    }

    pub(crate) fn later(reason: impl Display) -> Self {
        Self::Later(reason.to_string())
    }

    /// The inverse of `Display`.
    pub(crate) fn decode(text: String) -> Self {
        text.strip_prefix(REFUSED).map(Self::refused).unwrap_or(Self::Later(text))
    }

    /// The error reply at a client port.
    pub fn reply(&self) -> String {
        format!("ERR {self}")
    }

    /// What an error reply means. Any reply but a refusal is kept whole, because its code may matter to the operator.
    pub(crate) fn of_reply(reply: &str) -> Self {
        match reply.strip_prefix("ERR ").map(|text| Self::decode(text.to_owned())) {
            Some(refusal @ Self::Refused(_)) => refusal,
            Some(Self::Later(_)) | None => Self::later(reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_travels_as_the_releases_write_and_read_it() {
        let (refused, later) = (JoinFailure::refused("no"), JoinFailure::later("it was refused: wait"));
        assert_eq!([refused.reply(), later.reply()], ["ERR refused: no", "ERR it was refused: wait"]);
        assert_eq!(JoinFailure::of_reply(&refused.reply()), refused);
        for reply in [later.reply().as_str(), "LOADING refused: no"] {
            assert_eq!(JoinFailure::of_reply(reply), JoinFailure::later(reply));
        }
        for failure in [refused, later] {
            assert_eq!(JoinFailure::decode(failure.to_string()), failure);
        }
    }
}
