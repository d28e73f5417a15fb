//! What only the leaders know, and what a plain node therefore asks them for.

use std::time::Duration;

use kvorum_command::Row;
use kvorum_protocol::Args;
use kvorum_topology::{GroupId, NodeId};

use crate::forward::{Deadline, target_of};
use crate::local_node::LocalNode;
use crate::per_group::asking::ask_once;
use crate::per_group::executor::Executor;
use crate::per_group::progress::{Durability, Progress};
use crate::per_group::question::Question;
use crate::pubsub::Relay;
use crate::session::Session;

/// None of these questions is worth a longer wait.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The pause before a leader that could not commit a connection's fills is asked again.
const FILLS_PAUSE: Duration = Duration::from_millis(10);

/// The number of keys that clients wait for at other nodes, and of those among them whose deletion ends a wait.
pub async fn awaited_keys_elsewhere(executor: &Executor<'_>, session: &mut Session) -> (usize, usize) {
    let topology = executor.local.control.replicas.topology();
    let mut sums = (0, 0);
    for group in
        topology.groups_in_use().filter(|group| executor.local.control.routes.leader_of_group(*group).is_some())
    {
        let counts: Option<(usize, usize)> = ask_once(executor, session, group, Question::AwaitedKeys, WAIT_MAX).await;
        let (all, needed) = counts.unwrap_or_default();
        sums = (sums.0 + all, sums.1 + needed);
    }
    sums
}

/// Whether another node leads the command's keys and would refuse it for lack of memory. That node is asked only if the
/// replica here, which may be behind, finds too little free memory.
pub async fn is_full_elsewhere(
    row: &'static Row,
    args: &Args<'_>,
    executor: &Executor<'_>,
    session: &mut Session,
) -> bool {
    let control = &executor.local.control;
    if executor.local.config.cluster_enabled || row.run.plan().is_none() {
        return false;
    }
    let Ok(target) = target_of(row, args, executor.local) else { return false };
    let group = control.replicas.topology().group_of(target.key_slot.slot());
    let bytes = || kvorum_command::needed_bytes(row, args);
    let seems_full =
        control.replicas.group(group).is_some_and(|replica| !replica.leads() && replica.lacks_memory(bytes));
    seems_full && ask_once(executor, session, group, Question::LacksMemory(bytes()), WAIT_MAX).await.unwrap_or(false)
}

/// § To be called before `publisher`, which is this node or a leader, may publish for the connection. Only one node's
/// messages stay in order on their way, so those that other nodes have published for the connection must arrive first.
/// The connection's early fills must be committed too, as any other write would be by now.
pub async fn await_earlier_messages(publisher: NodeId, executor: &Executor<'_>, session: &mut Session) {
    if std::mem::take(&mut session.fills.delay_messages) {
        Box::pin(await_own_fills(executor, session)).await;
    }
    let is_here = publisher == executor.local.control.replicas.node();
    if !is_here && std::mem::take(&mut session.has_published_here) {
        // The round trip shares its lane with the messages, and so follows them.
        executor.forwarder.relay.tell_peers(executor.local).await;
    }
    let is_elsewhere = |group: &mut GroupId| executor.local.control.routes.leader_of_group(*group) != Some(publisher);
    for group in session.publishers.extract_if(.., |group| is_here || is_elsewhere(group)).collect::<Vec<_>>() {
        // The leader makes the same round trip before it answers.
        ask_once::<()>(executor, session, group, Question::Messages, Relay::WAIT_MAX + WAIT_MAX).await;
    }
}

/// A group that commits nothing for as long as a request would wait for it has failed, and may have lost the fills.
async fn await_own_fills(executor: &Executor<'_>, session: &mut Session) {
    let topology = executor.local.control.replicas.topology();
    let written = session.written.iter().map(|(group, _)| *group).filter(|group| topology.group(*group).is_some());
    let mut deadline = Deadline::default();
    // A leader chooses the index of its progress behind all fills.
    let question = Question::Progress(None, Durability::Acknowledged);
    for group in written.collect::<Vec<_>>() {
        while !deadline.is_over(executor.local)
            && ask_once::<Progress>(executor, session, group, question, WAIT_MAX).await.is_none()
        {
            tokio::time::sleep(FILLS_PAUSE).await;
        }
    }
}

/// Whether [`await_earlier_messages`] may have anything to wait for, before requests for `group` that may publish.
/// Those requests follow that group's fills anyway.
pub fn has_earlier_messages(publisher: NodeId, group: GroupId, local: &LocalNode, session: &Session) -> bool {
    !session.publishers.is_empty()
        || (session.has_published_here && publisher != local.control.replicas.node())
        || (session.fills.delay_messages && session.written.iter().any(|(written, _)| *written != group))
}
