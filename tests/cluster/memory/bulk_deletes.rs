//! Cleaning a full node, and large transactions on one. Each node is in a cgroup of its own.

use std::io::{BufRead, Read};

use super::full_node_clients::{WAIT, call, connect, info};
use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::pushes::{check, tracker};
use crate::harness::requests::{exchange, receive, say};
use crate::harness::{Cluster, Connection, Reply, encode, eventually};

const LIMIT_MIB: u64 = 256;

/// Deletes the keys that match a pattern, as the cache of a content management system does.
const FLUSH_BY_PATTERN: &str = "
    local cursor, count = '0', 0
    repeat
        local found = redis.call('SCAN', cursor, 'MATCH', ARGV[1], 'COUNT', 1000)
        cursor = found[1]
        for _, key in ipairs(found[2]) do count = count + redis.call('DEL', key) end
    until cursor == '0'
    return count";

/// Removes the jobs of a queue. Each has one key, and might have had five more.
const DRAIN: &str = "
    local ids = redis.call('LRANGE', KEYS[1], 0, -1)
    for _, id in ipairs(ids) do
        local job = ARGV[1] .. id
        redis.call('HGET', job, 'parent')
        redis.call('DEL', job, job .. ':logs', job .. ':children', job .. ':done', job .. ':failed', job .. ':late')
    end
    redis.call('DEL', KEYS[1])
    return #ids";

/// One group, whose leader is the first node. The last node is a follower if there are several.
fn start(node_count: usize, limit_mib: u64, policy: &str) -> Cluster {
    let flags = ["--cluster-enabled", "no", "--storage", "memory", "--park-ms-max", "30000"];
    let more = ["--maxmemory-policy", policy, "--script-time-limit-ms", "120000"];
    let mut cluster = start_limited(node_count, limit_mib, &[&flags[..], &more].concat());
    let leader = cluster.leader_of("k");
    cluster.nodes.swap(0, leader);
    cluster
}

/// Sends `command` with the words of a thousand numbers at a time, until `is_enough` holds or a write gets OOM.
fn store_until(
    client: &mut Connection,
    command: &str,
    words_of: impl Fn(usize) -> String,
    is_enough: impl Fn() -> bool,
) {
    for round in 0.. {
        let words: Vec<String> = (round * 1000..).take(1000).map(&words_of).collect();
        let reply = say(client, &format!("{command} {}", words.join(" ")));
        if reply.starts_with("OOM") || (round % 8 == 7 && is_enough()) {
            return;
        }
        assert!(reply == "OK" || reply.parse::<usize>().is_ok(), "{command}: {reply}");
    }
}

/// Fills a cache with small values, of which every hundredth has the prefix `page:`.
fn fill_cache(cluster: &Cluster) {
    let leader = &cluster.nodes[0];
    let value = "v".repeat(200);
    let pair = |number: usize| format!("{}:{number} {value}", if number.is_multiple_of(100) { "page" } else { "user" });
    store_until(&mut connect(leader), "MSET", pair, || info(leader, "evicted_keys") > 0);
}

/// Fills a store with one sorted set, whose scores are 0, 1, 2 and so on. Returns its length.
fn fill_sorted_set(cluster: &Cluster) -> usize {
    let client = &mut connect(&cluster.nodes[0]);
    store_until(client, "ZADD z", |number| format!("{number} {number:0100}"), || false);
    say(client, "ZCARD z").parse().expect("a number")
}

fn check_alive_and_equal(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(check_within_limit);
    let digests =
        || cluster.nodes.iter().map(|node| call(&mut connect(node), &["DEBUG", "DIGEST"])).collect::<Vec<_>>();
    if cluster.nodes.len() > 1 {
        eventually(WAIT, || format!("{:?}", digests()), || digests().windows(2).all(|pair| pair[0] == pair[1]));
    }
    for node in &cluster.nodes {
        let log = node.log();
        assert!(!log.contains("more memory than its bound") && !log.contains("waited too long for memory"), "{log}");
    }
}

