//! Killed, paused, stopped and wiped nodes: nothing acknowledged is lost, nobody reads what is stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::harness::flags::DEFAULT_TIMERS;
use crate::harness::host::{Stopwatch, VIOLATION};
use crate::harness::writers::{Written, check_nothing_lost, wait_for_writes, write_until};
use crate::harness::{Cluster, ClusterClient, Connection, LIMIT, Node, Reply, eventually, eventually_with_backoff};

#[test]
#[ignore = "long"]
fn a_killed_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    kill_the_leader(&[], LIMIT);
}

#[test]
#[ignore = "timed"]
fn timed_a_killed_leader_is_replaced_in_time() {
    kill_the_leader(DEFAULT_TIMERS, Duration::from_millis(1500));
}

fn kill_the_leader(flags: &[&str], gap_max: Duration) {
    let mut cluster = Cluster::start(3, flags);
    let stop = Arc::new(AtomicBool::new(false));
    let clients = write_until(&stop, &cluster.ports());
    wait_for_writes(&cluster);
    let victim = cluster.leader_of("c0:1");
    let killed = Stopwatch::start();
    cluster.nodes[victim].kill();
    // The node stays away for longer than the gap that is allowed.
    std::thread::sleep(Duration::from_secs(3));
    cluster.nodes[victim].start();
    cluster.wait_ready();
    stop.store(true, Ordering::Relaxed);
    let written: Vec<Written> = clients.into_iter().map(|client| client.join().expect("no panic")).collect();
    check_nothing_lost(&cluster, &written);
    let errors: Vec<&String> = written.iter().flat_map(|written| &written.errors).collect();
    assert!(errors.is_empty(), "{errors:?}");
    let gap = written.iter().map(|written| written.longest_gap).max().expect("clients");
    println!("longest gap after kill -9: {gap:?}");
    assert!(gap < killed.stretched(gap_max), "service was away for {gap:?}");

    // All three at once, without a chance to flush.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_ready();
    check_nothing_lost(&cluster, &written);
}

#[test]
#[ignore = "timed"]
fn timed_a_killed_leader_is_replaced_when_its_lease_is_over_and_not_a_random_time_later() {
    let timers = ["--election-timeout-min-ms", "4000", "--election-timeout-max-ms", "4001"];
    let mut cluster = Cluster::start(3, &[&timers[..], &["--latency-monitor-threshold", "100"]].concat());
    let victim = cluster.leader_of("k");
    let mut other = cluster.nodes[(victim + 1) % 3].connect();
    other.set_timeout(Duration::from_secs(20));
    cluster.nodes[victim].kill();
    let killed = Stopwatch::start();
    loop {
        assert!(!killed.is_over(Duration::from_secs(20)), "nobody serves the key");
        let reply = other.call(&["GET", "k"]).expect("answered");
        let moved = reply.text().strip_prefix("MOVED ").and_then(|moved| Some(moved.split_once(' ')?.1.to_owned()));
        let Some(address) = moved else {
            assert_eq!(reply, Reply::Null);
            break;
        };
        // Refused by the killed one, as long as this node has not noticed.
        if let Ok(mut successor) = Connection::open_at(address.parse().expect("an address")) {
            successor.set_timeout(Duration::from_secs(20));
            assert_eq!(successor.call(&["GET", "k"]).expect("answered"), Reply::Null);
            break;
        }
    }
    let took = killed.elapsed();
    assert!(took > Duration::from_secs(2), "the lease is half of the time-out: {took:?}");
    assert!(took < killed.stretched(Duration::from_secs(7)), "by its timers alone openraft takes 8 s: {took:?}");
    let waits = cluster.nodes[(victim + 1) % 3].ask(&["LATENCY", "HISTORY", "parked"]);
    assert!(!waits.items().is_empty(), "a wait for a leader that ended well is one, too");
}

