//! Sends one slot to the leader of its target group. The first pass sends all the data, later passes send what has
//! changed, and the last pass runs after the slot is frozen. `keyspace/transfer/unsent.rs` knows what is left to send.

use std::time::Duration;

use kvorum_group::{Attempt, Group, Held, MoveOp, checksum_of};
use kvorum_keyspace::{Delta, Encoded, Fetch, Unsent, Urgency};
use kvorum_protocol::slot::Slot;
use kvorum_raft::failpoints;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::ledger::{Ledger, Patience, TransferReservation, signed};
use kvorum_topology::{GroupId, MoveId, MoveState};
use tokio::time::Instant;

use crate::plane::{CallMoveError, ControlPlane, MoveAnswer, MoveStep, PART_BYTES, STEP_WAIT_MAX};

/// A page fits in one message, unless a single key is too long for that.
const PAGE_BYTES_MAX: usize = PART_BYTES;
/// Limits the passes of `until_little_is_left`. Each pass may double the rate, and ten doublings take the lowest rate
/// limit to a gigabyte per second.
const PASSES_MAX: usize = 12;
/// The timer's resolution. Shorter sleeps are skipped.
const TIMER_STEP: Duration = Duration::from_millis(1);
/// The pause before a step is retried. It doubles with each retry, unless the slot is frozen and clients are waiting.
const CALL_PAUSE: Duration = Duration::from_millis(10);
/// How long a step is retried while the target has no leader. Staged pages survive the target's leader change, so
/// waiting avoids sending the slot from the start each time.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// The time for which a slot may be frozen is divided among this many calls, so that a lost answer uses up only part of
/// it.
const FROZEN_CALLS: u32 = 4;
/// If sending the slot took less than this, its access marks are not sent again. The marks only have a resolution of
/// seconds.
const MARKS_AGE_MS_MAX: i64 = 250;
/// Writers may have to wait for a move that keeps more replaced data alive than the working memory divided by this.
const BURDEN_PART: u64 = 8;
/// Other tasks run after so many parts, which may be too small to fill a page.
const PARTS_AT_ONCE: usize = 32;

#[derive(Debug, thiserror::Error)]
pub enum SendingError {
    #[error(transparent)]
    Call(#[from] CallMoveError),
    #[error("the new group does not have what was sent of slot {0}")]
    Lost(Slot),
    #[error("the new group counts {there} keys of slot {slot}, this one {here}")]
    Count { slot: Slot, here: u64, there: u64 },
    #[error("move {0} is over")]
    Over(MoveId),
    #[error("this node's leadership that began it has ended")]
    Deposed,
    #[error("it took too long")]
    Late,
    #[error("writes to the slot need the memory that its move holds")]
    NoMemory,
    #[error("{0}")]
    RulesAcrossSlots(String),
}

impl SendingError {
    /// Whether an immediate retry would fail in the same way. Such an error counts as a failed try of the move.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Call(CallMoveError::RefusedForGood { .. }) | Self::NoMemory | Self::RulesAcrossSlots(_))
    }
}

pub struct Sending<'a> {
    control: &'a ControlPlane,
    group: &'a Group,
    to: GroupId,
    slot: Slot,
    id: MoveId,
    attempt: Attempt,
    /// The number of pages sent so far. `checksum` covers those pages.
    pages: u64,
    checksum: u32,
    page: Vec<u8>,
    unsent: Unsent<'a>,
    /// The parts of a frozen slot. They hold the last references to overwritten data, and clients should not wait while
    /// that data is freed.
    last_parts: Vec<Delta>,
    /// Its progress is counted in bytes instead of keys, so that it also releases memory to writers while one large key
    /// is sent.
    reservation: TransferReservation,
    /// The number of keys already reported to `Group::note_moved`.
    told: u64,
    /// The target's access marks are at least as recent as this time.
    marked: Timestamp,
    pace: Pace,
    /// The rate limit, shared by all slots that the group is sending.
    bytes_per_second: u64,
    /// The factor by which later passes may exceed the rate limit.
    haste: u32,
}

