//! Logs a link's batches in its group, one at a time.
//!
//! § Each batch names the version of the group's state that it extends, and has no effect at any other version. After
//! an unknown outcome the link restarts from the state that the group has logged, so no op is applied twice.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_command::Outline;
use kvorum_command::op::OpCode;
use kvorum_group::{BatchWant, FollowFence, FollowOp, Group, PairChange, PairState};
use kvorum_runtime::ledger::signed;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::NodeMemory;
use tokio::time::Instant;

use super::error::LinkError;
use super::planner::Batch;
use super::source::Site;
use crate::plane::Delay;

/// The first pause before a batch that did not fit is checked again. The pause doubles each time, because a check may
/// run the whole batch on a scratch copy of its keys.
const MEMORY_PAUSE_MIN: Duration = Duration::from_millis(5);
const MEMORY_PAUSE_MAX: Duration = Duration::from_millis(640);
/// How long a batch of entries waits for memory or disk space. The link then restarts its attempt, and so learns
/// whether the source has purged the next entries meanwhile.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(2);
/// The standby may exceed `maxmemory` by `maxmemory` divided by this, plus `MAXMEMORY_MARGIN_BYTES`. § A source with an
/// eviction policy exceeds `maxmemory` a little before it evicts, and those evictions come later in its log. So a
/// standby with the same setting waits only beyond this margin.
const MAXMEMORY_MARGIN_PART: u64 = 8;
/// The fixed part of the margin by which the standby may exceed `maxmemory`.
const MAXMEMORY_MARGIN_BYTES: u64 = 2 << 20;
/// A group counts as lagging if it trails another group by more than this, in the source's time. An idle link logs its
/// time only once a second, so the threshold must be well above that.
const BEHIND_MS_MIN: i64 = 3000;
/// A group that is ahead leaves the working memory divided by this for the lagging groups. It also leaves them half of
/// the proportional margin of `maxmemory`.
const LEFT_PART: u64 = 8;
const GIVE_WAY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(super) struct Writer {
    pub site: Site,
    pub group: Arc<Group>,
    /// The version that the group's state will have once the last batch is applied.
    pub version: u64,
    generation: u64,
}

impl Writer {
    /// Confirms the leadership and creates a writer. Also returns the state that the first batch will extend.
    pub async fn begin(site: &Site, group: &Arc<Group>) -> Result<(Self, PairState), LinkError> {
        group.read_index().await.map_err(|_| LinkError::Ended)?;
        let (version, state) = {
            let _turn = group.state().apply_turn.acquire().await;
            group.read_following(|following| (following.version, (*following.pair).clone()))
        };
        Ok((Self { site: site.clone(), group: group.clone(), version, generation: state.generation }, state))
    }

    pub async fn write_all(&mut self, batches: Vec<Batch>) -> Result<(), LinkError> {
        for Batch { ops, changes } in batches {
            let mut bytes = Box::pin(self.await_memory(ops.bytes)).await?;
            if planted::is(Bug::BatchAppliedTwice) && !changes.is_empty() {
                self.log(bytes.split(), Vec::new(), ops.has_transaction).await?;
            }
            self.log(bytes, changes, ops.has_transaction).await?;
        }
        Ok(())
    }

    pub async fn write_changes(&mut self, changes: Vec<PairChange>) -> Result<(), LinkError> {
        self.log(BytesMut::new(), changes, false).await
    }