/// Returns the number of keys before and after.
fn check_flush_by_pattern(node_count: usize, limit_mib: u64) -> (usize, usize) {
    let mut cluster = start(node_count, limit_mib, "allkeys-lru");
    fill_cache(&cluster);
    let client = &mut connect(&cluster.nodes[node_count - 1]);
    let before: usize = say(client, "DBSIZE").parse().expect("a number");
    assert_eq!(say(client, "MEMORY PURGE"), "OK");
    let reply = call(client, &["EVAL", FLUSH_BY_PATTERN, "0", "page:*"]);
    assert!(reply.parse::<usize>().is_ok_and(|count| count > before / 200), "{reply}");
    assert_eq!(say(client, "KEYS page:*"), "");
    let after: usize = say(client, "DBSIZE").parse().expect("a number");
    assert!(after > before / 10 * 9, "{after} of {before} keys are left");
    check_alive_and_equal(&mut cluster);
    (before, after)
}

#[test]
#[ignore = "long"]
fn a_script_deletes_keys_by_a_pattern_from_a_full_cache() {
    check_flush_by_pattern(1, LIMIT_MIB);
}

#[test]
#[ignore = "long"]
fn a_script_that_is_sent_to_a_follower_deletes_keys_by_a_pattern_from_a_full_cache() {
    check_flush_by_pattern(3, LIMIT_MIB);
}

/// Other threads have applied the large requests, so the defragmentation that follows cannot reuse the free blocks in
/// those threads' pages at once.
#[test]
#[ignore = "long"]
fn a_script_deletes_keys_by_a_pattern_from_a_large_cache_during_its_defragmentation() {
    let (before, after) = check_flush_by_pattern(1, 4 * LIMIT_MIB);
    assert!(after > before / 20 * 19, "{after} of {before} keys are left");
}

fn check_drain(node_count: usize) {
    const JOB_COUNT: usize = 200_000;
    let mut cluster = start(node_count, LIMIT_MIB, "noeviction");
    let leader = &cluster.nodes[0];
    let payload = "p".repeat(400);
    let client = &mut connect(leader);
    for first in (0..JOB_COUNT).step_by(1000) {
        let ids: Vec<String> = (first..first + 1000).map(|id| id.to_string()).collect();
        let job = |id: &String| encode(&["HSET", &format!("bull:reports:{id}"), "name", "report", "data", &payload]);
        exchange(client, &ids.iter().map(job).collect::<Vec<_>>());
        say(client, &format!("RPUSH bull:reports:wait {}", ids.join(" ")));
    }
    store_until(client, "MSET", |number| format!("other:{number} {payload}"), || false);
    let before: usize = say(client, "DBSIZE").parse().expect("a number");
    let client = &mut connect(&cluster.nodes[node_count - 1]);
    assert_eq!(call(client, &["EVAL", DRAIN, "1", "bull:reports:wait", "bull:reports:"]), JOB_COUNT.to_string());
    assert_eq!(say(client, "DBSIZE"), (before - JOB_COUNT - 1).to_string());
    check_alive_and_equal(&mut cluster);
}

#[test]
#[ignore = "long"]
fn a_script_drains_a_long_queue_from_a_full_store() {
    check_drain(1);
}

#[test]
#[ignore = "long"]
fn a_script_drains_a_long_queue_from_three_full_stores() {
    check_drain(3);
}

/// Removes a twentieth of the members in each form. Each such removal touches most leaves of the set's table.
fn check_trims(node_count: usize) {
    let mut cluster = start(node_count, LIMIT_MIB, "noeviction");
    let length = fill_sorted_set(&cluster);
    let client = &mut connect(&cluster.nodes[node_count - 1]);
    let step = length / 20;
    let range = |number: usize| format!("z {} ({}", number * step, (number + 1) * step);

    let script = "return redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[1])";
    let refusal = call(client, &["EVAL", script, "1", "z", &(2 * step).to_string()]);
    assert!(refusal.starts_with("OOM") && refusal.contains("smaller batches"), "{refusal}");
    assert_eq!(call(client, &["EVAL", script, "1", "z", "(0"]), "0");

    let transaction = format!("MULTI ; ZREMRANGEBYSCORE {} ; DEL other ; EXEC", range(0));
    assert!(say(client, &transaction).ends_with(&format!("{step} 0")));
    let among_scripts = format!("EVAL return(1) 1 z ; ZREMRANGEBYSCORE {} ; EVAL return(2) 1 z", range(1));
    assert!(say(client, &among_scripts).contains(&step.to_string()));
    let after_a_long_read = format!(
        "ZINTERCARD 2 z z ; ZREMRANGEBYSCORE {0} ; ZINTERCARD 2 z z ; ZREMRANGEBYSCORE {1}",
        range(2),
        range(3)
    );
    assert!(say(client, &after_a_long_read).ends_with(&step.to_string()));
    assert_eq!(say(client, "ZCARD z"), (length - 4 * step).to_string());
    check_alive_and_equal(&mut cluster);
}

