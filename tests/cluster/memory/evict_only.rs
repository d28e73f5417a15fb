//! `evict-only`: only the cache is evicted, whatever changes around it.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::eviction::{CAPACITY, OOM, on_keys, present, say, start, try_write, write};
use super::full_node_clients::{connect, info};
use crate::harness::cgroup::{Cgroup, check_within_limit};
use crate::harness::launch::restart;
use crate::harness::queries::{self, setting, wait_for_page, wait_ready};
use crate::harness::requests::{check, exchange};
use crate::harness::spilling::let_spill;
use crate::harness::{Cluster, LIMIT, Node, Reply, encode, eventually};

const EXPIRING: &[&str] = &["EX", "9000"];
const IS_ROOMY: &str = "\nkvorum_memory_full 0";
const IS_FULL: &str = "\nkvorum_memory_full 1";

/// Writes values of `bytes` to the keys that begin with `prefix`, until a write is refused or `count` are stored.
/// Returns how many are stored.
fn store(node: &Node, prefix: &str, count: usize, bytes: usize, options: &[&str]) -> usize {
    let client = &mut connect(node);
    let value = "v".repeat(bytes);
    let batch = (200_000 / bytes).clamp(1, 500);
    for first in (0..count).step_by(batch) {
        let set = |number| encode(&[&["SET", &format!("{prefix}{number}"), &value], options].concat());
        let replies = exchange(client, &(first..count.min(first + batch)).map(set).collect::<Vec<_>>());
        if let Some(index) = replies.iter().position(|reply| reply.text() != "OK") {
            assert!(replies[index].text().starts_with("OOM"), "{:?}", replies[index]);
            return first + index;
        }
    }
    count
}

fn give_file(node: &mut Node, text: &str) -> std::path::PathBuf {
    let path = node.directory.with_extension("toml");
    std::fs::write(&path, text).expect("the file is written");
    node.flags.extend(["--config".to_owned(), path.display().to_string()]);
    path
}

#[test]
fn each_policy_evicts_the_cache_and_no_protected_key() {
    let cluster = start(1, "noeviction", &["--evict-only", "c:,keep=c:session"]);
    write(&cluster, "c:session", 0..300, EXPIRING);
    write(&cluster, "task", 0..300, &[]);
    for policy in ["allkeys-weighted", "allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-ttl"] {
        assert_eq!(say(&cluster, &["CONFIG", "SET", "evict-only-policy", policy]), "OK");
        if policy.starts_with("volatile") {
            write(&cluster, "c:lasting", 0..100, &[]);
        }
        write(&cluster, &format!("c:{policy}"), 0..CAPACITY, &["EX", "90000"]);
        assert_eq!([present(&cluster, "c:session", 0..300), present(&cluster, "task", 0..300)], [300; 2], "{policy}");
    }
    assert_eq!(setting(&cluster.nodes[0], "maxmemory-policy"), "noeviction");

    assert_eq!(say(&cluster, &["CONFIG", "SET", "evict-only-policy", "noeviction"]), "OK");
    let evicted = info(&cluster.nodes[0], "evicted_keys");
    assert_eq!(try_write(&cluster, "c:more", 0..300, &[]).last().unwrap().text(), OOM);
    assert_eq!(info(&cluster.nodes[0], "evicted_keys"), evicted);
}

#[test]
fn the_cache_gives_way_to_protected_keys_and_then_writes_are_refused() {
    let cluster = start(1, "noeviction", &["--evict-only", "c:"]);
    write(&cluster, "c:", 0..2 * CAPACITY, &[]);
    wait_for_page(&cluster.nodes[0], "/metrics", IS_ROOMY);
    let count = store(&cluster.nodes[0], "kept", 2 * CAPACITY, 960, EXPIRING);
    assert!((CAPACITY * 9 / 10..CAPACITY * 12 / 10).contains(&count), "{count}");
    assert_eq!([present(&cluster, "kept", 0..count), present(&cluster, "c:", 0..2 * CAPACITY)], [count, 0]);
    assert_eq!(say(&cluster, &["SET", "c:0", "v"]), OOM);
    wait_for_page(&cluster.nodes[0], "/metrics", IS_FULL);
}