impl<'a> Sending<'a> {
    pub fn new(
        control: &'a ControlPlane,
        group: &'a Group,
        to: GroupId,
        slot: Slot,
        id: MoveId,
        attempt: Attempt,
        bytes_per_second: u64,
    ) -> Self {
        let (_, slot_bytes) = group.keyspace().slot_size(slot);
        Self {
            control,
            group,
            to,
            slot,
            id,
            attempt,
            pages: 0,
            checksum: 0,
            page: Vec::new(),
            unsent: Unsent::new(group.keyspace(), slot),
            last_parts: Vec::new(),
            reservation: TransferReservation::new(control.replicas.ledger(), slot_bytes, slot_bytes),
            told: 0,
            marked: group.time().clock,
            pace: Pace::Limited,
            bytes_per_second,
            haste: 1,
        }
    }

    pub async fn begin(&mut self) -> Result<(), SendingError> {
        // § A rule may have been made between the scheduler's check and the second group.
        if let Some(rules) = self.group.rules_across_slots().await {
            return Err(SendingError::RulesAcrossSlots(rules));
        }
        let id = self.id;
        let attempt = self.attempt;
        let stamp = self.group.time().clock;
        let keyspace = self.group.keyspace();
        let size =
            [keyspace.slot_size(self.slot).1, keyspace.movable_bytes_of(self.slot)].map(u64::to_le_bytes).concat();
        let answer = self.call(&MoveOp::Begin { id, attempt, stamp }, &size).await?;
        self.check_staged(&answer)
    }

    /// Repeats passes over the slot until a pass has little to send. After each large pass the rate limit doubles, so a
    /// slot that is written faster than the limit takes at most twice as long as other slots. A slot that is written
    /// faster than it can be sent at all is frozen with more data left.
    pub async fn until_little_is_left(&mut self) -> Result<(), SendingError> {
        for pass in 1..=PASSES_MAX {
            let bytes = self.pass(None).await?;
            if bytes <= pass * PAGE_BYTES_MAX {
                break;
            }
            self.haste = self.haste.saturating_mul(2);
        }
        Ok(())
    }

    /// Sends the access marks of keys that were read after they were sent. This must precede the freeze, because it
    /// visits every key and the clients of a frozen slot would have to wait for that.
    pub async fn send_marks(&mut self) -> Result<(), SendingError> {
        let now = self.group.time().clock;
        if now.as_ms().saturating_sub(self.marked.as_ms()) > MARKS_AGE_MS_MAX {
            self.pass(Some(self.marked)).await?;
            self.marked = now;
        }
        Ok(())
    }

    /// Sends the last changes of the frozen slot together with the `Adopt` op. Fails if that takes longer than
    /// `wait_max`.
    pub async fn finish(&mut self, wait_max: Duration) -> Result<(), SendingError> {
        self.pace = Pace::Frozen { call_max: wait_max / FROZEN_CALLS };
        tokio::time::timeout(wait_max, self.adopt()).await.unwrap_or(Err(SendingError::Late))
    }

    async fn adopt(&mut self) -> Result<(), SendingError> {
        self.pass(None).await?;
        let Self { id, attempt, pages: number, .. } = *self;
        let page = std::mem::take(&mut self.page);
        let checksum = checksum_of(self.checksum, &page);
        // § This is the stamp of the last applied entry, so it covers every reply that a client has received for this
        // slot.
        let stamp = self.group.time().stamp;
        let (here, _) = self.group.keyspace().slot_size(self.slot);
        let answer = self.call(&MoveOp::Adopt { id, attempt, number, checksum, stamp }, &page).await?;
        if answer.held != Some(Held::Adopted { id }) {
            return Err(SendingError::Lost(self.slot));
        }
        if answer.keys != here {
            return Err(SendingError::Count { slot: self.slot, here, there: answer.keys });
        }
        self.group.note_moved(here.saturating_sub(self.told), page.len() as u64);
        Ok(())
    }

