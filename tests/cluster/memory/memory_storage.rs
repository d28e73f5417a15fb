//! `--storage memory`: what survives which restarts, and how the mode is chosen.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::harness::metrics::metric_at;
use crate::harness::{Cluster, KVORUM, Node, Reply, WAIT, eventually, eventually_with_backoff};

const MEMORY: [&str; 2] = ["--storage", "memory"];
const KEY_COUNT: usize = 120;

fn wait_ready(node: &Node) {
    for path in ["/readyz/node", "/readyz"] {
        let what = || format!("{}\n{}", node.ask_http(path), node.log());
        eventually(WAIT, what, || node.ask_http(path).contains(" 200 "));
    }
}

fn start(count: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(count, &[&MEMORY, flags].concat());
    cluster.nodes.iter().for_each(wait_ready);
    cluster
}

/// Asks until the command is answered without an error.
fn ask(cluster: &Cluster, words: &[&str]) -> Reply {
    let mut client = cluster.client();
    let mut reply = Reply::Null;
    let what = || format!("{} {} is answered", words[0], words[1]);
    eventually(WAIT, what, || {
        reply = client.call(words).unwrap_or_else(|error| Reply::Error(error.to_string()));
        !matches!(reply, Reply::Error(_))
    });
    reply
}

fn set_all(cluster: &Cluster, value: &str) {
    (0..KEY_COUNT).for_each(|key| drop(ask(cluster, &["SET", &format!("k{key}"), value])));
}

/// The numbers of the keys that exist. Each must have this value.
fn keys_left(cluster: &Cluster, value: &str) -> Vec<usize> {
    let exists = |key: &usize| match ask(cluster, &["GET", &format!("k{key}")]) {
        Reply::Null => false,
        found => {
            assert!(found.text() == value, "k{key} has an old value");
            true
        }
    };
    (0..KEY_COUNT).filter(exists).collect()
}

fn try_operate(node: &Node, words: &[&str]) -> Output {
    let mut command = Command::new(KVORUM);
    command.arg("cluster").args(words).args(["--node", &node.address().to_string()]).output().expect("it runs")
}

/// What `kvorum cluster WORDS` prints.
fn operate(node: &Node, words: &[&str]) -> String {
    let output = try_operate(node, words);
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn is_in_any_file(directory: &Path, text: &[u8]) -> bool {
    std::fs::read_dir(directory).expect("a directory").flatten().any(|entry| match std::fs::read(entry.path()) {
        Ok(bytes) => bytes.windows(text.len()).any(|window| window == text),
        Err(_) => entry.path().is_dir() && is_in_any_file(&entry.path(), text),
    })
}

#[test]
#[ignore = "long"]
fn a_rolling_restart_keeps_every_key_and_none_reaches_the_disk() {
    let mut cluster = start(3, &[]);
    // More than the log keeps, so that new replicas need a snapshot.
    let value = "only in memory;".repeat(8000);
    set_all(&cluster, &value);
    let members: Vec<String> = (0..5000).map(|member| member.to_string()).collect();
    ask(&cluster, &[vec!["SADD", "set"], members.iter().map(String::as_str).collect()].concat());
    ask(&cluster, &["SET", "expiring", "1", "EXAT", "4000000000"]);
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        if index == 0 {
            assert_eq!(node.stop(), Some(0));
        } else {
            node.kill();
        }
        if index == 2 {
            node.wipe();
        }
        node.start();
        wait_ready(node);
        assert!(node.log().contains("installed a snapshot"), "{}", node.log());
    }
    assert_eq!(keys_left(&cluster, &value).len(), KEY_COUNT);
    assert_eq!(ask(&cluster, &["SCARD", "set"]), Reply::Integer(5000));
    assert_eq!(ask(&cluster, &["EXPIRETIME", "expiring"]), Reply::Integer(4_000_000_000));
    assert!(!operate(&cluster.nodes[0], &["events"]).contains("is reset"));
    assert!(!cluster.nodes.iter().any(|node| is_in_any_file(&node.directory, b"only in memory;")));
}

