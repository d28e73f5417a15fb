//! Blocking commands on real nodes: order, timeouts, clients that leave, and leaders and slots that move.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::harness::moves::{place, start_move};
use crate::harness::proxies::start_proxy;
use crate::harness::queries::say;
use crate::harness::requests::receive;
use crate::harness::{Cluster, Connection, Node, Reply, encode, eventually};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn wait_for_blocked(node: &Node, count: usize) {
    let info = || say(node, "INFO clients");
    eventually(Duration::from_secs(30), info, || info().contains(&format!("blocked_clients:{count}\r")));
}

/// Sends each request on a connection of its own, and waits until it is blocked.
fn block_all<const N: usize>(node: &Node, lines: [&str; N]) -> [Connection; N] {
    // Requests that wait for a leader count as blocked too, and have no order yet.
    assert_eq!(say(node, "DEL nothing"), "0");
    let mut count = 0;
    lines.map(|line| {
        let mut connection = node.connect();
        connection.send(&words(line)).expect("sends");
        count += 1;
        wait_for_blocked(node, count);
        connection
    })
}

#[test]
fn waiters_are_served_in_arrival_order_before_any_later_command() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let mut waiters = block_all(node, ["BLPOP q 0", "BLPOP other q 0", "BLMOVE q next LEFT LEFT 0", "BRPOP next 0"]);
    assert_eq!(say(node, "SET q string"), "OK", "another type wakes nobody");
    assert_eq!(say(node, "DEL q"), "1");
    assert_eq!(say(node, "RPUSH q a b c d"), "4");
    assert_eq!((say(node, "LRANGE q 0 -1"), say(node, "EXISTS next")), ("d".into(), "0".into()));
    assert_eq!(waiters.each_mut().map(receive), ["q a", "q b", "c", "next c"]);
}

#[test]
fn a_key_that_arrives_by_another_route_wakes_all_whom_it_can_serve() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    for (database, arrival) in [("0", "RENAME source q"), ("0", "COPY source q"), ("1", "SWAPDB 0 1")] {
        let mut writer = node.connect();
        let key = if database == "0" { "source" } else { "q" };
        let mut waiters = block_all(node, ["BLPOP q 0"; 5]);
        for line in [&format!("SELECT {database}"), &format!("RPUSH {key} 1 2 3 4 5"), arrival] {
            assert!(!matches!(writer.call(&words(line)).unwrap(), Reply::Error(_)), "{line}");
        }
        assert_eq!(waiters.each_mut().map(receive), ["q 1", "q 2", "q 3", "q 4", "q 5"], "{arrival}");
        assert_eq!(say(node, "FLUSHALL"), "OK");
    }
}

#[test]
fn a_wait_ends_by_its_timeout_by_client_unblock_or_with_its_client() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    assert_eq!(say(node, "BLPOP q 0.05"), "(nil)");
    for (how, expected) in [("TIMEOUT", "(nil)"), ("ERROR", "UNBLOCKED client unblocked via CLIENT UNBLOCK")] {
        let mut waiter = node.connect();
        waiter
            .send_raw(&[encode(&["CLIENT", "ID"]), encode(&["BLPOP", "q", "0"]), encode(&["PING"])].concat())
            .unwrap();
        let id = receive(&mut waiter);
        wait_for_blocked(node, 1);
        assert_eq!(say(node, &format!("CLIENT UNBLOCK {id} {how}")), "1");
        assert_eq!([receive(&mut waiter), receive(&mut waiter)], [expected, "PONG"]);
    }
    drop(block_all(node, ["BLPOP q 0"]));
    wait_for_blocked(node, 0);
    assert_eq!((say(node, "RPUSH q kept"), say(node, "LLEN q")), ("1".into(), "1".into()));
}

#[cfg(target_os = "linux")]
#[test]
fn a_waiter_that_closes_behind_unread_requests_takes_no_element() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let [mut waiter] = block_all(node, ["BLPOP q 0"]);
    waiter.send(&["PING"]).unwrap();
    // The request and the close must reach the node as two events. Nothing shows that an unread request has arrived.
    std::thread::sleep(Duration::from_millis(20));
    drop(waiter);
    wait_for_blocked(node, 0);
    assert_eq!((say(node, "RPUSH q kept"), say(node, "LLEN q")), ("1".into(), "1".into()));
}

#[test]
fn a_waiter_is_not_closed_for_being_idle() {
    let cluster = Cluster::start(1, &["--timeout", "1"]);
    let node = &cluster.nodes[0];
    let [mut waiter] = block_all(node, ["BLPOP q 0"]);
    let idle = node.connect();
    eventually(Duration::from_secs(30), || "the idle client is closed".to_owned(), || idle.is_closed());
    assert_eq!(say(node, "RPUSH q a"), "1");
    assert_eq!(receive(&mut waiter), "q a");
}