#[test]
#[ignore = "long"]
fn a_sorted_set_that_fills_a_store_is_trimmed_in_every_form_that_fits() {
    check_trims(1);
}

#[test]
#[ignore = "long"]
fn a_sorted_set_that_fills_three_stores_is_trimmed_in_every_form_that_fits() {
    check_trims(3);
}

#[test]
#[ignore = "long"]
fn a_transaction_trims_a_full_store_while_it_is_observed() {
    let mut cluster = start(1, LIMIT_MIB / 2, "noeviction");
    let step = fill_sorted_set(&cluster) / 10;
    let client = &mut tracker(&cluster.nodes[0], "BCAST NOLOOP");
    let monitor = &mut connect(&cluster.nodes[0]);
    assert_eq!(say(monitor, "CONFIG SET notify-keyspace-events Em ; MONITOR"), "OK ; OK");
    // An invalidation would come among the replies.
    let transaction = format!("MULTI ; ZREMRANGEBYSCORE z 0 ({step} ; DEL other ; EXEC ; PING ; PING");
    check(client, &transaction, &["OK", "QUEUED", "QUEUED", &format!("{step} 0"), "PONG", "PONG"]);
    let lines: Vec<_> = std::iter::repeat_with(|| receive(monitor)).take_while(|line| !line.contains("EXEC")).collect();
    assert!(lines.last().is_some_and(|line| line.ends_with(r#""DEL" "other""#)), "{lines:?}");
    check_alive_and_equal(&mut cluster);
}

#[test]
#[ignore = "long"]
fn a_value_that_fills_a_store_is_renamed_without_a_wait_for_copies() {
    let mut cluster = start(1, LIMIT_MIB / 2, "noeviction");
    fill_sorted_set(&cluster);
    let client = &mut connect(&cluster.nodes[0]);
    let (mut reader, mark) = begin_backup(&cluster);
    assert_eq!(say(client, "RENAME z y ; EXPIRE y 100000 ; RENAME y z ; DEL other"), "OK ; 1 ; OK ; 0");
    // Only the first evaluation is done on another thread, and leaves nothing in the overlay.
    for (from, to) in [("z", "y"), ("y", "z"), ("z", "y")] {
        let transaction = format!("MULTI ; RENAME {from} {to} ; PERSIST {to} ; LREM todo 0 x ; EXEC");
        assert!(say(client, &transaction).contains("QUEUED ; OK"));
    }
    let mut file = Vec::new();
    reader.reader().read_to_end(&mut file).expect("the backup goes on");
    assert!(file.ends_with(mark.as_bytes()));
    check_alive_and_equal(&mut cluster);
}

#[test]
#[ignore = "long"]
fn trimming_the_source_of_a_copy_exceeds_no_bound() {
    let mut cluster = start(1, LIMIT_MIB, "noeviction");
    let client = &mut connect(&cluster.nodes[0]);
    store_until(client, "ZADD z", |number| format!("{number} {number:0400}"), || true);
    assert_eq!(say(client, "COPY z copy"), "1");
    assert_eq!(say(client, "ZREMRANGEBYSCORE z 0 (1000"), "1000");
    check_alive_and_equal(&mut cluster);
}

/// Begins a backup, and returns its connection and the mark with which a whole file ends.
fn begin_backup(cluster: &Cluster) -> (Connection, String) {
    let mut reader = connect(&cluster.nodes[0]);
    let mut head = String::new();
    assert_eq!(say(&mut reader, "REPLCONF capa eof rdb-only 1"), "OK");
    reader.send(&["SYNC"]).expect("sends");
    while head.trim().is_empty() {
        reader.reader().read_line(&mut head).expect("reads");
    }
    (reader, head.trim().strip_prefix("$EOF:").expect("an end mark").to_owned())
}

fn check_trim_during_backup(node_count: usize) {
    let mut cluster = start(node_count, LIMIT_MIB, "noeviction");
    let step = fill_sorted_set(&cluster) / 10;
    let client = &mut connect(&cluster.nodes[node_count - 1]);
    let trim = |number: usize| ["ZREMRANGEBYSCORE", "z", "0", &format!("({}", number * step)].map(str::to_owned);

    // A backup that is not read holds the set until it is abandoned.
    let (mut reader, mark) = begin_backup(&cluster);
    let mut file = Vec::new();
    assert_eq!(client.call(&trim(1)).expect("a reply").text(), step.to_string());
    // The connection may end with a reset.
    let _ = reader.reader().read_to_end(&mut file);
    assert!(!file.ends_with(mark.as_bytes()));
    let log = cluster.nodes[0].log();
    assert!(!log.contains("no memory to copy what transfers hold"), "the trim has waited as for a slow backup\n{log}");

    // One that is read may end first, and must then be of the time before the removal.
    let (mut reader, mark) = begin_backup(&cluster);
    client.send(&trim(2)).expect("sends");
    file.clear();
    let _ = reader.reader().read_to_end(&mut file);
    assert_eq!(receive(client), step.to_string());
    assert!(!file.ends_with(mark.as_bytes()) || file.len() > 9 * step * 100);
    check_alive_and_equal(&mut cluster);
}

#[test]
#[ignore = "long"]
fn a_sorted_set_that_fills_a_store_is_trimmed_during_a_backup() {
    check_trim_during_backup(1);
}

#[test]
#[ignore = "long"]
fn a_sorted_set_that_fills_three_stores_is_trimmed_during_a_backup() {
    check_trim_during_backup(3);
}

fn check_large_transaction(node_count: usize) {
    let mut cluster = start(node_count, LIMIT_MIB, "allkeys-lru");
    let leader = &cluster.nodes[0];
    let value = "v".repeat(4096);
    let client = &mut connect(leader);
    // Each round leaves different fragmentation for the next.
    for round in 0..4 {
        let filled_at = info(leader, "evicted_keys");
        let pair = |number: usize| format!("old:{round}:{number} {value}");
        store_until(client, "MSET", pair, || info(leader, "evicted_keys") > filled_at);
        let key_count = say(client, "DBSIZE").parse::<usize>().expect("a number");
        let evicted_before = info(leader, "evicted_keys");
        let sets = (0..5000).map(|number| encode(&["SET", &format!("new:{round}:{number}"), &value]));
        let requests: Vec<_> = [encode(&["MULTI"])].into_iter().chain(sets).chain([encode(&["EXEC"])]).collect();
        assert_eq!(exchange(client, &requests).last().expect("a reply").items().len(), 5000);
        let evicted_count = info(leader, "evicted_keys") - evicted_before;
        println!("{evicted_count} of {key_count} keys were evicted");
        assert!(evicted_count < key_count * 2 / 5, "{evicted_count} of {key_count}");
    }
    check_alive_and_equal(&mut cluster);
}

#[test]
#[ignore = "long"]
fn a_cache_evicts_for_the_reply_of_a_large_pop_in_a_transaction_unless_it_refuses_the_pop() {
    const ELEMENT_COUNT: usize = 160_000;
    const POPPED_COUNT: usize = 50_000;
    let mut cluster = start(1, 2 * LIMIT_MIB, "allkeys-lru");
    let leader = &cluster.nodes[0];
    let value = "v".repeat(4096);
    let element = "e".repeat(1000);
    let client = &mut connect(leader);
    store_until(client, "MSET", |number| format!("old:{number} {value}"), || info(leader, "evicted_keys") > 0);
    let push = format!("RPUSH list {}", vec![element; 1000].join(" "));
    (1..=ELEMENT_COUNT / 1000).for_each(|round| assert_eq!(say(client, &push), (round * 1000).to_string()));
    let mut pop = |count: usize| {
        let requests = [encode(&["MULTI"]), encode(&["LPOP", "list", &count.to_string()]), encode(&["EXEC"])];
        exchange(client, &requests).remove(2)
    };

    let evicted_count = info(leader, "evicted_keys");
    for _ in 0..2 {
        assert!(matches!(pop(ELEMENT_COUNT), Reply::Error(error) if error.contains("OOM")));
    }
    let lost_count = info(leader, "evicted_keys") - evicted_count;
    assert!(lost_count < 5000, "{lost_count} keys were evicted for pops that were refused");

    assert_eq!(pop(POPPED_COUNT).items()[0].items().len(), POPPED_COUNT);
    assert!(info(leader, "used_memory") as u64 > (LIMIT_MIB << 20) / 2, "the cache keeps over a quarter of its limit");
    check_alive_and_equal(&mut cluster);
}

#[test]
#[ignore = "long"]
fn a_large_transaction_evicts_little_more_than_its_size() {
    check_large_transaction(1);
}

#[test]
#[ignore = "long"]
fn a_large_transaction_evicts_little_more_than_its_size_on_three_nodes() {
    check_large_transaction(3);
}

#[test]
#[ignore = "long"]
fn a_script_that_flushes_or_lists_after_scattered_deletions_stays_within_the_limit() {
    let mut cluster = start(1, LIMIT_MIB / 2, "noeviction");
    let client = &mut connect(&cluster.nodes[0]);
    let value = "v".repeat(200);
    store_until(client, "MSET", |number| format!("k{number} {value}"), || false);
    let before: usize = say(client, "DBSIZE").parse().unwrap();
    let delete = "for number = ARGV[1], 200000, 10 do redis.call('DEL', 'k' .. number) end";
    let mut run =
        |first: &str, last: &str| call(client, &["EVAL", &format!("{delete} return redis.call({last})"), "0", first]);
    assert_eq!(run("1", "'DBSIZE'"), (before - 20_000).to_string());
    assert!(run("2", "'RANDOMKEY'").starts_with('k'));
    // The keys of database 0 stay, so the script's copy would have to share all of their tables.
    assert!(run("3", "'SWAPDB', 1, 2").starts_with("OOM"));
    assert_eq!(run("3", "'FLUSHDB'"), "OK");
    assert_eq!(say(client, "DBSIZE"), "0");
    check_alive_and_equal(&mut cluster);
}

#[test]
fn a_transaction_of_any_size_is_applied_whole_and_answered_in_order() {
    let cluster = Cluster::start(1, &["--cluster-enabled", "no"]);
    let client = &mut connect(&cluster.nodes[0]);
    let transaction = |last: &[&str]| {
        let increments = (0..2000).map(|number| encode(&["INCR", &format!("n{}", number % 2)]));
        [encode(&["MULTI"])].into_iter().chain(increments).chain([encode(last), encode(&["EXEC"])]).collect::<Vec<_>>()
    };
    for (last, reply, sum) in
        [(&["LPUSH", "n0", "x"][..], "WRONGTYPE", "1000"), (&["SET", "k", "v", "EX", "x"], "ERR", "2000")]
    {
        let replies = exchange(client, &transaction(last));
        let answers = replies.last().unwrap().items();
        assert!(answers.len() == 2001 && answers[1999].text() == sum && answers[2000].text().starts_with(reply));
        assert_eq!(say(client, "MGET n0 n1"), format!("{sum} {sum}"));
    }
}

#[test]
#[ignore = "long"]
fn a_flush_is_answered_before_its_keys_are_freed() {
    let cluster = Cluster::start(1, &["--cache", "1gb"]);
    let client = &mut connect(&cluster.nodes[0]);
    for flush in ["FLUSHALL ASYNC", "FLUSHDB"] {
        // A slow test may look only when the background task has finished.
        let leaves_keys_to_free = (0..5).any(|_| {
            for thousand in 0..100 {
                let pairs: String = (0..1000).map(|key| format!(" {thousand}:{key} v")).collect();
                assert_eq!(say(client, &format!("MSET{pairs}")), "OK");
            }
            !say(client, &format!("{flush} ; INFO memory")).contains("lazyfree_pending_objects:0")
        });
        assert!(leaves_keys_to_free, "{flush} has freed all keys while other clients waited");
        eventually(WAIT, || "the keys are freed".to_owned(), || say(client, "INFO").contains("pending_objects:0"));
    }
}
