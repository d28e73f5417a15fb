//! The kinds of question that `Transport::ask` carries, each with its number on the wire and the feature level that
//! introduced it. Numbers are never reused. `replication/peers.rs` answers them, with the files beside it.

use crate::cluster::LATEST_LEVEL;

macro_rules! ask_kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal, level $level:literal;)*) => {
        $($(#[$doc])* pub const $name: u8 = $number;)*

        /// A kind that is not listed is sent to no older release.
        pub(super) fn level_of_ask(kind: u8) -> u16 {
            match kind {
                $($name => $level,)*
                _ => LATEST_LEVEL,
            }
        }
    };
}

ask_kinds! {
    /// The body is postcard of (group, replica): hand leadership of the group to the replica.
    ASK_TRANSFER = 1, level 1;
    /// The body is a meta op: propose it.
    ASK_PROPOSE = 2, level 1;
    /// The body is empty: what is known of the groups led there?
    ASK_LED_GROUPS = 3, level 1;
    /// A step of a move; see `move_calls.rs`.
    ASK_MOVE = 4, level 1;
    /// The body is empty: what does each slot led there cost?
    ASK_SLOT_LOADS = 5, level 1;
    /// The beginning of a page that is too long for its step; see `move_calls.rs`.
    ASK_MOVE_PART = 6, level 1;
    /// The body is postcard of a group that is led there: commit an entry in it.
    ASK_COMMIT = 7, level 1;
    /// The body is empty: how often is each slot asked for, as the scheduler there has seen it?
    ASK_SLOT_RATES = 8, level 1;
    /// The body is postcard of a join's meta op, encoded, and what the newcomer is: admit it.
    ASK_JOIN = 9, level 1;
    /// The body is postcard of (group, replica): that replica has lost acknowledged entries; see `rollback.rs`.
    ASK_ROLLED_BACK = 10, level 2;
    /// The body is postcard of a list of (group, replica): what have those replicas acknowledged to leaders there?
    ASK_ACKNOWLEDGED = 11, level 2;
    /// The body is empty: is the cluster key on disk there?
    ASK_HAS_KEY = 12, level 2;
    /// The body is empty: what do the data replicas there hold? See `recovery.rs`.
    ASK_SURVEY = 13, level 2;
    /// The body and the answer are postcard of the cluster-wide parameters that each side knows; see `cluster_config.rs`.
    ASK_CONFIG = 20, level 2;
    /// The body is empty: how much memory does the data there take?
    ASK_MEMORY = 21, level 2;
    /// The body is a part of a meta op that is too long for [`ASK_PROPOSE`]; see `proposal_parts.rs`.
    ASK_PROPOSE_PART = 27, level 2;
    /// The body is a report of memory use with access hints; see `memory_reports.rs`.
    ASK_MEMORY_REPORT = 30, level 2;
    /// The body is postcard of (group, asking replica), the answer of an optional `ReadIndex`; see `group/replica_reads.rs`.
    ASK_READ_INDEX = 43, level 2;
    /// The body is for the server layer; see `server_questions.rs`.
    ASK_SERVER = 51, level 2;
}
