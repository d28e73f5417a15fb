//! `CLIENT PAUSE` in plain mode covers the whole cluster.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use crate::harness::flags::PLAIN;
use crate::harness::host::VIOLATION;
use crate::harness::membership::{operate, take_leadership};
use crate::harness::metrics::metric_at;
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::{check, next, send};
use crate::harness::queries::{say, wait_for_info, wait_for_reply, wait_ready};
use crate::harness::requests::connect;
use crate::harness::snapshots::take_snapshot;
use crate::harness::{Cluster, Connection, Node, WAIT, eventually, holds_within};

const PAUSE: &str = "CLIENT PAUSE 600000 WRITE";
/// A request that is not held back is answered well within this time.
const QUIET: Duration = Duration::from_millis(400);

fn sent(node: &Node, lines: &str) -> Connection {
    let mut connection = connect(node);
    send(&mut connection, lines);
    connection
}

#[track_caller]
fn check_unanswered(connections: &[Connection]) {
    let find_answered = || connections.iter().position(Connection::is_readable);
    holds_within(QUIET, || find_answered().is_some());
    assert_eq!(find_answered(), None, "{VIOLATION}a request is answered during the pause");
}

#[test]
#[ignore = "long"]
fn a_pause_at_one_node_holds_every_kind_of_write_at_all_and_any_node_ends_it() {
    let writes = [
        ("SET k v", "OK"),
        ("MSET a 1 b 2 c 3", "OK"),
        ("EVAL return(redis.call('set','s','v')) 1 s", "OK"),
        ("XADD stream MAXLEN 0 * f v", ""),
        ("BLPOP none 0.01", "(nil)"),
        ("PUBLISH news m", "0"),
        ("FUNCTION FLUSH", "OK"),
        ("FLUSHDB", "OK"),
    ];
    let reads = "GET old ; EVAL_RO return(redis.call('get','old')) 1 old ; MULTI ; GET old ; PING ; EXEC";
    let declared_read = "#!lua flags=no-writes\nreturn redis.call('get', 'old')";
    for groups in ["1", "3"] {
        let cluster = Cluster::start(3, &[PLAIN, &["--groups", groups]].concat());
        let proxy = start_proxy(&cluster, &[]);
        let nodes: Vec<&Node> = cluster.nodes.iter().chain([&proxy]).collect();
        for (pausing, ending) in [(nodes[0], &proxy), (&proxy, nodes[1])] {
            wait_for_reply(pausing, "SET old 1", "OK");
            assert_eq!(say(pausing, PAUSE), "OK");
            let mut held: Vec<_> = nodes.iter().flat_map(|node| writes.map(|(line, _)| sent(node, line))).collect();
            for node in &nodes {
                check(&mut connect(node), reads, &["1", "1", "OK", "QUEUED", "QUEUED", "1 PONG"]);
                assert_eq!(node.ask(&["EVAL", declared_read, "1", "old"]).text(), "1");
            }
            check_unanswered(&held);
            assert_eq!(say(ending, "CLIENT UNPAUSE"), "OK");
            for (connection, (line, expected)) in held.iter_mut().zip(writes.iter().cycle()) {
                let reply = next(connection);
                assert!(reply == *expected || (expected.is_empty() && reply.contains('-')), "{line}: {reply}");
            }
        }
    }
}

