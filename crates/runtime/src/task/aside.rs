//! Lets a task leave its worker for a while, and be polled on a blocking thread instead.
//!
//! A request with a million words is checked, routed, planned and split in several passes, which all borrow from their
//! connection. So the whole task moves. Its sockets and timers stay with the worker, which wakes it.
//!
//! § A task that is aside must not hold a lock for long that a worker takes: the worker would stall all the same.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
use tokio::sync::{Notify, Semaphore};

use crate::task::spawn_blocking;
use crate::workers;

thread_local! {
    /// Where the running task wants its next poll.
    static PLACE: Cell<Place> = const { Cell::new(Place::Worker) };
    /// One of a worker's tasks is polled aside at a time, so that many of them cannot crowd the worker off its core.
    static TURN: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Worker,
    Aside,
}

type Task = BoxFuture<'static, ()>;

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Continues the running task at `place` if it is [`movable`]. Any other task only yields.
pub async fn move_to(place: Place) {
    PLACE.set(place);
    tokio::task::yield_now().await;
}

/// Runs a task that may call [`move_to`]. A simulation has no workers, so there nothing moves.
pub async fn movable(mut task: Task) {
    if workers::current().is_none() {
        return task.await;
    }
    while poll_fn(|context| poll_at(Place::Worker, &mut task, context)).await.is_some() {
        match Box::pin(run_aside(task)).await {
            Some(returned) => task = returned,
            None => return,
        }
    }
}

/// Ready with the other place if the task moves there, and with `None` if it has ended.
#[inline]
fn poll_at(place: Place, task: &mut Task, context: &mut Context<'_>) -> Poll<Option<Place>> {
    PLACE.set(place);
    match (task.as_mut().poll(context), PLACE.get()) {
        (Poll::Ready(()), _) => Poll::Ready(None),
        (Poll::Pending, wanted) if wanted == place => Poll::Pending,
        (Poll::Pending, wanted) => Poll::Ready(Some(wanted)),
    }
}

/// Returns the task if it moves back before it ends.
async fn run_aside(mut task: Task) -> Option<Task> {
    let woken = Arc::new(Woken::default());
    loop {
        let turn = TURN.with(Arc::clone).acquire_owned().await.ok()?;
        let waker = Waker::from(woken.clone());
        let poll = move || {
            let polled = poll_at(Place::Aside, &mut task, &mut Context::from_waker(&waker));
            drop(turn);
            (task, polled)
        };
        match spawn_blocking(poll).await.ok()? {
            (returned, Poll::Ready(place)) => return place.map(|_| returned),
            (returned, Poll::Pending) => task = returned,
        }
        woken.0.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::task::spawn_on;
    use crate::workers::Workers;

    #[test]
    fn a_task_keeps_its_timers_when_it_moves_and_may_end_aside() {
        let workers = Workers::start(1).unwrap();
        let (sender, seen) = std::sync::mpsc::sync_channel(8);
        let task = async move {
            for place in [Place::Aside, Place::Worker, Place::Aside] {
                // The timer has the waker of the former place.
                tokio::join!(tokio::time::sleep(Duration::from_millis(20)), move_to(place));
                sender.send(workers::current()).unwrap();
            }
        };
        spawn_on(&workers.handles()[0], movable(Box::pin(task)));
        assert_eq!(seen.iter().collect::<Vec<_>>(), [None, Some(0), None]);
        workers.stop();
    }
}
