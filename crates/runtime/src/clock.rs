//! Clocks: wall time as milliseconds, CLOCK_BOOTTIME for leases, and the group clock that stamps entries.
//!
//! Nothing here decides expiry: a key is expired when an entry's
//! stamp says so (see `command/`), never when a local clock does.
//!
//! A group's clock does not follow a step of the wall clocks, so the two can differ by a [`ClockOffset`]. § Only stamps
//! and the expiry times of keys and fields are stored in the group's time. They are converted wherever a client or a
//! file gives or gets an absolute time. Every other stored time, such as a stream's id, is wall time.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// Milliseconds since the Unix epoch. In an entry it is the group clock's, elsewhere the wall clock's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Timestamp(pub i64);

impl Timestamp {
    pub fn wall_now() -> Self {
        #[cfg(debug_assertions)]
        if let Some(clocks) = simulated::clocks() {
            return clocks.wall;
        }
        // By the C library, so that the fault tests can turn it.
        let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        Self(SystemTime::UNIX_EPOCH.elapsed().map_or_else(|before| -ms(before.duration()), ms))
    }

    /// Milliseconds.
    pub fn as_ms(self) -> i64 {
        self.0
    }

    /// `2026-01-31T12:00:00.000Z`.
    pub fn to_rfc3339(self) -> String {
        chrono::DateTime::from_timestamp_millis(self.0).unwrap_or_default().format("%FT%T%.3fZ").to_string()
    }

    pub fn saturating_add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)))
    }
}

/// How many milliseconds a group's clock is ahead of the wall clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    pub const NONE: Self = Self(0);

    #[inline]
    pub fn to_group(self, wall: Timestamp) -> Timestamp {
        Timestamp(wall.0.saturating_add(self.0))
    }

    #[inline]
    pub fn to_wall(self, group: Timestamp) -> Timestamp {
        Timestamp(group.0.saturating_sub(self.0))
    }
}

/// The present on a group's clock, with the offset that converts a request's absolute times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    pub clock: Timestamp,
    pub offset: ClockOffset,
}

impl Moment {
    /// For a keyspace whose times are wall times.
    pub const fn at_wall(clock: Timestamp) -> Self {
        Self { clock, offset: ClockOffset::NONE }
    }

    pub fn wall(self) -> Timestamp {
        self.offset.to_wall(self.clock)
    }
}

/// How a group's clock relates to the nodes' wall clocks. Each entry and snapshot has it, from feature level 8 on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calibration {
    pub offset: ClockOffset,
    /// The wall clocks disagree, and the right one may be this much later than `offset` assumes.
    pub doubt_ms: i64,
    /// The wall clocks went back this far while the group was down, and have not come forward again.
    pub setback_ms: i64,
}

impl Calibration {
    /// The group's time after a downtime that only the wall clock can measure. § The doubtful part of the downtime does
    /// not count, because a clock that was behind may have been set right meanwhile.
    pub fn resume_at(self, wall: Timestamp) -> Timestamp {
        Timestamp(self.offset.to_group(wall).0.saturating_sub(self.doubt_ms.max(self.setback_ms)))
    }
}

/// A reader may see one field of an older value, which is harmless because each field is valid by itself.
#[derive(Debug, Default)]
pub struct AtomicCalibration {
    offset_ms: AtomicI64,
    doubt_ms: AtomicI64,
    setback_ms: AtomicI64,
}

impl AtomicCalibration {
    #[inline]
    pub fn offset(&self) -> ClockOffset {
        ClockOffset(self.offset_ms.load(Ordering::Acquire))
    }

    pub fn load(&self) -> Calibration {
        let doubt_ms = self.doubt_ms.load(Ordering::Acquire);
        let setback_ms = self.setback_ms.load(Ordering::Acquire);
        Calibration { offset: self.offset(), doubt_ms, setback_ms }
    }

    pub fn store(&self, calibration: Calibration) {
        if self.load() != calibration {
            self.offset_ms.store(calibration.offset.0, Ordering::Release);
            self.doubt_ms.store(calibration.doubt_ms, Ordering::Release);
            self.setback_ms.store(calibration.setback_ms, Ordering::Release);
        }
    }
}

