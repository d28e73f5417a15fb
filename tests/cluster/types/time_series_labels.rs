//! Queries of time series by label on real nodes. The unit tests in `by_label/` cover the filters themselves.

use std::io::Read;

use crate::harness::flags::PLAIN;
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::proxies::start_proxy;
use crate::harness::requests::{check, connect, say};
use crate::harness::users::log_in;
use crate::harness::{Cluster, Connection, LIMIT, Node, eventually};

/// Gives the series `s:10` to `s:29` their number at time 1, and the label `parity`.
fn three_groups(mode: &[&str]) -> Cluster {
    let cluster = Cluster::start(3, &[mode, &["--groups", "3", "--park-ms-max", "30000"]].concat());
    let mut client = cluster.client();
    for number in 10..30 {
        let line = format!("TS.ADD s:{number} 1 {number} LABELS set all parity {}", ["even", "odd"][number % 2]);
        assert_eq!(client.call(&line.split(' ').collect::<Vec<_>>()).expect("answers").text(), "1");
    }
    cluster
}

#[track_caller]
fn expect(connection: &mut Connection, cases: &[(&str, &str)]) {
    for (requests, expected) in cases {
        assert_eq!(say(connection, requests).split_whitespace().collect::<Vec<_>>().join(" "), *expected, "{requests}");
    }
}

#[test]
#[ignore = "long"]
fn every_node_and_proxy_answers_for_the_whole_cluster_in_cluster_mode_too() {
    let cluster = three_groups(&[]);
    let proxy = start_proxy(&cluster, &[]);
    let odd = (11..30).step_by(2).map(|number| format!("s:{number}"));
    let odd = odd.collect::<Vec<_>>().join(" ");
    for node in cluster.nodes.iter().chain([&proxy]) {
        let sums = "TS.MRANGE - + FILTER set=all GROUPBY parity REDUCE sum";
        let cases = [("TS.QUERYINDEX parity=odd", &odd[..]), (sums, "parity=even 1 190 parity=odd 1 200")];
        expect(&mut connect(node), &cases);
    }
}

#[test]
#[ignore = "long"]
fn a_query_sees_each_acknowledged_write_once_through_a_move_a_failover_and_a_restart() {
    let mut cluster = three_groups(PLAIN);
    let mut number = 100;
    let mut write_and_find = |node: &Node| {
        number += 1;
        let write = format!("TS.ALTER s:10 LABELS set all round {number} ; TS.ADD s:10 {number} 7");
        let count = "TS.MRANGE 1 1 FILTER set=all GROUPBY set REDUCE count";
        let requests = format!("{write} ; TS.MGET FILTER round={number} ; {count}");
        expect(&mut connect(node), &[(&requests, &format!("OK ; {number} ; s:10 {number} 7 ; set=all 1 20"))]);
    };
    let (slot, group) = place(&cluster, 0, "s:10").unwrap();
    let other = if group == "1" { "2" } else { "1" };
    start_move(&cluster, &slot, other);
    let has_moved = || {
        write_and_find(&cluster.nodes[0]);
        place(&cluster, 0, "s:10").is_some_and(|(_, owner)| owner == other)
    };
    eventually(LIMIT, || "the move".to_owned(), has_moved);
    wait_moved(&cluster, &["s:10"], other);
    write_and_find(&cluster.nodes[1]);

    let leader = cluster.leader_of("{s:10}absent");
    cluster.nodes[leader].kill();
    write_and_find(&cluster.nodes[(leader + 1) % 3]);
    [1, 2].into_iter().for_each(|step| cluster.nodes[(leader + step) % 3].kill());
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    write_and_find(&cluster.nodes[leader]);
}

