//! Running transactions and scripts on an evaluation (`group/proposal/evaluation.rs`).
//!
//! | file | holds |
//! |---|---|
//! | `request` | what a connection hands over, and what it gets back |
//! | `proposal`, `planned` | proposing requests on this node, with an evaluation or without one |
//! | `forwarding`, `forwarded` | sending requests to another node, and their encoding |
//! | `note` | what the log keeps of forwarded answers |
//! | `run`, `script` | running one request and its commands; the host of a Lua script |
//! | `next_step` | what becomes of a request that an evaluation has given up |
//! | `shortage` | the memory of a request, and how much it has lacked |
//! | `whole_keyspace`, `messages` | the commands that concern all keys; PUBLISH |
//! | `waiters_turn` | where an evaluation batch ends for the sake of blocked clients |
//! | `paused_writes` | what CLIENT PAUSE WRITE holds back |
//! | `tally` | the counts of the commands that have run |
//!
//! `server/execute/pipeline/mixed_run.rs` is the connection's side.

mod forwarded;
mod forwarding;
mod messages;
mod next_step;
mod note;
mod paused_writes;
mod planned;
mod proposal;
mod request;
mod run;
mod script;
mod shortage;
mod tally;
mod waiters_turn;
mod whole_keyspace;

pub use forwarded::{WatchLost, decode_requests, encode_answers};
pub use forwarding::Forwarded;
pub use paused_writes::is_paused_as_write;
pub use proposal::{answer_with, caller, propose};
pub use request::{Answer, Caller, EvaluationBatch, Piece, Request, Work};
pub use run::{BRIEF_WITHOUT_KEYS_MAX, Unanswered, answer_without_keys};
