//! Damaged and hostile log files, for `tests/fuzz`.

use std::path::{Path, PathBuf};

use bytes::BytesMut;

use super::disk::RealDisk;
use super::format::{BATCH_HEADER_BYTES, BatchHeader, Salt, put_record, seal, segment_header, take_record};
use super::recover::{Replayed, replay};
use super::segments::segment_path;

/// Checks two properties:
/// * Every record that decodes survives a round trip through the encoder.
/// * Recovery accepts or refuses a segment without panicking, and a second recovery of an accepted segment gives the
///   same result. The input is tried as a raw segment, and wrapped in batches with valid checksums.
pub fn log(input: &[u8], directory: &Path) {
    let mut rest = input;
    while !rest.is_empty() {
        let Ok((key, record)) = take_record(&mut rest) else { break };
        let mut written = BytesMut::new();
        put_record(&mut written, key, &record);
        assert_eq!(take_record(&mut &written[..]), Ok((key, record)));
    }
    let path = segment_path(directory, 1);
    recover_twice(&path, input);
    recover_twice(&path, &segment(input));
}

/// Builds a segment with the input's blocks as batch bodies, followed by the rest of the input.
fn segment(input: &[u8]) -> Vec<u8> {
    let salt = Salt(1);
    let mut segment = segment_header(salt).to_vec();
    let mut previous_crc = 0;
    let (bodies, rest) = blocks(input);
    for (lsn, body) in (1..).zip(bodies) {
        let mut batch = vec![0; BATCH_HEADER_BYTES];
        batch.extend_from_slice(body);
        previous_crc = seal(&mut batch, salt, BatchHeader { lsn, previous_crc, durable_lsn: lsn - 1 });
        segment.extend_from_slice(&batch);
    }
    segment.extend_from_slice(rest);
    segment
}

fn recover_twice(path: &PathBuf, bytes: &[u8]) {
    let directory = path.parent().expect("it is in a directory");
    std::fs::write(path, bytes).expect("writes");
    if let Ok(first) = replay(&RealDisk, directory, 0, &[]) {
        let second =
            replay(&RealDisk, directory, 0, &[]).unwrap_or_else(|error| panic!("what was recovered reads: {error}"));
        assert_eq!(found(&first), found(&second));
    }
    // The file may be gone: recovery removes a segment that has no complete first batch.
    let _ = std::fs::remove_file(path);
}

fn found(replayed: &Replayed) -> String {
    let tails = replayed.tails.iter().map(|(key, tail)| (key, tail.vote, tail.purged, tail.last(), tail.bytes()));
    format!("{:?} {} {}", tails.collect::<Vec<_>>(), replayed.end.lsn, replayed.end.crc)
}

/// Splits the input into blocks, each a two-byte length followed by that many bytes. Also returns the leftover bytes.
pub fn blocks(mut input: &[u8]) -> (Vec<&[u8]>, &[u8]) {
    let mut blocks = Vec::new();
    while let Some((length, rest)) = input.split_first_chunk::<2>()
        && let Some((block, behind)) = rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))
    {
        blocks.push(block);
        input = behind;
    }
    (blocks, input)
}
