//! Clients that connect while a new node starts: they get an answer or LOADING, and keep their connection.

use crate::harness::host::Stopwatch;
use crate::harness::pushes::check;
use crate::harness::{Cluster, Connection, LIMIT, Node, eventually};

/// Connects without a pause between attempts, so as to meet the first moment at which the port accepts.
fn connect_first(node: &Node) -> Connection {
    let waited = Stopwatch::start();
    loop {
        if let Ok(connection) = Connection::open(node.port) {
            connection.set_timeout(LIMIT);
            return connection;
        }
        assert!(!waited.is_over(LIMIT), "{}", node.log());
    }
}

fn is_loading(connection: &mut Connection, words: &[&str]) -> bool {
    connection.call(words).expect("the connection stays open").text().starts_with("LOADING ")
}

#[test]
#[ignore = "ci"]
fn ci_a_lone_node_serves_as_soon_as_its_port_accepts() {
    let mut cluster = Cluster::prepare(1, &[]);
    let node = &mut cluster.nodes[0];
    for count in ["1", "2"] {
        node.start();
        check(&mut connect_first(node), "INCR starts", &[count]);
        node.kill();
    }
}

#[test]
fn the_port_of_a_forming_node_stays_open_until_it_serves() {
    let mut cluster = Cluster::prepare(2, &[]);
    cluster.nodes.iter_mut().for_each(Node::start);
    let mut first = connect_first(&cluster.nodes[0]);
    let serves = || !is_loading(&mut Connection::open(cluster.nodes[0].port).unwrap(), &["PING"]);
    eventually(LIMIT, || cluster.nodes[0].log(), serves);
    check(&mut first, "PING", &["PONG"]);
}

#[test]
fn early_connections_are_served_later_with_the_login_that_they_had() {
    let mut cluster = Cluster::prepare(2, &["--requirepass", "secret", "--cluster-enabled", "no"]);
    cluster.nodes[0].start();
    let [mut member, mut stranger, mut greeter, mut selector] = [(); 4].map(|()| connect_first(&cluster.nodes[0]));
    check(&mut member, "AUTH secret", &["OK"]);
    assert!(is_loading(&mut member, &["PING"]));
    assert!(is_loading(&mut stranger, &["AUTH", "perhaps of an ACL user"]));
    assert!(is_loading(&mut greeter, &["HELLO", "3", "AUTH", "default", "secret"]));
    assert!(is_loading(&mut greeter, &["CLIENT", "SETNAME", "app"]));
    check(&mut selector, "AUTH secret", &["OK"]);
    assert!(is_loading(&mut selector, &["SELECT", "1"]));

    cluster.nodes[1].start();
    eventually(LIMIT, || cluster.nodes[0].log(), || !is_loading(&mut member, &["PING"]));
    check(&mut member, "SET k v", &["OK"]);
    for connection in [&mut stranger, &mut greeter] {
        assert!(connection.call(&["GET", "k"]).unwrap().text().starts_with("NOAUTH"));
    }
    assert!(selector.call(&["SET", "k", "meant for database 1"]).is_err());
}
