//! Feature levels: what this release has added to the last, and what earlier releases meant by the data that they
//! stored. Level `n` is that of release 0.`n`, and `raft/level.rs` has the rules.
//!
//! Op codes, commands and the variants of messages state their levels in their own tables.

/// The level of the last release, from which a cluster can roll. § No node serves below it.
pub const FLOOR_LEVEL: u16 = 8;

/// What lies above the floor. § A feature is used only once the cluster, the log entry or the peer concerned has
/// reached its level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Early fills are on only where somebody has asked for them.
    AskedEarlyFills,
    /// CLIENT PAUSE in plain mode is logged by every group.
    ClusterPause,
    /// A node leaves a waiver with the servers before it answers a publisher without some node's receipt.
    Waivers,
    /// A cluster that is promoted by force remembers its old source, and supersedes it.
    Supersession,
    /// The leader that logs REPLICAOF NO ONE checks that no snapshot of the source is being loaded.
    GuardedCutOver,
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
    /// A copy that replaced a group's keys had no place among the group's keyspace events.
    NoReplacementEvents,
    /// A group did not remember which processes had proposed its entries, and a cluster counted its resets only within
    /// a pair. So a source cannot prove that it still has such an entry.
    UnprovenHistory,
    /// Entries had no offset between their group's clock and the wall clock.
    NoClockOffsets,
    /// HEXPIRE and its kin refused a condition that followed the fields or was repeated, and SET refused NX or XX
    /// behind a comparison.
    FixedOptionOrders,
    /// XGROUP stored ENTRIESREAD as it was given, even above the number of entries that were ever added.
    UnboundedEntriesRead,
    /// A cluster did not tell its default groups from groups that were asked for, and passed no mode on to a joiner.
    NoDefaultGroups,
}

impl Feature {
    /// The lowest feature level that has the feature.
    pub const fn level(self) -> u16 {
        FLOOR_LEVEL + 1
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
            Self::NoReplacementEvents | Self::UnprovenHistory | Self::NoClockOffsets => 8,
            Self::FixedOptionOrders | Self::UnboundedEntriesRead | Self::NoDefaultGroups => 8,
        }
    }

    pub const fn holds_at(self, level: u16) -> bool {
        level < self.end_level()
    }
}
