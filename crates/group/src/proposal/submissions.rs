//! The proposer's queue: chunks that wait to become part of an entry. Hot path.
//!
//! § The queue is bounded in bytes as well as in chunks. A leader that is cut off from its followers but not from its
//! clients accepts writes until its window is full. Each client then gives up, reconnects and sends more.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::proposal::chunk::{Chunk, ChunkOutcome};

/// Limit on the queued chunks. Further submitters wait.
const CHUNKS_MAX: usize = 4096;
/// Limit on the total bytes of queued large chunks. A chunk above this size waits until no other large chunk is queued.
const BYTES_MAX: u32 = 64 << 20;
/// Smaller chunks do not count towards `BYTES_MAX`, since `CHUNKS_MAX` bounds them well enough.
const COUNTED_BYTES_MIN: usize = 16 << 10;

/// A chunk, and the channel for its outcome.
#[derive(Debug)]
pub struct Submission {
    pub chunk: Chunk,
    pub outcome: oneshot::Sender<ChunkOutcome>,
    /// The chunk's share of `BYTES_MAX` while it is queued.
    capacity: Option<OwnedSemaphorePermit>,
}

impl Submission {
    pub fn new(chunk: Chunk, outcome: oneshot::Sender<ChunkOutcome>) -> Self {
        Self { chunk, outcome, capacity: None }
    }

    /// A chunk of the proposer's own, whose outcome nobody waits for.
    pub fn unanswered(chunk: Chunk) -> Self {
        Self::new(chunk, oneshot::channel().0)
    }

    pub fn leave_queue(&mut self) {
        self.capacity = None;
    }

    /// Whether the submitter has stopped waiting, because it took the outcome to be unknown or is gone.
    pub fn is_abandoned(&self) -> bool {
        self.outcome.is_closed()
    }
}

/// Tells the submitters that nothing of these chunks has happened.
pub fn reroute(submissions: impl IntoIterator<Item = Submission>) {
    submissions.into_iter().for_each(|submission| drop(submission.outcome.send(ChunkOutcome::Reroute)));
}

/// The sending end of the proposer's queue.
#[derive(Debug)]
pub struct Submissions {
    queue: mpsc::Sender<Submission>,
    capacity: Arc<Semaphore>,
}

pub fn channel() -> (Submissions, mpsc::Receiver<Submission>) {
    let (queue, queued) = mpsc::channel(CHUNKS_MAX);
    (Submissions { queue, capacity: Arc::new(Semaphore::new(BYTES_MAX as usize)) }, queued)
}

impl Submissions {
    /// Like [`Self::enqueue`], but never waits. Returns the chunk if it is large or the queue is full.
    pub fn try_enqueue(&self, chunk: Chunk) -> Result<oneshot::Receiver<ChunkOutcome>, Box<Chunk>> {
        let place = (chunk.bytes() < COUNTED_BYTES_MIN).then(|| self.queue.try_reserve().ok()).flatten();
        let Some(place) = place else { return Err(Box::new(chunk)) };
        let (outcome, receiver) = oneshot::channel();
        place.send(Submission::new(chunk, outcome));
        Ok(receiver)
    }

    /// Queues the chunk once the queue has space, and returns the receiver for its outcome. `None` if the proposer has
    /// ended. Cancel-safe: the chunk is not queued until this returns.
    pub async fn enqueue(&self, chunk: Chunk) -> Option<oneshot::Receiver<ChunkOutcome>> {
        let capacity = if chunk.bytes() < COUNTED_BYTES_MIN {
            None
        } else {
            let bytes = u32::try_from(chunk.bytes()).unwrap_or(BYTES_MAX).min(BYTES_MAX);
            Some(self.capacity.clone().acquire_many_owned(bytes).await.expect("it is never closed"))
        };
        let (outcome, receiver) = oneshot::channel();
        self.queue.send(Submission { capacity, ..Submission::new(chunk, outcome) }).await.ok().map(|()| receiver)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Poll;

    use futures_util::poll;
    use kvorum_command::OpCode;
    use kvorum_protocol::Protocol;
    use kvorum_protocol::slot::KeySlot;

    use super::*;

    fn chunk(bytes: usize) -> Chunk {
        let mut chunk = Chunk::new(Protocol::Resp2);
        let value = vec![0; bytes];
        let key_slot = KeySlot::new(0).expect("0 is a key slot");
        chunk.push_silent(OpCode::SET, key_slot, |op| op.bytes(&value));
        chunk
    }

    #[tokio::test]
    async fn large_chunks_wait_for_space_in_the_queue_and_small_ones_do_not() {
        let (submissions, mut queued) = channel();
        let mut waiting: Vec<_> = (0..10).map(|_| Box::pin(submissions.enqueue(chunk(8 << 20)))).collect();
        let mut receivers = Vec::new();
        for enqueue in &mut waiting {
            if let Poll::Ready(receiver) = poll!(enqueue) {
                receivers.push(receiver.expect("it is open"));
            }
        }
        assert_eq!(receivers.len(), 7, "seven of a little over 8 MiB are below 64 MiB");
        assert!(matches!(poll!(pin!(submissions.enqueue(chunk(100)))), Poll::Ready(Some(_))));
        while let Ok(mut submission) = queued.try_recv() {
            submission.leave_queue();
        }
        for enqueue in &mut waiting[7..] {
            assert!(poll!(enqueue).is_ready());
        }
    }

    #[tokio::test]
    async fn a_chunk_larger_than_the_queue_has_its_turn_and_gives_the_space_back_when_abandoned() {
        let (submissions, mut queued) = channel();
        for _ in 0..2 {
            let receiver = submissions.enqueue(chunk(BYTES_MAX as usize + 1)).await;
            assert!(poll!(pin!(submissions.enqueue(chunk(COUNTED_BYTES_MIN)))).is_pending(), "it has all room");
            drop(receiver);
            assert!(queued.try_recv().expect("it found room").is_abandoned());
        }
        drop(queued);
        assert!(submissions.enqueue(chunk(1)).await.is_none());
    }
}
