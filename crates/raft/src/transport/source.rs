//! Hot path. openraft's stream of appends for one follower, with the guarantee that a request which was asked for is
//! completed.
//!
//! § openraft reads the log inside that stream, under a lock. When it closes the stream, its next purge waits for the
//! lock, and all later work of the Raft core waits behind the purge. The pacer may stop polling in the middle of a read
//! in order to send a commit index (`pace.rs`). If a stuck follower's window is full then, nothing else would resume
//! the read, and the group would stand still until the follower's requests time out.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;

use super::codec::AppendRequest;

pub struct Source<S>(Arc<Mutex<State<S>>>);

struct State<S> {
    input: S,
    next: Next,
}

/// How far the input's next item has got.
enum Next {
    NotAsked,
    /// The consumer has polled for the item since the last call of `resume`.
    Polled,
    Begun,
    Ready(Option<AppendRequest>),
}

impl<S: Stream<Item = AppendRequest> + Unpin> Source<S> {
    pub fn new(input: S) -> Self {
        Self(Arc::new(Mutex::new(State { input, next: Next::NotAsked })))
    }

    /// The requests, for the one consumer.
    pub fn requests(&self) -> impl Stream<Item = AppendRequest> + Unpin + use<S> {
        let state = Arc::clone(&self.0);
        stream::poll_fn(move |context| {
            let mut state = state.lock();
            if let Next::Ready(request) = std::mem::replace(&mut state.next, Next::NotAsked) {
                return Poll::Ready(request);
            }
            let request = state.input.poll_next_unpin(context);
            if request.is_pending() {
                state.next = Next::Polled;
            }
            request
        })
    }

    /// Continues a request that the consumer has asked for and no longer polls. Call this from the consumer's task,
    /// after each poll of the consumer.
    pub fn resume(&self, context: &mut Context<'_>) {
        let mut state = self.0.lock();
        match state.next {
            Next::NotAsked | Next::Ready(_) => (),
            Next::Polled => state.next = Next::Begun,
            Next::Begun => {
                if let Poll::Ready(request) = state.input.poll_next_unpin(context) {
                    state.next = Next::Ready(request);
                }
            }
        }
    }
}
