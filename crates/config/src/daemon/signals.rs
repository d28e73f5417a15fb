//! When to stop: SIGTERM, SIGINT, or the end of the parent process. A node without TLS ignores SIGHUP.

use std::io::{self, Read};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};

/// Resolves once the process is asked to stop, with the reason for the log. With `exit_with_parent` the end of standard
/// input counts too: `kvorum local` holds the other end, so its death, however sudden, closes it. Errors when the
/// signals cannot be watched.
pub async fn shutdown_signal(exit_with_parent: bool) -> io::Result<&'static str> {
    Ok(watch_shutdown(exit_with_parent)?.await)
}

/// Like [`shutdown_signal`], but installs the handlers at once: a signal that arrives before the future is first polled
/// is kept, and does not kill the process.
pub fn watch_shutdown(exit_with_parent: bool) -> io::Result<impl Future<Output = &'static str>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (parent, parent_gone) = oneshot::channel();
    if exit_with_parent {
        // A plain thread, not joined: its read of standard input cannot be cancelled and ends with the process.
        std::thread::Builder::new().name("parent".to_string()).spawn(move || {
            let mut stdin = io::stdin().lock();
            while matches!(stdin.read(&mut [0; 256]), Ok(count) if count > 0) {}
            // The receiver is gone when a signal came first.
            let _ = parent.send(());
        })?;
    }
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
            _ = parent_gone, if exit_with_parent => "the parent process ended",
        }
    })
}

/// Makes the process survive SIGHUP from now on, which log rotation and closing terminals send. The future logs each
/// signal.
pub fn ignore_hangups() -> io::Result<impl Future<Output = ()>> {
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        while hangup.recv().await.is_some() {
            tracing::info!("SIGHUP is ignored; use CONFIG SET to change settings");
        }
    })
}

/// Resolves when the value is true or nobody is left to say so.
pub async fn stopped(stop: &mut watch::Receiver<bool>) {
    // The guard it returns must not live on into the caller's await points.
    let _ = stop.wait_for(|stopped| *stopped).await;
}
