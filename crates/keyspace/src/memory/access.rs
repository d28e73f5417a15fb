//! Access marks: the 32 bits per key that eviction ranks keys by. Hot path.
//!
//! ```text
//! timed      seconds 24 bits | logarithmic counter 8 bits, never 0       every policy but the weighted ones
//! weighted   tick 20 bits | count 4 bits | 8 zero bits
//! ```
//! A timed mark serves LRU and LFU as in Redis, with `lfu-log-factor` 10 and `lfu-decay-time` 1. A tick is the time in
//! which a sixteenth of the cache is replaced, and the count is the number of ticks in which the key was used.
//!
//! A mark's bits show whether it is timed or weighted, so the policy can change at any time: a key gets the new form
//! when it is next used. Marks are read and written relaxed under the read lock. § They are not replicated state, and
//! apply never depends on them.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use parking_lot::Mutex;

use crate::eviction::{AccessHint, Ghosts};
use crate::expiry::NOTHING_DUE;
use crate::terms::{KeyAddress, Time};

const COUNTER_INITIAL: u32 = 5;
const COUNTER_MASK: u32 = 0xFF;
const LOG_FACTOR: u32 = 10;
const SECONDS_MASK: u32 = 0xFF_FFFF;
const DECAY_SECONDS: u32 = 60;
const SEED: u32 = 0x9E37_79B9;

const TICK_SHIFT: u32 = 12;
const TICK_MASK: u32 = 0xF_FFFF;
const COUNT_SHIFT: u32 = 8;
const COUNT_MAX: u32 = 15;
/// A mark from another node may be this many ticks ahead. A mark that is further ahead is from before a restart.
const TICKS_AHEAD_MAX: u32 = 16;
/// The value of `Marks::fresh` while marks are timed. No weighted mark has this value.
const TIMED: u32 = 1;

/// A read sends followers another hint for a weighted mark when the mark's tick enters the next block of this many
/// ticks.
const HINT_TICKS: u32 = 32;
/// A read sends followers another hint for a timed mark in each hint period. A period ends after this many ticks.
const HINT_PERIOD_TICKS: u64 = 4;
/// A hint period also ends after this many seconds.
const HINT_PERIOD_SECONDS: u32 = 60;
/// The most hints that may wait to be sent. Further hints are dropped.
const HINTS_MAX: usize = 4096;

thread_local! {
    /// The state of the random generator. Its seed is fixed: the draws only decide which uses raise a counter, and
    /// nothing else may depend on them.
    static DRAW: Cell<u32> = const { Cell::new(SEED) };
}

/// One key's mark.
#[derive(Debug, Default)]
pub struct AccessMark(AtomicU32);

/// How a keyspace marks its keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MarkSettings {
    pub is_weighted: bool,
    /// Whether reads queue hints, which tell the other replicas about the new marks.
    pub collects_hints: bool,
    pub tick: u64,
}

/// Bytes of the keys that were created and evicted since the process started. They advance the tick.
/// Protected keys are left out, because the tick measures the cache's own turnover.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Turnover {
    pub created_bytes: u64,
    pub evicted_bytes: u64,
}

/// The clocks and settings from which one keyspace computes its marks.
#[derive(Debug)]
pub struct Marks {
    /// The weighted mark of a key that is created now, or [`TIMED`].
    fresh: AtomicU32,
    /// Unix seconds of the latest stamp or clock seen, because apply reads no clock.
    seconds: AtomicU32,
    collects_hints: AtomicBool,
    /// Unix seconds at which the present period of hints began.
    hint_period: AtomicU32,
    /// The bytes of all keys that were created. Only apply writes this, so it needs no locked instruction.
    created_bytes: AtomicU64,
    /// The bytes of all keys that were evicted. Only apply writes this too.
    evicted_bytes: AtomicU64,
    moments: Mutex<Moments>,
    hints: Mutex<Vec<AccessHint>>,
    pub(crate) ghosts: Ghosts,
}

