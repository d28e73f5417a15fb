//! Time series commands.

mod add;
mod aggregation;
mod by_label;
mod cost;
mod create;
mod late;
mod links;
mod options;
mod query;
mod read;
mod replies;

use crate::spec::Family;

#[cfg(fuzzing)]
pub use by_label::check_label_filter;
pub use by_label::{FoundGroups, FoundSeries, LabelPart, LabelQuery, LabelScope};
pub(crate) use cost::revision_bytes;
pub(super) use links::{relink_renamed, relink_within, unlink, unlink_unreachable};

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[create::commands, add::commands, links::commands, read::commands, by_label::commands],
};
