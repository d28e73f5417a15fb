//! How far a group has followed each stream (`topology/followed.rs`). Pure.
//!
//! A step is logged only if [`Cursors::admits`] it, with no other entry in flight (`proposer/following.rs`). So links
//! of several nodes may race, and a link may repeat a batch whose outcome it does not know.

use kvorum_protocol::slot::{KeySlot, KeySlotRanges};
use serde::{Deserialize, Serialize};

use crate::state_machine::following::ResumePoint;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Cursors {
    /// That of the meta group's record.
    pub generation: u64,
    pub is_following: bool,
    /// Some of the group's key slots have no whole and current copy.
    pub is_loading: bool,
    /// No two share a key slot.
    pub all: Vec<(Cursor, KeySlotRanges)>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Cursor {
    pub stream: u64,
    /// Names the last batch. Links draw their tags at random.
    pub tag: u64,
    /// `None` while a snapshot is loaded.
    pub point: Option<ResumePoint>,
    pub is_void: bool,
    pub result: BatchResult,
}

/// How the writes of a batch have fared. Replicas may differ in this, so nothing that is replicated depends on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchResult {
    #[default]
    Applied,
    /// A replay over a snapshot has skipped a write, and cannot tell whether it failed.
    Doubted,
    Failed(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum StreamStep {
    Begin {
        generation: u64,
    },
    End {
        generation: u64,
    },
    /// The stream's keys may be incomplete. They stay until a new copy replaces them, but are not read.
    Void {
        stream: u64,
    },
    /// § Shares an entry with the batch's ops, and counts only behind the batch with the tag `extends`.
    Batch {
        generation: u64,
        stream: u64,
        extends: Option<u64>,
        tag: u64,
        place: BatchPlace,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum BatchPlace {
    /// A snapshot of these key slots begins, and takes them over from older streams.
    Copy(KeySlotRanges),
    Load,
    Advance(ResumePoint),
}

impl Cursors {
    pub fn of(&self, stream: u64) -> Option<&Cursor> {
        self.all.iter().map(|(cursor, _)| cursor).find(|cursor| cursor.stream == stream)
    }

    pub fn admits(&self, step: &StreamStep) -> bool {
        match step {
            StreamStep::Begin { generation } | StreamStep::End { generation } => *generation > self.generation,
            StreamStep::Void { stream } => self.of(*stream).is_some_and(|cursor| !cursor.is_void),
            StreamStep::Batch { generation, stream, extends, place, .. } => {
                let cursor = self.of(*stream);
                let holds = match place {
                    BatchPlace::Copy(own) => {
                        self.all.iter().all(|(other, held)| other.stream <= *stream || !held.meets(own))
                    }
                    BatchPlace::Load | BatchPlace::Advance(_) => cursor.is_some(),
                };
                let is_next = cursor.map(|cursor| (cursor.tag, cursor.is_void)) == extends.map(|tag| (tag, false));
                self.is_following && *generation == self.generation && holds && is_next
            }
        }
    }

    /// The key slots whose snapshot is loaded in part.
    pub(super) fn unfinished(&self) -> Vec<KeySlot> {
        self.all.iter().filter(|(cursor, _)| cursor.point.is_none()).flat_map(|(_, held)| held.iter()).collect()
    }

    /// `owns` tells the group's key slots.
    pub(super) fn apply(&mut self, step: StreamStep, result: BatchResult, owns: &dyn Fn(KeySlot) -> bool) {
        match step {
            StreamStep::Begin { generation } => *self = Self { generation, is_following: true, ..Self::default() },
            StreamStep::End { generation } => *self = Self { generation, ..Self::default() },
            StreamStep::Void { stream } => self.of_admitted(stream).is_void = true,
            StreamStep::Batch { stream, tag, place: BatchPlace::Copy(own), .. } => {
                self.all.retain(|(_, held)| !held.meets(&own));
                self.all.push((Cursor { stream, tag, ..Cursor::default() }, own));
            }
            StreamStep::Batch { stream, tag, place: place @ (BatchPlace::Load | BatchPlace::Advance(_)), .. } => {
                let point = if let BatchPlace::Advance(point) = place { Some(point) } else { None };
                let cursor = self.of_admitted(stream);
                let before = std::mem::replace(cursor, Cursor { stream, tag, point, result, is_void: false });
                if before.point.is_some() == cursor.point.is_some() {
                    return;
                }
            }
        }
        let whole = self.all.iter().filter(|(cursor, _)| cursor.point.is_some() && !cursor.is_void);
        let count = whole.flat_map(|(_, held)| held.iter()).filter(|key_slot| owns(*key_slot)).count();
        self.is_loading = self.is_following && count < KeySlot::all().filter(|key_slot| owns(*key_slot)).count();
    }

    fn of_admitted(&mut self, stream: u64) -> &mut Cursor {
        &mut self
            .all
            .iter_mut()
            .find(|(cursor, _)| cursor.stream == stream)
            .expect("the proposer has checked the step")
            .0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_batch_counts_twice_or_out_of_order_or_over_a_newer_stream() {
        let batch = |stream, extends, tag, place| StreamStep::Batch { generation: 1, stream, extends, tag, place };
        let copy = |slots: std::ops::Range<u16>| BatchPlace::Copy(slots.filter_map(KeySlot::new).collect());
        let advance = || BatchPlace::Advance(ResumePoint { replication_id: String::new(), offset: 0, database: 0 });
        let mut cursors = Cursors::default();
        for (step, is_admitted, is_loading) in [
            (batch(1, None, 10, copy(0..9)), false, false),
            (StreamStep::Begin { generation: 1 }, true, true),
            (batch(1, None, 10, advance()), false, true),
            (batch(1, None, 10, copy(0..9)), true, true),
            (batch(1, Some(10), 11, advance()), true, true),
            (batch(1, Some(10), 11, advance()), false, true),
            (batch(1, Some(12), 13, advance()), false, true),
            (batch(2, None, 20, copy(9..99)), true, true),
            (batch(2, Some(20), 21, advance()), true, false),
            (StreamStep::Void { stream: 1 }, true, true),
            (batch(1, Some(11), 12, advance()), false, true),
            (batch(3, None, 30, copy(0..16)), true, true),
            (batch(3, Some(30), 31, advance()), true, false),
            (batch(2, Some(21), 22, advance()), false, false),
            (batch(2, None, 23, copy(9..99)), false, false),
            (StreamStep::End { generation: 2 }, true, false),
            (batch(3, None, 32, copy(0..16)), false, false),
            (StreamStep::Begin { generation: 1 }, false, false),
        ] {
            assert_eq!(cursors.admits(&step), is_admitted, "{step:?}");
            if is_admitted {
                cursors.apply(step.clone(), BatchResult::Applied, &|key_slot| key_slot.get() < 16);
            }
            assert_eq!(cursors.is_loading, is_loading, "{step:?}");
        }
    }
}
