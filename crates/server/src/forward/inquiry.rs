//! Finds out what has become of a forwarded write whose response was lost. `group/outcomes/` has the replicas' side.
//!
//! The origin asks the leader of the group that the call was meant for, even if the call's slots have moved since. If
//! that leader cannot tell, the group's other replicas are asked. Asking changes no key, so it can be repeated freely.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kvorum_control::plane::Route;
use kvorum_group::{CallTicket, Finding, OUTCOME_WAIT_MAX};
use kvorum_topology::NodeId;

use crate::clients::Client;
use crate::forward::deadline::{Deadline, route_group_after_long_work};
use crate::forward::forwarder::Forwarder;
use crate::forward::line::Line;
use crate::forward::messages::Call;
use crate::forward::retry::Retry;
use crate::forward::route::Subject;
use crate::local_node::LocalNode;

/// How long the other replicas get to apply as far as their leader, and to answer.
const REPLICAS_WAIT_MAX: Duration = Duration::from_secs(1);
const REPLICA_POLL: Duration = Duration::from_millis(20);

/// Gives up when the group has been without a leader for `OUTCOME_WAIT_MAX`.
pub async fn inquire(ticket: CallTicket, forwarder: &Forwarder<'_>, client: &Arc<Client>) -> Finding {
    let found = ask_leaders(ticket, forwarder, client).await;
    if is_exact(&found) {
        return found;
    }
    tokio::time::timeout(REPLICAS_WAIT_MAX, ask_replicas(ticket, forwarder, client))
        .await
        .ok()
        .flatten()
        .unwrap_or(found)
}

/// The answer of this node's replica.
pub async fn inquire_here(ticket: CallTicket, local: &LocalNode) -> Finding {
    route_group_after_long_work(ticket.group, local).await;
    match local.control.replicas.group(ticket.group) {
        Some(group) => group.inquire(&ticket).await,
        None => Finding::Undecided,
    }
}

/// Whether the finding tells the outcome of every command of the call.
pub fn is_exact(found: &Finding) -> bool {
    match found {
        Finding::Logged(outcome) => outcome.is_complete,
        Finding::NotDone => true,
        Finding::Unknown | Finding::Undecided => false,
    }
}

async fn ask_leaders(ticket: CallTicket, forwarder: &Forwarder<'_>, client: &Arc<Client>) -> Finding {
    let mut retry = Retry::new(forwarder.local);
    let group = ticket.group;
    retry.deadline = Deadline::after(OUTCOME_WAIT_MAX.max(forwarder.local.config.park_time_max()));
    loop {
        retry.begin_attempt();
        let found = match forwarder.local.control.routes.leader_of_group(group) {
            Some(leader) => tokio::select! {
                biased;
                found = ask(leader, ticket, forwarder, client) => found,
                () = Subject::all_left([Subject::Group(group)].into_iter(), leader, forwarder.local) => Finding::Undecided,
            },
            // The group was dissolved, or has lost its data.
            None if matches!(forwarder.local.control.routes.route_group(group), Route::Down) => Finding::Unknown,
            None => inquire_here(ticket, forwarder.local).await,
        };
        if found != Finding::Undecided || retry.pause().await.is_err() {
            return found;
        }
    }
}

/// The first exact finding.
async fn ask_replicas(ticket: CallTicket, forwarder: &Forwarder<'_>, client: &Arc<Client>) -> Option<Finding> {
    let topology = forwarder.local.control.replicas.topology();
    let info = topology.group(ticket.group)?;
    let mut asking = FuturesUnordered::new();
    for &node in info.replicas.values().chain(info.departing.values()) {
        asking.push(async move {
            loop {
                match ask(node, ticket, forwarder, client).await {
                    Finding::Undecided => tokio::time::sleep(REPLICA_POLL).await,
                    found => return found,
                }
            }
        });
    }
    while let Some(found) = asking.next().await {
        if is_exact(&found) {
            return Some(found);
        }
    }
    None
}

/// A node that cannot be reached counts as undecided.
async fn ask(node: NodeId, ticket: CallTicket, forwarder: &Forwarder<'_>, client: &Arc<Client>) -> Finding {
    if node == forwarder.local.control.replicas.node() {
        return inquire_here(ticket, forwarder.local).await;
    }
    let asking = async {
        let mut line = Line::open(node, forwarder.local, client)?;
        line.ask(Call::Inquire(Box::new(ticket)))?;
        let ((data, _), _) = line.receive(forwarder).await?;
        postcard::from_bytes(&data).ok()
    };
    asking.await.unwrap_or(Finding::Undecided)
}
