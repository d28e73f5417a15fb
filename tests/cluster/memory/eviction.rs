//! The memory limit as clients see it: each policy, OOM, large values, changed settings, hash tags and failovers.

use std::ops::Range;

use crate::harness::host::Stopwatch;
use crate::harness::{Cluster, Connection, Node, Reply, WAIT, encode, eventually};

const LIMIT: u64 = 2 << 20;
const VALUE_BYTES: usize = 960;
/// About as many keys of `VALUE_BYTES` fit the limit.
pub(super) const CAPACITY: usize = 1920;
const HOT: Range<usize> = 0..100;
pub(super) const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const PIPELINE: usize = 100;

pub(super) fn start(nodes: usize, policy: &str, flags: &[&str]) -> Cluster {
    let limit = LIMIT.to_string();
    Cluster::start(
        nodes,
        &[&["--maxmemory", &limit, "--maxmemory-policy", policy, "--appendfsync", "no"], flags].concat(),
    )
}

/// Runs the commands in pipelines, each command at whichever running node leads its key.
fn run(cluster: &Cluster, commands: impl Iterator<Item = Vec<String>>) -> Vec<Reply> {
    let mut connections: Vec<_> = cluster.ports().into_iter().filter_map(|port| Connection::open(port).ok()).collect();
    let commands: Vec<_> = commands.collect();
    let mut replies = vec![None; commands.len()];
    for (commands, replies) in commands.chunks(PIPELINE).zip(replies.chunks_mut(PIPELINE)) {
        let waited = Stopwatch::start();
        for turn in 0.. {
            let open: Vec<usize> = (0..commands.len()).filter(|index| replies[*index].is_none()).collect();
            if open.is_empty() {
                break;
            }
            assert!(!waited.is_over(WAIT), "no node takes {:?}", commands[open[0]][1]);
            let node = turn % connections.len();
            let connection = &mut connections[node];
            connection
                .send_raw(&open.iter().flat_map(|index| encode(&commands[*index])).collect::<Vec<_>>())
                .expect("the node answers");
            for index in open {
                let is_moved = |reply: &Reply| matches!(reply, Reply::Error(text) if text.starts_with("MOVED "));
                replies[index] = Some(connection.receive().expect("the node answers")).filter(|reply| !is_moved(reply));
            }
        }
    }
    replies.into_iter().flatten().collect()
}

/// Runs `command` on the keys `{prefix}{number}`, with `rest` behind the key.
pub(super) fn on_keys(
    cluster: &Cluster,
    command: &str,
    prefix: &str,
    numbers: Range<usize>,
    rest: &[&str],
) -> Vec<Reply> {
    let words =
        |number| [&[command, &format!("{prefix}{number}")], rest].concat().into_iter().map(str::to_owned).collect();
    run(cluster, numbers.map(words))
}

pub(super) fn try_write(cluster: &Cluster, prefix: &str, numbers: Range<usize>, options: &[&str]) -> Vec<Reply> {
    on_keys(cluster, "SET", prefix, numbers, &[&["v".repeat(VALUE_BYTES).as_str()], options].concat())
}

pub(super) fn write(cluster: &Cluster, prefix: &str, numbers: Range<usize>, options: &[&str]) {
    let refused = try_write(cluster, prefix, numbers, options).into_iter().find(|reply| reply.text() != "OK");
    assert_eq!(refused, None);
}

/// How many of the keys are there. EXISTS does not mark a key as used.
pub(super) fn present(cluster: &Cluster, prefix: &str, numbers: Range<usize>) -> usize {
    on_keys(cluster, "EXISTS", prefix, numbers, &[]).iter().filter(|reply| **reply == Reply::Integer(1)).count()
}

pub(super) fn say(cluster: &Cluster, words: &[&str]) -> String {
    cluster.client().call(words).expect("the node answers").text()
}