#[test]
fn a_keys_present_name_and_database_decide() {
    let cluster = start(1, "noeviction", &["--cluster-enabled", "no", "--evict-only", "c:,db=1"]);
    let client = &mut connect(&cluster.nodes[0]);
    check(
        client,
        &[
            ("MSET c:renamed v c:copied v to-rename v to-move v", "OK"),
            (
                "RENAME c:renamed renamed ; COPY c:copied copied ; RENAME to-rename c:new ; MOVE to-move 1",
                "OK ; 1 ; OK ; 1",
            ),
            (
                "SELECT 2 ; SET swapped-in v ; SELECT 1 ; SET moved v ; MOVE moved 0 ; SET swapped-out v",
                "OK ; OK ; OK ; OK ; 1 ; OK",
            ),
            ("SWAPDB 1 2 ; SELECT 2 ; MOVE to-move 1 ; SELECT 0", "OK ; OK ; 1 ; OK"),
        ],
    );
    // Weighted eviction keeps small keys for long, so these push out every other cache key instead.
    store(&cluster.nodes[0], "kept", 2 * CAPACITY, 960, &[]);
    check(
        client,
        &[
            ("EXISTS renamed copied moved ; EXISTS c:copied c:new", "3 ; 0"),
            ("SELECT 1 ; DBSIZE ; SELECT 2 ; EXISTS swapped-out", "OK ; 0 ; OK ; 1"),
        ],
    );
}

#[test]
fn a_set_without_an_expiry_is_protected_wherever_info_says_noeviction() {
    let mut cluster = start(1, "noeviction", &["--cluster-enabled", "no", "--evict-only", "c:,db=1"]);
    let counts = |node: &Node| ["evictable_keys", "protected_keys"].map(|name| info(node, name));
    let await_counts = |node: &Node, expected: [usize; 2], step: &str| {
        eventually(LIMIT, || format!("{expected:?} after {step}: {:?}", counts(node)), || counts(node) == expected);
    };
    let client = &mut connect(&cluster.nodes[0]);
    for (step, replies, expected) in [
        ("SADD c:tag a ; ZADD c:ranks 1 a", "1 ; 1", [0, 2]),
        ("SET c:text v ; HSET c:hash f v ; RPUSH c:list a", "OK ; 1 ; 1", [3, 2]),
        ("SADD c:brief a ; EXPIRE c:brief 9000 ; EXPIRE c:ranks 9000", "1 ; 1 ; 1", [5, 1]),
        ("PERSIST c:ranks", "1", [4, 2]),
        ("SET c:stored v ; SUNIONSTORE c:stored c:tag", "OK ; 1", [4, 3]),
        ("SADD c:replaced a ; SET c:replaced v", "1 ; OK", [5, 3]),
        ("SELECT 1 ; SADD c:listed a ; SADD c:moved a", "OK ; 1 ; 1", [7, 3]),
        ("MOVE c:moved 0 ; SELECT 0", "1 ; OK", [6, 4]),
    ] {
        check(client, &[(step, replies)]);
        await_counts(&cluster.nodes[0], expected, step);
    }
    restart(&mut cluster.nodes[0]);
    let node = &cluster.nodes[0];
    await_counts(node, [6, 4], "a restart");

    // These push out every cache key.
    let count = store(node, "kept", 2 * CAPACITY, 960, &[]);
    check(
        &mut connect(node),
        &[
            ("EXISTS c:tag c:ranks c:stored c:moved ; EXISTS c:text c:hash c:list c:brief c:replaced", "4 ; 0"),
            ("SELECT 1 ; DBSIZE", "OK ; 0"),
        ],
    );
    assert!(count < 2 * CAPACITY && queries::say(node, "INFO memory").contains("maxmemory_policy:noeviction"));
    assert_eq!(info(node, "evictable_keys"), 0);
}

