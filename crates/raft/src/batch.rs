//! The layout of one entry: a batch of ops with its stamp and its proposer's pending key. Hot path.
//!
//! ```text
//! level u16 | kind u8 | flags u8 | count u32 | stamp i64 | replica u64 | nonce u64 | seq u64
//!           | ops ... | trailer | clock
//! op:  code u16 | key slot u16 | body length u32 | body                     (see command/op.rs)
//! trailer:  markers ... | their length u32                                  (see group/outcomes/marker.rs)
//! clock:  offset i64 | doubt i64 | setback i64                              (see runtime/clock.rs)
//! ```
//! All integers are little-endian.
//! * `kind` is 1 for ops of a data group and 2 for a meta op (one postcard value). From feature level 2 on, it is 3 for
//!   the ops of transactions and scripts, which readers see all at once.
//! * `flags` bit 0 means that the log syncs the entry before acknowledging it, in every mode. Bit 1, from level 3 on,
//!   means that the entry has a trailer. Bit 2, from level 8 on, means that it has `clock`, whose numbers are
//!   otherwise zero. The other bits are zero.
//!
//! § The pending key is (replica, nonce, committed leader id, seq). The header holds all but the leader id. That comes
//! from the entry's own log id, which `write(..).with_leader(L)` ties to the leadership that the proposer meant.
//! Without the boot nonce, a restarted node could mistake an entry from before the restart for one of its own
//! proposals.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_runtime::clock::{Calibration, ClockOffset, Timestamp};

use crate::level::known_level;
use crate::types::Batch;

/// A batch is full when it holds this many bytes; one larger chunk makes a larger entry.
pub const BATCH_BYTES_MAX: usize = 128 * 1024;
/// A connection closes its current chunks when they hold this many bytes; one larger command makes a larger chunk.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

pub const HEADER_BYTES: usize = 40;

const FLAGS_AT: usize = 3;
const DURABLE: u8 = 1;
const MARKED: u8 = 2;
const CALIBRATED: u8 = 4;
const CALIBRATION_BYTES: usize = 24;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchKind {
    Ops,
    Meta,
    Isolated,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    pub level: u16,
    pub kind: BatchKind,
    /// Number of ops.
    pub count: u32,
    pub stamp: Timestamp,
    pub calibration: Calibration,
    pub origin: Origin,
    pub seq: u64,
    /// § The entry is synced in every mode, because it decides who owns a slot. Each group in a move acts on what the
    /// other group and the meta group have told it. If one of them forgot its step, the slot would have two owners or
    /// none.
    pub durable: bool,
}

/// The proposer of an entry: a replica, in one run of its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    pub replica: u64,
    pub nonce: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum BatchError {
    #[error("an entry of {0} bytes is too short for its header or trailer")]
    Short(usize),
    #[error("it was written by a newer Kvorum at feature level {0}, this version knows {known}: upgrade this node", known = known_level())]
    Level(u16),
    #[error("an entry has the unknown kind {0}")]
    Kind(u8),
}

pub fn encode(header: &BatchHeader, bodies: impl Iterator<Item = impl AsRef<[u8]>> + Clone) -> Batch {
    encode_marked(header, bodies, &[])
}

pub fn encode_marked(
    header: &BatchHeader,
    bodies: impl Iterator<Item = impl AsRef<[u8]>> + Clone,
    markers: &[u8],
) -> Batch {
    let body_bytes: usize = bodies.clone().map(|body| body.as_ref().len()).sum();
    let mut bytes = BytesMut::with_capacity(HEADER_BYTES + body_bytes + bytes_behind_ops(header, markers));
    bytes.put_bytes(0, HEADER_BYTES);
    for body in bodies {
        bytes.put_slice(body.as_ref());
    }
    encode_in_place(header, bytes, markers)
}

/// Encodes a batch whose ops are already in `bytes`, after space for the header.
pub fn encode_in_place(header: &BatchHeader, mut bytes: BytesMut, markers: &[u8]) -> Batch {
    put_header(header, &mut &mut bytes[..HEADER_BYTES]);
    if !markers.is_empty() {
        bytes[FLAGS_AT] |= MARKED;
        bytes.put_slice(markers);
        bytes.put_u32_le(u32::try_from(markers.len()).expect("an entry is below 4 GiB"));
    }
    if header.calibration != Calibration::default() {
        bytes[FLAGS_AT] |= CALIBRATED;
        bytes.put_i64_le(header.calibration.offset.0);
        bytes.put_i64_le(header.calibration.doubt_ms);
        bytes.put_i64_le(header.calibration.setback_ms);
    }
    Batch(bytes.freeze())
}

pub fn bytes_behind_ops(header: &BatchHeader, markers: &[u8]) -> usize {
    trailer_bytes(markers) + if header.calibration == Calibration::default() { 0 } else { CALIBRATION_BYTES }
}

fn trailer_bytes(markers: &[u8]) -> usize {
    if markers.is_empty() { 0 } else { markers.len() + size_of::<u32>() }
}