#[test]
#[ignore = "long"]
fn a_stopped_leader_hands_over_and_exits_with_0() {
    let mut cluster = Cluster::start(3, &[]);
    let stop = Arc::new(AtomicBool::new(false));
    let clients = write_until(&stop, &cluster.ports());
    wait_for_writes(&cluster);
    let victim = cluster.leader_of("c0:1");
    let stopped = Stopwatch::start();
    assert_eq!(cluster.nodes[victim].stop(), Some(0), "{}", cluster.nodes[victim].log());
    assert!(!stopped.is_over(Duration::from_secs(10)));
    // SHUTDOWN is the same, and on the way back nothing is refused either.
    cluster.nodes[victim].start();
    cluster.wait_ready();
    let victim = cluster.leader_of("c0:1");
    let shutdown = cluster.nodes[victim].connect().call(&["SHUTDOWN"]);
    assert!(shutdown.is_err(), "it answers nothing: {shutdown:?}");
    assert_eq!(cluster.nodes[victim].wait(Duration::from_secs(10)), Some(0));
    wait_for_writes(&cluster);
    stop.store(true, Ordering::Relaxed);
    let written: Vec<Written> = clients.into_iter().map(|client| client.join().expect("no panic")).collect();
    let gap = written.iter().map(|written| written.longest_gap).max().expect("clients");
    println!("longest gap during planned stops: {gap:?}");
    let errors: Vec<&String> = written.iter().flat_map(|written| &written.errors).collect();
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(written.iter().map(|written| written.unknown).sum::<usize>(), 0, "requests without an answer");
    check_nothing_lost(&cluster, &written);
}

#[test]
#[ignore = "ci"]
fn ci_a_stopping_leader_redirects_its_clients_and_closes_quiet_connections() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader_of("k");
    let mut connection = cluster.nodes[leader].connect();
    let mut idle = cluster.nodes[leader].connect();
    cluster.nodes[leader].signal("TERM");
    let until = Instant::now() + Duration::from_millis(1_200);
    let mut replies = Vec::new();
    while Instant::now() < until {
        replies.push(connection.call(&["SET", "k", "v"]).expect("answered for as long as it is used").text());
        std::thread::sleep(Duration::from_millis(20));
    }
    let moved = replies.iter().position(|reply| reply.starts_with("MOVED ")).expect("leadership was handed over");
    assert!(replies[..moved].iter().all(|reply| reply == "OK"), "{replies:?}");
    assert!(replies[moved..].iter().all(|reply| reply.starts_with("MOVED ")), "{replies:?}");
    // Those who come late are told, too.
    let late = cluster.nodes[leader].ask(&["GET", "k"]).text();
    assert!(late.starts_with("MOVED "), "{late}");
    let ready = cluster.nodes[leader].ask_http("/readyz");
    assert!(ready.contains(" 503 ") && ready.ends_with("stopping\n"), "load balancers are told: {ready}");
    for quiet in [&mut connection, &mut idle] {
        let end = quiet.receive().expect_err("closed");
        assert_eq!(end.kind(), std::io::ErrorKind::UnexpectedEof, "closed, not reset");
    }
    assert_eq!(cluster.nodes[leader].wait(Duration::from_secs(5)), Some(0));
}

#[test]
#[ignore = "ci"]
fn ci_parked_requests_are_bounded_in_bytes_once_a_hand_over_would_be_over() {
    let mut cluster = Cluster::start(3, &["--park-bytes-max", "64kb", "--park-ms-max", "8000"]);
    let leader = cluster.leader_of("k");
    [leader, (leader + 1) % 3].into_iter().for_each(|node| cluster.nodes[node].kill());
    let left = &cluster.nodes[(leader + 2) % 3];
    let info = || left.ask(&["CLUSTER", "INFO"]).text();
    eventually(Duration::from_secs(30), info, || info().contains("cluster_slots_ok:0"));
    let mut first = left.connect();
    let mut second = left.connect();
    let value = "v".repeat(100_000);
    let parked = || left.ask(&["INFO", "everything"]).text();
    let began = Instant::now();
    first.send(&["SET", "k", &value]).expect("sends");
    eventually(Duration::from_secs(30), parked, || parked().contains("parked_requests:1"));
    for _ in 0..2 {
        let reply = second.call(&["SET", "k", &value]).expect("answers").text();
        assert!(reply.starts_with("CLUSTERDOWN") && began.elapsed() >= Duration::from_secs(4), "{reply}");
    }
    assert!(parked().contains("parked_requests:1"), "the first still waits");
}

#[test]
fn a_client_that_reads_nothing_does_not_hold_a_stop_up() {
    let mut cluster = Cluster::start(1, &["--client-output-limit", "1mb"]);
    let node = &mut cluster.nodes[0];
    let mut client = node.connect();
    assert_eq!(client.call(&["SET", "k", &"v".repeat(200)]).expect("answers").text(), "OK");
    let processed = |node: &Node| {
        let info = node.ask(&["INFO", "commandstats"]).text();
        let line = info.lines().find(|line| line.starts_with("cmdstat_get:")).unwrap_or_default().to_owned();
        line.split([':', ',']).nth(1).and_then(|calls| calls.strip_prefix("calls=")?.parse::<u64>().ok())
    };
    // 20 MB of replies: more than the kernel holds for it.
    client.send_raw("GET k\r\n".repeat(100_000).as_bytes()).expect("sends");
    let mut before = None;
    let waits = || {
        // The count must stand still for this long.
        std::thread::sleep(Duration::from_millis(100));
        let now = processed(node);
        let still = now.is_some() && now == before;
        before = now;
        still
    };
    eventually(Duration::from_secs(20), || "no more is answered before it reads".to_owned(), waits);
    assert!(before.expect("some") < 100_000);
    assert_eq!(node.stop(), Some(0));
    assert!(!node.log().contains("the time for an orderly stop is over"), "{}", node.log());
    drop(client);
}

