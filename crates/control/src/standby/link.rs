//! One group's link to the source. It polls for new entries while it logs those of the last poll.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kvorum_group::{Group, Mode, PairChange, SupplyError, Track};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::ledger::{Grant, Part};
use kvorum_topology::{GroupId, LinkState};
use tokio::time::Instant;

use super::copying::copy_wanted;
use super::error::LinkError;
use super::freshness::Freshness;
use super::planner::{Planner, Wait};
use super::source::{Site, Source};
use super::writer::Writer;
use crate::replication::{Answer, Call, Delay, GroupCall, Label, Piece};

/// Each poll costs the source a message per group, however little it brings.
const POLL_INTERVAL: Duration = Duration::from_millis(70);
/// While a promotion keeps the source's clients waiting.
const SEALED_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// An idle link logs its progress this often, so that the lag is known after a failover.
const IDLE_LOG_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Copies burden the source, so they become this rare while the link does not catch up.
const COPY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// § An entry needs several times its size on both sides, and a copy comes in small pages. So a copy replaces an entry
/// that has lacked room for this long, unless the standby's data itself is too large.
const HELD_MAX: Duration = Duration::from_secs(8);
const DIVERGED_ADVICE: &str =
    "run `kvorum cluster promote --force` to keep them, or `kvorum cluster follow --discard` to copy the source again";

/// What outlasts a failed attempt.
pub(super) struct Link {
    site: Site,
    group: Arc<Group>,
    source: Source,
    retry_pause: Duration,
    copy_pause: Duration,
    next_copy: Instant,
    copy_trouble: Option<String>,
    /// Since when the next entries have lacked room, on either side.
    held_since: Option<Instant>,
    /// The last batch has found no room, so a good poll is no reason to clear the trouble.
    awaits_room: bool,
}

/// The outcome of one poll.
struct Round {
    /// Without its pieces.
    answer: Answer,
    extracts: Vec<(GroupId, Vec<u8>)>,
    failures: Vec<SupplyError>,
    /// The groups that have more entries than their extracts.
    unfinished: Vec<GroupId>,
    /// The next poll should follow at once.
    is_cut: bool,
    grant: Grant,
}

impl Link {
    pub fn new(site: &Site, group: &Arc<Group>, source: Source) -> Self {
        let (site, group, next_copy) = (site.clone(), group.clone(), Instant::now());
        Self {
            site,
            group,
            source,
            retry_pause: RETRY_PAUSE_MIN,
            copy_pause: RETRY_PAUSE_MIN,
            next_copy,
            copy_trouble: None,
            held_since: None,
            awaits_room: false,
        }
    }

    /// Runs until the leadership or the cluster's role ends.
    pub async fn run(mut self) {
        loop {
            let Err(error) = Box::pin(self.follow()).await;
            if !self.group.leads() || !self.source.is_current() {
                return;
            }
            let state = if matches!(error, LinkError::Halted(_)) { LinkState::Stopped } else { LinkState::Connecting };
            self.report(state, Some(error.to_string()));
            self.site.pause(self.retry_pause).await;
            self.retry_pause = RETRY_PAUSE_MAX.min(2 * self.retry_pause);
        }
    }

    async fn follow(&mut self) -> Result<Infallible, LinkError> {
        let (mut writer, state) = Writer::begin(&self.site, &self.group).await?;
        let (mut planner, mut freshness) = (Planner::new(state), Freshness::default());
        let (mut next_poll, mut logged_at, mut waits, mut _grant) = (Instant::now(), Instant::now(), Vec::new(), None);
        while self.group.leads() && planner.state.mode.is_standby() {
            Box::pin(self.prepare(&mut planner, &mut writer)).await?;
            let (complete_at, mut batches) = (freshness.complete_at(&planner.state), Vec::new());
            let has_news = planner.has_news();
            if has_news || logged_at.elapsed() >= IDLE_LOG_INTERVAL {
                complete_at.into_iter().for_each(|at| planner.change(PairChange::Complete(at)));
                (batches, logged_at) = (planner.take_batches(), Instant::now());
            }
            let write = async {
                writer.write_all(batches).await?;
                writer.site.note(writer.group.id(), &|note| note.complete_at = complete_at.or(note.complete_at));
                Ok::<_, LinkError>(())
            };
            let poll = async {
                tokio::time::sleep_until(next_poll).await;
                (Instant::now(), self.poll(&planner, &mut freshness).await)
            };
            let (written, (began, round)) = tokio::join!(Box::pin(write), Box::pin(poll));
            let round = self.note_room(written.and(round), has_news)?;
            (planner.level, planner.batch_bytes_max) = (self.site.topology().level(), self.group.source_batch_bytes());
            waits = plan(&mut planner, &round, &waits)?;
            next_poll = began
                + match round.answer.seal.or(self.site.topology().pairing().open_promotion()) {
                    _ if round.is_cut && waits.is_empty() => Duration::ZERO,
                    None if !round.is_cut => POLL_INTERVAL,
                    Some(_) | None => SEALED_POLL_INTERVAL,
                };
            self.note_round(&planner, &round);
            _grant = Some(round.grant);
        }
        Err(LinkError::Ended)
    }

