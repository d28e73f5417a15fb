//! One group's link to the source. It plans and logs the entries that its fetcher puts into the backlog.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kvorum_group::{Group, Mode, PairChange, SupplyError, Track};
use kvorum_topology::LinkState;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::backlog::{Backlog, Round};
use super::copy_memory::SourceSizes;
use super::copying::copy_wanted;
use super::error::LinkError;
use super::fetcher::Fetcher;
use super::history::{check_history, diverged_reason, prove};
use super::loss::Loss;
use super::planner::{Planner, Wait};
use super::source::{Site, Source};
use super::source_clock::follow_clock;
use super::writer::Writer;
use crate::plane::{Call, Delay, GroupCall, Label, Piece};

/// An idle link logs its progress this often, so that the lag is known after a failover.
const IDLE_LOG_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
pub(super) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The longest pause between two copies. Copies are expensive for the source, so the pause doubles after each copy
/// until the link catches up.
const COPY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long the next entry may lack memory before the link takes a new copy instead. § An entry needs several times its
/// size in memory on both clusters, whereas a copy arrives in small pages. No copy is taken if the standby's data
/// itself is too large, unless the copy would shrink it enough.
pub(super) const HELD_MAX: Duration = Duration::from_secs(8);

/// The state of a link that is kept from one attempt to the next.
struct Link<'a> {
    site: &'a Site,
    group: &'a Arc<Group>,
    source: Source,
    backlog: &'a Backlog,
    /// The version of the group's state with which the last attempt ended.
    version: Option<u64>,
    retry_pause: Duration,
    copy_pause: Duration,
    next_copy: Instant,
    copy_trouble: Option<(LinkState, String)>,
    /// Since when the next entries have lacked memory, at the source or on the standby.
    held_since: Option<Instant>,
    /// The last attempt has ended because the standby lacked memory, and no round has followed yet.
    lacked_memory: bool,
}

/// Runs until the leadership or the cluster's role ends.
pub(super) async fn run_link(site: &Site, group: &Arc<Group>, source: Source) {
    let backlog = &Backlog::new(site);
    let clock = follow_clock(group, source.twin());
    let fetcher = Fetcher { site, source: source.twin(), backlog, slots: group.pair().own_slots() };
    let link = Link {
        site,
        group,
        source,
        backlog,
        version: None,
        retry_pause: RETRY_PAUSE_MIN,
        copy_pause: RETRY_PAUSE_MIN,
        next_copy: Instant::now(),
        copy_trouble: None,
        held_since: None,
        lacked_memory: false,
    };
    tokio::select! {
        biased;
        () = Box::pin(link.run()) => (),
        never = Box::pin(fetcher.run()) => match never {},
        never = Box::pin(clock) => match never {},
    }
}

impl<'a> Link<'a> {
    async fn run(mut self) {
        loop {
            let error = self.attempt().await;
            if !self.group.leads() || !self.source.is_current() {
                return;
            }
            let (state, trouble) = self.describe(&error);
            self.report(state, Some(trouble));
            self.site.pause(self.retry_pause).await;
            self.retry_pause = RETRY_PAUSE_MAX.min(2 * self.retry_pause);
        }
    }

    /// Replicates from the source, starting at the state that the group has logged, until something fails.
    async fn attempt(&mut self) -> LinkError {
        let (mut writer, state) = match Writer::begin(self.site, self.group).await {
            Ok(begun) => begun,
            Err(error) => return error,
        };
        // § Another leader may have opened other tracks meanwhile, so the backlog is kept only at the same version.
        if self.version != Some(writer.version) {
            self.backlog.clear();
        }
        let mut planner = Planner::new(state, self.group, &self.site.topology());
        let Err(error) = Box::pin(self.follow(&mut planner, &mut writer)).await;
        let has_logged = self.version.replace(writer.version) != Some(writer.version);
        if matches!(error, LinkError::Spool(_)) {
            self.backlog.clear();
        }
        self.backlog.set_held(matches!(error, LinkError::Delayed(_)));
        self.lacked_memory = matches!(error, LinkError::Delayed(Delay::Memory | Delay::Maxmemory));
        let held_since = self.held_since.filter(|_| !has_logged);
        self.held_since = self.lacked_memory.then(|| held_since.unwrap_or_else(Instant::now));
        error
    }

