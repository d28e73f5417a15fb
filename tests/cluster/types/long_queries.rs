//! Queries and writes that read much stay out of other clients' way. `bench/sweep/stalls` measures their times.

use std::io::Write;
use std::time::Duration;

use kvorum_keyspace::Dice;

use crate::harness::copies::field;
use crate::harness::flags::PLAIN;
use crate::harness::requests::{check, commands, connect, say};
use crate::harness::{Cluster, Connection, LONG_WAIT, eventually};

fn figure(connection: &mut Connection, name: &str) -> f64 {
    field(&say(connection, "INFO"), name).parse().expect("a number")
}

fn applied(client: &mut Connection) -> String {
    let info = say(client, "INFO");
    field(&info, "group_1").split(',').find(|pair| pair.starts_with("applied=")).expect("a replica").to_owned()
}

fn run_script(connection: &mut Connection, script: &str) {
    assert_eq!(connection.call(&["EVAL", script, "1", "k"]).expect("answers").text(), "(nil)");
}

#[test]
#[ignore = "long"]
fn a_slow_query_holds_up_only_the_writes_and_searches_of_its_own_index() {
    const WRITE_COUNT: usize = 12_000;
    let cluster = Cluster::start(1, PLAIN);
    let [client, slow] = &mut [(); 2].map(|()| connect(&cluster.nodes[0]));
    check(
        client,
        &[("FT.CREATE big PREFIX 1 b: SCHEMA t TAG", "OK"), ("FT.CREATE tiny PREFIX 1 t: SCHEMA t TAG", "OK")],
    );
    run_script(client, "for n = 1, 3000 do redis.call('HSET', 'b:' .. n, 't', 'x') end");
    assert_eq!(say(client, "FT.SEARCH big * LIMIT 0 0"), "3000");

    // Each row joins its group a million times, so the query runs into its time limit of 30 s.
    let list = format!("split('{}')", "a,".repeat(1000));
    let before = figure(client, "used_cpu_user");
    let endless = format!("FT.AGGREGATE big * TIMEOUT 0 APPLY {list} AS x APPLY @x AS y GROUPBY 2 @x @y");
    slow.send_raw(&commands(&endless)).unwrap();
    eventually(LONG_WAIT, String::new, || {
        std::thread::sleep(Duration::from_millis(100));
        figure(client, "used_cpu_user") > before + 0.5
    });
    let writes: Vec<_> = (0..WRITE_COUNT).map(|number| format!("HSET b:new{number} t x")).collect();
    let mut writer = std::net::TcpStream::connect(cluster.nodes[0].address()).unwrap();
    let writing = std::thread::spawn(move || (writer.write_all(&commands(&writes.join(";"))), writer));
    let key_count = |client: &mut Connection| say(client, "DBSIZE").parse::<usize>().unwrap();
    eventually(LONG_WAIT, String::new, || key_count(client) >= 3000 + 4096);

    for round in 1..=20 {
        assert_eq!(say(client, "SET other 1 ; MULTI ; INCR other ; EXEC"), "OK ; OK ; QUEUED ; 2");
        let found = say(client, &format!("HSET t:{round} t x ; FT.SEARCH tiny @t:{{x}} LIMIT 0 0"));
        assert_eq!(found, format!("1 ; {round}"));
    }
    assert!(key_count(client) < 3000 + WRITE_COUNT, "the writer of the busy index waits");
    slow.set_timeout(Duration::from_millis(1));
    assert!(slow.receive().is_err(), "the query is still running");
    drop(cluster);
    drop(writing.join());
}

