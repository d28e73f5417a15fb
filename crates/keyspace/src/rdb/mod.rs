//! Values in Redis's RDB format: a type byte and the value's bytes.
//!
//! | file | holds |
//! |---|---|
//! | `kinds` | the type bytes and versions |
//! | `read`, `batch`, `read_stream`, `write` | values |
//! | `modules/`, `cbor` | the types that Redis has in modules |
//! | `input`, `output` | lengths, strings and times |
//! | `packed` | listpacks, ziplists and intsets |
//! | `trailer`, `file/` | the payloads of DUMP; whole files |
//! | `footprint` | the memory that reading a value will take |
//! | `lzf`, `crc` | decompression and the checksum |
//!
//! § Reading runs at apply on a client's bytes. It never panics, and allocates only for bytes that it has read, never
//! by a size that the input announces.

mod batch;
mod cbor;
mod crc;
mod error;
pub mod file;
mod footprint;
#[cfg(any(test, fuzzing))]
mod fuzzing;
mod input;
mod kinds;
mod lzf;
mod modules;
mod output;
mod packed;
mod read;
mod read_stream;
#[cfg(test)]
mod tests;
mod trailer;
mod write;

pub use error::DumpError;
pub use footprint::{Footprint, expanded_bytes};
#[cfg(fuzzing)]
pub use fuzzing::check_round_trip;
pub use input::Input;
pub use kinds::Version;
pub use modules::{is_module_payload, is_series_payload, payload_level};
pub use output::Output;
pub use read::{Element, read_value};
pub use trailer::{check_trailer, stated_version, with_trailer};
pub use write::append_value;
#[cfg(debug_assertions)]
pub use write::write_value;
