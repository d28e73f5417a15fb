//! The admission's state, and its entry points for plain writes. Hot path.

use std::sync::Arc;

use kvorum_raft::Space;
use tokio::time::Instant;

use crate::memory::Evictor;
use crate::proposal::{Load, Submission};
use crate::proposer::admission::eviction::EvictionState;
use crate::proposer::admission::waiting::Waiting;
use crate::proposer::round::Round;
use crate::state_machine::GroupState;

/// Chunks below this size are proposed even when disk space is short, because the log's reserve is enough for them.
const SPACE_CHECKED_BYTES_MIN: usize = 64 << 10;

pub struct Admission {
    pub(super) state: Arc<GroupState>,
    pub(super) evictor: Evictor,
    pub(super) eviction: EvictionState,
    pub waiting: Waiting,
    /// No entry is formed before this time; see `keep_pace`.
    pub(super) paced_until: Option<Instant>,
    space: Arc<Space>,
}

impl Admission {
    pub fn new(state: Arc<GroupState>, evictor: Evictor, space: Arc<Space>) -> Self {
        let waiting = Waiting::new(evictor.memory.clone(), evictor.account.clone());
        Self { state, evictor, eviction: EvictionState::default(), waiting, paced_until: None, space }
    }

    /// Leaves in `submissions` the chunks for the next entry, with its evictions and the attempts of blocked clients,
    /// and returns that entry's load. `None` if there is nothing to propose, or if the leadership has ended or is being
    /// handed over.
    pub async fn admit(&mut self, round: &mut Round<'_>, submissions: &mut Vec<Submission>) -> Option<Load> {
        self.waiting.line_up(submissions);
        if submissions.iter().any(|submission| submission.chunk.follows_links) {
            self.limit_late_samples(round, submissions);
        }
        if self.state.keyspace.does_any_replica_spill() {
            self.limit_fetches(round, submissions);
        }
        round.add_attempts(submissions);
        if submissions.is_empty() && !self.keeps_memory_limit() {
            return None;
        }
        let load = self.fit(round, submissions).await?;
        // Deletions go on without memory, so they say nothing about whether a wait would end.
        if load.worst_case.kept_bytes > 0 {
            for wait in submissions.iter().filter_map(|submission| submission.chunk.memory_wait.as_ref()) {
                wait.note_granted();
            }
        }
        if self.keeps_memory_limit() {
            self.add_evictions(round, submissions, load.unannounced_bytes).await?;
        }
        Some(load)
    }

    /// Returns when the group is asked to evict. Cancel-safe.
    pub async fn is_pressed(&self) {
        self.evictor.account.pressed.notified().await;
    }

    /// Whether this leader has to keep the data within a limit by evicting or refusing writes. § A group that
    /// replicates from a source evicts nothing: the link to the source waits for free memory instead.
    pub fn keeps_memory_limit(&self) -> bool {
        self.evictor.memory.limit_bytes() > 0 && !self.state.is_following()
    }

    /// Whether a large chunk must be re-routed for lack of disk space. § Space may have run short since the chunk was
    /// admitted, and the log's reserve is too small for everything that may be queued. A chunk of only reads passes,
    /// because re-routed reads would find the same expired keys again.
    pub fn finds_no_space(&self, submission: &Submission) -> bool {
        let bytes = submission.chunk.logged_bytes();
        let passes = bytes < SPACE_CHECKED_BYTES_MIN || submission.chunk.only_reads();
        !passes && (self.state.is_short_of_space() || !self.space.still_fits(bytes as u64))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_command::{OpCode, op, table};
    use kvorum_keyspace::Marking;
    use kvorum_protocol::slot::KeySlot;
    use kvorum_protocol::{Args, OwnedArgs, Protocol};
    use kvorum_topology::DiskSpace;

    use super::*;
    use crate::proposal::Chunk;
    use crate::proposer::admission::test_node::TestNode;

    #[test]
    fn a_short_disk_turns_back_only_large_chunks_that_are_not_all_reads() {
        let node = TestNode::store();
        let key_slot = KeySlot::of_key(b"key");
        for (case, space, logged_bytes, is_read, is_rerouted) in [
            ("enough space", DiskSpace::Enough, SPACE_CHECKED_BYTES_MIN, false, false),
            ("a large chunk", DiskSpace::Low, SPACE_CHECKED_BYTES_MIN, false, true),
            ("a small chunk", DiskSpace::Low, SPACE_CHECKED_BYTES_MIN - 1, false, false),
            ("a read that found expired keys", DiskSpace::Low, SPACE_CHECKED_BYTES_MIN, true, false),
        ] {
            // The key's length takes four bytes.
            let mut chunk = Chunk::new(Protocol::Resp2);
            let key = vec![0; logged_bytes - op::HEADER_BYTES - 4];
            chunk.push_silent(OpCode::EXPIRE_DUE, key_slot, |writer| writer.bytes(&key));
            if is_read {
                let get = table::lookup(b"get").unwrap();
                chunk.push_read(get, OwnedArgs::copy(&Args::new(&[], &[])), key_slot, Marking::default());
            }
            node.admission.state.take_note_of_space(space);
            assert_eq!(node.admission.finds_no_space(&Submission::unanswered(chunk)), is_rerouted, "{case}");
        }
    }
}
