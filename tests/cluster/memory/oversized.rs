//! A write that a node has no memory for is refused before it is logged, whatever `maxmemory` says.

use std::time::Duration;

use crate::harness::cgroup::{Cgroup, check_within_limit};
use crate::harness::{Cluster, Connection, Reply, encode, eventually};

const FULL: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const NO_MEMORY: &str = "OOM command not allowed when it may need more memory than a node has left.";
/// About 185 MB of this address space can be resident.
const CAP_KB: u64 = 384 << 10;

/// `capped` says which nodes run under `ulimit -v`.
fn start(capped: &[bool], flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(capped.len(), &[&["--cluster-enabled", "no"], flags].concat());
    for (node, is_capped) in cluster.nodes.iter_mut().zip(capped) {
        if *is_capped {
            let script = format!("ulimit -v {CAP_KB} && exec \"$@\"");
            node.program.splice(..0, ["sh".to_owned(), "-c".to_owned(), script, "sh".to_owned()]);
        }
        node.start();
    }
    cluster.wait_ready();
    cluster
}

fn call(connection: &mut Connection, request: &str) -> String {
    connection.set_timeout(Duration::from_secs(60));
    connection.call(&request.split(' ').collect::<Vec<_>>()).expect("a reply").text()
}

fn items(prefix: &str, count: usize) -> String {
    (0..count).map(|number| format!("{prefix}{number}")).collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "long"]
fn a_write_that_one_replica_cannot_hold_is_refused_on_every_way_in() {
    let mut cluster = start(&[false, false, true], &[]);
    let mut connection = cluster.nodes[0].connect();
    assert_eq!(call(&mut connection, "BF.RESERVE f 0.01 30000 EXPANSION 32768"), "OK");
    call(&mut connection, &format!("BF.MADD f {}", items("a", 31_000)));
    assert_eq!(call(&mut connection, &format!("JSON.SET d $ [{}0]", "0,".repeat(20_000))), "OK");
    assert_eq!(call(&mut connection, "SETRANGE zeros 400000000 x"), "400000001");
    let oversized = [
        format!("BF.MADD f {}", items("b", 100_000)),
        format!("JSON.SET d $[*] \"{}\"", "x".repeat(12_000)),
        "BITOP NOT ones zeros".to_owned(),
    ];
    for (node, request) in cluster.nodes.iter().zip(&oversized) {
        let mut connection = node.connect();
        assert_eq!(call(&mut connection, request), NO_MEMORY, "{request:.30}");
        // An evaluation that is dropped for lack of memory must not break the watch with its own INCR.
        ["WATCH n", "MULTI"].iter().for_each(|request| assert_eq!(call(&mut connection, request), "OK"));
        ["INCR n", request].iter().for_each(|queued| assert_eq!(call(&mut connection, queued), "QUEUED"));
        assert_eq!(call(&mut connection, "EXEC"), NO_MEMORY, "{request:.30}\n{}", node.log_tail());
    }
    let script = "redis.call('INCR', 'n') return redis.call('BITOP', 'NOT', 'ones', 'zeros')";
    assert_eq!(connection.call(&["EVAL", script, "1", "n"]).expect("a reply").text(), NO_MEMORY);

    // The commands around a refused one run once and in order, and its size may come from the one ahead of it.
    let pipeline = ["INCR n", "RENAME zeros moved", "BITOP NOT ones moved", "GET n", "INCR n", "EXISTS ones"];
    for (round, node) in (0..).zip(&cluster.nodes) {
        let mut connection = node.connect();
        let requests = pipeline.map(|request| encode(&request.split(' ').collect::<Vec<_>>()));
        connection.send_raw(&requests.concat()).expect("sends");
        let replies = pipeline.map(|_| connection.receive().expect("a reply").text());
        let [first, second] = [2 * round + 1, 2 * round + 2].map(|count| count.to_string());
        assert_eq!(replies, [&first, "OK", NO_MEMORY, &first, &second, "0"]);
        assert_eq!(call(&mut connection, "RENAME moved zeros"), "OK");
    }

    // The quick bound of this write is far too high, but the write itself fits.
    assert_eq!(call(&mut connection, &format!("JSON.SET d $[0,1] \"{}\"", "x".repeat(100_000))), "OK");
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    cluster.wait_ready();
    assert_eq!(call(&mut cluster.nodes[2].connect(), "GET n"), "6");
    assert!(cluster.nodes.iter_mut().all(|node| !node.has_ended()));
}

