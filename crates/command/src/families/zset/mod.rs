//! Sorted set commands. The type itself is `keyspace/types/zset`.

mod add;
mod combine;
mod inputs;
mod lookup;
mod peak;
mod pop;
mod range;
mod results;
mod selection;

pub use add::{AddOptions, add_members};
pub(crate) use inputs::Operation as SetOperation;
pub use lookup::reply_per_member;
pub(crate) use peak::{measure as measure_operation, of_selection as selection_peak};
pub(crate) use range::unlisted_member_count;
pub use results::store_members;

use crate::spec::Family;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[add::commands, lookup::commands, range::commands, pop::commands, combine::commands],
};
