//! Clients of `--unixsocket`, and the life of the socket's file.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use crate::harness::launch::{kvorum, outcome};
use crate::harness::queries::wait_ready;
use crate::harness::{Cluster, Node, WAIT, encode, eventually, free_ports};

fn start(flags: &[&str]) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::prepare(1, flags);
    let node = &mut cluster.nodes[0];
    // In the data directory, which does not exist yet.
    let path = node.directory.join("a.sock");
    node.flags.extend(["--unixsocket".to_owned(), path.display().to_string()]);
    node.start();
    wait_ready(node);
    (cluster, path)
}

fn connect(path: &Path) -> UnixStream {
    let stream = UnixStream::connect(path).expect("the node listens");
    stream.set_read_timeout(Some(WAIT)).expect("a timeout above zero");
    stream
}

#[track_caller]
fn check(stream: &mut UnixStream, words: &[&str], expected: &str) {
    stream.write_all(&encode(words)).expect("the request is sent");
    let mut reply = vec![0; expected.len()];
    stream.read_exact(&mut reply).expect("a reply");
    assert!(reply == expected.as_bytes(), "{:.100}", String::from_utf8_lossy(&reply));
}

#[test]
fn a_client_of_the_socket_is_served_listed_and_killed_like_any_other() {
    let (cluster, path) = start(&["--unixsocketperm", "640"]);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
    let node = &cluster.nodes[0];
    let mut client = connect(&path);
    // Larger than the socket's buffers.
    let value = "v".repeat(3 << 20);
    check(&mut client, &["SET", "key", &value], "+OK\r\n");
    check(&mut client, &["GET", "key"], &format!("${}\r\n{value}\r\n", value.len()));

    let address = format!("{}:0", path.display());
    let list = node.ask(&["CLIENT", "LIST"]).text();
    let line = list.lines().find(|line| line.contains(" flags=U ")).expect("listed");
    assert!(line.contains(&format!(" addr={address} laddr={address} ")), "{line}");
    assert_eq!(node.ask(&["CLIENT", "KILL", "ADDR", &address]).text(), "1");
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
}

#[test]
fn a_client_of_the_socket_needs_the_password_and_counts_for_maxclients() {
    let (_cluster, path) = start(&["--requirepass", "sesame", "--maxclients", "1"]);
    let mut client = connect(&path);
    check(&mut client, &["PING"], "-NOAUTH Authentication required.\r\n");
    check(&mut client, &["AUTH", "sesame"], "+OK\r\n");
    let mut refusal = String::new();
    connect(&path).read_to_string(&mut refusal).unwrap();
    assert!(refusal.starts_with("-ERR max number of clients"), "{refusal}");
}

#[test]
fn a_blocked_client_that_hangs_up_takes_no_element() {
    let (cluster, path) = start(&[]);
    let node = &cluster.nodes[0];
    let wait_for = |field: &str| {
        eventually(WAIT, || field.to_owned(), || node.ask(&["INFO", "clients"]).text().contains(field));
    };
    let mut client = connect(&path);
    client.write_all(&encode(&["BLPOP", "queue", "0"])).unwrap();
    wait_for("blocked_clients:1");
    // An unread request must not hide the hang-up.
    client.write_all(&encode(&["PING"])).unwrap();
    drop(client);
    wait_for("blocked_clients:0");
    node.ask(&["RPUSH", "queue", "job"]);
    assert_eq!(node.ask(&["LLEN", "queue"]).text(), "1");
}

#[test]
#[ignore = "ci"]
fn ci_the_file_is_replaced_after_a_crash_and_removed_at_a_stop_unless_it_is_anothers() {
    let (mut cluster, path) = start(&[]);
    let node = &mut cluster.nodes[0];
    node.kill();
    assert!(path.exists());
    node.start();
    wait_ready(node);
    check(&mut connect(&path), &["PING"], "+PONG\r\n");
    assert_eq!(node.stop(), Some(0));
    assert!(!path.exists());

    node.start();
    wait_ready(node);
    fs::remove_file(&path).unwrap();
    let _successor = UnixListener::bind(&path).unwrap();
    assert_eq!(node.stop(), Some(0));
    assert!(path.exists());
}

#[test]
fn a_path_that_is_taken_or_unusable_stops_the_start_and_stays_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let _live = UnixListener::bind(at("live")).unwrap();
    fs::write(at("file"), "mine").unwrap();
    std::os::unix::fs::symlink("file", at("link")).unwrap();
    for (name, message) in [
        ("live", "another server is listening"),
        ("file", "not a socket"),
        ("link", "not a socket"),
        ("gone/a.sock", "cannot listen on gone/a.sock"),
        (&"long".repeat(40), "cannot listen on long"),
    ] {
        let (code, errors) = outcome(kvorum(directory.path()).args(["--unixsocket", name]));
        assert!(code == Some(1) && errors.contains(message), "{name}: {errors}");
    }
    assert!(UnixStream::connect(at("live")).is_ok());
    assert_eq!(fs::read_to_string(at("link")).unwrap(), "mine");

    let (code, errors) = outcome(kvorum(directory.path()).args(["--port", "0"]));
    assert!(code == Some(2) && errors.contains("give unixsocket or tls-port"), "{errors}");
}

#[test]
fn every_node_of_a_local_cluster_gets_a_socket_of_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let port = std::iter::repeat_with(|| free_ports(2)).find(|ports| ports[1] == ports[0] + 1).unwrap()[0];
    let place = at("local").display().to_string();
    let socket = at("a.sock").display().to_string();
    let flags = ["--nodes", "2", "--port", &port.to_string(), "--dir", &place, "--", "--unixsocket", &socket];
    let mut local = Node::new(port, at("local"), flags.map(str::to_owned).to_vec());
    local.program[1] = "local".to_owned();
    local.start();
    eventually(WAIT, || local.log(), || local.log().contains("Ready after"));
    for name in ["a.sock", "a.sock.2"] {
        check(&mut connect(&at(name)), &["PING"], "+PONG\r\n");
    }
    assert_eq!(local.stop(), Some(0));
}
