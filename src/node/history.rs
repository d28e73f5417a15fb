//! The task that keeps `--history` within its time and the disk's space. `raft/log/history.rs` has the files.
//!
//! The oldest files go early when the free space falls to 1.25 times the sum of `disk-free-min` and the node's data,
//! plus a margin of 1 GiB (at most a quarter of the disk). Files that a recovery is reading may use three quarters of
//! that margin. If the node writes more meanwhile, the recovery still succeeds, but the node gives up its whole
//! history.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_config::{LoadedConfig, TimeSpan};
use kvorum_raft::{History, blocking};
use kvorum_runtime::clock::{Timestamp, until_tick};
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_server::LocalNode;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// § A start without the setting continues the directory's history, because that start may be part of the very
/// incident for which the history is kept. Only `--history 0` deletes it.
pub fn recall_span(loaded: &mut LoadedConfig) {
    if loaded.config.is_proxy || loaded.given.contains("history") {
        return;
    }
    if let Some(span) = History::span_in(&loaded.config.data_dir) {
        loaded.config.history = TimeSpan(span);
        tracing::info!(history = %loaded.config.history, "this node keeps its history until --history 0");
    }
}

pub async fn keep_history(local: Arc<LocalNode>) {
    NodeMetrics::history_seconds().set(0);
    while let Err(error) = maintain(&local).await {
        tracing::warn!(%error, "cannot maintain the history");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn maintain(local: &LocalNode) -> io::Result<()> {
    let config = &local.config;
    let control = &local.control;
    let directory = config.data_dir.clone();
    let span = config.history.0;
    if span.is_zero() {
        return blocking(move || History::discard(&directory)).await?;
    }
    let mut history = blocking(move || History::open(&directory, span, Timestamp::wall_now())).await??;
    let gauge = NodeMetrics::history_seconds();
    loop {
        // There must be free disk space for new snapshots of all data.
        let free_bytes_min = (config.disk_free_min.0 + control.replicas.memory().used_bytes) / 4 * 5;
        history = blocking(move || history.trim(Timestamp::wall_now(), free_bytes_min).map(|()| history)).await??;
        let seconds = (Timestamp::wall_now().as_ms() - history.since().as_ms()).max(0).unsigned_abs() / 1000;
        *control.replicas.space().history_seconds.lock() = Some(seconds);
        gauge.set(seconds as f64);
        tokio::time::sleep(until_tick(CHECK_INTERVAL)).await;
    }
}