fn configure(cluster: &Cluster, name: &str, value: &str) {
    for node in &cluster.nodes {
        assert_eq!(node.ask(&["CONFIG", "SET", name, value]).text(), "OK");
    }
}

fn used_bytes(node: &Node) -> u64 {
    let info = node.ask(&["INFO", "memory"]).text();
    info.lines()
        .find_map(|line| line.strip_prefix("used_memory_dataset:"))
        .expect("a field")
        .parse()
        .expect("the node answers")
}

/// Every node comes to use most of the limit and no more, and all hold the same keys.
fn assert_full(nodes: &[Node], limit: u64) {
    let used = || nodes.iter().map(used_bytes).collect::<Vec<_>>();
    let is_full = || used().iter().all(|used| (limit * 8 / 10..=limit).contains(used));
    eventually(WAIT, || format!("{:?} bytes of {limit}", used()), is_full);
    let digests = || nodes.iter().map(|node| node.ask(&["DEBUG", "DIGEST"]).text()).collect::<Vec<_>>();
    eventually(WAIT, || format!("equal digests: {:?}", digests()), || digests().windows(2).all(|two| two[0] == two[1]));
}

/// LRU tells keys apart only if they were used in different seconds.
fn await_next_second(cluster: &Cluster) {
    assert_eq!(say(cluster, &["SET", "second", "", "PX", "1100"]), "OK");
    eventually(WAIT, || "a second passes".to_owned(), || say(cluster, &["EXISTS", "second"]) == "0");
}

/// Writes the hot keys, then fills most of the cache with cold ones while the hot ones are read.
fn warm_up(cluster: &Cluster, options: &[&str]) {
    write(cluster, "hot", HOT, options);
    for step in 0..5 {
        write(cluster, "cold", step * CAPACITY / 6..(step + 1) * CAPACITY / 6, options);
        if step == 4 {
            await_next_second(cluster);
        }
        on_keys(cluster, "STRLEN", "hot", HOT, &[]);
    }
}

/// Replaces about a third of the cache. The hot keys are the oldest, so only their reads can keep them.
fn assert_hot_keys_stay(cluster: &Cluster, options: &[&str], context: &str) {
    write(cluster, "new", 0..CAPACITY / 2, options);
    let hot = present(cluster, "hot", HOT);
    let cold = present(cluster, "cold", 0..HOT.end);
    assert!(hot >= 95 && cold <= 85, "{context}: {hot} hot and {cold} cold keys of 100 are left");
}

#[test]
fn a_full_cache_takes_every_write_and_its_replicas_evict_alike() {
    let cluster = start(3, "allkeys-lru", &["--groups", "1"]);
    write(&cluster, "key", 0..CAPACITY * 3 / 2, &[]);
    assert_full(&cluster.nodes, LIMIT);
}

#[test]
#[ignore = "long"]
fn policies_that_rank_by_use_keep_the_keys_that_are_read() {
    let cluster = start(1, "noeviction", &[]);
    for ranking in ["lru", "lfu", "weighted"] {
        for (scope, options) in [("allkeys", &[][..]), ("volatile", &["EX", "1000"])] {
            let policy = format!("{scope}-{ranking}");
            configure(&cluster, "maxmemory-policy", &policy);
            assert_eq!(say(&cluster, &["FLUSHALL"]), "OK");
            warm_up(&cluster, options);
            assert_hot_keys_stay(&cluster, options, &policy);
            assert_full(&cluster.nodes, LIMIT);
        }
    }
}

