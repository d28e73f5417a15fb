//! What an entry reports beside its ops when it is applied: reads and writes for client tracking, and actions.

use crate::proposal::chunk::Item;
use crate::proposal::notice::{Action, TrackingNotice};

/// Limit on the memory of an entry's notices, since a script can read any number of keys.
const BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct Notices {
    /// Each with the number of the op that it precedes.
    list: Vec<(u32, TrackingNotice)>,
    bytes: usize,
    /// The number and the bytes of the notices that belong to finished requests.
    kept_count: usize,
    kept_bytes: usize,
    /// The number of notices before the chunk under way.
    chunk_start: usize,
}

impl Notices {
    /// Adds a notice for the command that has logged the ops from `first_op` up to `op_count`.
    pub fn add(&mut self, first_op: u32, op_count: u32, notice: TrackingNotice) {
        self.bytes += notice.bytes();
        let lacks_op = matches!(notice, TrackingNotice::Author(_)) && first_op == op_count;
        if !self.have_overflowed() && !lacks_op {
            self.list.push((first_op, notice));
        }
    }

    pub fn add_action(&mut self, op_count: u32, action: Action) {
        self.list.push((op_count, TrackingNotice::Action(action)));
    }

    pub fn have_overflowed(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    pub fn begin_chunk(&mut self) {
        self.chunk_start = self.list.len();
    }

    /// Removes the notices of the chunk under way, and returns them.
    pub fn take_chunk(&mut self) -> Vec<TrackingNotice> {
        self.kept_count = self.chunk_start;
        self.list.drain(self.chunk_start..).map(|(_, notice)| notice).collect()
    }

    pub fn keep(&mut self) {
        self.kept_count = self.list.len();
        self.kept_bytes = self.bytes;
    }

    pub fn discard(&mut self) {
        self.list.truncate(self.kept_count);
        self.bytes = self.kept_bytes;
    }

    /// Appends the entry's `op_count` ops to `items` in runs, with the notices between them.
    pub fn place_among_ops(&mut self, op_count: u32, items: &mut Vec<Item>) {
        let mut placed_count = 0;
        for (first_op, notice) in self.list.drain(..) {
            if first_op > placed_count {
                items.push(Item::Evaluated(first_op - placed_count));
            }
            placed_count = first_op;
            items.push(Item::TrackingNotice(notice));
        }
        if op_count > placed_count {
            items.push(Item::Evaluated(op_count - placed_count));
        }
        if self.have_overflowed() {
            items.push(Item::TrackingNotice(TrackingNotice::Overflowed));
        }
    }
}
