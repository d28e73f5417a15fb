//! One group's data: 16384 buckets of packed records, readable under a shared lock, written by apply alone.
//!
//! Pure: no clock, no file, no task. Time, budgets and positions come from the callers; the only shared mutable state
//! outside the locks are counters and access marks, and neither is replicated.
//!
//! | files | hold |
//! |---|---|
//! | `store`, `cells`, `locked` | the keyspace and its counters; its buckets; the ways to lock them |
//! | `storage/` | how keys and strings lie in memory |
//! | `activity` | counts and samples of hits, misses, evictions and expiries |
//! | `warmer` | prefetching the keys of several lookups |
//! | `cold/` | strings that have left memory |
//! | `tree/`, `collection`, `types/` | the B+tree; collections as storage and as commands see them |
//! | `event`, `journal` | what an op has changed, for WATCH, tracking and notifications |
//! | `index_marks`, `kept` | what has changed for the search indexes, and the records that they keep |
//! | `attached` | what a replica derives from its keyspace for reads: the graphs of vector sets |
//! | `source_flush` | removing the keys that one shard of a Redis Cluster has sent |
//! | `versions` | who else holds a value, so that a write has to copy it |
//! | `scratch`, `isolation` | the copy on which transactions are evaluated; hiding them while they are applied |
//! | `transfer/` | snapshots, backups and slot moves |
//! | `memory/`, `eviction/` | access marks, defragmentation and freeing; picking and removing victims |
//! | `scan`, `expiry`, `field_expiry`, `digest` | walks over all keys, and over due fields |
//!
//! Two folders build on all of this. [`rdb`] is Redis's format for values and for whole files. [`spill`] keeps the
//! files that hold cold strings, and is the only part that is not pure.

mod activity;
mod attached;
mod cells;
mod cold;
mod collection;
#[cfg(test)]
mod collection_tests;
mod dice;
mod digest;
mod entry;
mod event;
mod eviction;
mod expiry;
mod field_expiry;
mod index_marks;
mod isolation;
mod journal;
mod kept;
mod links;
mod locked;
mod memory;
mod murmur;
pub mod rdb;
mod scan;
mod scratch;
mod shape;
mod source_flush;
pub mod spill;
mod storage;
mod store;
mod terms;
#[cfg(test)]
mod tests;
mod transfer;
mod tree;
pub mod types;
mod versions;
mod warmer;

pub use activity::{Activity, KeySample, KeySampler, SampledKey};
pub use cold::{
    ColdSize, FETCHED_BYTES_AT_ONCE, Fetch, Picked, Place, SPILLED_BYTES_MAX, SPILLED_BYTES_MIN, Swap, Urgency,
};
pub(crate) use cold::{Run, Segment, Usage};
pub use collection::{Collection, CollectionType, INSERTED_AT_ONCE, MemberHasher};
pub use dice::Dice;
pub use entry::{AnyValue, Entry, Lookup};
pub use event::{Event, EventClass};
pub use eviction::{AccessHint, Eviction, Exemption, Picker, Policy, Ranking, Victim};
pub use expiry::{DUE_KEY_BYTES_MAX, DueKey, DueSearch, NOTHING_DUE};
pub use field_expiry::{FIELD_REMOVAL_BYTES, FIELDS_PER_STEP};
pub use index_marks::{DIRTY_KEYS_MAX, TakenMarks};
pub use isolation::Isolation;
pub use journal::{Change, JOURNAL_BYTES_MAX, Listening};
pub use kept::KeptRecord;
pub use locked::{LockedBuckets, ReadBuckets};
#[cfg(debug_assertions)]
pub use memory::draw_anew;
pub use memory::{DOUBLING_FACTOR, DefragmentCursor, MarkSettings, Relocation, Turnover, in_leaves};
pub use murmur::murmur_hash_64a;
pub use scan::ScanCursor;
pub use scratch::{MergedKeys, NotOwned, Scratch};
pub use shape::{Encoding, ValueType};
pub use storage::{
    Bucket, DATABASE_COUNT, PIECE_BYTES, Patch, SHARE_BYTES_MIN, SharedValue, Signature, SubTable, WrongType,
};
pub use store::{Counters, KeyCounts, Keyspace};
pub use terms::{Applied, Key, KeyAddress, Marking, Position, SlotState, Time, Value};
pub use warmer::{WARMED_AT_ONCE, WARMED_KEYS_MAX, Warmer};

pub use kvorum_runtime::hash_secret::HashSecret;
pub use transfer::{
    BucketExport, Delta, Encoded, Image, ImageKey, ImportError, ParkedCapture, ReadAhead, SnapshotCapture, Unsent,
};
pub use tree::{Elements, Tree};
