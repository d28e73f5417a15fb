//! More data than memory: large requests, the bounds of spilling, and faults of the spill disk.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::harness::cgroup::{Cgroup, check_within_limit};
use crate::harness::flags::PLAIN;
use crate::harness::launch::check_refused;
use crate::harness::membership::operate;
use crate::harness::metrics::check_bounds;
use crate::harness::moves::place;
use crate::harness::proxies::prepare_proxy;
use crate::harness::queries::{call, wait_for_info, wait_for_page, wait_ready};
use crate::harness::requests::{check, connect, say};
use crate::harness::shim::{DirectFault, Shim};
use crate::harness::spilling::{DIRECTORY, figure, let_spill, prepare_cold, start_cold, wait_until_cold};
use crate::harness::transfer::keys_in;
use crate::harness::{Cluster, KVORUM, LIMIT, Node, Reply, WAIT, encode, eventually, holds_within, skip};

const LIMIT_MIB: u64 = 128;
const VALUE_BYTES: usize = 100_000;

fn prepare(spill_max: &str, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(1, &[PLAIN, &["--appendfsync", "no"], flags].concat());
    cluster.nodes[0].cgroup = Some(Cgroup::new(LIMIT_MIB));
    let_spill(&mut cluster.nodes[0], spill_max);
    cluster
}

fn start(cluster: &mut Cluster) -> &mut Node {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    &mut cluster.nodes[0]
}

fn value_of(key: usize) -> String {
    format!("{key:010}").repeat(VALUE_BYTES / 10)
}

/// Returns the first key that is refused.
fn store(node: &Node, mut keys: Range<usize>) -> Option<usize> {
    let mut connection = connect(node);
    keys.find(|key| {
        let reply = connection.call(&["SET", &key.to_string(), &value_of(*key)]).expect("answers").text();
        assert!(reply == "OK" || reply.starts_with("OOM"), "{reply}");
        reply != "OK"
    })
}

fn check_values(node: &Node, keys: Range<usize>) {
    let mut connection = connect(node);
    keys.for_each(|key| assert!(say(&mut connection, &format!("GET {key}")) == value_of(key), "key {key}"));
}

#[test]
#[ignore = "long"]
fn requests_for_more_cold_data_than_memory_are_served_in_steps_or_refused() {
    let mut cluster = prepare("1gb", &["--storage", "memory", "--maxmemory-policy", "allkeys-lru"]);
    let node = start(&mut cluster);
    assert_eq!(store(node, 0..3000), None);
    let keys = |count: usize| (0..count).map(|key| key.to_string()).collect::<Vec<_>>().join(" ");
    let mut connection = connect(node);
    assert_eq!(say(&mut connection, &format!("RPUSH list {}", keys(3000))), "3000");
    for request in [format!("MGET {}", keys(3000)), format!("BITOP OR sum {}", keys(3000)), "SORT list GET *".into()] {
        check(&mut connection, &[(&request, "OOM")]);
    }
    let reads: String = (0..3000).map(|key| format!("GET {key} ; ")).collect();
    assert!(say(&mut connection, &format!("MULTI ; {reads}EXEC")).contains("OOM"));
    let script = "for i = 0, 2999 do redis.call('APPEND', i, 'x') end";
    assert!(call(node, &["EVAL", script, "0"]).contains("OOM"));
    let values = (0..50).map(value_of).collect::<Vec<_>>().join(" ");
    for request in [&format!("MGET {}", keys(50)), "SORT_RO list LIMIT 0 50 GET *", "SORT list LIMIT 0 50 GET *"] {
        let reply = say(&mut connection, request);
        assert!(reply == values, "{request:.20}: {reply:.100}");
    }
    let renames: Vec<_> = (1000..3000).map(|key| format!("RENAME {key} renamed{key}")).collect();
    assert!(say(&mut connection, &renames.join(" ; ")).split(" ; ").all(|reply| reply == "OK"));
    check_values(node, 0..1000);
    assert_eq!(figure(node, "evicted_keys"), 0);
    check_within_limit(node);
}

/// The strings that a crowd reads take one and a half times the limit.
const CROWD_KEY_COUNT: usize = 2000;
const CLIENT_COUNT: usize = 50;
const ROUND_COUNT: usize = 2;