/// The writers are in the middle of their requests when the pause begins, and it lasts longer than they may be parked.
#[test]
#[ignore = "long"]
fn nothing_changes_after_the_ok_and_no_write_in_flight_is_refused_or_doubled() {
    const PARKING: Duration = Duration::from_secs(2);
    let parking_ms = PARKING.as_millis().to_string();
    let cache = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru", "--early-fills", "yes"];
    let cluster = Cluster::start(3, &[PLAIN, &cache, &["--park-ms-max", &parking_ms]].concat());
    let leader = &cluster.nodes[cluster.leader_of("n")];
    let kinds = [
        "INCR n",
        "EVAL return(redis.call('incr','n')) 1 n",
        "MULTI ; INCR n ; EXEC",
        "SET NEW v",
        "BLMOVE l l LEFT RIGHT 0",
    ];
    assert_eq!(say(leader, "RPUSH l a b c d e f g"), "7");
    let is_over = AtomicBool::new(false);
    let counts = kinds.map(|_| AtomicU64::new(0));
    let write = |node: &Node, lines: &str, count: &AtomicU64| {
        let mut connection = connect(node);
        for number in (0..).take_while(|_| !is_over.load(SeqCst)) {
            send(&mut connection, &lines.replace("NEW", &format!("{}:{number}", node.port)));
            let replies: Vec<_> = lines.split(" ; ").map(|_| next(&mut connection)).collect();
            assert!(replies.iter().all(|reply| reply.len() < 10), "{lines}: {replies:?}");
            count.fetch_add(1, SeqCst);
        }
    };
    let early_count = || metric_at(leader.address(), "kvorum_early_fills_total");
    let look = || (["GET n", "DBSIZE", "LINDEX l 0"].map(|line| say(leader, line)), early_count());
    let mut looks = Vec::new();
    std::thread::scope(|scope| {
        for node in &cluster.nodes {
            for (lines, count) in kinds.iter().zip(&counts) {
                scope.spawn(|| write(node, lines, count));
            }
        }
        for (node, length) in cluster.nodes.iter().zip([QUIET, 2 * PARKING, QUIET]) {
            let before = counts.each_ref().map(|count| count.load(SeqCst));
            holds_within(WAIT, || counts.iter().zip(before).all(|(count, before)| count.load(SeqCst) > before + 10));
            let answer = say(node, PAUSE);
            let first = look();
            let has_changed = holds_within(length, || look() != first);
            looks.push((answer, has_changed, say(node, "CLIENT UNPAUSE")));
        }
        is_over.store(true, SeqCst);
    });
    assert_eq!(looks, vec![("OK".to_owned(), false, "OK".to_owned()); 3], "{VIOLATION}a write during the pause");
    let [increments, scripts, transactions, fills, _] = counts.map(AtomicU64::into_inner);
    assert_eq!(say(leader, "GET n"), (increments + scripts + transactions).to_string());
    assert_eq!(say(leader, "DBSIZE"), (fills + 2).to_string());
}

#[test]
#[ignore = "long"]
fn a_pause_holds_at_a_node_that_has_missed_it_through_a_failover_and_after_a_restart_from_snapshots() {
    let mut cluster = Cluster::start(3, PLAIN);
    let proxy = start_proxy(&cluster, &[]);
    let first = cluster.leader_of("n");
    let [leader, absent, other] = [0, 1, 2].map(|step| (first + step) % 3);
    let mut unaware = connect(&cluster.nodes[absent]);
    check(&mut unaware, "INCR n", &["1"]);
    cluster.nodes[absent].signal("STOP");
    cluster.nodes[absent].wait_stopped();
    assert_eq!(say(&cluster.nodes[other], PAUSE), "OK");
    send(&mut unaware, "INCR n");
    cluster.nodes[absent].signal("CONT");
    let held = [sent(&proxy, "INCR n"), unaware];
    check_unanswered(&held);

    cluster.nodes[leader].kill();
    wait_for_reply(&proxy, "GET n", "1");
    take_leadership(&cluster.nodes[absent]);
    cluster.nodes[leader].start();
    wait_ready(&cluster.nodes[leader]);
    check_unanswered(&["SET k v", "PUBLISH news m", "FUNCTION FLUSH"].map(|line| sent(&cluster.nodes[leader], line)));
    check_unanswered(&held);

    cluster.nodes.iter().for_each(|node| drop(take_snapshot(node)));
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(|node| wait_for_reply(node, "GET n", "1"));
    let [at_proxy, _] = held;
    let mut held: Vec<_> = cluster.nodes.iter().map(|node| sent(node, "INCR n")).chain([at_proxy]).collect();
    check_unanswered(&held);
    wait_for_reply(&proxy, "CLIENT UNPAUSE", "OK");
    let mut replies: Vec<_> = held.iter_mut().map(next).collect();
    replies.sort();
    assert_eq!(replies, ["2", "3", "4", "5"]);
}

