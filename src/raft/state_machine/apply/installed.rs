//! Applies evaluated ops on their leader by installing the records that the evaluation has made. Hot path.

use super::EntryRun;
use crate::command::Outline;
use crate::command::op::{self, DecodeError};
use crate::keyspace::Time;
use crate::raft::proposal::{Chunk, Item};

impl EntryRun<'_> {
    /// Applies a chunk by installing its evaluation's results, and removes its items. Does nothing if the chunk has no
    /// results.
    ///
    /// § While somebody listens for changes, the ops are run instead, since only they record events. A listener that
    /// comes after this check finds the buckets busy, so its first read sees the whole entry.
    #[inline]
    pub(super) fn install(&mut self, chunk: &mut Chunk) -> Result<(), DecodeError> {
        let (state, stamp) = (self.state, self.facts.stamp);
        let Some(results) = chunk.results.take().filter(|_| self.next_op == 0 && !state.keyspace.is_journal_on())
        else {
            return Ok(());
        };
        state.keyspace.install(*results, self.index, stamp);
        for item in std::mem::take(&mut chunk.items) {
            if let Item::Cue(cue) = item {
                self.report.add_cue(cue, self.next_op, &state.keyspace, Time::new(stamp, stamp));
                continue;
            }
            let op = op::decode(&mut self.ops)?.ok_or(DecodeError::Short { have: 0, need: op::HEADER_BYTES })?;
            self.next_op += 1;
            if state.waiters.is_in_use() {
                state.waiters.note_applied(Outline::of(&op));
            }
        }
        self.warm_at = self.next_op;
        Ok(())
    }
}
