//! Nodes with `--cluster-enabled no` look like one Redis server: one group, no cluster to detect, and one set of clients,
//! scripts and functions.

use std::collections::BTreeSet;

use crate::harness::flags::PLAIN;
use crate::harness::launch::{kvorum, outcome};
use crate::harness::membership::{address, group_count, operate, status, wait_spread};
use crate::harness::queries::{call, wait_ready};
use crate::harness::requests::connect;
use crate::harness::{Cluster, Connection, LIMIT, Node, Reply, eventually, eventually_with_backoff};

const DISABLED: &str = "ERR This instance has cluster support disabled";

fn start(count: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(count, &[PLAIN, flags].concat());
    cluster.nodes.iter().for_each(wait_ready);
    wait_connected(&cluster);
    cluster
}

fn wait_connected(cluster: &Cluster) {
    for node in &cluster.nodes {
        let is_up = |known: &serde_json::Value| known["state"] == "up";
        let all_up = || status(node)["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(is_up));
        eventually(LIMIT, || status(node).to_string(), all_up);
    }
}

fn named(node: &Node, name: &str) -> (Connection, String) {
    let mut connection = connect(node);
    assert_eq!(connection.call(&["CLIENT", "SETNAME", name]).expect("the node answers").text(), "OK");
    let id = connection.call(&["CLIENT", "ID"]).expect("the node answers").text();
    (connection, id)
}

fn field<'a>(line: &'a str, name: &str) -> &'a str {
    line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('=')).expect("the line has the field")
}

fn cached_scripts(node: &Node) -> usize {
    let info = call(node, &["INFO", "memory"]);
    info.lines()
        .find_map(|line| line.strip_prefix("number_of_cached_scripts:"))
        .and_then(|count| count.parse().ok())
        .expect("INFO has the count")
}

#[test]
#[ignore = "long"]
fn every_node_presents_itself_as_one_primary_and_operators_still_reach_the_cluster() {
    let cluster = start(3, &[]);
    for node in &cluster.nodes {
        let info = call(node, &["INFO"]);
        for line in ["redis_mode:standalone", "cluster_enabled:0", "role:master"] {
            assert!(info.lines().any(|found| found == line), "{line} is missing in {info}");
        }
        assert!(call(node, &["HELLO"]).contains("mode standalone role master"));
        assert!(call(node, &["ROLE"]).starts_with("master "));
        for probe in ["INFO", "SLOTS", "NODES", "SHARDS", "MYID"] {
            assert_eq!(call(node, &["CLUSTER", probe]), DISABLED);
        }
        assert_eq!(call(node, &["CLUSTER", "KEYSLOT", "k"]), DISABLED);
        assert_eq!([["ASKING"], ["READONLY"], ["READWRITE"]].map(|words| call(node, &words)), [DISABLED, "OK", "OK"]);
        assert_eq!(call(node, &["CLUSTER", "KVORUM", "NODES"]).lines().count(), 3);
        let health = outcome(kvorum(cluster.directory()).args(["health", "--node", &address(node)]));
        assert_eq!(health, (Some(0), String::new()));
        assert!(operate(node, &["status"]).unwrap().contains("1 group(s), set to 1"));
        assert!(!node.log().contains("less than was asked for"), "{}", node.log());
    }
}

#[test]
fn groups_overrides_the_default_and_no_cluster_scripts_still_run() {
    let cluster = start(1, &["--groups", "3"]);
    let node = &cluster.nodes[0];
    assert_eq!(group_count(node), 3);
    assert_eq!(call(node, &["EVAL", "#!lua flags=no-cluster\nreturn 7", "0"]), "7");

    let mut listener = connect(node);
    listener.send_raw(b"HELLO 3\r\nCLIENT MAINT_NOTIFICATIONS ON\r\n").unwrap();
    operate(node, &["move-slots", "--slots", "0", "--to", "2"]).unwrap();
    operate(node, &["move-slots", "--slots", "1", "--to", "2"]).unwrap();
    listener.send(&["QUIT"]).unwrap();
    let heard = std::io::read_to_string(listener.reader()).unwrap();
    assert!(heard.ends_with("*0\r\n+OK\r\n+OK\r\n"), "{heard}");
}

#[test]
fn founders_that_disagree_about_the_groups_are_told_of_the_default() {
    let mut cluster = Cluster::prepare(2, &[]);
    cluster.nodes[0].flags.extend(PLAIN.iter().map(|flag| (*flag).to_owned()));
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_eq!(cluster.nodes[0].wait(LIMIT), Some(1));
    let log = cluster.nodes[0].log();
    assert!(log.contains("a founding node with --cluster-enabled no asks for one group"), "{log}");
    assert_eq!(cluster.nodes[1].wait(LIMIT), Some(1));
}

