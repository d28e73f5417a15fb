//! A pipeline that mixes plain commands, scripts, transactions and messages takes a commit or two, and scripts that write
//! nothing take none. `tests/differential` compares the replies of such pipelines with Redis's.

use crate::harness::flags::PLAIN;
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::{next, send, subscriber, tracker};
use crate::harness::queries::wait_for_info;
use crate::harness::requests::say;
use crate::harness::{Cluster, Connection, Node, Reply, WAIT, encode, eventually};

const PAIR_COUNT: usize = 100;
/// On a busy machine an evaluation runs out of time, or a pipeline arrives in pieces. The best of so many tries counts.
const TRY_COUNT: usize = 5;
const INCREMENT: &str = "EVAL return(redis.call('incr',KEYS[1])) 1";
const READ: &str = "EVAL return(redis.call('get',KEYS[1])) 1";
const LIBRARY: &str = "#!lua name=counting\n\
    redis.register_function('increment', function(keys) return redis.call('incr', keys[1]) end)";

/// The index of the last entry of each group.
fn last_entries(cluster: &Cluster) -> Vec<u64> {
    let of_node = |node: &Node| -> Vec<u64> {
        let info = node.ask(&["INFO", "everything"]).text();
        let indexes =
            info.lines().filter(|line| line.starts_with("group_")).filter_map(|line| line.split_once("applied="));
        indexes
            .map(|(_, rest)| rest.split(',').next().and_then(|index| index.parse().ok()).expect("an index"))
            .collect()
    };
    let newest =
        |one: Vec<u64>, other: Vec<u64>| one.into_iter().zip(other).map(|(one, other)| one.max(other)).collect();
    cluster.nodes.iter().map(of_node).reduce(newest).expect("a node")
}

/// The entries that `run` takes in the group that needs most, at best. It stops trying once that is within `goal`.
fn entries_of(cluster: &Cluster, goal: u64, mut run: impl FnMut()) -> u64 {
    let mut best = u64::MAX;
    for _ in 0..TRY_COUNT {
        let before = last_entries(cluster);
        run();
        best = best.min(
            last_entries(cluster).iter().zip(before).map(|(after, before)| after - before).max().expect("a group"),
        );
        if best <= goal {
            break;
        }
    }
    best
}

/// `count` copies of the requests, with the copy's number in place of each `#`.
fn repeated(requests: &str, count: usize) -> String {
    (0..count).map(|number| requests.replace('#', &number.to_string())).collect::<Vec<_>>().join(" ; ")
}

#[track_caller]
fn check_entries(cluster: &Cluster, client: &mut Connection, requests: &str, entries_max: u64) {
    let pipeline = repeated(requests, PAIR_COUNT);
    let entries = entries_of(cluster, entries_max, || {
        let replies = say(client, &pipeline);
        assert!(!replies.contains("ERR") && !replies.contains("CROSSSLOT"), "{requests}: {replies}");
    });
    assert!(entries <= entries_max, "{requests}: {entries} entries");
}

/// What follows a SET in each pair, without ending the pipeline's run or batch.
fn sharing_a_commit() -> Vec<String> {
    let plain = ["GET k#", "PUBLISH news #", "SPUBLISH news #", "PING", "ECHO #", "TIME", "XREAD STREAMS s# 0"];
    let transactions = ["MULTI ; INCR n# ; EXEC", "MULTI ; GET n# ; INCR n# ; EXEC", "MULTI ; INCR n# ; DISCARD"];
    let scripts = [format!("{INCREMENT} n#"), format!("{READ} k#"), "FCALL increment 1 n#".to_owned()];
    let all = format!("{INCREMENT} n# ; GET n# ; PUBLISH news # ; MULTI ; INCR n# ; EXEC ; PING");
    plain.into_iter().chain(transactions).map(str::to_owned).chain(scripts).chain([all]).collect()
}

#[test]
#[ignore = "timed"]
fn timed_any_mix_takes_a_commit_or_two_at_the_leader_and_forwarded() {
    let cluster = Cluster::start(3, PLAIN);
    let leader = cluster.leader_of("k");
    let proxy = start_proxy(&cluster, &[]);
    assert_eq!(proxy.ask(&["FUNCTION", "LOAD", LIBRARY]).text(), "counting");
    let with_one_group = ["MGET k# n#", "DEL a# b#", "EVAL return(1) 0", "MULTI ; INCR n# ; PUBLISH news # ; EXEC"];
    for node in [&cluster.nodes[leader], &cluster.nodes[(leader + 1) % 3], &proxy] {
        let client = &mut node.connect();
        for other in sharing_a_commit().iter().map(String::as_str).chain(with_one_group) {
            check_entries(&cluster, client, &format!("SET k# v ; {other}"), 3);
        }
        check_entries(&cluster, client, &format!("GET k# ; {INCREMENT} n#"), 3);
    }
}

