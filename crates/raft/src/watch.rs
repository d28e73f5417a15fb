//! The watch channel that openraft gets from `runtime.rs`. Hot path.
//!
//! openraft's core publishes about ten values for each entry, most of them to nobody. Tokio's channel is made for many
//! receivers, and takes eight locks for each value. This one takes two.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use openraft::async_runtime::watch::{self, RecvError, SendError, WatchReceiver, WatchSender};
use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};
use smallvec::SmallVec;

pub struct Watch;

pub struct Sender<T>(Arc<Channel<T>>);

pub struct Receiver<T> {
    channel: Arc<Channel<T>>,
    id: u64,
    seen_version: u64,
}

struct Channel<T> {
    value: RecursiveRwLock<T>,
    /// § Raised under the value's write lock, and before `ends` is locked to wake the receivers. A receiver that holds
    /// either lock therefore misses no change.
    version: AtomicU64,
    receiver_count: AtomicU64,
    ends: Mutex<Ends>,
}

struct Ends {
    sender_count: usize,
    next_id: u64,
    /// At most one waker for each receiver, by its id.
    wakers: SmallVec<(u64, Waker), 2>,
}

impl watch::Watch for Watch {
    type Sender<T: openraft::OptionalSend + openraft::OptionalSync> = Sender<T>;
    type Receiver<T: openraft::OptionalSend + openraft::OptionalSync> = Receiver<T>;
    type Ref<'a, T: openraft::OptionalSend + 'a> = RecursiveRwLockReadGuard<'a, T>;

    fn channel<T: openraft::OptionalSend + openraft::OptionalSync>(value: T) -> (Sender<T>, Receiver<T>) {
        let ends = Mutex::new(Ends { sender_count: 1, next_id: 0, wakers: SmallVec::new() });
        let channel =
            Arc::new(Channel { value: RecursiveRwLock::new(value), version: 0.into(), receiver_count: 0.into(), ends });
        let receiver = Receiver::new(&channel, 0);
        (Sender(channel), receiver)
    }
}

impl<T> Channel<T> {
    fn wake_receivers(&self) {
        let wakers = std::mem::take(&mut self.ends.lock().wakers);
        wakers.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

impl<T: Send + Sync> WatchSender<Watch, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receiver_count.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }
        // A swap, so that the old value is dropped outside the lock.
        self.send_if_modified(|current| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.store(self.0.version.load(Ordering::Relaxed) + 1, Ordering::Release);
        drop(value);
        self.0.wake_receivers();
        true
    }

    fn borrow_watched(&self) -> RecursiveRwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version.load(Ordering::Acquire))
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.ends.lock().sender_count += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut ends = self.0.ends.lock();
        ends.sender_count -= 1;
        if ends.sender_count == 0 {
            drop(ends);
            self.0.wake_receivers();
        }
    }
}

impl<T> Receiver<T> {
    fn new(channel: &Arc<Channel<T>>, seen_version: u64) -> Self {
        channel.receiver_count.fetch_add(1, Ordering::AcqRel);
        let mut ends = channel.ends.lock();
        ends.next_id += 1;
        Self { channel: Arc::clone(channel), id: ends.next_id, seen_version }
    }

    /// A value that was sent before the last sender ended is still reported.
    fn poll_changed(&mut self, context: &Context<'_>) -> Poll<Result<(), RecvError>> {
        let mut ends = self.channel.ends.lock();
        let version = self.channel.version.load(Ordering::Acquire);
        if std::mem::replace(&mut self.seen_version, version) != version {
            return Poll::Ready(Ok(()));
        }
        if ends.sender_count == 0 {
            return Poll::Ready(Err(RecvError(())));
        }
        match ends.wakers.iter_mut().find(|(id, _)| *id == self.id) {
            Some((_, waker)) => waker.clone_from(context.waker()),
            None => ends.wakers.push((self.id, context.waker().clone())),
        }
        Poll::Pending
    }
}

impl<T: Send + Sync> WatchReceiver<Watch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        poll_fn(|context| self.poll_changed(context)).await
    }

    fn borrow_watched(&self) -> RecursiveRwLockReadGuard<'_, T> {
        self.channel.value.read()
    }

    fn borrow_and_update(&mut self) -> RecursiveRwLockReadGuard<'_, T> {
        let value = self.channel.value.read();
        self.seen_version = self.channel.version.load(Ordering::Acquire);
        value
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.channel, self.seen_version)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.channel.receiver_count.fetch_sub(1, Ordering::AcqRel);
        let mut ends = self.channel.ends.lock();
        let waker = ends.wakers.iter().position(|(id, _)| *id == self.id).map(|at| ends.wakers.remove(at));
        // Dropping a waker may free its task, and with it other ends of this channel.
        drop(ends);
        drop(waker);
    }
}

#[cfg(test)]
mod tests {
    use openraft::async_runtime::watch::Watch as _;

    use super::*;

    type Suite = openraft::testing::runtime::Suite<crate::runtime::Runtime>;

    #[tokio::test]
    async fn the_channel_keeps_openrafts_contract() {
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_wait_until().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_changed_reports_final_value_before_close().await;
        Suite::test_watch_multiple_borrow_then_changed().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
    }

    #[tokio::test]
    async fn no_change_is_missed_between_threads() {
        const ROUNDS: u32 = 5000;
        let (ping, mut pinged) = Watch::channel(0);
        let (pong, mut ponged) = Watch::channel(0);
        let echo = std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
                while pinged.changed().await.is_ok() {
                    pong.send(*pinged.borrow_watched()).unwrap();
                }
            });
        });
        for round in 1..=ROUNDS {
            ping.send(round).unwrap();
            assert_eq!(ponged.wait_until_ge(&round).await, Ok(round));
        }
        drop(ping);
        echo.join().unwrap();
    }
}