    async fn follow(&mut self, planner: &mut Planner, writer: &mut Writer) -> Result<Infallible, LinkError> {
        let mut logged_at = Instant::now();
        let mut waits = Vec::new();
        let mut had_news = false;
        while self.group.leads() && self.source.is_current() && planner.state.mode.is_standby() {
            Box::pin(self.prepare(planner, writer)).await?;
            let _turn = Box::pin(self.await_turn(writer, had_news)).await?;
            let mut round = self.backlog.next_round(&planner.state, &waits).await?;
            planner.level = self.site.topology().level();
            planner.anchor(self.backlog.anchors());
            waits = plan(planner, &round, &waits)?;
            round.extracts.clear();
            self.backlog.follow(&planner.state);
            let complete_at = self.backlog.complete_at(&planner.state);
            had_news = planner.has_news();
            if had_news || logged_at.elapsed() >= IDLE_LOG_INTERVAL {
                complete_at.into_iter().for_each(|at| planner.change(PairChange::Complete(at)));
                Box::pin(writer.write_all(planner.take_batches())).await?;
                self.backlog.release();
                logged_at = Instant::now();
            }
            self.site.note(self.group.id(), &|note| note.complete_at = complete_at.or(note.complete_at));
            self.note_round(planner, &round);
        }
        Err(LinkError::Ended)
    }

    /// Waits for the node's other links, before a round's entries are read into memory.
    ///
    /// § A link holds no batch while it waits for another link, and of the links that have lacked memory only one
    /// holds a batch at a time. Otherwise each could lack the memory that the others' batches take.
    async fn await_turn(&mut self, writer: &Writer, had_news: bool) -> Result<Option<SemaphorePermit<'a>>, LinkError> {
        if had_news || self.lacked_memory {
            writer.give_way().await?;
        }
        if !std::mem::take(&mut self.lacked_memory) {
            return Ok(None);
        }
        Ok(self.site.memory_turn.acquire().await.ok())
    }

    /// Opens the tracks and copies slots, if that is needed and due.
    async fn prepare(&mut self, planner: &mut Planner, writer: &mut Writer) -> Result<(), LinkError> {
        if self.held_since.take_if(|since| since.elapsed() > HELD_MAX).is_some()
            && planner.state.wanted_slots().is_empty()
            && (writer.check_growth(0).is_ok()
                || SourceSizes::ask(&mut self.source, writer).await?.would_relieve(writer, self.group.all_slot_bytes()))
        {
            planner.lose(Loss::LackOfMemory);
        }
        self.backlog.follow(&planner.state);
        if planner.state.tracks.is_empty() && planner.state.halt.is_none() {
            self.confirm_history(planner, writer).await?;
            self.open(planner).await?;
        }
        if let Some(reason) = planner.state.halt.clone() {
            writer.write_all(planner.take_batches()).await?;
            return Err(LinkError::Halted(reason));
        }
        // § The source's users may keep clients from its keys, so the users are copied first.
        let has_users = self.site.topology().pairing().definitions_version > 0;
        if planner.state.wanted_slots().is_empty() || Instant::now() < self.next_copy || !has_users {
            return Ok(());
        }
        self.confirm_history(planner, writer).await?;
        self.backlog.set_held(false);
        let outcome = copy_wanted(&mut self.source, self.backlog, planner, writer).await;
        self.site.note(self.group.id(), &|note| note.planned_bytes = 0);
        if !matches!(outcome, Err(LinkError::Unreachable { .. } | LinkError::Supply(SupplyError::Unavailable))) {
            self.copy_pause = COPY_PAUSE_MAX.min(2 * self.copy_pause);
        }
        self.next_copy = Instant::now() + self.copy_pause;
        self.copy_trouble = outcome.as_ref().err().map(|error| self.describe(error));
        outcome
    }

    /// Logs the planned batches, and fails unless the source still has the writes that the group has.
    async fn confirm_history(&mut self, planner: &mut Planner, writer: &mut Writer) -> Result<(), LinkError> {
        writer.write_all(planner.take_batches()).await?;
        let Some(halt) = check_history(&mut self.source, &planner.state).await? else { return Ok(()) };
        writer.write_changes(vec![halt]).await?;
        Err(LinkError::Halted(diverged_reason()))
    }

    async fn open(&mut self, planner: &mut Planner) -> Result<(), LinkError> {
        let is_at_origins = planner.state.mode == Mode::Standby { is_at_origins: true };
        let call = if is_at_origins { GroupCall::Origin } else { GroupCall::Present };
        let groups = self.source.call(Call::Hello).await?.groups;
        let calls = groups.iter().map(|group| (*group, call)).collect();
        let mut pieces =
            self.source.call(Call::Groups { calls, slots: planner.own, bytes_max: 0 }).await?.pieces.into_iter();
        let mut tracks = Vec::new();
        let mut anchors = Vec::new();
        for group in groups {
            let Some(Piece { label: Label::Track(track), anchor, .. }) = pieces.next().transpose()? else {
                return Err(LinkError::Damaged);
            };
            tracks.push((group, track));
            anchors.extend(anchor.map(|anchor| (group, anchor)));
        }
        // An idle group's anchor may be too old to be proved. A later entry then makes the group provable.
        let proofs = prove(&mut self.source, anchors.clone()).await?;
        planner.change(PairChange::Open(tracks));
        planner.anchor(anchors);
        for (group, _) in proofs.into_iter().filter(|(_, proof)| proof.is_ok()) {
            planner.mark_provable(group);
        }
        self.backlog.follow(&planner.state);
        Ok(())
    }

    fn note_round(&mut self, planner: &Planner, round: &Round) {
        self.retry_pause = RETRY_PAUSE_MIN;
        self.backlog.set_held(false);
        self.held_since =
            round.failures.contains(&SupplyError::Memory).then(|| self.held_since.unwrap_or_else(Instant::now));
        let trouble = round.failures.first().map(ToString::to_string);
        if !planner.state.wanted_slots().is_empty() {
            return match self.copy_trouble.clone().filter(|_| trouble.is_none()) {
                Some((state, of_copy)) => self.report(state, Some(of_copy)),
                None => self.report(LinkState::Connecting, trouble),
            };
        } else if trouble.is_none() && round.unfinished.is_empty() {
            self.copy_pause = RETRY_PAUSE_MIN;
        }
        self.report(LinkState::Connected, trouble);
    }

    /// The link's state and its trouble after an error. A stopped link needs an operator, or a smaller source.
    fn describe(&self, error: &LinkError) -> (LinkState, String) {
        if let LinkError::Delayed(delay) = error
            && let Some(trouble) = self.site.needed_limit.explain(*delay)
        {
            return (LinkState::Stopped, trouble);
        }
        let state = if matches!(error, LinkError::Halted(_)) { LinkState::Stopped } else { LinkState::Connecting };
        (state, error.to_string())
    }

    fn report(&self, state: LinkState, trouble: Option<String>) {
        self.site.note(self.group.id(), &|note| (note.state, note.trouble) = (state, trouble.clone()));
    }
}

