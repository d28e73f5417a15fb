//! Running work that blocks, such as file I/O and long computations.

use std::io;

use futures_util::FutureExt;
use kvorum_runtime::task;

/// Sleeps in blocking work that is not urgent, so that other threads get the core. A simulation does not sleep.
pub fn rest(duration: std::time::Duration) {
    #[cfg(debug_assertions)]
    if kvorum_runtime::clock::simulated::clocks().is_some() {
        return;
    }
    std::thread::sleep(duration);
}

/// Runs blocking work on a thread where it delays no async task. Returns an error if the work panicked.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    // A simulation uses no threads, since their timing would not follow from its seed. It draws a delay instead.
    #[cfg(debug_assertions)]
    if kvorum_runtime::clock::simulated::clocks().is_some() {
        let late = if kvorum_runtime::random::draw_u64().is_multiple_of(4) { 200 } else { 8 };
        tokio::time::sleep(std::time::Duration::from_millis(kvorum_runtime::random::draw_u64() % late)).await;
        return Ok(work());
    }
    task::spawn_blocking(work).await.map_err(io::Error::other)
}

/// Like [`blocking_interleaved`], for work that allocates data which outlives it. The work runs on a new thread, which
/// has ended when this returns.
///
/// Until a thread ends, the allocator reuses the free space in its pages only for that thread. A pooled thread lives as
/// long as the node is busy, and would keep a page of each size class from the workers.
pub async fn blocking_on_new_thread<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    #[cfg(debug_assertions)]
    if kvorum_runtime::clock::simulated::clocks().is_some() {
        return blocking_interleaved(work).await;
    }
    let run = || {
        let thread = std::thread::Builder::new().name("kvorum-load".to_owned()).spawn(|| run_unpaused(work))?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    };
    blocking(run).await?
}

/// Like [`blocking`], for work that reads what others change meanwhile. The work may await only [`interleave`]
/// and [`pause`].
pub async fn blocking_interleaved<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> io::Result<T> {
    #[cfg(debug_assertions)]
    if kvorum_runtime::clock::simulated::clocks().is_some() {
        return Ok(blocking(|| work).await?.await);
    }
    blocking(|| run_unpaused(work)).await
}

pub fn run_unpaused<T>(work: impl Future<Output = T>) -> T {
    work.now_or_never().expect("only a simulation pauses blocking work")
}

/// Marks a point in blocking work at which other threads may run. A simulation has no other threads, so it sometimes
/// pauses the work here. Everywhere else this does nothing.
pub async fn interleave() {
    #[cfg(debug_assertions)]
    if IS_INTERLEAVING.get() && kvorum_runtime::random::draw_u64().is_multiple_of(1024) {
        pause().await;
    }
}

/// Like [`interleave`], but every simulation pauses here.
pub async fn pause() {
    #[cfg(debug_assertions)]
    if kvorum_runtime::clock::simulated::clocks().is_some() {
        tokio::time::sleep(std::time::Duration::from_millis(kvorum_runtime::random::draw_u64() % 16)).await;
    }
}

#[cfg(debug_assertions)]
thread_local! {
    static IS_INTERLEAVING: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Whether this thread's simulation pauses at [`interleave`].
#[cfg(debug_assertions)]
pub fn set_interleaving(is_on: bool) {
    IS_INTERLEAVING.set(is_on);
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use super::*;

    thread_local! {
        static KEPT: Cell<Option<Arc<()>>> = const { Cell::new(None) };
    }

    #[tokio::test]
    async fn a_new_thread_has_ended_when_its_result_arrives() {
        let witness = Arc::new(());
        let kept = witness.clone();
        blocking_on_new_thread(async move { KEPT.set(Some(kept)) }).await.expect("it does not panic");
        assert_eq!(Arc::strong_count(&witness), 1);
    }
}