#[test]
#[ignore = "timed"]
fn timed_appends_to_short_strings_of_a_large_document_share_their_commits() {
    let cluster = Cluster::start(1, &["--memory-limit", "96mb"]);
    let client = &mut cluster.nodes[0].connect();
    let strings = format!(" \"{}\"", "s".repeat(400)).repeat(300);
    assert_eq!(say(client, "JSON.SET k $ []"), "OK");
    (0..100).for_each(|_| drop(say(client, &format!("JSON.ARRAPPEND k ${strings}"))));
    assert_eq!(say(client, "JSON.ARRLEN k $"), "30000");
    check_entries(&cluster, client, "JSON.STRAPPEND k $[#] \"more\"", 3);
}

#[test]
#[ignore = "timed"]
fn timed_any_mix_takes_a_commit_or_two_in_each_of_several_groups() {
    let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--groups", "3"]);
    assert_eq!(cluster.nodes[0].ask(&["FUNCTION", "LOAD", LIBRARY]).text(), "counting");
    let client = &mut cluster.nodes[0].connect();
    for other in sharing_a_commit() {
        check_entries(&cluster, client, &format!("SET k# v ; {other}"), 3);
    }
    let counted = say(client, &repeated(&format!("SET c# # ; {INCREMENT} c# ; INCR c# ; {READ} c#"), PAIR_COUNT));
    let expected = (0..PAIR_COUNT).map(|number| format!("OK ; {} ; {1} ; {1}", number + 1, number + 2));
    assert_eq!(counted, expected.collect::<Vec<_>>().join(" ; "));
}

#[test]
#[ignore = "timed"]
fn timed_only_barriers_blocking_commands_and_sorts_take_a_commit_for_each_write_ahead_of_them() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    for other in ["SELECT 0", "DBSIZE", "UNWATCH", "CLIENT ID", "SCRIPT EXISTS a", "WAIT 0 0", "SORT_RO list"] {
        let pipeline = repeated(&format!("SET k v ; {other}"), 10);
        assert_eq!(entries_of(&cluster, 10, || drop(say(client, &pipeline))), 10, "{other}");
    }
    let pipeline = repeated("RPUSH list a ; BLPOP list 0", 10);
    assert_eq!(entries_of(&cluster, 20, || drop(say(client, &pipeline))), 20);
}

#[test]
#[ignore = "timed"]
fn timed_large_values_of_one_pipeline_share_entries() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    let pipeline = repeated(&format!("SET k# {}", "v".repeat(100_000)), 200);
    let entries = entries_of(&cluster, 50, || assert_eq!(say(client, &pipeline), ["OK"; 200].join(" ; ")));
    assert!(entries <= 50, "{entries}");
}

