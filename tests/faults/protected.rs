//! Nodes on machines of their own, in protected mode.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use super::net::Net;
use crate::harness::fixtures::unpack;
use crate::harness::http_client::{Response, send};
use crate::harness::strangers::{call, call_and_say_removed};
use crate::harness::{Connection, Node, eventually};

const PORT: u16 = 6379;
const READY_WAIT: Duration = Duration::from_secs(60);

fn wait_ready(nodes: &[&Node]) {
    for node in nodes {
        let is_ready = || node.ask_http("/readyz").starts_with("HTTP/1.0 200");
        eventually(READY_WAIT, || format!("{} is ready\n{}", node.address(), node.log()), is_ready);
    }
}

/// Nodes that list each other, not started.
fn prepare(net: &Net, count: usize, directory: &Path) -> Vec<Node> {
    let list: Vec<String> = (0..count).map(|node| SocketAddr::from((net.node(node), PORT)).to_string()).collect();
    let node = |index| {
        let host = net.node(index);
        let place = directory.join(format!("node-{index}"));
        let [bind, data] = [host.to_string(), place.display().to_string()];
        let flags = ["--bind", &bind, "--initial-cluster", &list.join(","), "--data-dir", &data];
        let mut node = Node::new(PORT, place, flags.map(str::to_owned).to_vec());
        node.host = host;
        node.program = [net.enter(index), node.program.clone()].concat();
        node
    };
    (0..count).map(node).collect()
}

