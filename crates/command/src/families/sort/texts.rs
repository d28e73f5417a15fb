//! A sequence of byte strings in one buffer, so that sorting allocates nothing per element.

use kvorum_keyspace::{FETCHED_BYTES_AT_ONCE, Fetch, Place, Urgency};
use kvorum_protocol::Reply;

/// Handling a text takes about as long as copying this many bytes, beside the text's own.
const TEXT_WORK_BYTES: usize = 64;
/// What a text takes beside its bytes.
const END_BYTES: usize = size_of::<usize>() + size_of::<bool>();

/// Each text may be missing, as the value of a key that does not exist is.
#[derive(Debug, Default)]
pub struct Texts {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    is_present: Vec<bool>,
}

impl Texts {
    /// Allocates each buffer once.
    pub(super) fn copy_of<'a>(texts: impl ExactSizeIterator<Item = &'a [u8]> + Clone) -> Self {
        let mut copy = Self {
            bytes: Vec::with_capacity(texts.clone().map(<[u8]>::len).sum()),
            ends: Vec::with_capacity(texts.len()),
            is_present: Vec::with_capacity(texts.len()),
        };
        texts.for_each(|text| copy.push([text]));
        copy
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// The length of all texts together.
    pub fn byte_count(&self) -> usize {
        self.bytes.len()
    }

    pub fn get(&self, index: usize) -> Option<&[u8]> {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        self.is_present[index].then(|| &self.bytes[start..self.ends[index]])
    }

    /// All texts, with the empty text for a missing one.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|index| self.get(index).unwrap_or_default())
    }

    /// Appends the text that consists of these pieces.
    pub fn push<'a>(&mut self, pieces: impl IntoIterator<Item = &'a [u8]>) {
        pieces.into_iter().for_each(|piece| self.bytes.extend_from_slice(piece));
        self.ends.push(self.bytes.len());
        self.is_present.push(true);
    }

    /// Appends a text of this length for [`Self::fill_in`].
    pub fn push_blank(&mut self, bytes: usize) {
        self.bytes.resize(self.bytes.len() + bytes, 0);
        self.push([]);
    }

    /// Blocks. Reads cold strings into the blanks with these indexes.
    pub(super) fn fill_in(&mut self, mut cold: Vec<(usize, Place)>) {
        while !cold.is_empty() {
            let mut ends = Vec::new();
            let mut places = Vec::new();
            let mut bytes = 0;
            while let Some((index, place)) = cold.pop_if(|_| bytes < FETCHED_BYTES_AT_ONCE) {
                bytes += place.bytes().len();
                ends.push(self.ends[index]);
                places.push(place);
            }
            for (end, string) in ends.into_iter().zip(Fetch::begin(places, Urgency::Awaited).wait()) {
                self.bytes[end - string.len()..end].copy_from_slice(&string);
            }
        }
    }

    pub fn push_missing(&mut self) {
        self.ends.push(self.bytes.len());
        self.is_present.push(false);
    }

    /// The memory that appending a text of `bytes` allocates.
    pub fn growth_bytes(&self, bytes: usize) -> usize {
        let needed = self.bytes.len() + bytes;
        let capacity = self.bytes.capacity();
        let of_ends = if self.len() == self.ends.capacity() { 2 * self.len() * END_BYTES } else { 0 };
        of_ends + if needed > capacity { needed.max(2 * capacity) } else { 0 }
    }

    /// The most memory that collecting `count` texts of `bytes` together takes, with the buffers that are outgrown.
    pub fn peak_bytes(count: usize, bytes: usize) -> usize {
        3 * (bytes + count * END_BYTES)
    }

    /// An estimate of the work of going through all texts once.
    pub fn work_bytes(&self) -> usize {
        self.bytes.len() + self.len() * TEXT_WORK_BYTES
    }

    pub fn reply(&self, reply: &mut Reply) {
        reply.array(self.len());
        // A buffer that grew by steps would leave its outgrown copies resident beside the texts. If the memory is
        // refused, the reply is discarded, as it would be halfway.
        if reply.meter().is_some() {
            let digit_count = |text: &[u8]| text.len().checked_ilog10().map_or(1, |log| log as usize + 1);
            let framing_bytes: usize = self.iter().map(|text| "$\r\n\r\n".len() + digit_count(text)).sum();
            reply.make_room(self.bytes.len() + framing_bytes);
        }
        for index in 0..self.len() {
            match self.get(index) {
                Some(text) => reply.bulk(text),
                None => reply.null(),
            }
        }
    }
}