#[test]
#[ignore = "long"]
fn a_leader_paused_past_its_lease_serves_no_stale_read_when_it_wakes() {
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.client();
    client.call(&["SET", "k", "old"]).expect("answers");
    let paused = cluster.leader_of("k");
    let mut before = cluster.nodes[paused].connect();
    before.set_timeout(Duration::from_secs(20));
    cluster.nodes[paused].signal("STOP");
    cluster.nodes[paused].wait_stopped();
    // Waits in the paused node's socket and is read by it first thing when it wakes.
    before.send(&["GET", "k"]).expect("sends");
    let others: Vec<u16> = cluster.ports().into_iter().filter(|port| *port != cluster.nodes[paused].port).collect();
    eventually(
        Duration::from_secs(15),
        || "a new leader takes a write".to_owned(),
        || {
            // Not through a client that follows MOVED: until the election it would wait for the paused node.
            others.iter().any(|port| {
                let direct = Connection::open(*port).and_then(|mut connection| {
                    connection.set_timeout(Duration::from_millis(2500));
                    connection.call(&["SET", "k", "new"])
                });
                matches!(direct, Ok(Reply::Simple(_)))
            })
        },
    );
    cluster.nodes[paused].signal("CONT");
    // An error or a closed connection is fine, the old value is not.
    if let Ok(reply) = before.receive() {
        assert_ne!(reply, Reply::Bulk(b"old".to_vec()), "{VIOLATION}a stale read");
    }
}

#[test]
#[ignore = "long"]
fn without_a_quorum_a_node_claims_no_leadership_and_after_a_restart_no_number_of_keys() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.client().call(&["SET", "k", "v"]).expect("answers");
    let leader = cluster.leader_of("k");
    (0..3).filter(|node| *node != leader).for_each(|node| cluster.nodes[node].kill());
    let node = &mut cluster.nodes[leader];
    let state = || (node.ask(&["INFO", "kvorum"]).text(), node.ask_http("/readyz"), node.ask_http("/metrics"));
    let agree = || {
        let (info, ready, metrics) = state();
        let led = metrics.lines().filter(|line| line.starts_with("kvorum_is_leader{") && line.ends_with(" 1"));
        let claims = ["leads_meta_group:1", "role=leader"].iter().any(|claim| info.contains(claim));
        ready.contains(" 503 ") && led.count() == 0 && info.contains("groups_led:0") && !claims
    };
    eventually(Duration::from_secs(10), || format!("all agree: {:?}", state()), agree);
    let is_told = || node.log().contains("no leader that a majority follows");
    eventually(Duration::from_secs(30), || format!("the log tells: {}", node.log()), is_told);

    node.kill();
    node.start();
    let status = || node.ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    eventually(Duration::from_secs(10), || format!("an answer: {}", status()), || status().contains("\"keys\":"));
    let status = status();
    assert_eq!(status.matches("\"keys\":").count(), status.matches("\"keys\":null").count(), "{status}");
}