#[test]
#[ignore = "ci"]
fn ci_writers_that_have_waited_for_a_slow_query_go_on_and_are_indexed() {
    let cluster = Cluster::start(1, PLAIN);
    let [client, slow] = &mut [(); 2].map(|()| connect(&cluster.nodes[0]));
    check(client, &[("FT.CREATE big PREFIX 1 b: SCHEMA t TAG", "OK")]);
    run_script(client, "for n = 1, 1000 do redis.call('HSET', 'b:' .. n, 't', 'old') end");
    let list = format!("split('{}')", "a,".repeat(1000));
    let query = format!("FT.AGGREGATE big * TIMEOUT 1500 APPLY {list} AS x APPLY @x AS y GROUPBY 2 @x @y");
    slow.send_raw(&commands(&query)).unwrap();
    for round in 0..10 {
        let writes: Vec<_> = (1..=1000).map(|number| format!("HSET b:{} t new", 1000 * round + number)).collect();
        assert!(!say(client, &writes.join(" ; ")).contains("ERR"));
    }
    assert_eq!(say(client, "FT.SEARCH big @t:{new} LIMIT 0 0 ; FT.SEARCH big @t:{old} LIMIT 0 0"), "10000 ; 0");
    assert_eq!(slow.receive().unwrap().text(), "Timeout limit was reached");
}

/// Sums of tenths depend on their order unless they are exact.
fn check_reductions(cluster: &Cluster) {
    let mut writer = cluster.client();
    let client = &mut connect(&cluster.nodes[cluster.nodes.len() - 1]);
    check(client, &[("FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC t TAG", "OK")]);
    for number in 0..60 {
        let value = ["0.1", "1e15", "-1e15"][number % 3];
        let tag = number % 2;
        for line in
            [format!("HSET d:{number} n {value} t {tag}"), format!("TS.ADD s:{number} 5 {value} LABELS t {tag}")]
        {
            assert!(!writer.call(&line.split(' ').collect::<Vec<_>>()).expect("a reply").text().contains("ERR"));
        }
    }
    let grouped = "FT.AGGREGATE i * LOAD 1 __key GROUPBY 1 @t REDUCE SUM 1 @n AS s REDUCE FIRST_VALUE 1 @__key AS k";
    assert_eq!(say(client, grouped), "2 t 0 s 1 k d:0 t 1 s 1 k d:1");
    assert_eq!(say(client, "FT.AGGREGATE i * LOAD 1 __key SORTBY 1 @n LIMIT 1 1"), "60 __key d:14 n -1000000000000000");
    assert_eq!(say(client, "TS.MRANGE - + FILTER t=(0,1) GROUPBY t REDUCE sum"), "t=0  5 1 t=1  5 1");
}

#[test]
#[ignore = "long"]
fn groups_reduce_their_own_rows_and_series_to_one_exact_result() {
    check_reductions(&Cluster::start(3, &["--groups", "3"]));
}

#[test]
#[ignore = "long"]
fn many_samples_in_one_command_make_no_snapshot_due() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[("TS.CREATE k", "OK")]);
    for round in 0..60 {
        let samples: String =
            (0..2000).map(|number| format!(" k {} 20.5", 1_700_000_000 + 2000 * round + number)).collect();
        assert!(!say(client, &format!("TS.MADD{samples}")).contains("ERR"));
    }
    assert!(!say(client, "BGREWRITEAOF").contains("ERR"));
    let snapshot_count = || cluster.nodes[0].log().lines().filter(|line| line.contains("wrote a snapshot")).count();
    eventually(LONG_WAIT, || cluster.nodes[0].log(), || snapshot_count() > 0);
    assert!(snapshot_count() <= 2, "{}", cluster.nodes[0].log());
}

