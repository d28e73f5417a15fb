//! What applies to the whole cluster. `cluster_config` spreads a change to all nodes, and the other files build on it.

mod cluster_config;
mod following;
mod indexes;
mod level_rise;
mod libraries;
mod old_source_troubles;
mod pairing;
mod source_load;
mod source_master;
mod source_password;
mod standby_lag;
mod stream_calls;
mod stream_status;
mod streams;
mod users;
mod zone_record;

pub(super) use cluster_config::ClusterSettings;
pub use cluster_config::ConfigureError;
pub(super) use following::AWAITS_SOURCE;
pub use following::{FollowChange, FollowError, FollowRefusal, PartialLoad};
pub use indexes::IndexChangeError;
pub use libraries::LibraryFailure;
pub(crate) use old_source_troubles::OldSourceTrouble;
pub(crate) use pairing::LinkNote;
pub use source_master::SentinelMaster;
pub use stream_calls::{Delay, StreamAnswer, StreamCall};
pub use stream_status::{LinkReport, SURVEY_ID};
pub use users::UserFailure;
