//! Reloads the TLS certificates when their files change, and on SIGHUP, and keeps the metric of their expiry.

use std::time::Duration;

use kvorum_config::Config;
use kvorum_config::daemon::ignore_hangups;
use kvorum_config::tls::Tls;
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_runtime::task::{Spawn, spawn_blocking};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

use crate::node::NodeError;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the certificates, and starts the task that keeps them current. From here on the process survives SIGHUP.
pub fn start(config: &Config, tasks: &mut JoinSet<()>) -> Result<Tls, NodeError> {
    let tls = Tls::new(config)?;
    if tls.is_on() {
        publish_expiries(&tls);
        tasks.start(keep_current(tls.clone(), signal(SignalKind::hangup())?));
    } else {
        tasks.start(ignore_hangups()?);
    }
    Ok(tls)
}

/// Refused files are tried again at every poll, because a certificate may become valid a moment after it was issued.
async fn keep_current(tls: Tls, mut hangup: Signal) {
    let mut previous_failure = None;
    let mut logged_failure = None;
    loop {
        let is_asked = tokio::time::timeout(POLL_INTERVAL, hangup.recv()).await.is_ok();
        let tls = tls.clone();
        let reload =
            move || (is_asked || tls.have_files_changed()).then(|| tls.reload().map(|()| publish_expiries(&tls)));
        let Ok(outcome) = spawn_blocking(reload).await else { return };
        if matches!(outcome, Some(Ok(()))) {
            tracing::info!("reloaded the TLS certificates");
        }
        let failure = outcome.and_then(Result::err);
        // Compared by kind, because the text of some failures includes the current time.
        let kind = failure.as_ref().map(std::mem::discriminant);
        // A failure must be seen twice: the key may have been replaced a moment before its certificate.
        if is_asked || (kind == previous_failure && kind != logged_failure) {
            if let Some(reason) = failure {
                tracing::error!(%reason, "refused the new TLS certificates; the old ones stay in use");
            }
            logged_failure = kind;
        }
        logged_failure = logged_failure.filter(|_| kind.is_some());
        previous_failure = kind;
    }
}

fn publish_expiries(tls: &Tls) {
    for expiry in tls.expiries() {
        NodeMetrics::certificate_expiry(expiry.certificate).set(expiry.unix_seconds.map_or(f64::NAN, |at| at as f64));
    }
}
