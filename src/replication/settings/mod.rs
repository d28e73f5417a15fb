//! What applies to the whole cluster. `cluster_config` spreads a change to all nodes, and the other files build on it.

mod cluster_config;
mod following;
mod indexes;
mod key_rollout;
mod libraries;
mod users;
mod zone_record;

pub(super) use cluster_config::ClusterSettings;
pub use cluster_config::ConfigureError;
pub(super) use following::AWAITS_SOURCE;
pub(crate) use following::{FollowChange, FollowError};
pub(crate) use indexes::IndexChangeError;
pub use libraries::LibraryFailure;
pub use users::UserFailure;