#[test]
#[ignore = "long"]
fn listed_nodes_found_a_cluster_but_no_other_host_joins_in_protected_mode() {
    let Some(net) = Net::build(3) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let mut nodes = prepare(&net, 3, directory.path());
    nodes.iter_mut().for_each(Node::start);
    wait_ready(&nodes.iter().collect::<Vec<_>>());
    nodes[2].kill();
    nodes[2].wipe();
    nodes[2].start();
    eventually(READY_WAIT, || nodes[2].log(), || nodes[2].log().contains("lets no node of another host join"));
    // Its answer could hold a founding plan, so a forming node ignores the probes of unlisted hosts.
    let refusal = call(&nodes[2], None, &[b"PROBE"]).unwrap_err();
    assert!(refusal.starts_with("DENIED"), "{refusal}");
    nodes[0].kill();
    nodes[0].flags.extend(["--protected-mode", "no"].map(str::to_owned));
    nodes[0].start();
    wait_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
#[ignore = "ci"]
fn ci_a_node_without_a_cluster_key_does_not_stop_on_the_word_of_an_outsider() {
    let Some(net) = Net::build(3) else { return };
    // A cluster of release 0.1 requires no key while a member is missing.
    let (stored, _) = unpack("cluster.tar.xz", 3);
    let mut nodes = prepare(&net, 3, stored.directory());
    for (from, to) in stored.nodes.iter().zip(&nodes) {
        std::fs::rename(&from.directory, &to.directory).expect("it is renamed");
    }
    nodes[..2].iter_mut().for_each(Node::start);
    wait_ready(&[&nodes[0], &nodes[1]]);
    call_and_say_removed(&nodes[0], None);
    eventually(READY_WAIT, || nodes[0].log(), || nodes[0].log().contains("is not believed in protected mode"));
    nodes[2].start();
    wait_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_listens_everywhere_joins_by_the_address_that_the_member_sees() {
    let Some(net) = Net::build(2) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let start = |index: usize, name: &str, flags: &[&str]| {
        let place = directory.path().join(name);
        let data = place.display().to_string();
        let all = [&["--requirepass", "s", "--replicas", "1", "--data-dir", &data], flags].concat();
        let mut node = Node::new(PORT, place, all.into_iter().map(str::to_owned).collect());
        node.host = net.node(index);
        node.program = [net.enter(index), node.program.clone()].concat();
        node.start();
        node
    };
    let first = net.node(0).to_string();
    let second = net.node(1).to_string();
    let join = format!("{first}:{PORT}");
    let member = start(0, "member", &["--bind", &first]);
    wait_ready(&[&member]);
    let mut newcomer = start(1, "newcomer", &["--bind", "0.0.0.0", "--join", &join]);
    wait_ready(&[&newcomer]);
    assert!(newcomer.log().contains(&format!("address={second}:{PORT}")), "{}", newcomer.log());
    newcomer.kill();
    drop(member);

    // Of itself this one knows no address but 127.0.0.1, which is another machine for the other.
    let alone = start(0, "alone", &["--bind", "0.0.0.0"]);
    wait_ready(&[&alone]);
    let mut refused = start(1, "refused", &["--bind", "0.0.0.0", "--join", &join]);
    assert_ne!(refused.wait(READY_WAIT), Some(0));
    let reason = format!("{second}:{PORT} could not reach 127.0.0.1:{PORT}");
    assert!(refused.log().contains(&reason), "{}", refused.log());
}

#[test]
fn who_waited_for_a_password_to_go_is_kept_out_by_protected_mode() {
    let Some(net) = Net::build(1) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let host = net.node(0).to_string();
    let data = directory.path().display().to_string();
    let flags = ["--bind", &host, "--requirepass", "s", "--data-dir", &data].map(str::to_owned);
    let mut node = Node::new(PORT, directory.path().to_owned(), flags.to_vec());
    node.host = net.node(0);
    node.program = [net.enter(0), node.program.clone()].concat();
    node.start();
    wait_ready(&[&node]);
    let mut operator = node.connect();
    let mut stranger = node.connect();
    // Or it may be accepted only when the password has gone.
    assert!(stranger.call(&["PING"]).expect("answers").text().starts_with("NOAUTH"));
    assert_eq!(operator.call(&["AUTH", "s"]).expect("answers").text(), "OK");
    assert_eq!(operator.call(&["CONFIG", "SET", "requirepass", ""]).expect("answers").text(), "OK");
    for (words, expected) in [
        (&["PING"][..], "NOAUTH"),
        (&["AUTH", "default", "x"], "WRONGPASS"),
        (&["RESET"], "RESET"),
        (&["FLUSHALL"], "NOAUTH"),
    ] {
        let answer = stranger.call(words).expect("answers").text();
        assert!(answer.starts_with(expected), "{words:?}: {answer}");
    }
    assert_eq!(operator.call(&["CONFIG", "SET", "protected-mode", "no"]).expect("answers").text(), "OK");
    assert_eq!(stranger.call(&["PING"]).expect("answers").text(), "PONG");
    // Its address is kept and its password is not: it would serve nobody.
    node.kill();
    node.remove_flag("--bind");
    node.remove_flag("--requirepass");
    node.start();
    assert_eq!(node.wait(Duration::from_secs(20)), Some(1));
    assert!(node.log().contains("start it with --requirepass"), "{}", node.log());
}

#[test]
#[ignore = "ci"]
fn ci_protected_mode_covers_keys_over_http() {
    let Some(net) = Net::build(1) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = prepare(&net, 1, directory.path()).remove(0);
    node.start();
    wait_ready(&[&node]);
    for (flag, expected) in [("--http-keys=yes", "protected mode"), ("--protected-mode=no", "no_such_key")] {
        node.kill();
        node.flags.push(flag.to_owned());
        node.start();
        wait_ready(&[&node]);
        let answer = node.ask_http("/api/v1/keys/k");
        assert!(answer.contains(expected), "{answer}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_node_without_a_password_shows_key_names_to_other_hosts_only_with_http_keys() {
    let Some(net) = Net::build(1) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = prepare(&net, 1, directory.path()).remove(0);
    node.start();
    wait_ready(&[&node]);
    for (flag, status) in [("--protected-mode=no", 403), ("--http-keys=yes", 200)] {
        node.kill();
        node.flags.push(flag.to_owned());
        node.start();
        wait_ready(&[&node]);
        assert_eq!(Response::read(send(&node, "POST /api/v1/largest-keys", &[], b"")).status, status, "{flag}");
    }
}

#[test]
fn the_sentinel_port_answers_other_hosts_only_outside_protected_mode() {
    let Some(net) = Net::build(1) else { return };
    let reached = format!("{} {PORT}", net.node(0));
    for (flag, expected) in [
        ("--protected-mode=yes", "DENIED"),
        ("--protected-mode=no", &reached),
        ("--requirepass=s", &reached),
        ("--sentinel-password=s", "NOAUTH"),
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        let place = directory.path().join("node");
        let data = format!("--data-dir={}", place.display());
        let flags = ["--bind=0.0.0.0", "--cluster-enabled=no", "--sentinel-port=26379", &data, flag];
        let mut node = Node::new(PORT, place, flags.map(str::to_owned).to_vec());
        node.program = [net.enter(0), node.program.clone()].concat();
        node.start();
        let request = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"];
        let ask = || Connection::open_at((net.node(0), 26379).into())?.call(&request).map(|reply| reply.text());
        eventually(
            READY_WAIT,
            || format!("{flag}: {:?}", ask()),
            || ask().is_ok_and(|text| text.starts_with(expected)),
        );
    }
}
