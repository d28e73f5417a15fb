//! What each release has added that an older node cannot take part in, by feature level.
//!
//! § A feature is used only once the cluster, the log entry or the peer concerned has reached its level, and a released
//! feature never changes its level. `raft/level.rs` has the rules. Op codes, commands, value types and the variants of
//! messages state their levels in their own tables.

macro_rules! features {
    ($($level:literal => { $($(#[$doc:meta])* $feature:ident,)* })*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $($($(#[$doc])* $feature,)*)*
        }

        impl Feature {
            /// The lowest feature level that has the feature. Level `n` is that of release 0.`n`.
            pub const fn level(self) -> u16 {
                match self {
                    $($(Self::$feature)|* => $level,)*
                }
            }
        }
    };
}

features! {
    2 => {
        /// Parameters that all nodes share.
        ClusterConfig,
        /// The key by which nodes authenticate each other.
        ClusterKey,
        /// ACL users that all nodes share.
        Users,
        /// Function libraries.
        Libraries,
        /// A group count that the operator sets, and the record of which nodes are in plain mode.
        GroupCount,
        /// Ops that name a database or several key slots in their header.
        ExtendedOpHeaders,
        /// The log entries of transactions and scripts.
        Evaluations,
        /// Questions to the leaders of all groups, as for DBSIZE or a split MGET.
        GroupQuestions,
        /// § Reads at followers. A leader of release 0.1 tells followers of commits that it has not applied itself.
        ReplicaReads,
        /// Telling the cluster of a replica that has lost acknowledged entries. Below this level, `kvorum cluster
        /// status` names such replicas.
        RollbackReports,
    }
    3 => {
        /// Nodes that hold no data and forward all requests.
        Proxies,
        /// The zones of nodes.
        Zones,
        /// The recorded time of the last backup.
        LastBackup,
        /// Resetting groups on disk that have lost their quorum.
        DiskReset,
        /// The entry of replaced passwords among the users. Release 0.2 would mistake it for a user.
        ReplacedPasswords,
        /// The tickets of forwarded calls, and their markers in the log.
        Tickets,
        /// Responses that the origin pulls in pieces. Older origins get whole responses.
        LongResponses,
        /// A follower's promise, as the answer to an append.
        Promises,
        /// The check that a leader knows each command of a forwarded transaction. Release 0.1 has no transactions.
        CheckedTransactions,
        /// The options that Redis 8 has added to BITOP, GEOSEARCHSTORE, HSETEX, ZUNIONSTORE and the stream commands.
        Redis8Options,
        /// A stream's idempotent producers, and delivery counts that stay at their maximum.
        StreamExtensions,
        /// RESTORE of the payloads of Redis 8.10, Valkey 9.2 and later, and those of modules.
        LaterPayloads,
        /// The ACL categories `json` and `bloom`.
        JsonAndBloom,
    }
    4 => {
        /// Search indexes.
        Search,
        /// The ACL categories of cuckoo filters, sketches and time series.
        SketchesAndSeries,
        /// The present grammar of JSON paths.
        CurrentJsonPaths,
        /// An operator's orders that carry a request id.
        Orders,
        /// Forwarded calls that mix plain commands with transactions and scripts.
        MixedRuns,
        /// Cutting a long string into parts when its slot moves.
        StringParts,
    }
    5 => {
        /// A standby cluster and its source.
        Standby,
        /// Following a Redis Cluster, with one stream for each of its primaries.
        FollowedStreams,
        /// Compaction rules across key slots, in a cluster with one group.
        RulesAcrossSlots,
        /// § Late samples of one op share the revision of their buckets. Older releases revise behind each sample, and
        /// so reach their limit of work sooner.
        SharedRevisions,
        /// Time series commands that ignore an unknown option, as Redis does.
        IgnoredSeriesOptions,
        /// The ACL rules `db=` and `resetdbs`.
        DatabaseRules,
        /// The credit of memory that followers give to leaders.
        Credit,
        /// Announcing a large call, and asking for its memory, before it is sent.
        AnnouncedCalls,
        /// Every leader sends a snapshot to a replica that demands one.
        SnapshotDemands,
        /// The first step of a move tells the target the slot's size.
        MoveSizes,
        /// Leaders reduce their rows and series before they send them.
        PartialResults,
    }
    6 => {
        /// A standby logs anchors, partial entries and its source's settings. A source reports its slots' sizes, and
        /// can test the login with which it would connect to the standby after a promotion.
        StandbyAdditions,
        /// The setting `redis-version`.
        RedisVersion,
    }
    7 => {
        /// A stalled replica tells its leader which snapshot it could hold in place of the entries.
        StalledAnswers,
        /// The settings `evict-only` and `evict-only-policy`.
        EvictOnly,
        /// § SWAPDB of a database with itself changes nothing. Earlier releases empty the database.
        SwapWithItself,
        /// Every replica reports keyspace events in ranges, and the setting `notify-keyspace-gaps`.
        EventRanges,
        /// A source tells its standby which master its Sentinel port names.
        SourceMaster,
        /// The question of FT.HYBRID.
        HybridSearch,
        /// `SVS-VAMANA` in the definition of an index.
        Vamana,
    }
    8 => {
        /// A node whose log ends in damage asks the other replicas what that end may have held.
        TailInquiries,
        /// A group remembers which processes have proposed its entries, and a cluster counts all of its resets. A
        /// source can then prove to its standby that it has not gone back to an older data directory.
        ProvenHistory,
        /// Entries and snapshots have the offset between their group's clock and the wall clock, and a standby asks
        /// for its source's clock.
        ClockOffsets,
        /// The condition of HEXPIRE and its kin behind the fields or repeated, and NX or XX behind a comparison of SET.
        OptionOrders,
        /// XGROUP lowers ENTRIESREAD to the number of entries that were ever added.
        BoundedEntriesRead,
        /// A cluster claims a lone node that runs at the address of a missing member.
        Claims,
        /// A cluster tells its default groups from groups that were asked for, and a joining node gets its mode.
        AskedGroups,
        /// Published messages have numbers, and peers confirm them.
        NumberedMessages,
        /// A copy that replaces a group's keys has a place among the group's keyspace events.
        ReplacementEvents,
    }
}
