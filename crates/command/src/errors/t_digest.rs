//! The error replies of the t-digest commands.

use kvorum_keyspace::types::t_digest::COMPRESSION_MAX;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TDigestError {
    #[error("ERR T-Digest: key does not exist")]
    NotFound,
    #[error("ERR T-Digest: key already exists")]
    Exists,
    #[error("ERR T-Digest: wrong keyword")]
    Keyword,
    #[error("ERR T-Digest: error parsing {0}")]
    NotANumber(&'static str),
    #[error("ERR T-Digest: {0} needs to be a positive integer")]
    NotPositive(&'static str),
    /// Redis's text, with our reason behind it.
    #[error("ERR T-Digest: allocation failed: the compression may be at most {COMPRESSION_MAX}")]
    TooLarge,
    #[error("ERR T-Digest: val parameter needs to be a finite number")]
    Infinite,
    #[error("ERR T-Digest: overflow detected")]
    Overflow,
    #[error("ERR T-Digest: rank needs to be non negative")]
    NegativeRank,
    #[error("ERR T-Digest: {0} should be in [0,1]")]
    NotAFraction(&'static str),
    #[error("ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile")]
    CutsReversed,
    /// Our own.
    #[error("ERR T-Digest: too much work for one merge; name fewer keys at a time")]
    TooManySources,
}
