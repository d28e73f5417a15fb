//! Reads at followers after READONLY, on real nodes, with MOVED and with forwarding.

use std::path::PathBuf;

use crate::harness::flags::PLAIN;
use crate::harness::launch::failpoints_of;
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::pushes::{check, next, send};
use crate::harness::queries::say;
use crate::harness::{Cluster, Connection, Node, Reply, WAIT, eventually};

const ONE_MINUTE_STALE: [&str; 2] = ["--replica-read-staleness-max", "60000"];

/// Three nodes with one group. Each node has a directory of its own for failpoints.
struct Trio {
    cluster: Cluster,
    leader: usize,
}

impl Trio {
    fn start(flags: &[&str]) -> Self {
        let mut cluster = Cluster::prepare(3, &[&["--groups", "1"], flags].concat());
        for node in &mut cluster.nodes {
            let failpoints = failpoints_of(node);
            std::fs::create_dir(&failpoints).expect("a new directory");
            node.set_environment("_KVORUM_HALTS", &failpoints.display().to_string());
            node.start();
        }
        cluster.wait_ready();
        let leader = cluster.leader_of("k");
        assert_eq!(say(&cluster.nodes[leader], "SET k first"), "OK");
        let trio = Self { cluster, leader };
        for follower in [trio.follower(1), trio.follower(2)] {
            let is_answered_here =
                || ask(&mut reader(follower), "GET k") == "first" && stat(follower, "replica_reads") > 0;
            eventually(WAIT, || "the follower answers".to_owned(), is_answered_here);
            say(follower, "CONFIG RESETSTAT");
        }
        trio
    }

    fn leader(&self) -> &Node {
        &self.cluster.nodes[self.leader]
    }

    /// `number` is 1 or 2.
    fn follower(&self, number: usize) -> &Node {
        &self.cluster.nodes[(self.leader + number) % 3]
    }
}

/// While this lives, the node logs entries and applies none.
struct HeldApply(PathBuf);

impl HeldApply {
    fn of(node: &Node) -> Self {
        let path = failpoints_of(node).join("apply");
        std::fs::write(&path, "").expect("writes");
        Self(path)
    }

    fn wait_until_reached(&self) {
        eventually(WAIT, || "an entry waits".to_owned(), || self.0.with_extension("reached").exists());
    }
}

impl Drop for HeldApply {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).expect("it was written");
    }
}

fn reader(node: &Node) -> Connection {
    let mut connection = node.connect();
    connection.set_timeout(WAIT);
    check(&mut connection, "READONLY", &["OK"]);
    connection
}

fn ask(connection: &mut Connection, line: &str) -> String {
    send(connection, line);
    next(connection)
}

fn stat(node: &Node, name: &str) -> u64 {
    let info = say(node, "INFO stats");
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).expect("a count")
}

fn metric(node: &Node, name: &str) -> u64 {
    let text = node.ask_http("/metrics");
    text.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' ')?.1.parse::<u64>().ok()).sum()
}

#[track_caller]
fn assert_moved(connection: &mut Connection, line: &str) {
    let reply = ask(connection, line);
    assert!(reply.starts_with("MOVED "), "{line}: {reply}");
}