/// `2026-01-31T12:00:00Z`.
pub fn utc(at: Timestamp) -> String {
    chrono::DateTime::from_timestamp_millis(at.as_ms()).unwrap_or_default().format("%FT%TZ").to_string()
}

/// On macOS, unlike on Linux, CLOCK_MONOTONIC keeps counting while the machine sleeps.
#[cfg(any(target_os = "macos", test))]
const MACOS_CLOCK: ClockId = ClockId::Monotonic;
#[cfg(target_os = "macos")]
const COUNTS_SLEEP: ClockId = MACOS_CLOCK;
#[cfg(not(target_os = "macos"))]
const COUNTS_SLEEP: ClockId = ClockId::Boottime;

/// Nanoseconds since boot. § The clock keeps counting while the machine is suspended, because a lease that outlived a
/// suspend must look expired.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Boottime(pub u64);

impl Boottime {
    pub fn now() -> Self {
        #[cfg(debug_assertions)]
        if let Some(clocks) = simulated::clocks() {
            return clocks.boot;
        }
        Self::read(COUNTS_SLEEP)
    }

    fn read(clock: ClockId) -> Self {
        let now = clock_gettime(clock);
        Self(now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64)
    }

    pub fn saturating_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    pub fn saturating_add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The processor time of work that stays on one thread. § Waiting for a core does not count, or work that fits its
/// limit would fail at every try on a busy machine.
#[derive(Debug)]
pub struct ProcessorTime {
    began: Boottime,
    /// The thread's clock costs a system call, so it is read again only when a limit may have been reached.
    first_reading: OnceLock<Boottime>,
}

impl ProcessorTime {
    /// Most work ends within this time.
    const UNCOUNTED: Duration = Duration::from_micros(200);

    pub fn start() -> Self {
        Self { began: Boottime::now(), first_reading: Self::read().into() }
    }

    /// For work that is usually short and is checked often. Counting begins at the first check after `UNCOUNTED`.
    pub fn start_lazily() -> Self {
        Self { began: Boottime::now(), first_reading: OnceLock::new() }
    }

    pub fn has_reached(&self, limit: Duration, now: Boottime) -> bool {
        let elapsed = now.saturating_since(self.began);
        elapsed >= limit.min(Self::UNCOUNTED) && {
            let first = *self.first_reading.get_or_init(Self::read);
            elapsed >= limit && Self::read().saturating_since(first) >= limit
        }
    }

    /// The processor time of this thread so far.
    pub(crate) fn read() -> Boottime {
        Boottime::read(ClockId::ThreadCPUTime)
    }
}

/// The time until the next multiple of `period` since boot. Periodic tasks that sleep for this long wake their thread
/// together, and not once each.
pub fn until_tick(period: Duration) -> Duration {
    let period_ns = period.as_nanos() as u64;
    Duration::from_nanos(period_ns - Boottime::now().0 % period_ns)
}

/// How far a new leader's wall clock may lead what the log and the elapsed time say, and how far the wall clock may
/// stray from a group clock before an operator is told.
pub const STAMP_LEAD_MS_MAX: i64 = 1000;

/// A larger difference between two clocks is a step, which would take too long to slew away.
pub const STEP_MS_MIN: i64 = 2 * STAMP_LEAD_MS_MAX;

/// The largest correction of one `slew`.
const SLEW_MS_MAX: i64 = 1;

/// One group's clock: the leader's elapsed time since its election on top of the last stamp of the log.
///
/// § It never runs backwards and never jumps: it starts at max(last stamp, wall clock), follows CLOCK_BOOTTIME, and
/// takes corrections of the wall clock a millisecond at a time. So a step of one node's wall clock cannot expire a
/// group's keys. The methods take the wall clock in the group's time, that is with the group's [`ClockOffset`] added.
#[derive(Debug, Default)]
pub struct GroupClock {
    /// Stamp minus boot time, both in milliseconds.
    offset_ms: AtomicI64,
    /// This replica has led in this life of its process.
    started: AtomicBool,
}

/// The last stamp of the log, and when this process applied it (`None`: before this process started).
#[derive(Debug, Clone, Copy)]
pub struct LastStamp {
    pub stamp: Timestamp,
    pub seen: Option<Boottime>,
}

/// The wall clock disagreed by more than [`STAMP_LEAD_MS_MAX`]; milliseconds, positive when the wall clock is ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockAlarm(pub i64);

impl Boottime {
    pub fn as_ms(self) -> i64 {
        i64::try_from(self.0 / 1_000_000).expect("milliseconds since boot fit 63 bits")
    }
}

impl GroupClock {
    /// The group's time by the log and the elapsed time alone, if this process can know it.
    ///
    /// § If the replica has seen no stamp promptly but has led before, the clock of that leadership continues. That
    /// leadership stamped nothing that was committed, and the wall clock may have been changed since.
    pub fn expected(&self, last: LastStamp, now: Boottime) -> Option<Timestamp> {
        let by_stamp = last.seen.map(|seen| last.stamp.saturating_add(now.saturating_since(seen)));
        by_stamp.or_else(|| self.has_led().then(|| self.now(now)))
    }

