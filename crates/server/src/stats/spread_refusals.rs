//! The requests that a node has refused because of `--spread`. Some libraries swallow that error, and then store
//! nothing, so the operator needs another way to see it.

use kvorum_command::acl::{DatabaseSet, Permissions};
use kvorum_command::{TransactionError, WireError};
use kvorum_runtime::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::stats::counters::Stats;

/// Since the node has started.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SpreadRefusals {
    pub count: u64,
    pub last: Option<SpreadRefusal>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SpreadRefusal {
    pub time_ms: i64,
    /// As the client got it, with the keys escaped and shortened.
    pub error: String,
}

impl Stats {
    /// Records an error that a client or a script is about to get, if the setting is its cause. It goes by the error's
    /// type, since a script can make up any text.
    #[cold]
    pub(crate) fn note_spread_refusal(&self, error: &WireError) {
        let cause = if let WireError::Transaction(TransactionError::AbortedBy(cause)) = error { cause } else { error };
        if matches!(cause, WireError::KeysApart(_) | WireError::WithSpread(_)) {
            self.node.spread_refusals.increment(1);
            let last = SpreadRefusal { time_ms: Timestamp::wall_now().as_ms(), error: cause.to_string() };
            let mut refusals = self.spread_refusals.lock();
            *refusals = SpreadRefusals { count: refusals.count + 1, last: Some(last) };
        }
    }

    /// § The error names keys, which may be anybody's, so only a user that may read every key is told of it.
    pub(crate) fn spread_refusals_for(&self, reader: &Permissions) -> SpreadRefusals {
        let SpreadRefusals { count, last } = self.spread_refusals.lock().clone();
        SpreadRefusals { count, last: last.filter(|_| reader.reads_prefix(DatabaseSet::ALL, b"")) }
    }
}