#[test]
#[ignore = "ci"]
fn ci_a_cluster_gets_no_group_while_a_plain_node_is_a_member() {
    let mut cluster = Cluster::start(1, &[]);
    let member = address(&cluster.nodes[0]);
    let joiner = cluster.add(&[&["--join", &member], PLAIN].concat());
    cluster.nodes[joiner].start();
    wait_spread(&cluster.nodes[0], &[&cluster.nodes[0], &cluster.nodes[joiner]], &[1, 1]);
    let reason = format!("none is added, because --cluster-enabled is no on {}", address(&cluster.nodes[joiner]));
    let told = || operate(&cluster.nodes[0], &["status"]).unwrap();
    eventually(LIMIT, told, || told().contains(&reason));
    let plan = operate(&cluster.nodes[0], &["rebalance", "--dry-run"]).unwrap();
    assert!(plan.starts_with("Nothing") && group_count(&cluster.nodes[0]) == 1, "{plan}");

    let node = &mut cluster.nodes[joiner];
    assert_eq!(node.stop(), Some(0));
    node.remove_flag("--cluster-enabled");
    node.start();
    eventually_with_backoff(LIMIT, || node.log(), || group_count(node) == 2);
}

#[test]
#[ignore = "long"]
fn a_node_of_a_cluster_with_several_groups_restarts_and_rejoins_as_a_plain_one() {
    let mut cluster = Cluster::start(3, &["--groups", "auto"]);
    cluster.nodes.iter().for_each(wait_ready);
    let node = &mut cluster.nodes[2];
    node.flags.extend(PLAIN.iter().map(|flag| (*flag).to_owned()));
    for is_wiped in [false, true] {
        assert_eq!(node.stop(), Some(0));
        if is_wiped {
            node.wipe();
        }
        node.start();
        wait_ready(node);
        assert_eq!(group_count(node), 3);
    }
}

#[test]
#[ignore = "long"]
fn client_ids_are_unique_across_nodes_and_restarts() {
    let mut cluster = start(3, &[]);
    let mut ids = BTreeSet::new();
    let mut draw = |node: &Node| {
        for _ in 0..100 {
            let id: u64 = call(node, &["CLIENT", "ID"]).parse().unwrap();
            assert!(id < 1 << 53 && ids.insert(id), "{id}");
        }
    };
    cluster.nodes.iter().for_each(&mut draw);
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    wait_ready(&cluster.nodes[1]);
    draw(&cluster.nodes[1]);
}

