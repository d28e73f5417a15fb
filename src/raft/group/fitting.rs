//! How the proposer keeps its entries within the memory that the nodes have left (`raft/headroom/`). Hot path.
//!
//! § A write is logged only if its bound fits on every replica that reports a limit, together with the entries in
//! flight. Otherwise it is answered with OOM, and has not happened.
//!
//! Nearly every entry fits the group's share by its quick bound. For any other the proposer waits until nothing is in
//! flight, and ends the entry ahead of the first write that does not fit. § A quick bound can be far too high, so it
//! never refuses a write. A write that is the first of its entry is measured exactly, and then waits a moment for
//! evictions and for memory that is being freed.

use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;

use crate::command::{Forecast, Outline, Peak, Precision, WireError, can_be_measured};
use crate::protocol::Reply;
use crate::raft::blocking::blocking;
use crate::raft::group::proposer::{Leadership, Proposer};
use crate::raft::headroom::{Claim, Fitting, Room};
use crate::raft::proposal::{ChunkOutcome, Item, Load, Submission};

/// The longest that an entry waits for memory to be freed. Its clients give up after `OUTCOME_WAIT_MAX`.
const WAIT_MAX: Duration = Duration::from_millis(1500);
/// Between two looks. The pause is random, so that two leaders whose claims have met do not meet again.
const PAUSE_MS_MAX: u64 = 60;
/// The reserve of every node covers a smaller entry, so it needs no claim.
const CLAIMED_BYTES_MIN: u64 = 2 << 20;

/// The place of an op among the submissions.
#[derive(Debug, Clone, Copy)]
struct Place {
    submission: usize,
    op: usize,
}

/// One entry's wait for memory.
struct Wait {
    until: Instant,
    has_polled: bool,
}

impl Proposer {
    pub(super) fn begin_fitting(&self, leadership: &Leadership) -> Fitting {
        let (mut in_flight, mut earlier) = (Peak::default(), SmallVec::<[_; 4]>::new());
        leadership.window.all(|entry| {
            if let Some(Load { peak, effects, .. }) = &entry.load {
                in_flight = in_flight.then(*peak);
                earlier.push(effects.clone());
            }
            true
        });
        let forecast = Forecast::new(self.level(), earlier);
        Fitting { forecast, room: self.room().behind(in_flight), peak: Peak::default() }
    }

    /// Leaves in `submissions` the ops that fit. Of the others, it refuses those that cannot fit even alone, and defers
    /// the rest. `None` if the leadership has ended or is being handed over.
    pub(super) async fn fit(&mut self, leadership: &Leadership, submissions: &mut Vec<Submission>) -> Option<Load> {
        let mut fitting = self.begin_fitting(leadership);
        if submissions.iter().all(|submission| fitting.try_add(submission.chunk.op_bytes(), &self.state.keyspace)) {
            return Some(Load::new(fitting, None));
        }
        Box::pin(self.fit_slowly(leadership, submissions)).await
    }

    /// Before an evaluation, which cannot wait: gives a full node a moment to return memory that it has freed.
    pub(super) async fn await_any_room(&mut self) -> Option<()> {
        let mut wait = Wait::new();
        while !self.room().fits(Peak::default()) && self.room().may_fit_soon(Peak::default()) && !wait.is_over() {
            self.look_again(&mut wait).await?;
        }
        Some(())
    }

    /// Claims `peak`, and returns when the peers have answered. `None` if the leadership has ended.
    pub(super) async fn claim(&mut self, peak: Peak) -> Option<Option<Claim>> {
        if peak.bytes() + peak.logged_bytes < CLAIMED_BYTES_MIN || self.room().is_within_share(peak) {
            return Some(None);
        }
        let claim = self.evictor.memory.headroom.claim(self.state.id, peak);
        self.poll().await.map(|()| Some(claim))
    }

    pub(super) fn room(&self) -> Room {
        self.evictor.memory.room(self.state.id)
    }

    async fn fit_slowly(&mut self, leadership: &Leadership, submissions: &mut Vec<Submission>) -> Option<Load> {
        self.await_applied(leadership).await.then_some(())?;
        self.evictor.memory.measure();
        let mut wait = Wait::new();
        loop {
            let mut fitting = self.begin_fitting(leadership);
            let misfit = submissions.iter().enumerate().find_map(|(submission, Submission { chunk, .. })| {
                let op =
                    Outline::all(chunk.op_bytes()).position(|op| !fitting.try_add_claimed(op, &self.state.keyspace))?;
                Some(Place { submission, op })
            });
            let is_first = |place: &Place| place.op == 0 && submissions[..place.submission].iter().all(has_no_ops);
            if let Some(place) = misfit.filter(is_first) {
                if let Some(load) = self.fit_alone(leadership, submissions, place.submission, &mut wait).await? {
                    self.end_entry_before(Place { op: 1, ..place }, submissions);
                    return Some(load);
                }
                self.refuse(submissions.remove(place.submission));
                continue;
            }
            let claim = self.claim(fitting.peak).await?;
            // The peers' answers may have changed the picture.
            if claim.is_none() || self.room().for_freeing().fits(fitting.peak) {
                misfit.into_iter().for_each(|place| self.end_entry_before(place, submissions));
                return Some(Load::new(fitting, claim));
            }
            drop(claim);
            self.look_again(&mut wait).await?;
        }
    }

