//! Caches that hold several times their memory, under hot and cold reads. Nothing is evicted, and every value is right.

use std::sync::atomic::Ordering::Relaxed;

use super::events::Event;
use super::load::Policy;
use super::site::{FILL_BYTES, NODE_COUNT, Site};
use crate::harness::Node;
use crate::harness::length::ByLength;
use crate::harness::random::Random;
use crate::harness::spilling::{figure, let_spill};

/// The limit in MiB, and the data in percent of it.
const SIZE: ByLength<(u64, u64)> = ByLength { short: (160, 150), long: (256, 500) };

#[test]
#[ignore = "long"]
fn a_cache_in_memory_holds_more_than_its_limit_through_faults() {
    disturb("memory", &[Event::Kill, Event::SlotMoves, Event::Backup]).finish();
}

#[test]
#[ignore = "long"]
fn a_cache_on_disk_holds_more_than_its_limit_through_faults_and_a_restart_of_all() {
    let mut site = disturb("disk", &[Event::Refill]);
    site.check_bounds();
    site.begin("restart of all");
    site.with_fault(|site| {
        site.cluster.nodes.iter_mut().for_each(Node::kill);
        site.cluster.nodes.iter_mut().for_each(Node::start);
    });
    site.finish();
}

/// Every node leads a group. The long form has all events.
fn disturb(storage: &str, events: &[Event]) -> Site {
    let (limit_mib, percent) = SIZE.get();
    let flags = format!("--storage {storage} --groups 3 --log-bytes-max 64mb");
    let mut site = Site::prepare(limit_mib, Policy::RoomyCache, &flags);
    site.cluster.nodes.iter_mut().for_each(|node| let_spill(node, "4gb"));
    site.processes().for_each(Node::start);
    site.wait_ready();
    site.write(FILL_BYTES, percent);
    site.load.shared.is_revisiting.store(true, Relaxed);
    let mut random = Random::new(site.seed);
    for event in (ByLength { short: events, long: &Event::ALL[..] }).get() {
        let node = random.below(NODE_COUNT);
        site.begin(&format!("{event:?} at node {node}"));
        event.run(&mut site, node, &mut random);
        for node in &site.cluster.nodes {
            assert_eq!([figure(node, "evicted_keys"), figure(node, "spill_stalls")], [0, 0]);
        }
    }
    site
}
