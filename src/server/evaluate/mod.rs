//! Running transactions and scripts on an evaluation (`raft/proposal/evaluation.rs`).
//!
//! `request` has what a connection hands over and what it gets back. `run` runs one request and its commands, `script`
//! is the host of a Lua script, `whole_keyspace` answers the commands that concern all keys, and `messages` PUBLISH.
//! `tally` counts the commands that have run, and `forwarded` carries requests and answers between nodes.
//! `planned` proposes the transactions that need no evaluation, and `note` is what the log keeps of forwarded answers.
//! `server/pipeline/transaction.rs` is the connection's side.

mod forwarded;
mod messages;
mod note;
mod planned;
mod proposal;
mod request;
mod run;
mod script;
mod tally;
mod whole_keyspace;

pub use forwarded::{WatchLost, decode_requests, encode_answers};
pub use proposal::{answer_with, caller, forward, propose};
pub use request::{Answer, Piece, Request, Work};
pub use run::answer_without_keys;
