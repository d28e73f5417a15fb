//! `maxmemory` holds against commands whose results are far larger than their requests.

use std::time::Duration;

use crate::harness::{Cluster, Connection, Reply, encode};

const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const LIMIT: u64 = 10 << 20;
const MB: usize = 1 << 20;

fn start(nodes: usize, policy: &str) -> Cluster {
    let limit = LIMIT.to_string();
    Cluster::start(nodes, &["--cluster-enabled", "no", "--maxmemory", &limit, "--maxmemory-policy", policy])
}

/// Sends the commands, which `;` separates, as one pipeline.
fn run(connection: &mut Connection, commands: &str) -> Vec<Reply> {
    let requests: Vec<_> =
        commands.split(';').map(|line| encode(&line.split_whitespace().collect::<Vec<_>>())).collect();
    connection.set_timeout(Duration::from_secs(60));
    connection.send_raw(&requests.concat()).expect("sends");
    requests.iter().map(|_| connection.receive().expect("a reply")).collect()
}

/// `#` stands for the number of the repetition, and `^` for the next.
fn repeated(template: &str, count: usize) -> String {
    let one = |number: usize| template.replace('#', &number.to_string()).replace('^', &(number + 1).to_string());
    (0..count).map(one).collect::<Vec<_>>().join(";")
}

fn assert_near_limit(connection: &mut Connection, context: &str) {
    let info = run(connection, "INFO memory")[0].text();
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory_dataset:")).expect("a field");
    assert!(used.parse::<u64>().expect("a number") < LIMIT * 3 / 2, "{context}: {used} bytes");
}

#[test]
#[ignore = "long"]
fn a_pipeline_of_amplifying_writes_gets_oom_once_the_limit_is_reached() {
    let cluster = start(1, "noeviction");
    let mut connection = cluster.nodes[0].connect();
    for (source, template) in [
        ("SET v", "BITOP NOT c# v"),
        ("SET v", "COPY v c#"),
        ("SET {t}v", "COPY {t}v {t}c# DB 1"),
        ("SET {t}0", "COPY {t}# {t}^"),
        ("SET v0", "RENAME v# v^; COPY v^ c#"),
        ("SET v", "SETRANGE c# 1000000 x"),
        ("SET v", "SETBIT c# 8000000 1"),
        ("SET v", "SETBIT v 8000000 1; RENAME v c#"),
        ("SET v", "BITFIELD c# SET u8 8000000 1"),
        ("SADD v", "SUNIONSTORE c# v none"),
        ("SADD v", "ZINTERSTORE c# 1 v"),
        ("ZADD v 1", "ZRANGESTORE c# v 0 -1"),
        ("GEOADD v 1 1", "GEORADIUS v 1 1 1 km STORE c#"),
        ("RPUSH v", "SORT v ALPHA STORE c#"),
        ("RPUSH names 1; SET v1", "SORT names GET v* STORE c#"),
    ] {
        run(&mut connection, &format!("FLUSHALL; {source} {}", "x".repeat(MB)));
        let replies = run(&mut connection, &repeated(template, 60));
        let done = replies.iter().take_while(|reply| !matches!(reply, Reply::Error(_))).count();
        assert!((3..24).contains(&done), "{template}: {done} commands ran");
        assert_eq!(replies[done].text(), OOM, "{template}");
        assert_near_limit(&mut connection, template);
    }
}

#[test]
#[ignore = "long"]
fn wildcard_paths_and_new_pages_of_filters_get_oom_once_the_limit_is_reached() {
    let cluster = start(1, "noeviction");
    let mut connection = cluster.nodes[0].connect();
    let items: String = (0..100).map(|item| format!(" #:{item}")).collect();
    for (setup, template) in [
        (format!("JSON.SET k $ [{}[]]", "[],".repeat(999)), format!("JSON.ARRAPPEND k $[*] \"{}\"", "x".repeat(600))),
        (repeated("BF.RESERVE k# 0.0001 3000000", 40), format!("BF.MADD k#{items}")),
    ] {
        run(&mut connection, &format!("FLUSHALL; {setup}"));
        assert_eq!(run(&mut connection, &repeated(&template, 40))[39].text(), OOM, "{setup:.20}");
        assert_near_limit(&mut connection, &template);
    }
}

