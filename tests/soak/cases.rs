//! Plain SETs on a full cache: a sudden change of size, no `maxmemory`, a backup, a digest and an upgrade.

use super::events::back_up;
use super::load::Policy;
use super::site::{FILL_BYTES, NODE_COUNT, Site};
use crate::harness::builds::{Build, start_as, wait_for_latest_level};
use crate::harness::length::ByLength;
use crate::harness::queries::{call, wait_for_reply};

const LIMIT_MIB: ByLength<u64> = ByLength { short: 128, long: 400 };

#[test]
#[ignore = "long"]
fn a_cache_survives_small_values_after_large_ones_and_restarts() {
    let mut site = Site::start(LIMIT_MIB.get(), Policy::Cache, "--maxmemory 60%");
    site.write(100_000, 100);
    site.write(1000, 70);
    site.finish();
}

#[test]
#[ignore = "long"]
fn a_cache_with_maxmemory_near_its_limit_survives_large_values_after_small_ones() {
    let mut site = Site::start(LIMIT_MIB.get(), Policy::Cache, "--maxmemory 85%");
    site.write(2000, 90);
    site.write(100_000, 100);
    site.finish();
}

#[test]
#[ignore = "long"]
fn a_cache_without_maxmemory_fills_its_limit_and_evicts_nothing_for_a_backup() {
    let mut site = Site::start(256, Policy::Cache, "--storage memory");
    site.write(FILL_BYTES, 150);
    assert!(site.payload_share() > 0.6, "it holds more than with a maxmemory of 60%");
    site.begin("backup");
    // Each new key replaces one of the same size. Evictions come in batches, and the capacity moves in steps.
    let count_min = site.key_count() * 9 / 10;
    back_up(&mut site, |site| assert!(site.key_count() >= count_min, "fewer than {count_min} keys are left"));
    site.check_bounds();
}

#[test]
#[ignore = "long"]
fn a_full_cache_whose_keys_share_one_slot_survives_digests_under_load() {
    let mut site = Site::start(256, Policy::Cache, "--storage memory --groups 3 --spread cache:");
    site.write(300, 70);
    site.begin("digests under load");
    let count_min = site.key_count() * 9 / 10;
    for node in (0..NODE_COUNT).cycle().take(2 * NODE_COUNT) {
        assert_eq!(call(&site.cluster.nodes[node], &["DEBUG", "DIGEST"]).len(), 40);
        assert!(site.key_count() >= count_min, "fewer than {count_min} keys are left");
    }
    site.check_bounds();
}

#[test]
#[ignore = "long"]
fn a_full_cache_of_release_0_8_is_upgraded_under_load_and_grows_once_its_maxmemory_is_lifted() {
    let (limit_mib, flags) = ByLength { short: (192, "--maxmemory 40%"), long: (512, "--maxmemory 60%") }.get();
    let mut site = Site::prepare(limit_mib, Policy::Cache, flags);
    site.processes().for_each(|node| start_as(node, Build::Release08));
    site.wait_ready();
    site.write(10_000, 60);
    for number in 0..=NODE_COUNT {
        site.begin(&format!("upgrade of process {number}"));
        site.with_fault(|site| {
            let node = site.processes().nth(number).unwrap();
            node.stop();
            start_as(node, Build::Current);
        });
        site.check_not_emptied();
    }
    wait_for_latest_level(&site.cluster);
    let count = site.key_count();
    wait_for_reply(&site.cluster.nodes[0], "CONFIG SET maxmemory 0", "OK");
    site.write(10_000, 60);
    assert!(site.key_count() > count, "the cache has grown");
    site.finish();
}
