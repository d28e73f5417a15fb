//! Why a link makes no progress, and why an operator's order is refused.

use kvorum_group::SupplyError;
use kvorum_runtime::feature::FLOOR_LEVEL;

use crate::plane::{Delay, Failure, SourceRefusal};

/// Why an attempt of the standby's link has failed. After any of these errors, the link retries from the state that its
/// group has logged.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("cannot reach {address}: {reason}")]
    Unreachable { address: String, reason: String },
    #[error("{address} refuses the login, or does not allow its user `+standby ~*`: {message}")]
    Login { address: String, message: String },
    #[error("{0} is not a node of Kvorum 0.{FLOOR_LEVEL} or later")]
    NotKvorum(String),
    #[error("{address} answered: {message}")]
    Refused { address: String, message: String },
    #[error("the source's answer is damaged")]
    Damaged,
    #[error("the source writes at feature level {0}; upgrade the standby")]
    Level(u16),
    #[error("the source is below feature level {FLOOR_LEVEL}; upgrade the source")]
    OldSource,
    #[error(transparent)]
    Supply(#[from] SupplyError),
    #[error(transparent)]
    Delayed(#[from] Delay),
    #[error("cannot store the source's copy: {0}")]
    Spool(std::io::Error),
    #[error("{0}")]
    Halted(String),
    #[error("the meta group has not confirmed a change: {0}")]
    Meta(#[from] Failure),
    /// The last batch may or may not be logged.
    #[error("the leadership or the cluster's role has changed")]
    Ended,
}

#[derive(Debug, thiserror::Error)]
pub enum OrderError {
    #[error("the address must be redis://[[USER]:PASSWORD@]HOST[:PORT][,HOST[:PORT]...], or rediss:// for TLS")]
    Url,
    #[error("this cluster is not a standby")]
    NoStandby,
    #[error("this cluster is sealed while its standby is promoted; finish or cancel that at the standby")]
    Sealed,
    #[error("this cluster is superseded by its standby; `kvorum cluster follow --discard` makes it a standby")]
    Superseded,
    #[error("a promotion is under way; wait for it, or run `kvorum cluster promote --cancel`")]
    Promoting,
    #[error("the standby has not caught up with its source ({0}); if the source is lost, use --force")]
    Behind(String),
    #[error("the standby is copying its source, and would lack keys ({0}); wait, or use --force --accept-missing")]
    Copying(String),
    #[error("slots {0} are missing, because their copy is unfinished; --force --accept-missing promotes without them")]
    Missing(String),
    #[error("the old source cannot reach this cluster ({0})")]
    WayBack(String),
    #[error("a group of this cluster has no leader that answers")]
    Unsettled,
    #[error("the source could not log in to this cluster afterwards; give --url with a login that is valid here")]
    NoWayBack,
    #[error("only a cluster that was founded as a standby of that cluster, or was its source, can follow it")]
    Unrelated,
    #[error("this cluster has keys, which a copy would delete")]
    NotEmpty,
    #[error("that address leads to this cluster itself")]
    Itself,
    #[error("this cluster is in era {own}, and must not follow a cluster in the earlier era {theirs}")]
    LowerEra { own: u64, theirs: u64 },
    #[error("the source has one group, so its standby needs one group too: found it with --groups 1")]
    SeveralGroups,
    #[error(
        "the source needs a login, but this cluster would serve its keys without one; set --requirepass on every node"
    )]
    Unguarded,
    #[error("this cluster follows a Redis; finish that migration first")]
    Migrating,
    #[error(transparent)]
    Source(#[from] LinkError),
    #[error("the meta group has not confirmed the change, so it may or may not happen; try again ({0})")]
    Unknown(#[from] Failure),
}

impl LinkError {
    /// Whether the other cluster has answered with this refusal, which it sends as text.
    pub(super) fn is_refusal(&self, refusal: &SourceRefusal) -> bool {
        matches!(self, Self::Refused { message, .. } if *message == refusal.to_string())
    }
}
