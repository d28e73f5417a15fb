//! Evaluating transactions and scripts while earlier entries are still in flight. Hot path.
//!
//! The scratch keyspace keeps the keys that evaluated entries have written, until those entries are applied. This
//! *overlay* and the applied data together are what the next entry will find, except where an op in flight was not run
//! on the scratch keyspace: a plain write, a planned transaction, an attempt of a blocked client, an expiry or an
//! eviction.
//!
//! * § The key slots of such ops are *blocked*. A request that declares a key in a blocked key slot waits until all
//!   entries are applied. A request that reaches such a key while it runs is evaluated again after that. A flush or a
//!   step of a slot move blocks all key slots, and so does an op that may follow a compaction rule.
//! * § When the scratch keyspace is emptied, as after a discarded write, all ops in flight count as not run on it.
//! * § A watch is broken only when a write is applied. A watching transaction therefore waits until all entries are
//!   applied.
//! * § openraft may refuse one entry and accept the next. So the overlay is used only if every entry that was proposed
//!   since the window was last empty has been appended (`Round::is_all_appended`). The overlay ends with its
//!   leadership.

use std::sync::Arc;

use kvorum_command::{Copies, Outline, Precision};
use kvorum_keyspace::{Keyspace, Scratch};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::planted::{self, Bug};

use crate::proposal::{Submission, Window};

/// With more bytes than this in flight, an evaluation waits for the entries instead of searching their ops.
const IN_FLIGHT_BYTES_MAX: usize = 256 << 10;
/// The most that one entry may have to copy because the overlay holds its values.
const COPIED_BYTES_MAX: u64 = 512 << 10;

#[derive(Debug, Default)]
pub struct Overlay {
    /// Created for the first transaction or script. `None` before that, and while another thread evaluates.
    pub scratch: Option<Box<Scratch>>,
    /// While the scratch keyspace holds keys: the window of the leadership that they belong to.
    window: Option<Arc<Window>>,
    /// The scratch keyspace lacks the writes of all entries before this one.
    first_seq: u64,
    /// The entry that was evaluated last.
    last_seq: u64,
}

impl Overlay {
    /// The blocked key slots in ascending order, if `requests` may be evaluated on top of the entries in `window`.
    ///
    /// § No entry may be applied from this call until the evaluation has ended.
    pub fn blocked_key_slots(&self, window: &Arc<Window>, requests: &[Submission]) -> Option<Vec<KeySlot>> {
        let is_own = self.window.as_ref().is_none_or(|own| Arc::ptr_eq(own, window));
        if !is_own || window.in_flight().1 > IN_FLIGHT_BYTES_MAX {
            return None;
        }
        let mut blocked = Vec::new();
        let has_only_keyed_ops = window.all(|entry| {
            let evaluated_bytes = if entry.seq >= self.first_seq { entry.evaluated_bytes } else { 0 };
            Outline::all(&entry.ops[evaluated_bytes..]).all(|op| {
                blocked.extend(op.named_key_slots().chain([op.header.key_slot]));
                !op.concerns_all_keys() && !op.header.code.is_group_wide() && !op.follows_links()
            })
        });
        blocked.sort_unstable();
        let must_wait = |submission: &Submission| {
            submission.chunk.reach().is_some_and(|reach| {
                (reach.has_watches() && !planted::is(Bug::WatchMissesScriptInFlight))
                    || (!blocked.is_empty()
                        && reach.names_any(&|key| blocked.binary_search(&KeySlot::of_key(key)).is_ok()))
            })
        };
        (has_only_keyed_ops && !requests.iter().any(must_wait)).then_some(blocked)
    }

    /// Call this before evaluating an entry for `window`. Drops the keys that the evaluation must not see.
    pub fn begin_entry(&mut self, window: &Arc<Window>, source: &Keyspace) {
        debug_assert!(
            self.window.as_ref().is_none_or(|own| Arc::ptr_eq(own, window)) || window.in_flight().0 == 0,
            "the overlay has outlived its leadership"
        );
        self.window = Some(window.clone());
        self.forget_applied(source);
    }

    /// Call this after evaluating entry `seq`.
    pub fn end_entry(&mut self, window: &Arc<Window>, seq: u64) {
        debug_assert!(seq > self.last_seq, "entries are evaluated out of order");
        self.last_seq = seq;
        if self.scratch.as_ref().is_none_or(|scratch| scratch.is_empty()) {
            self.window = None;
            self.first_seq = seq + 1;
        } else {
            self.window = Some(window.clone());
        }
    }

    /// Drops the keys whose entries are no longer in flight, since their copies keep memory that nothing counts.
    pub fn forget_applied(&mut self, source: &Keyspace) {
        let (Some(window), Some(scratch)) = (&self.window, &mut self.scratch) else { return };
        match window.oldest_seq() {
            Some(seq) => scratch.forget_before(seq),
            None => scratch.clear(source),
        }
        if scratch.is_empty() {
            self.window = None;
        }
    }