#[test]
#[ignore = "long"]
fn volatile_policies_evict_only_keys_with_an_expiry_and_then_answer_oom() {
    let cluster = start(1, "noeviction", &["--groups", "3"]);
    for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl", "volatile-weighted"] {
        configure(&cluster, "maxmemory-policy", policy);
        assert_eq!(say(&cluster, &["FLUSHALL"]), "OK");
        write(&cluster, "kept", 0..CAPACITY / 2, &[]);
        write(&cluster, "{brief}", 0..CAPACITY, &["EX", "1000"]);
        let replies = try_write(&cluster, "kept", CAPACITY / 2..CAPACITY * 3 / 2, &[]);
        let taken = replies.iter().filter(|reply| reply.text() == "OK").count();
        assert!(replies.iter().all(|reply| ["OK", OOM].contains(&reply.text().as_str())), "{policy}");
        assert!((CAPACITY * 4 / 10..CAPACITY * 3 / 4).contains(&taken), "{policy} took {taken} more keys");
        assert_eq!(present(&cluster, "kept", 0..CAPACITY * 3 / 2), CAPACITY / 2 + taken, "{policy}");
        assert_eq!(present(&cluster, "{brief}", 0..CAPACITY), 0, "{policy}");
    }
}

#[test]
fn volatile_ttl_evicts_the_keys_that_expire_first() {
    let cluster = start(1, "volatile-ttl", &[]);
    write(&cluster, "hot", HOT, &["EX", "9000"]);
    write(&cluster, "cold", 0..CAPACITY * 5 / 6, &["EX", "1000"]);
    assert_hot_keys_stay(&cluster, &["EX", "5000"], "volatile-ttl");
}

#[test]
#[ignore = "long"]
fn noeviction_answers_oom_while_reads_and_deletes_go_on() {
    let cluster = start(3, "noeviction", &[]);
    let replies = try_write(&cluster, "key", 0..2 * CAPACITY, &[]);
    let taken = replies.iter().filter(|reply| reply.text() == "OK").count();
    assert!((CAPACITY * 9 / 10..CAPACITY * 12 / 10).contains(&taken), "{taken}");
    for refused in [&["SET", "key0", "v"][..], &["INCR", "counter"], &["SETBIT", "bits", "1", "1"]] {
        assert_eq!(say(&cluster, refused), OOM);
    }
    assert_eq!(present(&cluster, "key", 0..2 * CAPACITY), taken, "a refused write leaves nothing");
    assert_eq!(say(&cluster, &["EXPIRE", "key0", "1000"]), "1");
    assert!(on_keys(&cluster, "DEL", "key", 0..CAPACITY / 4, &[]).iter().all(|reply| *reply == Reply::Integer(1)));
    write(&cluster, "again", 0..10, &[]);
    configure(&cluster, "maxmemory", "1mb");
    assert_eq!(say(&cluster, &["SET", "again0", "v"]), OOM);
    configure(&cluster, "maxmemory-policy", "allkeys-random");
    write(&cluster, "again", 0..10, &[]);
    assert_full(&cluster.nodes, 1 << 20);
}

#[test]
#[ignore = "long"]
fn a_value_larger_than_the_limit_is_refused_and_one_that_fits_takes_memory_from_all_groups() {
    let cluster = start(3, "allkeys-lru", &[]);
    write(&cluster, "key", 0..CAPACITY * 3 / 4, &[]);
    let too_large = "v".repeat(LIMIT as usize + 1);
    let offset = LIMIT.to_string();
    for refused in [
        &["SET", "large", &too_large][..],
        &["SETRANGE", "large", &offset, "v"],
        &["SETBIT", "large", "40000000", "1"],
        &["BITFIELD", "large", "SET", "u8", "#6000000", "1"],
    ] {
        assert_eq!(say(&cluster, refused), OOM);
    }
    assert_eq!(present(&cluster, "key", 0..CAPACITY), CAPACITY * 3 / 4);
    let bytes = LIMIT as usize * 3 / 4;
    assert_eq!(say(&cluster, &["SET", "large", &too_large[..bytes]]), "OK");
    assert_full(&cluster.nodes, LIMIT);
    assert_eq!(say(&cluster, &["STRLEN", "large"]), bytes.to_string());
}

