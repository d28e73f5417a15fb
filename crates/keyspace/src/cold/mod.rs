//! Strings that have left memory for a local file. A *cold* string's record is a *stub* (`storage/stub.rs`).
//!
//! § No reply, op result, digest or stored byte depends on what is cold, since replicas spill different strings.
//!
//! | file | holds |
//! |---|---|
//! | `place` | where a cold string lies; `spill/` implements the files |
//! | `fetch` | reading many strings at once |
//! | `sizes` | how much is cold, and how much could be |
//! | `hand` | the walk that finds strings to spill, and stubs to compact |
//! | `swap` | exchanging a string and its stub |

mod fetch;
mod hand;
mod place;
mod sizes;
mod swap;

pub(crate) use fetch::Run;
pub use fetch::{FETCHED_BYTES_AT_ONCE, Fetch, Urgency};
pub use place::Place;
pub(crate) use place::{Segment, Usage};
pub(crate) use sizes::SPILLED_KEY_BYTES_MAX;
pub(super) use sizes::{BucketSizes, ColdContext};
pub use sizes::{ColdSize, SPILLED_BYTES_MAX, SPILLED_BYTES_MIN};
pub use swap::{Picked, Swap};
