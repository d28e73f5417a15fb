//! Polls the source for entries and puts them into the backlog, whatever the link is doing meanwhile.

use std::convert::Infallible;
use std::time::Duration;

use kvorum_group::{ExtractedEntry, LogPlace};
use kvorum_protocol::slot::SlotSet;
use kvorum_raft::batch::BATCH_BYTES_MAX;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::ledger::{Part, Reservation};
use kvorum_topology::GroupId;
use tokio::time::Instant;

use super::backlog::{Backlog, Fetched, Poll};
use super::error::LinkError;
use super::link::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN};
use super::source::{Site, Source};
use crate::plane::{Call, Delay, GroupCall, Label, Piece, RequestTrailer};

/// The usual interval between polls. Each poll costs the source a message per group, even if it returns no entries.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(70);
/// The interval during a promotion, when the source's clients are waiting. Also how often a full backlog is rechecked.
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// While the backlog is full, all lanes are still polled this often, to learn whether the source has purged their next
/// entries.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Fetcher<'a> {
    pub site: &'a Site,
    pub source: Source,
    pub backlog: &'a Backlog,
    /// The slots of the link's group.
    pub slots: SlotSet,
}

/// Chooses the groups of each poll. § The source divides a poll's bytes evenly among its groups, so a busy group among
/// many idle ones would fall behind if all were always polled.
#[derive(Default)]
struct Turns {
    /// The groups that had more entries than the last poll could bring.
    cut: Vec<GroupId>,
    all_polled_at: Option<Instant>,
}

impl Turns {
    /// The cursors of the groups that were cut, or all of them once in each `POLL_INTERVAL`.
    fn choose(&mut self, mut cursors: Vec<(GroupId, LogPlace)>, now: Instant) -> Vec<(GroupId, LogPlace)> {
        let is_cut = |(group, _): &(GroupId, LogPlace)| self.cut.contains(group);
        if self.all_polled_at.is_some_and(|at| now - at < POLL_INTERVAL) && cursors.iter().any(is_cut) {
            cursors.retain(is_cut);
        } else {
            self.all_polled_at = None;
        }
        cursors
    }

    fn note(&mut self, poll: &Poll) {
        // Counted from its end, since a poll of many groups may itself take that long.
        self.all_polled_at.get_or_insert_with(Instant::now);
        let cut = poll.pieces.iter().filter(|(.., fetched)| fetched.as_ref().is_ok_and(|fetched| fetched.is_cut));
        self.cut = cut.map(|(group, ..)| *group).collect();
    }
}

