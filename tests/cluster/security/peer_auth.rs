//! Nodes prove to each other who they are. Relays record what our own nodes send, and tests play it back to them.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;

use kvorum_raft::NodeFile;
use parking_lot::Mutex;

use crate::harness::fixtures::unpack;
use crate::harness::oracle::Oracle;
use crate::harness::queries::wait_ready;
use crate::harness::{Cluster, Connection, LIMIT, Node, Reply, encode, eventually, free_ports};

const PASSWORD: &str = "correct-horse-battery";
const PEER_PORT_OFFSET: u16 = 10_000;

/// One direction of each connection: the port that its bytes went to, and the bytes.
type Recordings = Arc<Mutex<Vec<(u16, Vec<u8>)>>>;

/// Passes connections at port `from` on to port `to`.
fn relay(from: u16, to: u16, recordings: &Recordings) {
    let listener = TcpListener::bind(("127.0.0.1", from)).expect("a free port");
    let recordings = recordings.clone();
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(("127.0.0.1", to)) else { continue };
            let near = Arc::new(near);
            let far = Arc::new(far);
            for (source, sink, port) in [(near.clone(), far.clone(), to), (far, near, 0)] {
                let recordings = recordings.clone();
                std::thread::spawn(move || copy(&source, &sink, port, &recordings));
            }
        }
    });
}

fn copy(mut source: &TcpStream, mut sink: &TcpStream, port: u16, recordings: &Recordings) {
    let index = {
        let mut all = recordings.lock();
        all.push((port, Vec::new()));
        all.len() - 1
    };
    sink.set_nodelay(true).ok();
    let mut buffer = [0; 16 << 10];
    while let Ok(count @ 1..) = source.read(&mut buffer) {
        recordings.lock()[index].1.extend(&buffer[..count]);
        sink.write_all(&buffer[..count]).ok();
    }
    sink.shutdown(Shutdown::Both).ok();
}

/// Two nodes found a cluster and a third joins it, all through relays.
fn recorded_cluster() -> (Cluster, Recordings) {
    let flags = ["--requirepass", PASSWORD, "--cluster-enabled", "no"];
    let mut cluster = Cluster::prepare(2, &flags);
    let relays = free_ports(3);
    let recordings = Recordings::default();
    let list = format!("127.0.0.1:{},127.0.0.1:{}", relays[0], relays[1]);
    cluster.nodes.iter_mut().for_each(|node| node.replace_flag("--initial-cluster", &list));
    cluster.add(&[&flags[..], &["--join", &list]].concat());
    for (node, port) in cluster.nodes.iter_mut().zip(relays) {
        for (flag, offset) in [("--announce-port", 0), ("--announce-peer-port", PEER_PORT_OFFSET)] {
            relay(port + offset, node.port + offset, &recordings);
            node.flags.extend([flag.to_owned(), (port + offset).to_string()]);
        }
        node.start();
    }
    cluster.nodes.iter().for_each(wait_ready);
    (cluster, recordings)
}

fn log_in(node: &Node, password: &str) -> Connection {
    let mut connection = node.connect();
    assert_eq!(connection.call(&["AUTH", password]).expect("answers").text(), "OK");
    connection
}

fn key_of(node: &Node) -> Option<[u8; 32]> {
    let state = NodeFile::read(&node.directory).expect("reads").expect("exists").key_state();
    state.key().filter(|_| state.is_required()).map(|key| key.0)
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Everything that the port answers to `bytes` before it closes the connection.
fn answer_to(port: u16, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("listens");
    stream.set_read_timeout(Some(LIMIT)).expect("a socket");
    let mut answer = Vec::new();
    // The node may reset the connection at any point.
    stream.write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write)).ok();
    stream.read_to_end(&mut answer).ok();
    answer
}

/// A well-formed hello of this protocol version, without a proof. Version 0 asks where a node is registered.
fn answer_to_hello(node: &Node, version: u8) -> Vec<u8> {
    let mut hello = [&b"KVPEER\r\n"[..], &[version, 0, version, 0], &[0; 60]].concat();
    hello.extend(crc32fast::hash(&hello).to_le_bytes());
    answer_to(node.port + PEER_PORT_OFFSET, &hello)
}

