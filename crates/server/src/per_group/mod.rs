//! Commands over several groups or over all keys, group by group. [`Executor`] is the service.
//!
//! With `--cluster-enabled no`, the client's node sends a [`Question`] to each group's leader (`ask_leader`, `asking`,
//! `gather`), where `answer` runs it. `server/commands/across/` merges the answers. In cluster mode the commands use
//! the reads of this folder directly. Flushes, searches and queries by label (`search`, `labels`) are gathered in both
//! modes.

mod answer;
mod ask_leader;
mod asking;
mod digest;
mod draws;
mod executor;
mod gather;
mod keyed;
mod labels;
mod leaders;
mod progress;
mod question;
mod reads;
mod scan_marks;
mod search;
mod slices;

pub use answer::answer_for_group;
pub use asking::ask_once;
pub use digest::digest_elsewhere;
pub(crate) use draws::draw_among;
pub use executor::Executor;
pub use gather::{WriteError, read_slots, write_slots};
pub(crate) use keyed::admit_parts;
pub(crate) use labels::Labelled;
pub use leaders::{await_earlier_messages, awaited_keys_elsewhere, has_earlier_messages, is_full_elsewhere};
pub use progress::{Durability, Progress, progress_of};
pub use question::{Covered, DatabaseCounts, Drawn, Question, Task};
pub(crate) use question::{check_reply, command_of_question, encode_answer};
pub(crate) use reads::count_among;
pub use reads::{ReadAllError, read_leading, read_led};
pub use scan_marks::{LedGroup, ScanMarks};
pub(crate) use search::{IndexReport, Query, QueryKind, Searched, borrowed, query_time_max};
pub(crate) use slices::scan_among;
pub use slices::{KeyFilter, SLICE_KEYS, Slice, matching_now, merge, read_slice, slice_of};