/// One client of a crowd. Most of them read hot and cold strings, and some do so between two writes of a pipeline.
fn read_many(node: &Node, client: usize, done_count: &AtomicUsize) {
    let mut connection = connect(node);
    let own_key = format!("{}:{client}", node.port);
    for round in 0..ROUND_COUNT {
        let (first, stride) = if client % 10 == 9 { (CROWD_KEY_COUNT - 50, 1) } else { (client + 13 * round, 40) };
        let keys: Vec<_> = (0..50).map(|index| (first + index * stride) % CROWD_KEY_COUNT).collect();
        let words: Vec<_> = ["MGET".to_owned()].into_iter().chain(keys.iter().map(usize::to_string)).collect();
        let write = client.is_multiple_of(5).then(|| encode(&["INCR", &own_key]));
        let around = write.as_deref().unwrap_or_default();
        connection.send_raw(&[around, &encode(&words), around].concat()).expect("sends");
        let mut receive = || connection.receive().unwrap_or_else(|error| panic!("{error}\n{}", node.log_tail()));
        let before = write.is_some().then(&mut receive);
        let values = receive();
        let after = write.is_some().then(&mut receive);
        assert_eq!(values.items().len(), keys.len(), "{:.200}", values.text());
        assert!(values.items().iter().zip(keys).all(|(value, key)| *value == Reply::Bulk(value_of(key).into())));
        let count =
            |number: usize| write.is_some().then(|| Reply::Integer((2 * round + number).try_into().expect("fits")));
        assert_eq!((before, after), (count(1), count(2)));
        done_count.fetch_add(1, Relaxed);
    }
}

/// Each client reads 5 MB at a time, so together they ask for twice the limit. A small write takes no turn among them.
fn check_crowd(nodes: &[&Node]) {
    let done_count = &AtomicUsize::new(0);
    let began = Instant::now();
    let mut writers: Vec<_> = nodes.iter().copied().map(connect).collect();
    let mut overtaking_count = 0;
    let mut longest = Duration::ZERO;
    std::thread::scope(|scope| {
        let clients = (0..CLIENT_COUNT).zip(nodes.iter().cycle());
        let readers: Vec<_> =
            clients.map(|(client, node)| scope.spawn(move || read_many(node, client, done_count))).collect();
        while !readers.iter().all(|reader| reader.is_finished()) {
            // A write that follows the last at once would only take the readers' processor time.
            let seen_count = done_count.load(Relaxed);
            holds_within(Duration::from_secs(1), || done_count.load(Relaxed) > seen_count + 2);
            for writer in &mut writers {
                let before = done_count.load(Relaxed);
                let sent = Instant::now();
                assert_eq!(say(writer, "SET small 1"), "OK");
                overtaking_count = overtaking_count.max(done_count.load(Relaxed) - before);
                longest = longest.max(sent.elapsed());
            }
        }
    });
    println!("the reads took {:?}; a SET took up to {longest:?}, or {overtaking_count} reads", began.elapsed());
    assert!(overtaking_count < CLIENT_COUNT, "a SET has waited for {overtaking_count} reads");
}

#[test]
#[ignore = "long"]
fn a_crowd_of_large_cold_reads_is_served_and_holds_up_no_small_write() {
    let mut cluster = prepare("1gb", &["--storage", "memory"]);
    let node = start(&mut cluster);
    assert_eq!(store(node, 0..CROWD_KEY_COUNT), None);
    check_crowd(&[node]);
    assert_eq!(figure(node, "evicted_clients"), 0);
    check_within_limit(node);
}

/// The crowd is spread over three nodes, and then goes through a proxy.
fn check_crowd_on_three_nodes(group_count: &str) {
    let mut cluster = Cluster::prepare(3, &[PLAIN, &["--storage", "memory", "--groups", group_count]].concat());
    for node in &mut cluster.nodes {
        node.cgroup = Some(Cgroup::new(LIMIT_MIB));
        let_spill(node, "1gb");
    }
    assert_eq!(store(start(&mut cluster), 0..CROWD_KEY_COUNT), None);
    check_crowd(&cluster.nodes.iter().collect::<Vec<_>>());
    let mut proxy = prepare_proxy(&cluster, &[]);
    proxy.cgroup = Some(Cgroup::new(LIMIT_MIB));
    proxy.start();
    wait_ready(&proxy);
    check_crowd(&[&proxy]);
    cluster.nodes.iter_mut().chain([&mut proxy]).for_each(check_within_limit);
}