#[test]
#[ignore = "long"]
fn a_node_without_maxmemory_fills_up_refuses_and_recovers_after_a_deletion() {
    let mut cluster = start(&[true], &[]);
    let mut connection = cluster.nodes[0].connect();
    assert_eq!(call(&mut connection, "SETRANGE zeros 4000000 x"), "4000001");
    let mut fill = |number: usize| call(&mut connection, &format!("BITOP NOT k{number} zeros"));
    let stored = (0..100).take_while(|number| ![NO_MEMORY, FULL].contains(&&fill(*number)[..])).count();
    assert!((15..50).contains(&stored), "{stored} values of 4 MB");
    assert_eq!(call(&mut connection, "DEL k0 k1 k2 k3 k4 k5"), "6");
    let is_stored = || call(&mut connection, "BITOP NOT k0 zeros") == "4000001";
    eventually(Duration::from_secs(20), || "room after a deletion".to_owned(), is_stored);
    assert!(!cluster.nodes[0].has_ended());
}

#[test]
#[ignore = "long"]
fn a_full_node_refuses_large_requests_and_deliveries_that_add_up() {
    let mut cluster = start(&[true], &[]);
    let mut connection = cluster.nodes[0].connect();
    let script = "for n = 1, 2000 do redis.call('XADD', KEYS[1], '*', 'f', n) end \
                  for n = 1, 900 do redis.call('XGROUP', 'CREATE', KEYS[1], n, 0) end";
    assert_eq!(connection.call(&["EVAL", script, "1", "s"]).expect("a reply").text(), "(nil)");
    assert_eq!(call(&mut connection, "SETRANGE zeros 1000000 x"), "1000001");
    assert!((0..400).any(|number| call(&mut connection, &format!("BITOP NOT k{number} zeros")) == FULL));
    assert_eq!(call(&mut connection, &format!("SET large {}", "x".repeat(90_000_000))), NO_MEMORY);
    let is_refused = |group| call(&mut connection, &format!("XREADGROUP GROUP {group} c STREAMS s >")) == NO_MEMORY;
    assert!((1..=900).any(is_refused));
    assert_eq!(call(&mut connection, "DEL s"), "1");
    assert!(!cluster.nodes[0].has_ended());
}

#[test]
#[ignore = "long"]
fn copies_count_although_they_share_memory_until_a_restart() {
    let cluster = start(&[true], &[]);
    let mut connection = cluster.nodes[0].connect();
    assert_eq!(call(&mut connection, "SETRANGE zeros 4000000 x"), "4000001");
    assert_eq!(call(&mut connection, "BITOP NOT k zeros"), "4000001");
    (0..20).for_each(|number| assert_eq!(call(&mut connection, &format!("COPY k c{number}")), "1"));
    let mut fill = |number: usize| call(&mut connection, &format!("BITOP NOT k{number} zeros"));
    let stored = (0..100).take_while(|number| ![NO_MEMORY, FULL].contains(&&fill(*number)[..])).count();
    assert!(stored < 28, "{stored} values of 4 MB beside 84 MB");
}

#[test]
#[ignore = "long"]
fn a_string_larger_than_the_node_goes_through_a_snapshot() {
    let mut cluster = start(&[true], &["--log-bytes-max", "1mb"]);
    let mut connection = cluster.nodes[0].connect();
    let edits =
        ["SETRANGE sparse 500000000 z", "SETRANGE sparse 131071 ab", "SETBIT blank 80000000 0", "EXPIRE sparse 900"];
    edits.iter().for_each(|edit| drop(call(&mut connection, edit)));
    let whole = format!("{}end", "x".repeat(3_000_000));
    let has_snapshot = || {
        call(&mut connection, &format!("SET whole {whole}"));
        cluster.nodes[0].log().matches("wrote a snapshot").count() > 1
    };
    eventually(Duration::from_secs(60), || "two snapshots".to_owned(), has_snapshot);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    let mut connection = cluster.nodes[0].connect();
    for (request, expected) in [
        ("GETRANGE sparse 131070 131073", "\0ab\0"),
        ("GETRANGE sparse 499999999 -1", "\0z"),
        ("STRLEN blank", "10000001"),
        ("PERSIST sparse", "1"),
        ("GET whole", &whole),
    ] {
        assert!(call(&mut connection, request) == expected, "{request}");
    }
}