#[test]
#[ignore = "long"]
fn a_waiter_follows_a_hand_over_and_a_slot_move() {
    let cluster = Cluster::start(3, &[]);
    let wait_through = |change: &dyn Fn(usize)| {
        std::thread::scope(|scope| {
            let leader = cluster.leader_of("q");
            let waiter = scope.spawn(|| cluster.client().call(&["BLPOP", "q", "0"]).unwrap().text());
            wait_for_blocked(&cluster.nodes[leader], 1);
            change(leader);
            assert_eq!(cluster.client().call(&["RPUSH", "q", "job"]).unwrap().text(), "1");
            assert_eq!(waiter.join().unwrap(), "q job");
        });
    };
    wait_through(&|leader| {
        let (slot, group) = place(&cluster, leader, "q").unwrap();
        let other = if group == "1" { "2" } else { "1" };
        start_move(&cluster, &slot, other);
        let has_moved = || (0..3).all(|node| place(&cluster, node, "q").is_some_and(|(_, group)| group == other));
        eventually(Duration::from_secs(30), || "the slot has moved".to_owned(), has_moved);
    });
    wait_through(&|leader| assert_eq!(say(&cluster.nodes[(leader + 1) % 3], "CLUSTER FAILOVER"), "OK"));
}

#[test]
#[ignore = "long"]
fn consumers_with_short_timeouts_get_every_element_once() {
    const JOBS: usize = 300;
    let cluster = Cluster::start(3, &[]);
    let consume = || {
        let mut client = cluster.client();
        let mut taken = Vec::new();
        loop {
            match client.call(&["BLPOP", "q", "0.002"]).unwrap() {
                Reply::Null => (),
                job if job.text() == "q stop" => return taken,
                job => taken.push(job.items()[1].text()),
            }
        }
    };
    let taken: Vec<String> = std::thread::scope(|scope| {
        let consumers = [(); 4].map(|()| scope.spawn(consume));
        let mut producer = cluster.client();
        for job in (0..JOBS).map(|job| job.to_string()).chain(["stop"; 4].map(String::from)) {
            assert!(matches!(producer.call(&["RPUSH", "q", &job]).unwrap(), Reply::Integer(_)));
        }
        consumers.into_iter().flat_map(|consumer| consumer.join().unwrap()).collect()
    });
    assert_eq!((taken.len(), taken.iter().collect::<BTreeSet<_>>().len()), (JOBS, JOBS));
}

/// The metrics are refreshed by a timer, so this logs one more op and waits for a newer count.
fn logged_ops(node: &Node) -> usize {
    let shown = || {
        let page = node.ask_http("/metrics");
        let counts = page.lines().filter(|line| line.starts_with("kvorum_ops_total{"));
        counts.map(|line| line.rsplit(' ').next().expect("a value").parse::<usize>().expect("a number")).sum::<usize>()
    };
    let stale = shown();
    assert_eq!(say(node, "DEL nothing"), "0");
    eventually(Duration::from_secs(30), || "the metrics are refreshed".to_owned(), || shown() > stale);
    shown()
}

#[test]
#[ignore = "ci"]
fn ci_a_write_logs_attempts_only_for_the_waiters_that_it_serves() {
    const WAITERS: usize = 40;
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    assert_eq!(say(node, "XGROUP CREATE s g $ MKSTREAM"), "OK");
    let members = (0..WAITERS).map(|number| format!("{number} m{number}")).collect::<Vec<_>>().join(" ");
    for (wait, in_vain, feed) in [
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "XGROUP CREATECONSUMER s g d".to_owned(), "XADD s *"),
        ("BLMPOP 0 1 q LEFT COUNT 100", format!("RPUSH {{q}}other q {members}"), "RPUSH q"),
        ("BZMPOP 0 1 z MIN COUNT 100", format!("SADD {{z}}other z {members}"), "ZADD z"),
    ] {
        let mut waiters = block_all(node, [wait; WAITERS]);
        let before = logged_ops(node);
        for line in [in_vain, format!("{feed} {members}")] {
            assert!(!matches!(node.ask(&words(&line)), Reply::Error(_)), "{line}");
        }
        assert!(receive(&mut waiters[0]).contains("m39"), "{wait}");
        wait_for_blocked(node, WAITERS - 1);
        // The group logs an op of its own now and then.
        let logged = logged_ops(node) - before;
        assert!((3..10).contains(&logged), "{wait}: {logged} ops");
        drop(waiters);
        wait_for_blocked(node, 0);
    }
}

