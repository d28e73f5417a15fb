//! Forwarded replies that are too long for one response, on their way from the leader to the client.
//!
//! The response holds the first byte of such a reply, which gives the step its place. The remaining bytes, its *tail*,
//! are pulled as the client reads. § If the leader is lost halfway through a reply, the client's connection is closed.

use std::io;

use bytes::BytesMut;
use kvorum_raft::Channel;
use kvorum_topology::NodeId;

use crate::execute::batch::request_batch::{BatchContext, RequestBatch, Step};
use crate::forward::{Exchange, Incoming, Tail};
use crate::session::{Output, ReplyLocation, Rest, Session, bytes_of};
use crate::stats::Stats;

/// The calls of one request batch that have tails. Each step holds its own tail.
#[derive(Debug, Default)]
pub struct LongReplies {
    sources: Vec<Source>,
}

/// The part of a step's reply that another node still holds.
///
/// § A source sends its tails in the order of their steps, and a batch loses steps only at its end. So the tails of the
/// steps that were cut off come last, and are discarded when the source is closed.
#[derive(Debug, Clone, Copy)]
pub struct StepTail {
    /// An index into `LongReplies::sources`.
    source: u32,
    bytes: u32,
}

#[derive(Debug)]
struct Source {
    node: NodeId,
    channel: Channel,
    incoming: Incoming,
}

impl Step {
    /// How much of the step's reply another node still holds.
    pub(super) fn tail_bytes(&self) -> usize {
        self.tail.map_or(0, |tail| tail.bytes as usize)
    }
}

impl LongReplies {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// Sends the rest of the replies to `steps` as the client reads, each followed by its tail.
    pub async fn send(
        &mut self,
        steps: &[Step],
        mut rest: Rest<'_>,
        output: &mut Output<'_>,
        bytes_max: usize,
        stats: &Stats,
    ) -> io::Result<()> {
        let lost = || {
            stats.node.unknown_outcomes.increment(1);
            io::Error::from(io::ErrorKind::UnexpectedEof)
        };
        let _pinned = output.account().hold(rest.buffers());
        let count = rest.count();
        for (index, step) in steps.iter().enumerate().take(count) {
            let Some(tail) = step.tail else { continue };
            output.append_until(&mut rest, index + 1, bytes_max).await?;
            let Source { channel, incoming, .. } = &mut self.sources[tail.source as usize];
            let mut bytes = tail.bytes as usize;
            while bytes > 0 {
                tokio::select! {
                    biased;
                    paced = output.pace(bytes_max) => paced?,
                    () = incoming.broken(channel) => return Err(lost()),
                }
                let piece = incoming.take(bytes, channel, output.account()).await.ok_or_else(lost)?;
                output.reply.append_raw(&piece);
                bytes -= piece.len();
            }
        }
        output.append_until(&mut rest, count, bytes_max).await
    }
}

impl RequestBatch {
    /// Takes over the channel of a call for `steps`, whose response has announced `tails`.
    pub(super) fn add_tails(&mut self, exchange: Exchange, tails: &[Tail], steps: &[usize], session: &Session) {
        let (node, channel) = exchange.into_channel();
        let source = self.long_replies.sources.len() as u32;
        let incoming = Incoming::open(tails.iter().map(|tail| tail.bytes as usize).sum(), &channel, &session.client);
        self.long_replies.sources.push(Source { node, channel, incoming });
        for tail in tails {
            self.steps[steps[tail.reply]].tail = Some(StepTail { source, bytes: tail.bytes });
        }
    }

    /// Fetches all tails into memory. A batch that needs further calls does this first, to free its channels.
    pub async fn gather_tails(&mut self, context: &mut BatchContext<'_>) {
        let sources = &mut self.long_replies.sources;
        for source in sources.iter_mut() {
            source.incoming.park(&source.channel);
        }
        let reservation = context.session.client.account.admit(self.steps.iter().map(Step::tail_bytes).sum(), 1).await;
        for step in &mut self.steps {
            let Some(tail) = step.tail else { continue };
            if reservation.is_none() {
                step.location = ReplyLocation::Unknown;
                continue;
            }
            let Source { channel, incoming, .. } = &mut sources[tail.source as usize];
            let mut reply = BytesMut::from(bytes_of(context.reply, &step.location, &self.buffers));
            let length = reply.len() + tail.bytes as usize;
            step.location = match (incoming.fill(&mut reply, length, channel).await, u32::try_from(length)) {
                (Some(()), Ok(end)) => ReplyLocation::Foreign { buffer: self.buffers.len() as u32, start: 0, end },
                (None, _) | (_, Err(_)) => ReplyLocation::Unknown,
            };
            self.buffers.push(reply.into());
        }
        self.close_tails(context.session);
    }

    /// Forgets all tails, and gives their channels back to the session, whose watches depend on them.
    pub fn close_tails(&mut self, session: &mut Session) {
        for step in &mut self.steps {
            step.tail = None;
        }
        for Source { node, channel, incoming } in std::mem::take(&mut self.long_replies.sources) {
            if incoming.close(&channel) {
                session.channels.push((node, channel));
            }
        }
    }
}
