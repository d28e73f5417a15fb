//! Choosing and removing keys when memory is full. How much to evict is decided in `group/memory/`.
//!
//! § The leader picks victims with `picker`, from the samples that `hands` takes and `policy` ranks. Only the logged op
//! removes a key (`removal`), and it depends on nothing that the leader alone knows. `ghosts` remembers evicted keys
//! for the weighted policies, and `hints` carries the leader's access marks to its followers. `cache_keys` counts the
//! keys that `evict-only` allows to be evicted.

mod cache_keys;
#[cfg(test)]
mod cache_keys_tests;
mod ghosts;
mod hands;
mod hints;
mod picker;
mod policy;
mod removal;
#[cfg(test)]
mod tests;

pub(crate) use cache_keys::{BucketCache, CacheContext};
pub use ghosts::Ghosts;
pub use hints::AccessHint;
pub use picker::{Picker, Victim};
pub use policy::{Policy, Ranking};
pub use removal::{Eviction, Exemption};
