//! Answering the requests that one socket read completed, in order. Hot path.
//!
//! `request_pipeline` walks the requests, and `dispatch` checks and routes each of them. `request_batch` runs the
//! reads and plans the writes between two barriers (commands that wait for everything before them). `completion`
//! waits for commits, ReadIndex and leaders. `blocking` and `waiter` serve blocking commands, `transaction` and `proposal`
//! transactions and scripts. `forwarding` sends a batch's commands to other leaders, where `remote_batch` runs them.
//! `replica_reads` answers the reads of READONLY connections at followers.
//! `splitting` serves the commands that are divided among several groups.
//! `large_reads` builds large replies as the node has room, and `long_replies` passes forwarded ones on in pieces.

mod blocking;
mod completion;
mod dispatch;
mod forwarding;
mod large_reads;
mod long_replies;
mod proposal;
mod remote_batch;
mod replica_reads;
mod request_batch;
mod request_pipeline;
mod splitting;
mod transaction;
mod waiter;

pub use blocking::QUORUM_CHECK_INTERVAL;
pub use proposal::{Outcome, answer_with, propose};
pub use remote_batch::BatchReplies;
pub use request_batch::{Pass, Stretch};
pub use request_pipeline::Turn;
pub use waiter::{Visit, Waiter};
