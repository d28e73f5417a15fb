//! One group's data: 16384 buckets of packed records, readable under a shared lock, written by apply alone.
//!
//! Pure: no clock, no file, no task. Time, budgets and positions come from the callers; the only shared mutable state
//! outside the locks are counters and access marks, and neither is replicated.
//!
//! | files | hold |
//! |---|---|
//! | `store`, `locked` | the keyspace, its counters, and the ways to lock buckets |
//! | `bucket*`, `databases`, `table`, `record` | how keys lie in memory, from the outside in |
//! | `rope`, `tree/`, `collection`, `types/` | long strings; the B+tree; collections as storage and as commands see them |
//! | `event`, `journal` | what an op has changed, for WATCH, tracking and notifications |
//! | `scratch`, `isolation` | the copy on which transactions are evaluated; hiding them while they are applied |
//! | `export`, `import`, `capture` | snapshots |
//! | `image` | backups |
//! | `delta`, `stage` | slot moves |
//! | `splice`, `restore`, `reader` | what snapshots and moves share |
//! | `access`, `eviction/` | access marks; picking and removing victims |
//! | `defragment`, `relocation` | moving allocations together, so that memory can be returned |
//! | `graveyard`, `field_expiry` | freeing large values, and removing many due fields, in steps |
//! | `scan`, `expiry`, `digest` | walks over all keys |

mod access;
mod bucket;
mod bucket_collections;
mod capture;
mod collection;
#[cfg(test)]
mod collection_tests;
mod databases;
mod defragment;
mod delta;
#[cfg(test)]
mod delta_tests;
mod dice;
mod digest;
mod entry;
mod event;
mod eviction;
mod expiry;
mod export;
mod field_expiry;
mod graveyard;
mod image;
mod import;
mod isolation;
mod journal;
mod locked;
mod prefetch;
mod reader;
mod record;
mod relocation;
mod restore;
mod rope;
mod scan;
mod scratch;
mod shape;
mod size_class;
mod splice;
mod stage;
mod store;
mod table;
mod terms;
#[cfg(test)]
mod tests;
mod tree;
pub mod types;

#[cfg(test)]
pub use access::draw_anew;
pub use access::{MarkSettings, Turnover};
pub use bucket::Bucket;
pub use bucket_collections::WrongType;
pub use capture::SnapshotCapture;
pub use collection::{Collection, CollectionType, MemberHasher};
pub use databases::DATABASE_COUNT;
pub use defragment::DefragmentCursor;
pub use delta::{Delta, Encoded};
pub use dice::Dice;
pub use entry::{AnyValue, Entry, Lookup};
pub use event::{Event, EventClass};
pub use eviction::{AccessHint, Eviction, Picker, Policy, Ranking, Victim};
pub use expiry::DueKey;
pub use export::BucketExport;
pub(crate) use field_expiry::{FIELD_REMOVAL_BYTES, FIELDS_PER_STEP};
pub use image::{Image, ImageKey};
pub use isolation::Isolation;
pub use journal::{Change, JOURNAL_BYTES_MAX, Listening};
pub use locked::{LockedBuckets, ReadBuckets};
pub use reader::ImportError;
pub use record::SHARE_BYTES_MIN;
pub use relocation::Relocation;
pub use rope::{PIECE_BYTES, Patch, SharedValue};
pub use scan::ScanCursor;
pub use scratch::{NotOwned, Scratch};
pub use shape::{Encoding, ValueType};
pub use store::{Counters, KeyCounts, Keyspace, WARMED_AT_ONCE};
pub use table::SubTable;
pub use terms::{Applied, HashSecret, KeyAddress, Marking, Position, SlotState, Time, Value};
pub use tree::{Elements, Tree};