#[test]
fn overwriting_a_large_value_evicts_nothing() {
    let cluster = start(1, "allkeys-weighted", &[]);
    let large = "v".repeat(LIMIT as usize * 4 / 10);
    assert_eq!(say(&cluster, &["SET", "large", &large]), "OK");
    write(&cluster, "key", 0..CAPACITY * 4 / 10, &[]);
    assert_eq!(say(&cluster, &["SET", "large", &large, "NX"]), "(nil)");
    assert_eq!(say(&cluster, &["SET", "large", &large]), "OK");
    assert_eq!(present(&cluster, "key", 0..CAPACITY), CAPACITY * 4 / 10);
}

#[test]
fn a_delete_frees_memory_for_a_write_behind_it_in_the_same_pipeline() {
    let cluster = start(1, "noeviction", &[]);
    assert_eq!(say(&cluster, &["SET", "large", &"v".repeat(LIMIT as usize / 2)]), "OK");
    assert_eq!(try_write(&cluster, "key", 0..CAPACITY, &[]).last().unwrap().text(), OOM);
    let pipeline = [&["DEL", "large"][..], &["SET", "small", "v"]]
        .map(|words| words.iter().map(|word| word.to_string()).collect());
    assert_eq!(run(&cluster, pipeline.into_iter()), [Reply::Integer(1), Reply::Simple("OK".to_owned())]);
}

#[test]
fn growth_that_a_request_does_not_show_is_made_up_for() {
    let cluster = start(1, "allkeys-random", &[]);
    for number in 0..40 {
        assert_eq!(say(&cluster, &["SETRANGE", &format!("padded{number}"), "100000", "v"]), "100001");
        assert!(used_bytes(&cluster.nodes[0]) < LIMIT + 300_000);
    }
    assert_full(&cluster.nodes, LIMIT);
}

#[test]
#[ignore = "long"]
fn a_lowered_limit_is_reached_with_and_without_writes_and_refuses_none() {
    let cluster = start(3, "allkeys-weighted", &[]);
    configure(&cluster, "maxmemory", "8mb");
    write(&cluster, "key", 0..4 * CAPACITY, &[]);
    configure(&cluster, "maxmemory", "4mb");
    assert_full(&cluster.nodes, 4 << 20);
    configure(&cluster, "maxmemory", "1mb");
    write(&cluster, "more", 0..CAPACITY, &[]);
    assert_full(&cluster.nodes, 1 << 20);
}

#[test]
#[ignore = "long"]
fn a_hash_tag_may_use_the_whole_limit_and_gives_it_up_to_another_group() {
    let cluster = start(3, "allkeys-weighted", &[]);
    let leader = cluster.leader_of("{a}");
    let other = (0..100).map(|number| format!("{{{number}}}")).find(|tag| cluster.leader_of(tag) != leader).unwrap();
    write(&cluster, "{a}", 0..2 * CAPACITY, &[]);
    assert_full(&cluster.nodes, LIMIT);
    write(&cluster, &other, 0..CAPACITY / 10, &[]);
    assert_eq!(present(&cluster, &other, 0..CAPACITY / 10), CAPACITY / 10, "the small group loses no key");
    write(&cluster, &other, 0..4 * CAPACITY, &[]);
    assert_full(&cluster.nodes, LIMIT);
    let idle = present(&cluster, "{a}", 0..2 * CAPACITY);
    let written = present(&cluster, &other, 0..4 * CAPACITY);
    assert!(written > 3 * idle, "the idle group has {idle} keys, and the written one {written}");
}

#[test]
#[ignore = "long"]
fn a_group_frees_memory_on_a_node_that_holds_other_groups_than_its_leader() {
    let cluster = start(4, "allkeys-lfu", &["--replicas", "2"]);
    write(&cluster, "key", 0..4 * CAPACITY, &[]);
    let used = || cluster.nodes.iter().map(used_bytes).collect::<Vec<_>>();
    eventually(WAIT, || format!("{:?}", used()), || used().iter().all(|used| (LIMIT * 7 / 10..=LIMIT).contains(used)));
}

