//! How clients and the old source get to the other region when a standby is promoted.

use std::time::Duration;

use crate::harness::flags::PLAIN;
use crate::harness::membership::status;
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::{check, next, subscriber};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{check_equal, start_standby, url_of};
use crate::harness::transfer::{fail, succeed};
use crate::harness::{Cluster, Connection, WAIT, eventually, free_ports};

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
const PROMOTE: &[&str] = &["cluster", "promote", "--yes"];

#[test]
#[ignore = "ci"]
fn ci_only_the_side_that_takes_writes_names_a_master() {
    let ports: Vec<String> = free_ports(4).iter().map(u16::to_string).collect();
    let source = Cluster::start(1, &[PLAIN, &["--sentinel-port", &ports[0]]].concat());
    let standby =
        start_standby(1, &url_of([source.nodes[0].address()]), &[PLAIN, &["--sentinel-port", &ports[1]]].concat());
    let proxy = start_proxy(&standby, &["--sentinel-port", &ports[2]]);
    let keeping = start_proxy(&standby, &["--sentinel-port", &ports[3], "--sentinel-standby-as-master", "yes"]);
    let check_side = |port: &str, data_port: u16, is_master: bool| {
        let address = if is_master { format!("127.0.0.1 {data_port}") } else { "(nil)".to_owned() };
        eventually(WAIT, || format!("{address}, not {}", ask(port, ADDRESS)), || ask(port, ADDRESS) == address);
        assert_eq!(ask(port, "SENTINEL MASTERS").contains("flags master"), is_master);
        let replicas = ask(port, "SENTINEL REPLICAS mymaster");
        assert_eq!(replicas.contains(&format!("port {data_port} ")) && replicas.contains("flags slave"), !is_master);
    };
    let (old, new) = (source.nodes[0].port, standby.nodes[0].port);
    check_side(&ports[0], old, true);
    check_side(&ports[1], new, false);
    check_side(&ports[2], proxy.port, false);
    check_side(&ports[3], keeping.port, true);

    let listener = &mut Connection::open(ports[1].parse().unwrap()).unwrap();
    check(listener, "SUBSCRIBE +switch-master", &["subscribe +switch-master 1"]);
    succeed(&standby, PROMOTE);
    assert!(next(listener).ends_with(&format!("127.0.0.1 {new}")));
    check_side(&ports[0], old, false);
    check_side(&ports[1], new, true);
    check_side(&ports[2], proxy.port, true);
}

#[test]
#[ignore = "ci"]
fn ci_the_old_source_and_its_proxies_close_their_connections_once() {
    let source = Cluster::start(1, PLAIN);
    let proxy = start_proxy(&source, &[]);
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), PLAIN);
    let old = [&source.nodes[0], &proxy];
    let clients = old.map(|node| [subscriber(node, "subscribe", "news"), node.connect()]);
    let stays = &mut standby.nodes[0].connect();
    succeed(&standby, PROMOTE);
    for mut client in clients.into_iter().flatten() {
        eventually(WAIT, || "the connection is closed".to_owned(), || client.call(&["PING"]).is_err());
    }
    let mut readers = old.map(|node| node.connect());
    check(stays, "SET k 1", &["OK"]);
    check_equal(&standby, &source);
    readers.iter_mut().for_each(|reader| check(reader, "GET k", &["1"]));
}

#[test]
#[ignore = "ci"]
fn ci_a_promotion_tries_the_way_back_and_warns() {
    const WARNING: &str = "The old source cannot reach this cluster";
    let (source, nowhere) = (Cluster::start(1, &[]), format!("127.0.0.1:{}", free_ports(1)[0]));
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), &["--standby-address", &nowhere]);
    let to_source = url_of([source.nodes[0].address()]);
    assert!(say(&standby.nodes[0], &format!("STANDBY CHECK {to_source}")).contains("cannot reach this cluster"));
    let printed = succeed(&standby, PROMOTE);
    assert!(printed.contains(WARNING) && printed.contains(&nowhere), "{printed}");
    assert_eq!(status(&source.nodes[0])["pair"]["link"]["source"], nowhere.as_str());

    succeed(&source, &["cluster", "follow", &url_of([standby.nodes[0].address()])]);
    assert_eq!(check_equal(&standby, &source), 0);
    assert!(!succeed(&source, PROMOTE).contains(WARNING));
}

#[test]
#[ignore = "ci"]
fn ci_discarded_keys_are_neither_served_nor_promoted() {
    let old = Cluster::start(1, &[]);
    wait_for_reply(&old.nodes[0], "SET k old", "OK");
    let new = start_standby(1, &url_of([old.nodes[0].address()]), &[]);
    succeed(&new, &["cluster", "promote", "--force", "--yes"]);
    // A copy needs three round trips.
    let relay = Relay::start(&new.nodes[0], Duration::from_secs(2));
    succeed(&old, &["cluster", "follow", &url_of([relay.address]), "--discard", "--yes"]);
    relay.cut();
    assert!(say(&old.nodes[0], "GET k").starts_with("LOADING"));
    fail(&old, &["cluster", "promote", "--force", "--yes"], "slots 0-1023 are missing");
    let printed = succeed(&old, &["cluster", "promote", "--force", "--accept-missing", "--yes"]);
    assert!(printed.contains("ALL KEYS of slots 0-1023") && !printed.contains("of the last"), "{printed}");
    assert_eq!(say(&old.nodes[0], "GET k"), "(nil)");
}

fn ask(port: &str, line: &str) -> String {
    let reply = Connection::open(port.parse().expect("a port"))
        .and_then(|mut open| open.call(&line.split(' ').collect::<Vec<_>>()));
    reply.map_or_else(|error| error.to_string(), |reply| reply.text())
}