#[test]
fn the_options_shape_the_reply_in_both_protocols() {
    let cluster = Cluster::start(1, PLAIN);
    let cases = [
        ("TS.CREATE {t}a LABELS room hall unit C ; TS.CREATE b LABELS room hall", "OK ; OK"),
        ("TS.CREATE {t}sum LABELS rollup yes ; TS.CREATERULE {t}a {t}sum AGGREGATION sum 10", "OK ; OK"),
        ("TS.MADD {t}a 1 1 {t}a 2 2 {t}a 11 4 b 2 8 b 3 nan", "1 2 11 2 3"),
        ("TS.MGET WITHLABELS FILTER room=hall unit!=", "{t}a room hall unit C 11 4"),
        ("TS.MGET SELECTED_LABELS UNIT FILTER room=(hall,attic)", "b UNIT (nil) 3 NaN {t}a unit C 11 4"),
        ("TS.MGET FILTER rollup=yes ; TS.MGET LATEST FILTER rollup=yes", "{t}sum 0 3 ; {t}sum 10 4"),
        ("TS.MREVRANGE - + LATEST FILTER rollup=yes", "{t}sum 10 4 0 3"),
        ("TS.MRANGE - + FILTER_BY_VALUE 2 9 COUNT 1 FILTER room=hall", "b 2 8 {t}a 2 2"),
        ("TS.MRANGE - + AGGREGATION min,max 10 FILTER unit=C", "{t}a 0 1 2 10 4 4"),
        ("TS.MREVRANGE - + COUNT 3 FILTER room=hall GROUPBY room REDUCE sum", "room=hall 11 4 3 NaN 2 10"),
        (
            "TS.MRANGE 2 3 WITHLABELS FILTER room=hall GROUPBY room REDUCE count",
            "room=hall room hall __reducer__ count __source__ b,{t}a 2 2 3 0",
        ),
        ("TS.MRANGE 1 1 FILTER room=hall GROUPBY unit REDUCE max", "unit=C 1 1"),
    ];
    expect(&mut connect(&cluster.nodes[0]), &cases);
    for (request, expected) in [
        ("TS.QUERYINDEX unit=C", "~1 $4 {t}a"),
        ("TS.MGET SELECTED_LABELS x FILTER unit=C", "%1 $4 {t}a *2 %1 $1 x _ *2 :11 ,4"),
        ("TS.MRANGE 1 2 AGGREGATION sum 5 FILTER unit=C", "%1 $4 {t}a *3 %0 %1 $11 aggregators *1 $3 sum *1 *2 :0 ,3"),
        (
            "TS.MRANGE 1 1 WITHLABELS FILTER unit=C GROUPBY unit REDUCE max",
            "%1 $6 unit=C *4 %1 $4 unit $1 C %1 $8 reducers *1 $3 max %1 $7 sources *1 $4 {t}a *1 *2 :1 ,1",
        ),
    ] {
        let mut resp3 = connect(&cluster.nodes[0]);
        let mut replies = String::new();
        resp3.send_raw(format!("HELLO 3\r\nPING\r\n{request}\r\nQUIT\r\n").as_bytes()).unwrap();
        resp3.reader().read_to_string(&mut replies).unwrap();
        assert!(replies.replace("\r\n", " ").ends_with(&format!("+PONG {expected} +OK ")), "{request}: {replies}");
    }
}

#[test]
fn queries_follow_every_way_in_which_a_key_changes_and_respect_key_patterns() {
    let module = ["--loadmodule", "/modules/redistimeseries.so", "--ts-duplicate-policy", "BLOCK"];
    let cluster = Cluster::start(1, &[PLAIN, &module].concat());
    let client = &mut connect(&cluster.nodes[0]);
    assert!(say(client, "MODULE LIST").contains("name timeseries ver 80800"));
    for (writes, expected) in [
        ("TS.CREATE a LABELS k v ; TS.INCRBY b 1 LABELS k v ; TS.CREATE c LABELS k other", "a b"),
        ("RENAME a d ; COPY b c REPLACE", "b c d"),
        ("SET b text ; TS.ALTER c LABELS", "d"),
        ("MULTI ; TS.ALTER c LABELS k v ; DEL d ; EXEC", "c"),
        ("EVAL return(redis.call('ts.add','e',1,1,'labels','k','v')) 0 ; MOVE c 1", "e"),
        ("SELECT 1", "c"),
        ("SWAPDB 0 1", "e"),
        ("FLUSHDB", ""),
        ("SELECT 0 ; TS.CREATE secret LABELS k v ; TS.CREATE brief LABELS k v", "brief c secret"),
    ] {
        say(client, writes);
        expect(client, &[("TS.QUERYINDEX k=v", expected)]);
    }
    check(client, &[("PEXPIRE brief 20 ; ACL SETUSER app on >sesame +@timeseries %R~c %W~secret", "1 ; OK")]);
    eventually(LIMIT, || "expiry".to_owned(), || say(client, "TS.QUERYINDEX k=v") == "c secret");
    let app = &mut log_in(&cluster.nodes[0], "app");
    expect(app, &[("TS.QUERYINDEX k=v", "c")]);
    check(app, &[("TS.MGET FILTER k=v", "NOPERM"), ("TS.MRANGE - + FILTER k=v GROUPBY k REDUCE sum", "NOPERM")]);
    check(client, &[("TS.ALTER secret LABELS k v hidden yes", "OK")]);
    check(app, &[("TS.MRANGE - + FILTER k=v hidden=", "c")]);
    for (requests, expected) in [
        ("MULTI ; TS.QUERYINDEX k=v ; TS.QUERYINDEX hidden=yes ; EXEC", "QUEUED ; c secret secret"),
        ("MULTI ; DEL c ; TS.QUERYINDEX k=v ; EXEC", "may hold nothing but searches"),
        ("EVAL return(redis.call('ts.queryindex','k=v')) 0", "not allowed from script"),
    ] {
        let replies = say(client, requests);
        assert!(replies.contains(expected), "{requests}: {replies}");
    }
}

#[test]
fn a_result_that_outgrows_its_first_allowance_is_complete() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    let long = "x".repeat(400_000);
    (0..5).for_each(|key| check(client, &[(&format!("TS.CREATE {key} LABELS k v long {long}"), "OK")]));
    let reply = client.call(&["TS.MGET", "WITHLABELS", "FILTER", "k=v"]).unwrap();
    assert_eq!(reply.items().iter().filter(|series| series.text().contains(&long)).count(), 5);
}