#[derive(Debug, Clone, Copy, Default)]
struct Moment {
    seconds: u32,
    tick: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Moments {
    tick: u64,
    /// When marks last changed their form. A mark of the other form is older than this.
    switched: Moment,
    /// Reads before this are unknown, so all older marks count as equally old.
    forgotten: Moment,
}

/// Reads marks as of one moment.
#[derive(Debug, Clone, Copy)]
pub struct Ages {
    seconds: u32,
    tick: u32,
    /// Seconds and ticks since `Moments::switched`.
    switched: (u32, u32),
    /// Seconds and ticks since `Moments::forgotten`.
    forgotten: (u32, u32),
}

impl Default for Marks {
    fn default() -> Self {
        Self {
            fresh: AtomicU32::new(TIMED),
            seconds: AtomicU32::new(0),
            collects_hints: AtomicBool::new(false),
            hint_period: AtomicU32::new(0),
            created_bytes: AtomicU64::new(0),
            evicted_bytes: AtomicU64::new(0),
            moments: Mutex::default(),
            hints: Mutex::default(),
            ghosts: Ghosts::default(),
        }
    }
}

impl Marks {
    /// Advances the time that new keys are marked with.
    #[inline]
    pub fn advance_clock(&self, now: Timestamp) {
        let seconds = seconds(now);
        // A locked instruction waits for all outstanding memory accesses, so it runs only once a second.
        if seconds > self.seconds.load(Relaxed) {
            self.seconds.fetch_max(seconds, Relaxed);
        }
    }

    pub fn rewind_clock(&self, now: Timestamp) {
        self.seconds.store(seconds(now), Relaxed);
    }

    /// The mark of a key that apply creates.
    #[inline]
    pub fn new_mark(&self, hash: u32) -> AccessMark {
        AccessMark::from_bits(match self.fresh.load(Relaxed) {
            TIMED => self.seconds.load(Relaxed) << 8 | COUNTER_INITIAL,
            fresh => fresh | self.ghosts.take(hash).map_or(0, |count| u32::from(count) + 1) << COUNT_SHIFT,
        })
    }

    /// Updates a key's mark for a write. Followers apply writes too, so a write leaves no hint. Writes within one
    /// second count as one use: a random draw for each write would take 7 % of a SET's time.
    #[inline]
    pub fn note_write(&self, mark: &AccessMark, stamp: Timestamp) {
        let old = mark.bits();
        let seconds = seconds(stamp);
        match self.fresh.load(Relaxed) {
            TIMED if old >> 8 == seconds & SECONDS_MASK => (),
            TIMED if stamp == NOTHING_DUE => mark.set(timed_use(old, self.seconds.load(Relaxed))),
            TIMED => mark.set(timed_use(old, seconds)),
            fresh => mark.set(weighted_use(old, fresh)),
        }
    }

    #[inline]
    pub fn note_read(&self, mark: &AccessMark, address: KeyAddress, time: Time) {
        let old = mark.bits();
        let new = match self.fresh.load(Relaxed) {
            TIMED => timed_use(old, seconds(time.clock)),
            fresh => weighted_use(old, fresh),
        };
        // Most reads change nothing, and then leave the cache line clean.
        if new != old {
            mark.set(new);
            if self.collects_hints.load(Relaxed) {
                self.hint(address, old, new);
            }
        }
    }

    /// Leaves a hint if the change matters: the count has doubled, or the followers' mark has become old.
    #[cold]
    fn hint(&self, address: KeyAddress, old: u32, new: u32) {
        let matters = if is_weighted(old) != is_weighted(new) {
            true
        } else if is_weighted(new) {
            (old ^ new) >> TICK_SHIFT >= HINT_TICKS || count(new).is_power_of_two()
        } else {
            let in_period = (new >> 8).wrapping_sub(self.hint_period.load(Relaxed)) & SECONDS_MASK;
            (old ^ new) & COUNTER_MASK != 0 || idle_seconds(old, new >> 8) >= in_period
        };
        if matters {
            let mut hints = self.hints.lock();
            if hints.len() < HINTS_MAX {
                hints.push(AccessHint { address: address.packed(), mark: new });
            }
        }
    }

    pub(crate) fn take_hints(&self) -> Vec<AccessHint> {
        std::mem::take(&mut self.hints.lock())
    }

    #[inline]
    pub(crate) fn note_created(&self, bytes: u64) {
        self.created_bytes.store(self.created_bytes.load(Relaxed) + bytes, Relaxed);
    }