    /// Called when this replica becomes the leader, with every earlier entry applied.
    pub fn start(&self, last: LastStamp, wall: Timestamp, now: Boottime) -> Option<ClockAlarm> {
        let mut stamp = wall.0.max(last.stamp.0);
        let mut alarm = None;
        if let Some(Timestamp(expected)) = self.expected(last, now) {
            alarm = alarm_unless_near(wall.0 - expected);
            stamp = stamp.min(expected.saturating_add(STAMP_LEAD_MS_MAX)).max(last.stamp.0);
        }
        assert!(stamp >= last.stamp.0, "the group's clock starts before the log's last stamp");
        self.offset_ms.store(stamp - now.as_ms(), Ordering::Release);
        self.started.store(true, Ordering::Release);
        alarm
    }

    /// Whether this replica has led, so that its clock goes on.
    pub fn has_led(&self) -> bool {
        self.started.load(Ordering::Acquire)
    }

    /// The group's time now. A caller that stamps an entry takes the maximum with the last stamp it gave.
    pub fn now(&self, now: Boottime) -> Timestamp {
        Timestamp(now.as_ms() + self.offset_ms.load(Ordering::Acquire))
    }

    /// It is `stamp` now at least, which the log says already. How far that may lead is the caller's to check.
    pub fn raise(&self, stamp: Timestamp, now: Boottime) {
        self.offset_ms.fetch_max(stamp.0.saturating_sub(now.as_ms()), Ordering::AcqRel);
    }

    /// It is `stamp` now at most. Only for a group whose clock deletes no key, because it follows a source.
    pub fn lower(&self, stamp: Timestamp, now: Boottime) {
        self.offset_ms.fetch_min(stamp.0.saturating_sub(now.as_ms()), Ordering::AcqRel);
    }

    /// Moves at most a millisecond towards the wall clock; called at a fixed pace by the leader.
    pub fn slew(&self, wall: Timestamp, now: Boottime) -> Option<ClockAlarm> {
        let lead_ms = wall.0 - self.now(now).0;
        self.offset_ms.fetch_add(lead_ms.clamp(-SLEW_MS_MAX, SLEW_MS_MAX), Ordering::AcqRel);
        alarm_unless_near(lead_ms)
    }
}

/// Of a wall clock that is so far ahead of a group's clock.
pub fn alarm_unless_near(lead_ms: i64) -> Option<ClockAlarm> {
    (lead_ms.abs() > STAMP_LEAD_MS_MAX).then_some(ClockAlarm(lead_ms))
}

#[cfg(debug_assertions)]
pub mod simulated {
    //! What this thread's clocks say while it simulates a node.

    use std::cell::Cell;

    use super::{Boottime, Timestamp};

    #[derive(Debug, Clone, Copy)]
    pub struct Clocks {
        pub boot: Boottime,
        pub wall: Timestamp,
    }

    thread_local! {
        static CLOCKS: Cell<Option<Clocks>> = const { Cell::new(None) };
        static PAUSE_MS: Cell<u64> = const { Cell::new(0) };
    }

    /// For how long the process stands still whenever it has looked at a lease, from now on.
    pub fn pause_behind_leases(ms: u64) {
        PAUSE_MS.set(ms);
    }

