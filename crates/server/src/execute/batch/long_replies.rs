//! Forwarded replies that are too long for one response, on their way from the leader to the client.
//!
//! The response holds the first byte of such a reply, which gives the step its place. The remaining bytes, its *tail*,
//! are pulled as the client reads. § If the leader is lost halfway through a reply, the client's connection is closed.

use std::io;

use bytes::BytesMut;
use kvorum_raft::Channel;
use kvorum_topology::NodeId;

use crate::execute::batch::request_batch::{Pass, RequestBatch};
use crate::forward::{Exchange, Incoming, Tail};
use crate::session::{Output, ReplyLocation, Rest, Session, bytes_of};

/// The tails of one request batch.
#[derive(Debug, Default)]
pub struct LongReplies {
    sources: Vec<Source>,
    /// In the order of their steps.
    tails: Vec<StepTail>,
}

#[derive(Debug)]
struct Source {
    node: NodeId,
    channel: Channel,
    incoming: Incoming,
}

#[derive(Debug, Clone, Copy)]
struct StepTail {
    step: usize,
    source: usize,
    bytes: usize,
}

impl LongReplies {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// How much of this step's reply another node still holds.
    pub(super) fn tail_bytes(&self, step: usize) -> usize {
        self.tails.binary_search_by_key(&step, |tail| tail.step).map_or(0, |at| self.tails[at].bytes)
    }

    /// Takes over the channel of a call for `steps`, whose response has announced `tails`.
    pub fn add(&mut self, exchange: Exchange, tails: &[Tail], steps: &[usize], session: &Session) {
        let ((node, channel), source) = (exchange.into_channel(), self.sources.len());
        let incoming = Incoming::open(tails.iter().map(|tail| tail.bytes as usize).sum(), &channel, &session.client);
        self.sources.push(Source { node, channel, incoming });
        self.tails.extend(tails.iter().map(|tail| StepTail {
            step: steps[tail.reply],
            source,
            bytes: tail.bytes as usize,
        }));
        self.tails.sort_unstable_by_key(|tail| tail.step);
    }

    /// Sends the rest of a batch's replies as the client reads, each followed by its tail.
    pub async fn send(&mut self, mut rest: Rest<'_>, output: &mut Output<'_>, bytes_max: usize) -> io::Result<()> {
        let _pinned = output.account().hold(rest.buffers());
        let count = rest.count();
        for &StepTail { step, source, mut bytes } in self.tails.iter().take_while(|tail| tail.step < count) {
            output.append_until(&mut rest, step + 1, bytes_max).await?;
            let Source { channel, incoming, .. } = &mut self.sources[source];
            while bytes > 0 {
                tokio::select! {
                    biased;
                    paced = output.pace(bytes_max) => paced?,
                    () = incoming.broken(channel) => return Err(io::ErrorKind::UnexpectedEof.into()),
                }
                let piece =
                    incoming.take(bytes, channel, output.account()).await.ok_or(io::ErrorKind::UnexpectedEof)?;
                output.reply.append_raw(&piece);
                bytes -= piece.len();
            }
        }
        output.append_until(&mut rest, count, bytes_max).await
    }

    /// Gives the channels back to the session, whose watches depend on them.
    pub fn close(&mut self, session: &mut Session) {
        for Source { node, channel, incoming } in std::mem::take(self).sources {
            if incoming.close(&channel) {
                session.channels.push((node, channel));
            }
        }
    }
}

impl RequestBatch {
    /// Fetches all tails into memory. A batch that needs further calls does this first, to free its channels.
    pub async fn gather_tails(&mut self, pass: &mut Pass<'_>) {
        let LongReplies { sources, tails } = &mut self.long_replies;
        sources.iter_mut().for_each(|source| source.incoming.park(&source.channel));
        let reservation = pass.session.client.account.admit(tails.iter().map(|tail| tail.bytes).sum(), 1).await;
        for tail in tails {
            let (Source { channel, incoming, .. }, place) =
                (&mut sources[tail.source], &mut self.steps[tail.step].location);
            if reservation.is_none() {
                *place = ReplyLocation::Unknown;
                continue;
            }
            let mut reply = BytesMut::from(bytes_of(pass.reply, place, &self.buffers));
            let length = reply.len() + tail.bytes;
            *place = match (incoming.fill(&mut reply, length, channel).await, u32::try_from(length)) {
                (Some(()), Ok(end)) => ReplyLocation::Foreign { buffer: self.buffers.len() as u32, start: 0, end },
                (None, _) | (_, Err(_)) => ReplyLocation::Unknown,
            };
            self.buffers.push(reply.into());
        }
        self.long_replies.close(pass.session);
    }
}