#[test]
fn a_filter_that_could_never_fit_is_not_created() {
    let cluster = start(1, "allkeys-lru");
    let mut connection = cluster.nodes[0].connect();
    let replies = run(&mut connection, "BF.RESERVE k 0.01 9000000; BF.INSERT k CAPACITY 9000000 ITEMS a; EXISTS k");
    assert_eq!(replies.iter().map(Reply::text).collect::<Vec<_>>(), [OOM, OOM, "0"]);

    let replies = run(&mut connection, "BF.RESERVE k 0.01 7000000; BF.SCANDUMP k 0; CONFIG SET maxmemory 5mb");
    let Reply::Bulk(header) = replies[1].items()[1].clone() else { panic!("{replies:?}") };
    assert_eq!(connection.call(&[&b"BF.LOADCHUNK"[..], b"copy", b"1", &header]).unwrap().text(), OOM);
}

#[test]
#[ignore = "long"]
fn deferred_commands_run_once_and_in_order_at_any_node() {
    let cluster = start(3, "noeviction");
    for node in &cluster.nodes {
        let mut connection = node.connect();
        run(&mut connection, "FLUSHALL; SETRANGE v 5999999 x");
        // Each copy passes the limit, and the delete after it frees the memory again.
        for (template, width) in
            [("COPY v c; STRLEN c; DEL c; INCR a", 4), ("COPY v c; STRLEN c; DEL c; INCR b; PING", 5)]
        {
            for (round, replies) in (1..).zip(run(&mut connection, &repeated(template, 30)).chunks(width)) {
                assert_eq!(replies[..4], [1, 6_000_000, 1, round].map(Reply::Integer), "{template}");
            }
        }
    }
}

#[test]
fn eviction_keeps_pace_with_amplifying_writes() {
    let cluster = start(1, "allkeys-lru");
    let mut connection = cluster.nodes[0].connect();
    let keys = repeated("c#", 100).replace(';', " ");
    let replies = run(&mut connection, &format!("{}; EXISTS {keys}", repeated("SETRANGE c# 999999 x", 100)));
    assert_eq!(replies[..100], vec![Reply::Integer(1_000_000); 100]);
    assert!(matches!(replies[100], Reply::Integer(8..=11)), "{:?}", replies[100]);
}

#[test]
fn a_transaction_or_script_that_outgrows_the_limit_is_refused_whole() {
    let cluster = start(1, "noeviction");
    let mut connection = cluster.nodes[0].connect();
    run(&mut connection, "SETRANGE v 999999 x");
    let replies = run(&mut connection, &format!("MULTI; {}; EXEC", repeated("COPY v c#", 100)));
    assert_eq!(replies[101].text(), OOM);
    let script = "for n = 1, 100 do redis.call('COPY', 'v', 'c' .. n) end";
    assert_eq!(connection.call(&["EVAL", script, "1", "v"]).expect("a reply").text(), OOM);
    assert_eq!(run(&mut connection, "DBSIZE"), [Reply::Integer(1)]);
    run(&mut connection, &repeated("MULTI; COPY v c#; EXEC", 100));
    assert_near_limit(&mut connection, "many small transactions");
}

#[test]
fn edits_within_a_string_need_no_free_memory() {
    let cluster = start(1, "noeviction");
    let mut connection = cluster.nodes[0].connect();
    run(&mut connection, &format!("SET v {}", "x".repeat(7 * MB)));
    let edits: Vec<_> = (0..50).map(|piece| format!("SETBIT v {} 1", piece * MB)).collect();
    assert_eq!(run(&mut connection, &edits.join(";")), vec![Reply::Integer(0); 50]);
}