#[test]
#[ignore = "ci"]
fn ci_a_pause_of_all_holds_reads_at_other_nodes_until_it_is_ended_or_over() {
    let cluster = Cluster::start(1, PLAIN);
    let server = &cluster.nodes[0];
    let proxy = start_proxy(&cluster, &[]);
    assert_eq!(say(server, "CLIENT PAUSE 600000"), "OK");
    // A shorter and weaker pause changes nothing.
    assert_eq!(say(&proxy, "CLIENT PAUSE 1 WRITE"), "OK");
    let mut held = [sent(&proxy, "EXISTS k"), sent(server, "EXISTS k")];
    check_unanswered(&held);
    check(&mut connect(&proxy), "SELECT 1 ; CLIENT UNPAUSE", &["OK", "OK"]);
    assert_eq!(held.each_mut().map(next), ["0", "0"]);

    assert_eq!(say(&proxy, "SET clock 1 PX 300"), "OK");
    assert_eq!(say(&proxy, "CLIENT PAUSE 300 WRITE"), "OK");
    assert_eq!(say(server, "SET clock 2 NX"), "OK", "the write has waited until the key had expired");
}

#[test]
#[ignore = "ci"]
fn ci_the_write_of_a_client_that_leaves_during_a_pause_is_dropped() {
    let cluster = Cluster::start(1, PLAIN);
    let server = &cluster.nodes[0];
    let proxy = start_proxy(&cluster, &[]);
    assert_eq!(say(server, PAUSE), "OK");
    for node in [server, &proxy] {
        for lines in ["INCR n", "MULTI ; INCR n ; EXEC", "EVAL return(redis.call('incr','n')) 1 n", "FUNCTION FLUSH"] {
            sent(node, lines).close();
        }
    }
    let mut staying = sent(&proxy, "INCR n");
    assert_eq!(say(server, "CLIENT UNPAUSE"), "OK");
    assert_eq!(next(&mut staying), "1");
    assert_eq!(say(server, "GET n"), "1");
}

#[test]
#[ignore = "long"]
fn a_node_that_has_missed_a_pause_drops_the_writes_of_clients_that_leave_and_a_timeout_outlasts_the_leader() {
    let mut cluster = Cluster::start(3, PLAIN);
    let first = cluster.leader_of("n");
    let [leader, absent, other] = [0, 1, 2].map(|step| (first + step) % 3);
    let mut blocked = sent(&cluster.nodes[other], "BLPOP none 8");
    wait_for_info(&cluster.nodes[other], "blocked_clients:1");
    let writes = ["INCR n", "EVAL return(redis.call('incr','n')) 1 n"];
    let mut unaware = writes.map(|_| connect(&cluster.nodes[absent]));
    unaware.iter_mut().for_each(|connection| check(connection, "GET n", &["(nil)"]));
    cluster.nodes[absent].signal("STOP");
    cluster.nodes[absent].wait_stopped();
    assert_eq!(say(&cluster.nodes[other], PAUSE), "OK");
    unaware.iter_mut().zip(writes).for_each(|(connection, line)| send(connection, line));
    cluster.nodes[absent].signal("CONT");
    check_unanswered(&unaware);
    unaware.into_iter().for_each(Connection::close);

    cluster.nodes[leader].kill();
    assert_eq!(next(&mut blocked), "(nil)");
    wait_for_reply(&cluster.nodes[other], "CLIENT UNPAUSE", "OK");
    assert_eq!(say(&cluster.nodes[absent], "INCR n"), "1");
}

