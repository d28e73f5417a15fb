//! Bugs that the simulation plants to show that it would find them (`simulation/planted_bugs.rs`). Each bug removes
//! one guarantee, and exists only in builds with debug assertions.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A follower's acknowledgement is made up by the leader.
    AcknowledgeBeforeQuorum,
    /// The log acknowledges what it has not synced.
    AcknowledgeBeforeSync,
    /// With `everysec` nothing is synced but full segments.
    EverySecondIsForgotten,
    /// The lease lasts as long as followers promise not to elect another leader, by its own clock.
    LeaseWithoutMargin,
    /// Reads do not look at the lease's end.
    LeaseWithoutEnd,
    /// The lease is looked at before a read, and not after it.
    ReadUnconfirmed,
    /// A read without a lease asks no quorum.
    ReadIndexWithoutQuorum,
    /// The old leader's lease is not revoked.
    LeaseKeptAcrossTransfer,
    /// Followers are told of commits that the leader has not applied yet.
    FollowerAheadOfLeader,
    /// A read at a follower uses a ReadIndex that was asked for before the read arrived.
    ReadJoinsEarlierRound,
    /// A follower answers reads before it has applied up to the leader's read index.
    ReplicaReadsBeforeApplying,
    RestartForgetsVote,
    /// A replica whose last write was damaged votes and stands as if its log were whole.
    FloorIsIgnored,
    /// A replica whose last write was damaged keeps its own vote, although the other replicas know a greater one.
    LostVoteIsIgnored,
    /// A node takes copies of its files for the files that it has left.
    CopiedFilesAreTrusted,
    /// A node links to a peer that remembers a start of which the node's files know nothing.
    UnknownStartIsIgnored,
    /// A node on an older copy asks only about the replicas that the copy has.
    ForgottenReplicaIsNew,
    /// A restarted voter votes at once, also while a leader that it has forgotten holds a lease.
    NoWaitAfterRestart,
    /// What is pending when leadership is lost is taken for what did not happen.
    LostLeadershipIsRefused,
    /// An entry that another leader truncates is taken for one that cannot come back (Raft's figure 8).
    TruncatedIsRefused,
    PositionWithoutOpNumber,
    /// A snapshot is published before the log is durable through its buckets' positions.
    SnapshotAheadOfLog,
    /// Who is sent a snapshot gets the entries that its buckets hold already later, from whoever leads then.
    SnapshotSentAlone,
    /// An op over several buckets changes them although a snapshot has captured only some of them.
    JointOpSkipsCapture,
    ExpiryByLocalClock,
    /// Apply chooses by what is not replicated, as an SPOP by table order would.
    EachReplicaChooses,
    /// A replica spares a victim that its own access mark shows as used.
    EvictionAsksOwnMark,
    /// Apply waits for memory that is promised to a holder which waits for apply.
    ApplyWaitsForItself,
    /// A timer at the connection answers OOM for a submitted chunk, although the chunk may be logged.
    TimerRefusesLoggedWrite,
    /// A revoked read runs again alone, and the later reads of its batch keep their older replies.
    RevokedReadRunsAlone,
    /// Apply copies a value without a claim when its holders have not let go in time.
    ApplyOverdraws,
    /// A replica numbers the keyspace events of its own entries only.
    OnlyProposerReports,
    /// A replica's range of keyspace events goes on across a snapshot that it has installed.
    RangeSpansSnapshot,
    ReadOvertakesWrite,
    /// The SET of a key that exists is acknowledged before its commit.
    OverwriteIsEarly,
    /// A fill is acknowledged early although an entry in flight touches its key.
    FillIgnoresEntries,
    /// Fills that were acknowledged under one leadership are proposed under a later one.
    FillIsRerouted,
    /// Fills are dropped when openraft refuses their entry, although their leader stays.
    RefusedFillIsDropped,
    /// A read goes by the data alone, as it would if the fill were applied between its look at the data and at the
    /// table.
    ReadMissesFill,
    /// A transaction's buckets are not marked busy while it is applied.
    ReadInsideTransaction,
    /// Plain writes get in front of transactions and scripts that were evaluated without them.
    EntryChangedAfterEvaluation,
    /// An answer that is not logged is sent without a confirmation of the leadership.
    UnloggedWithoutLease,
    /// An answer that has seen an uncommitted write is sent without waiting for the log.
    UnloggedSeesUncommitted,
    /// A watching transaction is evaluated on top of scripts that were evaluated before its WATCH, and are still in
    /// flight.
    WatchMissesScriptInFlight,
    /// The writes of a stopped script stay in the scratch keyspace, where later requests see them.
    StoppedWritesAreKept,
    /// A watch still counts when its replica leads again after another one has led.
    WatchOutlivesLeadership,
    /// A forwarded write whose link has broken is sent again, like a read.
    ForwardedWriteSentAgain,
    /// A replica answers *not done* for a call that may lie in a snapshot which it was sent.
    NotDoneWithoutProof,
    /// A leader proposes a call that was meant for an earlier ballot.
    CallUnderAnotherBallot,
    /// A leader answers *not done* for a call of its own ballot without fencing it off and waiting for its entries.
    CallIsNotFenced,
    /// A marker's reads are not answered, so the origin runs them again behind the call's writes.
    ReadRunAgainBehindWrite,
    /// A write stays in its chunk although the reads ahead of it wait for a ReadIndex, so it is planned twice.
    DoubtedWriteStaysPlanned,
    /// A watched EXEC runs although the remote session that held its watch has ended.
    WatchOutlivesRemoteSession,
    /// An origin goes on waiting for a silent leader although it knows a newer one.
    SilentLeaderIsAwaited,
    /// A node with an empty directory founds a cluster although its peers have one.
    WipedNodeFounds,
    /// Who is to create a group stays named, whatever becomes of its node.
    LostInitializerStays,
    /// A replica that has voted does not begin its group, as openraft's `initialize` would have it.
    VoterDoesNotBegin,
    /// A slot's new group serves it when it has its data.
    ServeBeforeCommitted,
    /// A source that cannot go on with a move takes its slot back without asking for the move's outcome.
    UnfreezeUnasked,
    /// Writes to a frozen slot go on.
    FreezeStopsNothing,
    /// A step of a move that ended here counts when it comes late.
    LateStepCounts,
    /// A replica that is to go is deleted before its group has a membership without it.
    DepartsWithVote,
    /// A node that is to leave is forgotten with all that it has.
    ForgottenWithReplicas,
    /// A restarted node runs its replicas in memory again, empty and under their old ids.
    RestartKeepsReplicaIds,
    /// A replica that has dropped its keys for a snapshot takes entries and stands for election.
    ElectedWithoutKeys,
    /// A search runs on the last cut, whatever was marked since.
    SearchAwaitsNoCut,
    /// A search runs although some of its buckets are stale.
    SearchAwaitsNoBackfill,
    /// A bucket that arrives or leaves does not turn stale.
    OwnershipLeavesNoMark,
    /// A stub replaces a string that was written after the sweep picked the key.
    SwapOverNewerValue,
    SwapKeepsOldExpiry,
    /// A fetched string is stored although its key was deleted meanwhile.
    LateFetchRevivesKey,
    /// A read that has met a stub looks its key up again after the wait.
    LookupAfterFetch,
    /// A string leaves memory although its write has failed.
    StubBeforeItsWrite,
    ColdChecksumIsIgnored,
    /// A write's worst case leaves out the strings that only a follower has to fetch.
    BoundWithoutFetch,
    /// A standby logs the source's ops and its cursor in two entries.
    BatchAppliedTwice,
    /// A standby applies the ops of a slot's taker before the giver's last ops.
    SlotTakenOverEarly,
    /// The source is told to take writes again before the standby has logged that its promotion is cancelled.
    SealLiftedEarly,
}

/// Whether the guarantee is left out.
#[cfg(not(debug_assertions))]
pub const fn is(_: Bug) -> bool {
    false
}

#[cfg(debug_assertions)]
pub use chosen::{is, plant};

#[cfg(debug_assertions)]
mod chosen {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    pub fn is(bug: Bug) -> bool {
        PLANTED.get() == Some(bug)
    }

    /// For this thread, from now on.
    pub fn plant(bug: Option<Bug>) {
        PLANTED.set(bug);
    }
}