fn put_header(header: &BatchHeader, bytes: &mut impl BufMut) {
    bytes.put_u16_le(header.level);
    bytes.put_u8(match header.kind {
        BatchKind::Ops => 1,
        BatchKind::Meta => 2,
        BatchKind::Isolated => 3,
    });
    bytes.put_u8(if header.durable { DURABLE } else { 0 });
    bytes.put_u32_le(header.count);
    bytes.put_i64_le(header.stamp.0);
    bytes.put_u64_le(header.origin.replica);
    bytes.put_u64_le(header.origin.nonce);
    bytes.put_u64_le(header.seq);
}

/// Splits an entry into its header and its ops.
pub fn decode(batch: &Batch) -> Result<(BatchHeader, Bytes), BatchError> {
    let mut bytes = batch.0.clone();
    if bytes.len() < HEADER_BYTES {
        return Err(BatchError::Short(bytes.len()));
    }
    let level = bytes.get_u16_le();
    if level > known_level() {
        return Err(BatchError::Level(level));
    }
    let kind = match bytes.get_u8() {
        1 => BatchKind::Ops,
        2 => BatchKind::Meta,
        3 => BatchKind::Isolated,
        other => return Err(BatchError::Kind(other)),
    };
    let flags = bytes.get_u8();
    let count = bytes.get_u32_le();
    let stamp = Timestamp(bytes.get_i64_le());
    let origin = Origin { replica: bytes.get_u64_le(), nonce: bytes.get_u64_le() };
    let seq = bytes.get_u64_le();
    // This also checks that the entry is long enough for its clock.
    let markers = markers_of(batch)?;
    let mut calibration = Calibration::default();
    if flags & CALIBRATED != 0 {
        let mut clock = bytes.split_off(bytes.len() - CALIBRATION_BYTES);
        let offset = ClockOffset(clock.get_i64_le());
        calibration = Calibration { offset, doubt_ms: clock.get_i64_le(), setback_ms: clock.get_i64_le() };
    }
    bytes.truncate(bytes.len() - trailer_bytes(markers));
    let durable = flags & DURABLE != 0;
    Ok((BatchHeader { level, kind, count, stamp, calibration, origin, seq, durable }, bytes))
}

/// Empty if the entry has no trailer.
pub fn markers_of(batch: &Batch) -> Result<&[u8], BatchError> {
    let find = || {
        let (header, mut body) = batch.0.split_at_checked(HEADER_BYTES)?;
        if header[FLAGS_AT] & CALIBRATED != 0 {
            body = body.split_last_chunk::<CALIBRATION_BYTES>()?.0;
        }
        if header[FLAGS_AT] & MARKED == 0 {
            return Some(&[][..]);
        }
        let (rest, length) = body.split_last_chunk()?;
        rest.get(rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?..)
    };
    find().ok_or(BatchError::Short(batch.0.len()))
}

/// The entry's feature level, read without checking the rest of the header.
pub(crate) fn level_of(batch: &Batch) -> Option<u16> {
    batch.0.first_chunk().copied().map(u16::from_le_bytes)
}

/// Reads the durable flag without checking the rest of the header. False if the bytes are too short for a header.
pub(crate) fn is_durable(batch: &Batch) -> bool {
    batch.0.len() >= HEADER_BYTES && batch.0[FLAGS_AT] & DURABLE != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_decodes_to_what_was_encoded() {
        for (durable, markers, offset_ms, doubt_ms) in [
            (false, &b""[..], 0, 0),
            (true, b"", 0, 0),
            (false, b"markers", 0, 0),
            (false, b"", -7, 0),
            (true, b"markers", 0, 8),
        ] {
            let header = BatchHeader {
                level: known_level(),
                kind: BatchKind::Ops,
                count: 2,
                stamp: Timestamp(-5),
                calibration: Calibration { offset: ClockOffset(offset_ms), doubt_ms, setback_ms: 2 * doubt_ms },
                origin: Origin { replica: 7, nonce: 9 },
                seq: 11,
                durable,
            };
            let batch = encode_marked(&header, [b"ab".as_slice(), b"c"].iter(), markers);
            let mut ops = BytesMut::zeroed(HEADER_BYTES);
            ops.put_slice(b"abc");
            assert_eq!(encode_in_place(&header, ops, markers), batch);
            let (decoded, body) = decode(&batch).expect("decodes");
            assert_eq!((decoded, &body[..]), (header, &b"abc"[..]));
            assert_eq!((is_durable(&batch), markers_of(&batch).unwrap()), (durable, markers));
        }
    }

    #[test]
    fn short_unknown_and_newer_entries_are_refused() {
        for length in 0..HEADER_BYTES {
            let short = Batch(Bytes::from(vec![0xFF; length]));
            assert!(decode(&short).is_err() && !is_durable(&short));
        }
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[0] = 99;
        assert!(matches!(decode(&Batch(Bytes::from(bytes.clone()))), Err(BatchError::Level(99))));
        bytes[0] = 1;
        assert!(matches!(decode(&Batch(Bytes::from(bytes.clone()))), Err(BatchError::Kind(0))));
        bytes[2] = 1;
        bytes[FLAGS_AT] = MARKED;
        bytes.put_u32_le(1);
        assert!(matches!(decode(&Batch(Bytes::from(bytes.clone()))), Err(BatchError::Short(_))));
        bytes[FLAGS_AT] = CALIBRATED;
        assert!(matches!(decode(&Batch(Bytes::from(bytes))), Err(BatchError::Short(_))));
    }
}