    pub fn stand_still() {
        if let Some(Clocks { boot, wall }) = clocks() {
            let ms = PAUSE_MS.get();
            set(Some(Clocks { boot: Boottime(boot.0 + ms * 1_000_000), wall: Timestamp(wall.0 + ms as i64) }));
        }
    }

    /// `None`: the machine's.
    pub fn set(clocks: Option<Clocks>) {
        CLOCKS.set(clocks);
    }

    pub fn clocks() -> Option<Clocks> {
        CLOCKS.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn times_are_written_as_dates() {
        let table = [
            (0, "1970-01-01T00:00:00Z"),
            (951_827_696_123, "2000-02-29T12:34:56Z"),
            (1_798_761_599_000, "2026-12-31T23:59:59Z"),
            (-1000, "1969-12-31T23:59:59Z"),
        ];
        for (ms, expected) in table {
            assert_eq!(utc(Timestamp(ms)), expected);
        }
    }

    #[test]
    fn the_clock_of_each_platform_counts_at_least_the_time_that_passed() {
        for clock in [COUNTS_SLEEP, MACOS_CLOCK] {
            let before = Boottime::read(clock);
            let pause = Duration::from_millis(2);
            std::thread::sleep(pause);
            assert!(Boottime::read(clock).saturating_since(before) >= pause);
        }
    }

    #[test]
    fn a_new_leader_starts_at_the_later_of_log_and_wall() {
        let clock = GroupClock::default();
        let unseen = |ms| LastStamp { stamp: Timestamp(ms), seen: None };
        clock.start(unseen(5_000), Timestamp(9_000), Boottime(SECOND));
        assert_eq!(clock.now(Boottime(SECOND)), Timestamp(9_000));
        clock.start(unseen(12_000), Timestamp(9_000), Boottime(SECOND));
        assert_eq!(clock.now(Boottime(2 * SECOND)), Timestamp(13_000));
    }

    #[test]
    fn a_wall_clock_jump_moves_a_new_leader_by_a_second_at_most_and_alarms() {
        let clock = GroupClock::default();
        let last = LastStamp { stamp: Timestamp(10_000), seen: Some(Boottime(SECOND)) };
        let alarm = clock.start(last, Timestamp(3_610_000), Boottime(3 * SECOND));
        assert_eq!(clock.now(Boottime(3 * SECOND)), Timestamp(13_000));
        assert_eq!(alarm, Some(ClockAlarm(3_598_000)));
    }

    #[test]
    fn a_leader_that_leads_again_does_not_follow_a_wall_clock_that_was_turned_meanwhile() {
        let clock = GroupClock::default();
        let unseen = LastStamp { stamp: Timestamp(5_000), seen: None };
        clock.start(unseen, Timestamp(9_000), Boottime(SECOND));
        let alarm = clock.start(unseen, Timestamp(3_600_000), Boottime(3 * SECOND));
        assert_eq!(clock.now(Boottime(3 * SECOND)), Timestamp(12_000), "11 s and the allowance");
        assert_eq!(alarm, Some(ClockAlarm(3_589_000)));
    }

    #[test]
    fn a_clock_that_is_raised_goes_on_from_there_and_never_back() {
        let clock = GroupClock::default();
        clock.start(LastStamp { stamp: Timestamp(0), seen: None }, Timestamp(10_000), Boottime(0));
        clock.raise(Timestamp(10_800), Boottime(0));
        assert_eq!(clock.now(Boottime(SECOND)), Timestamp(11_800));
        clock.raise(Timestamp(5_000), Boottime(SECOND));
        assert_eq!(clock.now(Boottime(SECOND)), Timestamp(11_800));
    }

    #[test]
    fn slewing_follows_the_wall_clock_a_millisecond_at_a_time() {
        let clock = GroupClock::default();
        clock.start(LastStamp { stamp: Timestamp(0), seen: None }, Timestamp(10_000), Boottime(0));
        assert_eq!(clock.slew(Timestamp(10_500), Boottime(0)), None);
        assert_eq!(clock.now(Boottime(0)), Timestamp(10_001));
        assert_eq!(clock.slew(Timestamp(0), Boottime(0)), Some(ClockAlarm(-10_001)));
        assert_eq!(clock.now(Boottime(0)), Timestamp(10_000));
    }
}