#[test]
#[ignore = "ci"]
fn ci_a_write_gets_oom_if_only_a_group_without_a_quorum_could_evict_for_it() {
    let mut cluster = start(3, "volatile-lru", &["--replicas", "2", "--groups", "3"]);
    write(&cluster, "{expiring}", 0..CAPACITY * 7 / 10, &["EX", "1000"]);
    let by_use = |cluster: &Cluster| {
        let mut nodes = [0, 1, 2];
        nodes.sort_by_key(|node| used_bytes(&cluster.nodes[*node]));
        nodes
    };
    let [empty, ..] = by_use(&cluster);
    let tag = (0..100).map(|number| format!("{{{number}}}")).find(|tag| cluster.leader_of(tag) == empty).unwrap();
    write(&cluster, &tag, 0..CAPACITY / 10, &[]);
    // The fullest node holds both groups, and the next holds only the keys that can be evicted.
    let [_, other, _] = by_use(&cluster);
    cluster.nodes.remove(other).kill();

    let mut replies = (0..CAPACITY).map(|key| try_write(&cluster, &tag, key..key + 1, &[]).remove(0).text());
    assert_eq!(replies.find(|reply| reply != "OK").as_deref(), Some(OOM));
    on_keys(&cluster, "DEL", &tag, 0..CAPACITY / 10, &[]);
    eventually(WAIT, || "a write fits again".to_owned(), || try_write(&cluster, &tag, 0..1, &[])[0].text() == "OK");
}

