//! Values that are stored apart from their records, by reference count. An edited value is stored in pieces.
//!
//! ```text
//! whole    one run of bytes, of any length, as it came
//! pieces   128 KiB each but the last, so that division finds the piece of an offset; a piece is a slice of the run
//!          the value came in, or of zeros, or has its own memory and, if it is the last, spare capacity
//! ```
//! § Under a bucket's lock an edit copies at most the two pieces at its ends. The whole pieces between them are copied
//! into the [`Patch`] before the lock is taken, and what they replace is dropped after it.
//!
//! Pieces hold copies of an edit's bytes, never the edit's own buffer. Otherwise a few pieces left from many edits
//! could each keep 512 MB alive. The run that a value came in stays until its last slice is dropped, which costs at
//! most the value's length again. That run does not count as the value's memory, or flipping bits could evict a bitmap
//! that fits the limit.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_runtime::meter;

use crate::memory::Relocation;
use crate::terms::Value;

/// § Two of them are the most that is copied under a bucket's lock.
pub const PIECE_BYTES: usize = 128 * 1024;
static ZEROS: [u8; PIECE_BYTES] = [0; PIECE_BYTES];

/// A value to hold on to without copying it.
#[derive(Debug, Clone)]
pub struct SharedValue(Form);

#[derive(Debug, Clone)]
enum Form {
    Whole(Bytes),
    Pieces(Arc<Vec<Piece>>),
}

#[derive(Debug, Clone)]
pub enum Piece {
    Slice(Bytes),
    Own(Arc<Vec<u8>>),
}

/// Bytes to write into a value. § To be made before the bucket's lock is taken: it copies them, but for the ends.
#[derive(Debug)]
pub struct Patch<'a> {
    offset: usize,
    bytes: &'a [u8],
    /// The pieces that the bytes cover from end to end.
    whole: Vec<Piece>,
}

/// Lets a reader hold a piece without copying it.
struct Held(Arc<Vec<u8>>);

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<Bytes> for SharedValue {
    fn from(bytes: Bytes) -> Self {
        Self(Form::Whole(bytes))
    }
}