#[test]
#[ignore = "long"]
fn late_samples_leave_the_same_buckets_in_one_command_and_in_a_pipeline() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    let mut dice = Dice::new(84);
    let rules = [("twa", 10_000), ("avg", 70), ("countnan", 500)];
    for key in ["{a}", "{b}"] {
        check(client, &[(&format!("TS.CREATE {key} DUPLICATE_POLICY BLOCK RETENTION 50000"), "OK")]);
        for (name, duration) in rules {
            let rule = format!("TS.CREATE {key}{name} ; TS.CREATERULE {key} {key}{name} AGGREGATION {name} {duration}");
            check(client, &[(&rule, "OK ; OK")]);
        }
        run_script(client, &format!("for n = 1, 9000 do redis.call('TS.ADD', '{key}', 5 * n, n % 11) end"));
    }
    for round in 0..4 {
        // Runs of neighbouring samples, among them duplicates, new ones, old ones and writes to a destination.
        let mut time = 0;
        let mut samples = Vec::new();
        for _ in 0..600 {
            time = if dice.below(25) == 0 { dice.below(46_000 + 4000 * round) } else { time + dice.below(9) };
            let suffix = if dice.below(50) == 0 { "avg" } else { "" };
            samples.push(format!("{suffix} {time} {}", ["1.5", "-3", "8", "nan"][dice.below(4)]));
        }
        let together: String = samples.iter().map(|sample| format!(" {{a}}{sample}")).collect();
        let apart: Vec<_> = samples.iter().map(|sample| format!("TS.MADD {{b}}{sample}")).collect();
        assert_eq!(say(client, &format!("TS.MADD{together}")), say(client, &apart.join(" ; ")).replace(" ; ", " "));
        for name in ["", "twa", "avg", "countnan"] {
            let [together, apart] = ["{a}", "{b}"].map(|key| say(client, &format!("TS.RANGE {key}{name} - + LATEST")));
            assert!(together == apart && !together.is_empty(), "{name} in round {round}");
        }
    }
}

#[test]
fn the_longest_stretch_names_its_command_until_the_statistics_are_reset() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    // A pipeline of requests that list the command table is work on the worker.
    eventually(LONG_WAIT, String::new, || {
        say(client, "CONFIG RESETSTAT");
        say(client, &["COMMAND DOCS"; 10].join(" ; "));
        field(&say(client, "INFO stats"), "worker_stretch_command") == "command|docs"
    });
    assert!(figure(client, "worker_stretch_max_usec") > 0.0);
    let is_shown = |line: &str| line.strip_prefix("kvorum_worker_stretch_seconds ").is_some_and(|value| value != "0");
    eventually(LONG_WAIT, String::new, || cluster.nodes[0].ask_http("/metrics").lines().any(is_shown));
    eventually(LONG_WAIT, String::new, || {
        say(client, "CONFIG RESETSTAT");
        field(&say(client, "INFO stats"), "worker_stretch_command") != "command|docs"
    });
}

#[test]
#[ignore = "long"]
fn a_sort_with_many_lookups_takes_an_entry_and_answers_like_the_write() {
    let cluster = Cluster::start(3, PLAIN);
    let leader = &mut connect(&cluster.nodes[cluster.leader_of("absent")]);
    run_script(leader, "for n = 1, 20000 do redis.call('RPUSH', 'k', n) end");
    check(leader, &[("MSET w7 -2 w9 -1 v7 seven", "OK")]);
    let before = applied(leader);
    let sort = "k BY w* LIMIT 0 3 GET # GET v*";
    let sorted = say(leader, &format!("SORT_RO {sort}"));
    eventually(LONG_WAIT, || "the read has left the worker".to_owned(), || applied(leader) != before);
    assert_eq!(sorted, "7 seven 9 (nil) 1 (nil)");
    for node in &cluster.nodes {
        let client = &mut connect(node);
        let replies =
            say(client, &format!("SORT_RO {sort} ; SORT {sort} ; SORT_RO {sort} ; SORT_RO k BY w* LIMIT 1 1"));
        assert_eq!(replies, format!("{sorted} ; {sorted} ; {sorted} ; 9"));
    }
}

/// The names k1 to k`count`.
fn many_names(count: usize) -> String {
    (1..=count).map(|number| format!(" k{number}")).collect()
}

