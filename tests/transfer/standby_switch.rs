//! How clients and the old source get to the other region when a standby is promoted.

use std::time::Duration;

use crate::harness::flags::PLAIN;
use crate::harness::membership::{status, take_leadership};
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::{check, next, subscriber};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{check_equal, start_standby, url_of};
use crate::harness::transfer::{fail, succeed};
use crate::harness::{Cluster, Connection, Node, WAIT, eventually, free_ports};

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
const PROMOTE: &[&str] = &["cluster", "promote", "--yes"];

#[test]
#[ignore = "ci"]
fn ci_both_sides_name_the_master_of_the_side_that_takes_writes() {
    let ports: Vec<String> = free_ports(4).iter().map(u16::to_string).collect();
    let listing = |index: usize| ["--sentinel-port", &ports[index], "--sentinel-list-replicas", "yes"];
    let source = Cluster::start(1, &[PLAIN, &listing(0)].concat());
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), &[PLAIN, &listing(1)].concat());
    let proxy = start_proxy(&standby, &listing(2));
    let keeping = start_proxy(&standby, &["--sentinel-port", &ports[3], "--sentinel-standby-as-master", "yes"]);
    let check_side = |port: &str, data_port: u16, master_port: u16| {
        wait_for_master(port, Some(master_port));
        let replicas = ask(port, "SENTINEL REPLICAS mymaster");
        let is_replica = replicas.contains(&format!(" port {data_port} ")) && replicas.contains("flags slave");
        assert_eq!(is_replica, data_port != master_port);
        assert_eq!(replicas.ends_with(&format!("master-host 127.0.0.1 master-port {master_port}")), is_replica);
    };
    let old = source.nodes[0].port;
    let new = standby.nodes[0].port;
    check_side(&ports[0], old, old);
    check_side(&ports[1], new, old);
    check_side(&ports[2], proxy.port, old);
    check_side(&ports[3], keeping.port, keeping.port);

    let listener = &mut Connection::open(ports[1].parse().unwrap()).unwrap();
    check(listener, "SUBSCRIBE +switch-master", &["subscribe +switch-master 1"]);
    succeed(&standby, PROMOTE);
    assert!(next(listener).ends_with(&format!("127.0.0.1 {new}")));
    check_side(&ports[0], old, new);
    check_side(&ports[1], new, new);
    check_side(&ports[2], proxy.port, proxy.port);
}

#[test]
#[ignore = "ci"]
fn ci_a_standby_offers_its_old_data_to_no_sentinel_client_unasked() {
    let (source, _) = start_with_sentinels(1, &[]);
    let (standby, mut ports) = start_with_sentinels(1, &["--standby-of", &url_of([source.nodes[0].address()])]);
    ports.push(free_ports(1)[0].to_string());
    let _proxy = start_proxy(&standby, &["--sentinel-port", &ports[1]]);
    for port in &ports {
        wait_for_master(port, Some(source.nodes[0].port));
        assert_eq!(ask(port, "SENTINEL REPLICAS mymaster"), "");
    }
}

#[test]
#[ignore = "long"]
fn all_nodes_of_a_standby_name_the_master_of_the_source_while_the_link_is_up() {
    let (mut source, source_ports) = start_with_sentinels(3, &["--groups", "1"]);
    let url = url_of(source.nodes.iter().map(Node::address));
    let (mut standby, ports) = start_with_sentinels(3, &["--standby-of", &url, "--groups", "1"]);
    let wait_for_leader = |source: &Cluster, ports: &[String]| {
        let is_named = |port: &String| {
            let leader = source.leader_of("k");
            let expected = format!("127.0.0.1 {}", source.nodes[leader].port);
            ask(port, ADDRESS) == expected && ask(&source_ports[leader], ADDRESS) == expected
        };
        let what = || format!("{:?}", ports.iter().map(|port| ask(port, ADDRESS)).collect::<Vec<_>>());
        eventually(WAIT, what, || ports.iter().all(is_named));
    };
    wait_for_leader(&source, &ports);

    let listener = &mut Connection::open(ports[2].parse().unwrap()).unwrap();
    check(listener, "SUBSCRIBE +switch-master", &["subscribe +switch-master 1"]);
    let leader = source.leader_of("k");
    source.nodes[leader].kill();
    wait_for_leader(&source, &ports);
    let switch = next(listener);
    assert!(source.nodes.iter().any(|node| switch.ends_with(&format!(" {}", node.port))), "{switch}");

    // The first node has founded the standby, and so usually leads the meta group, which calls the source.
    standby.nodes[0].kill();
    source.nodes[leader].start();
    take_leadership(&source.nodes[leader]);
    wait_for_leader(&source, &ports[1..]);

    // A lost region closes no connection.
    source.nodes.iter().for_each(|node| node.signal("STOP"));
    ports[1..].iter().for_each(|port| wait_for_master(port, None));
    source.nodes.iter().for_each(|node| node.signal("CONT"));
    wait_for_leader(&source, &ports[1..]);
}