impl SharedValue {
    pub fn len(&self) -> usize {
        match &self.0 {
            Form::Whole(bytes) => bytes.len(),
            Form::Pieces(pieces) => length(pieces),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes; `None` if they are in several pieces.
    pub fn as_slice(&self) -> Option<&[u8]> {
        match &self.0 {
            Form::Whole(bytes) => Some(bytes),
            Form::Pieces(pieces) => match &pieces[..] {
                [] => Some(&[]),
                [piece] => Some(piece.as_slice()),
                [_, _, ..] => None,
            },
        }
    }

    /// The bytes of `range`, which must be within the value.
    pub fn pieces(&self, range: Range<usize>) -> impl Iterator<Item = Bytes> {
        let piece_bytes = match &self.0 {
            Form::Whole(bytes) => bytes.len().max(1),
            Form::Pieces(_) => PIECE_BYTES,
        };
        (range.start / piece_bytes..range.end.div_ceil(piece_bytes)).map(move |index| {
            let piece = match &self.0 {
                Form::Whole(bytes) => bytes.clone(),
                Form::Pieces(pieces) => pieces[index].share(),
            };
            let start = index * piece_bytes;
            piece.slice(range.start.saturating_sub(start)..piece.len().min(range.end - start))
        })
    }

    /// Like [`Self::pieces`], borrowed.
    pub fn slices(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        (range.start / PIECE_BYTES..range.end.div_ceil(PIECE_BYTES)).map(move |index| {
            let start = index * PIECE_BYTES;
            let piece = match &self.0 {
                Form::Whole(bytes) => &bytes[start..],
                Form::Pieces(pieces) => pieces[index].as_slice(),
            };
            &piece[range.start.saturating_sub(start)..PIECE_BYTES.min(range.end - start)]
        })
    }

    pub(crate) fn is_zero(&self, range: Range<usize>) -> bool {
        self.slices(range).all(|slice| ZEROS.starts_with(slice))
    }

    /// False if some piece is the shared one of zeros.
    pub(crate) fn is_solid(&self) -> bool {
        self.slices(0..self.len()).all(|slice| slice.as_ptr() != ZEROS.as_ptr())
    }

    /// Whether `range` is the same memory in both. Shared memory is never changed in place, so the bytes are equal too.
    pub(crate) fn shares(&self, other: &Self, range: Range<usize>) -> bool {
        self.slices(range.clone()).zip(other.slices(range)).all(|(own, other)| std::ptr::eq(own, other))
    }

    /// The bytes, with `spare_bytes` of spare capacity.
    pub(crate) fn with_spare(bytes: Bytes, spare_bytes: usize) -> Self {
        if spare_bytes == 0 {
            return bytes.into();
        }
        let copy = |piece: &[u8]| {
            let mut own = Vec::with_capacity(PIECE_BYTES.min(piece.len() + spare_bytes));
            own.extend_from_slice(piece);
            Piece::Own(Arc::new(own))
        };
        Self(Form::Pieces(Arc::new(bytes.chunks(PIECE_BYTES).map(copy).collect())))
    }

    /// All bytes in one run. Copies those in several pieces: not under a bucket's lock.
    pub fn to_bytes(&self) -> Bytes {
        match (&self.0, self.as_slice()) {
            (Form::Whole(bytes), _) => bytes.clone(),
            (Form::Pieces(pieces), Some(_)) => pieces.first().map_or_else(Bytes::new, Piece::share),
            (Form::Pieces(pieces), None) => {
                let slices: Vec<&[u8]> = pieces.iter().map(Piece::as_slice).collect();
                slices.concat().into()
            }
        }
    }

    /// Bytes of the value with its spare capacity.
    pub fn memory_bytes(&self) -> usize {
        match &self.0 {
            Form::Whole(bytes) => bytes.len(),
            Form::Pieces(pieces) => length(pieces) + pieces.last().map_or(0, Piece::spare_bytes),
        }
    }

    /// Moves the value for defragmentation, unless it has more pieces than may be copied under the lock.
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation) {
        let pieces = match &mut self.0 {
            Form::Whole(bytes) => return relocation.relocate_string(bytes),
            Form::Pieces(pieces) => relocation.relocate_arc(pieces),
        };
        let Some(pieces) = pieces.filter(|pieces| pieces.len() <= 2) else { return };
        relocation.relocate_vec(pieces);
        for piece in pieces {
            if let Piece::Own(bytes) = piece
                && let Some(bytes) = relocation.relocate_arc(bytes)
            {
                relocation.relocate_vec(bytes);
            }
        }
    }

    /// Writes the patch, after a gap of zeros if it begins past the end. Returns the replaced pieces, for the caller to
    /// drop outside the lock.
    pub(crate) fn write(&mut self, patch: Patch<'_>) -> Vec<Piece> {
        if let Form::Whole(bytes) = &self.0 {
            self.0 = Form::Pieces(Arc::new(cut(bytes)));
        }
        let Form::Pieces(pieces) = &mut self.0 else { unreachable!("it was cut just now") };
        // The holder of the list pays for its copy; see `versions.rs`.
        patch.write_to(meter::set_aside(|| Arc::make_mut(pieces)))
    }

    /// A copy of `bytes` in which whole pieces of zeros take no memory; `None` if there is no such piece.
    pub(crate) fn sparse(bytes: &[u8]) -> Option<Self> {
        let piece_of = |piece: &[u8]| {
            if piece == ZEROS { Piece::Slice(Bytes::from_static(&ZEROS)) } else { Piece::Own(Arc::new(piece.to_vec())) }
        };
        let pieces = || bytes.chunks(PIECE_BYTES);
        let copy = || Self(Form::Pieces(Arc::new(pieces().map(piece_of).collect())));
        pieces().any(|piece| piece == ZEROS).then(copy)
    }

    /// The memory of the pieces that an edit would change in place, if no other version held them.
    pub(crate) fn shared_bytes(&self) -> usize {
        let Form::Pieces(pieces) = &self.0 else { return 0 };
        let is_shared = |piece: &&Piece| matches!(piece, Piece::Own(bytes) if Arc::strong_count(bytes) > 1 || Arc::strong_count(pieces) > 1);
        pieces.iter().filter(is_shared).count() * PIECE_BYTES
    }

    /// The memory that dropping the value does not free, because another version or a log entry holds it too.
    pub(crate) fn unfreed_bytes(&self) -> usize {
        match &self.0 {
            Form::Whole(bytes) if bytes.is_unique() => 0,
            Form::Pieces(pieces) if Arc::strong_count(pieces) == 1 => {
                pieces.iter().map(|piece| piece.shared_bytes() + piece.sliced_bytes()).sum()
            }
            Form::Whole(_) | Form::Pieces(_) => self.memory_bytes(),
        }
    }

    /// Whether an edit at `offset` has to allocate a piece. `self` must be the caller's only clone of a stored value.
    pub fn edit_allocates(&self, offset: usize) -> bool {
        let Form::Pieces(pieces) = &self.0 else { return true };
        let is_own =
            matches!(pieces.get(offset / PIECE_BYTES), Some(Piece::Own(bytes)) if Arc::strong_count(bytes) == 1);
        !is_own || Arc::strong_count(pieces) > 2
    }

    /// The piece that begins at `start`, which is zeros beyond the value's end; `None` if the value ends within it.
    pub fn whole_piece(&self, start: usize) -> Option<Bytes> {
        match self.len().saturating_sub(start) {
            0 => Some(Bytes::from_static(&ZEROS)),
            1..PIECE_BYTES => None,
            PIECE_BYTES.. => self.pieces(start..start + PIECE_BYTES).next(),
        }
    }
}

fn length(pieces: &[Piece]) -> usize {
    pieces.last().map_or(0, |last| (pieces.len() - 1) * PIECE_BYTES + last.as_slice().len())
}

/// Slices of one run. No bytes are copied.
fn cut(bytes: &Bytes) -> Vec<Piece> {
    let starts = (0..bytes.len()).step_by(PIECE_BYTES);
    starts.map(|start| Piece::Slice(bytes.slice(start..bytes.len().min(start + PIECE_BYTES)))).collect()
}

impl<'a> Patch<'a> {
    pub fn new(offset: usize, bytes: &'a [u8]) -> Self {
        let head = bytes.len().min(offset.next_multiple_of(PIECE_BYTES) - offset);
        let copy = |piece: &[u8; PIECE_BYTES]| Piece::Own(Arc::new(piece.to_vec()));
        let whole = bytes[head..].as_chunks().0.iter().map(copy).collect();
        Self { offset, bytes, whole }
    }

