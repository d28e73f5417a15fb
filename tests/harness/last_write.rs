//! Damage to the end of the log of a node that is down.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use super::Node;

const SEGMENT_HEADER_BYTES: usize = 24;
const BATCH_HEADER_BYTES: usize = 32;

/// Changes one byte of the batch that holds `value`, and of each later batch. The file `durable-lsn` is never synced,
/// so it goes too, as it may in a power failure.
pub fn damage_from(node: &Node, value: &str) {
    let (path, bytes, ends) = newest_segment(node);
    let first = bytes.windows(value.len()).position(|bytes| bytes == value.as_bytes()).expect("the value is logged");
    let file = fs::File::options().write(true).open(path).unwrap();
    for end in ends.into_iter().filter(|end| *end > first) {
        file.write_all_at(&[bytes[end - 1] ^ 1], end as u64 - 1).unwrap();
    }
    fs::remove_file(node.directory.join("log/durable-lsn")).unwrap();
}

/// Leaves the beginning of a batch behind the last one, as a power failure does that cuts a write short.
pub fn tear(node: &Node) {
    let (path, bytes, ends) = newest_segment(node);
    let end = ends.last().copied().unwrap_or(SEGMENT_HEADER_BYTES);
    let last = ends.iter().rev().nth(1).copied().unwrap_or(SEGMENT_HEADER_BYTES);
    let Some(lsn) = bytes.get(last + 8..last + 16) else { return };
    let next_lsn = u64::from_le_bytes(lsn.try_into().unwrap()) + 1;
    let torn = [&b"KVBA"[..], &1000_u32.to_le_bytes(), &next_lsn.to_le_bytes(), &[7; 40]].concat();
    fs::File::options().write(true).open(path).unwrap().write_all_at(&torn, end as u64).unwrap();
}

/// The path and the bytes of the newest segment, and the offset at which each of its intact batches ends.
fn newest_segment(node: &Node) -> (PathBuf, Vec<u8>, Vec<usize>) {
    let files = fs::read_dir(node.directory.join("log")).unwrap().flatten().map(|file| file.path());
    let path = files.filter(|path| path.extension().is_some_and(|ending| ending == "log")).max().expect("a segment");
    let bytes = fs::read(&path).unwrap();
    let end_of_batch = |start: &usize| {
        let header = bytes.get(*start..start + BATCH_HEADER_BYTES).filter(|header| header.starts_with(b"KVBA"))?;
        let end = start + BATCH_HEADER_BYTES + u32::from_le_bytes(header[4..8].try_into().unwrap()) as usize;
        let salt = &bytes[12..20];
        let checked = [salt, &header[..28], bytes.get(start + BATCH_HEADER_BYTES..end)?].concat();
        (crc32fast::hash(&checked).to_le_bytes() == header[28..]).then_some(end)
    };
    let ends = std::iter::successors(end_of_batch(&SEGMENT_HEADER_BYTES), end_of_batch).collect();
    (path, bytes, ends)
}
