//! Adding items to a cuckoo filter, removing them, and compacting its layers. Hot path.
//!
//! Work is counted in *probes*, each a look at one bucket. § The counts follow from the filter's bytes alone, so a
//! limit on them stops every replica at the same place.

use std::cell::Cell;

use crate::types::cuckoo::filter::{CuckooFilter, FREE, Fingerprint};
use crate::types::cuckoo::header::{Header, Layer};

/// The most probes of one command. They can take half a minute.
pub const PROBE_COUNT_MAX: usize = 1 << 27;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Insertion {
    Inserted,
    /// The filter does not scale.
    Full,
    /// Another layer would pass a limit.
    TooLarge,
}

impl CuckooFilter {
    /// Stores at most one new page, and adds its work to `probe_count`. A refusal leaves the filter as it was.
    pub fn insert(&mut self, fingerprint: Fingerprint, probe_count: &mut usize) -> Insertion {
        let mut header = self.header();
        let is_placed = header.layers().rev().any(|layer| self.place(layer, fingerprint, probe_count))
            || self.displace(&header, fingerprint, probe_count);
        if !is_placed {
            if header.dimensions.expansion == 0 {
                return Insertion::Full;
            }
            header.layer_count += 1;
            if !header.is_sound() {
                return Insertion::TooLarge;
            }
            let is_placed = self.place(header.layer(header.layer_count - 1), fingerprint, probe_count);
            assert!(is_placed, "a new layer is empty");
        }
        header.item_count = header.item_count.saturating_add(1);
        self.set_header(&header);
        Insertion::Inserted
    }

    /// Removes one copy of the fingerprint, and compacts the filter if that is due. False if there is no copy.
    pub fn remove(&mut self, fingerprint: Fingerprint) -> bool {
        let mut header = self.header();
        let find = |layer: Layer| Some((layer, layer.find(self.tree(), fingerprint, fingerprint.byte)?));
        let Some((layer, offset)) = header.layers().rev().find_map(find) else { return false };
        self.exchange(layer, offset, FREE);
        header.item_count = header.item_count.saturating_sub(1);
        header.delete_count = header.delete_count.saturating_add(1);
        if header.is_compaction_due(0) {
            let mut probe_count = 0;
            while header.layer_count > 1 && self.drain(header.layer_count - 1, &mut header, &mut probe_count) {}
            header.delete_count = 0;
        }
        self.set_header(&header);
        true
    }

    /// Moves as many fingerprints as possible into older layers, and drops the newest layers if they end up empty.
    pub fn compact(&mut self) {
        self.compact_from(0);
    }

    /// Like [`Self::compact`], for a command that has made `probe_count` probes already.
    pub(super) fn compact_from(&mut self, mut probe_count: usize) {
        let mut header = self.header();
        for index in (1..header.layer_count).rev() {
            self.drain(index, &mut header, &mut probe_count);
        }
        self.set_header(&Header { delete_count: 0, ..header });
    }

    /// Moves each fingerprint of a layer into the oldest layer that has a free place for it, and says whether all have
    /// moved. The newest layer is then dropped. A compaction that runs out of probes leaves a valid filter.
    fn drain(&mut self, index: usize, header: &mut Header, probe_count: &mut usize) -> bool {
        let layer = header.layer(index);
        let mut is_drained = true;
        let mut page = Vec::new();
        for number in 0..layer.array.stored_ranks(self.tree()).len() {
            let (start, bytes) = layer.array.stored_page(self.tree(), number);
            bytes.clone_into(&mut page);
            for (offset, byte) in (start..).zip(&mut page).filter(|(_, byte)| **byte != FREE) {
                // An older layer has no more buckets than this one, so the bucket's number has enough bits.
                let fingerprint = Fingerprint { byte: *byte, bucket: (offset / layer.bucket_size) as u64 };
                let has_moved = *probe_count < PROBE_COUNT_MAX
                    && header.layers().take(index).any(|older| self.place(older, fingerprint, probe_count));
                if has_moved {
                    *byte = FREE;
                }
                is_drained &= has_moved;
            }
            layer.array.write(self.tree_mut(), start, &page);
        }
        if is_drained && index + 1 == header.layer_count {
            let ranks = layer.array.stored_ranks(self.tree());
            self.tree_mut().remove(ranks);
            header.layer_count = index;
        }
        is_drained
    }

    /// Takes a free place in one of the fingerprint's two buckets, if there is one.
    #[inline]
    fn place(&mut self, layer: Layer, fingerprint: Fingerprint, probe_count: &mut usize) -> bool {
        *probe_count += 2;
        let offset = layer.find(self.tree(), fingerprint, FREE);
        offset.map(|offset| self.exchange(layer, offset, fingerprint.byte)).is_some()
    }

    /// Frees a place in the newest layer, where both of the fingerprint's buckets are full. The fingerprint displaces
    /// another, which goes to its own other bucket, and so on. If no free place turns up, all steps are undone.
    #[cold]
    fn displace(&mut self, header: &Header, mut homeless: Fingerprint, probe_count: &mut usize) -> bool {
        let layer = header.layer(header.layer_count - 1);
        let steps = 0..usize::from(header.dimensions.displacement_count);
        let victim_offset = |bucket, step| layer.bucket_offset(bucket) + step % layer.bucket_size;
        for step in steps.clone() {
            *probe_count += 2;
            homeless.byte = self.exchange(layer, victim_offset(homeless.bucket, step), homeless.byte);
            homeless.bucket = homeless.other_bucket();
            if let Some(offset) = layer.find_in_bucket(self.tree(), homeless.bucket, FREE) {
                self.exchange(layer, offset, homeless.byte);
                return true;
            }
        }
        for step in steps.rev() {
            *probe_count += 1;
            homeless.bucket = homeless.other_bucket();
            homeless.byte = self.exchange(layer, victim_offset(homeless.bucket, step), homeless.byte);
        }
        false
    }

    /// Stores a byte, and returns the one that was there.
    #[inline]
    fn exchange(&mut self, layer: Layer, offset: usize, byte: u8) -> u8 {
        let old = Cell::new(FREE);
        layer.array.edit(self.tree_mut(), offset, |rest| old.set(std::mem::replace(&mut rest[0], byte)));
        old.get()
    }
}