#[test]
fn a_new_list_makes_a_store_of_the_other_keys_and_refuses_no_write_while_it_is_counted() {
    let cluster = start(1, "allkeys-lru", &[]);
    let node = &cluster.nodes[0];
    write(&cluster, "a:", 0..2 * CAPACITY, &[]);
    write(&cluster, "b:", 0..CAPACITY / 2, &[]);
    let refusal = say(&cluster, &["CONFIG", "SET", "evict-only", "a:", "maxmemory-policy", "allkeys-lru"]);
    assert!(refusal.contains("must be noeviction") && setting(node, "evict-only") == "none", "{refusal}");
    for (cache, protected) in [("a:", "b:"), ("b:", "a:")] {
        assert_eq!(say(&cluster, &["CONFIG", "SET", "evict-only", cache]), "OK");
        let count = present(&cluster, protected, 0..4 * CAPACITY);
        write(&cluster, cache, 2 * CAPACITY..4 * CAPACITY, &[]);
        assert!(count > CAPACITY / 4 && present(&cluster, protected, 0..4 * CAPACITY) == count, "{count}");
    }
    assert!(say(&cluster, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).contains("must be noeviction"));
    assert_eq!(say(&cluster, &["CONFIG", "SET", "evict-only", "none"]), "OK");
    assert_eq!(setting(node, "maxmemory-policy"), "noeviction");
    assert_eq!(try_write(&cluster, "b:more", 0..300, &[]).last().unwrap().text(), OOM);
}

#[test]
fn a_few_large_expiring_values_beside_many_lasting_keys_raise_no_alarm() {
    let cluster = Cluster::start(1, &["--maxmemory", "10mb", "--maxmemory-policy", "volatile-weighted"]);
    let node = &cluster.nodes[0];
    assert_eq!(store(node, "lasting", 10_000, 20, &[]), 10_000);
    assert_eq!(store(node, "page", 300, 90_000, EXPIRING), 300);
    assert!(info(node, "evicted_keys") > 0);
    let metrics = node.ask_http("/metrics");
    assert!(metrics.contains(IS_ROOMY) && metrics.contains("\nkvorum_memory_nearly_full 0"), "{metrics}");
}

#[test]
#[ignore = "long"]
fn a_group_without_cache_keys_writes_while_the_others_evict_also_after_a_restart() {
    let flags = ["--cluster-enabled", "no", "--spread", "c:", "--groups", "3", "--evict-only", "c:"];
    let mut cluster = start(3, "noeviction", &flags);
    write(&cluster, "c:", 0..2 * CAPACITY, &[]);
    write(&cluster, "first", 0..CAPACITY / 3, EXPIRING);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    write(&cluster, "second", 0..CAPACITY / 3, EXPIRING);
    write(&cluster, "c:", 0..2 * CAPACITY, &[]);
    for prefix in ["first", "second"] {
        assert_eq!(present(&cluster, prefix, 0..CAPACITY / 3), CAPACITY / 3);
    }
}

#[test]
#[ignore = "long"]
fn no_key_is_evicted_once_the_config_set_that_protects_it_has_returned() {
    let cluster = start(3, "noeviction", &["--cluster-enabled", "no", "--groups", "3", "--evict-only", "a:,b:"]);
    let is_done = AtomicBool::new(false);
    let counts = std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in (0..).take_while(|_| !is_done.load(Relaxed)) {
                store(&cluster.nodes[0], &format!("a:{round}:"), 500, 960, &[]);
            }
        });
        let round = |round: usize| {
            let node = &cluster.nodes[round % 3];
            let prefix = format!("b:{round}:");
            queries::say(node, "CONFIG SET evict-only a:,b: evict-only-policy allkeys-random");
            try_write(&cluster, &prefix, 0..CAPACITY / 2, &[]);
            let reply = queries::say(node, "CONFIG SET evict-only a:");
            let before = present(&cluster, &prefix, 0..CAPACITY / 2);
            try_write(&cluster, "a:", 0..200, &[]);
            let deleted = on_keys(&cluster, "DEL", &prefix, 0..CAPACITY / 2, &[]);
            (reply, before, deleted.iter().filter(|reply| **reply == Reply::Integer(1)).count())
        };
        let counts: Vec<_> = (0..9).map(round).collect();
        is_done.store(true, Relaxed);
        counts
    });
    assert!(counts.iter().all(|(reply, before, after)| reply == "OK" && *before > 0 && before == after), "{counts:?}");
}

