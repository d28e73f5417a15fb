//! What a new user meets: `kvorum local` as the README runs it, plain mode on a sharded cluster, and the two kinds of
//! slot.

use std::path::Path;

use crate::harness::flags::{PLAIN, SPREAD, timers_unless_named};
use crate::harness::launch::restart;
use crate::harness::membership::{address, group_count, operate};
use crate::harness::moves::place;
use crate::harness::requests::{connect, say};
use crate::harness::{Cluster, Connection, KVORUM, LONG_WAIT, Node, eventually, free_ports};

/// Runs `kvorum WORDS` in `directory`, on `count` free ports, until it is ready. The result asks the first port.
fn start_local(directory: &Path, words: &str, count: usize) -> Node {
    let are_consecutive = |ports: &Vec<u16>| ports.windows(2).all(|pair| pair[0] + 1 == pair[1]);
    let port = std::iter::repeat_with(|| free_ports(count)).find(are_consecutive).expect("it goes on for ever")[0];
    let flags = format!("{words} --port {port}").split(' ').map(str::to_owned).collect();
    let mut local = Node::new(port, directory.join("terminal"), flags);
    local.program = ["env", "-C", &directory.display().to_string(), KVORUM].map(str::to_owned).to_vec();
    timers_unless_named(&[]).iter().for_each(|(name, value)| local.set_environment(name, value));
    local.start();
    eventually(LONG_WAIT, || local.log(), || local.log().contains("Ready after"));
    local
}

#[test]
#[ignore = "long"]
fn the_readmes_run_command_serves_a_plain_clients_first_write() {
    let readme = include_str!("../../../README.md");
    let words = readme.lines().find_map(|line| line.strip_prefix("$ cargo run --release -- ")).unwrap();
    assert_eq!(words, "local --plain");
    let directory = tempfile::tempdir().unwrap();
    let mut local = start_local(directory.path(), words, 4);
    let banner = local.log();
    let port = banner.split_once("connect   redis://127.0.0.1:").unwrap().1.split(' ').next().unwrap();
    assert_eq!((port.parse(), banner.matches("redis-cli").count()), (Ok(local.port + 3), 1), "{banner}");
    let client = &mut Connection::open(local.port + 3).unwrap();
    client.set_timeout(LONG_WAIT);
    assert_eq!(say(client, "SET foo 1 ; MULTI ; INCR foo ; RENAME foo bar ; EXEC"), "OK ; OK ; QUEUED ; QUEUED ; 2 OK");
    assert_eq!(group_count(&local), 1);
    assert!(directory.path().join("kvorum-plain").exists() && !directory.path().join("kvorum-local").exists());
    assert_eq!(local.stop(), Some(0));
}

#[test]
fn the_banner_of_a_sharded_cluster_names_the_plain_one_and_the_status_page() {
    let directory = tempfile::tempdir().unwrap();
    let mut local = start_local(directory.path(), "local --nodes 1", 1);
    let (banner, port) = (local.log(), local.port);
    for text in [&format!("redis-cli -c -p {port}"), &format!("http://127.0.0.1:{}", port + 1000), "local --plain"] {
        assert!(banner.contains(text), "{text}: {banner}");
    }
    assert_eq!(local.stop(), Some(0));
}

#[test]
#[ignore = "ci"]
fn ci_plain_mode_on_a_sharded_cluster_says_so_and_names_the_cure() {
    let mut cluster = Cluster::start(1, &[&["--groups", "3"], PLAIN].concat());
    let node = &mut cluster.nodes[0];
    assert!(!node.log().contains("set-groups"), "these groups were asked for: {}", node.log());
    node.remove_flag("--groups");
    restart(node);
    let cure = format!("`kvorum cluster set-groups 1 --node {}`", address(node));
    let is_warning = |line: &str| line.contains("WARN") && line.contains("has 3 groups") && line.contains(&cure);
    assert!(node.log().lines().any(is_warning), "{}", node.log());
}

#[test]
#[ignore = "ci"]
fn ci_the_status_explains_slots_and_locate_finds_a_key() {
    for (flags, key, key_slot) in [(&[][..], "foo", "12182"), (SPREAD, "cache:{foo}", "12182"), (SPREAD, "foo", "0")] {
        let cluster = Cluster::start(1, &[&["--groups", "3"], flags].concat());
        let node = &cluster.nodes[0];
        assert_eq!(say(&mut connect(node), &format!("GET {key}")), "(nil)");
        let status = operate(node, &["status"]).unwrap();
        assert!(status.contains("16 of the 16384 key slots that MOVED names: see `kvorum cluster locate"), "{status}");
        let (slot, group) = place(&cluster, 0, key).unwrap();
        let (home, leader) = (if key_slot == "0" { " (at home)" } else { "" }, address(node));
        let expected = format!("key slot  {key_slot}{home}\nslot      {slot}\ngroup     {group}\nleader    {leader}\n");
        assert_eq!(operate(node, &["locate", key]), Ok(expected));
    }
}