#[test]
#[ignore = "long"]
fn a_cache_evicts_for_a_write_that_needs_more_than_it_keeps() {
    let cluster = start(&[false], &["--memory-limit", "200000000", "--maxmemory-policy", "allkeys-random"]);
    let mut connection = cluster.nodes[0].connect();
    // The last values exceed the capacity, so none is made from a key, which might have been evicted.
    let value = "x".repeat(3_000_000);
    (0..45).for_each(|number| assert_eq!(call(&mut connection, &format!("SET k{number} {value}")), "OK"));
    // The source may be evicted too. Beside the result, a second buffer of its size is needed for a moment.
    let is_stored = || {
        call(&mut connection, "SETRANGE wide 30000000 x");
        call(&mut connection, "BITOP ONE result wide wide") == "30000001"
    };
    eventually(Duration::from_secs(60), || "room by eviction".to_owned(), is_stored);
    let key_count: usize = call(&mut connection, "DBSIZE").parse().unwrap();
    assert!((20..47).contains(&key_count), "{key_count} keys");
}

#[test]
#[ignore = "long"]
fn padded_replies_stay_within_the_limit_of_clients() {
    let cluster = start(&[true], &["--maxmemory-clients", "32mb"]);
    let mut connection = cluster.nodes[0].connect();
    assert_eq!(call(&mut connection, &format!("JSON.SET d $ [{}0]", "0,".repeat(19_999))), "OK");
    let get = |indent_bytes: usize| {
        let mut connection = cluster.nodes[0].connect();
        connection.set_timeout(Duration::from_secs(60));
        connection.call(&["JSON.GET", "d", "INDENT", &" ".repeat(indent_bytes), "."]).expect("a reply")
    };
    assert!(get(20_000).text().ends_with("above maxmemory-clients"));
    let padded = format!("JSON.GET d INDENT {} .", "_".repeat(20_000));
    assert_eq!(["MULTI", &padded].map(|request| call(&mut connection, request)), ["OK", "QUEUED"]);
    assert!(call(&mut connection, "EXEC").contains("above maxmemory-clients"));
    std::thread::scope(|scope| {
        for reader in [(); 8].map(|()| scope.spawn(|| get(1400))) {
            let reply = reader.join().expect("the reader ends");
            assert!(matches!(reply, Reply::Bulk(text) if text.len() == 20_000 * 1402 + 1));
        }
    });
}

#[test]
#[ignore = "long"]
fn a_plain_json_reply_that_does_not_fit_is_refused_for_lack_of_memory() {
    let cluster = Cluster::start(1, &["--storage", "memory", "--memory-limit", "128mb"]);
    let mut connection = cluster.nodes[0].connect();
    assert_eq!(call(&mut connection, "JSON.SET d $ []"), "OK");
    let append = format!("JSON.ARRAPPEND d . \"{}\"", "x".repeat(500_000));
    (1..=104).for_each(|count| assert_eq!(call(&mut connection, &append), count.to_string()));
    let reply = call(&mut connection, "JSON.GET d");
    assert!(reply == "OOM the node has no memory left for this reply", "{reply:.100}");
    assert_eq!(call(&mut connection, "JSON.GET d [0]").len(), 500_002);
}