    pub(crate) fn note_evicted(&self, hash: u32, count: u8, bytes: usize) {
        self.evicted_bytes.store(self.evicted_bytes.load(Relaxed) + bytes as u64, Relaxed);
        if self.fresh.load(Relaxed) != TIMED {
            self.ghosts.insert(hash, count);
        }
    }

    pub(crate) fn turnover(&self) -> Turnover {
        Turnover { created_bytes: self.created_bytes.load(Relaxed), evicted_bytes: self.evicted_bytes.load(Relaxed) }
    }

    pub(crate) fn set(&self, settings: MarkSettings) {
        let mut moments = self.moments.lock();
        let seconds = self.seconds.load(Relaxed);
        let MarkSettings { is_weighted, collects_hints, tick } = settings;
        let is_period_over = seconds.saturating_sub(self.hint_period.load(Relaxed)) >= HINT_PERIOD_SECONDS;
        if is_period_over || tick / HINT_PERIOD_TICKS != moments.tick / HINT_PERIOD_TICKS {
            self.hint_period.store(seconds, Relaxed);
        }
        moments.tick = tick;
        let fresh = if is_weighted { (tick as u32) << TICK_SHIFT } else { TIMED };
        if (self.fresh.swap(fresh, Relaxed) == TIMED) == is_weighted {
            moments.switched = Moment { seconds, tick };
        }
        self.collects_hints.store(collects_hints, Relaxed);
    }

    pub(crate) fn forget_recency(&self) {
        let mut moments = self.moments.lock();
        moments.forgotten = Moment { seconds: self.seconds.load(Relaxed), tick: moments.tick };
    }

    pub(crate) fn ages(&self, clock: Timestamp) -> Ages {
        let Moments { tick, switched, forgotten } = *self.moments.lock();
        let seconds = seconds(clock);
        let since = |moment: Moment| {
            (seconds.saturating_sub(moment.seconds), tick.saturating_sub(moment.tick).min(TICK_MASK.into()) as u32)
        };
        Ages { seconds, tick: tick as u32, switched: since(switched), forgotten: since(forgotten) }
    }
}

impl Ages {
    pub fn idle_seconds(&self, mark: u32) -> u32 {
        if is_weighted(mark) { self.switched.0 + 1 } else { idle_seconds(mark, self.seconds).min(self.forgotten.0) }
    }

    pub fn frequency(&self, mark: u32) -> u32 {
        if is_weighted(mark) {
            counter(mark).saturating_sub(self.switched.0 / DECAY_SECONDS)
        } else {
            decayed(mark, self.seconds)
        }
    }

    /// Ranks keys for spilling. The use count matters as well as the idle time, because a follower gets a hint about a
    /// hot key only once in a period.
    pub(crate) fn coldness(&self, mark: u32) -> u64 {
        let idle = if is_weighted(mark) { self.idle_ticks(mark) } else { self.idle_seconds(mark) };
        ((u64::from(idle) + 1) << 8) / u64::from(count(mark) + 1).pow(2)
    }

    pub fn idle_ticks(&self, mark: u32) -> u32 {
        match self.tick.wrapping_sub(mark >> TICK_SHIFT) & TICK_MASK {
            _ if !is_weighted(mark) => self.switched.1 + 1,
            idle if idle > TICK_MASK - TICKS_AHEAD_MAX => 0,
            idle => idle.min(self.forgotten.1),
        }
    }
}

impl Clone for AccessMark {
    fn clone(&self) -> Self {
        Self::from_bits(self.bits())
    }
}

impl AccessMark {
    pub fn from_bits(bits: u32) -> Self {
        Self(AtomicU32::new(bits))
    }

    pub fn bits(&self) -> u32 {
        self.0.load(Relaxed)
    }

    pub(crate) fn set(&self, bits: u32) {
        self.0.store(bits, Relaxed);
    }

    /// Sets a timed mark as RESTORE's IDLETIME and FREQ ask. A weighted mark has no bits for either, and stays as it
    /// is.
    pub fn restore(&self, now: Timestamp, idle_seconds: u64, frequency: Option<u8>) {
        if !is_weighted(self.bits()) {
            let used_at = seconds(now).wrapping_sub(idle_seconds.min((SECONDS_MASK / 2).into()) as u32);
            self.set(used_at << 8 | frequency.map_or(COUNTER_INITIAL, |frequency| frequency.max(1).into()));
        }
    }