#[test]
fn a_restart_with_unchanged_flags_keeps_what_config_set_and_rewrite_have_done() {
    let evicting = ("evict-only none maxmemory-policy allkeys-lru", ["none", "allkeys-lru"]);
    for (flags, steps) in [
        (
            ["--maxmemory-policy", "allkeys-lru"],
            [("evict-only c:", ["c:", "noeviction"]), ("evict-only none", ["none", "noeviction"])],
        ),
        (["--evict-only", "c:"], [evicting, ("evict-only d:", ["d:", "noeviction"])]),
    ] {
        let mut cluster = Cluster::prepare(1, &flags);
        let node = &mut cluster.nodes[0];
        give_file(node, "");
        node.start();
        wait_ready(node);
        for (change, expected) in steps {
            check(&mut connect(node), &[(&format!("CONFIG SET {change} ; CONFIG REWRITE"), "OK ; OK")]);
            for _ in 0..2 {
                restart(node);
                assert_eq!(["evict-only", "maxmemory-policy"].map(|name| setting(node, name)), expected, "{flags:?}");
            }
        }
    }
}

/// Passes `cache_mib` through the cache beside protected keys, and then stores protected keys until the node is full.
fn check_full_node(spill_max: Option<&str>, cache_mib: usize) {
    let mut cluster = Cluster::prepare(1, &["--cluster-enabled", "no", "--appendfsync", "no", "--evict-only", "c:"]);
    cluster.nodes[0].cgroup = Some(Cgroup::new(128));
    if let Some(bytes) = spill_max {
        let_spill(&mut cluster.nodes[0], bytes);
    }
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    wait_ready(node);
    assert_eq!(store(node, "session", 1000, 10_000, EXPIRING), 1000);
    assert_eq!(store(node, "c:", cache_mib * 100, 10_000, &[]), cache_mib * 100);
    assert!(info(node, "evicted_keys") > 0);
    wait_for_page(node, "/metrics", IS_ROOMY);
    let count = store(node, "task", cache_mib * 100, 10_000, &[]);
    assert_eq!([present(&cluster, "session", 0..1000), present(&cluster, "task", 0..count)], [1000, count]);
    assert_eq!(present(&cluster, "c:", 0..cache_mib * 100), 0, "a write was refused before the cache had gone");
    // The capacity rises a little while the node tidies up after the evictions.
    let mut rounds = 0..;
    let is_full = || {
        store(node, &format!("more{}:", rounds.next().expect("the range has no end")), 1000, 10_000, &[]);
        node.ask_http("/metrics").contains(IS_FULL)
    };
    eventually(LIMIT, || queries::say(node, "INFO memory"), is_full);
    check_within_limit(&mut cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn protected_keys_fill_a_limited_node_without_killing_it() {
    check_full_node(None, 200);
}

#[test]
#[ignore = "long"]
fn a_full_spill_disk_evicts_only_cache_keys() {
    check_full_node(Some("128mb"), 300);
}

#[test]
#[ignore = "long"]
fn an_index_of_protected_keys_is_protected_and_stays_whole_while_the_cache_turns_over() {
    let cluster = Cluster::start(1, &["--cluster-enabled", "no", "--maxmemory", "8mb", "--evict-only", "c:"]);
    let node = &cluster.nodes[0];
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[("FT.CREATE docs PREFIX 1 doc: SCHEMA t TEXT", "OK")]);
    let words = |number: usize| (0..20).map(|word| format!("w{number}x{word} ")).collect::<String>();
    let documents: Vec<_> =
        (0..1500).map(|number| encode(&["HSET", &format!("doc:{number}"), "t", &words(number)])).collect();
    exchange(client, &documents);
    check(client, &[("FT.SEARCH docs * LIMIT 0 0", "1500")]);
    let indexed_bytes = info(node, "used_memory");
    assert_eq!(store(node, "c:", 20_000, 1000, &[]), 20_000);
    check(client, &[("FT.SEARCH docs * LIMIT 0 0", "1500")]);
    assert!(info(node, "protected_bytes") >= indexed_bytes * 9 / 10, "{}", queries::say(node, "INFO memory"));
    assert!(info(node, "used_memory") <= (8 << 20) * 102 / 100, "{}", queries::say(node, "INFO memory"));
}
