//! Which records of a sub-table are cache keys under `evict-only`: one bit for each record, in the records' order.
//!
//! With the bits, neither a change of a key nor the search for victims has to look at a name.

use smallvec::SmallVec;

const WORD_BITS: usize = u64::BITS as usize;

/// `None` if no bit is set. Otherwise the last word is not 0.
#[derive(Debug, Default)]
pub struct CacheBits(Option<Box<SmallVec<u64, 2>>>);

impl CacheBits {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn get(&self, record: usize) -> bool {
        self.words().get(record / WORD_BITS).is_some_and(|word| word >> (record % WORD_BITS) & 1 == 1)
    }

    /// The first cache key at `record` or behind it.
    #[inline]
    pub fn next(&self, record: usize) -> Option<usize> {
        let mut index = record / WORD_BITS;
        let words = self.words();
        let mut word = words.get(index)? & !below(record);
        while word == 0 {
            index += 1;
            word = *words.get(index)?;
        }
        Some(index * WORD_BITS + word.trailing_zeros() as usize)
    }

    pub fn set(&mut self, record: usize) {
        let words = self.0.get_or_insert_default();
        words.resize(words.len().max(record / WORD_BITS + 1), 0);
        words[record / WORD_BITS] |= 1 << (record % WORD_BITS);
    }

    pub fn clear(&mut self, record: usize) {
        if let Some(word) = self.0.as_mut().and_then(|words| words.get_mut(record / WORD_BITS)) {
            *word &= !(1 << (record % WORD_BITS));
            self.trim();
        }
    }

    /// Makes a place for a new record, whose bit is not set.
    pub fn insert(&mut self, record: usize) {
        let Some(words) = &mut self.0 else { return };
        let mut staying = below(record);
        let mut carry = 0;
        for word in words.iter_mut().skip(record / WORD_BITS) {
            let moving = *word & !staying;
            *word = *word & staying | moving << 1 | carry;
            staying = 0;
            carry = moving >> (WORD_BITS - 1);
        }
        if carry != 0 {
            words.push(carry);
        }
    }

    pub fn remove(&mut self, record: usize) {
        let Some(words) = &mut self.0 else { return };
        let mut staying = below(record);
        for index in record / WORD_BITS..words.len() {
            let carry = words.get(index + 1).map_or(0, |next| next << (WORD_BITS - 1));
            words[index] = words[index] & staying | words[index] >> 1 & !staying | carry;
            staying = 0;
        }
        self.trim();
    }

    /// Keeps the bits of the first `len` records, and returns those of the others.
    pub fn split_off(&mut self, len: usize) -> Self {
        let whole = std::mem::take(self);
        let mut upper = Self::default();
        for record in whole.records() {
            match record.checked_sub(len) {
                Some(record) => upper.set(record),
                None => self.set(record),
            }
        }
        upper
    }

    /// Adds the bits of `upper` behind those of the first `len` records.
    pub fn append(&mut self, len: usize, upper: &Self) {
        for record in upper.records() {
            self.set(len + record);
        }
    }

    /// For defragmentation.
    pub fn allocation(&mut self) -> Option<&mut Box<SmallVec<u64, 2>>> {
        self.0.as_mut()
    }

    fn trim(&mut self) {
        let Some(words) = &mut self.0 else { return };
        while words.last() == Some(&0) {
            words.pop();
        }
        self.0.take_if(|words| words.is_empty());
    }

    fn records(&self) -> impl Iterator<Item = usize> {
        std::iter::successors(self.next(0), |record| self.next(record + 1))
    }

    #[inline]
    fn words(&self) -> &[u64] {
        self.0.as_deref().map_or(&[], |words| words)
    }
}

/// The bits of the record's word that belong to earlier records.
fn below(record: usize) -> u64 {
    (1 << (record % WORD_BITS)) - 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Dice;

    #[test]
    fn the_bits_follow_a_list_of_flags_through_every_change() {
        let mut bits = CacheBits::default();
        let mut model = Vec::new();
        let mut dice = Dice::new(7);
        for step in 0..6000 {
            let record = dice.below(model.len() + 1);
            let grows = dice.below(10) < if step < 3000 { 6 } else { 3 };
            if grows || record == model.len() {
                model.insert(record, dice.below(1 + step / 500 % 4) == 0);
                bits.insert(record);
                if model[record] {
                    bits.set(record);
                }
            } else if step % 5 == 0 {
                model[record] = false;
                bits.clear(record);
            } else {
                assert_eq!(bits.get(record), model.remove(record));
                bits.remove(record);
            }
            let upper = bits.split_off(record);
            assert!(bits.next(record).is_none());
            bits.append(record, &upper);
            assert!(bits.records().eq((0..model.len()).filter(|record| model[*record])), "step {step}");
            assert_eq!(bits.is_empty(), !model.contains(&true));
        }
    }
}