/// Plans a round's entries, opens tracks for the source's new groups, and closes the tracks of dissolved groups.
/// `earlier` holds the waits of the previous round.
fn plan(planner: &mut Planner, round: &Round, earlier: &[Wait]) -> Result<Vec<Wait>, LinkError> {
    if round.failures.contains(&SupplyError::Diverged) {
        planner.change(PairChange::Halt(diverged_reason()));
    } else if round.failures.contains(&SupplyError::Purged) {
        planner.lose(Loss::PurgedLog);
    }
    let waits = planner.plan(&round.extracts)?;
    if planner.state.tracks.is_empty() {
        return Ok(Vec::new());
    }
    let is_read = |group: &_| waits.iter().any(|wait| wait.group == *group);
    if !round.new.is_empty() {
        planner.change(PairChange::Open(round.new.iter().map(|group| (*group, Track::default())).collect()));
    } else if round.is_fresh && round.failures.is_empty() && round.unfinished.iter().all(is_read) {
        // § The previous owner's `Freeze` was committed before the last round saw the wait, so this round would have
        // fetched it. It must have been in the log of a dissolved group, so the slot needs a new copy.
        for wait in waits.iter().filter(|wait| earlier.contains(wait)) {
            planner.lose(Loss::MissedMove(wait.slot));
        }
    }
    for group in &round.dissolved {
        planner.close_track(*group);
    }
    Ok(waits)
}
