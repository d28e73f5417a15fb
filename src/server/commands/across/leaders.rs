//! What only the leaders know, and what a plain node therefore asks them for.

use std::sync::Arc;
use std::time::Duration;

use crate::command::{self, Row};
use crate::protocol::Args;
use crate::server::client::Session;
use crate::server::commands::across::asking::ask_once;
use crate::server::per_group::Question;
use crate::server::state::{Shared, target_of};

/// None of these questions is worth a longer wait.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The number of keys that clients wait for at other nodes, and of those among them whose deletion ends a wait.
pub async fn awaited_keys_elsewhere(shared: &Arc<Shared>, session: &mut Session) -> (usize, usize) {
    let (topology, mut sums) = (shared.replication.topology(), (0, 0));
    for group in topology.groups_in_use().filter(|group| shared.replication.leader_of_group(*group).is_some()) {
        let counts: Option<(usize, usize)> = ask_once(shared, session, group, Question::AwaitedKeys, WAIT_MAX).await;
        let (all, needed) = counts.unwrap_or_default();
        sums = (sums.0 + all, sums.1 + needed);
    }
    sums
}

/// Whether another node leads the command's keys and would refuse it for lack of memory. That node is asked only if the
/// replica here, which may be behind, finds no room.
pub async fn is_full_elsewhere(
    row: &'static Row,
    args: &Args<'_>,
    shared: &Arc<Shared>,
    session: &mut Session,
) -> bool {
    let replication = &shared.replication;
    if shared.config.cluster_enabled || row.run.plan().is_none() {
        return false;
    }
    let Ok(target) = target_of(row, args, shared) else { return false };
    let (group, bytes) = (replication.topology().group_of(target.key_slot.slot()), || command::needed_bytes(row, args));
    let seems_full = replication.group(group).is_some_and(|replica| !replica.leads() && replica.lacks_memory(bytes));
    seems_full && ask_once(shared, session, group, Question::LacksMemory(bytes()), WAIT_MAX).await.unwrap_or(false)
}

/// § To be called before this node publishes for the connection. The messages of its forwarded transactions and scripts
/// have left from their leaders, and must not be overtaken.
pub async fn await_earlier_messages(shared: &Arc<Shared>, session: &mut Session) {
    for group in std::mem::take(&mut session.publishers) {
        ask_once::<()>(shared, session, group, Question::Messages, WAIT_MAX).await;
    }
}
