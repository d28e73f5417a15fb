//! The state that the membership tasks share.

use std::sync::Arc;

use tokio::sync::watch;

use crate::plane::members::outages::Comeback;
use crate::plane::members::recovery::Recovery;
use crate::plane::members::rollback::Rollback;
use crate::plane::meta::Meta;
use crate::plane::peers::Peers;
use crate::plane::replicas::Replicas;
use crate::plane::reports::Reports;
use crate::plane::routes::Routes;
use crate::plane::settings::ClusterSettings;

/// Nodes that join, leave, move or come back, including this one.
pub struct Members {
    pub(super) replicas: Arc<Replicas>,
    pub(super) routes: Arc<Routes>,
    pub(super) peers: Arc<Peers>,
    pub(super) meta: Arc<Meta>,
    pub(super) settings: Arc<ClusterSettings>,
    pub(super) reports: Arc<Reports>,
    pub(super) rollback: Rollback,
    pub(super) recovery: Recovery,
    pub(super) comeback: Comeback,
    removed: watch::Sender<bool>,
}

impl Members {
    pub(in crate::plane) fn new(
        replicas: &Arc<Replicas>,
        routes: &Arc<Routes>,
        peers: &Arc<Peers>,
        meta: &Arc<Meta>,
        settings: &Arc<ClusterSettings>,
        reports: &Arc<Reports>,
        (recovery, is_restart): (Recovery, bool),
    ) -> Self {
        Self {
            replicas: replicas.clone(),
            routes: routes.clone(),
            peers: peers.clone(),
            meta: meta.clone(),
            settings: settings.clone(),
            reports: reports.clone(),
            rollback: Rollback::default(),
            recovery,
            comeback: Comeback::new(is_restart),
            removed: watch::Sender::default(),
        }
    }

    /// Resolves when this node has been removed from the cluster.
    pub async fn removed(&self) {
        // The sender is in `self`, so waiting cannot fail.
        self.removed.subscribe().wait_for(|removed| *removed).await.ok();
    }

    pub(in crate::plane) fn mark_removed(&self) {
        self.removed.send_replace(true);
    }
}
