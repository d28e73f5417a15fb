//! The soak: the values of a full cluster drift from 100 B to 100 KB and back, while events disturb it.
//!
//! The short form has each event once, and replaces a part of the data at every size. The long form has each event
//! three times, and replaces all of the data. Both trim each data type once.

use std::sync::atomic::Ordering::Relaxed;

use super::events::Event;
use super::load::{Policy, VALUE_BYTES_MAX};
use super::removals::DATA_TYPES;
use super::site::{FILL_BYTES, NODE_COUNT, Site, variable};
use crate::harness::length::ByLength;
use crate::harness::random::Random;
use crate::harness::{every_type, spilling};

const VALUE_BYTES: [usize; 7] = [100, 1000, 10_000, VALUE_BYTES_MAX, 10_000, 1000, 100];
/// Of the limit, at each size.
const WRITTEN_PERCENT: ByLength<u64> = ByLength { short: 30, long: 100 };
const SETS_PER_SIZE_MAX: ByLength<u64> = ByLength { short: 60_000, long: u64::MAX };
const EVENT_ROUNDS: ByLength<usize> = ByLength { short: 1, long: 3 };

#[test]
#[ignore = "long"]
fn a_full_cache_is_never_killed_and_refuses_no_small_write() {
    soak(Policy::Cache, "memory", 1);
}

#[test]
#[ignore = "long"]
fn a_full_store_is_never_killed_and_loses_no_write() {
    soak(Policy::NoEviction, "disk", 3);
}

fn soak(policy: Policy, storage: &str, groups: usize) {
    let mut flags =
        format!("--storage {} --groups {}", variable("STORAGE", storage.to_owned()), variable("GROUPS", groups));
    let mut events = Event::ALL.to_vec();
    if variable("SPREAD", false) {
        flags += " --spread cache:";
        events.push(Event::SplitTransactions);
    }
    let limit_mib: u64 = variable("LIMIT_MIB", 160);
    if variable("SPILL", false) {
        flags = format!("{flags} --spill-max {limit_mib}mb --spill-dir {}", spilling::DIRECTORY);
    }
    let mut site = Site::start(limit_mib, policy, &flags);
    let mut random = Random::new(site.seed);
    every_type::prepare(site.proxy(), &mut random);
    site.write(FILL_BYTES, 100);
    site.payload_share();
    if variable("STANDBY", false) {
        site.attach_standby(&flags);
    }
    site.load.shared.is_mixed.store(true, Relaxed);

    let mut events = events.repeat(EVENT_ROUNDS.get());
    events.extend(DATA_TYPES.iter().map(Event::Removals));
    for (phase, value_bytes) in VALUE_BYTES.into_iter().enumerate() {
        let bytes = site.limit_bytes * WRITTEN_PERCENT.get() / 100;
        let end = site.load.written_bytes() + bytes.min(SETS_PER_SIZE_MAX.get().saturating_mul(value_bytes as u64));
        site.load.run(value_bytes);
        for _ in 0..events.len() / (VALUE_BYTES.len() - phase) {
            let event = events.swap_remove(random.below(events.len()));
            let node = random.below(NODE_COUNT);
            site.begin(&format!("values of {value_bytes} B, {event:?} at node {node}"));
            event.run(&mut site, node, &mut random);
            site.check_not_emptied();
        }
        site.begin(&format!("values of {value_bytes} B"));
        site.wait_for_written(end);
        site.check_not_emptied();
    }
    site.finish();
}
