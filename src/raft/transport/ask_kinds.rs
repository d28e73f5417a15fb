//! The kinds of question that `Transport::ask` carries, each with its number on the wire and the feature level that
//! introduced it. Numbers are never reused. `replication/peers.rs` answers them, with the files beside it.

use crate::cluster::LATEST_LEVEL;

macro_rules! ask_kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal, level $level:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Ask {
            $($(#[$doc])* $name = $number,)*
        }

        impl Ask {
            pub fn of_number(number: u8) -> Option<Self> {
                [$(Self::$name),*].into_iter().find(|kind| *kind as u8 == number)
            }

            /// A number that is not listed is sent to no older release.
            pub(super) fn level_of(number: u8) -> u16 {
                match Self::of_number(number) {
                    $(Some(Self::$name) => $level,)*
                    None => LATEST_LEVEL,
                }
            }
        }
    };
}

ask_kinds! {
    /// The body is postcard of (group, replica): hand leadership of the group to the replica.
    Transfer = 1, level 1;
    /// The body is a meta op: propose it.
    Propose = 2, level 1;
    /// The body is empty: what is known of the groups led there?
    LedGroups = 3, level 1;
    /// A step of a move; see `move_calls.rs`.
    Move = 4, level 1;
    /// The body is empty: what does each slot led there cost?
    SlotLoads = 5, level 1;
    /// The beginning of a page that is too long for its step; see `move_calls.rs`.
    MovePart = 6, level 1;
    /// The body is postcard of a group that is led there: commit an entry in it.
    Commit = 7, level 1;
    /// The body is empty: how often is each slot asked for, as the scheduler there has seen it?
    SlotRates = 8, level 1;
    /// The body is postcard of a join's meta op, encoded, and what the newcomer is: admit it.
    Join = 9, level 1;
    /// The body is postcard of (group, replica): that replica has lost acknowledged entries; see `rollback.rs`.
    RolledBack = 10, level 2;
    /// The body is postcard of a list of (group, replica): what have those replicas acknowledged to leaders there?
    Acknowledged = 11, level 2;
    /// The body is empty: is the cluster key on disk there?
    HasKey = 12, level 2;
    /// The body is empty: what do the data replicas there hold? See `recovery.rs`.
    Survey = 13, level 2;
    /// The body and the answer are postcard of the cluster-wide parameters that each side knows; see `cluster_config.rs`.
    Config = 20, level 2;
    /// The body is empty: how much memory does the data there take?
    Memory = 21, level 2;
    /// The body is a part of a meta op that is too long for [`Ask::Propose`]; see `proposal_parts.rs`.
    ProposePart = 27, level 2;
    /// The body is a report of memory use with access hints; see `memory_reports.rs`.
    MemoryReport = 30, level 2;
    /// The body is postcard of (group, asking replica), the answer of an optional `ReadIndex`; see `group/replica_reads.rs`.
    ReadIndex = 43, level 2;
    /// The body is for the server layer; see `server_questions.rs`.
    Server = 51, level 2;
    /// The body is empty: how far back does `--history` reach there?
    History = 59, level 3;
    /// A proxy asks for a piece of the topology; see `proxies/topology_copies.rs`.
    Topology = 60, level 3;
    /// A proxy asks a server to pass a question on to another proxy; see `proxies/relaying.rs`.
    Relay = 61, level 3;
    /// The body is postcard of the digest of a proxy's `requirepass`: is it the same there? See `proxies/password.rs`.
    SharesPassword = 62, level 3;
    /// The body is postcard of a `FollowChange`, for the leader of the only group; see `following.rs`.
    ChangeFollowing = 70, level 3;
    /// The body is empty: how is the link to the followed Redis?
    FollowStatus = 71, level 3;
}