    /// Waits until the node has free memory beyond the needs of its other groups that are loading a copy or lagging.
    ///
    /// § The evictions that free the memory for one group's writes may be in another group's backlog. If the group that
    /// is ahead took all remaining memory, the other group could neither finish its copy nor reach those evictions.
    pub async fn give_way(&self) -> Result<(), LinkError> {
        let control = &self.site.control;
        let time_of = |pair: &PairState| pair.tracks.iter().map(|(_, track)| track.stamp.0).max().unwrap_or(i64::MIN);
        let is_behind = |other: &Group| {
            let pair = other.pair();
            let own_time = time_of(&self.group.pair());
            let is_late = own_time.saturating_sub(time_of(&pair)) > BEHIND_MS_MIN && pair.wanted_slots().is_empty();
            other.id() != self.group.id() && (other.lacks_snapshot() || is_late)
        };
        loop {
            let groups = control.replicas.groups();
            let behind: Vec<_> = groups.iter().filter(|other| is_behind(other)).map(|other| other.id()).collect();
            let Some(awaited_bytes) = control.settings.awaited_bytes(&behind).await else { return Ok(()) };
            let margin_bytes = control.replicas.memory().max_bytes / MAXMEMORY_MARGIN_PART / 2;
            let working_bytes = control.replicas.ledger().working_bytes() / LEFT_PART;
            if !self.exceeds_maxmemory(signed(awaited_bytes.saturating_add(margin_bytes)))
                && signed(awaited_bytes.saturating_add(working_bytes)) <= self.group.standby_growth_bytes()
            {
                return Ok(());
            } else if !self.is_current() {
                return Err(LinkError::Ended);
            }
            self.site.pause(GIVE_WAY_PAUSE).await;
        }
    }

    /// Fails unless the data still fits in memory after growing by `bytes`, which may be negative.
    pub fn check_growth(&self, bytes: i64) -> Result<(), Delay> {
        if self.exceeds_maxmemory(bytes) {
            return Err(Delay::Maxmemory);
        }
        (bytes <= self.group.standby_growth_bytes()).then_some(()).ok_or(Delay::Memory)
    }

    fn is_current(&self) -> bool {
        self.group.leads() && self.site.topology().pairing().generation == self.generation
    }

    fn exceeds_maxmemory(&self, added_bytes: i64) -> bool {
        let replicas = &self.site.control.replicas;
        let NodeMemory { used_bytes, max_bytes } = replicas.memory();
        let bytes = (used_bytes + replicas.accounts().moving_bytes()).saturating_add_signed(added_bytes);
        max_bytes > 0 && bytes > max_bytes.saturating_add(max_bytes / MAXMEMORY_MARGIN_PART + MAXMEMORY_MARGIN_BYTES)
    }

    async fn log(&mut self, ops: BytesMut, changes: Vec<PairChange>, has_transaction: bool) -> Result<(), LinkError> {
        let fence = FollowFence::Link { version: self.version, has_transaction };
        self.version += 1;
        Box::pin(self.group.submit_following(ops, FollowOp::Pair(changes), fence))
            .await
            .then_some(())
            .ok_or(LinkError::Ended)
    }

    /// Waits until there is memory and disk space for `ops`. § A standby neither evicts keys nor refuses the source's
    /// writes, so those writes wait in the link's backlog and the source's log.
    async fn await_memory(&self, mut ops: BytesMut) -> Result<BytesMut, LinkError> {
        let replicas = &self.site.control.replicas;
        let group = &self.group;
        let mut pause = MEMORY_PAUSE_MIN;
        let began = Instant::now();
        let is_copy = Outline::all(&ops).next().is_some_and(|op| op.header.code == OpCode::MOVE);
        let grows = is_copy || Outline::all(&ops).any(|op| kvorum_command::grows(op.header.code));
        let mut want = None;
        loop {
            let delay = if group.refuses_writes() || !replicas.space().fits(ops.len() as u64) {
                Delay::Disk
            } else if grows && self.exceeds_maxmemory(0) {
                Delay::Maxmemory
            } else if group.admits_from_source(&mut ops).await.ok_or(LinkError::Ended)? {
                break;
            } else {
                want.get_or_insert_with(|| BatchWant::new(group, &ops));
                Delay::Memory
            };
            if !self.is_current() {
                return Err(LinkError::Ended);
            }
            if began.elapsed() > MEMORY_WAIT_MAX && !is_copy {
                return Err(delay.into());
            }
            self.site.pause(pause).await;
            pause = MEMORY_PAUSE_MAX.min(2 * pause);
            if pause == MEMORY_PAUSE_MAX {
                let trouble = self.site.needed_limit.explain(delay).unwrap_or_else(|| delay.to_string());
                self.site.note(group.id(), &|note| note.trouble = Some(trouble.clone()));
            }
        }
        if pause == MEMORY_PAUSE_MAX {
            self.site.note(group.id(), &|note| note.trouble = None);
        }
        Ok(ops)
    }
}