    /// Fails if the move is over, or if the data read from this replica can no longer be trusted.
    ///
    /// § A replica that has lost its leadership may install a snapshot, and a scan could see it half done: a bucket
    /// with its final position but only some of its keys. No snapshot is installed while the leadership that began the
    /// attempt lasts.
    pub fn check(&mut self) -> Result<(), SendingError> {
        if self.group.leadership() != Some((self.attempt.term, self.attempt.replica)) {
            return Err(SendingError::Deposed);
        }
        let topology = self.control.replicas.newest_topology();
        if topology.slot_move(self.id).is_none_or(|kept| kept.state != MoveState::Started) {
            return Err(SendingError::Over(self.id));
        }
        self.reservation.advance(0, self.unsent.kept_bytes());
        // § Writers that lack memory wait until the move frees some. Deletions do not wait, and copy the leaves that
        // they share with a collection's sent version. So the move gives up before they use up the reserve.
        let balance = self.burdened_ledger().map(Ledger::balance);
        let is_endangered =
            balance.is_some_and(|balance| balance.critical_free_bytes() < signed(balance.reserve_bytes / 4));
        // § A replica may be waiting to apply a write to the large value that is being sent.
        let ledger = self.control.replicas.ledger();
        let is_in_the_way = self.pace == Pace::Limited
            && ledger.abandons(Duration::ZERO, Patience::Step)
            && self.group.keyspace().slot_size(self.slot).1 > ledger.working_bytes() / BURDEN_PART;
        if is_endangered || is_in_the_way { Err(SendingError::NoMemory) } else { Ok(()) }
    }

