//! Hot path. Counts the appends that wait for a replica's disk, so that `heartbeats.rs` can tell whether the disk has
//! caught up.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

#[derive(Default)]
pub struct Backlog {
    entered_count: AtomicU64,
    left_count: watch::Sender<u64>,
}

/// An append's place in the backlog. It is dropped when the append is answered or refused.
pub struct Unwritten(Arc<Backlog>);

impl Backlog {
    pub fn enter(self: &Arc<Self>) -> Unwritten {
        self.entered_count.fetch_add(1, Ordering::Relaxed);
        Unwritten(Arc::clone(self))
    }

    pub fn is_empty(&self) -> bool {
        *self.left_count.borrow() >= self.entered_count.load(Ordering::Relaxed)
    }

    /// Resolves when the appends that wait now have left. Later appends are not waited for.
    pub fn cleared(&self) -> impl Future<Output = ()> + Send + use<> {
        let entered_count = self.entered_count.load(Ordering::Relaxed);
        let mut left = self.left_count.subscribe();
        async move {
            // An error means that the backlog is gone, and so are all its appends.
            let _ = left.wait_for(|left_count| *left_count >= entered_count).await;
        }
    }
}

impl Drop for Unwritten {
    fn drop(&mut self) {
        self.0.left_count.send_modify(|count| *count += 1);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_earlier_appends_are_waited_for() {
        let backlog = Arc::new(Backlog::default());
        assert!(backlog.cleared().now_or_never().is_some());
        let earlier = backlog.enter();
        let mut cleared = Box::pin(backlog.cleared());
        let _later = backlog.enter();
        assert!(cleared.as_mut().now_or_never().is_none());
        drop(earlier);
        assert!(cleared.now_or_never().is_some());
    }
}
