//! The kinds of question that `Transport::ask` carries, each with its number on the wire, and its feature level if that
//! is above the floor. Numbers are never reused, and 90 is used up.
//! `plane/answers.rs` hands each to the part that answers it.

use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::LATEST_LEVEL;

macro_rules! ask_kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal $(, level $level:literal)?;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Ask {
            $($(#[$doc])* $name = $number,)*
        }

        impl Ask {
            pub fn of_number(number: u8) -> Option<Self> {
                [$(Self::$name),*].into_iter().find(|kind| *kind as u8 == number)
            }

            /// The feature level that a kind needs. An unlisted number counts as the latest level.
            pub(super) fn level_of(number: u8) -> u16 {
                match Self::of_number(number) {
                    $(Some(Self::$name) => FLOOR_LEVEL $(.max($level))?,)*
                    None => LATEST_LEVEL,
                }
            }
        }
    };
}

ask_kinds! {
    /// Transfer a group's leadership to a replica. The body is postcard of (group, replica).
    Transfer = 1;
    /// Propose the meta op in the body.
    Propose = 2;
    /// Report on the groups that the receiver leads. The body is empty.
    LedGroups = 3;
    /// A step of a move; see `move_calls.rs`.
    Move = 4;
    /// Report the load of each slot that the receiver leads. The body is empty.
    SlotLoads = 5;
    /// The beginning of a page that is too long for its step; see `move_calls.rs`.
    MovePart = 6;
    /// Commit an entry in a group that the receiver leads. The body is postcard of the group.
    Commit = 7;
    /// Report each slot's request rate, as seen by the receiver's scheduler. The body is empty.
    SlotRates = 8;
    /// Admit a new node. The body is postcard of the join's encoded meta op and a description of the node.
    Join = 9;
    /// Reports a replica that lost acknowledged entries. The body is postcard of (group, replica); see `rollback.rs`.
    RolledBack = 10;
    /// Report what some replicas have acknowledged to the receiver's leaders. The body is postcard of a list of (group,
    /// replica).
    Acknowledged = 11;
    /// Report whether the receiver has the cluster key on disk. The body is empty.
    HasKey = 12;
    /// Report what the receiver's data replicas hold. The body is empty; see `recovery.rs`.
    Survey = 13;
    /// The body and the answer are postcard of the cluster-wide parameters that each side knows; see
    /// `cluster_config.rs`.
    Config = 20;
    /// Report how much memory the receiver's data takes. The body is empty.
    Memory = 21;
    /// The body is a part of a meta op that is too long for [`Ask::Propose`]; see `meta/proposals.rs`.
    ProposePart = 27;
    /// The body is a report of memory use with access hints; see `memory_reports.rs`.
    MemoryReport = 30;
    /// A follower asks its leader for a read index. The body is postcard of (group, asking replica), and the answer is
    /// an optional `ReadIndex`; see `group/replica/replica_reads.rs`.
    ReadIndex = 43;
    /// The body is for the server layer; see `server_questions.rs`.
    Server = 51;
    /// Report how far back the receiver's `--history` reaches. The body is empty.
    History = 59;
    /// A proxy asks for a piece of the topology; see `proxy/topology_copies.rs`.
    Topology = 60;
    /// A proxy asks a server to pass a question on to another proxy; see `peers/relaying.rs`.
    Relay = 61;
    /// Compare passwords. The body is postcard of the digest of a proxy's `requirepass`; see `proxy/password.rs`.
    SharesPassword = 62;
    /// The body is postcard of a `FollowChange`, for the leader of the only group; see `following.rs`.
    ChangeFollowing = 70;
    /// Report the state of the link to the followed Redis. The body is empty.
    FollowStatus = 71;
    /// A step or a part of a batch of a followed stream; see `stream_calls.rs`.
    Stream = 72;
    /// Report the receiver's links to streams. The body is empty.
    StreamReport = 73;
    /// Entries or keys for a standby; see `supply/downloads.rs`.
    Supply = 74;
    /// Report the receiver's part in a pair of clusters. The body is empty.
    PairReport = 75;
    /// The body is postcard of the lag that the cluster's standby has just reported; see `standby_lag.rs`.
    StandbyLag = 76;
    /// Name the master that the Sentinel port of the standby's source names. The body is empty; see `source_master.rs`.
    SourceMaster = 77;
    /// Name the compaction rules that need a single group. The body is empty; see `members/group_count.rs`.
    RulesAcrossSlots = 95;
    /// Report the receiver's `NodeCondition`. The body is empty.
    Condition = 110;
    /// Report the sizes of the home keys and the spread keys that the receiver leads. The body is empty.
    SpreadSizes = 111;
    /// Name the peer that is too far from the receiver for its election timeouts, if any. The body is empty.
    FarPeer = 112;
    /// Report how the receiver's data divides by `evict-only`. The body is empty; see `reports/cache_sizes.rs`.
    CacheUse = 113;
    /// Report how far each of the receiver's replicas is with its evictions. The body is empty.
    Evictions = 114;
    /// The body is postcard of the IP address of a client that is told to reload its slot map; see `map_reloads.rs`.
    MapReload = 115;
    /// Report how many data replicas fit into the receiver's memory. The body is empty.
    ReplicaCountMax = 120;
    /// Report how long ago the receiver came back from a restart. The body is empty; see `members/outages.rs`.
    Comeback = 121;
    /// A step of a move from a group whose clock has an offset; see `move_calls.rs`.
    OffsetMove = 130;
    /// Report whether the receiver was started with `early-fills yes`. The body is empty; see `level_rise.rs`.
    EarlyFills = 140, level 9;
    /// Report why the old sources are not stopped yet. The body is empty; see `old_source_troubles.rs`.
    OldSourceTroubles = 170, level 9;
    /// Report the receiver's `FileTroubles`, if it has any. The body is empty.
    FileTroubles = 160, level 9;
}
