//! `--availability-zone`: what a node reports, and clusters that lose a whole zone.

use std::collections::BTreeMap;

use kvorum_protocol::slot::{KeySlot, SLOT_COUNT};

use crate::harness::membership::{address, operate, status, wait_spread};
use crate::harness::queries::{say, wait_ready};
use crate::harness::{Cluster, Connection, LIMIT, Node, Reply, encode, eventually};

fn wait_for_status(node: &Node, condition: impl Fn(&str) -> bool) {
    let table = || operate(node, &["status"]).unwrap_or_else(|error| error);
    eventually(LIMIT, table, || condition(&table()));
}

fn wait_until_spread(node: &Node) {
    wait_for_status(node, |table| table.contains("all well") && table.contains("ZONE") && !table.contains("zone"));
}

/// Adds `round` to a set in every slot, which must still hold all earlier rounds.
fn write_every_slot(cluster: &Cluster, round: usize) {
    let keys = (0..20_000).map(|number| format!("key{number}"));
    let keys: BTreeMap<_, _> = keys.map(|key| (KeySlot::of_key(key.as_bytes()).slot(), key)).collect();
    assert_eq!(keys.len(), SLOT_COUNT);
    let mut pending: Vec<String> = keys.into_values().collect();
    eventually(
        LIMIT,
        || format!("every slot is served in round {round}"),
        || {
            // A node that is down leaves the keys to the others.
            cluster.nodes.iter().for_each(|node| drop(write_at(node, &mut pending, round)));
            pending.is_empty()
        },
    );
}

/// Sends one pipeline, and leaves in `keys` those that the node has not served.
fn write_at(node: &Node, keys: &mut Vec<String>, round: usize) -> std::io::Result<()> {
    let mut connection = Connection::open(node.port)?;
    let requests = |key: &String| [encode(&["SADD", key, &round.to_string()]), encode(&["SCARD", key])].concat();
    connection.send_raw(&keys.iter().flat_map(requests).collect::<Vec<u8>>())?;
    let mut unserved = Vec::new();
    for key in keys.iter() {
        match (connection.receive()?, connection.receive()?) {
            (Reply::Integer(_), Reply::Integer(count)) => assert_eq!(count, round as i64 + 1, "{key}"),
            _ => unserved.push(key.clone()),
        }
    }
    *keys = unserved;
    Ok(())
}

#[test]
#[ignore = "long"]
fn six_nodes_in_three_zones_serve_every_slot_while_any_one_zone_is_down() {
    let mut cluster = Cluster::prepare(6, &[]);
    for (node, zone) in cluster.nodes.iter_mut().zip(["a", "a", "b", "b", "c", "c"]) {
        node.set_environment("KVORUM_AVAILABILITY_ZONE", zone);
        node.start();
    }
    for zone in 0..3 {
        let down = 2 * zone..2 * zone + 2;
        let survivor = (2 * zone + 2) % 6;
        cluster.nodes.iter().for_each(wait_ready);
        wait_until_spread(&cluster.nodes[survivor]);
        cluster.nodes[down.clone()].iter_mut().for_each(Node::kill);
        write_every_slot(&cluster, zone);
        let change = || say(&cluster.nodes[survivor], &format!("CONFIG SET maxmemory-samples {}", 6 + zone));
        eventually(LIMIT, change, || change() == "OK");
        cluster.nodes[down].iter_mut().for_each(Node::start);
    }
    let events = operate(&cluster.nodes[0], &["events"]).unwrap();
    assert!(!events.contains("a replica of"), "the groups were founded spread: {events}");
}

#[test]
#[ignore = "long"]
fn a_running_cluster_spreads_once_its_nodes_name_their_zones() {
    let mut cluster = Cluster::start(4, &["--groups", "1"]);
    cluster.nodes.sort_by_key(|node| node.port);
    write_every_slot(&cluster, 0);
    let name = |index: usize, zone| say(&cluster.nodes[index], &format!("CONFIG SET availability-zone {zone}"));
    assert_eq!([name(0, "a"), name(1, "a"), name(2, "b")], ["OK"; 3]);
    let asked = &cluster.nodes[2];
    let risk = "the loss of zone a would stop group(s) meta, 1";
    let advice = format!("-zone from {},", address(&cluster.nodes[3]));
    wait_for_status(asked, |table| table.contains(risk) && table.contains(&advice));
    eventually(LIMIT, || asked.ask_http("/api/v1/cluster"), || asked.ask_http("/api/v1/cluster").contains(risk));

    assert_eq!(name(3, "c"), "OK");
    wait_spread(asked, &[asked, &cluster.nodes[3]], &[1, 1]);
    wait_until_spread(asked);
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    write_every_slot(&cluster, 1);
    let change = || say(&cluster.nodes[3], "CONFIG SET maxmemory-samples 6");
    eventually(LIMIT, change, || change() == "OK");
}

#[test]
fn a_node_reports_its_zone_and_logs_it() {
    let mut cluster = Cluster::prepare(1, &["--availability-zone", "west-1"]);
    let node = &mut cluster.nodes[0];
    let logged = |node: &Node| status(node)["nodes"][0]["zone"].clone();
    node.start();
    wait_ready(node);
    eventually(LIMIT, || node.log(), || logged(node) == "west-1");

    for bad in ["a\r\nrole:slave", &"x".repeat(256)] {
        assert!(
            node.ask(&["CONFIG", "SET", "availability-zone", bad]).text().contains("at most 255 bytes and no control")
        );
    }
    assert!(say(node, "INFO server").contains("\r\navailability_zone:west-1\r\n"));
    assert!(say(node, "HELLO").ends_with(" availability_zone west-1"));

    assert_eq!(node.ask(&["CONFIG", "SET", "availability-zone", ""]).text(), "OK");
    assert!(say(node, "INFO server").contains("\r\navailability_zone:\r\n"));
    assert!(!say(node, "HELLO").contains("availability_zone"));
    eventually(LIMIT, || node.log(), || logged(node).is_null());
}
