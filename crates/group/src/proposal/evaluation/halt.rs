//! Why an evaluation has given up a request. `server/execute/evaluate/next_step.rs` says what follows from each cause.
//!
//! A script that is killed, or meets its time or memory limit, is not given up. It fails with a `kvorum_script::Stop`,
//! which is its answer, and keeps none of its writes.

use kvorum_keyspace::NotOwned;

/// § A halted request has not happened: its writes and its messages are discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Halt {
    /// The group does not own one of the request's slots any more, or the cluster has got a second group.
    SlotMoved,
    /// The leadership has ended, or is being handed over.
    LeadershipEnds,
    /// The proposer has sent the request back unanswered, usually because it no longer leads.
    SentBack,
    /// The proposer has sent it back because the group's nodes have lent no memory for its entry.
    NoLoan,
    /// Something else has to go first: a blocked client, the connection's earlier messages, or its earlier deletions.
    OutOfTurn,
    /// The request takes too long for the group's worker.
    TooLong,
    /// The request needs more memory than it may take on the group's worker, where it cannot wait or ask for a loan.
    TooLargeForWorker,
    /// An entry in flight changes one of the request's key slots without updating the scratch copy.
    KeyInFlight,
    /// The request needs more memory than is free. The proposer will wait for that memory, and a cache evicts for it.
    AwaitsMemory,
    /// There is no memory for a scratch copy, but the request can be logged without an evaluation.
    NeedsPlan,
    /// This node has no free memory for the evaluation, and the proposer cannot get enough by waiting.
    NoMemory,
    /// The same for the request's reply.
    NoMemoryForReply,
    /// The buffers of the node's clients are full, so the reply cannot be kept now.
    BuffersFull,
    /// The request's entry would never fit on the group's nodes.
    TooLarge,
}

impl Halt {
    /// Whether the request has *overrun*: it is evaluated again on another thread, with no entry in flight.
    pub fn is_overrun(self) -> bool {
        matches!(self, Self::TooLong | Self::TooLargeForWorker | Self::KeyInFlight | Self::AwaitsMemory)
    }
}

impl From<NotOwned> for Halt {
    fn from(NotOwned: NotOwned) -> Self {
        Self::SlotMoved
    }
}
