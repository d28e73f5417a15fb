//! One group's part of a command over several groups or over all keys. It runs at the group's leader.
//!
//! With `--cluster-enabled no`, the client's node sends a [`Question`] to each group and merges the answers; see
//! `server/commands/across/`. In cluster mode the commands use the reads of this folder directly.

mod answer;
mod keyed;
mod progress;
mod question;
mod reads;
mod slices;

pub use answer::answer_for_group;
pub use keyed::Merge;
pub use progress::{Durability, Progress, progress_of};
pub use question::{AtLeader, Covered, DatabaseCounts, Drawn, Question, Task, decode_answer};
pub use reads::{ReadAllError, draw_key, read_leading, read_led};
pub use slices::{KeyFilter, SLICE_KEYS, Slice, matching_now, merge, read_part, read_slice};