#[test]
#[ignore = "ci"]
fn ci_client_list_kill_and_unblock_reach_the_clients_of_every_node() {
    let cluster = start(3, &[]);
    let leader = cluster.leader_of("queue");
    let [leader, other, asked] = [0, 1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
    let (mut blocked, blocked_id) = named(leader, "blocked");
    let (mut victim, victim_id) = named(other, "victim");
    // More lines than one answer of a peer holds.
    let many: Vec<_> = (0..80).map(|number| named(other, &format!("{number:x>4000}"))).collect();
    let list = call(asked, &["CLIENT", "LIST"]);
    let listed: Vec<&str> = list.lines().map(|line| field(line, "id")).collect();
    for id in many.iter().map(|(_, id)| id).chain([&blocked_id, &victim_id]) {
        assert_eq!(listed.iter().filter(|listed| *listed == id).count(), 1, "{id}");
    }
    let line = call(asked, &["CLIENT", "LIST", "ID", &victim_id, "9007199254740991"]);
    assert_eq!((line.lines().count(), field(&line, "name")), (1, "victim"));

    blocked.send(&["BLPOP", "queue", "0"]).unwrap();
    let unblock = || call(asked, &["CLIENT", "UNBLOCK", &blocked_id, "ERROR"]) == "1";
    eventually(LIMIT, || "the client is blocked".to_owned(), unblock);
    assert!(blocked.receive().unwrap().text().starts_with("UNBLOCKED"));
    assert!(!unblock());

    assert_eq!([(); 2].map(|()| call(asked, &["CLIENT", "KILL", "ID", &victim_id])), ["1", "0"]);
    assert!(victim.receive().is_err());
    let line = call(asked, &["CLIENT", "LIST", "ID", &blocked_id]);
    assert_eq!(call(asked, &["CLIENT", "KILL", field(&line, "addr")]), "OK");
    assert!(blocked.receive().is_err());

    let mut subscribers = [leader, other, asked].map(connect);
    subscribers.iter_mut().for_each(|subscriber| drop(subscriber.call(&["SUBSCRIBE", "news"]).unwrap()));
    assert_eq!(call(asked, &["CLIENT", "KILL", "TYPE", "pubsub"]), "3");
    assert!(subscribers.iter_mut().all(|subscriber| subscriber.receive().is_err()));
}

#[test]
#[ignore = "long"]
fn scripts_of_any_size_are_loaded_found_and_flushed_on_all_nodes() {
    let mut cluster = start(3, &[]);
    let long = |value: u8| format!("--{}\nreturn {value}", "x".repeat(700_000));
    let loaded = ["return 1", &long(2)].map(|source| call(&cluster.nodes[0], &["SCRIPT", "LOAD", source]));
    assert_eq!(cluster.nodes.iter().map(cached_scripts).collect::<Vec<_>>(), [2; 3]);

    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    wait_ready(&cluster.nodes[2]);
    wait_connected(&cluster);
    let restarted = &cluster.nodes[2];
    assert_eq!(cached_scripts(restarted), 0);
    assert_eq!(call(restarted, &["SCRIPT", "EXISTS", &loaded[0].to_uppercase(), &"0".repeat(40), "x"]), "1 0 0");
    assert_eq!(call(restarted, &["EVALSHA", &loaded[1], "0"]), "2");

    assert_eq!(call(restarted, &["SCRIPT", "FLUSH"]), "OK");
    assert_eq!(cluster.nodes.iter().map(cached_scripts).collect::<Vec<_>>(), [0; 3]);
    assert!(call(&cluster.nodes[0], &["EVALSHA", &loaded[0], "0"]).starts_with("NOSCRIPT"));
    assert_eq!(call(&cluster.nodes[0], &["EVAL", "return 1", "0"]), "1");
    assert_eq!(call(&cluster.nodes[1], &["EVALSHA", &loaded[0], "0"]), "1", "EVAL has cached it on another node");
}

#[test]
#[ignore = "long"]
fn many_clients_that_miss_a_script_at_once_all_get_it() {
    let cluster = start(3, &[]);
    let sha = call(&cluster.nodes[0], &["EVAL", "return redis.sha1hex('return 5')", "0"]);
    assert_eq!(call(&cluster.nodes[0], &["EVAL", "return 5", "0"]), "5");
    let mut clients: Vec<Connection> = (0..200).map(|_| connect(&cluster.nodes[1])).collect();
    clients.iter_mut().for_each(|client| client.send(&["EVALSHA", &sha, "0"]).unwrap());
    clients.iter_mut().for_each(|client| assert_eq!(client.receive().unwrap(), Reply::Integer(5)));
}

#[test]
#[ignore = "ci"]
fn ci_a_paused_node_holds_up_no_command_and_brings_no_flushed_script_back() {
    let cluster = start(3, &[]);
    let [first, second, paused] = &cluster.nodes[..] else { unreachable!() };
    let old = call(first, &["SCRIPT", "LOAD", "return 'old'"]);
    paused.signal("STOP");
    paused.wait_stopped();
    assert!(call(first, &["CLIENT", "LIST"]).contains("cmd=client"));
    // The flush must not wait in the paused node's socket.
    let is_down = || status(first)["nodes"].as_array().unwrap().iter().any(|node| node["state"] == "down");
    eventually(LIMIT, || first.log(), is_down);
    assert_eq!(call(first, &["SCRIPT", "FLUSH"]), "OK");
    let new = call(second, &["SCRIPT", "LOAD", "return 'new'"]);
    paused.signal("CONT");
    wait_connected(&cluster);
    assert_eq!(cached_scripts(paused), 1, "it has missed the flush");
    for node in [first, paused] {
        assert_eq!(call(node, &["SCRIPT", "EXISTS", &old, &new]), "0 1");
    }
}

#[test]
#[ignore = "ci"]
fn ci_kill_and_stats_reach_the_node_that_runs_the_script() {
    let cluster = start(3, &["--script-time-limit-ms", "200000"]);
    let leader = cluster.leader_of("k");
    let [leader, other] = [0, 1].map(|offset| &cluster.nodes[(leader + offset) % 3]);
    let library = "#!lua name=slow\nredis.register_function('spin', function() while true do end end)";
    assert_eq!(call(other, &["FUNCTION", "LOAD", library]), "slow");
    for (kind, request) in
        [("SCRIPT", ["EVAL", "while true do end", "1", "k"]), ("FUNCTION", ["FCALL", "spin", "1", "k"])]
    {
        assert!(call(other, &[kind, "KILL"]).starts_with("NOTBUSY"));
        let mut runner = connect(leader);
        runner.send(&request).unwrap();
        if kind == "FUNCTION" {
            let stats = || call(other, &["FUNCTION", "STATS"]);
            eventually(LIMIT, stats, || stats().contains("name spin command FCALL spin 1 k"));
        }
        eventually(LIMIT, || "the script runs".to_owned(), || call(other, &[kind, "KILL"]) == "OK");
        assert!(runner.receive().unwrap().text().contains("killed by user"));
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_repeated_library_change_is_refused_through_any_node() {
    let cluster = start(3, &[]);
    let library = "#!lua name=one\nredis.register_function('one', function() return 1 end)";
    let everywhere = |words: &[&str]| cluster.nodes.iter().map(|node| call(node, words)).collect::<Vec<_>>();
    let exists = "ERR Library 'one' already exists";
    assert_eq!(everywhere(&["FUNCTION", "LOAD", library]), ["one", exists, exists]);
    assert_eq!(everywhere(&["FUNCTION", "DELETE", "one"]), ["OK", "ERR Library not found", "ERR Library not found"]);
}