#[test]
#[ignore = "long"]
fn a_restarted_node_is_not_ready_until_it_votes() {
    let mut cluster = start(3, &[]);
    set_all(&cluster, "v");
    cluster.nodes[0].signal("STOP");
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    let readiness = || cluster.nodes[1].ask_http("/readyz");
    eventually_with_backoff(WAIT, readiness, || operate(&cluster.nodes[2], &["events"]).contains("gets new replicas"));
    // Longer than a node on disk waits for a group without a leader.
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(8) {
        for path in ["/readyz", "/readyz/node"] {
            assert!(cluster.nodes[1].ask_http(path).contains(" 503 "), "{path}");
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    cluster.nodes[0].signal("CONT");
    wait_ready(&cluster.nodes[1]);
    cluster.nodes[2].kill();
    assert_eq!(keys_left(&cluster, "v").len(), KEY_COUNT);
}

#[test]
#[ignore = "long"]
fn after_all_nodes_restart_the_cache_is_empty_and_keeps_its_settings() {
    for count in [1, 3] {
        let mut cluster = start(count, &[]);
        set_all(&cluster, "v");
        assert_eq!(cluster.nodes[0].ask(&["CONFIG", "SET", "maxmemory", "100mb"]).text(), "OK");
        cluster.nodes.iter_mut().for_each(Node::kill);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.nodes.iter().for_each(wait_ready);
        assert_eq!(keys_left(&cluster, "v"), [0; 0]);
        set_all(&cluster, "w");
        assert_eq!(keys_left(&cluster, "w").len(), KEY_COUNT);
        assert_eq!(cluster.nodes[0].ask(&["CONFIG", "GET", "maxmemory"]).text(), "maxmemory 104857600");
        assert_eq!(operate(&cluster.nodes[0], &["events"]).matches("is reset: its keys are gone").count(), count);
    }
}

#[test]
#[ignore = "long"]
fn a_survivors_old_copy_is_not_used() {
    let mut cluster = start(3, &[]);
    set_all(&cluster, "old");
    let mut survivor = cluster.nodes.remove(2);
    survivor.signal("STOP");
    survivor.wait_stopped();
    for node in &cluster.nodes {
        let names_it = || node.ask(&["CLUSTER", "SLOTS"]).text().contains(&format!(" {} ", survivor.port));
        eventually(WAIT, || "the others lead".to_owned(), || node.ask_http("/readyz").contains(" 200 ") && !names_it());
    }
    set_all(&cluster, "new");
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    survivor.signal("CONT");
    for key in 0..KEY_COUNT {
        assert_ne!(survivor.ask(&["GET", &format!("k{key}")]).text(), "old");
    }
    assert!(!survivor.has_ended());
    cluster.nodes.push(survivor);
    assert_eq!(keys_left(&cluster, "new"), [0; 0]);
}

#[test]
#[ignore = "long"]
fn with_one_replica_a_node_takes_only_its_own_keys_along() {
    let mut cluster = start(3, &["--replicas", "1"]);
    set_all(&cluster, "v");
    let elsewhere = |cluster: &Cluster| -> Vec<usize> {
        (0..KEY_COUNT).filter(|key| cluster.leader_of(&format!("k{key}")) != 2).collect()
    };
    let kept = elsewhere(&cluster);
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    cluster.nodes.iter().for_each(wait_ready);
    assert_eq!(keys_left(&cluster, "v"), kept);

    // A node that is merely silent may still be serving, so only an operator can give its slots away.
    set_all(&cluster, "w");
    let mut dead = cluster.nodes.remove(2);
    dead.kill();
    let events = || operate(&cluster.nodes[0], &["events"]);
    eventually_with_backoff(WAIT, events, || events().contains("is away"));
    let [old, new] = [&dead, &cluster.nodes[1]].map(|node| node.address().to_string());
    let refusal = try_operate(&cluster.nodes[0], &["replace-node", &old, &new]).stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("remove-node --force"), "{}", String::from_utf8_lossy(&refusal));
    assert_eq!(events().matches("is reset").count(), 1, "{}", events());
    operate(&cluster.nodes[0], &["remove-node", &dead.address().to_string(), "--force"]);
    assert_eq!(keys_left(&cluster, "w"), kept);
}

#[test]
#[ignore = "long"]
fn a_dead_node_that_holds_up_a_reset_can_be_removed_from_three() {
    let mut cluster = start(3, &[]);
    set_all(&cluster, "v");
    let mut dead = cluster.nodes.remove(2);
    dead.kill();
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    let events = || operate(&cluster.nodes[0], &["events"]);
    eventually_with_backoff(WAIT, events, || events().contains("gets new replicas"));
    operate(&cluster.nodes[0], &["remove-node", &dead.address().to_string(), "--force"]);
    assert_eq!(keys_left(&cluster, "v"), [0; 0]);
}

#[test]
fn redis_words_choose_memory_and_a_node_that_joins_takes_it() {
    let mut cluster = Cluster::start(1, &["--appendonly", "no", "--save", ""]);
    let address = cluster.nodes[0].address().to_string();
    let [joiner, refused] =
        [&[][..], &["--storage", "disk"]].map(|flags| cluster.add(&[&["--join", &address], flags].concat()));
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    assert_eq!(cluster.nodes[refused].wait(WAIT), Some(1));
    assert!(cluster.nodes[refused].log().contains("storage is disk here and memory in the cluster"));
    for node in &cluster.nodes[..=joiner] {
        wait_ready(node);
        assert_eq!(node.ask(&["CONFIG", "GET", "storage"]).text(), "storage memory");
        assert_eq!(node.ask(&["CONFIG", "GET", "appendonly"]).text(), "appendonly no");
        assert!(node.ask(&["CONFIG", "SET", "appendonly", "yes"]).text().contains("storage is memory"));
        assert!(node.ask(&["INFO", "persistence"]).text().contains("aof_enabled:0"));
        assert!(node.ask(&["WAITAOF", "1", "0", "0"]).text().contains("appendonly is disabled"));
        assert_eq!(node.ask(&["WAITAOF", "0", "1", "0"]).text(), "0 0");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_cluster_on_disk_stays_on_disk() {
    let mut cluster = Cluster::start(1, &[]);
    ask(&cluster, &["SET", "k", "v"]);
    let other = start(1, &[]);
    let refusal = try_operate(&cluster.nodes[0], &["add-node", &other.nodes[0].address().to_string()]).stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("storage is memory here and disk in the cluster"));
    let node = &mut cluster.nodes[0];
    node.kill();
    node.flags.extend(MEMORY.map(str::to_owned));
    node.start();
    assert_eq!(node.wait(WAIT), Some(1));
    assert!(node.log().contains("storage is memory here and disk in the cluster"), "{}", node.log());
    node.remove_flag("--storage");
    node.flags.extend(["--appendonly", "no", "--save", ""].map(str::to_owned));
    node.start();
    wait_ready(node);
    assert!(node.log().contains("because this cluster's storage is disk"), "{}", node.log());
    assert_eq!(ask(&cluster, &["GET", "k"]).text(), "v");
}

fn grow_to_three_voters(cluster: &mut Cluster) {
    let first = cluster.nodes[0].address().to_string();
    for _ in 0..2 {
        let joiner = cluster.add(&["--join", &first]);
        cluster.nodes[joiner].start();
        wait_ready(&cluster.nodes[joiner]);
    }
    let status = || cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    let has_three_voters = || {
        let status: serde_json::Value = serde_json::from_str(&status()).expect("the status is JSON");
        let voter_count = |group: &serde_json::Value| {
            group["replicas"]
                .as_array()
                .expect("the status is JSON")
                .iter()
                .filter(|replica| replica["voter"] == true)
                .count()
        };
        status["groups"].as_array().expect("the status is JSON").iter().all(|group| voter_count(group) == 3)
    };
    eventually_with_backoff(WAIT, status, has_three_voters);
}

#[test]
#[ignore = "long"]
fn a_lone_node_hands_each_write_once_to_those_that_join_under_load() {
    let mut cluster = start(1, &["--groups", "1", "--log-bytes-max", "1mb"]);
    let mut writer = cluster.client();
    let is_done = AtomicBool::new(false);
    let count = std::thread::scope(|scope| {
        let counting = scope.spawn(|| {
            let mut count = 0;
            let filler = "x".repeat(10_000);
            let began = Instant::now();
            // The filler makes the lone node trim its log many times.
            while !is_done.load(Ordering::Relaxed) && began.elapsed() < 4 * WAIT {
                count += 1;
                assert_eq!(writer.call(&["INCR", "n"]).unwrap().text(), count.to_string());
                assert_eq!(writer.call(&["SET", "filler", &filler]).unwrap().text(), "OK");
            }
            count
        });
        let has_written = || ask(&cluster, &["GET", "n"]).text().parse::<u32>().is_ok_and(|count| count > 500);
        eventually(WAIT, || "500 writes".to_owned(), has_written);
        grow_to_three_voters(&mut cluster);
        is_done.store(true, Ordering::Relaxed);
        counting.join().unwrap()
    });
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    assert_eq!(ask(&cluster, &["GET", "n"]).text(), count.to_string());
}

#[test]
#[ignore = "long"]
fn a_lone_nodes_entries_replay_to_what_their_clients_were_told() {
    write_alone_and_replay(u64::MAX);
}

#[test]
#[ignore = "timed"]
fn timed_a_lone_nodes_writes_share_entries() {
    write_alone_and_replay(3 * ROUND_COUNT as u64);
}

const ROUND_COUNT: usize = 400;

fn write_alone_and_replay(entry_count_max: u64) {
    let mut cluster = start(1, &["--groups", "1"]);
    let mut left: BTreeSet<String> = (0..2 * ROUND_COUNT).map(|member| member.to_string()).collect();
    ask(&cluster, &[vec!["SADD", "set"], left.iter().map(String::as_str).collect()].concat());
    let mut client = cluster.client();
    let mut ids = Vec::new();
    for round in 0..ROUND_COUNT {
        // What these two choose depends on the op's place in its entry, and on the entry's stamp.
        assert!(left.remove(&client.call(&["SPOP", "set"]).expect("answers").text()));
        ids.push(client.call(&["XADD", "stream", "*", "field", "value"]).expect("answers").text());
        // A script has an entry of its own, between two open ones.
        let script = ["EVAL", "return redis.call('INCR', KEYS[1])", "1", "count"];
        let increment = if round % 50 == 0 { &script[..] } else { &["INCR", "count"] };
        assert_eq!(client.call(increment).expect("answers").text(), (round + 1).to_string());
    }
    let entry_count = metric_at(cluster.nodes[0].address(), "kvorum_batch_ops_count").expect("the node has metrics");
    assert!(entry_count < entry_count_max, "{entry_count}");
    grow_to_three_voters(&mut cluster);
    assert!(!cluster.nodes[1].log().contains("installed a snapshot"), "the new replicas have replayed the log");
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    let items = |words: &[&str]| match ask(&cluster, words) {
        Reply::Array(items) => items,
        other => panic!("{words:?}: {other:?}"),
    };
    assert_eq!(items(&["SMEMBERS", "set"]).iter().map(Reply::text).collect::<BTreeSet<_>>(), left);
    let id_of = |entry: &Reply| if let Reply::Array(parts) = entry { parts[0].text() } else { entry.text() };
    assert_eq!(items(&["XRANGE", "stream", "-", "+"]).iter().map(id_of).collect::<Vec<_>>(), ids);
    assert_eq!(ask(&cluster, &["GET", "count"]).text(), ROUND_COUNT.to_string());
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "long"]
fn the_preferred_leader_takes_its_group_back_only_after_a_refill() {
    use crate::harness::launch::failpoints_of;
    use crate::harness::membership::take_leadership;
    use crate::harness::{LONG_WAIT, requests};

    let mut cluster = Cluster::prepare(3, &[&MEMORY[..], &["--groups", "1", "--log-bytes-max", "1mb"]].concat());
    for node in &mut cluster.nodes {
        std::fs::create_dir(failpoints_of(node)).unwrap();
        node.set_environment("_KVORUM_HALTS", &failpoints_of(node).display().to_string());
        node.start();
    }
    cluster.wait_ready();
    let [preferred, leader, follower] = &cluster.nodes[..] else { panic!("three nodes") };
    let leads = |node: &Node| node.ask(&["INFO", "everything"]).text().contains("role=leader");
    eventually(LONG_WAIT, || preferred.log(), || leads(preferred));
    let halt = failpoints_of(follower).join("refill");
    let set = format!("SET k {}", "v".repeat(500_000));
    std::fs::write(&halt, "").unwrap();
    // The socket of a paused follower could hold all the entries.
    let lost_count = || leader.log().matches("peer disconnected").count();
    let before = lost_count();
    follower.signal("STOP");
    eventually(LONG_WAIT, || leader.log(), || lost_count() > before);
    take_leadership(leader);
    (0..14).for_each(|_| requests::check(&mut requests::connect(leader), &[(&set, "OK")]));
    follower.signal("CONT");
    eventually(LONG_WAIT, || follower.log(), || halt.with_extension("reached").exists());

    // Otherwise a group goes back after 12 seconds and a turn. This time must not stretch on a busy host, because the
    // leader gives up a refill that has stood still for 20 seconds.
    let held_until = Instant::now() + Duration::from_secs(16);
    eventually(LONG_WAIT, || leader.log(), || leads(preferred) || Instant::now() >= held_until);
    assert!(!leads(preferred), "{}", leader.log());
    std::fs::remove_file(&halt).unwrap();
    eventually(LONG_WAIT, || leader.log(), || leads(preferred));
    assert_eq!(follower.log().matches("dropping the keys for a snapshot").count(), 1, "{}", follower.log());
}
