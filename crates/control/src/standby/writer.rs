//! Logs a link's batches in its group, one at a time.
//!
//! § Each batch names the version of the group's state that it extends, and does nothing at any other. After an unknown
//! outcome the link begins again from what the group has logged, so no op is applied twice.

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

/// Doubles with each look, since a look may rehearse the batch.
const MEMORY_PAUSE_MIN: Duration = Duration::from_millis(5);
const MEMORY_PAUSE_MAX: Duration = Duration::from_millis(640);
/// The link then begins again, and so learns whether the source has purged the batch meanwhile.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(2);
/// § A cache exceeds `maxmemory` a little before it evicts, and those evictions come later in its log. So a standby
/// with the same setting waits only beyond this margin.
const MAXMEMORY_MARGIN_PART: u64 = 8;
const MAXMEMORY_MARGIN_BYTES: u64 = 2 << 20;
/// A group counts as behind another by this much of the source's time. An idle link logs its time only once a second.
const BEHIND_MS_MIN: i64 = 3000;
/// Groups that are behind are left this part of the working room, and half of the margin of `maxmemory`.
const LEFT_PART: u64 = 8;
const GIVE_WAY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(super) struct Writer {
    pub site: Site,
    pub group: Arc<Group>,
    /// That of the group's state, once the last batch is applied.
    pub version: u64,
    generation: u64,
}

impl Writer {
    /// Also returns the state that the first batch will extend.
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

    /// Returns when the node has room to spare beside what its groups need that load a copy or are behind.
    ///
    /// § The evictions that pay for one group's writes may be in another group's backlog. If the group that is ahead
    /// took the last room, the other could neither finish its copy nor reach those evictions.
    pub async fn give_way(&self) -> Result<(), LinkError> {
        let control = &self.site.control;
        let time_of = |pair: &PairState| pair.tracks.iter().map(|(_, track)| track.stamp.0).max().unwrap_or(i64::MIN);
        let is_behind = |other: &Group| {
            let (pair, own_time) = (other.pair(), time_of(&self.group.pair()));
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

    /// Fails unless the data fits after it has grown by this much, which may be negative.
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

    /// § A standby neither evicts nor refuses, so the source's writes wait in the link's backlog and the source's log.
    async fn await_memory(&self, mut ops: BytesMut) -> Result<BytesMut, LinkError> {
        let (replicas, group, mut pause) = (&self.site.control.replicas, &self.group, MEMORY_PAUSE_MIN);
        let (began, is_copy) =
            (Instant::now(), Outline::all(&ops).next().is_some_and(|op| op.header.code == OpCode::MOVE));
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
                self.site.note(group.id(), &|note| note.trouble = Some(delay.to_string()));
            }
        }
        if pause == MEMORY_PAUSE_MAX {
            self.site.note(group.id(), &|note| note.trouble = None);
        }
        Ok(ops)
    }
}