    /// Opens the tracks and copies slots, if that is needed and due.
    async fn prepare(&mut self, planner: &mut Planner, writer: &mut Writer) -> Result<(), LinkError> {
        if self.held_since.is_some_and(|since| since.elapsed() > HELD_MAX) && writer.check_growth(0).is_ok() {
            tracing::warn!("a large write lacks memory at the source or here, so the standby is copied again");
            planner.change(PairChange::LoseAll);
            self.held_since = None;
        }
        if planner.state.tracks.is_empty() && planner.state.halt.is_none() {
            writer.write_all(planner.take_batches()).await?;
            let tracks = self.open(planner).await?;
            planner.change(PairChange::Open(tracks));
        }
        if let Some(reason) = planner.state.halt.clone() {
            writer.write_all(planner.take_batches()).await?;
            return Err(LinkError::Halted(reason));
        }
        if planner.state.wanted_slots().is_empty() || Instant::now() < self.next_copy {
            return Ok(());
        }
        writer.write_all(planner.take_batches()).await?;

        let outcome = copy_wanted(&mut self.source, planner, writer).await;
        if !matches!(outcome, Err(LinkError::Unreachable { .. } | LinkError::Supply(SupplyError::Unavailable))) {
            self.copy_pause = COPY_PAUSE_MAX.min(2 * self.copy_pause);
        }
        (self.next_copy, self.copy_trouble) =
            (Instant::now() + self.copy_pause, outcome.as_ref().err().map(ToString::to_string));
        outcome
    }

    async fn open(&mut self, planner: &Planner) -> Result<Vec<(GroupId, Track)>, LinkError> {
        let is_at_origins = planner.state.mode == Mode::Standby { is_at_origins: true };
        let call = if is_at_origins { GroupCall::Origin } else { GroupCall::Present };
        let groups = self.source.call(Call::Hello).await?.groups;
        let calls = groups.iter().map(|group| (*group, call)).collect();
        let mut pieces =
            self.source.call(Call::Groups { calls, slots: planner.own, bytes_max: 0 }).await?.pieces.into_iter();
        let track_of = |group| {
            let Some(Piece { label: Label::Track(track), .. }) = pieces.next().transpose()? else {
                return Err(LinkError::Damaged);
            };
            Ok((group, track))
        };
        groups.into_iter().map(track_of).collect()
    }

    async fn poll(&mut self, planner: &Planner, freshness: &mut Freshness) -> Result<Round, LinkError> {
        let (tracks, replication, asked_at) = (&planner.state.tracks, &self.site.replication, Timestamp::wall_now());
        let calls = tracks.iter().map(|(group, track)| (*group, GroupCall::Entries(track.place))).collect();
        let bytes_max = replication.supply.budget_bytes() / replication.replicas.led_groups().len().max(1);
        let mut answer = self.source.call(Call::Groups { calls, slots: planner.own, bytes_max }).await?;
        let (pieces, grant) =
            (std::mem::take(&mut answer.pieces), Grant::new(replication.replicas.ledger(), Part::Transfers));
        let mut round =
            Round { answer, extracts: Vec::new(), failures: Vec::new(), unfinished: Vec::new(), is_cut: false, grant };
        for ((group, _), piece) in
            tracks.iter().zip(pieces).filter(|((group, _), _)| !is_dissolved(*group, &round.answer))
        {
            let (commit_index, is_cut, total_bytes, mut bytes, mut rest) = match piece {
                Ok(Piece { label: Label::Entries { commit_index, is_cut, total_bytes }, bytes, rest }) => {
                    (commit_index, is_cut, total_bytes, Vec::from(bytes), rest)
                }
                Ok(_) => return Err(LinkError::Damaged),
                Err(failure) => {
                    round.failures.push(failure);
                    continue;
                }
            };
            // The extract, and the batches that are made of it.
            let held_bytes = round.grant.bytes().saturating_add((total_bytes as u64).saturating_mul(2));
            if total_bytes > 2 * bytes_max + kvorum_raft::batch::BATCH_BYTES_MAX && !round.grant.try_resize(held_bytes)
            {
                if round.extracts.iter().all(|(_, bytes)| bytes.len() <= bytes_max) {
                    return Err(Delay::Memory.into());
                }
                round.unfinished.push(*group);
                continue;
            }
            bytes.reserve_exact(total_bytes.saturating_sub(bytes.len()));
            while let Some(next) = rest.filter(|_| bytes.len() <= total_bytes) {
                let piece = self.source.fetch(next).await?;
                bytes.extend_from_slice(&piece.bytes);
                rest = piece.rest;
            }
            round.grant.record(held_bytes);
            commit_index.into_iter().for_each(|index| freshness.note(*group, index, asked_at));
            round.unfinished.extend((is_cut || commit_index.is_none()).then_some(*group));
            // A busy source with its log in memory may keep little more than one poll's worth.
            round.is_cut |= is_cut || total_bytes > bytes_max / 4 / tracks.len();
            round.extracts.push((*group, bytes));
        }
        Ok(round)
    }

