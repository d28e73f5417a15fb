//! Large values give their memory back when they leave a full cache.

use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::flags::PLAIN;
use crate::harness::queries::call;
use crate::harness::spilling::figure;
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
