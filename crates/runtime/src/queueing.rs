//! Keeps a crowd of ready connections from queueing ahead of a worker's other tasks. Hot path.
//!
//! A worker runs its tasks in the order in which they were woken, and a commit passes between tasks a dozen times.
//! Behind a thousand ready connections, each of those steps would wait for all of them. So once the worker's queue has
//! proved to be long, connections wait in a queue of their own. An *usher* lets a few of them in, and then goes to the
//! end of the worker's queue itself.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// The usher is woken after so many connections, and lets so many in at a time. Fewer make a commit quicker, and cost
/// more of the usher's polls.
const USHERED_AT_ONCE: usize = 16;
/// The worker's queue is long if so many further connections were ahead of the usher. Waiting costs a connection one
/// more poll, which a worker with fewer busy connections therefore never pays.
const AHEAD_MAX: usize = 64;

thread_local! {
    static QUEUE: RefCell<Queue> = const { RefCell::new(Queue { usher: None, passed_count: 0, waiting: VecDeque::new() }) };
}

struct Queue {
    /// `None` on a thread that is no worker. Nobody waits there.
    usher: Option<Waker>,
    /// The connections that have passed without waiting since the usher last ran.
    passed_count: usize,
    waiting: VecDeque<Waker>,
}

/// A connection calls this before it answers new requests. Cancel-safe.
pub fn take_turn() -> impl Future<Output = ()> {
    let mut has_waited = false;
    poll_fn(move |context| {
        // Whatever else wakes the task lets it pass too early, which does no harm.
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        QUEUE.with_borrow_mut(|queue| queue.enter(context.waker()))
    })
}

/// Runs on each worker for as long as the worker does.
pub(crate) async fn usher() {
    poll_fn(|context| {
        QUEUE.with_borrow_mut(|queue| {
            queue.usher.get_or_insert_with(|| context.waker().clone());
            queue.passed_count = 0;
            let count = queue.waiting.len().min(USHERED_AT_ONCE);
            queue.waiting.drain(..count).for_each(Waker::wake);
            if !queue.waiting.is_empty() {
                context.waker().wake_by_ref();
            }
        });
        Poll::Pending
    })
    .await
}

impl Queue {
    #[inline]
    fn enter(&mut self, waker: &Waker) -> Poll<()> {
        let Some(usher) = &self.usher else { return Poll::Ready(()) };
        // § In both cases the usher has been woken and has yet to run, so nobody waits for ever.
        if !self.waiting.is_empty() || self.passed_count >= USHERED_AT_ONCE + AHEAD_MAX {
            self.waiting.push_back(waker.clone());
            return Poll::Pending;
        }
        self.passed_count += 1;
        if self.passed_count == USHERED_AT_ONCE {
            usher.wake_by_ref();
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "`task` builds on this module")]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use tokio::sync::mpsc;
    use tokio::task::{JoinSet, spawn};

    use super::*;

    /// The order in which ready connections are served, and how many were served before a relay of ten tasks had ended.
    async fn serve(count: usize) -> (Vec<usize>, usize) {
        let served = Arc::new(Mutex::new(Vec::new()));
        let (first, mut baton) = mpsc::channel(1);
        let mut tasks = JoinSet::new();
        for _ in 0..10 {
            let (next, taken) = mpsc::channel(1);
            let mut own = std::mem::replace(&mut baton, taken);
            tasks.spawn(async move {
                own.recv().await.unwrap();
                next.send(()).await.unwrap();
            });
        }
        let seen = served.clone();
        let relay = spawn(async move { baton.recv().await.map(|()| seen.lock().len()) });
        tokio::task::yield_now().await;
        for number in 0..count {
            let served = served.clone();
            let first = first.clone();
            tasks.spawn(async move {
                take_turn().await;
                served.lock().push(number);
                if number == 0 {
                    first.send(()).await.unwrap();
                }
            });
        }
        tasks.join_all().await;
        let served_before = relay.await.unwrap().unwrap();
        (served.lock().clone(), served_before)
    }

    #[tokio::test]
    async fn other_tasks_overtake_a_crowd_of_connections_which_keep_their_order() {
        assert_eq!(serve(1000).await.1, 1000, "without an usher");
        let usher = spawn(usher());
        let (order, served_before) = serve(1000).await;
        assert!(order.into_iter().eq(0..1000));
        assert!(served_before <= AHEAD_MAX + 12 * USHERED_AT_ONCE, "{served_before}");
        assert_eq!(serve(AHEAD_MAX).await.1, AHEAD_MAX, "a short queue is left alone");
        usher.abort();
    }
}
