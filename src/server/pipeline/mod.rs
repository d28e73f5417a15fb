//! Answering the requests that one socket read completed, in order. Hot path.
//!
//! `request_pipeline` walks the requests, and `dispatch` checks and routes each of them. `request_batch` runs the
//! reads and plans the writes between two barriers (commands that wait for everything before them). `completion`
//! waits for commits, ReadIndex and leaders. `blocking` and `transaction` serve the commands of these kinds.

mod blocking;
mod completion;
mod dispatch;
mod request_batch;
mod request_pipeline;
mod transaction;

pub use request_batch::Stretch;
pub use request_pipeline::Turn;