#[test]
#[ignore = "long"]
fn a_new_leader_keeps_the_keys_that_were_read_at_the_old_one() {
    for policy in ["allkeys-weighted", "allkeys-lru", "allkeys-lfu"] {
        let mut cluster = start(3, policy, &["--groups", "1"]);
        warm_up(&cluster, &[]);
        // Nothing shows that the hints have arrived, and they are sent many times a second.
        await_next_second(&cluster);
        let leader = cluster.leader_of("hot0");
        cluster.nodes.remove(leader).kill();
        cluster.leader_of("hot0");
        assert_hot_keys_stay(&cluster, &[], policy);
        assert_full(&cluster.nodes, LIMIT);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_restarted_node_does_not_evict_its_hottest_keys_first() {
    let mut cluster = start(1, "allkeys-lru", &[]);
    write(&cluster, "hot", HOT, &[]);
    await_next_second(&cluster);
    write(&cluster, "cold", 0..CAPACITY * 5 / 6, &[]);
    on_keys(&cluster, "STRLEN", "hot", HOT, &[]);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    await_next_second(&cluster);
    write(&cluster, "new", 0..CAPACITY / 2, &[]);
    let hot = present(&cluster, "hot", HOT);
    assert!(hot >= 45, "{hot} of 100 are left, and a third of all keys were evicted");
}

#[test]
#[ignore = "long"]
fn a_restarted_node_stays_near_the_limit_while_it_catches_up() {
    let limit = 12 << 20;
    let value = "v".repeat(8000);
    let mut cluster = start(3, "allkeys-lru", &[]);
    configure(&cluster, "maxmemory", &limit.to_string());
    let tag_of = |node| (0..100).map(|number| format!("{{{number}}}")).find(|tag| cluster.leader_of(tag) == node);
    let tags = [0, 1, 2].map(|node| tag_of(node).expect("each node leads a group"));
    // Each group in turn takes most of the limit from the others, so their greatest sizes add up to twice the limit.
    for tag in &tags {
        assert!(on_keys(&cluster, "SET", tag, 0..2000, &[&value]).iter().all(|reply| reply.text() == "OK"));
    }
    let mut node = cluster.nodes.remove(0);
    node.kill();
    // The node is to come back as a follower of all groups.
    tags.iter().for_each(|tag| _ = cluster.leader_of(tag));
    node.start();
    let has_figures = || node.ask(&["INFO", "memory"]).text().contains("used_memory_dataset:");
    eventually(WAIT, || "the node answers INFO".to_owned(), has_figures);
    let mut used_max = 0;
    let has_caught_up = || {
        used_max = used_max.max(used_bytes(&node));
        node.ask_http("/readyz").ends_with("\r\nready\n")
    };
    eventually(WAIT, || "the node catches up".to_owned(), has_caught_up);
    assert!(used_max < limit * 3 / 2, "{used_max} bytes of {limit}");
    cluster.nodes.push(node);
    assert_full(&cluster.nodes, limit);
}

#[test]
fn keys_of_every_database_are_evicted() {
    let cluster = start(1, "allkeys-random", &[]);
    let mut other = cluster.nodes[0].connect();
    assert_eq!(other.call(&["SELECT", "9"]).unwrap().text(), "OK");
    for number in 0..40 {
        assert_eq!(other.call(&["SET", &number.to_string(), &"v".repeat(100_000)]).unwrap().text(), "OK");
    }
    assert_full(&cluster.nodes, LIMIT);
}

#[test]
fn object_freq_shows_the_count_under_a_weighted_policy() {
    let cluster = start(1, "allkeys-weighted", &[]);
    warm_up(&cluster, &[]);
    assert_eq!([say(&cluster, &["OBJECT", "FREQ", "hot0"]), say(&cluster, &["OBJECT", "FREQ", "cold0"])], ["5", "0"]);
    assert!(say(&cluster, &["OBJECT", "IDLETIME", "hot0"]).starts_with("ERR An LFU maxmemory policy is selected"));
}

#[test]
#[ignore = "long"]
fn an_indexed_cache_takes_ten_times_its_size_and_stays_full() {
    const DIMENSIONS: usize = 256;
    // Each vector is in its hash and in the index.
    let count = 10 * LIMIT as usize / (2 * 4 * DIMENSIONS);
    for algorithm in ["FLAT 6", "HNSW 10 M 4 EF_CONSTRUCTION 8"] {
        let cluster = start(1, "allkeys-lru", &[]);
        let create =
            format!("FT.CREATE i SCHEMA v VECTOR {algorithm} TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2");
        assert_eq!(say(&cluster, &create.split(' ').collect::<Vec<_>>()), "OK");
        // Any four ASCII characters are a finite number.
        let vector = |number: usize| format!("{number:07}>").repeat(DIMENSIONS / 2);
        let writes = (0..count).map(|number| vec!["HSET".into(), format!("k{number}"), "v".into(), vector(number)]);
        assert!(run(&cluster, writes).iter().all(|reply| *reply == Reply::Integer(1)), "{algorithm}");
        let node = &cluster.nodes[0];
        let used = || used_bytes(&cluster.nodes[0]);
        let is_settled = || {
            let found = node.ask(&["FT.SEARCH", "i", "*", "LIMIT", "0", "0"]).text();
            found == node.ask(&["DBSIZE"]).text() && (LIMIT * 8 / 10..=LIMIT).contains(&used())
        };
        eventually(WAIT, || format!("{algorithm}: {} bytes", used()), is_settled);
    }
}

#[test]
fn a_large_value_outside_an_index_evicts_nothing_while_memory_is_free() {
    let cluster = start(1, "allkeys-lru", &[]);
    assert_eq!(say(&cluster, &["FT.CREATE", "i", "PREFIX", "1", "d", "SCHEMA", "t", "TEXT"]), "OK");
    let words = |number| (0..20).map(|word| format!("w{number}x{word} ")).collect();
    run(&cluster, (0..50).map(|number| vec!["HSET".into(), format!("d{number}"), "t".into(), words(number)]));
    assert_eq!(say(&cluster, &["FT.SEARCH", "i", "*", "LIMIT", "0", "0"]), "50");
    assert_eq!(say(&cluster, &["SET", "large", &"x".repeat(LIMIT as usize / 4)]), "OK");
    assert_eq!(say(&cluster, &["SET", "small", "x"]), "OK");
    assert_eq!(present(&cluster, "d", 0..50), 50);
}
