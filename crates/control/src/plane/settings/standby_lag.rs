//! What a source knows of its standby's lag.
//!
//! The standby reports its lag once a second, to any node, which tells the others. § The lag keeps rising from the last
//! report, so a standby that is gone shows like one that is behind. Of several standbys, the freshest counts.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_raft::Ask;
use tokio::time::Instant;

use crate::plane::settings::cluster_config::ClusterSettings;

/// The standby's call waits for the other nodes this long. A node that misses a report gets the next.
const SPREAD_WAIT_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
pub(super) struct KnownLag {
    /// That of the cluster's role.
    generation: u64,
    at: Instant,
    /// `None` until the first report. The lag then counts from when this node learned that there is a standby.
    reported_ms: Option<u64>,
}

impl KnownLag {
    fn present_ms(self) -> u64 {
        self.reported_ms.unwrap_or(0).saturating_add(self.at.elapsed().as_millis() as u64)
    }
}

impl ClusterSettings {
    /// `None` on a proxy, and unless the cluster has a standby that must report. The first call starts the count.
    pub fn standby_lag_ms(&self) -> Option<u64> {
        let topology = self.replicas.newest_topology();
        let mut known = self.standby_lag.lock();
        let pairing = topology.pairing();
        let is_proxy = self.replicas.node().is_proxy();
        let awaits_reports = pairing.has_standby && !is_proxy;
        let first = KnownLag { generation: pairing.generation, at: Instant::now(), reported_ms: None };
        *known = awaits_reports.then(|| known.filter(|known| known.generation == first.generation).unwrap_or(first));
        known.map(KnownLag::present_ms)
    }

    pub(in crate::plane) fn note_standby_lag(&self, lag_ms: u64) {
        let is_news = |known: &&mut KnownLag| known.reported_ms.is_none() || lag_ms < known.present_ms();
        if let Some(known) = self.standby_lag.lock().as_mut().filter(is_news) {
            known.at = Instant::now();
            known.reported_ms = Some(lag_ms);
        }
    }

    pub(in crate::plane) async fn spread_standby_lag(&self, lag_ms: u64) {
        self.note_standby_lag(lag_ms);
        let body = postcard::to_vec(&lag_ms).expect("a number encodes");
        let servers = self.peers.responsive_peers().into_iter().filter(|node| !node.is_proxy());
        join_all(servers.map(|node| self.peers.ask(node, Ask::StandbyLag, &body, SPREAD_WAIT_MAX))).await;
    }
}