#[test]
#[ignore = "ci"]
fn ci_a_standby_names_no_master_if_its_source_is_sealed_or_has_another_name() {
    // With this flag, the source's own port names a master during the seal too.
    let (source, source_ports) = start_with_sentinels(1, &["--sentinel-standby-as-master", "yes"]);
    let url = url_of([source.nodes[0].address()]);
    let master = Some(source.nodes[0].port);
    let (standby, ports) = start_with_sentinels(1, &["--standby-of", &url]);
    let other_port = free_ports(1)[0].to_string();
    let _other = start_proxy(&standby, &["--sentinel-port", &other_port, "--sentinel-name", "other"]);
    let mut promoted = start_standby(1, &url, PLAIN);
    wait_for_master(&ports[0], master);
    for line in [ADDRESS, "SENTINEL GET-MASTER-ADDR-BY-NAME other"] {
        assert_eq!(ask(&other_port, line), "(nil)");
    }

    // The source is sealed a second before the other standby hears of it, and stays so when that standby is lost.
    let relay = Relay::start(&source.nodes[0], Duration::from_secs(2));
    assert_eq!(say(&promoted.nodes[0], &format!("STANDBY FOLLOW {}", url_of([relay.address]))), "OK");
    wait_for_reply(&promoted.nodes[0], "STANDBY PROMOTE", "OK");
    eventually(WAIT, || source.nodes[0].log(), || say(&source.nodes[0], "SET k 1").starts_with("READONLY"));
    promoted.nodes[0].kill();
    wait_for_master(&ports[0], None);
    wait_for_master(&source_ports[0], master);

    succeed(&source, &["cluster", "promote", "--force", "--yes"]);
    wait_for_master(&ports[0], master);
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
    let source = Cluster::start(1, &[]);
    let nowhere = format!("127.0.0.1:{}", free_ports(1)[0]);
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
    succeed(&new, &["cluster", "promote", "--force", "--leave-source", "--yes"]);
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

/// A cluster in plain mode, and the Sentinel port of each node.
fn start_with_sentinels(count: usize, flags: &[&str]) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::prepare(count, &[PLAIN, flags].concat());
    let ports: Vec<String> = free_ports(count).iter().map(u16::to_string).collect();
    for (node, port) in cluster.nodes.iter_mut().zip(&ports) {
        node.flags.extend(["--sentinel-port".to_owned(), port.clone()]);
        node.start();
    }
    cluster.wait_ready();
    (cluster, ports)
}

/// Waits until each way of asking the Sentinel port names the master on this client port, or none.
#[track_caller]
fn wait_for_master(port: &str, master: Option<u16>) {
    let answers = || [ADDRESS, "SENTINEL MASTERS", "SENTINEL MASTER mymaster", "INFO"].map(|line| ask(port, line));
    let is_named = || {
        let [address, masters, record, info] = answers();
        let Some(master) = master else {
            return address == "(nil)"
                && !masters.contains("flags master")
                && record.contains("No such master")
                && info.contains("sentinel_masters:0");
        };
        address == format!("127.0.0.1 {master}")
            && masters == record
            && record.starts_with(&format!("name mymaster ip 127.0.0.1 port {master} "))
            && record.contains("flags master")
            && info.contains(&format!("address=127.0.0.1:{master},"))
    };
    eventually(WAIT, || format!("{master:?} in {:?}", answers()), is_named);
}

fn ask(port: &str, line: &str) -> String {
    let reply = Connection::open(port.parse().expect("a port"))
        .and_then(|mut open| open.call(&line.split(' ').collect::<Vec<_>>()));
    reply.map_or_else(|error| error.to_string(), |reply| reply.text())
}
