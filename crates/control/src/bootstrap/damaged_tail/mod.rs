//! Handles a start that has cut an unreadable end off the log (`raft/log/doubt.rs`), or whose files may be an older
//! copy (`raft/log/starts.rs`). Such a copy is a log that has lost a longer end.
//!
//! The node cannot tell a torn write from a damaged write that it had acknowledged, but the other replicas can. This is
//! protocol-aware recovery (Alagappan and others, 2018):
//!
//! 1. § The node runs no replica, because the lost batch may have held a vote (`waiting.rs`).
//! 2. It asks every other voter of each of its groups for its vote and its last entry (`inquiry.rs`).
//! 3. It adopts the greatest vote, takes the newest last entry as its *floor* (`raft/log/floors.rs`), and starts.
//! 4. Each floor is lifted when the replica's own log has reached it (`catching_up.rs`).
//!
//! § If any copy of a committed entry is intact, the newest log has it, and the floor bars every candidate without it.
//! After a power cut of the whole cluster all nodes answer, however many logs are torn.
//!
//! If a voter stays away, the node rejoins as a new member, as after a power loss, provided that the others have a
//! quorum. Otherwise nobody can tell from the data whether a write is lost, and only the operator can end the wait.

mod catching_up;
mod inquiry;
mod waiting;

pub use catching_up::keep_floors;
pub use inquiry::Inquiry;
pub use waiting::{Outcome, report, resolve};
