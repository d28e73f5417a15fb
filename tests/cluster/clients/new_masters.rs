//! Commands over all keys, from a client whose slot map lacks a master. `tests/clients/new_master.py` has a real client.

use crate::harness::membership::take_leadership;
use crate::harness::queries::{say, wait_for_reply, wait_ready};
use crate::harness::{Cluster, Connection, LIMIT, Node, eventually};

const COMMANDS: [&[&str]; 3] = [&["KEYS", "*"], &["DBSIZE"], &["SCAN", "0"]];

fn asks_for_reload(connection: &mut Connection, words: &[&str]) -> bool {
    connection.call(words).unwrap().text().starts_with("CLUSTERDOWN the cluster has a new master")
}

#[test]
#[ignore = "long"]
fn a_connection_from_before_a_master_returned_is_told_once_to_reload_its_map() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes.iter().for_each(wait_ready);
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    let port = cluster.nodes[2].port.to_string();
    let shows_third = |cluster: &Cluster| say(&cluster.nodes[0], "CLUSTER SLOTS").split(' ').any(|word| word == port);
    eventually(LIMIT, || "the map lacks the node".to_owned(), || !shows_third(&cluster));
    let connect = || {
        let mut connection = cluster.nodes[0].connect();
        assert_eq!(connection.call(&["PING"]).unwrap().text(), "PONG");
        connection
    };
    let mut stale = COMMANDS.map(|_| connect());
    let mut reloading = connect();
    assert!(!asks_for_reload(&mut reloading, &["DBSIZE"]));

    cluster.nodes[2].start();
    wait_ready(&cluster.nodes[2]);
    take_leadership(&cluster.nodes[2]);
    eventually(LIMIT, || "the map has the node".to_owned(), || shows_third(&cluster));
    // This node's routes have followed its map by the time that it has answered.
    wait_for_reply(&cluster.nodes[0], "DBSIZE", "0");
    reloading.call(&["CLUSTER", "SLOTS"]).unwrap();
    assert!(!asks_for_reload(&mut reloading, &["DBSIZE"]));
    for (connection, words) in stale.iter_mut().zip(COMMANDS) {
        assert!(asks_for_reload(connection, words), "{words:?}");
        assert!(!asks_for_reload(connection, words), "{words:?}");
    }
}

#[test]
#[ignore = "long"]
fn after_one_master_has_refused_a_client_the_others_let_one_command_pass() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes.iter().for_each(wait_ready);
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    let port = cluster.nodes[2].port.to_string();
    let shows_third = |node: &Node| say(node, "CLUSTER SLOTS").split(' ').any(|word| word == port);
    eventually(LIMIT, || "the maps lack the node".to_owned(), || !cluster.nodes[..2].iter().any(shows_third));
    let [mut first, mut second, mut of_another_client] = [0, 1, 1].map(|node| {
        let mut connection = cluster.nodes[node].connect();
        assert_eq!(connection.call(&["PING"]).unwrap().text(), "PONG");
        connection
    });

    cluster.nodes[2].start();
    wait_ready(&cluster.nodes[2]);
    take_leadership(&cluster.nodes[2]);
    eventually(LIMIT, || "the maps have the node".to_owned(), || cluster.nodes[..2].iter().all(shows_third));
    cluster.nodes[..2].iter().for_each(|node| wait_for_reply(node, "DBSIZE", "0"));
    assert!(asks_for_reload(&mut first, &["DBSIZE"]));
    assert!(!asks_for_reload(&mut second, &["DBSIZE"]));
    assert!(asks_for_reload(&mut of_another_client, &["DBSIZE"]));
}

#[test]
#[ignore = "long"]
fn a_monitor_is_refused_once_although_another_program_at_its_address_has_an_old_map() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes.iter().for_each(wait_ready);
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    let port = cluster.nodes[2].port.to_string();
    let shows_third = |node: &Node| say(node, "CLUSTER SLOTS").split(' ').any(|word| word == port);
    eventually(LIMIT, || "the maps lack the node".to_owned(), || !cluster.nodes[..2].iter().any(shows_third));
    let mut connection = cluster.nodes[0].connect();
    assert!(!asks_for_reload(&mut connection, &["DBSIZE"]));

    cluster.nodes[2].start();
    eventually(LIMIT, || "the node leads again".to_owned(), || asks_for_reload(&mut connection, &["DBSIZE"]));
    wait_for_reply(&cluster.nodes[0], "DBSIZE", "0");
    // The last map that this address has read still lacks the node.
    for words in COMMANDS {
        assert!(!asks_for_reload(&mut connection, words), "{words:?}");
    }
}
