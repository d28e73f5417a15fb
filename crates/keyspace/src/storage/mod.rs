//! How keys lie in memory. From the outside in: `databases`, `bucket`, `table`, `record`, `body`, and `rope` for long
//! strings, or `stub` for cold ones. `series_list` finds a bucket's time series by their labels.

mod body;
mod bucket;
mod bucket_collections;
mod bucket_stubs;
mod databases;
mod lookup_counts;
mod prefetch;
mod record;
mod rope;
mod series_list;
mod stub;
mod table;

pub use body::{FLAG_EXPIRES, SHARE_BYTES_MIN, Traits};
pub use bucket::{Bucket, Context, Size, TableRef, WarmStep};
pub(super) use bucket::{INDEXED, MOVING, SCANNED};
pub use bucket_collections::WrongType;
pub use databases::DATABASE_COUNT;
pub use prefetch::prefetch;
pub use record::{Discarded, Record};
pub use rope::{PIECE_BYTES, Patch, SharedValue};
pub use series_list::Signature;
#[cfg(debug_assertions)]
pub(crate) use table::COPIED_TABLE_BYTES;
pub use table::{RECORDS_MAX, SubTable};