#[test]
#[ignore = "long"]
fn a_read_of_many_keys_takes_an_entry_and_keeps_its_place_in_the_pipeline() {
    let keys = many_names(40_000);
    let large = "v".repeat(20_000);
    for groups in ["1", "2"] {
        let cluster = Cluster::start(3, &[PLAIN, &["--groups", groups]].concat());
        for node in &cluster.nodes {
            let client = &mut connect(node);
            check(client, &[(&format!("MSET k1 old k2 {large}"), "OK")]);
            let replies = say(client, &format!("MGET{keys} ; SET k3 new ; EXISTS{keys} ; DEL{keys} ; GET k1"));
            let expected = format!("old {large}{} ; OK ; 3 ; 3 ; (nil)", " (nil)".repeat(39_998));
            assert!(replies == expected, "{groups} groups: {replies:.100}");
            let before = applied(client);
            assert_eq!(say(client, &format!("EXISTS{keys}")), "0");
            eventually(LONG_WAIT, || "the read has taken an entry".to_owned(), || applied(client) != before);
        }
    }
}

#[test]
#[ignore = "long"]
fn many_watches_and_subscriptions_hold_and_end_like_a_few() {
    let cluster = Cluster::start(3, PLAIN);
    let names = many_names(20_000);
    for node in &cluster.nodes {
        let [mut client, mut other] = [(); 2].map(|()| connect(node));
        for (ending, result) in [("PING", "(nil)"), ("UNWATCH", "OK")] {
            assert_eq!(say(&mut client, &format!("WATCH{names}")), "OK");
            check(&mut other, &[("SET k20000 v", "OK")]);
            say(&mut client, ending);
            assert_eq!(say(&mut client, "MULTI ; SET a b ; EXEC"), format!("OK ; QUEUED ; {result}"));
        }
        assert_eq!(say(&mut client, &format!("SUBSCRIBE{names}")), "subscribe k1 1");
        (2..=20_000)
            .for_each(|count| assert_eq!(client.receive().unwrap().text(), format!("subscribe k{count} {count}")));
        say(&mut other, "PUBLISH k20000 news");
        assert_eq!(client.receive().unwrap().text(), "message k20000 news");
        drop(client);
        eventually(LONG_WAIT, || node.log(), || figure(&mut other, "pubsub_channels") == 0.0);
    }
}

#[test]
#[ignore = "ci"]
fn ci_waiters_with_many_keys_are_served_in_order_and_leave_nothing() {
    let cluster = Cluster::start(1, PLAIN);
    let names = many_names(20_000);
    let [mut first, mut second, mut other] = [(); 3].map(|()| connect(&cluster.nodes[0]));
    std::thread::scope(|scope| {
        for (client, count, expected) in [(&mut first, 1.0, "k9999 a"), (&mut second, 2.0, "k9999 b")] {
            let request = format!("BLPOP{names} k1 0");
            scope.spawn(move || assert_eq!(say(client, &request), expected));
            eventually(LONG_WAIT, String::new, || figure(&mut other, "blocked_clients") == count);
        }
        check(&mut other, &[("FLUSHALL", "OK"), ("RPUSH k9999 a b", "2")]);
    });
    eventually(LONG_WAIT, String::new, || figure(&mut other, "total_blocking_keys") == 0.0);
}

#[test]
#[ignore = "long"]
fn reads_that_keep_only_some_of_their_input_give_the_whole_answer() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    let numbers: Vec<_> = (0..70_000).map(|number| (number * 7919 % 50_000).to_string()).collect();
    assert_eq!(say(client, &format!("RPUSH k {}", numbers.join(" "))), "70000");
    for options in ["LIMIT 5 20", "ALPHA DESC LIMIT 900 3 GET #", "LIMIT 0 0"] {
        assert_eq!(say(client, &format!("SORT_RO k {options}")), say(client, &format!("SORT k {options}")));
    }
    let objects: Vec<_> = numbers[..5000].iter().map(|number| format!(r#"{{"n":{number}}}"#)).collect();
    assert_eq!(say(client, &format!("JSON.SET j $ [{}]", objects.join(","))), "OK");
    for path in ["$..n", "$[*].n", "$[?@.n>=0].n"] {
        assert_eq!(say(client, &format!("JSON.GET j {path}")), format!("[{}]", numbers[..5000].join(",")));
        assert_eq!(say(client, &format!("JSON.TYPE j {path}")), vec!["integer"; 5000].join(" "));
    }
    assert_eq!(say(client, "JSON.GET j ..n"), "0");
}
