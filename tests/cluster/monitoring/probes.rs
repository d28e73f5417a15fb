//! Signals and HTTP probes are served whatever else the node is busy with.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;

use rustix::fs::OFlags;

use crate::harness::queries::wait_ready;
use crate::harness::{Cluster, Connection, Node, WAIT, eventually};

fn check_survives_hangup(node: &Node) {
    let count = || node.log().matches("SIGHUP is ignored").count();
    let before = count();
    node.signal("HUP");
    eventually(WAIT, || node.log(), || count() > before);
    assert!(node.ask_http("/healthz").starts_with("HTTP/1.0 200"));
}

#[test]
fn a_hangup_is_ignored() {
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    check_survives_hangup(node);
    assert_eq!(node.ask(&["SET", "key", "value"]).text(), "OK");
    assert_eq!(node.stop(), Some(0));
}

#[test]
fn signals_and_probes_are_served_while_the_log_is_replayed() {
    let mut cluster = Cluster::start(1, &[]);
    let kept = cluster.directory().join("kept");
    let node = &mut cluster.nodes[0];
    assert_eq!(node.ask(&["SET", "key", "value"]).text(), "OK");
    node.kill();
    // A named pipe in place of the first file that it reads makes the replay last as long as the test wants.
    let first = node.directory.join("log/durable-lsn");
    fs::rename(&first, &kept).unwrap();
    assert!(Command::new("mkfifo").arg(&first).status().unwrap().success());
    for signal in ["TERM", "INT"] {
        node.start();
        let mut writer = None;
        let is_being_read = || {
            writer = File::options().write(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(&first).ok();
            writer.is_some()
        };
        eventually(WAIT, || node.log(), is_being_read);
        assert!(node.ask_http("/healthz").starts_with("HTTP/1.0 200"));
        assert!(node.ask_http("/readyz").starts_with("HTTP/1.0 503"));
        check_survives_hangup(node);
        node.signal(signal);
        assert_eq!(node.wait(WAIT), Some(0), "{}", node.log());
    }
    fs::rename(&kept, &first).unwrap();
    node.start();
    wait_ready(node);
    assert_eq!(node.ask(&["GET", "key"]).text(), "value");
}

#[test]
fn idle_connections_to_the_http_port_make_room_for_probes() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let sent = ["", "GET /heal", "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"];
    let open = |index: usize| {
        let mut connection = Connection::open(node.port + 1000).unwrap();
        connection.send_raw(sent[index % sent.len()].as_bytes()).unwrap();
        connection
    };
    let _idle: Vec<Connection> = (0..256).map(open).collect();
    assert!(node.ask_http("/healthz").starts_with("HTTP/1.0 200"));
    let metrics = node.ask_http("/metrics");
    assert!(metrics.contains("kvorum_limit_reached_total{limit=\"http_connections\"}"), "{metrics}");
}