    /// The counter as last written, or the count of a weighted mark.
    pub fn frequency(&self) -> u8 {
        let bits = self.bits();
        (if is_weighted(bits) { count(bits) } else { bits & COUNTER_MASK }) as u8
    }

    /// Like [`Self::frequency`], with a counter lowered by one for each minute of idleness.
    pub fn frequency_at(&self, now: Timestamp) -> u8 {
        let bits = self.bits();
        (if is_weighted(bits) { count(bits) } else { decayed(bits, seconds(now)) }) as u8
    }

    /// Whether the key was used in the second of `since` or later. Always false for a weighted mark, which holds no
    /// time.
    pub fn is_since(&self, since: Timestamp) -> bool {
        !is_weighted(self.bits()) && self.idle_seconds(since) == 0
    }

    /// The seconds since the key was last used; 0 for a weighted mark.
    pub fn idle_seconds(&self, now: Timestamp) -> u32 {
        let bits = self.bits();
        if is_weighted(bits) { 0 } else { idle_seconds(bits, seconds(now)) }
    }
}

impl KeyAddress {
    /// Orders addresses by key slot, database and hash.
    pub(crate) fn packed(self) -> u64 {
        u64::from(self.key_slot.get()) << 36 | u64::from(self.database) << 32 | u64::from(self.hash)
    }

    /// `None` if there is no such key slot.
    pub(crate) fn unpack(packed: u64) -> Option<Self> {
        let key_slot = KeySlot::new(u16::try_from(packed >> 36).ok()?)?;
        Some(Self { key_slot, database: (packed >> 32) as u8 & 0xF, hash: packed as u32 })
    }
}

/// Resets this thread's random generator. Marks are stored in snapshots, so a simulation that runs again on the same
/// thread sends the same bytes only if it draws the same numbers.
#[cfg(debug_assertions)]
pub fn draw_anew() {
    DRAW.set(SEED);
}

/// The count of a weighted mark. For a timed mark it is how far the counter has risen above its initial value.
pub fn count(mark: u32) -> u32 {
    if is_weighted(mark) {
        mark >> COUNT_SHIFT & COUNT_MAX
    } else {
        counter(mark).saturating_sub(COUNTER_INITIAL).min(COUNT_MAX)
    }
}

/// The counter of a timed mark. For a weighted mark it is the inverse of [`count`].
fn counter(mark: u32) -> u32 {
    if is_weighted(mark) { COUNTER_INITIAL + (mark >> COUNT_SHIFT & COUNT_MAX) } else { mark & COUNTER_MASK }
}

fn is_weighted(mark: u32) -> bool {
    mark & COUNTER_MASK == 0
}

fn seconds(now: Timestamp) -> u32 {
    (now.as_ms().max(0).unsigned_abs() / 1000) as u32
}

/// The idle time of a timed mark, whose clock wraps after 194 days. A mark that is ahead, as another node's clock may
/// be, counts as not idle.
fn idle_seconds(timed: u32, seconds: u32) -> u32 {
    let idle = seconds.wrapping_sub(timed >> 8) & SECONDS_MASK;
    if idle > SECONDS_MASK / 2 { 0 } else { idle }
}

fn decayed(timed: u32, seconds: u32) -> u32 {
    (timed & COUNTER_MASK).saturating_sub(idle_seconds(timed, seconds) / DECAY_SECONDS)
}

/// The mark after a use. The counter rises with a probability that falls as it grows, and always if it is below 5.
#[inline]
fn timed_use(mark: u32, seconds: u32) -> u32 {
    let counter = if is_weighted(mark) { counter(mark) } else { decayed(mark, seconds) };
    let odds = counter.saturating_sub(COUNTER_INITIAL) * LOG_FACTOR + 1;
    seconds << 8 | (counter + u32::from(counter < COUNTER_MASK && draw().is_multiple_of(odds)))
}

#[inline]
fn weighted_use(mark: u32, fresh: u32) -> u32 {
    let is_same_tick = mark & !(COUNT_MAX << COUNT_SHIFT) == fresh;
    if is_same_tick { mark } else { fresh | (count(mark) + 1).min(COUNT_MAX) << COUNT_SHIFT }
}

#[inline]
fn draw() -> u32 {
    let mut draw = DRAW.get();
    draw ^= draw << 13;
    draw ^= draw >> 17;
    draw ^= draw << 5;
    DRAW.set(draw);
    draw
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u32) -> Timestamp {
        Timestamp(i64::from(seconds) * 1000)
    }

