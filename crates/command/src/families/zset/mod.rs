//! Sorted set commands. The type itself is `keyspace/types/zset`.

mod add;
mod combine;
mod inputs;
mod lookup;
mod pop;
mod range;
mod results;
mod selection;
mod worst_case;

pub use add::{AddOptions, add_members};
pub(crate) use inputs::Operation as SetOperation;
pub use lookup::reply_per_member;
pub use results::store_members;
pub(crate) use worst_case::{measure as measure_operation, of_selection as selection_worst_case};

use crate::spec::Family;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[add::commands, lookup::commands, range::commands, pop::commands, combine::commands],
};
