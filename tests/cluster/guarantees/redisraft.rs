//! What Jepsen found in early builds of RedisRaft (jepsen.io/analyses/redis-raft-1b3fbf6), one test each. A stale read after a pause
//! is in `failures.rs`, a snapshot that is missing or does not meet the log in `recovery/retention.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::harness::flags::DEFAULT_TIMERS;
use crate::harness::host::VIOLATION;
use crate::harness::requests::read;
use crate::harness::{Cluster, ClusterClient, Connection, LONG_WAIT, Node, Reply, eventually};

const CLIENTS: usize = 6;

/// What one client was told of the tokens that it appended to its key.
#[derive(Default)]
struct Told {
    key: String,
    acknowledged: Vec<u64>,
    refused: BTreeSet<u64>,
    unknown: BTreeSet<u64>,
    errors: BTreeSet<String>,
}

impl Told {
    /// One token after the other until told to stop. Every reply counts, MOVED too.
    fn append_until(key: String, ports: &[u16], stop: &AtomicBool) -> Self {
        let mut told = Self { key, ..Self::default() };
        let mut port = ports[0];
        let mut connection = None;
        for token in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let Some(open) = connection.take().or_else(|| Connection::open(port).ok()) else {
                port = ports[token as usize % ports.len()];
                std::thread::sleep(Duration::from_millis(10));
                continue;
            };
            let mut open: Connection = open;
            match open.call(&["APPEND", &told.key, &format!("{token},")]) {
                Ok(Reply::Integer(_)) => told.acknowledged.push(token),
                Ok(Reply::Error(text)) => {
                    told.refused.insert(token);
                    match text.strip_prefix("MOVED ").and_then(|rest| rest.rsplit(':').next()?.parse().ok()) {
                        Some(leader) if leader != port => {
                            port = leader;
                            continue;
                        }
                        _ => drop(told.errors.insert(text)),
                    }
                }
                Ok(other) => panic!("APPEND answers {other:?}"),
                Err(_) => {
                    told.unknown.insert(token);
                    port = ports[token as usize % ports.len()];
                    continue;
                }
            }
            connection = Some(open);
        }
        told
    }

    fn check(&self, client: &mut ClusterClient) {
        let text = client.call(&["GET", &self.key]).expect("answers").text();
        let found: Vec<u64> = text.split_terminator(',').map(|token| token.parse().expect("a token")).collect();
        assert!(found.is_sorted() && found.windows(2).all(|pair| pair[0] < pair[1]), "{VIOLATION}{}: {text}", self.key);
        let found: BTreeSet<u64> = found.into_iter().collect();
        let lost: Vec<_> = self.acknowledged.iter().filter(|token| !found.contains(token)).collect();
        assert!(lost.is_empty(), "{VIOLATION}{}: acknowledged and lost: {lost:?}", self.key);
        let undead: Vec<_> = self.refused.intersection(&found).collect();
        assert!(undead.is_empty(), "{VIOLATION}{}: refused and done: {undead:?}", self.key);
    }
}

fn append_until(stop: &Arc<AtomicBool>, ports: &[u16]) -> Vec<JoinHandle<Told>> {
    let client = |number: usize| {
        let stop = stop.clone();
        let ports = ports.to_vec();
        std::thread::spawn(move || Told::append_until(format!("c{number}"), &ports, &stop))
    };
    (0..CLIENTS).map(client).collect()
}

/// Waits until every client has appended some dozens of further tokens.
fn wait_for_appends(cluster: &Cluster) {
    let mut client = cluster.client();
    for key in (0..CLIENTS).map(|number| format!("c{number}")) {
        let mut length = || read(cluster, &mut client, &["STRLEN", &key]).text().parse::<usize>().expect("a length");
        let goal = length() + 150;
        eventually(LONG_WAIT, || format!("{key} grows to {goal} bytes"), || length() >= goal);
    }
}

fn end(stop: &AtomicBool, clients: Vec<JoinHandle<Told>>) -> Vec<Told> {
    stop.store(true, Ordering::Relaxed);
    clients.into_iter().map(|client| client.join().expect("no panic")).collect()
}

