//! The long-lived tasks of the services. Each keeps [`Shared`] alive, and lends a service its parts.

use std::sync::Arc;

use crate::shared::Shared;
use crate::{backup, commands, connection, pubsub, resharding};

/// Writes the files that SAVE and BGSAVE ask for. Runs until aborted.
pub async fn run_saves(shared: Arc<Shared>) {
    backup::run_saves(&shared.backups()).await;
}

/// Pushes slot moves to the clients that have asked for them. Runs until aborted.
pub async fn notify_clients(shared: Arc<Shared>) {
    resharding::notify_clients(&shared.resharding(), &shared.notifications).await;
}

/// Closes the clients' connections when the cluster becomes a standby. Runs until aborted.
pub async fn close_clients_on_demotion(shared: Arc<Shared>) {
    connection::close_clients_on_demotion(&shared.local, &shared.clients).await;
}

/// Keeps this node's copy of the cluster's CLIENT PAUSE up to date. Runs until aborted.
pub async fn follow_pause(shared: Arc<Shared>) {
    commands::follow_pause(&shared).await;
}

/// Samples the figures for the status page's charts. Runs until aborted.
pub async fn record_traffic(shared: Arc<Shared>) {
    commands::record_traffic(&shared.diagnostics()).await;
}

/// Delivers the messages of other nodes. Runs until aborted.
pub async fn relay_messages(shared: Arc<Shared>) {
    pubsub::relay_messages(&shared.messaging()).await;
}

/// Unsubscribes clients from the shard channels of slots that have left this node. Runs until aborted.
pub async fn end_moved_subscriptions(shared: Arc<Shared>) {
    pubsub::end_moved_subscriptions(&shared.messaging()).await;
}
