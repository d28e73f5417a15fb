//! Bloom filter commands. They use op codes 340 to 349.

mod add;
mod chunks;
mod read;

use crate::command::spec::Family;

pub(crate) use add::reserved_bytes;
pub(super) use chunks::{CHUNK_BYTES_MAX, loadchunk_peak};

pub const FAMILY: Family =
    Family { docs: include_str!("docs.txt"), blocks: &[add::commands, read::commands, chunks::commands] };
