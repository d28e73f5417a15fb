//! Whole RDB files, for imports and backups. The callers supply the files and sockets.
//!
//! | file | holds |
//! |---|---|
//! | `format` | the layout, and what can be wrong with a file |
//! | `reader`, `cursor` | reading a file record by record; finding the end of a value without decoding it |
//! | `hashes` | the forms of a hash that the reader turns into the plain form |
//! | `index_names` | the names of Redis's search indexes |
//! | `writer` | writing a file in pieces |
//! | `fuzzing` | the property that the fuzz target and the mutation test check |

mod cursor;
mod format;
mod fuzzing;
mod hashes;
mod index_names;
mod reader;
mod writer;

pub use super::kinds::Version;
pub(crate) use cursor::Cursor;
pub use format::{FileError, KEY_COUNT_FIELD, shown_key};
pub use fuzzing::check_any_bytes;
pub use index_names::IndexNames;
pub use reader::{FileReader, Record, StoredKey};
pub use writer::{Checksum, KeyWriter, dumped_key, file_head, is_own_file, own_fields, payload_of, version_needed};
