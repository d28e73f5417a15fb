//! Hot path. The frames of channels (`channels.rs`), and the order in which they are written.
//!
//! ```text
//! frame     kind `Channel` | request id: the channel's number | tag u8 | bytes
//! tag       2 x the number of its `Piece`, plus 1 if the sender has opened the channel
//! ```
//! The messages of a channel keep their order. Large messages are cut into pieces and take turns, so that they hold up
//! neither Raft nor the small messages of other channels.

use std::collections::VecDeque;

use bytes::Bytes;

use super::errors::LinkError;

/// A longer message is split into pieces of this size.
const PIECE_BYTES_MAX: usize = 128 << 10;
/// One write takes up to this many bytes of small messages, plus one piece of a large message.
const SMALL_BYTES_MAX: usize = 128 << 10;
/// Bytes charged per frame, in addition to its payload.
const FRAME_BYTES: usize = 32;

/// The type of a channel frame. The numbers are part of the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece {
    /// A whole message, or the last piece of one.
    Last = 0,
    /// A piece of a message, with more to follow.
    More = 1,
    Open = 2,
    Close = 3,
    /// Applies to the whole link: the sender is about to stop, and wants no more messages on the channels it serves.
    Retire = 4,
    /// The answer to `Retire`. Neither frame overtakes anything that was queued before it.
    Retired = 5,
}

/// Identifies a channel from one node's point of view. Each node numbers the channels that it opens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChannelId {
    pub is_opened_here: bool,
    pub number: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelFrame {
    pub channel: ChannelId,
    pub piece: Piece,
    pub bytes: Bytes,
}

/// The frames that wait to be written. The queue needs no limit of its own, because a channel's ends take turns.
#[derive(Debug, Default)]
pub struct ChannelQueue {
    waiting: VecDeque<ChannelFrame>,
    /// One queue per channel that is sending a large message: that message, then the channel's later frames.
    large: VecDeque<VecDeque<ChannelFrame>>,
    bytes: usize,
}

impl ChannelFrame {
    pub fn signal(channel: ChannelId, piece: Piece) -> Self {
        Self { channel, piece, bytes: Bytes::new() }
    }

    pub fn tag(&self) -> u8 {
        2 * self.piece as u8 + u8::from(self.channel.is_opened_here)
    }

    /// Decodes a frame, converting its channel id to the receiver's point of view.
    pub fn decode(number: u64, mut body: Bytes) -> Result<Self, LinkError> {
        const PIECES: [Piece; 6] = [Piece::Last, Piece::More, Piece::Open, Piece::Close, Piece::Retire, Piece::Retired];
        let tag = bytes::Buf::try_get_u8(&mut body).map_err(|_| LinkError::Damaged("channel frame without a tag"))?;
        let piece = *PIECES.get(usize::from(tag / 2)).ok_or(LinkError::Damaged("unknown tag of a channel frame"))?;
        Ok(Self { channel: ChannelId { is_opened_here: tag % 2 == 0, number }, piece, bytes: body })
    }
}

impl ChannelQueue {
    pub fn push(&mut self, frame: ChannelFrame) {
        self.bytes += frame.bytes.len();
        self.waiting.push_back(frame);
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes the frames for the next write: at least one, unless nothing waits.
    pub fn take(&mut self, mut put: impl FnMut(ChannelFrame)) {
        let mut taken = 0;
        while taken < SMALL_BYTES_MAX {
            let waits = |frame: &ChannelFrame| matches!(frame.piece, Piece::Retire | Piece::Retired);
            let Some(frame) = self.waiting.pop_front_if(|frame| !waits(frame) || self.large.is_empty()) else { break };
            if let Some(queue) = self.large.iter_mut().find(|queue| queue[0].channel == frame.channel) {
                queue.push_back(frame);
            } else if frame.bytes.len() > PIECE_BYTES_MAX {
                self.large.push_back(VecDeque::from([frame]));
            } else {
                taken += FRAME_BYTES + frame.bytes.len();
                self.bytes -= frame.bytes.len();
                put(frame);
            }
        }
        let Some(mut queue) = self.large.pop_front() else { return };
        let frame = match &mut queue[0] {
            ChannelFrame { channel, bytes, .. } if bytes.len() > PIECE_BYTES_MAX => {
                ChannelFrame { channel: *channel, piece: Piece::More, bytes: bytes.split_to(PIECE_BYTES_MAX) }
            }
            _ => queue.pop_front().expect("an empty queue is not kept"),
        };
        self.bytes -= frame.bytes.len();
        put(frame);
        if !queue.is_empty() {
            self.large.push_back(queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_messages_pass_large_ones_of_other_channels_but_nothing_passes_its_own_channel_or_a_retirement() {
        let frame = |number, piece, len| ChannelFrame {
            channel: ChannelId { is_opened_here: true, number },
            piece,
            bytes: vec![0; len].into(),
        };
        let mut queue = ChannelQueue::default();
        queue.push(frame(1, Piece::Last, 2 * PIECE_BYTES_MAX + 5));
        queue.push(frame(1, Piece::Close, 0));
        queue.push(frame(2, Piece::Last, 7));
        queue.push(frame(0, Piece::Retire, 0));
        let mut written = Vec::new();
        for _ in 0..5 {
            queue.take(|frame| written.push(frame));
        }
        let expected = [
            frame(2, Piece::Last, 7),
            frame(1, Piece::More, PIECE_BYTES_MAX),
            frame(1, Piece::More, PIECE_BYTES_MAX),
            frame(1, Piece::Last, 5),
            frame(1, Piece::Close, 0),
            frame(0, Piece::Retire, 0),
        ];
        assert!(written == expected && queue.bytes() == 0);
    }

    #[test]
    fn a_channel_that_the_sender_has_opened_is_the_peers_for_the_receiver() {
        let sent = ChannelFrame::signal(ChannelId { is_opened_here: true, number: 9 }, Piece::Close);
        let received = ChannelFrame::decode(9, vec![sent.tag()].into()).unwrap();
        assert_eq!(received, ChannelFrame::signal(ChannelId { is_opened_here: false, number: 9 }, Piece::Close));
        assert!(ChannelFrame::decode(9, Bytes::new()).is_err() && ChannelFrame::decode(9, vec![12].into()).is_err());
    }
}