#[test]
#[ignore = "long"]
fn a_write_over_several_groups_that_a_pause_turns_back_waits_for_it_and_is_dropped_if_its_client_leaves() {
    const PARKING: Duration = Duration::from_secs(1);
    let parking = ["--park-ms-max", &PARKING.as_millis().to_string()];
    let cluster = Cluster::start(1, &[PLAIN, &["--groups", "3", "--spread", "s:,j:,t:"], &parking].concat());
    let server = &cluster.nodes[0];
    let proxy = start_proxy(&cluster, &parking);
    let write = |name: &str| {
        let each = |words: &str, separator: &str| {
            (0..8).map(|number| words.replace("KEY", &format!("{name}{number}"))).collect::<Vec<_>>().join(separator)
        };
        [
            format!("MSET {}", each("s:KEY v", " ")),
            format!("JSON.MSET {}", each("j:KEY $ 1", " ")),
            format!("MULTI ; {} ; EXEC", each("SET t:KEY v", " ; ")),
        ]
    };
    let leaving_lines = [&write("left")[..], &["FLUSHALL".to_owned()]].concat();
    let mut leaving: Vec<_> = leaving_lines.iter().map(|_| connect(&proxy)).collect();
    let mut staying = [(); 3].map(|()| connect(&proxy));
    for connection in leaving.iter_mut().chain(&mut staying) {
        check(connection, "SET old v", &["OK"]);
    }
    proxy.signal("STOP");
    proxy.wait_stopped();
    assert_eq!(say(server, PAUSE), "OK");
    leaving.iter_mut().zip(&leaving_lines).for_each(|(connection, lines)| send(connection, lines));
    staying.iter_mut().zip(write("stayed")).for_each(|(connection, lines)| send(connection, &lines));
    proxy.signal("CONT");
    assert!(!holds_within(2 * PARKING, || staying[..2].iter().any(Connection::is_readable)));
    leaving.into_iter().for_each(Connection::close);
    wait_for_info(&proxy, "connected_clients:4");

    assert_eq!(say(server, "CLIENT UNPAUSE"), "OK");
    assert_eq!([next(&mut staying[0]), next(&mut staying[1])], ["OK", "OK"]);
    assert_eq!((0..10).map(|_| next(&mut staying[2])).last().unwrap(), ["OK"; 8].join(" "));
    assert_eq!(say(server, "DBSIZE"), (1 + 3 * 8).to_string());
}

#[test]
#[ignore = "ci"]
fn ci_a_server_in_cluster_mode_shows_its_status_during_a_proxys_pause_and_ends_it() {
    let cluster = Cluster::start(1, &["--groups", "1"]);
    let server = &cluster.nodes[0];
    let proxy = start_proxy(&cluster, &[]);
    assert_eq!(say(&proxy, "CLIENT PAUSE 600000"), "OK");
    operate(server, &["status"]).unwrap();
    assert_eq!(say(server, "CLIENT UNPAUSE"), "OK");
    assert_eq!([server, &proxy].map(|node| say(node, "SET k v")), ["OK"; 2]);
}

#[test]
#[ignore = "long"]
fn no_slot_leaves_its_group_during_a_pause() {
    let cluster = Cluster::start(3, &[PLAIN, &["--groups", "3"]].concat());
    let node = &cluster.nodes[0];
    operate(node, &["pause-rebalance"]).unwrap();
    let (slot, owner) = place(&cluster, 0, "k").unwrap();
    let target = if owner == "1" { "2" } else { "1" };
    assert_eq!(say(node, PAUSE), "OK");
    start_move(&cluster, &slot, target);
    assert!(!holds_within(5 * QUIET, || place(&cluster, 0, "k").is_some_and(|(_, group)| group != owner)));
    assert_eq!(say(node, "EXISTS k"), "0");
    assert_eq!(say(node, "CLIENT UNPAUSE"), "OK");
    wait_moved(&cluster, &["k"], target);
}

#[test]
#[ignore = "ci"]
fn ci_in_cluster_mode_a_pause_is_the_nodes_own() {
    let cluster = Cluster::start(3, &["--groups", "1"]);
    let leader = cluster.leader_of("k");
    assert_eq!(say(&cluster.nodes[(leader + 1) % 3], PAUSE), "OK");
    eventually(WAIT, || "the leader takes a write".to_owned(), || say(&cluster.nodes[leader], "SET k v") == "OK");
}

#[test]
fn a_cluster_at_the_last_releases_level_refuses_a_pause() {
    let mut cluster = Cluster::prepare(1, PLAIN);
    let node = &mut cluster.nodes[0];
    node.set_environment("_KVORUM_LEVEL", "8");
    node.start();
    wait_ready(node);
    assert!(say(node, PAUSE).starts_with("ERR this command needs feature level 9"));
    check(&mut connect(node), "SET k v ; CLIENT UNPAUSE", &["OK", "OK"]);
}
