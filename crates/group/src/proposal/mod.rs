//! A write on its way from a connection into the log: the queues and limits that the proposer works with.
//!
//! A `chunk` holds one connection's commands for one group. It waits in `submissions` until it is proposed, then in
//! `pending` until its outcome is known. `inflights` holds the entries in flight, `cadence` says when another may
//! follow, and `group_commit` decides which clients the next entry waits for. `cycle` keeps a node's groups in step.
//! `waiters` holds the clients of blocking commands, and `wait_queues` picks those that a key can serve. `evaluation`
//! turns transactions and scripts into ops, `overlay` keeps their writes until they are applied, and `watches` holds
//! the keys that clients WATCH. `mark` ties a chunk to a forwarded call, and `memory_wait` to its request's deadline.
//! `fills` lists the writes that were acknowledged before their commit, and `touched` the keys of an entry in flight.

mod alarms;
mod cadence;
mod chunk;
mod cycle;
mod evaluation;
mod fills;
mod group_commit;
mod inflights;
mod mark;
mod memory_wait;
mod notice;
mod overlay;
mod pending;
pub mod submissions;
mod touched;
mod wait_queues;
mod waiters;
mod watches;

pub use cadence::Cadence;
pub use chunk::{ApplyTimes, Chunk, ChunkJob, ChunkOutcome, FollowFence, Item, Reach, WaiterId};
pub(crate) use chunk::{Mark, warm_reads};
pub use cycle::Cycle;
pub use evaluation::{Allowance, Evaluation, Halt, Lent, script_peak_bytes};
pub(crate) use fills::{EarlyAnswer, Fills, KeyHash, KeyHashes};
pub use group_commit::Cohorts;
pub(crate) use inflights::Load;
pub use inflights::{InFlight, Window};
pub(crate) use memory_wait::Lack;
#[cfg(test)]
pub(crate) use memory_wait::WAIT_MAX;
pub use memory_wait::{MemoryWait, Relief};
pub use notice::TrackingNotice;
pub(crate) use overlay::Overlay;
pub use pending::{Pending, PendingEntry};
pub use submissions::{Submission, Submissions, reroute};
pub(crate) use touched::Touched;
pub use waiters::{AwaitedKeys, BlockingRequest, Waiters};
pub use watches::{Watcher, Watches};