/// Issues "infinite RPUSH" and "NOLEADER from a healthy leader": without any fault a command took effect again and again, or was refused.
#[test]
#[ignore = "long"]
fn a_healthy_cluster_does_every_command_once_and_refuses_none() {
    let cluster = Cluster::start(3, &[]);
    let stop = Arc::new(AtomicBool::new(false));
    let clients = append_until(&stop, &cluster.ports());
    // The length of the load.
    std::thread::sleep(Duration::from_secs(2));
    let told = end(&stop, clients);
    let mut client = cluster.client();
    for one in &told {
        one.check(&mut client);
        assert!(one.acknowledged.len() > 10, "{} only", one.acknowledged.len());
        assert!(one.errors.is_empty() && one.unknown.is_empty(), "{:?} {:?}", one.errors, one.unknown);
    }
}

/// "Total data loss on failover": the new leader began with nothing.
#[test]
#[ignore = "long"]
fn after_every_failover_all_data_is_there() {
    let mut cluster = Cluster::start(3, &[]);
    let mut client = cluster.client();
    let check = |client: &mut ClusterClient, count: usize| {
        for index in 0..count {
            let key = format!("k{index}");
            let mut reply = Reply::Null;
            eventually(
                Duration::from_secs(10),
                || format!("{key} is served"),
                || match client.call(&["GET", &key]) {
                    Ok(answer @ (Reply::Bulk(_) | Reply::Null)) => {
                        reply = answer;
                        true
                    }
                    Ok(_) | Err(_) => false,
                },
            );
            assert_eq!(reply, Reply::Bulk(index.to_string().into_bytes()), "{VIOLATION}{key}");
        }
    };
    for round in 0..3 {
        for index in round * 50..(round + 1) * 50 {
            client.call(&["SET", &format!("k{index}"), &index.to_string()]).expect("answers");
        }
        cluster.nodes[round].kill();
        let others: Vec<u16> = cluster.ports().into_iter().filter(|port| *port != cluster.nodes[round].port).collect();
        check(&mut ClusterClient::new(&others), (round + 1) * 50);
        cluster.nodes[round].start();
        cluster.wait_ready();
        client = cluster.client();
        check(&mut client, (round + 1) * 50);
    }
}

