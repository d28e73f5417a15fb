//! Tells a future's own work from its waits.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use crate::clock::Boottime;

/// The future's output, and the time that its polls have taken.
pub async fn polled_time<T>(mut future: Pin<&mut impl Future<Output = T>>) -> (T, Duration) {
    let mut polled = Duration::ZERO;
    let output = poll_fn(|context| {
        let began = Boottime::now();
        let poll = future.as_mut().poll(context);
        polled += Boottime::now().saturating_since(began);
        poll
    })
    .await;
    (output, polled)
}