#[test]
#[ignore = "ci"]
fn ci_neither_a_password_nor_the_cluster_key_crosses_the_wire() {
    let (cluster, recordings) = recorded_cluster();
    for node in &cluster.nodes {
        assert_eq!(log_in(node, PASSWORD).call(&["SET", "key", "a visible value"]).unwrap().text(), "OK");
    }
    let user = ["ACL", "SETUSER", "app", &format!(">{PASSWORD}")];
    assert_eq!(log_in(&cluster.nodes[2], PASSWORD).call(&user).unwrap().text(), "OK");
    let is_recorded = |part: &[u8]| recordings.lock().iter().any(|(_, bytes)| contains(bytes, part));
    let key = key_of(&cluster.nodes[0]).unwrap();
    assert!(cluster.nodes.iter().all(|node| key_of(node) == Some(key)));
    assert!(is_recorded(b"a visible value") && is_recorded(b"PASSWORD"), "the relays see both ports");
    assert!(!is_recorded(PASSWORD.as_bytes()) && !is_recorded(&key));
}

#[test]
#[ignore = "ci"]
fn ci_a_caller_that_repeats_a_recording_learns_nothing_and_changes_nothing() {
    let (cluster, recordings) = recorded_cluster();
    let recordings = recordings.lock().clone();
    let mut greetings = 0;
    let mut calls = 0;
    for (port, bytes) in recordings.iter().filter(|(port, _)| *port != 0) {
        if bytes.starts_with(b"KVAUTH") && bytes.len() > 72 {
            assert_eq!(answer_to(*port, &bytes[..72]).len(), 32, "only a nonce");
            assert!(answer_to(*port, bytes).len() <= 32);
            assert_eq!(answer_to(*port, &bytes[72..]), b"", "the member's hello without the proof");
            greetings += 1;
        } else if contains(bytes, b"PASSWORD") || contains(bytes, b"\nKEY\r") {
            let mut connection = Connection::open(*port).unwrap();
            connection.send_raw(bytes).unwrap();
            assert!(matches!(connection.receive().unwrap(), Reply::Bulk(public) if public.len() == 32));
            assert!(connection.receive().unwrap().text().starts_with("WRONG"));
            calls += 1;
        }
    }
    assert!(greetings >= 3 && calls >= 3, "{greetings} greetings, {calls} calls");
    assert!(!cluster.nodes.iter().any(|node| node.log().contains("replaced by a newer connection")));
}

#[test]
fn a_caller_without_the_key_or_the_password_is_told_nothing() {
    let mut cluster = Cluster::prepare(1, &["--requirepass", PASSWORD]);
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    wait_ready(node);
    for version in [0, 6, 7] {
        assert_eq!(answer_to_hello(node, version), b"");
    }
    let hello = encode(&["CLUSTER", "PEER", "HELLO", &"x".repeat(32)]);
    for (step, refusal) in [("KEY", "WRONGKEY"), ("PASSWORD", "WRONGPASS"), ("NONE", "NOAUTH"), ("HELLO", "ERR syntax")]
    {
        let mut connection = node.connect();
        connection.send_raw(&hello).unwrap();
        connection.receive().unwrap();
        assert!(connection.call(&["CLUSTER", "PEER", step, &"x".repeat(32)]).unwrap().text().starts_with(refusal));
        assert!(connection.call(&["CLUSTER", "KVORUM", "PROBE"]).unwrap().text().starts_with("NOAUTH"));
    }
    let in_clear = log_in(node, PASSWORD).call(&["CLUSTER", "KVORUM", "JOIN", ""]).unwrap().text();
    assert!(in_clear.contains("unknown question"), "{in_clear}");
}