#[test]
#[ignore = "long"]
fn a_wiped_node_joins_as_a_new_replica_and_never_founds_a_second_cluster() {
    let mut cluster = Cluster::start(3, &[]);
    let mut client = cluster.client();
    for index in 0..300 {
        client.call(&["SET", &format!("k{index}"), "v"]).expect("answers");
    }
    let id_before = cluster.nodes[0].ask(&["CLUSTER", "MYID"]).text();

    // With the others up.
    cluster.nodes[0].kill();
    cluster.nodes[0].wipe();
    cluster.nodes[0].start();
    cluster.wait_ready();
    let id = cluster.nodes[0].ask(&["CLUSTER", "MYID"]).text();
    assert_ne!(id, id_before, "a wiped node is a new node");
    eventually_with_backoff(
        Duration::from_secs(30),
        || "the new replicas vote".to_owned(),
        || {
            cluster.nodes.iter().all(|node| {
                let status = node.ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
                !status.contains("\"voter\":false") && !status.contains(&id_before) && status.contains(&id)
            })
        },
    );
    // The new replica counts: the cluster survives the loss of another node.
    cluster.nodes[2].kill();
    let mut client = ClusterClient::new(&cluster.ports()[..2]);
    for key in ["k0", "k1", "k2", "k3", "k4", "k5", "k6", "k7"] {
        eventually(
            Duration::from_secs(10),
            || format!("{key} is served again"),
            || client.call(&["GET", key]).is_ok_and(|reply| reply == Reply::Bulk(b"v".to_vec())),
        );
    }
    for index in 0..300 {
        let reply = client.call(&["GET", &format!("k{index}")]).expect("answers");
        assert_eq!(
            reply,
            Reply::Bulk(b"v".to_vec()),
            "{VIOLATION}k{index}\n{}\n{}",
            cluster.nodes[0].log(),
            cluster.nodes[1].log()
        );
    }
    cluster.nodes[2].start();
    cluster.wait_ready();

    // With the others down: it waits, and joins when they come back.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes[0].wipe();
    cluster.nodes[0].start();
    // Time in which the node could found a cluster.
    std::thread::sleep(Duration::from_secs(2));
    assert!(!cluster.nodes[0].is_ready(), "it must not found a cluster of its own");
    cluster.nodes[1].start();
    cluster.nodes[2].start();
    cluster.wait_ready();
    let mut client = cluster.client();
    assert_eq!(client.call(&["GET", "k7"]).expect("answers"), Reply::Bulk(b"v".to_vec()), "{VIOLATION}k7");
}

#[test]
#[ignore = "long"]
fn snapshots_bring_back_restarted_and_new_replicas_after_the_log_was_purged() {
    let mut cluster = Cluster::start(3, &["--log-bytes-max", "1mb", "--log-segment-bytes", "1mb"]);
    let leader = cluster.leader_of("{s}");
    let value = "v".repeat(500);
    let write = |cluster: &Cluster, leader: usize, keys: std::ops::Range<usize>| {
        let mut connection = cluster.nodes[leader].connect();
        for first in keys.step_by(500) {
            for index in first..first + 500 {
                connection.send(&["SET", &format!("{{s}}{index}"), &format!("{index}{value}")]).expect("sends");
            }
            for _ in 0..500 {
                assert_eq!(connection.receive().expect("answers"), Reply::Simple("OK".to_owned()));
            }
        }
    };
    let check = |cluster: &Cluster| {
        let mut client = cluster.client();
        for index in (0..12_000).step_by(17) {
            let reply = client.call(&["GET", &format!("{{s}}{index}")]).expect("answers");
            assert_eq!(reply, Reply::Bulk(format!("{index}{value}").into_bytes()), "{VIOLATION}key {index}");
        }
    };
    write(&cluster, leader, 0..6_000);
    eventually(
        Duration::from_secs(30),
        || "every node has written a snapshot".to_owned(),
        || cluster.nodes.iter().all(|node| snapshot_count(node) > 0),
    );
    // More, so that the log goes on behind the snapshot.
    write(&cluster, leader, 6_000..12_000);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_ready();
    check(&cluster);

    // The log no longer reaches back to the beginning: a new replica needs the snapshot.
    let other = (cluster.leader_of("{s}") + 1) % 3;
    let id_before = cluster.nodes[other].ask(&["CLUSTER", "MYID"]).text();
    cluster.nodes[other].kill();
    cluster.nodes[other].wipe();
    cluster.nodes[other].start();
    cluster.wait_ready();
    let watcher = (other + 1) % 3;
    eventually_with_backoff(
        Duration::from_secs(60),
        || format!("the new replicas vote\n{}", cluster.nodes[other].log()),
        || {
            let status = cluster.nodes[watcher].ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
            !status.contains("\"voter\":false") && !status.contains(&id_before)
        },
    );
    eventually(
        Duration::from_secs(30),
        || "leadership moves to the new node".to_owned(),
        || cluster.nodes[other].ask(&["CLUSTER", "FAILOVER"]) == Reply::Simple("OK".to_owned()),
    );
    check(&cluster);
}

/// Published snapshots of data groups in a node's directory.
fn snapshot_count(node: &Node) -> usize {
    let groups = std::fs::read_dir(node.directory.join("groups")).into_iter().flatten().flatten();
    let data = groups.filter(|group| !group.file_name().to_string_lossy().starts_with("0-"));
    let files = data.flat_map(|group| std::fs::read_dir(group.path()).into_iter().flatten().flatten());
    files.filter(|file| file.path().extension().is_some_and(|extension| extension == "kvs")).count()
}
