//! How keys lie in memory. From the outside in: `databases`, `bucket`, `table`, `record`, `body`, and `rope` for long
//! strings, or `stub` for cold ones. `series_list` finds a bucket's time series by their labels, and
//! `soonest` a table's due keys. `side_counts` counts cold strings and cache keys, and `cache_bits` says which records
//! are cache keys.

mod body;
mod bucket;
mod bucket_collections;
mod bucket_stubs;
mod cache_bits;
mod databases;
mod lookup_counts;
mod prefetch;
mod record;
mod rope;
mod series_list;
mod side_counts;
mod soonest;
mod stub;
mod table;

pub use body::{FLAG_EXPIRES, SHARE_BYTES_MIN, Traits};
pub use bucket::{Bucket, Context, Size, TableRef};
pub(super) use bucket::{INDEXED, MOVING, RecordIndex, SCANNED};
pub use bucket_collections::WrongType;
pub use databases::DATABASE_COUNT;
pub use prefetch::{prefetch, prefetch_shared};
pub use record::{Discarded, Record};
pub use rope::{PIECE_BYTES, Patch, SharedValue};
pub use series_list::Signature;
pub(crate) use side_counts::Sign;
#[cfg(debug_assertions)]
pub(crate) use table::COPIED_TABLE_BYTES;
pub use table::{HashRange, RECORDS_MAX, SubTable};
