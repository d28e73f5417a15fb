//! SORT and SORT_RO.
//!
//! Both take the same steps: copy the elements, look up their weights, sort, and look up what GET asks for.

mod order;
mod pattern;
mod request;
mod run;
mod texts;
mod view;
mod worst_case;

pub use request::lookup_option;

use crate::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[run::commands] };
