//! Every error text that goes on the wire. `WireError` holds the general ones, and wraps those of one family.

mod acl;
mod backup;
mod bloom;
mod function;
mod general;
mod geo;
mod hash;
mod hyperloglog;
mod json;
mod list;
mod pubsub;
mod sentinel;
mod set;
mod sort;
mod stream;
mod tracking;
mod transaction;
mod zset;

pub use acl::{AclError, Denial, DenialReason};
pub use backup::BackupError;
pub use bloom::BloomError;
pub use function::FunctionError;
pub use general::WireError;
pub use geo::GeoError;
pub use hash::HashError;
pub use hyperloglog::HyperLogLogError;
pub use json::JsonError;
pub use list::ListError;
pub use pubsub::PubsubError;
pub(crate) use sentinel::SentinelError;
pub use set::SetError;
pub use sort::SortError;
pub use stream::StreamError;
pub use tracking::TrackingError;
pub use transaction::{EvalError, TransactionError};
pub use zset::SortedSetError;