#[test]
#[ignore = "long"]
fn a_follower_answers_each_acknowledged_write_after_readonly() {
    let trio = Trio::start(&[]);
    let follower = trio.follower(1);
    let mut writer = trio.leader().connect();
    let mut readers = [1, 2].map(|number| reader(trio.follower(number)));
    for number in 1..=100 {
        check(&mut writer, "INCR n", &[&number.to_string()]);
        readers.iter_mut().for_each(|reader| check(reader, "GET n", &[&number.to_string()]));
    }
    let [client, _] = &mut readers;
    check(
        &mut writer,
        "HSET h f v ; XADD x 1 f v ; SET t v EX 1000 ; SELECT 3 ; SET k third",
        &["1", "1-0", "OK", "OK", "OK"],
    );
    check(client, "HGETALL h ; PING ; MGET k none n ; LLEN none", &["f v", "PONG", "first (nil) 100", "0"]);
    check(client, "XREAD STREAMS x 0 ; SELECT 3 ; GET k ; SELECT 0", &["x 1-0 f v", "OK", "third", "OK"]);
    assert!((900..=1000).contains(&ask(client, "TTL t").parse::<i64>().unwrap()));
    assert!(ask(client, "GET h").starts_with("WRONGTYPE"));
    let names = ["replica_reads", "replica_reads_declined", "keyspace_hits", "keyspace_misses"];
    assert_eq!(names.map(|name| stat(follower, name)), [107, 0, 107, 2]);
    assert!(metric(follower, "kvorum_replica_reads_total") > 107);

    for line in ["SET k v", "GETDEL k", "XREAD BLOCK 1 STREAMS x 0", "EVAL_RO return(1) 1 k"] {
        assert_moved(client, line);
    }
    for (on, off) in
        [("READWRITE", "READONLY"), ("CLIENT TRACKING ON BCAST", "CLIENT TRACKING OFF"), ("MULTI", "DISCARD")]
    {
        check(client, on, &["OK"]);
        assert_moved(client, "GET k");
        check(client, &format!("{off} ; GET k"), &["OK", "first"]);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_pipeline_shares_one_round_trip_and_long_reads_keep_their_place() {
    let trio = Trio::start(&[]);
    let follower = trio.follower(1);
    let large = "x".repeat(400_000);
    let members: Vec<String> = (0..5000).map(|number| format!("{number:0100}")).collect();
    say(trio.leader(), &format!("RPUSH list {}", members.join(" ")));
    say(trio.leader(), &format!("SET large {large}"));
    let client = &mut reader(follower);
    let rounds = || metric(follower, "kvorum_replica_read_rounds_total");
    let before = rounds();
    check(client, &["GET k"; 100].join(" ; "), &["first"; 100]);
    assert!(rounds() - before <= 2);
    let expected = ["first", &members.join(" "), &large, "first", &large];
    check(client, "GET k ; LRANGE list 0 -1 ; GET large ; GET k ; GET large", &expected);
}

#[test]
#[ignore = "ci"]
fn ci_no_follower_shows_a_write_that_its_leader_has_not_applied() {
    let trio = Trio::start(&[]);
    let held = HeldApply::of(trio.leader());
    let mut writer = trio.leader().connect();
    send(&mut writer, "SET k second");
    held.wait_until_reached();
    let mut readers = [1, 2].map(|number| reader(trio.follower(number)));
    // Until the followers have had many heartbeats, each of which could have told them of the commit.
    let frames = || metric(trio.follower(1), "kvorum_peer_frames_received_total");
    let before = frames();
    eventually(WAIT, || "heartbeats".to_owned(), || frames() > before + 30);
    readers.iter_mut().for_each(|reader| check(reader, "GET k", &["first"]));
    assert_eq!(say(trio.leader(), "GET k"), "first");
    drop(held);
    readers.iter_mut().for_each(|reader| eventually(WAIT, String::new, || ask(reader, "GET k") == "second"));
}

#[test]
#[ignore = "long"]
fn a_follower_that_lags_sends_reads_to_the_leader_until_it_has_caught_up() {
    for flags in [&[][..], PLAIN] {
        let trio = Trio::start(flags);
        let follower = trio.follower(1);
        let client = &mut reader(trio.follower(1));
        let held = HeldApply::of(follower);
        say(trio.leader(), "SET k second");
        match flags {
            [] => assert_moved(client, "GET k"),
            _ => check(client, "GET k", &["second"]),
        }
        assert_eq!(["replica_reads", "replica_reads_declined"].map(|name| stat(follower, name)), [0, 1]);
        drop(held);
        eventually(WAIT, String::new, || ask(client, "GET k") == "second" && stat(follower, "replica_reads") > 0);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_follower_leaves_keys_and_fields_that_are_due_to_the_leader() {
    let trio = Trio::start(&ONE_MINUTE_STALE);
    let client = &mut reader(trio.follower(1));
    let mut writer = trio.leader().connect();
    check(&mut writer, "HSET h f v g w ; HPEXPIRE h 3000 FIELDS 1 f ; SET t v PX 3000", &["2", "1", "OK"]);
    eventually(WAIT, String::new, || ask(client, "GET t") == "v");
    let held = HeldApply::of(trio.follower(1));
    eventually(WAIT, String::new, || say(trio.leader(), "GET t") == "(nil)");
    assert_moved(client, "GET t");
    assert_moved(client, "HGETALL h");
    check(client, "GET k", &["first"]);
    drop(held);
    eventually(WAIT, String::new, || ask(client, "GET t") == "(nil)" && ask(client, "HGETALL h") == "g w");
}

#[test]
#[ignore = "ci"]
fn ci_with_a_staleness_bound_a_follower_answers_without_its_leader_until_the_bound_has_passed() {
    let mut trio = Trio::start(&["--replica-read-staleness-max", "8000"]);
    let client = &mut reader(trio.follower(1));
    check(client, "GET k", &["first"]);
    for node in [trio.leader, (trio.leader + 2) % 3] {
        trio.cluster.nodes[node].kill();
    }
    check(client, "GET k", &["first"]);
    let is_refused = || ["MOVED ", "CLUSTERDOWN "].contains(&ask(client, "GET k").split_inclusive(' ').next().unwrap());
    eventually(WAIT, || "the read is refused".to_owned(), is_refused);
}

#[test]
#[ignore = "long"]
fn a_plain_connection_reads_its_own_writes_at_a_follower() {
    for flags in [PLAIN, &[PLAIN, &ONE_MINUTE_STALE].concat()] {
        let trio = Trio::start(flags);
        let follower = trio.follower(1);
        let client = &mut reader(trio.follower(1));
        for number in 1..=50 {
            let before = (2 * number - 1).to_string();
            let now = (2 * number).to_string();
            check(client, "INCR n", &[&before]);
            check(client, "GET n ; INCR n ; GET n", &[&before, &now, &now]);
        }
        assert_eq!(stat(follower, "replica_reads"), 50);
        let held = HeldApply::of(follower);
        check(client, "MULTI ; SET k second ; EXEC", &["OK", "QUEUED", "OK"]);
        check(client, "GET k", &["second"]);
        drop(held);
    }
}

#[test]
#[ignore = "long"]
fn reads_at_a_replica_see_all_of_a_transaction_or_none_of_it() {
    let trio = Trio::start(PLAIN);
    let mut writer = trio.leader().connect();
    let client = &mut reader(trio.follower(1));
    let between = ["INCR other"; 200].join(" ; ");
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            for _ in 0..100 {
                send(&mut writer, &format!("MULTI ; INCR a ; {between} ; INCR b ; EXEC"));
                (0..204).for_each(|_| drop(next(&mut writer)));
            }
        });
        while !writing.is_finished() {
            send(client, &["MGET a b"; 50].join(" ; "));
            for reply in (0..50).map(|_| next(client)) {
                assert!(reply.split_once(' ').is_some_and(|(a, b)| a == b), "{reply}");
            }
        }
    });
    check(client, "MGET a b", &["100 100"]);
    assert!(stat(trio.follower(1), "replica_reads") > 0);
}

