//! Search indexes, the graphs of vector sets and queries never take more memory than their node has.

use std::ops::Range;

use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::copies::field;
use crate::harness::flags::PLAIN;
use crate::harness::length::is_long;
use crate::harness::queries::wait_for_page;
use crate::harness::requests::{check, connect, say};
use crate::harness::{Cluster, Connection, LIMIT, LONG_WAIT, Node, Reply, encode, eventually};

/// Holds about 75 MB of data.
const LIMIT_MIB: u64 = 128;
/// A vector takes 16,000 bytes.
const VECTORS: &str = "v VECTOR FLAT 6 TYPE FLOAT32 DIM 4000 DISTANCE_METRIC L2";
const COUNT: &str = "FT.SEARCH i * LIMIT 0 0";
const SUSPENDED: &str = "OOM index `i` is suspended";

fn in_cgroup(flags: &[&str]) -> Cluster {
    start_limited(1, LIMIT_MIB, &[PLAIN, flags].concat())
}

/// Each node holds about 125 MB of data.
fn under_ulimit(count: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(count, &[PLAIN, flags].concat());
    for node in &mut cluster.nodes {
        node.program.splice(..0, ["sh", "-c", "ulimit -v 393216 && exec \"$@\"", "sh"].map(str::to_owned));
        node.start();
    }
    cluster.wait_ready();
    cluster
}

/// All cases in a long run, and otherwise the first.
fn cases<T, const N: usize>(all: [T; N]) -> impl Iterator<Item = T> {
    all.into_iter().take(if is_long() { N } else { 1 })
}

fn check_alive(node: &mut Node) {
    assert!(!node.has_ended(), "{}", node.log());
    if node.cgroup.is_some() {
        check_within_limit(node);
    }
}

fn restart(cluster: &mut Cluster) -> Connection {
    cluster.nodes.iter_mut().for_each(check_alive);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let readiness = || cluster.nodes[0].ask_http("/readyz/node");
    eventually(LIMIT, readiness, || readiness().contains(" 200 "));
    connect(&cluster.nodes[0])
}

/// Distinct words that are also distinct tags.
fn terms(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{number:x}w,")).collect()
}

/// Sends the requests in batches until one is refused, and returns how many were done.
fn write_all(client: &mut Connection, numbers: Range<usize>, request: impl Fn(usize) -> String) -> usize {
    let mut done_count = 0;
    for batch in numbers.collect::<Vec<_>>().chunks(50) {
        for number in batch {
            client.send_raw(&encode(&request(*number).split(' ').collect::<Vec<_>>())).expect("sends");
        }
        let count = batch.iter().filter(|_| client.receive().expect("answers").text().parse::<u8>().is_ok()).count();
        done_count += count;
        if count < batch.len() {
            break;
        }
    }
    done_count
}

/// Any four ASCII characters are a finite number.
fn set_vector(number: usize) -> String {
    format!("HSET d:{number} n {number} v {}", format!("{number:07}>").repeat(2000))
}

fn await_reply(node: &Node, request: &str, expected: &str) {
    let what = || format!("{request}: {expected}\n{}\n{}", say(&mut connect(node), "INFO memory"), node.log());
    let client = &mut connect(node);
    eventually(LONG_WAIT, what, || say(client, request).contains(expected));
}

/// `report` is a part of the reply to FT.INFO.
fn await_suspension(node: &Node, report: &str) {
    await_reply(node, COUNT, SUSPENDED);
    await_reply(node, "FT.INFO i", report);
    assert!(node.log().contains("suspended a search index"));
    wait_for_page(node, "/", "SUSPENDED INDEX");
    wait_for_page(node, "/metrics", "\nkvorum_search_suspended 1\n");
    await_reply(node, "SET other 1", "OK");
}

