//! Fetches the cold strings that an entry needs, so that applying it never waits for the disk under a bucket's lock.

use std::io;
use std::sync::Arc;

use kvorum_command::op::OpReader;
use kvorum_command::{NeededStubs, OpCode, Outline};
use kvorum_keyspace::{FETCHED_BYTES_AT_ONCE, Keyspace, Picked, Urgency};
use kvorum_raft::{Batch, Entry, batch, blocking, pause};
use openraft::EntryPayload;

use crate::outcomes::Marker;
use crate::state_machine::apply::APPLIED_AT_ONCE;
use crate::state_machine::group_state::GroupState;

impl GroupState {
    /// Makes the strings that `entry` needs hot. § The caller holds the apply turn until the entry is applied.
    /// `extra_ops` is the entry's `extra_ops_max`.
    pub(super) async fn fetch_for(self: &Arc<Self>, entry: &Entry, extra_ops: usize) -> io::Result<()> {
        let EntryPayload::Normal(batch) = &entry.payload else { return Ok(()) };
        let stubs = (extra_ops <= APPLIED_AT_ONCE).then(|| needed_stubs(&self.keyspace, batch));
        match stubs.filter(|stubs| stubs.len() <= APPLIED_AT_ONCE) {
            Some(stubs) if stubs.is_empty() => (),
            Some(stubs) => {
                let values = Picked::fetch(&stubs, Urgency::Awaited).await;
                pause().await;
                self.keyspace.make_hot(stubs, values);
            }
            None => {
                let state = self.clone();
                let batch = batch.clone();
                blocking(move || state.keyspace.fetch_and_make_hot(needed_stubs(&state.keyspace, &batch))).await?;
            }
        }
        Ok(())
    }
}

/// The stubs that the batch's ops and markers name, each once.
pub(super) fn needed_stubs(keyspace: &Keyspace, batch: &Batch) -> Vec<Picked> {
    let Ok((_, ops)) = batch::decode(batch) else { return Vec::new() };
    let mut needed = NeededStubs::new(keyspace);
    for op in Outline::all(&ops) {
        needed.add_op(op);
        if op.header.code == OpCode::MOVE {
            let body = ops.slice_ref(op.body);
            let mut body = OpReader::new(&body);
            let page = body.bytes().and_then(|_| body.bytes()).unwrap_or_default();
            keyspace.patched_keys(op.header.key_slot.slot(), page).into_iter().for_each(|key| needed.add(key));
        }
    }
    // No write's worst case includes a marker's reads, so at most `FETCHED_BYTES_AT_ONCE` are fetched for them. Further
    // reads are left to the leader, as long reads are.
    let mut markers = batch::markers_of(batch).unwrap_or_default();
    let bytes_max = needed.bytes + FETCHED_BYTES_AT_ONCE;
    while let Ok(marker) = Marker::take(&mut markers) {
        for word in marker.reads.iter().flat_map(|read| read.words.iter().skip(1)) {
            if needed.bytes < bytes_max {
                needed.add(word);
            }
        }
    }
    needed.stubs
}