#[test]
#[ignore = "long"]
fn reads_at_replicas_follow_a_slot_to_its_new_group() {
    // A move is given up when its slot has been frozen for a third of the park time, which a busy machine may need.
    let cluster = Cluster::start(3, &[&["--groups", "3", "--park-ms-max", "30000"], PLAIN].concat());
    let mut readers: Vec<Connection> = cluster.nodes.iter().map(reader).collect();
    let (slot, group) = place(&cluster, 0, "n").expect("the node answers");
    let target = if group == "1" { "2" } else { "1" };
    let mut writer = cluster.nodes[0].connect();
    let mut write_and_read = || {
        let written = ask(&mut writer, "INCR n");
        for reader in &mut readers {
            check(reader, "GET a ; GET n ; GET b ; GET c", &["(nil)", &written, "(nil)", "(nil)"]);
        }
    };
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| {
            start_move(&cluster, &slot, target);
            wait_moved(&cluster, &["n"], target);
        });
        while !moving.is_finished() {
            write_and_read();
        }
    });
    let answered = || cluster.nodes.iter().map(|node| stat(node, "replica_reads")).sum::<u64>();
    let all_are_answered_by_followers = || {
        let before = answered();
        write_and_read();
        answered() - before == 2 * 4
    };
    eventually(WAIT, || "two followers answer for each key".to_owned(), all_are_answered_by_followers);
}