#[test]
#[ignore = "long"]
fn a_small_edit_of_a_document_with_many_vectors_leaves_its_index_on_a_full_node() {
    let mut cluster = in_cgroup(&[]);
    let client = &mut connect(&cluster.nodes[0]);
    let schema = "$.n AS n NUMERIC $.chunks[*] AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 384 DISTANCE_METRIC L2";
    let chunks: Vec<_> = (0..2500).map(|number| format!("[{}{number}]", "1,".repeat(383))).collect();
    let set = format!("JSON.SET d $ {{\"n\":0,\"chunks\":[{}]}}", chunks.join(","));
    check(client, &[(&format!("FT.CREATE i ON JSON SCHEMA {schema}"), "OK"), (&set, "OK"), (COUNT, "1")]);
    let mut count = write_all(client, 0..100_000, set_vector);
    while say(client, "JSON.SET d $.n 7") != "OK" {
        count -= 1;
        say(client, &format!("DEL d:{count}"));
    }
    assert_eq!(say(client, "FT.SEARCH i @n:[7,7] NOCONTENT"), "1 d");
    assert!(!cluster.nodes[0].log().contains("suspended a search index"));
    check_alive(&mut cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_write_whose_index_entries_cannot_fit_is_refused() {
    for ulimit_count in cases([Some(1), Some(3), None]) {
        let mut cluster =
            ulimit_count.map_or_else(|| in_cgroup(&[]), |count| under_ulimit(count, &["--maxmemory", "100mb"]));
        let client = &mut connect(&cluster.nodes[0]);
        let many = terms(0..1_200_000);
        check(client, &[("FT.CREATE i PREFIX 1 d: SCHEMA t TEXT NOSTEM g TAG", "OK"), (COUNT, "0")]);
        check(client, &[("FT.CREATE j ON JSON SCHEMA $.t AS t TEXT NOSTEM", "OK"), ("FT.SEARCH j *", "0")]);
        for (request, expected) in [
            (format!("HSET d:1 t {many}"), "OOM"),
            (format!("MULTI ; HSET d:1 g {many} ; EXEC"), "OK ; QUEUED ; OOM"),
            (format!("JSON.SET j $ {{\"t\":\"{many}\"}}"), "OOM"),
            (format!("JSON.SET j $ {{\"u\":\"{}\"}}", &many[..4_000_000]), "OK"),
            (format!("HSET d:1 u {many}"), "1"),
            (format!("HSET d:2 t {}", format!("1w,{},", "w".repeat(100)).repeat(30_000)), "1"),
        ] {
            let reply = say(client, &request);
            assert!(reply.starts_with(expected), "{request:.30}: {reply}");
        }
        check(&mut restart(&mut cluster), &[("FT.SEARCH i 1w NOCONTENT", "1 d:2")]);
    }
}

#[test]
#[ignore = "long"]
fn a_value_that_is_moved_or_appended_counts_with_its_index_entries() {
    let mut cluster = in_cgroup(&[]);
    let client = &mut connect(&cluster.nodes[0]);
    let many = terms(0..700_000);
    check(client, &[("FT.CREATE i PREFIX 1 d: SCHEMA t TAG", "OK"), (COUNT, "0")]);
    check(client, &[("FT.CREATE j ON JSON SCHEMA $.a[*] AS a TEXT NOSTEM $.s AS s TEXT NOSTEM", "OK")]);
    check(client, &[("JSON.SET j $ {\"a\":[],\"s\":\"\"} ; FT.SEARCH j *", "OK ; 1")]);
    assert_eq!(say(client, &format!("HSET big t {many} ; HSET plain u {many}")), "1 ; 1");
    let Reply::Bulk(payload) = client.call(&["DUMP", "big"]).unwrap() else { panic!("no payload") };
    assert!(client.call(&[&b"RESTORE"[..], b"d:1", b"0", &payload[..]]).unwrap().text().starts_with("OOM"));
    for append in ["JSON.ARRAPPEND j $.a", "JSON.STRAPPEND j .s"] {
        assert!(say(client, &format!("{append} \"{many}\"")).starts_with("OOM"), "{append}");
    }
    check(client, &[("RENAME big d:1", "OOM"), ("COPY big d:1", "OOM"), ("COPY big d:1 DB 1", "1")]);
    check(client, &[("SELECT 1 ; MOVE d:1 0 ; SELECT 0", "OK ; OOM"), ("RENAME plain d:2", "OK"), (COUNT, "1")]);
    check_alive(&mut cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_query_that_cannot_read_a_large_json_value_is_refused() {
    let mut cluster = in_cgroup(&[]);
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[("FT.CREATE i ON JSON SCHEMA $.n AS n NUMERIC ; JSON.SET j $ {\"n\":1,\"a\":[]}", "OK ; OK")]);
    let append = format!("JSON.ARRAPPEND j .a \"{}\"", "v".repeat(500_000));
    (1..=110).for_each(|count| assert_eq!(say(client, &append), count.to_string()));
    assert!(say(client, "FT.SEARCH i * RETURN 1 $.a").starts_with("OOM a node has no memory left"));
    check(client, &[("FT.SEARCH i * RETURN 1 n", "1 j n 1")]);
    check_alive(&mut cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_document_that_cannot_be_indexed_suspends_its_index_until_it_is_deleted() {
    let numbers = format!("JSON.SET big $ [{}0]", "[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0],".repeat(100_000));
    for (policy, schema, write) in cases([
        (Some("allkeys-lru"), "PREFIX 1 d: SCHEMA t TAG", format!("HSET big t {}", terms(0..900_000))),
        (Some("noeviction"), "ON JSON PREFIX 1 d: SCHEMA $[*] AS n NUMERIC", numbers),
        (None, "PREFIX 1 d: SCHEMA t TEXT NOSTEM", format!("HSET big t {}", terms(0..1_500_000))),
    ]) {
        let mut cluster =
            policy.map_or_else(|| under_ulimit(1, &[]), |policy| in_cgroup(&["--maxmemory-policy", policy]));
        let client = &mut connect(&cluster.nodes[0]);
        say(client, &write);
        check(client, &[(&format!("RENAME big d:1 ; FT.CREATE i {schema}"), "OK ; OK")]);
        await_suspension(&cluster.nodes[0], " total_index_memory_sz_mb 0 ");
        assert!(say(client, "FT.INFO i").ends_with(" suspended 1"));
        check(&mut restart(&mut cluster), &[(COUNT, SUSPENDED), ("DEL d:1 other", "2")]);
        await_reply(&cluster.nodes[0], COUNT, "0");
        check_alive(&mut cluster.nodes[0]);
    }
}

#[test]
#[ignore = "long"]
fn an_index_that_cannot_fit_is_suspended_and_resumes_when_memory_is_free() {
    for (has_cgroup, count) in cases([(true, 3400), (false, 6000)]) {
        let mut cluster = if has_cgroup { in_cgroup(&["--groups", "3"]) } else { under_ulimit(1, &[]) };
        let client = &mut connect(&cluster.nodes[0]);
        check(client, &[("FT.CREATE old SCHEMA n NUMERIC ; FT.CREATE i SCHEMA n NUMERIC", "OK ; OK")]);
        assert_eq!(write_all(client, 0..count, set_vector), count);
        check(client, &[(&format!("FT.ALTER i SCHEMA ADD {VECTORS}"), "OK")]);
        eventually(
            LONG_WAIT,
            || cluster.nodes[0].log(),
            || {
                check(client, &[("SET other 1", "OK")]);
                cluster.nodes[0].log().contains("suspended a search index")
            },
        );
        await_suspension(&cluster.nodes[0], SUSPENDED);
        let client = &mut restart(&mut cluster);
        check(client, &[(COUNT, SUSPENDED), ("FT.SEARCH old * LIMIT 0 0", &count.to_string()), ("HGET d:7 n", "7")]);
        write_all(client, 1000..count, |number| format!("DEL d:{number}"));
        await_reply(&cluster.nodes[0], COUNT, "1000");
        assert!(cluster.nodes[0].log().contains("resumed a search index"));
        check_alive(&mut cluster.nodes[0]);
    }
}

#[test]
#[ignore = "long"]
fn writes_come_before_a_new_index_in_a_cache_that_has_nothing_to_evict() {
    let mut cluster = in_cgroup(&["--maxmemory-policy", "volatile-lru"]);
    let node = &mut cluster.nodes[0];
    let client = &mut connect(node);
    assert_eq!(write_all(client, 0..3400, set_vector), 3400);
    check(client, &[(&format!("FT.CREATE i SCHEMA {VECTORS}"), "OK")]);
    let is_suspended = || {
        check(client, &[("SET other 1", "OK")]);
        node.log().contains("suspended a search index")
    };
    eventually(LONG_WAIT, || node.log(), is_suspended);
    check_alive(node);
}

#[test]
#[ignore = "long"]
fn an_index_that_cannot_hold_a_swapped_database_is_suspended_and_not_built_at_a_restart() {
    let mut cluster = in_cgroup(&[]);
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[(&format!("FT.CREATE i SCHEMA {VECTORS}"), "OK"), (COUNT, "0"), ("SELECT 1", "OK")]);
    assert_eq!(write_all(client, 0..3600, set_vector), 3600);
    check(client, &[("SWAPDB 0 1", "OK")]);
    await_suspension(&cluster.nodes[0], SUSPENDED);
    let node = &mut cluster.nodes[0];
    check_alive(node);
    node.kill();
    node.start();
    await_reply(node, "HGET d:7 n", "7");
    assert!(node.log().contains("a search index stays suspended"), "{}", node.log());
    check(&mut connect(node), &[("SET other 1", "OK"); 100]);
    await_reply(node, COUNT, SUSPENDED);
    check_alive(node);
}

#[test]
#[ignore = "long"]
fn the_index_of_a_full_node_fits_again_at_a_restart() {
    let mut cluster = in_cgroup(&[]);
    let client = &mut connect(&cluster.nodes[0]);
    let graph = "v VECTOR HNSW 10 M 4 EF_CONSTRUCTION 4 TYPE FLOAT32 DIM 4000 DISTANCE_METRIC L2";
    check(client, &[(&format!("FT.CREATE i SCHEMA t TEXT NOSTEM {graph}"), "OK")]);
    let document = |number| format!("{} t {}", set_vector(number), terms(100 * number..100 * (number + 1)));
    let count = write_all(client, 0..10_000, document);
    assert!((800..2500).contains(&count), "{count} documents");
    check(client, &[(COUNT, &count.to_string())]);
    check(&mut restart(&mut cluster), &[(COUNT, &count.to_string())]);
    await_reply(&cluster.nodes[0], "FT.INFO i", " unlinked_vectors 0");
    check_alive(&mut cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_full_cache_evicts_for_a_new_index_and_keeps_it_while_its_documents_are_replaced() {
    let mut cluster = in_cgroup(&["--maxmemory-policy", "allkeys-lru"]);
    let client = &mut connect(&cluster.nodes[0]);
    assert_eq!(write_all(client, 0..5000, set_vector), 5000);
    check(client, &[(&format!("FT.CREATE i SCHEMA {VECTORS}"), "OK")]);
    for numbers in [0..0, 3000..5000] {
        assert_eq!(write_all(client, numbers.clone(), set_vector), numbers.len());
        eventually(LONG_WAIT, || cluster.nodes[0].log(), || say(client, COUNT) == say(client, "DBSIZE"));
        let count: usize = say(client, "DBSIZE").parse().unwrap();
        assert!((1200..3000).contains(&count), "{count} keys");
    }
    assert!(!cluster.nodes[0].log().contains("suspended"), "{}", cluster.nodes[0].log());
    check_alive(&mut cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_vector_set_without_memory_for_its_graph_is_scanned_until_memory_is_free() {
    let mut cluster = in_cgroup(&[]);
    let client = &mut connect(&cluster.nodes[0]);
    let used_bytes = || field(&cluster.nodes[0].ask(&["INFO"]).text(), "used_memory").parse::<usize>().unwrap();
    let add = |number| format!("VADD s FP32 {} e{number} NOQUANT M 4", format!("{number:07}>").repeat(200));
    assert_eq!(write_all(client, 0..9000, add), 9000);
    let set_bytes = used_bytes();
    assert_eq!(write_all(client, 0..2500, set_vector), 2500);
    let full_bytes = used_bytes();
    for number in 9000..9020 {
        let query = format!("VSIM s ELE e{number} COUNT 5 EF 5");
        check(client, &[(&add(number), "1")]);
        let found = say(client, &query);
        assert_eq!((found.split(' ').count(), &found), (5, &say(client, &format!("{query} TRUTH"))));
    }
    assert!(used_bytes() < full_bytes + set_bytes / 50, "a graph is being built");
    write_all(client, 0..2500, |number| format!("DEL d:{number}"));
    eventually(LONG_WAIT, || "no graph is built".to_owned(), || used_bytes() > set_bytes + set_bytes / 8);
    check_alive(&mut cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn rows_and_cursors_that_cannot_fit_are_refused() {
    let mut cluster = in_cgroup(&[]);
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[("FT.CREATE i SCHEMA n NUMERIC", "OK")]);
    assert_eq!(write_all(client, 0..3000, set_vector), 3000);
    let doubling =
        format!("FT.AGGREGATE i @n:[7\t7] LOAD 1 @v{} DIALECT 2", " APPLY format('%s%s',@v,@v) AS v".repeat(13));
    for query in ["FT.SEARCH i * LIMIT 0 3000", &doubling] {
        let reply = say(client, query);
        assert!(reply.starts_with("OOM a node has no memory left"), "{query}: {reply:.100}");
    }
    let open = "FT.AGGREGATE i @n:[0\t60] LOAD 1 @v WITHCURSOR COUNT 1";
    await_reply(&cluster.nodes[0], open, "61 v ");
    assert!((0..30).any(|_| say(client, open).starts_with("ERR the cursors of this node")));
    check(client, &[("FT.SEARCH i * LIMIT 0 20", "3000"), ("SET other 1", "OK")]);
    check_alive(&mut cluster.nodes[0]);
}
