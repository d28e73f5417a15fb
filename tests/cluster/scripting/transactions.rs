//! MULTI, EXEC and WATCH on real nodes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::requests::say;
use crate::harness::{Cluster, Connection, Reply, eventually};

fn exec(connection: &mut Connection, commands: &str) -> String {
    let replies = say(connection, &format!("MULTI ; {commands} ; EXEC"));
    replies.rsplit(" ; ").next().expect("EXEC has a reply").to_owned()
}

#[test]
fn a_transaction_sees_its_own_writes_and_survives_a_crash() {
    let mut cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    for (commands, expected) in [
        (
            "SET a 1 ; INCR a ; GET a ; LPUSH a x ; INCR b",
            "OK 2 2 WRONGTYPE Operation against a key holding the wrong kind of value 1",
        ),
        ("PING ; GET a ; ECHO hi ; CLIENT SETNAME me ; GET b", "PONG 2 hi OK 1"),
        ("SELECT 1 ; SET a one ; MOVE a 2 ; SELECT 2 ; GET a ; DBSIZE ; SELECT 0", "OK OK 1 OK one 1 OK"),
        (
            "DEL b ; SET c 3 ; DBSIZE ; KEYS c* ; FLUSHDB ; DBSIZE ; RANDOMKEY ; SET d 4 ; SCAN 0",
            "1 OK 2 c OK 0 (nil) OK 0 d",
        ),
        ("RPUSH l 2 1 ; SET w1 9 ; SET w2 8 ; SORT l BY w* GET w* ; SWAPDB 0 2 ; GET a", "2 OK OK 8 9 OK one"),
        ("BLPOP none 0 ; BLMOVE none l LEFT LEFT 0 ; WAIT 5 0", "(nil) (nil) 0"),
        ("SET brief v PX 1 ; PEXPIRE brief 0 ; EXISTS brief", "OK 1 0"),
    ] {
        assert_eq!(exec(client, commands), expected, "{commands}");
    }
    assert_eq!(say(client, "MULTI ; EXEC ; CLIENT GETNAME"), "OK ;  ; me");
    let members: Vec<String> = (0..100).map(|member| member.to_string()).collect();
    let popped = exec(client, &format!("SADD s {} ; SPOP s 50", members.join(" ")));
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    let client = &mut cluster.nodes[0].connect();
    assert_eq!(say(client, "GET a ; SELECT 2 ; MGET c d w1 ; SELECT 0"), "one ; OK ; (nil) 4 9 ; OK");
    let popped = popped.strip_prefix("100 ").expect("all were added");
    assert_eq!(say(client, &format!("SCARD s ; SREM s {popped}")), "50 ; 0", "the log pops what the reply has named");
}

#[test]
fn a_refused_request_discards_the_transaction() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    let aborted = "EXECABORT Transaction discarded because of previous errors.";
    for refused in ["NOSUCH", "GET", "CLIENT", "SHUTDOWN"] {
        assert_eq!(exec(client, &format!("INCR n ; {refused} ; INCR n")), aborted, "{refused}");
    }
    assert_eq!(say(client, "MULTI ; INCR n"), "OK ; QUEUED");
    assert!(client.call(&["GET", &"k".repeat(17 << 20)]).unwrap().text().starts_with("ERR key exceeds"));
    assert_eq!(say(client, "EXEC"), aborted);
    assert_eq!(say(client, "MULTI ; INCR n ; DISCARD ; EXEC"), "OK ; QUEUED ; OK ; ERR EXEC without MULTI");
    assert_eq!(say(client, "MULTI ; INCR n ; RESET ; DISCARD"), "OK ; QUEUED ; RESET ; ERR DISCARD without MULTI");
    assert_eq!(exec(client, "MULTI ; WATCH n ; INCR n"), "1", "these two errors leave it open");
    assert_eq!(say(client, "MULTI ; INCR n ; SET big v"), "OK ; QUEUED ; QUEUED");
    assert_eq!(cluster.nodes[0].ask(&["CONFIG", "SET", "maxmemory", "1"]).text(), "OK");
    assert!(say(client, "EXEC").starts_with("EXECABORT Transaction discarded because of: OOM"));
    assert_eq!(exec(client, "GET n ; DEL n"), "1 1");
}

