//! What becomes of a request that its evaluation has given up. `run.rs` and `proposal.rs` take the step.

use kvorum_group::Halt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// The connection routes the request again, and sends it wherever its keys are by then. If the request has had
    /// to wait for memory meanwhile, the same group gets it once more first.
    Reroute,
    /// The connection submits it again, and the proposer waits for the memory. It is refused at its deadline.
    Resubmit,
    /// The group evaluates it again on another thread. If it has lacked memory, the proposer first waits for that, and
    /// the request is refused at its deadline.
    EvaluateElsewhere,
    /// Its commands are logged as they are, without an evaluation.
    Plan,
    /// The connection waits until the clients' buffers have room, and submits it again.
    AwaitBuffers,
    /// The connection waits until the node is no longer low on memory, and submits it once more. If it has waited so
    /// before, the request is refused.
    AwaitMemoryOnce,
    /// The client gets OOM.
    Refuse,
}

pub(super) fn next_after(halt: Halt) -> Next {
    match halt {
        Halt::SlotMoved | Halt::LeadershipEnds | Halt::SentBack | Halt::OutOfTurn => Next::Reroute,
        Halt::NoLoan => Next::Resubmit,
        Halt::TooLong | Halt::TooLargeForWorker | Halt::KeyInFlight | Halt::AwaitsMemory => Next::EvaluateElsewhere,
        Halt::NeedsPlan => Next::Plan,
        Halt::BuffersFull => Next::AwaitBuffers,
        Halt::NoMemory | Halt::NoMemoryForReply => Next::AwaitMemoryOnce,
        Halt::TooLarge => Next::Refuse,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An evaluation ends its entry after an overrun, so that the next one can begin on another thread.
    #[test]
    fn each_halt_has_its_next_step_and_only_an_overrun_goes_to_another_thread() {
        for (case, halt, expected) in [
            ("a script whose slot moves", Halt::SlotMoved, Next::Reroute),
            ("a script during a hand-over", Halt::LeadershipEnds, Next::Reroute),
            ("a script that has reached a former leader", Halt::SentBack, Next::Reroute),
            ("a script that would take a blocked client's element", Halt::OutOfTurn, Next::Reroute),
            ("a script that runs too long for a worker", Halt::TooLong, Next::EvaluateElsewhere),
            ("a script whose heap outgrows a worker", Halt::TooLargeForWorker, Next::EvaluateElsewhere),
            ("a large write beside a full follower", Halt::NoLoan, Next::Resubmit),
            ("a script behind a plain write of its key", Halt::KeyInFlight, Next::EvaluateElsewhere),
            ("a script that would fit once others are done", Halt::AwaitsMemory, Next::EvaluateElsewhere),
            ("a transaction that changes a huge value", Halt::NeedsPlan, Next::Plan),
            ("a large reply among slow readers", Halt::BuffersFull, Next::AwaitBuffers),
            ("a script that finds no memory to wait for", Halt::NoMemory, Next::AwaitMemoryOnce),
            ("the same for a large reply", Halt::NoMemoryForReply, Next::AwaitMemoryOnce),
            ("a script that writes more than a node holds", Halt::TooLarge, Next::Refuse),
        ] {
            assert_eq!(next_after(halt), expected, "{case}");
            assert_eq!(halt.is_overrun(), expected == Next::EvaluateElsewhere, "{case}");
        }
    }
}