    /// Empties the scratch keyspace if the ops of `submissions`, which were not run on it, change much of a value that
    /// it shares. They would have to copy that.
    #[inline]
    pub fn release_for(&mut self, submissions: &[Submission], source: &Keyspace, stamp: Timestamp) {
        let (Some(_), Some(scratch)) = (&self.window, &self.scratch) else { return };
        let ops = submissions.iter().flat_map(|submission| Outline::all(submission.chunk.op_bytes()));
        if scratch.keyspace().bytes() > COPIED_BYTES_MAX
            && Copies::of(ops, scratch.keyspace(), stamp, Precision::Quick).bytes() > COPIED_BYTES_MAX
        {
            self.release(source);
        }
    }

    /// Empties the scratch keyspace. § Apply may call this too, since it holds its turn: an evaluation either holds
    /// that turn itself, or has waited until nothing is left to apply.
    pub fn release(&mut self, source: &Keyspace) {
        if let (Some(_), Some(scratch)) = (&self.window, &mut self.scratch) {
            scratch.clear(source);
            self.window = None;
            self.first_seq = self.last_seq + 1;
        }
    }

    /// When this window frees an entry, [`Self::forget_applied`] may find something to drop.
    pub fn window(&self) -> Option<Arc<Window>> {
        self.window.clone()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_command::OpCode;
    use kvorum_keyspace::{HashSecret, SlotState};
    use kvorum_protocol::Protocol;

    use super::*;
    use crate::proposal::{Chunk, InFlight};

    /// A leader's overlay and window.
    struct Leader {
        overlay: Overlay,
        source: Keyspace,
        window: Arc<Window>,
    }

    impl Leader {
        fn new() -> Self {
            let source = Keyspace::new(HashSecret([1; 4]));
            kvorum_protocol::slot::Slot::all().for_each(|slot| source.set_state(slot, SlotState::Owned));
            let overlay = Overlay { scratch: Some(Box::new(Scratch::new(&source))), ..Overlay::default() };
            Self { overlay, source, window: Arc::default() }
        }

        fn scratch(&mut self) -> &mut Scratch {
            self.overlay.scratch.as_mut().unwrap()
        }

        /// The entry is in flight until the result is dropped.
        fn propose(&mut self, seq: u64, code: OpCode, key: &[u8], is_evaluated: bool) -> impl Sized + use<> {
            let mut chunk = Chunk::new(Protocol::Resp2);
            chunk.push_silent(code, KeySlot::of_key(key), |op| op.bytes(key));
            if is_evaluated {
                self.overlay.begin_entry(&self.window, &self.source);
                self.scratch().begin_entry(seq);
                self.overlay.scratch.as_mut().unwrap().load(&self.source, key).unwrap();
                self.overlay.end_entry(&self.window, seq);
            }
            let evaluated_bytes = if is_evaluated { chunk.op_bytes().len() } else { 0 };
            self.window.enter(InFlight { seq, ops: chunk.take_ops().freeze(), evaluated_bytes, ..InFlight::default() })
        }

        fn blocked(&self) -> Option<Vec<KeySlot>> {
            self.overlay.blocked_key_slots(&self.window, &[])
        }
    }

    #[test]
    fn only_ops_that_the_scratch_keyspace_lacks_block_their_key_slots() {
        let mut leader = Leader::new();
        let _evaluated = leader.propose(1, OpCode::DEL, b"a", true);
        let plain = leader.propose(2, OpCode::DEL, b"b", false);
        assert_eq!(leader.blocked(), Some(vec![KeySlot::of_key(b"b")]));
        drop(plain);
        leader.overlay.scratch.as_mut().unwrap().clear(&leader.source);
        leader.overlay.end_entry(&leader.window, 3);
        assert_eq!(leader.blocked(), Some(vec![KeySlot::of_key(b"a")]));
        let _flush = leader.propose(4, OpCode::FLUSH, b"c", false);
        assert_eq!(leader.blocked(), None);
    }

    #[test]
    fn evaluated_ops_block_their_key_slots_once_the_overlay_is_released() {
        let mut leader = Leader::new();
        let _released = leader.propose(1, OpCode::DEL, b"a", true);
        leader.overlay.release(&leader.source);
        let _held = leader.propose(2, OpCode::DEL, b"b", true);
        assert!(!leader.scratch().holds(b"a"));
        assert_eq!(leader.blocked(), Some(vec![KeySlot::of_key(b"a")]));
    }

    #[test]
    fn nothing_is_evaluated_on_top_of_another_leadership() {
        let mut leader = Leader::new();
        let _first = leader.propose(1, OpCode::DEL, b"a", true);
        assert_eq!(leader.overlay.blocked_key_slots(&Arc::default(), &[]), None);
        assert_eq!(leader.blocked(), Some(Vec::new()));
    }

    #[test]
    fn a_key_is_forgotten_when_the_last_entry_that_used_it_is_applied() {
        let mut leader = Leader::new();
        let entries = [(1, b"a"), (2, b"b"), (3, b"a")].map(|(seq, key)| leader.propose(seq, OpCode::DEL, key, true));
        for (entry, held) in entries.into_iter().zip([[true, true], [true, false], [false, false]]) {
            drop(entry);
            leader.overlay.forget_applied(&leader.source);
            assert_eq!([b"a", b"b"].map(|key| leader.scratch().holds(key)), held);
        }
    }
}