    pub fn offset(&self) -> usize {
        self.offset
    }

    /// Where the patch ends in the value.
    pub fn end(&self) -> usize {
        self.offset + self.bytes.len()
    }

    /// Writes the patch into a short value that lies in one run.
    pub(crate) fn write_to_short(&self, value: &mut Vec<u8>) {
        overwrite(value, self.offset, self.bytes);
    }

    /// The value of a key that was not there.
    pub(crate) fn into_value(self) -> Value<'a> {
        if self.offset == 0 && self.whole.is_empty() {
            return Value::Slice(self.bytes);
        }
        let mut pieces = Vec::new();
        self.write_to(&mut pieces);
        Value::Shared(SharedValue(Form::Pieces(Arc::new(pieces))))
    }

    fn write_to(self, pieces: &mut Vec<Piece>) -> Vec<Piece> {
        let mut replaced = Vec::new();
        fill_gap(pieces, self.offset, &mut replaced);
        let mut at = self.offset;
        let mut rest = self.bytes;
        let mut whole = self.whole.into_iter();
        while !rest.is_empty() {
            let index = at / PIECE_BYTES;
            let start = at % PIECE_BYTES;
            let (part, tail) = rest.split_at(rest.len().min(PIECE_BYTES - start));
            if part.len() == PIECE_BYTES {
                let piece = whole.next().expect("a whole part has its piece");
                match pieces.get_mut(index) {
                    Some(old) => replaced.push(std::mem::replace(old, piece)),
                    None => pieces.push(piece),
                }
            } else {
                if index == pieces.len() {
                    pieces.push(Piece::Own(Arc::default()));
                }
                overwrite(pieces[index].edit(start + part.len(), &mut replaced), start, part);
            }
            at += part.len();
            rest = tail;
        }
        replaced
    }
}

