//! Bloom filter commands.

mod add;
mod chunks;
mod read;

use crate::spec::Family;

pub(super) use chunks::{CHUNK_BYTES_MAX, loadchunk_worst_case};

pub const FAMILY: Family =
    Family { docs: include_str!("docs.txt"), blocks: &[add::commands, read::commands, chunks::commands] };
