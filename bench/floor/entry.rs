//! Entries, the requests in them, and the table that they are applied to.
//!
//! ```text
//! entry  whole length u32 | number of SETs u32 | the SETs as their clients sent them          little-endian
//! ```

pub const HEADER_BYTES: usize = 8;
/// From this average size of a SET on, the disk's bandwidth matters more than the hand-overs.
const HEAVY_BYTES_MIN: usize = 1024;

type FirstWords<'a> = [&'a [u8]; 3];

#[derive(Default)]
pub struct Table(foldhash::HashMap<Box<[u8]>, Vec<u8>>);

pub fn seal(entry: &mut [u8], count: usize) {
    let header = [entry.len() as u32, count as u32].map(u32::to_le_bytes);
    entry[..HEADER_BYTES].copy_from_slice(header.as_flattened());
}

/// The complete entries at the start of `bytes`.
pub fn entries(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || bytes.split_off(..u32::from_le_bytes(*bytes.first_chunk()?) as usize))
}

pub fn is_heavy(entry: &[u8]) -> bool {
    entry[4..].first_chunk().is_some_and(|count| entry.len() >= HEAVY_BYTES_MIN * u32::from_le_bytes(*count) as usize)
}

/// The first request's number of words, its first three words, and the bytes behind it. `None` if it is incomplete.
#[inline]
pub fn split_request(mut bytes: &[u8]) -> Option<(usize, FirstWords<'_>, &[u8])> {
    let count = take_length(&mut bytes)?;
    let mut words = [&[][..]; 3];
    for position in 0..count {
        let length = take_length(&mut bytes)?;
        let word = &bytes.split_off(..length + 2)?[..length];
        words.get_mut(position).into_iter().for_each(|place| *place = word);
    }
    Some((count, words, bytes))
}

#[inline]
fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    let digit_count = bytes.get(1..)?.iter().position(|byte| !byte.is_ascii_digit())?;
    let digits = &bytes.split_off(..digit_count + 3)?[1..=digit_count];
    Some(digits.iter().fold(0, |length, digit| 10 * length + usize::from(digit - b'0')))
}

impl Table {
    pub fn apply(&mut self, mut sets: &[u8]) {
        while let Some((_, [_, key, value], rest)) = split_request(sets) {
            match self.0.get_mut(key) {
                Some(stored) => value.clone_into(stored),
                None => drop(self.0.insert(key.into(), value.into())),
            }
            sets = rest;
        }
    }
}