#[test]
#[ignore = "long"]
fn a_member_with_another_password_hears_of_its_removal_by_the_key() {
    let mut cluster = Cluster::prepare(4, &["--requirepass", PASSWORD, "--groups", "1"]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    let id = log_in(&cluster.nodes[3], PASSWORD).call(&["CLUSTER", "MYID"]).unwrap().text();
    cluster.nodes[3].kill();
    let mut operator = log_in(&cluster.nodes[0], PASSWORD);
    let is_removed = || {
        operator.call(&["CLUSTER", "KVORUM", "REMOVE", &id, "force"]).unwrap();
        !operator.call(&["CLUSTER", "NODES"]).unwrap().text().contains(&id)
    };
    eventually(LIMIT, || cluster.nodes[0].log(), is_removed);
    cluster.nodes[3].replace_flag("--requirepass", "another");
    cluster.nodes[3].start();
    assert_eq!(cluster.nodes[3].wait(LIMIT), Some(0), "{}", cluster.nodes[3].log());
}

#[test]
#[ignore = "ci"]
fn ci_what_logs_in_a_restricted_client_lets_no_node_join() {
    for password in ["", PASSWORD] {
        let mut cluster = Cluster::prepare(1, &["--requirepass", password]);
        cluster.nodes[0].start();
        wait_ready(&cluster.nodes[0]);
        let mut operator = cluster.nodes[0].connect();
        operator.call(&["AUTH", "default", password]).unwrap();
        assert_eq!(operator.call(&["ACL", "SETUSER", "default", "-get"]).unwrap().text(), "OK");
        cluster.add(&["--requirepass", password, "--join", &cluster.nodes[0].address().to_string()]);
        let joiner = &mut cluster.nodes[1];
        joiner.start();
        eventually(LIMIT, || joiner.log(), || joiner.log().contains("NOPERM joining needs"));
        assert_eq!(operator.call(&["ACL", "SETUSER", "default", "+@all"]).unwrap().text(), "OK");
        wait_ready(joiner);
    }
}

#[test]
#[ignore = "long"]
fn an_upgraded_cluster_gets_a_key_and_demands_it() {
    let (mut cluster, _) = unpack("cluster.tar.xz", 3);
    let seed = cluster.nodes[0].address().to_string();
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    cluster.nodes[..2].iter().for_each(wait_ready);
    // The missing member has no key yet.
    assert!(answer_to_hello(&cluster.nodes[0], 6).starts_with(b"KVPEER"));
    cluster.nodes[2].start();
    cluster.nodes.iter().for_each(wait_ready);
    for node in &cluster.nodes {
        eventually(LIMIT, || node.log(), || key_of(node).is_some() && answer_to_hello(node, 7).is_empty());
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.add(&["--join", &seed]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    assert!(cluster.nodes.iter().all(|node| key_of(node) == key_of(&cluster.nodes[0])));
}

#[test]
#[ignore = "ci"]
fn ci_a_redis_at_a_peers_address_is_named_and_sent_no_password() {
    for (program, password) in [("redis-server-7.4", ""), ("redis-server-8.8", "theirs"), ("valkey-server", "theirs")] {
        let Some(redis) = Oracle::start_known(program, &["--requirepass", password]) else { continue };
        let port = free_ports(1)[0];
        let recordings = Recordings::default();
        relay(port, redis.port(), &recordings);
        let address = format!("127.0.0.1:{port}");
        let named = "that is a Redis or Valkey server";
        let mut cluster = Cluster::prepare(1, &["--requirepass", PASSWORD]);
        cluster.add(&["--requirepass", PASSWORD, "--join", &address]);
        cluster.add(&["--requirepass", PASSWORD, "--initial-cluster"]);
        let [lone, joiner, founder] = &mut cluster.nodes[..] else { unreachable!() };
        founder.flags.push(format!("{address},{}", founder.address()));
        [&mut *lone, joiner, founder].into_iter().for_each(Node::start);

        assert_eq!(joiner.wait(LIMIT), Some(1));
        assert!(joiner.log().contains(&format!("{address}: {named}")), "{}", joiner.log());
        eventually(LIMIT, || founder.log(), || founder.log().contains(named));
        wait_ready(lone);
        let answer = log_in(lone, PASSWORD).call(&["CLUSTER", "MEET", "127.0.0.1", &port.to_string()]).unwrap().text();
        assert!(answer.contains(named), "{answer}");
        assert!(!recordings.lock().iter().any(|(_, bytes)| contains(bytes, PASSWORD.as_bytes())));
    }
}
