//! The types that Redis saves as values of modules. `items` has the framing, `value` tells the types apart, and each
//! other file has one type's format.

mod bloom;
mod compaction_rules;
mod count_min;
mod cuckoo;
mod gorilla;
mod items;
mod json;
mod t_digest;
mod time_series;
mod top_k;
mod value;
mod vector_links;
mod vector_set;

pub(super) use bloom::write_filter;
pub(super) use count_min::write_count_min;
pub(super) use cuckoo::write_cuckoo;
pub(super) use json::{json_of, write_document};
pub(super) use t_digest::write_t_digest;
pub use time_series::is_series_payload;
pub(super) use time_series::{CHARGED_SAMPLE_BYTES, series_head, write_series};
pub(super) use top_k::{is_top_k, write_top_k};
pub use value::{is_module_payload, payload_level};
pub(super) use value::{is_readable, read, type_name};
pub(super) use vector_set::{is_vector_set, write_vector_set};
