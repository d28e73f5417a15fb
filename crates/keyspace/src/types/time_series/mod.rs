//! A time series: samples in the order of their times, with settings, labels and compaction rules.
//!
//! | file | holds |
//! |---|---|
//! | `series` | the view, with its settings, labels and links |
//! | `samples`, `run` | reading and changing samples; the compressed runs that store them |
//! | `tally` | aggregators, buckets of time, and the running figures of one bucket |
//! | `rules` | writes as the commands make them, and what follows for the destinations of rules |

mod rules;
mod run;
mod samples;
mod series;
mod tally;
#[cfg(test)]
mod tests;

pub(crate) use rules::OpenBucket;
pub use rules::{Added, Compaction, Refusal, Rule};
pub use run::{SAMPLE_BYTES_MAX, Sample, TIME_MS_MAX};
pub use samples::Direction;
pub use series::{
    DuplicatePolicy, LABEL_BYTES_MAX, LABEL_COUNT_MAX, LINKED_KEY_BYTES_MAX, RULE_COUNT_MAX, Settings, TimeSeries,
};
pub use tally::{Aggregator, Buckets, Tally};