#[test]
fn a_stream_serves_each_consumer_group_in_order_and_each_reader_from_its_id() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    for group in ["g", "h"] {
        assert_eq!(say(node, &format!("XGROUP CREATE s {group} $ MKSTREAM")), "OK");
    }
    let mut lines = ["XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS s >"; 11];
    lines[6..9].fill("XREADGROUP GROUP h c BLOCK 0 STREAMS s >");
    lines[9..].copy_from_slice(&["XREAD BLOCK 0 STREAMS s 5", "XREAD BLOCK 0 STREAMS s $"]);
    let mut waiters = block_all(node, lines);
    let mut blocked = lines.len();
    for (line, served) in [
        ("XADD s 1 f v", &[(0, "s 1-0"), (6, "s 1-0"), (10, "s 1-0")][..]),
        ("XADD s 6 f v", &[(1, "s 6-0"), (7, "s 6-0"), (9, "s 6-0")]),
        ("XGROUP SETID s g 0", &[(2, "s 1-0"), (3, "s 6-0")]),
        ("XGROUP DESTROY s g", &[(4, "NOGROUP"), (5, "NOGROUP")]),
        ("DEL s", &[(8, "NOGROUP")]),
    ] {
        say(node, line);
        for (waiter, expected) in served {
            let reply = receive(&mut waiters[*waiter]);
            assert!(reply.starts_with(expected), "{line}: waiter {waiter} got {reply}");
        }
        blocked -= served.len();
        wait_for_blocked(node, blocked);
    }
}

#[test]
fn a_consumer_that_claims_is_woken_by_a_release_and_by_the_passing_of_time() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let claim = |name, idle_ms| format!("XREADGROUP GROUP g {name} BLOCK 0 CLAIM {idle_ms} STREAMS s >");
    say(node, "XGROUP CREATE s g 0 MKSTREAM");
    let [mut plain, mut patient, mut eager] = block_all(
        node,
        ["XREADGROUP GROUP g plain BLOCK 0 STREAMS s >", &claim("patient", 9_000_000), &claim("eager", 200)],
    );
    say(node, "XADD s 1 f v");
    assert_eq!(receive(&mut plain), "s 1-0 f v");
    let claimed = receive(&mut eager);
    let ["s", "1-0", "f", "v", idle_ms, "1"] = words(&claimed)[..] else { panic!("{claimed}") };
    assert!(idle_ms.parse::<u64>().unwrap() >= 200, "{claimed}");

    assert_eq!(say(node, "XNACK s g FAIL IDS 1 1"), "1");
    assert!(receive(&mut patient).ends_with(" 2"));
    assert!(say(node, &claim("late", 100)).ends_with(" 3"), "the entry was pending before the wait began");

    say(node, "XDEL s 1");
    assert_eq!(say(node, "XREADGROUP GROUP g last BLOCK 100 CLAIM 10 STREAMS s >"), "(nil)");
    assert_eq!(say(node, "XPENDING s g"), "1 1-0 1-0 late 1");
}

/// Each node has one worker, which sees its clients' requests and closes in the order in which they happened.
#[test]
#[ignore = "long"]
fn a_client_that_has_gone_takes_nothing_from_the_next_push() {
    let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--groups", "1", "--threads", "1"]);
    let proxy = start_proxy(&cluster, &["--threads", "1"]);
    let cases = [
        ("BLPOP K 0", "RPUSH K a", "LLEN K"),
        ("BLMOVE K K:to LEFT LEFT 0", "RPUSH K a", "LLEN K"),
        ("BLMPOP 0 1 K LEFT", "RPUSH K a", "LLEN K"),
        ("BZPOPMIN K 0", "ZADD K 1 a", "ZCARD K"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS K >", "XADD K 1-1 f v", "XREADGROUP GROUP g c STREAMS K >"),
    ];
    // While any key is awaited, the leader puts first attempts at the end of their entry.
    let _bystander = block_all(&proxy, ["BLPOP other 0"]);
    let mut lost = Vec::new();
    for node in cluster.nodes.iter().chain([&proxy]) {
        let mut pusher = node.connect();
        for (round, (wait, push, look)) in cases.iter().cycle().take(20).enumerate() {
            let key = format!("{{q}}{}-{round}", node.port);
            let line = |line: &str| {
                line.split(' ')
                    .map(|word| word.strip_prefix('K').map_or(word.to_owned(), |rest| format!("{key}{rest}")))
                    .collect::<Vec<_>>()
            };
            if wait.starts_with('X') {
                assert_eq!(pusher.call(&line("XGROUP CREATE K g $ MKSTREAM")).unwrap().text(), "OK");
            }
            let mut waiter = node.connect();
            waiter.call(&["PING"]).unwrap();
            waiter.send(&line(wait)).unwrap();
            // The close falls before, into or behind the first attempt.
            for _ in 0..round / cases.len() * 2 {
                pusher.call(&["PING"]).unwrap();
            }
            waiter.close();
            pusher.call(&["PING"]).unwrap();
            assert!(!matches!(pusher.call(&line(push)).unwrap(), Reply::Error(_)));
            if matches!(pusher.call(&line(look)).unwrap().text().as_str(), "0" | "(nil)") {
                lost.push((key, wait));
            }
        }
    }
    assert!(lost.is_empty(), "{lost:?}");

    // A client that has closed only its sending side still gets what is there.
    for node in cluster.nodes.iter().chain([&proxy]) {
        assert_eq!(say(node, "RPUSH full a"), "1");
        let mut waiter = node.connect();
        waiter.send(&words("BLPOP full 0")).unwrap();
        waiter.close_sending();
        assert_eq!(receive(&mut waiter), "full a");
    }
}
