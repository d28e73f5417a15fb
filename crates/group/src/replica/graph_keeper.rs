//! The task that builds and updates the graphs of a replica's large vector sets. Without a graph it sleeps.

use std::sync::Arc;
use std::time::Duration;

use kvorum_command::VectorGraphs;
use kvorum_raft::blocking;
use kvorum_runtime::clock::until_tick;
use tokio::sync::Notify;

use crate::indexing::MemoryBudget;
use crate::replica::handle::Group;

/// How often graphs are compared with their keys while no entry is applied. Slots and snapshots change keys too.
const TICK: Duration = Duration::from_millis(200);
/// How long writes gather for one step. Searches scan what has changed meanwhile.
const GATHERING: Duration = Duration::from_millis(10);

/// Runs until it is aborted with its group, or the runtime shuts down.
pub(super) async fn keep_vector_graphs(group: Arc<Group>) {
    let wanted = Arc::new(Notify::new());
    let waker = wanted.clone();
    let graphs = Arc::new(VectorGraphs::new(move || waker.notify_one()));
    group.state.keyspace.attach(graphs.clone());
    let mut noted_bytes = 0;
    loop {
        while graphs.is_empty() {
            wanted.notified().await;
        }
        let state = group.state.clone();
        let shared = graphs.clone();
        let applied = group.state.progress.next_applied();
        let space = group.index_space();
        let memory = MemoryBudget::new(&group.memory.ledger);
        let step = move || {
            if space.is_overfull() {
                shared.clear();
            }
            shared.keep_up(&state.keyspace, space.spare_bytes(), &memory)
        };
        let Ok(progress) = blocking(step).await else { return };
        group.state.index_footprint.note_graphs(progress.bytes);
        if std::mem::replace(&mut noted_bytes, progress.bytes) != progress.bytes && group.memory.is_active() {
            group.memory.refresh();
        }
        if !progress.has_worked {
            let _ = tokio::time::timeout(until_tick(TICK), applied).await;
            tokio::time::sleep(GATHERING).await;
        }
    }
}
