//! Commands over all keys, from a client whose slot map lacks a master. `tests/clients/new_master.py` has a real client.

use crate::harness::membership::take_leadership;
use crate::harness::queries::{say, wait_for_reply, wait_ready};
use crate::harness::{Cluster, Connection, LIMIT, eventually};

const COMMANDS: [&[&str]; 5] = [&["KEYS", "*"], &["DBSIZE"], &["SCAN", "0"], &["FLUSHDB"], &["FLUSHALL"]];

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