/// Asks for `k` from the moment the port opens; everything that was answered before `stop`.
fn read_from_start(node: &Node, stop: &Arc<AtomicBool>, reads: &Arc<AtomicUsize>) -> JoinHandle<Vec<Reply>> {
    let port = node.port;
    let stop = stop.clone();
    let reads = reads.clone();
    std::thread::spawn(move || {
        let mut replies = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let answered = Connection::open(port).and_then(|mut connection| connection.call(&["GET", "k"]));
            match answered {
                Ok(reply @ (Reply::Bulk(_) | Reply::Null)) => {
                    replies.push(reply);
                    reads.fetch_add(1, Ordering::Relaxed);
                }
                Ok(_) => (),
                Err(_) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
        replies
    })
}

/// "Stale and empty reads": a leader that had not applied an entry of its own term yet answered from what it had.
#[test]
#[ignore = "long"]
fn nodes_that_restart_together_serve_no_empty_or_stale_read() {
    let mut cluster = Cluster::start(3, &[]);
    for round in 0..3 {
        let newest = format!("round {round}");
        assert_eq!(cluster.client().call(&["SET", "k", &newest]).expect("answers"), Reply::Simple("OK".to_owned()));
        cluster.nodes.iter_mut().for_each(Node::kill);
        let stop = Arc::new(AtomicBool::new(false));
        let reads = Arc::new(AtomicUsize::new(0));
        let readers: Vec<_> = cluster.nodes.iter().map(|node| read_from_start(node, &stop, &reads)).collect();
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_ready();
        let read = || reads.load(Ordering::Relaxed) > 0;
        eventually(Duration::from_secs(20), || "somebody has read".to_owned(), read);
        stop.store(true, Ordering::Relaxed);
        let replies: Vec<Reply> = readers.into_iter().flat_map(|reader| reader.join().expect("no panic")).collect();
        assert!(
            replies.iter().all(|reply| *reply == Reply::Bulk(newest.clone().into_bytes())),
            "{VIOLATION}{replies:?}"
        );
    }
}

/// The same of a group with one voter: the snapshot ends with an entry of the leadership before, and nobody has to be asked for a lease.
#[test]
#[ignore = "ci"]
fn ci_a_node_alone_that_restarts_serves_no_state_of_its_snapshot() {
    let mut cluster = Cluster::start(1, &["--log-bytes-max", "16mb", "--log-segment-bytes", "4mb"]);
    let filler = "x".repeat(64 << 10);
    let mut number = 0;
    let mut client = cluster.client();
    let mut set_more = |count: usize| {
        for _ in 0..count {
            number += 1;
            let reply = client.call(&["SET", "k", &format!("{number:08}{filler}")]).expect("answers");
            assert_eq!(reply, Reply::Simple("OK".to_owned()));
        }
        format!("{number:08}")
    };
    eventually(
        Duration::from_secs(20),
        || "a snapshot".to_owned(),
        || {
            set_more(40);
            cluster.nodes[0].log().contains("wrote a snapshot")
        },
    );
    let newest = set_more(60);
    cluster.nodes[0].kill();
    let stop = Arc::new(AtomicBool::new(false));
    let reads = Arc::new(AtomicUsize::new(0));
    let reader = read_from_start(&cluster.nodes[0], &stop, &reads);
    cluster.nodes[0].start();
    cluster.wait_ready();
    let read = || reads.load(Ordering::Relaxed) > 3;
    eventually(Duration::from_secs(20), || "somebody has read".to_owned(), read);
    stop.store(true, Ordering::Relaxed);
    for reply in reader.join().expect("no panic") {
        let Reply::Bulk(value) = reply else { panic!("{reply:?}") };
        assert_eq!(String::from_utf8_lossy(&value[..8]), newest, "{VIOLATION}a stale read");
    }
}

/// "Aborted writes that took effect": an error was answered for what then was committed.
#[test]
#[ignore = "long"]
fn an_error_never_belongs_to_a_write_that_took_effect() {
    let cluster = Cluster::start(3, DEFAULT_TIMERS);
    let stop = Arc::new(AtomicBool::new(false));
    let clients = append_until(&stop, &cluster.ports());
    change_leaders(&cluster);
    let told = end(&stop, clients);
    assert!(told.iter().any(|one| !one.refused.is_empty()), "nobody was ever redirected");
    // § No node was lost, and none was sent a snapshot: everybody is told what became of their writes.
    let unknown: Vec<_> = told.iter().map(|one| &one.unknown).filter(|unknown| !unknown.is_empty()).collect();
    assert!(unknown.is_empty(), "no answer to {unknown:?}");
    let mut client = cluster.client();
    told.iter().for_each(|one| one.check(&mut client));
}

/// By transfers, and by elections: one that leads everything stands still.
fn change_leaders(cluster: &Cluster) {
    for round in 0..12 {
        // The clients work under each leader.
        std::thread::sleep(Duration::from_millis(200));
        let leader = &cluster.nodes[round % 3];
        leader.ask(&["CLUSTER", "FAILOVER"]);
        if round % 4 == 3 {
            leader.signal("STOP");
            // Longer than an election takes.
            std::thread::sleep(Duration::from_millis(1500));
            leader.signal("CONT");
        }
    }
    cluster.wait_ready();
}

/// Of commands over several keys, which no history of single ones can judge: done twice, each of these would answer something else.
#[test]
#[ignore = "long"]
fn keys_are_renamed_and_copied_once_while_leaders_change() {
    let cluster = Cluster::start(3, DEFAULT_TIMERS);
    let stop = Arc::new(AtomicBool::new(false));
    let client = |name: usize| {
        let stop = stop.clone();
        let client = cluster.client();
        std::thread::spawn(move || rename_until(name, client, &stop))
    };
    let clients: Vec<_> = (0..CLIENTS).map(client).collect();
    change_leaders(&cluster);
    stop.store(true, Ordering::Relaxed);
    let rounds: Vec<usize> = clients.into_iter().map(|client| client.join().expect("no violation")).collect();
    assert!(rounds.iter().all(|rounds| *rounds > 10), "{rounds:?} rounds only");
}

fn rename_until(name: usize, mut client: ClusterClient, stop: &AtomicBool) -> usize {
    let mut rounds = 0;
    while !stop.load(Ordering::Relaxed) {
        rounds += 1;
        let key = |letter: char| format!("{{{name}}}{letter}{rounds}");
        let [a, b, c, d] = ['a', 'b', 'c', 'd'].map(key);
        let value = rounds.to_string();
        let mut expect = |words: &[&str], reply: Reply| {
            let is_down = |reply: &Reply| matches!(reply, Reply::Error(text) if text.starts_with("CLUSTERDOWN"));
            let mut answers = std::iter::repeat_with(|| client.call(words).expect("answers"));
            let answer = answers.find(|answer| !is_down(answer));
            assert_eq!(answer, Some(reply), "{VIOLATION}{words:?}");
        };
        expect(&["MSETNX", &a, &value, &b, "1"], Reply::Integer(1));
        expect(&["RENAME", &a, &c], Reply::Simple("OK".to_owned()));
        expect(&["COPY", &c, &d], Reply::Integer(1));
        expect(&["RENAMENX", &b, &a], Reply::Integer(1));
        expect(&["GETEX", &d, "EX", "1000"], Reply::Bulk(value.clone().into_bytes()));
        expect(&["PERSIST", &d], Reply::Integer(1));
        expect(&["GETDEL", &c], Reply::Bulk(value.into_bytes()));
        expect(&["DEL", &a, &b, &c, &d], Reply::Integer(2));
    }
    rounds
}

/// "Split brain": a membership change while nodes could not reach each other left two leaders.
#[test]
#[ignore = "long"]
fn a_node_that_joins_while_the_leader_stands_still_splits_nothing() {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    let leader = cluster.leader_of("c0");
    let wiped = (leader + 1) % 3;
    let stop = Arc::new(AtomicBool::new(false));
    let clients = append_until(&stop, &cluster.ports());
    wait_for_appends(&cluster);
    cluster.nodes[leader].signal("STOP");
    cluster.nodes[wiped].kill();
    cluster.nodes[wiped].wipe();
    cluster.nodes[wiped].start();
    // One voter is left: it can neither take writes nor change the membership.
    std::thread::sleep(Duration::from_secs(2));
    cluster.nodes[leader].signal("CONT");
    cluster.wait_ready();
    wait_for_appends(&cluster);
    let told = end(&stop, clients);
    let mut client = cluster.client();
    told.iter().for_each(|one| one.check(&mut client));
    assert!(told.iter().all(|one| !one.acknowledged.is_empty()));
    let ids: BTreeSet<String> = cluster
        .nodes
        .iter()
        .map(|node| {
            let nodes = node.ask(&["CLUSTER", "NODES"]).text();
            let mut ids: Vec<&str> = nodes.lines().filter_map(|line| line.split(' ').next()).collect();
            ids.sort_unstable();
            ids.join(" ")
        })
        .collect();
    assert_eq!(ids.len(), 1, "the nodes agree on who belongs: {ids:?}");
}

/// "Unreadable snapshots" and "log and snapshot that do not meet": a crash while a snapshot was written, or between it and the purge.
#[test]
#[ignore = "long"]
fn a_node_killed_while_it_writes_snapshots_comes_back_with_everything() {
    let flags = ["--groups", "1", "--log-bytes-max", "1mb", "--log-segment-bytes", "1mb"];
    let mut cluster = Cluster::start(1, &flags);
    let stop = Arc::new(AtomicBool::new(false));
    let port = cluster.ports()[0];
    let stopped = stop.clone();
    let writer = std::thread::spawn(move || {
        let mut client = ClusterClient::new(&[port]);
        let mut acknowledged = Vec::new();
        let padding = "x".repeat(20_000);
        for number in 0_u64.. {
            if stopped.load(Ordering::Relaxed) {
                break;
            }
            let key = format!("k{}", number % 50);
            if let Ok(Reply::Simple(_)) = client.call(&["SET", &key, &format!("{number} {padding}")]) {
                acknowledged.push((key, number));
            }
        }
        acknowledged
    });
    let snapshots = |node: &Node| node.log().matches("wrote a snapshot").count();
    for round in 0..5_u32 {
        let before = snapshots(&cluster.nodes[0]);
        let node = &cluster.nodes[0];
        eventually(Duration::from_secs(20), || "snapshots are written".to_owned(), || snapshots(node) > before);
        // Each round kills at another step after the snapshot.
        std::thread::sleep(Duration::from_millis(u64::from(round) * 7));
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        cluster.wait_ready();
    }
    stop.store(true, Ordering::Relaxed);
    let acknowledged = writer.join().expect("no panic");
    let mut client = cluster.client();
    for (key, number) in acknowledged.iter().rev().take(50) {
        let newest = acknowledged.iter().rev().find(|(other, _)| other == key).map_or(0, |(_, newest)| *newest);
        let text = client.call(&["GET", key]).expect("answers").text();
        let found: u64 = text.split(' ').next().and_then(|word| word.parse().ok()).unwrap_or(0);
        // What came last may have been in the air at a kill.
        assert!(found >= newest, "{VIOLATION}{key} is {found}, acknowledged was {newest} ({number})");
    }
}
