//! Divides a stream's batches among the groups that own its key slots or the home keys, and delivers them.
//!
//! Every such group gets every batch, even without ops, and the next batch waits for all of them. After a disconnect
//! the groups' cursors (replication offsets) may still differ. § The link then resumes at the lowest offset, and skips
//! for each group the batches that it already has.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_util::future::join_all;
use kvorum_command::Outline;
use kvorum_command::op::HEADER_BYTES;
use kvorum_control::plane::{Delay, StreamAnswer, StreamCall};
use kvorum_group::{BatchPlace, BatchResult, ResumePoint, StreamStep};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::random;
use kvorum_topology::{GroupId, Stream, Topology};

use super::link::{Link, LinkError, pause_for};
use crate::replay::Share;

/// A group without a leader is reported as trouble only after this long, so that an ordinary election is not reported.
const UNREPORTED_WAIT_MAX: Duration = Duration::from_secs(2);

pub struct Dispatcher {
    pub share: Arc<Share>,
    stream: u64,
    recipients: SortedMap<GroupId, Recipient>,
    /// The replication offset at which the next batch begins.
    pub offset: u64,
    /// The newest point that any group had reached when this connection began.
    pub held: Option<ResumePoint>,
}

/// A group's cursor, once the batch in flight is applied.
struct Recipient {
    tag: Option<u64>,
    /// The group's resume point when this connection began. `None` if the group cannot resume, or once the stream has
    /// reached that point.
    found: Option<ResumePoint>,
}

impl Dispatcher {
    /// Reads the groups' cursors. Blocks.
    pub fn find(link: &Arc<Link>, stream: &Stream, topology: &Arc<Topology>) -> Result<Self, LinkError> {
        let mut recipients = SortedMap::new();
        for group in
            stream.key_slots.iter().map(|key_slot| topology.group_of(key_slot.slot())).chain(topology.home_group())
        {
            recipients.entry(group).or_insert(Recipient { tag: None, found: None });
        }
        let mut points = Vec::new();
        for (group, recipient) in recipients.iter_mut() {
            let begin = StreamCall::new(*group, Some(StreamStep::Begin { generation: link.generation }));
            let own = link.clone();
            let begin = StreamCall { stream: stream.id, ..begin };
            let answer = link.start(async move { call(&own, &begin, &[]).await });
            let answer = answer.blocking_recv().map_err(|_| LinkError::Uncommitted)??;
            if answer.generation != link.generation {
                return Err(if answer.generation < link.generation {
                    LinkError::Written
                } else {
                    LinkError::Uncommitted
                });
            }
            let Some(cursor) = answer.cursor else { continue };
            recipient.tag = Some(cursor.tag);
            points.extend(cursor.point.clone());
            recipient.found = match cursor.result {
                BatchResult::Applied => cursor.point,
                BatchResult::Doubted => None,
                BatchResult::Failed(failure) => return Err(LinkError::Failed(failure)),
            };
        }
        let share = Arc::new(Share { key_slots: stream.key_slots.clone(), topology: topology.clone() });
        let held = points.into_iter().max_by_key(|point| point.offset);
        Ok(Self { share, stream: stream.id, recipients, offset: 0, held })
    }

    /// The groups' distinct resume points, the lowest first. Empty if any group needs a full resync.
    pub fn points(&self) -> Vec<ResumePoint> {
        let points: Option<Vec<_>> = self.recipients.values().map(|recipient| recipient.found.clone()).collect();
        let mut points = points.unwrap_or_default();
        points.sort_unstable_by_key(|point| point.offset);
        points.dedup();
        points
    }

    /// The lowest offset ahead at which another group resumes. § The next batch must not go beyond it.
    pub fn offset_max(&self) -> u64 {
        let offsets = self.recipients.values().filter_map(|recipient| Some(recipient.found.as_ref()?.offset));
        offsets.filter(|offset| *offset > self.offset).min().unwrap_or(u64::MAX)
    }

    /// Sends each group its part of the batch. The returned future completes when all groups have applied their parts.
    pub fn deliver(
        &mut self,
        link: Arc<Link>,
        ops: BytesMut,
        has_transaction: bool,
        place: BatchPlace,
    ) -> impl Future<Output = Result<(), LinkError>> + use<> {
        let mut batches = SortedMap::new();
        let tag = random::draw_u64();
        let stream = self.stream;
        let end = if let BatchPlace::Advance(point) = &place { point.offset } else { 0 };
        let is_aligned = end <= self.offset_max();
        for (group, recipient) in self.recipients.iter_mut() {
            recipient.found.take_if(|found| found.offset <= self.offset || matches!(place, BatchPlace::Copy(_)));
            if recipient.found.is_none() {
                let generation = link.generation;
                let extends = recipient.tag.replace(tag);
                let place = place.clone();
                let step = Some(StreamStep::Batch { generation, stream, extends, tag, place });
                batches.insert(*group, (StreamCall { group: *group, stream, step, has_transaction }, Vec::new()));
            }
        }
        self.offset = end;
        let mut rest = &ops[..];
        for Outline { header, body } in Outline::all(&ops) {
            let op = rest.split_off(..HEADER_BYTES + body.len()).expect("the op was found in these bytes");
            if header.code.is_group_wide() {
                batches.values_mut().for_each(|(_, ops)| ops.extend_from_slice(op));
            } else if let Some((_, ops)) = batches.get_mut(&self.share.topology.group_of(header.key_slot.slot())) {
                ops.extend_from_slice(op);
            }
        }
        async move {
            if !is_aligned {
                return Err(LinkError::Failed(
                    "the source has resumed with other commands than it sent before".to_owned(),
                ));
            }
            let calls: Vec<_> = batches.values().map(|(own, ops)| call(&link, own, ops)).collect();
            let answers = join_all(calls).await;
            link.report(|status| status.trouble = None);
            answers.into_iter().try_for_each(|answer| {
                match answer?.cursor.filter(|cursor| cursor.tag == tag).map(|cursor| cursor.result) {
                    Some(BatchResult::Applied) => Ok(()),
                    Some(BatchResult::Failed(failure)) => Err(LinkError::Failed(failure)),
                    Some(BatchResult::Doubted) | None => Err(LinkError::Uncommitted),
                }
            })
        }
    }
}

/// Retries the call through elections, and until the group has enough memory and disk space.
async fn call(link: &Link, call: &StreamCall, ops: &[u8]) -> Result<StreamAnswer, LinkError> {
    let began = Instant::now();
    while link.is_wanted() {
        let delay = match link.shared.local.control.settings.call_group(call, ops).await {
            Ok(answer) => return Ok(answer),
            Err(delay) => delay,
        };
        if delay != Delay::Leader || began.elapsed() > UNREPORTED_WAIT_MAX {
            link.report_trouble(&delay.to_string());
        }
        tokio::time::sleep(pause_for(delay)).await;
    }
    Err(LinkError::Uncommitted)
}
