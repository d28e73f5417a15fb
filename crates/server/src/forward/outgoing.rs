//! The leader's end of a long response: replies that it keeps until the origin pulls them. `incoming.rs` is the other
//! end.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use kvorum_protocol::{Cursor, Replies};
use kvorum_raft::Channel;

use crate::clients::{Account, Activity};
use crate::forward::messages::{Call, CallHead, PIECE_BYTES_MAX, Pull, unseal};
use crate::session::Session;

/// Large values stay shared with the keyspace until their piece is sent.
#[derive(Debug, Default)]
pub struct Outgoing {
    buffers: Vec<Replies>,
    /// The spans that are left to send, in order: a buffer's index, the position to continue from, and the end offset.
    spans: VecDeque<(usize, Cursor, usize)>,
    bytes: usize,
}

impl Outgoing {
    /// Each span is an index into `buffers` and a range of that buffer.
    pub fn new(buffers: Vec<Replies>, spans: &[(usize, Range<usize>)]) -> Self {
        let bytes = spans.iter().map(|(buffer, range)| buffers[*buffer].total_len_of(range)).sum();
        let spans = spans.iter().map(|(buffer, range)| (*buffer, buffers[*buffer].cursor(range.start), range.end));
        Self { spans: spans.collect(), buffers, bytes }
    }

    pub fn whole(data: BytesMut) -> Self {
        let range = 0..data.len();
        Self::new(vec![data.into()], &[(0, range)])
    }

    /// Answers the origin's pulls until nothing is left. `None` ends the session.
    pub async fn serve(mut self, channel: &mut Channel, session: &mut Session) -> Option<()> {
        let client = session.client.clone();
        let _pinned = client.account.hold(self.buffers.iter());
        let mut activity = Activity::Paused;
        while self.bytes > 0 {
            let waiting = client.account.enter(activity);
            let message = tokio::select! {
                biased;
                () = client.killed() => return None,
                message = channel.receive() => message,
            };
            drop(waiting);
            let Some(message) = message else { return self.flush(channel, &client.account).await };
            match unseal::<CallHead>(message)?.1.call {
                Call::Pull(Pull::Next { bytes }) => {
                    client.account.budget().wait_to_respond(channel).await;
                    let piece = self.next_piece(bytes.min(PIECE_BYTES_MAX));
                    client.account.note_progress(piece.len() as u64);
                    client.account.budget().respond(channel, piece);
                    activity = Activity::Paused;
                }
                Call::Pull(Pull::Park) => activity = Activity::Parked,
                Call::Pull(Pull::NoEvict) => client.switches.no_evict.store(true, Ordering::Relaxed),
                Call::Pull(Pull::Discard) => break,
                // The blocking command has already ended, so there is nothing to withdraw.
                Call::Withdraw => (),
                Call::Unwatch => session.watched = None,
                Call::Batch
                | Call::Evaluate(_)
                | Call::EvaluateMixed { .. }
                | Call::Watch
                | Call::Block
                | Call::Group(_)
                | Call::Backup
                | Call::Announce { .. }
                | Call::Floor(_)
                | Call::Inquire(_) => {
                    return None;
                }
            }
        }
        client.switches.no_evict.store(false, Ordering::Relaxed);
        Some(())
    }

    /// § A node that stops gets no more pulls. It sends the rest of the response without them, as far as its budget
    /// allows, so that a planned restart cuts no reply short. If the origin has gone instead, sending the first byte
    /// fails, and the rest is never copied.
    async fn flush(mut self, channel: &Channel, account: &Account) -> Option<()> {
        (channel.sender().send(self.next_piece(1)) && account.try_admit(self.bytes)).then_some(())?;
        let rest = kvorum_raft::blocking(move || self.next_piece(usize::MAX)).await.ok()?;
        channel.sender().send(rest).then_some(())
    }

    fn next_piece(&mut self, bytes_max: usize) -> Bytes {
        let bytes = self.bytes.min(bytes_max);
        let mut piece = BytesMut::with_capacity(bytes);
        while piece.len() < bytes {
            let (buffer, cursor, end) = self.spans.front_mut().expect("the spans hold all bytes that are left");
            let available = bytes - piece.len();
            if self.buffers[*buffer].append_some(&mut piece, cursor, *end, available) {
                self.spans.pop_front();
            }
        }
        self.bytes -= bytes;
        piece.freeze()
    }
}