#[test]
fn exec_answers_null_if_and_only_if_a_watched_key_has_changed() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    let other = &mut cluster.nodes[0].connect();
    for (before, meanwhile, holds) in [
        ("SET k 1", "SET k 1", false),
        ("SET k 1", "DEL k ; SET k 1", false),
        ("SET k 1", "EXPIRE k 100", false),
        ("SET k 1", "FLUSHDB", false),
        ("SET k 1", "RENAME k j", false),
        ("SET j 1", "RENAME j k ; DEL k", false),
        ("SET k 1", "MULTI ; INCR k ; EXEC", false),
        ("SET k 1", "SELECT 1 ; SET k 2 ; SWAPDB 0 1 ; SELECT 0", false),
        ("SET k 1", "SETNX k 2 ; GET k ; SET {k}j 2", true),
        ("SADD k a", "SADD k a ; SREM k b", true),
        ("SET k 1", "SELECT 1 ; SET k 2 ; FLUSHDB ; SELECT 0", true),
        ("SET j 1", "FLUSHALL", true),
    ] {
        say(client, &format!("FLUSHALL ; {before} ; WATCH k elsewhere"));
        say(other, meanwhile);
        assert_eq!(exec(client, "INCR n"), if holds { "1" } else { "(nil)" }, "{before}, then {meanwhile}");
        assert_eq!(exec(client, "INCR n"), if holds { "2" } else { "1" }, "EXEC ends the watch");
    }
    assert_eq!(say(client, "SET k 1 PX 300 ; WATCH k"), "OK ; OK");
    let existed = say(client, "EXISTS k") == "1";
    eventually(Duration::from_secs(10), || "k expires".to_owned(), || say(other, "EXISTS k") == "0");
    assert!(exec(client, "PING") == "(nil)" || !existed);
    assert_eq!(say(client, "WATCH k ; UNWATCH ; SET k 2 ; MULTI ; GET k ; EXEC"), "OK ; OK ; OK ; OK ; QUEUED ; 2");
}

#[test]
#[ignore = "ci"]
fn ci_readers_never_see_half_of_a_transaction_and_watched_increments_are_not_lost() {
    const ROUNDS: usize = 30;
    let cluster = Cluster::start(1, &["--appendfsync", "no"]);
    let node = &cluster.nodes[0];
    let is_done = AtomicBool::new(false);
    say(&mut node.connect(), "MSET a 0 b 0");
    let count_keys = format!("CLUSTER COUNTKEYSINSLOT {}", node.ask(&["CLUSTER", "KEYSLOT", "a"]).text());
    let filler = vec!["INCR filler"; 100].join(" ; ");
    let write = || {
        let client = &mut node.connect();
        for _ in 0..ROUNDS {
            loop {
                let next = say(client, "WATCH a ; GET a").strip_prefix("OK ; ").unwrap().parse::<usize>().unwrap() + 1;
                if exec(client, &format!("SET a {next} ; {filler} ; SET b {next}")) != "(nil)" {
                    break;
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let client = &mut node.connect();
                while !is_done.load(Ordering::Relaxed) {
                    let both = client.call(&["MGET", "a", "b"]).unwrap();
                    assert_eq!(both.items()[0], both.items()[1]);
                    assert_eq!(say(client, &count_keys), "1", "the slot of a");
                }
            });
        }
        let writers = [scope.spawn(write), scope.spawn(write), scope.spawn(write)].map(|writer| writer.join());
        is_done.store(true, Ordering::Relaxed);
        assert!(writers.iter().all(Result::is_ok));
    });
    assert_eq!(node.ask(&["GET", "b"]).text(), (3 * ROUNDS).to_string());
}

#[test]
fn a_blocked_client_gets_only_what_the_whole_transaction_leaves() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    let waiter = &mut cluster.nodes[0].connect();
    assert_eq!(say(client, "DEL q"), "0");
    waiter.send(&["BLPOP", "q", "0"]).unwrap();
    eventually(
        Duration::from_secs(30),
        || "it blocks".to_owned(),
        || say(client, "INFO clients").contains("blocked_clients:1"),
    );
    assert_eq!(exec(client, "RPUSH q a ; LPOP q"), "1 a");
    assert_eq!(say(client, "MULTI ; RPUSH q b ; LPUSH q c ; EXEC ; LRANGE q 0 -1"), "OK ; QUEUED ; QUEUED ; 1 2 ; b");
    assert_eq!(waiter.receive().unwrap().text(), "q c");
}

#[test]
#[ignore = "ci"]
fn ci_with_several_groups_a_transaction_keeps_to_one_slot_at_its_leader() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader_of("k");
    let client = &mut cluster.nodes[leader].connect();
    let stranger = &mut cluster.nodes[(leader + 1) % 3].connect();
    assert_eq!(exec(client, "INCR k ; INCR {k}j"), "1 1");
    let replies = say(stranger, "MULTI ; INCR k ; EXEC");
    assert!(replies.starts_with("OK ; MOVED ") && replies.contains(" ; EXECABORT"), "{replies}");
    assert!(say(stranger, "WATCH k").starts_with("MOVED "));
    let is_here = |key: &String| !matches!(cluster.nodes[leader].ask(&["GET", key]), Reply::Error(_));
    let neighbour = (0..).map(|number| format!("other{number}")).find(is_here).unwrap();
    assert!(exec(client, &format!("INCR k ; INCR {neighbour}")).starts_with("CROSSSLOT"));
    say(client, &format!("WATCH {neighbour}"));
    assert!(exec(client, "INCR k").starts_with("CROSSSLOT"));
    assert!(exec(client, "INCR k ; FLUSHALL").ends_with("needs a cluster with a single group"));
    assert_eq!(say(client, "GET k"), "1");
}