    /// The node's ledger, if writers have made this move hold a large part of the working memory.
    fn burdened_ledger(&self) -> Option<&'a Ledger> {
        let ledger = self.control.replicas.ledger();
        let is_burden = self.pace == Pace::Limited && self.unsent.kept_bytes() > ledger.working_bytes() / BURDEN_PART;
        is_burden.then_some(ledger)
    }

    /// Sends what has changed since the previous pass, and returns its size in bytes. If the slot is frozen, the last
    /// page is left unsent in `page`.
    async fn pass(&mut self, used_since: Option<Timestamp>) -> Result<usize, SendingError> {
        let slot_bytes = (self.group.keyspace().slot_size(self.slot).1 as usize).max(PAGE_BYTES_MAX);
        let mut bytes = 0;
        let mut expected_bytes = slot_bytes;
        let mut part_count = 0_usize;
        self.unsent.begin_pass(used_since);
        while let Some(mut part) = self.unsent.next_part() {
            bytes += self.send_part(&mut part).await?;
            self.last_parts.extend((self.pace != Pace::Limited).then_some(part));
            let scanned_count = self.unsent.take_scanned_count();
            self.told += scanned_count;
            self.group.note_moved(scanned_count, 0);
            // § A pass also sends much of what is written while it runs, and could otherwise never catch up.
            if bytes > expected_bytes {
                self.haste = self.haste.saturating_mul(2);
                expected_bytes = bytes + slot_bytes;
            }
            part_count += 1;
            if part_count.is_multiple_of(PARTS_AT_ONCE) {
                tokio::task::yield_now().await;
            }
        }
        if self.pace == Pace::Limited && !self.page.is_empty() {
            self.send_page().await?;
        }
        self.check()?;
        Ok(bytes)
    }

    /// Adds the part to the page, which is sent whenever it is full. Returns the part's size in bytes.
    async fn send_part(&mut self, part: &mut Delta) -> Result<usize, SendingError> {
        let mut bytes = 0;
        loop {
            let before = self.page.len();
            let encoded = part.encode_into(&mut self.page, PAGE_BYTES_MAX);
            bytes += self.page.len() - before;
            match encoded {
                Encoded::All => return Ok(bytes),
                Encoded::Full => self.send_page().await?,
                Encoded::Paused => tokio::task::yield_now().await,
                Encoded::Cold => {
                    let urgency = if self.pace == Pace::Limited { Urgency::Background } else { Urgency::Awaited };
                    let strings = Fetch::begin(part.next_places(), urgency).await;
                    part.supply(strings);
                }
            }
        }
    }

    async fn send_page(&mut self) -> Result<(), SendingError> {
        if self.pace == Pace::Limited {
            self.wait_for_turn().await?;
        }
        let page = std::mem::take(&mut self.page);
        failpoints::before("stage", self.group.id().0).await;
        let step = MoveOp::Stage { id: self.id, attempt: self.attempt, number: self.pages };
        (self.pages, self.checksum) = (self.pages + 1, checksum_of(self.checksum, &page));
        let ledger = self.burdened_ledger();
        let call = self.call(&step, &page);
        let answer = match ledger {
            Some(ledger) => ledger.unless_stalled(Patience::Step, call).await.ok_or(SendingError::NoMemory)??,
            None => call.await?,
        };
        self.check_staged(&answer)?;
        self.group.note_moved(0, page.len() as u64);
        self.reservation.advance(page.len(), self.unsent.kept_bytes());
        Ok(())
    }

    async fn wait_for_turn(&mut self) -> Result<(), SendingError> {
        let takes = Duration::from_secs_f64(self.page.len() as f64 / self.bytes_per_second as f64);
        match self.haste {
            // The rate limit must not keep writers waiting for the move's memory.
            _ if self.burdened_ledger().is_some_and(|ledger| ledger.balance().is_low()) => (),
            1 => tokio::time::sleep_until(self.group.sending_turn(takes)).await,
            // A hastened slot bypasses the group's queue. Behind the pages of other slots it could not catch up with
            // its clients' writes.
            haste if takes / haste >= TIMER_STEP => tokio::time::sleep(takes / haste).await,
            _ => (),
        }
        self.check()
    }

    /// Sends a step to the target, and retries on failure. Retrying after a lost answer is safe, because a step that
    /// was already logged has no effect. For a frozen slot, the retries go on until `finish` times out.
    async fn call(&mut self, step: &MoveOp, page: &[u8]) -> Result<MoveAnswer, SendingError> {
        let (wait_max, tried_max) = match self.pace {
            Pace::Limited => (STEP_WAIT_MAX, LEADERLESS_MAX),
            Pace::Frozen { call_max } => (call_max, Duration::MAX),
        };
        let began = Instant::now();
        let mut pause = CALL_PAUSE;
        let mut told = false;
        loop {
            let timed = MoveStep { op: *step, offset: self.group.time().offset };
            match self.control.moves.call_move(self.to, self.slot, timed, page, wait_max).await {
                Ok(answer) => return Ok(answer),
                Err(error @ CallMoveError::RefusedForGood { .. }) => return Err(error.into()),
                // Nothing has been staged yet, so failing now wastes no work, and other slots can be sent meanwhile
                // (see `Turns`).
                Err(error @ CallMoveError::NoSpace(_)) if matches!(step, MoveOp::Begin { .. }) => {
                    return Err(error.into());
                }
                Err(error) if began.elapsed() >= tried_max => return Err(error.into()),
                Err(error) if !told => tracing::info!(slot = %self.slot, %error, "a step of a move is asked for again"),
                Err(_) => (),
            }
            told = true;
            tokio::time::sleep(pause).await;
            if self.pace == Pace::Limited {
                self.check()?;
                // Back off, so that a page that the target refuses for some other reason is not resent at a high rate.
                pause *= 2;
            }
        }
    }

    fn check_staged(&self, answer: &MoveAnswer) -> Result<(), SendingError> {
        let Self { id, attempt, pages, checksum, .. } = *self;
        if answer.held == Some(Held::Staged { id, attempt, pages, checksum }) {
            return Ok(());
        }
        Err(SendingError::Lost(self.slot))
    }
}

/// Whether the slot is still served and sent at a limited rate, or is frozen and its clients are waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    Limited,
    Frozen { call_max: Duration },
}
