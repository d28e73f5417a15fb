//! The log's disk space, as the writer publishes it to the rest of the node.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The state of the disk: whether the log could reserve more space at its last attempt, and how much space is free.
#[derive(Debug)]
pub struct Room {
    ended: AtomicBool,
    spent: AtomicBool,
    low: AtomicBool,
    /// Free bytes at the last measurement, less what the log has reserved since. The log could fill the disk between
    /// two measurements.
    free: AtomicU64,
    /// The disk is low when it has fewer free bytes than this.
    least: AtomicU64,
    /// The size of the log's segments when the last one was started.
    log_bytes: AtomicU64,
    reusable_bytes: AtomicU64,
    /// A snapshot was refused for lack of space.
    tight: AtomicBool,
    /// The texts of the current `LossReport`s. § While there is one, the disk counts as full and its reserve as spent,
    /// so that this node acknowledges no write, as a leader or as a follower.
    losses: Mutex<Vec<String>>,
    has_loss: AtomicBool,
    lowered: Notify,
}

impl Default for Room {
    fn default() -> Self {
        Self {
            ended: false.into(),
            spent: false.into(),
            low: false.into(),
            free: u64::MAX.into(),
            least: 0.into(),
            log_bytes: 0.into(),
            reusable_bytes: 0.into(),
            tight: false.into(),
            losses: Mutex::default(),
            has_loss: false.into(),
            lowered: Notify::new(),
        }
    }
}

impl Room {
    #[cfg(test)]
    pub(crate) fn spent() -> Self {
        Self { ended: true.into(), spent: true.into(), ..Self::default() }
    }

    /// Records a measurement: the disk has `free` bytes and should keep `least`. A low disk recovers only at 1.25 times
    /// `least`, so that the state does not flap.
    pub(crate) fn look(&self, free: u64, least: u64) {
        let enough = if self.is_low() { least.saturating_add(least / 4) } else { least };
        self.least.store(least, Ordering::Release);
        self.free.store(free, Ordering::Release);
        self.set_low(free < enough);
    }

    /// The disk's estimated free space, in bytes.
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Acquire)
    }

    /// The free space below which the disk is low.
    pub(super) fn least(&self) -> u64 {
        self.least.load(Ordering::Acquire)
    }

    pub fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Acquire)
    }

    pub(super) fn set_log_bytes(&self, bytes: u64) {
        self.log_bytes.store(bytes, Ordering::Release);
    }

    /// How much the spare segments may take. 0 unless twice as much is free above `least`.
    pub(super) fn reusable_bytes(&self) -> u64 {
        let bytes = self.reusable_bytes.load(Ordering::Acquire);
        let is_ample = !self.has_ended() && !self.is_low() && self.free().saturating_sub(self.least()) / 2 >= bytes;
        if is_ample && !self.tight.load(Ordering::Acquire) { bytes } else { 0 }
    }

    pub(super) fn set_tight(&self, is_tight: bool) {
        self.tight.store(is_tight, Ordering::Release);
    }

    pub(super) fn set_reusable_bytes(&self, bytes: u64) {
        self.reusable_bytes.store(bytes, Ordering::Release);
    }

    /// Records that the log has reserved `bytes` of the disk.
    pub(super) fn take(&self, bytes: u64) {
        self.change(|free| free.saturating_sub(bytes));
        if self.free() < self.least.load(Ordering::Acquire) {
            self.set_low(true);
        }
    }

    /// Records that the log has freed `bytes` of the disk.
    pub(super) fn give_back(&self, bytes: u64) {
        self.change(|free| free.saturating_add(bytes));
    }

    fn change(&self, changed: impl Fn(u64) -> u64) {
        let _ = self.free.try_update(Ordering::AcqRel, Ordering::Acquire, |free| Some(changed(free)));
    }

    /// True while the log cannot reserve more space. Writes then use up the reserve.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire) || self.has_lost_file()
    }

    pub(super) fn set_ended(&self, ended: bool) {
        self.ended.store(ended, Ordering::Release);
    }

    pub fn has_lost_file(&self) -> bool {
        self.has_loss.load(Ordering::Acquire)
    }

    /// Names a file that this node needs and cannot store again, and says why.
    pub fn lost_file(&self) -> Option<String> {
        self.losses.lock().first().cloned()
    }

    pub(super) fn replace_loss(&self, old: Option<&str>, new: Option<&str>) {
        let mut losses = self.losses.lock();
        if let Some(index) = losses.iter().position(|loss| Some(loss.as_str()) == old) {
            losses.remove(index);
        }
        losses.extend(new.map(str::to_owned));
        self.has_loss.store(!losses.is_empty(), Ordering::Release);
    }

    /// The disk has less free space than it should have.
    pub(crate) fn is_low(&self) -> bool {
        self.low.load(Ordering::Acquire)
    }

    fn set_low(&self, low: bool) {
        if !self.low.swap(low, Ordering::AcqRel) && low {
            self.lowered.notify_one();
        }
    }

    /// Resolves when the disk becomes low. Supports only one waiter.
    pub async fn lowered(&self) {
        self.lowered.notified().await;
    }

    /// True once half of the reserve is used. The other half is kept for records that keep groups alive, above all
    /// votes.
    pub(crate) fn is_spent(&self) -> bool {
        self.spent.load(Ordering::Acquire) || self.has_lost_file()
    }

    pub(super) fn set_spent(&self, spent: bool) {
        self.spent.store(spent, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn what_the_log_takes_between_two_looks_counts_at_once() {
        let disk_state = Room::default();
        disk_state.take(1 << 40);
        assert!(!disk_state.is_low(), "nobody has looked yet");
        disk_state.look(1000, 100);
        disk_state.take(800);
        disk_state.give_back(300);
        disk_state.take(400);
        assert!(
            (disk_state.free(), disk_state.is_low()) == (100, false) && disk_state.lowered().now_or_never().is_none()
        );
        disk_state.take(1);
        assert!(disk_state.is_low() && disk_state.lowered().now_or_never().is_some());
        for (free, low) in [(124, true), (125, false), (99, true)] {
            disk_state.look(free, 100);
            assert_eq!(disk_state.is_low(), low, "{free}");
        }
    }
}