#[test]
#[ignore = "long"]
fn a_watch_ends_when_its_slot_has_been_in_another_group() {
    let cluster = Cluster::start(3, &[]);
    let client = &mut cluster.nodes[cluster.leader_of("k")].connect();
    let (slot, home) = place(&cluster, 0, "k").unwrap();
    assert_eq!(say(client, "WATCH k ; MULTI ; INCR k"), "OK ; OK ; QUEUED");
    for group in [if home == "1" { "2" } else { "1" }, &home] {
        start_move(&cluster, &slot, group);
        wait_moved(&cluster, &["k"], group);
    }
    assert_eq!(say(client, "EXEC"), "(nil)");
    assert_eq!(cluster.client().call(&["GET", "k"]).unwrap(), Reply::Null);
}

#[test]
#[ignore = "ci"]
fn ci_a_watch_ends_when_another_node_has_led() {
    let cluster = Cluster::start(3, &["--groups", "1"]);
    let home = cluster.leader_of("k");
    let mut early = cluster.nodes[home].connect();
    let mut late = cluster.nodes[home].connect();
    for client in [&mut early, &mut late] {
        assert_eq!(say(client, "WATCH k ; MULTI ; INCR k"), "OK ; OK ; QUEUED");
    }
    let unqueued = &mut cluster.nodes[home].connect();
    assert_eq!(say(unqueued, "WATCH k"), "OK");
    let hand_over = |next_leader: usize| {
        let take_over = || cluster.nodes[next_leader].ask(&["CLUSTER", "FAILOVER"]).text() == "OK";
        eventually(Duration::from_secs(30), || "the leader changes".to_owned(), take_over);
    };
    hand_over((home + 1) % 3);
    assert_eq!(say(&mut early, "EXEC"), "(nil)");
    // redis-rs follows a MOVED with the transaction alone, which then runs unwatched.
    assert_eq!(say(unqueued, "MULTI ; INCR k ; INCR j ; EXEC"), "OK ; QUEUED ; QUEUED ; (nil)");
    assert!(say(unqueued, "WATCH k").starts_with("MOVED "));
    hand_over(home);
    assert_eq!(say(&mut late, "EXEC"), "(nil)");
    assert_eq!(cluster.client().call(&["GET", "k"]).unwrap(), Reply::Null);
}

#[test]
fn a_transaction_of_plain_writes_answers_like_any_other() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    for commands in [
        "SET a 1 ; INCR a ; LPUSH a x ; HSET h f v ; DEL a h none ; SETNX a 2",
        "SET a 1 EX 0 ; SET a 1 NOSUCH ; INCRBY a x ; ZADD z nan m ; INCR a",
        "SET a 1 PXAT 1 ; INCR a ; PEXPIRE a 100000 ; PERSIST a ; EXPIRE a -1 ; SETNX a 2",
        "XADD x 1-1 f v ; XADD x 1-1 f v ; XDEL x 1-1 ; RPUSH l a b a ; SADD l a ; MSET a 1 b 2",
    ] {
        // The read makes the leader evaluate the transaction.
        let [plain, evaluated] = ["", " ; EXISTS none"].map(|read| {
            say(client, "FLUSHALL");
            (exec(client, &format!("{commands}{read}")), say(client, "MGET a b ; EXISTS h l x z"))
        });
        assert_eq!((format!("{} 0", plain.0), plain.1), evaluated, "{commands}");
    }
    let pipeline = "MULTI ; INCR n ; EXEC ; MULTI ; GET n ; INCR n ; EXEC ; MULTI ; INCR n ; EXEC ; GET n";
    let queued = "OK ; QUEUED ; 1 ; OK ; QUEUED ; QUEUED ; 1 2 ; OK ; QUEUED ; 3 ; 3";
    assert_eq!(say(client, pipeline), queued, "both kinds keep their order in a pipeline");
}

#[test]
#[ignore = "long"]
fn readers_never_see_half_of_a_transaction_of_plain_writes() {
    let cluster = Cluster::start(1, &["--appendfsync", "no", "--threads", "2"]);
    let node = &cluster.nodes[0];
    let is_done = AtomicBool::new(false);
    let commands = format!("INCR a ; {} ; INCR b", vec!["INCR filler"; 100].join(" ; "));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let client = &mut node.connect();
                while !is_done.load(Ordering::Relaxed) {
                    let both = client.call(&["MGET", "a", "b"]).unwrap();
                    assert_eq!(both.items()[0], both.items()[1]);
                }
            });
        }
        let client = &mut node.connect();
        (0..200).for_each(|_| drop(exec(client, &commands)));
        is_done.store(true, Ordering::Relaxed);
    });
    assert_eq!(node.ask(&["MGET", "a", "b", "filler"]).text(), "200 200 20000");
}

#[test]
#[ignore = "long"]
fn a_transaction_that_walks_a_long_list_is_in_the_slow_log() {
    let cluster = Cluster::start(1, &["--slowlog-log-slower-than", "1000"]);
    let client = &mut cluster.nodes[0].connect();
    say(client, &format!("RPUSH long {} ; SLOWLOG RESET", vec!["element"; 300_000].join(" ")));
    assert_eq!(exec(client, &["LREM long 0 other"; 10].join(" ; ")), ["0"; 10].join(" "));
    assert!(say(client, "SLOWLOG GET").contains("EXEC"));
}
