//! Scripts in which a standby loses its source at each step of a copy, restarts, and is promoted by force. Each slot
//! must then be whole as of some instant, or have been named as missing.
//!
//! After each round the old source discards its keys and follows the promoted cluster, which gives the next copy.

use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::{KeySlot, SLOT_COUNT, Slot, SlotSet, Slots};

use crate::client::take;
use crate::pair::{Order, Pair};
use crate::scenario::{ByLength, Scenario, is_long};

/// The standby has no keys when the copy begins.
pub const STANDBY_FIRST_COPIES: Scenario = Scenario {
    name: "standby-first-copies",
    disturb: |world| Pair::run(world, 2, |pair| lose_at_each_step(pair, Kind::First)),
    standby_log_bytes: Some(0),
    replicas: 1,
    ..Scenario::plain()
};

/// The standby has older keys, and the source has purged the entries behind them.
pub const STANDBY_LATER_COPIES: Scenario = Scenario {
    name: "standby-later-copies",
    disturb: |world| Pair::run(world, 2, |pair| lose_at_each_step(pair, Kind::Later)),
    ..STANDBY_FIRST_COPIES
};

const USED_SLOT_COUNT: usize = 6;
/// Together they fill more than one batch, so a slot can be half loaded.
const KEYS_PER_SLOT: usize = 4;
const VALUE_BYTES: usize = 40 << 10;
const KEY_COUNT: usize = USED_SLOT_COUNT * KEYS_PER_SLOT;
const VERSION_DIGITS: usize = 8;
/// A short run tries only some of the steps.
const STRIDE: ByLength = ByLength { short: 6, long: 1 };
const ROUND_MS_MAX: u64 = 120_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    First,
    Later,
}

/// Writes a rising version into one key after the other. So at any instant the versions of a slot's keys never rise
/// from one key to the next, and differ by one at most.
struct Versions {
    /// The first key of each slot, then the second of each, and so on.
    keys: Vec<String>,
    write_count: usize,
}

fn lose_at_each_step(pair: &mut Pair<'_>, copy: Kind) -> Result<(), String> {
    let mut versions = Versions::new();
    let mut named_count = 0;
    let mut step = pair.worlds[0].chance.below(STRIDE.get());
    while let Some(is_named) = round(pair, &mut versions, copy, step, true)? {
        named_count += u64::from(is_named);
        if is_long() {
            round(pair, &mut versions, copy, step, false)?;
        }
        step += STRIDE.get();
    }
    if is_long() && named_count == 0 {
        return Err("no restart has left a slot missing".to_owned());
    }
    pair.cut_lines(|_| false);
    pair.order(1 - pair.source, Order::Discard)?;
    pair.catch_up().map(drop)
}

/// Whether slots were named as missing. `None` if the copy has fewer steps.
fn round(
    pair: &mut Pair<'_>,
    versions: &mut Versions,
    copy: Kind,
    step: u64,
    restarts: bool,
) -> Result<Option<bool>, String> {
    pair.worlds.iter_mut().for_each(|world| world.end_ms = world.now_ms + ROUND_MS_MAX);
    let standby = 1 - pair.source;
    versions.rewrite(pair)?;
    let oldest = versions.write_count / KEY_COUNT - 1;
    pair.cut_lines(|_| false);
    pair.order(standby, Order::Discard)?;
    let mut copied_slots = 0;
    if copy == Kind::Later {
        copied_slots = pair.catch_up()?;
        pair.cut_lines(|_| true);
        versions.rewrite(pair)?;
        pair.pass(400)?;
        pair.cut_lines(|_| false);
    }
    let is_reached = versions.write_until(pair, step, copied_slots + SLOT_COUNT as u64)?;
    pair.lose_source();
    for node in (0..pair.worlds[standby].scenario.nodes).filter(|_| restarts) {
        pair.worlds[standby].kill(node);
        pair.worlds[standby].start(node);
    }
    let checked = promote(pair).and_then(|emptied| versions.check(pair, emptied, oldest).map(|()| !emptied.is_empty()));
    let is_named = checked.map_err(|error| format!("{copy:?} copy, step {step}, restart {restarts}: {error}"))?;
    Ok(is_reached.then_some(is_named))
}

/// Makes the standby the source. Returns the slots that it has emptied.
fn promote(pair: &mut Pair<'_>) -> Result<SlotSet, String> {
    let standby = 1 - pair.source;
    let refused = loop {
        let outcome = pair.begin_order(standby, 0, Order::Force);
        pair.pass(100)?;
        let outcome = outcome.lock().take();
        match outcome {
            Some(Ok(_)) => break SlotSet::default(),
            Some(Err(refusal)) if refusal.starts_with("slots ") => {
                pair.order(standby, Order::AcceptMissing)?;
                break slots_in(refusal.split(' ').nth(1).unwrap_or_default());
            }
            Some(Err(_)) | None => (),
        }
    };
    pair.source = standby;
    loop {
        if let Some(status) = pair.order(standby, Order::Status)?.filter(|status| status.is_settled) {
            let emptied = slots_in(&status.emptied_slots);
            return if emptied == refused {
                Ok(emptied)
            } else {
                Err(format!("{refused} were named, {emptied} emptied"))
            };
        }
        pair.pass(20)?;
    }
}