#[test]
#[ignore = "long"]
fn scripts_and_transactions_that_write_nothing_take_no_entry() {
    for flags in [PLAIN, &["--cluster-enabled", "no", "--read-mode", "read-index"]] {
        let cluster = Cluster::start(3, flags);
        let leader = cluster.leader_of("k");
        for node in [&cluster.nodes[leader], &cluster.nodes[(leader + 1) % 3]] {
            let client = &mut node.connect();
            assert_eq!(say(client, "SET k v EX 1000"), "OK");
            for (requests, expected) in [
                (format!("{READ} k"), "v"),
                ("EVAL_RO return(redis.call('exists',KEYS[1])) 1 k ; GET k".to_owned(), "1 ; v"),
                ("EVAL return(redis.call('keys','*')) 0".to_owned(), "k"),
                ("MULTI ; GET k ; STRLEN k ; EXEC".to_owned(), "OK ; QUEUED ; QUEUED ; v 1"),
                ("WATCH k ; MULTI ; GET k ; EXEC".to_owned(), "OK ; OK ; QUEUED ; v"),
            ] {
                let one_by_one = || (0..10).for_each(|_| assert_eq!(say(client, &requests), expected));
                assert_eq!(entries_of(&cluster, 0, one_by_one), 0, "{requests}");
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn a_script_says_that_a_key_or_field_has_expired_only_through_the_log() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    let field = "EVAL return(redis.call('hget',KEYS[1],'f')) 1 h";
    for (write, read) in
        [("SET k v PX 30", format!("{READ} k")), ("HSET h f v g v ; HPEXPIRE h 30 FIELDS 1 f", field.to_owned())]
    {
        say(client, write);
        let written = last_entries(&cluster);
        let mut was_there = false;
        while say(client, &read) == "v" {
            was_there = true;
        }
        assert!(!was_there || last_entries(&cluster) > written, "{write}");
    }
}

#[test]
#[ignore = "long"]
fn a_tracking_client_hears_of_a_change_to_what_an_unlogged_script_has_read() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let cache = &mut tracker(node, "");
    node.ask(&["SET", "k", "old"]);
    send(cache, &format!("{READ} k"));
    assert_eq!(next(cache), "old");
    node.ask(&["SET", "k", "new"]);
    assert_eq!(next(cache), ">invalidate k");
}

#[test]
#[ignore = "long"]
fn a_plain_command_among_scripts_fails_alone_and_is_counted_once() {
    let cluster = Cluster::start(3, &[PLAIN, &["--script-time-limit-ms", "200"]].concat());
    let leader = cluster.leader_of("k");
    assert_eq!(say(&mut cluster.nodes[leader].connect(), "ACL SETUSER app on nopass ~* &* +@all -append"), "OK");
    for node in [&cluster.nodes[leader], &cluster.nodes[(leader + 1) % 3]] {
        let client = &mut node.connect();
        eventually(WAIT, || node.log(), || say(client, "AUTH app x") == "OK");
        assert_eq!(say(client, "CONFIG RESETSTAT"), "OK");
        let endless = "EVAL redis.call('set',KEYS[1],'lost');repeat(type)(1)until(false) 1 n";
        let cases = [
            ("SET n 1", "OK"),
            (&format!("{INCREMENT} n"), "2"),
            ("LPUSH n x", "WRONGTYPE"),
            ("SET n 9 EX never", "ERR value is not an integer"),
            ("APPEND n 0", "NOPERM"),
            ("GET", "ERR wrong number"),
            ("NOSUCH", "ERR unknown command"),
            (&format!("EVALSHA {} 1 n", "0".repeat(40)), "NOSCRIPT"),
            ("INCRBY n 1", "3"),
            (endless, "ERR"),
            ("INCRBY n 1", "4"),
        ];
        send(client, &cases.map(|(request, _)| request).join(" ; "));
        for (request, expected) in cases {
            let reply = next(client);
            assert!(reply.starts_with(expected), "{request}: {reply}");
        }
        let stats = say(client, "INFO commandstats");
        let line_of = |name| stats.lines().find(|line| line.starts_with(&format!("cmdstat_{name}:"))).unwrap();
        assert!(line_of("incrby").contains("calls=2,"), "{stats}");
        assert!(
            line_of("lpush").contains("failed_calls=1") && line_of("append").contains("rejected_calls=1"),
            "{stats}"
        );
    }
}

#[test]
#[ignore = "long"]
fn messages_of_a_mixed_pipeline_leave_in_order_and_after_the_writes_ahead_of_them() {
    for groups in ["1", "3"] {
        let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--groups", groups]);
        let node = &cluster.nodes[(cluster.leader_of("k") + 1) % 3];
        let listener = &mut subscriber(node, "subscribe", "news");
        let reader = &mut node.connect();
        let announcing = "EVAL redis.call('set',KEYS[1],'v');return(redis.call('publish','news',KEYS[1])) 1";
        let requests = format!(
            "SET a# v ; PUBLISH news a# ; {announcing} b# ; {announcing} c# ; \
             MULTI ; SET d# v ; PUBLISH news d# ; EXEC ; {INCREMENT} n# ; PUBLISH news n#"
        );
        let client = &mut node.connect();
        send(client, &repeated(&requests, 10));
        for key in repeated("a# ; b# ; c# ; d# ; n#", 10).split(" ; ") {
            assert_eq!(next(listener), format!("message news {key}"));
            assert_ne!(reader.call(&["GET", key]).unwrap(), Reply::Null, "{key}");
        }
        let replies: Vec<String> = (0..100).map(|_| next(client)).collect();
        assert_eq!(replies.join(" ; "), repeated("OK ; 1 ; 1 ; 1 ; OK ; QUEUED ; QUEUED ; OK 1 ; 1 ; 1", 10));
    }
}

#[test]
#[ignore = "long"]
fn a_message_is_not_overtaken_by_the_notification_of_a_later_write() {
    let cluster = Cluster::start(1, &["--notify-keyspace-events", "E$"]);
    let node = &cluster.nodes[0];
    let listener = &mut subscriber(node, "subscribe", "__keyevent@0__:set");
    let client = &mut node.connect();
    for start in ["SET a v", "EVAL return(redis.call('set',KEYS[1],'v')) 1 a"] {
        say(client, &format!("{start} ; PUBLISH __keyevent@0__:set b ; SET c v"));
        assert_eq!(
            [(); 3].map(|()| next(listener)),
            ["a", "b", "c"].map(|key| format!("message __keyevent@0__:set {key}"))
        );
    }
}

#[test]
#[ignore = "long"]
fn a_monitor_sees_each_command_of_a_mixed_pipeline_once_and_in_order() {
    let cluster = Cluster::start(1, &[]);
    let monitor = &mut cluster.nodes[0].connect();
    let client = &mut cluster.nodes[0].connect();
    assert_eq!(say(monitor, "MONITOR"), "OK");
    assert_eq!(say(client, &format!("SET n 1 ; {INCREMENT} n ; GET n ; ECHO end")), "OK ; 2 ; 2 ; end");
    let name_of = |line: String| line.split('"').nth(1).unwrap().to_lowercase();
    assert_eq!([(); 5].map(|()| name_of(next(monitor))), ["set", "eval", "incr", "get", "echo"]);
}

#[test]
#[ignore = "long"]
fn a_blocked_client_is_served_between_a_plain_command_and_a_script() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let waiter = &mut node.connect();
    let client = &mut node.connect();
    for requests in [
        "RPUSH q a ; EVAL return(redis.call('lpop','q')) 0",
        "RPUSH q a ; EVAL return(redis.call('lpop',KEYS[1])) 1 q",
        "EVAL return(redis.call('rpush','q','a')) 1 n ; LPOP q",
    ] {
        send(waiter, "BLPOP q 0");
        wait_for_info(node, "blocked_clients:1");
        let replies = say(client, &format!("{INCREMENT} n ; {requests}"));
        assert!(replies.ends_with(" ; 1 ; (nil)"), "{requests}: {replies}");
        assert_eq!(next(waiter), "q a");
    }
}

#[test]
#[ignore = "timed"]
fn timed_scripts_that_leave_an_awaited_key_alone_share_their_commit_with_its_pushes() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let waiter = &mut node.connect();
    let client = &mut node.connect();
    let pipeline = repeated(&format!("RPUSH q a ; {INCREMENT} n"), PAIR_COUNT);
    let push_all = || {
        say(client, "DEL q");
        send(waiter, "BLPOP q 0");
        wait_for_info(node, "blocked_clients:1");
        say(client, &pipeline);
        assert_eq!(next(waiter), "q a");
    };
    assert!(entries_of(&cluster, 3, push_all) <= 3);
}

#[test]
#[ignore = "long"]
fn large_replies_in_a_forwarded_run_arrive_whole_and_stay_out_of_the_log() {
    let cluster = Cluster::start(3, PLAIN);
    let client = &mut cluster.nodes[(cluster.leader_of("k") + 1) % 3].connect();
    let increment: Vec<&str> = INCREMENT.split(' ').chain(["n"]).collect();
    let logged_bytes = || -> u64 {
        let info = cluster.nodes[cluster.leader_of("k")].ask(&["INFO", "everything"]).text();
        info.split_once("log_bytes=").unwrap().1.split([',', '\r']).next().unwrap().parse().unwrap()
    };
    for value in [6 << 20, 100_000].map(|bytes| "v".repeat(bytes)) {
        assert_eq!(client.call(&["MSET", "large", &value, "n", "0"]).unwrap().text(), "OK");
        let before = logged_bytes();
        client.send_raw(&[encode(&increment), encode(&["GET", "large"])].concat().repeat(3)).unwrap();
        for count in 1..=3 {
            assert_eq!(client.receive().unwrap(), Reply::Integer(count));
            assert!(client.receive().unwrap().text() == value);
        }
        assert!(logged_bytes() < before + 10_000);
    }
}
