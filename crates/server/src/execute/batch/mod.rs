//! Runs the requests between two barriers together. Hot path.
//!
//! | file | holds |
//! |---|---|
//! | `request_batch`, `keyed_step`, `at_replicas` | one synchronous pass that answers reads and plans writes |
//! | `completion`, `attempts` | waiting for commits, ReadIndex and leaders; when to try again, and for how long |
//! | `forwarding`, `remote_batch` | sending commands to other leaders, and running them there |
//! | `marking` | logging a forwarded batch so that its replies can be recovered |
//! | `large_reads`, `long_replies` | building large replies as memory allows; passing forwarded ones on in pieces |
//! | `counting` | handing the commands and their times to the accounting |

mod at_replicas;
mod attempts;
mod completion;
mod counting;
mod forwarding;
mod keyed_step;
mod large_reads;
mod long_replies;
mod marking;
mod remote_batch;
mod request_batch;

pub use completion::compute;
pub use forwarding::CALLS_PER_NODE_MAX;
pub use remote_batch::BatchReplies;
pub use request_batch::{BatchContext, RequestBatch, STEP_COUNT_MAX, Step, Task};
