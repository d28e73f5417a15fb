//! TS.QUERYINDEX, TS.MGET, TS.MRANGE and TS.MREVRANGE, which select series by their labels.
//!
//! These commands name no key, so any node answers them for the whole cluster (`server/commands/labels.rs`).
//!
//! | file | holds |
//! |---|---|
//! | `request` | the commands' lines and their options |
//! | `filter` | the expressions behind FILTER |
//! | `find` | one group's part: the matching series with their samples |
//! | `shown` | the labels that a reply shows for a series |
//! | `groups` | GROUPBY and REDUCE, in each part and over all parts |
//! | `merge` | the reply from all parts |

mod filter;
mod find;
#[cfg(fuzzing)]
mod fuzzing;
mod groups;
mod merge;
mod request;
mod shown;
#[cfg(test)]
mod tests;

pub use find::{FoundSeries, LabelPart, LabelScope};
#[cfg(fuzzing)]
pub use fuzzing::check_label_filter;
pub use groups::FoundGroups;
pub use request::LabelQuery;
pub(super) use request::commands;