#[test]
#[ignore = "long"]
fn a_crowd_of_large_cold_reads_is_served_when_forwarded() {
    check_crowd_on_three_nodes("1");
}

#[test]
#[ignore = "long"]
fn a_crowd_of_large_cold_reads_is_served_when_split_among_groups() {
    check_crowd_on_three_nodes("3");
}

#[test]
#[ignore = "long"]
fn a_scan_leaves_strings_cold_and_a_string_that_is_read_often_returns() {
    let mut cluster = prepare("1gb", &["--storage", "memory"]);
    let node = start(&mut cluster);
    assert_eq!(store(node, 0..2000), None);
    let written = figure(node, "spill_written_bytes");
    (0..2).for_each(|_| check_values(node, 0..2000));
    assert!(figure(node, "spill_written_bytes") - written < 40 << 20, "two scans read 400 MB");
    let reads_nothing = || {
        let before = figure(node, "spill_reads");
        check_values(node, 0..20);
        figure(node, "spill_reads") == before
    };
    eventually(WAIT, || "the strings are hot".to_owned(), reads_nothing);
    assert_eq!(call(node, &["FLUSHALL"]), "OK");
    eventually(WAIT, || "only the open file is left".to_owned(), || figure(node, "spill_file_bytes") <= 8 << 20);
    wait_for_page(node, "/metrics", "kvorum_spill_max_bytes 1073741824");
}

#[test]
#[ignore = "long"]
fn a_cache_evicts_at_half_of_spill_max_and_its_files_stay_within_it() {
    let mut cluster = prepare("256mb", &["--storage", "memory", "--maxmemory-policy", "allkeys-random"]);
    let node = start(&mut cluster);
    for step in 0..30 {
        assert_eq!(store(node, step * 200..(step + 1) * 200), None);
        assert!(figure(node, "spill_file_bytes") <= 256 << 20);
    }
    assert!(figure(node, "evicted_keys") > 0 && figure(node, "spill_compacted_bytes") > 0);
    assert!((100..128).contains(&(figure(node, "spill_cold_bytes") >> 20)), "{}", call(node, &["INFO", "memory"]));
    check_within_limit(node);
}

/// Pushes 1 MB to a list. False if that is refused.
fn push(node: &Node, list: &str) -> bool {
    !call(node, &[&["RPUSH", list][..], &[value_of(0).as_str(); 10]].concat()).starts_with("OOM")
}