/// Zeros from the end of `pieces` to `offset`.
fn fill_gap(pieces: &mut Vec<Piece>, offset: usize, replaced: &mut Vec<Piece>) {
    let start = pieces.len().saturating_sub(1) * PIECE_BYTES;
    if let Some(last) = pieces.last_mut()
        && start + last.as_slice().len() < offset
        && last.as_slice().len() < PIECE_BYTES
    {
        let length = PIECE_BYTES.min(offset - start);
        last.edit(length, replaced).resize(length, 0);
    }
    while pieces.len() * PIECE_BYTES < offset {
        let length = PIECE_BYTES.min(offset - pieces.len() * PIECE_BYTES);
        pieces.push(Piece::Slice(Bytes::from_static(&ZEROS[..length])));
    }
}

fn overwrite(value: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    value.resize(value.len().max(offset), 0);
    let (over, past) = bytes.split_at(bytes.len().min(value.len() - offset));
    value[offset..offset + over.len()].copy_from_slice(over);
    value.extend_from_slice(past);
}

impl Piece {
    /// The piece's own memory, if another version holds it too.
    pub(super) fn shared_bytes(&self) -> usize {
        match self {
            Self::Own(bytes) if Arc::strong_count(bytes) > 1 => bytes.capacity(),
            Self::Own(_) | Self::Slice(_) => 0,
        }
    }

    /// The piece's length, if it has no memory of its own.
    pub(super) fn sliced_bytes(&self) -> usize {
        match self {
            Self::Slice(bytes) => bytes.len(),
            Self::Own(_) => 0,
        }
    }

    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Slice(bytes) => bytes,
            Self::Own(bytes) => bytes,
        }
    }

    fn share(&self) -> Bytes {
        match self {
            Self::Slice(bytes) => bytes.clone(),
            Self::Own(bytes) => Bytes::from_owner(Held(bytes.clone())),
        }
    }

    fn spare_bytes(&self) -> usize {
        match self {
            Self::Slice(_) => 0,
            Self::Own(bytes) => bytes.capacity() - bytes.len(),
        }
    }

    /// Returns the piece's bytes for an edit that makes them at least `length` long. Shared bytes are copied first, and
    /// the old piece goes to `replaced`.
    fn edit(&mut self, length: usize, replaced: &mut Vec<Self>) -> &mut Vec<u8> {
        let alone = match self {
            Self::Slice(_) => false,
            Self::Own(bytes) => Arc::get_mut(bytes).is_some(),
        };
        if !alone {
            let mut copy = Vec::with_capacity(with_spare(length.max(self.as_slice().len())));
            copy.extend_from_slice(self.as_slice());
            replaced.push(std::mem::replace(self, Self::Own(Arc::new(copy))));
        }
        let Self::Own(bytes) = self else { unreachable!("it has its own memory by now") };
        let bytes = Arc::get_mut(bytes).expect("nobody else holds it by now");
        if bytes.capacity() < length {
            bytes.reserve_exact(with_spare(length) - bytes.len());
        }
        bytes
    }
}

/// The capacity for a growing piece: twice its length, as in Redis's SDS.
fn with_spare(length: usize) -> usize {
    (2 * length).min(PIECE_BYTES)
}

#[cfg(test)]
#[path = "rope_tests.rs"]
mod tests;