fn ask_slots(connection: &mut Connection) -> Reply {
    connection.call(&["CLUSTER", "SLOTS"]).expect("answers")
}

#[test]
#[ignore = "ci"]
fn ci_cluster_slots_lists_followers_to_readonly_connections_only() {
    let trio = Trio::start(&[]);
    let ports = |connection: &mut Connection| -> Vec<String> {
        ask_slots(connection).items()[0].items()[2..].iter().map(|node| node.items()[1].text()).collect()
    };
    let leader = trio.leader().port.to_string();
    assert_eq!(ports(&mut trio.follower(1).connect()), std::slice::from_ref(&leader));
    let listed = ports(&mut reader(trio.follower(1)));
    assert_eq!((listed.len(), &listed[0]), (3, &leader));
}

#[test]
#[ignore = "ci"]
fn ci_keys_that_are_read_at_a_follower_only_are_not_evicted_as_unused() {
    let trio = Trio::start(&["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lfu"]);
    let client = &mut reader(trio.follower(1));
    let frequency = || say(trio.leader(), "OBJECT FREQ k").parse::<u32>().unwrap();
    let before = frequency();
    let has_heard = || {
        check(client, &["GET k"; 100].join(" ; "), &["first"; 100]);
        frequency() > before + 2
    };
    eventually(WAIT, || "the leader counts the follower's reads".to_owned(), has_heard);
}

#[test]
#[ignore = "ci"]
fn ci_listed_replicas_answer_every_read_without_readonly_unless_it_follows_a_redirected_write() {
    let trio = Trio::start(&["--cluster-list-replicas", "yes"]);
    let follower = trio.follower(1);
    let mut writer = trio.leader().connect();
    let mut client = follower.connect();
    assert_eq!(client.call(&["CLUSTER", "SLOTS"]).unwrap().items()[0].items().len(), 2 + 3);
    check(&mut client, "CLIENT SETINFO LIB-NAME node-redis", &["OK"]);
    let slots = ask(&mut client, "CLUSTER SLOTS");
    assert!(slots.contains(&format!(" {} ", trio.leader().port)) && slots.contains(&format!(" 0{} ", follower.port)));
    // ioredis sends this to a node that it takes for a primary.
    check(&mut client, "READWRITE", &["OK"]);
    check(&mut client, "GET k", &["first"]);
    assert_eq!(stat(follower, "replica_reads"), 1);

    // Only the leader can answer these.
    assert_eq!(client.call(&["EVAL_RO", "return redis.call('GET', KEYS[1])", "1", "k"]).unwrap().text(), "first");
    send(&mut client, "XREAD BLOCK 0 STREAMS s 0");
    check(&mut writer, "XADD s 1-1 f v", &["1-1"]);
    assert_eq!(next(&mut client), "s 1-1 f v");

    for write in ["SET k second", "EVAL return 1 k"] {
        let mut client = follower.connect();
        client.send_raw(format!("{write}\r\nGET k\r\n").as_bytes()).unwrap();
        let replies = [next(&mut client), next(&mut client)];
        assert!(replies.iter().all(|reply| reply.starts_with("MOVED ")), "{replies:?}");
        eventually(WAIT, || "the follower answers again".to_owned(), || ask(&mut client, "GET k") == "first");
    }
}