#[test]
#[ignore = "long"]
fn a_full_cache_evicts_for_large_writes_and_scripts_on_its_smallest_node() {
    let mut cluster = Cluster::prepare(3, &["--cluster-enabled", "no", "--maxmemory-policy", "allkeys-lru"]);
    for (node, mib) in cluster.nodes.iter_mut().zip([400, 400, 160]) {
        node.cgroup = Some(Cgroup::new(mib));
        node.start();
    }
    cluster.wait_ready();
    let mut connection = cluster.nodes[0].connect();
    // Each request brings its own source, which may be evicted at any other time.
    let script = "redis.call('SETRANGE', 'zeros', ARGV[1] - 1, 'x') \
                  for n = 1, ARGV[2] do redis.call('BITOP', 'NOT', KEYS[1] .. n, 'zeros') end return 1";
    connection.set_timeout(Duration::from_secs(60));
    let mut store = |key: &str, count: &str| connection.call(&["EVAL", script, "1", key, "1000000", count]).unwrap();
    (0..150).for_each(|number| assert_eq!(store(&format!("k{number}:"), "1"), Reply::Integer(1)));
    assert_eq!(store("many", "35"), Reply::Integer(1));
    assert!(store("too many", "200").text().starts_with("OOM"));
    assert_eq!(call(&mut connection, &format!("SET large {}", "x".repeat(18_000_000))), "OK");
    assert_eq!(call(&mut connection, "STRLEN large"), "18000000");
    cluster.wait_ready();
    cluster.nodes.iter_mut().for_each(check_within_limit);
}

#[test]
#[ignore = "long"]
fn a_cache_with_a_limited_address_space_evicts_large_values_in_time() {
    for (storage, value_bytes, count) in
        [("disk", 40_000_000, 50), ("memory", 40_000_000, 50), ("memory", 17_000_000, 80)]
    {
        let mut cluster = Cluster::prepare(1, &["--storage", storage, "--maxmemory-policy", "allkeys-lru"]);
        let node = &mut cluster.nodes[0];
        node.program.splice(..0, ["sh", "-c", "ulimit -v 1536000 && exec \"$@\"", "sh"].map(str::to_owned));
        node.start();
        cluster.wait_ready();
        let mut connection = cluster.nodes[0].connect();
        connection.set_timeout(Duration::from_secs(60));
        let value = "v".repeat(value_bytes);
        for number in 0..count {
            let reply = connection.call(&["SET", &format!("k{number}"), &value]).map(|reply| reply.text());
            assert_eq!(reply.ok().as_deref(), Some("OK"), "{number}: {}", cluster.nodes[0].log_tail());
        }
        let kept: usize = call(&mut connection, "DBSIZE").parse().unwrap();
        assert!(kept * value_bytes > 800_000_000, "{kept} values of {value_bytes} bytes are kept");
    }
}

#[test]
#[ignore = "long"]
fn in_a_limited_address_space_a_cache_changes_the_size_of_its_values_and_restarts() {
    const WRITER_COUNT: usize = 3;
    const WRITTEN_BYTES: usize = 600_000_000;
    let mut cluster = Cluster::prepare(1, &["--maxmemory-policy", "allkeys-lru"]);
    let node = &mut cluster.nodes[0];
    node.program.splice(..0, ["sh", "-c", "ulimit -v 819200 && exec \"$@\"", "sh"].map(str::to_owned));
    node.start();
    cluster.wait_ready();
    for value_bytes in [100_000, 5_000_000, 600_000, 20_000_000] {
        let node = &cluster.nodes[0];
        let value = "v".repeat(value_bytes);
        let write = |writer| {
            let mut connection = node.connect();
            connection.set_timeout(Duration::from_secs(60));
            for number in 0..WRITTEN_BYTES / WRITER_COUNT / value_bytes {
                let reply = connection.call(&["SET", &format!("{value_bytes}:{writer}:{number}"), &value]);
                assert_eq!(reply.map(|reply| reply.text()).ok().as_deref(), Some("OK"), "{}", node.log_tail());
            }
        };
        std::thread::scope(|scope| (0..WRITER_COUNT).for_each(|writer| drop(scope.spawn(move || write(writer)))));
    }
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert!(call(&mut cluster.nodes[0].connect(), "DBSIZE").parse::<usize>().unwrap() >= 10);
}
