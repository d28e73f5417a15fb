//! A full cache takes large values at any node, and gets their memory back when they leave.

use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::flags::PLAIN;
use crate::harness::queries::call;
use crate::harness::requests::connect;
use crate::harness::spilling::figure;
use crate::harness::standby::write_mib;
use crate::harness::{LONG_WAIT, eventually};

#[test]
#[ignore = "long"]
fn neither_the_other_values_of_an_mset_nor_the_log_keep_a_removed_value() {
    let mut cluster =
        start_limited(1, 128, &[PLAIN, &["--storage", "memory", "--maxmemory-policy", "allkeys-lru"]].concat());
    let node = &mut cluster.nodes[0];
    let value = "v".repeat(100_000);
    for round in 0..500 {
        let keys: Vec<_> = (0..5).map(|key| format!("{round}:{key}")).collect();
        let words: Vec<_> = ["MSET"].into_iter().chain(keys.iter().flat_map(|key| [key.as_str(), &value])).collect();
        assert_eq!(call(node, &words), "OK");
    }
    let key_count: u64 = call(node, &["DBSIZE"]).parse().unwrap();
    assert!(key_count > 400, "only {key_count} keys are left");

    assert_eq!(call(node, &["SET", "large", &"v".repeat(10 << 20)]), "OK");
    // Some of these requests fit the free memory that the last request has left, and only their writes need an
    // eviction.
    for mib in [12, 14, 16, 18] {
        call(node, &["DEL", "large"]);
        eventually(LONG_WAIT, || "the log drops the entry".to_owned(), || figure(node, "memory_log") < 4 << 20);
        assert_eq!(call(node, &["SET", "large", &"v".repeat(mib << 20)]), "OK", "{mib} MiB");
    }
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_full_cache_stores_the_large_values_of_several_clients_at_each_node() {
    const LIMIT_MIB: u64 = 256;
    let mut cluster = start_limited(3, LIMIT_MIB, &["--cache", "auto"]);
    let leader = cluster.leader_of("k");
    let value = &"v".repeat(8_000_000);
    // In the last round the leader has such clients too.
    for (round, first_distance) in [1, 1, 1, 0].into_iter().enumerate() {
        write_mib(&cluster.nodes[leader], 0..LIMIT_MIB * 3 / 4);
        let nodes = (first_distance..3).map(|distance| &cluster.nodes[(leader + distance) % 3]);
        std::thread::scope(|scope| {
            for (number, mut client) in nodes.flat_map(|node| [node; 3]).map(connect).enumerate() {
                scope.spawn(move || {
                    for key in (0..8).map(|write| format!("large:{round}:{number}:{write}")) {
                        assert_eq!(client.call(&["SET", &key, value]).expect("answers").text(), "OK", "{key}");
                    }
                });
            }
        });
    }
    cluster.nodes.iter_mut().for_each(check_within_limit);
}