    /// Decides about the first op of the submission at `index`. The inner `None` means that it must be refused.
    async fn fit_alone(
        &mut self,
        leadership: &Leadership,
        submissions: &mut Vec<Submission>,
        index: usize,
        wait: &mut Wait,
    ) -> Option<Option<Load>> {
        if !wait.has_polled {
            self.look_again(wait).await?;
        }
        let fitting = self.measure(leadership, submissions, index).await?;
        let op = Outline::all(submissions[index].chunk.op_bytes()).next().expect("the chunk has an op");
        let (peak, mut may_evict, mut has_evicted) = (fitting.peak, true, false);
        let own_room = |room: Room| room.for_built_entry(peak.logged_bytes);
        let admits = |room: Room| own_room(room).admits(op, Peak::default(), peak);
        loop {
            if admits(self.room()) {
                let claim = self.claim(peak).await?;
                if admits(self.room()) {
                    return Some(Some(Load::new(fitting, claim)));
                }
            } else if std::mem::take(&mut may_evict) && self.evict_for(leadership, own_room(self.room()), peak).await? {
                (*wait, has_evicted) = (Wait::new(), true);
            } else if wait.is_over() || !(has_evicted || own_room(self.room()).may_fit_soon(peak)) {
                return Some(None);
            }
            self.look_again(wait).await?;
        }
    }

    /// The exact bound of the first op of the submission at `index`. § That may take as long as the op, so it is done
    /// on another thread.
    async fn measure(
        &self,
        leadership: &Leadership,
        submissions: &mut Vec<Submission>,
        index: usize,
    ) -> Option<Fitting> {
        let (mut fitting, state, submission) =
            (self.begin_fitting(leadership), self.state.clone(), submissions.remove(index));
        let is_long = Outline::all(submission.chunk.op_bytes()).next().is_some_and(can_be_measured);
        let measure = move || {
            let op = Outline::all(submission.chunk.op_bytes()).next().expect("the chunk has an op");
            let precision = Precision::Exact { bytes_max: fitting.room.for_op(op).free_bytes() };
            fitting.peak = fitting.forecast.add_next(op, &state.keyspace, precision);
            (fitting, submission)
        };
        // Blocking work fails only when the process is ending.
        let (fitting, submission) = if is_long { blocking(measure).await.ok()? } else { measure() };
        submissions.insert(index, submission);
        Some(fitting)
    }

    /// Evicts what the op lacks, if the policy allows that and the op could then fit. Says whether it has evicted.
    async fn evict_for(&mut self, leadership: &Leadership, room: Room, peak: Peak) -> Option<bool> {
        let shortfall_bytes = room.shortfall_bytes(peak);
        // A node that is full without this op would gain nothing by evicting its small shortfall, again and again.
        let is_worthwhile = self.keeps_memory_limit()
            && (1..peak.bytes().min(self.evictor.demand(0, 0).evictable_bytes)).contains(&shortfall_bytes)
            && peak.counted_bytes <= self.evictor.memory.limit_bytes();
        if !is_worthwhile {
            return Some(false);
        }
        let mut left_bytes = shortfall_bytes + shortfall_bytes / 8;
        while left_bytes > 0 {
            let evictions = self.evictor.pick(left_bytes);
            left_bytes = if evictions.bytes == 0 { 0 } else { left_bytes.saturating_sub(evictions.bytes) };
            self.propose_evictions(leadership, evictions).await;
            self.await_applied(leadership).await.then_some(())?;
            self.evictor.demand(0, 0);
        }
        Some(true)
    }

    async fn look_again(&mut self, wait: &mut Wait) -> Option<()> {
        if std::mem::replace(&mut wait.has_polled, true) {
            tokio::time::sleep(Duration::from_millis(1 + crate::random::draw_u64() % PAUSE_MS_MAX)).await;
        }
        self.poll().await
    }

    async fn poll(&mut self) -> Option<()> {
        tokio::select! {
            biased;
            _ = self.intake.changed() => return None,
            () = self.evictor.memory.headroom.poll() => (),
        }
        self.evictor.memory.measure();
        Some(())
    }

    fn end_entry_before(&mut self, Place { submission, op }: Place, submissions: &mut Vec<Submission>) {
        if op > 0 {
            submissions[submission].chunk.defer_behind(op);
        }
        submissions.drain(submission + usize::from(op > 0)..).for_each(|later| self.put_back(later));
    }

    /// Answers the chunk's first write with OOM, and so the writes right behind it that certainly do not fit either.
    /// The other commands get empty replies, and are sent again.
    fn refuse(&self, Submission { chunk, outcome, .. }: Submission) {
        let (room, mut forecast) = (self.room(), Forecast::new(self.level(), []));
        let mut is_misfit = |op: &Outline<'_>| {
            !can_be_measured(*op) && !room.admits(*op, Peak::default(), forecast.add(*op, &self.state.keyspace))
        };
        let mut refused_count = 1 + Outline::all(chunk.op_bytes()).skip(1).take_while(&mut is_misfit).count();
        let (mut reply, mut ends) = (Reply::new(chunk.protocol), Vec::new());
        for item in chunk.items.iter().filter(|item| !matches!(item, Item::Silent | Item::Cue(_))) {
            if matches!(item, Item::Op) && refused_count > 0 {
                WireError::NoMemoryLeft.reply(&mut reply);
                refused_count -= 1;
            } else if !reply.is_empty() {
                refused_count = 0;
            }
            ends.push(reply.len() as u32);
        }
        // The connection may be gone.
        let _ = outcome.send(ChunkOutcome::Replied { entry: 0, replies: reply.into_replies(), ends, jobs: Vec::new() });
    }
}

impl Wait {
    fn new() -> Self {
        Self { until: Instant::now() + WAIT_MAX, has_polled: false }
    }

    fn is_over(&self) -> bool {
        Instant::now() >= self.until
    }
}

fn has_no_ops(submission: &Submission) -> bool {
    submission.chunk.op_count == 0
}
