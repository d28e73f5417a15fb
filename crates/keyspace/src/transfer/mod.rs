//! Copying keys out of a keyspace and into one.
//!
//! | files | hold |
//! |---|---|
//! | `export`, `import`, `capture`, `read_ahead` | snapshots and backups |
//! | `image` | the keys of an RDB file |
//! | `unsent`, `delta`, `stage` | slot moves |
//! | `splice`, `restore`, `reader` | what snapshots and moves share |

mod capture;
mod delta;
#[cfg(test)]
mod delta_tests;
mod export;
mod image;
mod import;
mod read_ahead;
mod reader;
mod restore;
#[cfg(test)]
mod shape_tests;
mod splice;
mod stage;
mod unsent;

pub use capture::{Captures, ParkedCapture, SnapshotCapture};
pub use delta::{Delta, Encoded};
pub use export::BucketExport;
pub use image::{Image, ImageKey};
pub use read_ahead::ReadAhead;
pub use reader::ImportError;
pub use restore::Restored;
pub use unsent::{Backlogs, Unsent};