fn slots_in(ranges: &str) -> SlotSet {
    Slots::parse(ranges).into_iter().flat_map(|slots| slots.0).collect()
}

/// How far the standby is: the entries that its links have logged, and the pieces that they have received.
fn progress(pair: &Pair<'_>) -> (u64, u64) {
    let world = &pair.worlds[1 - pair.source];
    let groups: Vec<_> = world.seen().into_iter().flat_map(|seen| seen.groups).collect();
    let logged: u64 = groups.iter().map(|group| group.read_following(|following| following.version)).sum();
    let received: u64 = world.machines.iter().map(|machine| machine.gateway.long_answer_count.load(Relaxed)).sum();
    (logged + received, groups.iter().map(|group| group.pair().copied_slots).sum())
}

impl Versions {
    fn new() -> Self {
        let key = |number: usize| {
            let slot = slot_at(number);
            let names = (0..).map(|suffix| format!("version{number}:{suffix}"));
            { names }.find(|name| KeySlot::of_key(name.as_bytes()).slot() == slot).expect("names never end")
        };
        Self { keys: (0..KEY_COUNT).map(key).collect(), write_count: 0 }
    }

    /// Writes all keys whole, with a new version.
    fn rewrite(&mut self, pair: &mut Pair<'_>) -> Result<(), String> {
        self.write_count = self.write_count.next_multiple_of(KEY_COUNT);
        for key in &self.keys {
            let value = format!("{:0>VERSION_DIGITS$}{}", self.write_count / KEY_COUNT, "v".repeat(VALUE_BYTES));
            let answer = pair.worlds[pair.source].send(0, &[b"SET", key.as_bytes(), value.as_bytes()]);
            pair.until("a write", |_| answer.lock().is_some())?;
            take(&mut &answer.lock().take().flatten().unwrap_or_default()[..])?;
            self.write_count += 1;
        }
        Ok(())
    }

    /// Writes until the standby has made `step` steps. False if it has copied `copied_slots` before that.
    fn write_until(&mut self, pair: &mut Pair<'_>, step: u64, copied_slots: u64) -> Result<bool, String> {
        let goal = progress(pair).0 + step;
        loop {
            let key = &self.keys[self.write_count % KEY_COUNT];
            let version = self.write_count / KEY_COUNT;
            let version = format!("{version:0>VERSION_DIGITS$}");
            let answer = pair.worlds[pair.source].send(0, &[b"SETRANGE", key.as_bytes(), b"0", version.as_bytes()]);
            let has_ended = |pair: &Pair<'_>| progress(pair).0 >= goal || progress(pair).1 == copied_slots;
            pair.until("a write", |pair| answer.lock().is_some() || has_ended(pair))?;
            if has_ended(pair) {
                return Ok(progress(pair).0 >= goal);
            }
            take(&mut &answer.lock().take().flatten().unwrap_or_default()[..])?;
            self.write_count += 1;
        }
    }

    /// Reads the promoted cluster. No key may be older than `oldest`.
    fn check(&self, pair: &mut Pair<'_>, emptied: SlotSet, oldest: usize) -> Result<(), String> {
        for first in 0..USED_SLOT_COUNT {
            let slot = slot_at(first);
            let mut versions = Vec::new();
            for key in self.keys.iter().skip(first).step_by(USED_SLOT_COUNT) {
                let value = pair.read(pair.source, "GET", key)?;
                if value.starts_with('-') || (!value.is_empty() && value.len() != VERSION_DIGITS + VALUE_BYTES) {
                    return Err(format!("{key} is {value:.80}, with {} bytes", value.len()));
                }
                versions.push(value.get(..VERSION_DIGITS).and_then(|digits| digits.parse::<usize>().ok()));
            }
            let newest = versions[0];
            let last = versions[KEYS_PER_SLOT - 1];
            let is_instant =
                versions.iter().rev().is_sorted() && last >= Some(oldest) && newest <= last.map(|last| last + 1);
            if if emptied.contains(slot) { versions.iter().any(Option::is_some) } else { !is_instant } {
                return Err(format!("slot {slot:?} has the versions {versions:?}; slots {emptied} were named"));
            }
        }
        Ok(())
    }
}

/// The slot of the key with this number. Each pair of a source's and a standby's group shares one.
fn slot_at(number: usize) -> Slot {
    Slot::new((number % USED_SLOT_COUNT * SLOT_COUNT / USED_SLOT_COUNT + 80) as u16).expect("it is below the count")
}