    fn read(marks: &Marks, mark: &AccessMark, seconds: u32) {
        let address = KeyAddress { key_slot: KeySlot::of_key(b"k"), database: 3, hash: 7 };
        marks.note_read(mark, address, Time::new(at(seconds), at(seconds)));
    }

    fn created_at(seconds: u32) -> (Marks, AccessMark) {
        let marks = Marks::default();
        marks.advance_clock(at(seconds));
        let mark = marks.new_mark(7);
        (marks, mark)
    }

    fn weighted(tick: u64) -> MarkSettings {
        MarkSettings { is_weighted: true, collects_hints: true, tick }
    }

    #[test]
    fn the_counter_grows_with_the_logarithm_of_reads_and_decays_by_the_minute() {
        let (marks, mark) = created_at(100);
        (0..100_000).for_each(|_| read(&marks, &mark, 100));
        let frequency = mark.frequency();
        assert!((100..200).contains(&frequency), "{frequency}");
        assert_eq!(mark.frequency_at(at(100 + 10 * 60)), frequency - 10);
        assert_eq!((mark.idle_seconds(at(160)), mark.idle_seconds(at(90))), (60, 0));
    }

    #[test]
    fn writes_within_a_second_are_one_use() {
        let (marks, mark) = created_at(100);
        (0..100).for_each(|_| marks.note_write(&mark, at(101)));
        assert_eq!((mark.frequency(), mark.idle_seconds(at(101))), (6, 0));
    }

    #[test]
    fn idleness_survives_the_wrap_of_both_clocks() {
        let (marks, timed) = created_at(SECONDS_MASK);
        assert_eq!(timed.idle_seconds(at(SECONDS_MASK + 10)), 10);
        marks.set(weighted(TICK_MASK.into()));
        let mark = marks.new_mark(7);
        marks.set(weighted(u64::from(TICK_MASK) + 10));
        assert_eq!(marks.ages(at(0)).idle_ticks(mark.bits()), 10);
    }

    #[test]
    fn reads_count_once_per_tick_and_few_of_them_leave_hints() {
        let marks = Marks::default();
        marks.set(weighted(0));
        let mark = marks.new_mark(7);
        for tick in 0..=64 {
            marks.set(weighted(tick));
            (0..10).for_each(|_| read(&marks, &mark, 0));
            assert_eq!(u64::from(mark.frequency()), tick.min(15));
        }
        let hinted: Vec<u32> = marks.take_hints().iter().map(|hint| hint.mark >> TICK_SHIFT).collect();
        assert_eq!(hinted, [1, 2, 4, 8, 32, 64]);
    }

    #[test]
    fn a_mark_of_the_former_policy_is_older_than_the_change_and_keeps_its_count() {
        let (marks, mark) = created_at(100);
        read(&marks, &mark, 100);
        marks.set(weighted(50));
        marks.set(weighted(53));
        assert_eq!((marks.ages(at(100)).idle_ticks(mark.bits()), count(mark.bits())), (4, 1));
        read(&marks, &mark, 100);
        assert_eq!((marks.ages(at(100)).idle_ticks(mark.bits()), mark.frequency()), (0, 2));
        marks.set(MarkSettings::default());
        let ages = marks.ages(at(105));
        assert_eq!((ages.idle_seconds(mark.bits()), ages.frequency(mark.bits())), (6, 7));
    }

    #[test]
    fn after_a_restart_all_earlier_marks_are_equally_old() {
        let (marks, old) = created_at(100);
        marks.advance_clock(at(500));
        let replayed = marks.new_mark(8);
        marks.forget_recency();
        assert_eq!([old, replayed].map(|mark| marks.ages(at(510)).idle_seconds(mark.bits())), [10, 10]);
        marks.set(weighted(3));
        let of_former_life = [0, 5000].map(|tick| marks.ages(at(510)).idle_ticks(tick << TICK_SHIFT));
        assert_eq!(of_former_life, [3, 3]);
    }
}
