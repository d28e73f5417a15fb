//! Feature levels: what this release has added to the last, and what earlier releases meant by the data that they
//! stored. Level `n` is that of release 0.`n`, and `raft/level.rs` has the rules.
//!
//! Op codes, commands and the variants of messages state their levels in their own tables.

/// The level of the last release, from which a cluster can roll. § No node serves below it.
pub const FLOOR_LEVEL: u16 = 7;

/// What lies above the floor. § A feature is used only once the cluster, the log entry or the peer concerned has
/// reached its level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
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
    /// The cluster's events tell of a proxy's death and of an outage.
    IncidentEvents,
    /// Nodes ask each other for slow commands, key prefixes, hits and search figures.
    ClusterDiagnostics,
    /// Early fills are on only where somebody has asked for them.
    AskedEarlyFills,
}

/// How entries and topologies below the floor differ. § They are applied as they first were, for ever: followers and
/// standbys get them even after a cluster has risen. Only code that applies, sizes or decodes may ask.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Formerly {
    /// Each node had its own settings, and the cluster had no key.
    NothingShared,
    /// The id of a new server's meta replica was drawn without regard to the tags of proxies.
    NoProxies,
    /// The options that Redis 8 has added to BITOP, GEOSEARCHSTORE, HSETEX, ZUNIONSTORE and the stream commands failed.
    NoRedis8Options,
    /// Streams had no idempotent producers and no released entries, and their delivery counts wrapped.
    PlainStreams,
    /// RESTORE refused the payloads of Redis 8.10, Valkey 9.2 and later, and those of modules.
    NoLaterPayloads,
    /// JSON paths decoded no escapes, and their patterns matched only ASCII.
    AsciiJsonPaths,
    /// Compaction rules stayed within a key slot.
    NoRulesAcrossSlots,
    /// Buckets were revised behind each late sample, so that an op reached its limit of work sooner.
    RevisionPerSample,
    /// Time series commands refused an unknown option.
    SeriesOptionsRefused,
    /// SWAPDB of a database with itself emptied the database.
    SwapEmpties,
    /// Only an entry's proposer reported its keyspace events.
    NoEventRanges,
}

impl Feature {
    /// The lowest feature level that has the feature.
    pub const fn level(self) -> u16 {
        if (self as u8) < Self::AskedEarlyFills as u8 { 8 } else { 9 }
    }
}

impl Formerly {
    /// The lowest feature level at which this no longer holds.
    pub const fn end_level(self) -> u16 {
        match self {
            Self::NothingShared => 2,
            Self::NoProxies | Self::NoRedis8Options | Self::PlainStreams | Self::NoLaterPayloads => 3,
            Self::AsciiJsonPaths => 4,
            Self::NoRulesAcrossSlots | Self::RevisionPerSample | Self::SeriesOptionsRefused => 5,
            Self::SwapEmpties | Self::NoEventRanges => 7,
        }
    }

    pub const fn holds_at(self, level: u16) -> bool {
        level < self.end_level()
    }
}
