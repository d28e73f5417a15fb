//! The entries of a stream. Hot path.
//!
//! Most streams repeat the same field names in every entry. From the second such entry in a row, the names are stored
//! once for the whole run. § Every run has an entry, so that no run begins above an id that can still be added.

use std::ops::{Range, RangeInclusive};

use crate::types::stream::id::StreamId;
use crate::types::stream::layout::{Packer, Part, Stream, Unpacker};

/// Longer field names are not shared, which bounds how much larger an entry is than its element.
const SHARED_NAMES_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub struct StreamEntry<'a> {
    pub id: StreamId,
    names: &'a [u8],
    values: &'a [u8],
}

impl<'a> StreamEntry<'a> {
    /// Each field's name and value. There is at least one field, and names may repeat.
    pub fn fields(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone + use<'a> {
        let mut names = Unpacker(self.names);
        let mut values = Unpacker(self.values);
        std::iter::from_fn(move || {
            let name = (!names.0.is_empty()).then(|| names.text())?;
            Some((name, if names.0.is_empty() { values.0 } else { values.text() }))
        })
    }

    /// About the size of all names and values.
    pub fn bytes(&self) -> usize {
        self.names.len() + self.values.len()
    }
}

impl Stream {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.part(Part::Entries).len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An estimate of the work on `count` entries; see `Tree::work_bytes`.
    pub fn work_bytes(&self, count: usize) -> usize {
        self.part(Part::Entries).work_bytes(count).saturating_add(self.part(Part::Fields).work_bytes(count))
    }

    pub fn id_at(&self, rank: usize) -> Option<StreamId> {
        self.part(Part::Entries).get(rank).map(id_of)
    }

    /// The id of the last entry. `Figures::last_id` may be larger.
    pub fn top_id(&self) -> Option<StreamId> {
        self.part(Part::Entries).last().map(id_of)
    }

    /// The number of entries below `id`.
    pub fn rank_of(&self, id: StreamId) -> usize {
        self.part(Part::Entries).lower_bound(Packer::default().id(id).as_bytes())
    }

    /// The ranks of the entries above `id`.
    pub fn ranks_after(&self, id: StreamId) -> Range<usize> {
        id.next().map_or(self.len(), |next| self.rank_of(next))..self.len()
    }

    pub fn ranks_within(&self, ids: RangeInclusive<StreamId>) -> Range<usize> {
        let start = self.rank_of(*ids.start());
        start..self.ranks_after(*ids.end()).start.max(start)
    }

    /// The entries of those `ranks` that exist.
    pub fn entries(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = StreamEntry<'_>> + ExactSizeIterator {
        self.part(Part::Entries).range(ranks).map(|element| self.unpack_entry(element))
    }

    pub fn entry(&self, id: StreamId) -> Option<StreamEntry<'_>> {
        let (_, element) = self.part(Part::Entries).find(Packer::default().id(id).as_bytes()).ok()?;
        Some(self.unpack_entry(element))
    }

    /// Appends an entry, and leaves the figures to the caller. `id` is above every entry's, and `words` are the names
    /// and values of at least one field, in turn.
    pub fn push<W: AsRef<[u8]>>(&mut self, id: StreamId, words: impl Iterator<Item = W> + Clone) {
        let mut names = Packer::default();
        let mut element = Packer::default();
        for name in words.clone().step_by(2) {
            names.text(name.as_ref());
        }
        assert!(!names.as_bytes().is_empty(), "an entry has a field");
        element.id(id).text(if self.share_names(id, names.as_bytes()) { &[] } else { names.as_bytes() });
        let mut values = words.skip(1).step_by(2).peekable();
        while let Some(value) = values.next() {
            if values.peek().is_some() {
                element.text(value.as_ref());
            } else {
                element.bytes(value.as_ref());
            }
        }
        self.part_mut(Part::Entries).push(element.as_bytes());
    }

    /// Removes an entry, and says whether it existed. The figures are left to the caller.
    pub fn remove(&mut self, id: StreamId) -> bool {
        let Ok((rank, _)) = self.part(Part::Entries).find(Packer::default().id(id).as_bytes()) else { return false };
        self.part_mut(Part::Entries).remove(rank..rank + 1);
        if let Some(run) = self.run_of(id) {
            let start_of = |run| self.part(Part::Fields).get(run).map_or(self.len(), |at| self.rank_of(id_of(at)));
            if start_of(run) == start_of(run + 1) {
                self.part_mut(Part::Fields).remove(run..run + 1);
            }
        }
        true
    }

    /// Removes the oldest entries in O(log n). Panics if there are fewer than `count`.
    pub fn remove_first(&mut self, count: usize) {
        if count == 0 {
            return;
        }
        self.part_mut(Part::Entries).remove(0..count);
        let unused = self.id_at(0).map_or(self.part(Part::Fields).len(), |first| self.run_of(first).unwrap_or(0));
        if unused > 0 {
            self.part_mut(Part::Fields).remove(0..unused);
        }
    }

    /// Whether the new entry `id` can leave out its `names`. A run begins if the previous entry has the same ones.
    fn share_names(&mut self, id: StreamId, names: &[u8]) -> bool {
        if self.part(Part::Fields).last().is_some_and(|run| behind_id(run).0 == names) {
            return true;
        }
        let begins_run = names.len() <= SHARED_NAMES_BYTES_MAX
            && self.part(Part::Entries).last().is_some_and(|previous| behind_id(previous).text() == names);
        if begins_run {
            self.part_mut(Part::Fields).push(Packer::default().id(id).bytes(names).as_bytes());
        }
        begins_run
    }

    /// The rank of the last run that begins at or below `id`.
    fn run_of(&self, id: StreamId) -> Option<usize> {
        self.part(Part::Fields).partition_point(|run| id_of(run) <= id).checked_sub(1)
    }

    fn unpack_entry<'a>(&'a self, element: &'a [u8]) -> StreamEntry<'a> {
        let mut rest = Unpacker(element);
        let id = rest.id();
        let mut names = rest.text();
        if names.is_empty() {
            let run = self.run_of(id).and_then(|run| self.part(Part::Fields).get(run));
            names = behind_id(run.expect("an entry without names lies in a run")).0;
        }
        StreamEntry { id, names, values: rest.0 }
    }
}

fn id_of(element: &[u8]) -> StreamId {
    Unpacker(element).id()
}

fn behind_id(element: &[u8]) -> Unpacker<'_> {
    let mut rest = Unpacker(element);
    rest.id();
    rest
}