#[test]
#[ignore = "long"]
fn a_cache_evicts_no_cold_strings_for_data_that_cannot_spill() {
    let mut cluster = prepare("4gb", &["--storage", "memory", "--groups", "2", "--maxmemory-policy", "volatile-lru"]);
    let node = start(&mut cluster);
    assert_eq!(store(node, 0..2000), None);
    (0..2000).for_each(|key| assert_eq!(call(node, &["EXPIRE", &key.to_string(), "9999"]), "1"));
    wait_for_page(node, "/metrics", "kvorum_memory_nearly_full 0");
    assert!(figure(node, "memory_capacity") > 1 << 30);
    let refused = (0..100).find(|list| !push(node, &format!("list{list}"))).expect("the memory fills up");
    assert!(refused > 30, "{refused}");
    wait_for_page(node, "/metrics", "kvorum_memory_nearly_full 1");
    assert_eq!(call(node, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]), "OK");
    eventually(WAIT, || node.log(), || push(node, "list"));
    assert!((100..200).all(|list| push(node, &format!("list{list}"))));
    check_values(node, 0..2000);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_slot_moves_although_it_is_larger_than_the_memory() {
    let mut cluster = prepare("2gb", &["--storage", "memory", "--groups", "2", "--maxmemory-policy", "allkeys-lru"]);
    let node = start(&mut cluster);
    (0..1500).for_each(|key| assert_eq!(call(node, &["SET", &format!("{{a}}{key}"), &value_of(key)]), "OK"));
    let (slot, group) = place(&cluster, 0, "{a}").unwrap();
    let node = &cluster.nodes[0];
    let other = if group == "1" { "2" } else { "1" };
    operate(node, &["move-slots", "--slots", &slot, "--to", other]).unwrap();
    eventually(WAIT, || node.log(), || place(&cluster, 0, "{a}").is_some_and(|(_, now)| now == other));
    (0..1500).for_each(|key| assert!(call(node, &["GET", &format!("{{a}}{key}")]) == value_of(key)));
    check_within_limit(&mut cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_restart_and_an_offline_backup_need_less_memory_than_their_data() {
    let mut cluster = prepare("1gb", &["--log-bytes-max", "160mb"]);
    let file = cluster.directory().join("backup.rdb");
    let node = start(&mut cluster);
    assert_eq!(store(node, 0..3000), None);
    eventually(LIMIT, || node.log(), || node.log().contains("wrote a snapshot"));
    node.kill();
    let node = start(&mut cluster);
    check_values(node, 0..3000);
    check_within_limit(node);
    if !node.cgroup.as_ref().is_some_and(Cgroup::is_real) {
        return skip("a memory cgroup, to limit an offline backup");
    }
    node.stop();
    let directory = node.directory.display().to_string();
    let name = file.display().to_string();
    node.program = [KVORUM, "backup", &name].map(str::to_owned).into();
    node.flags = ["--spill-dir", DIRECTORY, "--data-dir", &directory].map(str::to_owned).into();
    node.start();
    assert_eq!(node.wait(LIMIT), Some(0), "{}", node.log_tail());
    let keys = keys_in(&std::fs::read(file).unwrap());
    assert!((0..3000).all(|key| keys[&key.to_string()] == value_of(key)));
}

#[test]
#[ignore = "long"]
fn a_full_spill_disk_refuses_writes_until_it_has_space_again() {
    let mut cluster = prepare("1gb", &["--storage", "memory", "--maxmemory-policy", "allkeys-lru"]);
    let Some(shim) = Shim::build(cluster.directory(), "shim") else { return };
    shim.load_into(&mut cluster.nodes[0]);
    let node = start(&mut cluster);
    assert_eq!(store(node, 0..1000), None);
    shim.set_direct_fault(DirectFault::Full);
    let refused = store(node, 1000..2000).expect("the memory fills up");
    wait_for_info(node, "spill_stopped:1");
    assert!(node.log().contains("cannot write to the spill disk") && figure(node, "spill_write_errors") > 0);
    check_values(node, 0..refused);
    shim.set_direct_fault(DirectFault::None);
    eventually(WAIT, || node.log(), || store(node, refused..2000).is_none());
    check_values(node, 0..2000);
    check_within_limit(node);
    // A damaged disk does not get better.
    shim.set_direct_fault(DirectFault::Failing);
    let mut connection = connect(node);
    (2000..2300).find(|key| connection.call(&["SET", &key.to_string(), &value_of(0)]).is_err());
    assert_eq!(node.wait(LIMIT), Some(1));
    assert!(node.log().contains("is faulty"), "{}", node.log_tail());
}

#[test]
#[ignore = "long"]
fn a_full_spill_disk_costs_the_other_nodes_no_keys_and_no_capacity() {
    let flags = ["--storage", "memory", "--maxmemory-policy", "allkeys-lru"];
    let mut cluster = Cluster::prepare(3, &[PLAIN, &flags].concat());
    let shims = ["0", "1", "2"].into_iter().map(|name| Shim::build(cluster.directory(), name));
    let Some(shims) = shims.collect::<Option<Vec<_>>>() else { return };
    for (shim, node) in shims.iter().zip(&mut cluster.nodes) {
        node.cgroup = Some(Cgroup::new(LIMIT_MIB));
        let_spill(node, "1gb");
        shim.load_into(node);
    }
    assert_eq!(store(start(&mut cluster), 0..1300), None);
    let full = cluster.leader_of("absent");
    let node = &cluster.nodes[full];
    let other = &cluster.nodes[(full + 1) % 3];
    shims[full].set_direct_fault(DirectFault::Full);
    eventually(WAIT, || node.log(), || store(other, 1300..1400).is_none() && cluster.leader_of("absent") != full);
    assert_eq!(store(other, 1400..2400), None);
    wait_for_info(node, "spill_stopped:1");
    shims[full].set_direct_fault(DirectFault::None);
    eventually(LIMIT, || node.log(), || figure(node, "used_memory") >= 2400 * VALUE_BYTES as u64);
    check_values(other, 0..2400);
    cluster.nodes.iter_mut().for_each(check_within_limit);
}

#[test]
#[ignore = "long"]
fn a_faulty_spill_disk_stops_its_node_alone_and_gives_no_wrong_answer() {
    let Some(mut cluster) = prepare_cold(3, PLAIN) else { return };
    let shims = ["0", "1", "2"].into_iter().map(|name| Shim::build(cluster.directory(), name));
    let Some(shims) = shims.collect::<Option<Vec<_>>>() else { return };
    shims.iter().zip(&mut cluster.nodes).for_each(|(shim, node)| shim.load_into(node));
    assert_eq!(store(start(&mut cluster), 0..3), None);
    let faults = [
        (DirectFault::Damaged, "a value has a wrong checksum"),
        (DirectFault::Failing, "a read has failed twice"),
        (DirectFault::Hanging, "it has not answered for 10 seconds"),
    ];
    for (key, (fault, message)) in faults.into_iter().enumerate() {
        let leader = cluster.leader_of("absent");
        let node = &mut cluster.nodes[leader];
        wait_until_cold(node, &mut connect(node));
        shims[leader].set_direct_fault(fault);
        assert!(connect(node).call(&["GET", &key.to_string()]).is_err(), "{message}");
        assert_eq!(node.wait(LIMIT), Some(1));
        assert!(node.log().contains(&format!("{DIRECTORY} is faulty: {message}")), "{}", node.log_tail());
        check_values(&cluster.nodes[cluster.leader_of("absent")], key..key + 1);
        shims[leader].set_direct_fault(DirectFault::None);
        cluster.nodes[leader].start();
        cluster.wait_ready();
    }
}

#[test]
#[ignore = "long"]
fn a_directory_that_cannot_spill_is_refused_at_the_start() {
    let mut cluster = prepare("1gb", &[]);
    let Some(shim) = Shim::build(cluster.directory(), "shim") else { return };
    let node = &mut cluster.nodes[0];
    shim.load_into(node);
    shim.set_direct_fault(DirectFault::Unsupported);
    check_refused(node, "does not allow direct I/O");
    for (directory, message) in [("/dev/shm", "is in memory"), ("/dev/null/spill", "cannot write to /dev/null/spill")] {
        node.replace_flag("--spill-dir", directory);
        check_refused(node, message);
    }
    node.replace_flag("--spill-max", "1mb");
    check_refused(node, "is not between 128mb and");
}

#[test]
#[ignore = "long"]
fn blind_commands_read_nothing_and_others_find_their_strings_in_any_database() {
    let Some(cluster) = start_cold(1, &[PLAIN, &["--storage", "memory"]].concat()) else { return };
    let node = &cluster.nodes[0];
    let mut connection = connect(&cluster.nodes[0]);
    let mut check = |requests, replies| {
        wait_until_cold(node, &mut connection);
        assert_eq!(say(&mut connection, requests), replies);
    };
    check("MSET a 1 b 2 c 3 d 4 e 5", "OK");
    check(
        "STRLEN a ; TYPE a ; EXISTS a ; EXPIRE a 999 ; SETNX a 0 ; SET d 0 ; DEL e",
        "1 ; string ; 1 ; 1 ; 0 ; OK ; 1",
    );
    assert_eq!(figure(node, "spill_reads"), 0);
    check("GET a ; SET a 7 ; MGET a b ; DEL b", "1 ; OK ; 7 2 ; 1");
    check("MULTI ; SWAPDB 0 1 ; SELECT 1 ; INCR c ; EXEC", "OK ; QUEUED ; QUEUED ; QUEUED ; OK OK 4");
    check("MOVE c 0 ; SELECT 0 ; GET c", "1 ; OK ; 4");
}

#[test]
#[ignore = "long"]
fn the_job_of_a_read_of_many_cold_strings_is_no_excess() {
    let Some(cluster) = start_cold(1, PLAIN) else { return };
    let node = &cluster.nodes[0];
    let keys = (0..20_000).map(|number| format!("k{number}")).collect::<Vec<_>>();
    let mut client = connect(node);
    assert_eq!(say(&mut client, &format!("MSET {} v", keys.join(" v "))), "OK");
    wait_until_cold(node, &mut client);
    assert_eq!(say(&mut client, &format!("MGET {}", keys.join(" "))), vec!["v"; keys.len()].join(" "));
    check_bounds(node);
}