    fn note_room(&mut self, round: Result<Round, LinkError>, has_written: bool) -> Result<Round, LinkError> {
        let lacks_memory = match &round {
            Ok(round) => round.failures.contains(&SupplyError::Memory),
            Err(error) => matches!(error, LinkError::Room(Delay::Memory)) && self.group.standby_growth_bytes() >= 0,
        };
        if lacks_memory {
            self.held_since.get_or_insert_with(Instant::now);
        } else if has_written || round.is_err() {
            self.held_since = None;
        }
        self.awaits_room = matches!(round, Err(LinkError::Room(_))) || (self.awaits_room && !has_written);
        round
    }

    fn note_round(&mut self, planner: &Planner, round: &Round) {
        self.retry_pause = RETRY_PAUSE_MIN;
        let trouble = round.failures.first().map(ToString::to_string);
        self.held_since.take_if(|_| trouble.is_none() && !planner.has_news());
        if !planner.state.wanted_slots().is_empty() {
            return self.report(LinkState::Connecting, trouble.or_else(|| self.copy_trouble.clone()));
        } else if self.awaits_room && planner.has_news() {
            return;
        } else if trouble.is_none() && !round.is_cut {
            self.copy_pause = RETRY_PAUSE_MIN;
        }
        self.report(LinkState::Connected, trouble);
    }

    fn report(&self, state: LinkState, trouble: Option<String>) {
        self.site.note(self.group.id(), &|note| (note.state, note.trouble) = (state, trouble.clone()));
    }
}

fn is_dissolved(group: GroupId, answer: &Answer) -> bool {
    group < answer.next_group && !answer.groups.contains(&group)
}

/// Plans a round's entries, and follows the source's list of groups. `earlier` are the waits of the round before.
fn plan(planner: &mut Planner, round: &Round, earlier: &[Wait]) -> Result<Vec<Wait>, LinkError> {
    if round.failures.contains(&SupplyError::Diverged) {
        planner.change(PairChange::Halt(format!("{}; {DIVERGED_ADVICE}", SupplyError::Diverged)));
    }
    let waits = planner.plan(&round.extracts)?;
    if round.failures.contains(&SupplyError::Purged) {
        tracing::warn!(
            "the source's log no longer continues this standby, which is copied again; it keeps at most standby-log-bytes, and less if it lacks room"
        );
        planner.change(PairChange::LoseAll);
    }
    if planner.state.tracks.is_empty() {
        return Ok(Vec::new());
    }
    let tracked: Vec<_> = planner.state.tracks.iter().map(|(group, _)| *group).collect();
    for group in tracked.into_iter().filter(|group| is_dissolved(*group, &round.answer)) {
        planner.change(PairChange::Close(group));
    }
    let new = round.answer.groups.iter().filter(|group| **group >= planner.state.next_group);
    let new: Vec<_> = new.map(|group| (*group, Track::default())).collect();
    let is_read = |group: &GroupId| waits.iter().any(|wait| wait.group == *group);
    if !new.is_empty() && !planner.state.tracks.is_empty() {
        planner.change(PairChange::Open(new));
    } else if round.failures.is_empty() && round.unfinished.iter().all(is_read) {
        // § The giver's `Freeze` was committed before the last round saw the wait, so this round would have brought
        // it. It was in the log of a group that is dissolved.
        waits.iter().filter(|wait| earlier.contains(wait)).for_each(|wait| planner.change(PairChange::Lose(wait.slot)));
    }
    Ok(waits)
}
