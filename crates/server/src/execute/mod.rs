//! What becomes of a request, from its words to its reply. Each part uses only those below it in this table.
//!
//! | part | holds |
//! |---|---|
//! | `pipeline` | answering the requests of one socket read, in order |
//! | `blocking` | blocking commands |
//! | `batch` | running consecutive reads and writes together |
//! | `dispatch` | checking and routing one request |
//! | `accounting` | what happens after every command: statistics, monitors and the slow log |
//! | `evaluate` | running transactions and scripts |

mod accounting;
mod batch;
mod blocking;
mod dispatch;
mod evaluate;
mod pipeline;

pub use accounting::{Accounting, Details, Timing};
pub use batch::{BatchContext, BatchReplies, RequestBatch};
pub use blocking::{BlockingDeadline, QUORUM_CHECK_INTERVAL, Waited, Waiter};
pub use evaluate::{
    Answer, EvaluationBatch, Request, WatchLost, answer_with, decode_requests, encode_answers, propose,
};
pub use pipeline::Pipeline;