impl Fetcher<'_> {
    pub async fn run(mut self) -> Infallible {
        let mut retry_pause = RETRY_PAUSE_MIN;
        let mut next_probe = Instant::now();
        let mut turns = Turns::default();
        loop {
            let bytes_max = self.backlog.poll_bytes_max();
            let is_full = !self.backlog.spool_if_full(bytes_max).await;
            let began = Instant::now();
            let is_probe = began >= next_probe;
            let cursors = self.backlog.cursors(&|has_unplanned| !is_full || !has_unplanned || is_probe);
            let cursors = turns.choose(cursors, began);
            if cursors.is_empty() {
                tokio::time::sleep(if is_full { SHORT_POLL_INTERVAL } else { POLL_INTERVAL }).await;
                continue;
            } else if is_probe {
                next_probe = began + PROBE_INTERVAL;
            }
            match Box::pin(self.poll(&cursors, bytes_max)).await {
                Ok((poll, pause)) => {
                    turns.note(&poll);
                    self.backlog.add(Poll { is_full, ..poll });
                    retry_pause = RETRY_PAUSE_MIN;
                    tokio::time::sleep_until(began + pause).await;
                }
                Err(error) => {
                    self.backlog.fail(error);
                    self.site.pause(retry_pause).await;
                    retry_pause = RETRY_PAUSE_MAX.min(2 * retry_pause);
                }
            }
        }
    }

    /// Polls the source once. Also returns the time from the start of this poll to the start of the next.
    async fn poll(&mut self, cursors: &[(GroupId, LogPlace)], bytes_max: usize) -> Result<(Poll, Duration), LinkError> {
        let calls = cursors.iter().map(|(group, place)| (*group, GroupCall::Entries(*place))).collect();
        let trailer = RequestTrailer { anchors: self.backlog.anchors(), lag_ms: None };
        let asked_at = Timestamp::wall_now();
        let answer = self.source.call_with(Call::Groups { calls, slots: self.slots, bytes_max }, trailer).await?;
        let groups = answer.groups;
        let next_group = answer.next_group;
        let mut poll = Poll { asked_at, groups, next_group, is_full: false, pieces: Vec::new() };
        let mut reservation = Reservation::new(self.site.control.replicas.ledger(), Part::Transfers);
        let mut has_large = false;
        let mut is_hurried = false;
        for (&(group, after), piece) in cursors.iter().zip(answer.pieces) {
            let (commit_index, is_cut, total_bytes, mut bytes, mut rest, anchor) = match piece {
                Ok(Piece { label: Label::Entries { commit_index, is_cut, total_bytes }, bytes, rest, anchor }) => {
                    (commit_index, is_cut, total_bytes, Vec::from(bytes), rest, anchor)
                }
                Ok(_) => return Err(LinkError::Damaged),
                Err(failure) => {
                    poll.pieces.push((group, after, Err(failure)));
                    continue;
                }
            };
            // Count the size twice: for the extract, and for the batches that will be made from it.
            let held_bytes = reservation.bytes().saturating_add((total_bytes as u64).saturating_mul(2));
            if is_large(total_bytes, bytes_max) && !reservation.try_resize(held_bytes) {
                if !has_large {
                    return Err(Delay::Memory.into());
                }
                continue;
            }
            bytes.reserve_exact(total_bytes.saturating_sub(bytes.len()));
            while let Some(next) = rest.filter(|_| bytes.len() <= total_bytes) {
                let piece = self.source.fetch(next).await?;
                bytes.extend_from_slice(&piece.bytes);
                rest = piece.rest;
            }
            reservation.record(reservation.settled_bytes() + bytes.len() as u64);
            has_large |= bytes.len() > bytes_max;
            // Poll a busy source again at once: if its log is in memory, it may keep little more than one poll's worth.
            is_hurried |= is_cut || total_bytes > bytes_max / 4 / cursors.len();
            let end = end_of(&bytes, after).ok_or(LinkError::Damaged)?;
            poll.pieces.push((group, after, Ok(Fetched { bytes, end, anchor, commit_index, is_cut })));
        }
        let pause = match answer.seal.or(self.site.topology().pairing().open_promotion()) {
            _ if is_hurried => Duration::ZERO,
            Some(_) => SHORT_POLL_INTERVAL,
            None => POLL_INTERVAL,
        };
        Ok((poll, pause))
    }
}

/// Whether an extract exceeds the size of a poll by so much that it must get a reservation before it is read into
/// memory.
pub(super) fn is_large(extract_bytes: usize, bytes_max: usize) -> bool {
    extract_bytes > 2 * bytes_max + BATCH_BYTES_MAX
}

/// The log position of the extract's last entry. `None` unless all entries are complete, in ascending order, and later
/// than `after`.
fn end_of(mut extract: &[u8], mut after: LogPlace) -> Option<LogPlace> {
    while !extract.is_empty() {
        after = ExtractedEntry::take(&mut extract).filter(|entry| entry.place.index > after.index)?.place;
    }
    Some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_busy_group_is_polled_alone_between_the_polls_of_all() {
        let mut turns = Turns::default();
        let mut poll = |busy: u32| {
            let all = (1..=3).map(|group| (GroupId(group), LogPlace::default())).collect();
            let fetched = |(group, end): (GroupId, LogPlace)| {
                let is_cut = group == GroupId(busy);
                (group, end, Ok(Fetched { bytes: Vec::new(), end, anchor: None, commit_index: None, is_cut }))
            };
            let pieces: Vec<_> = turns.choose(all, Instant::now()).into_iter().map(fetched).collect();
            let polled: Vec<_> = pieces.iter().map(|(group, ..)| group.0).collect();
            let groups = Vec::new();
            turns.note(&Poll { asked_at: Timestamp(0), groups, next_group: GroupId(4), is_full: false, pieces });
            polled
        };
        assert_eq!(poll(2), [1, 2, 3]);
        assert_eq!(poll(2), [2]);
        tokio::time::advance(POLL_INTERVAL).await;
        assert_eq!(poll(2), [1, 2, 3]);
        assert_eq!(poll(0), [2]);
        assert_eq!(poll(0), [1, 2, 3]);
    }
}
