//! What a client can make a node hold: before AUTH, and by announcing large words.

use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::harness::queries::peak_memory_mib;
use crate::harness::{Cluster, Connection, Reply, encode, eventually};

const MIB: usize = 1 << 20;
const KEY_TOO_LONG: &str = "ERR key exceeds maximum allowed size (16777216 bytes)";

/// The start of a request of `count` words: `words`, and then the announcement of a word of `length` bytes.
fn announce(count: usize, words: &[&[u8]], length: usize) -> Vec<u8> {
    let encoded = encode(words);
    let first_word = encoded.iter().position(|byte| *byte == b'\n').expect("a count") + 1;
    [format!("*{count}\r\n").as_bytes(), &encoded[first_word..], format!("${length}\r\n").as_bytes()].concat()
}

/// Sends the bytes of an announced word of this many MiB.
fn send_word(connection: &mut Connection, mib: usize) {
    let part = vec![b'v'; MIB];
    (0..mib).for_each(|_| connection.send_raw(&part).expect("sends"));
    connection.send_raw(b"\r\n").expect("sends");
}

#[test]
fn a_client_without_auth_that_never_reads_is_closed() {
    let mut cluster = Cluster::prepare(1, &["--requirepass", "secret"]);
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    eventually(Duration::from_secs(60), || node.log(), || node.ask_http("/readyz").contains(" 200 "));
    let before = peak_memory_mib(node);
    let mut stream = TcpStream::connect(node.address()).expect("connects");
    stream.set_write_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    // Their replies are several times what the kernel's socket buffers hold.
    let requests = encode(&["HELLO", "3"]).repeat(1000);
    let error = (0..2000).find_map(|_| stream.write_all(&requests).err()).expect("the node closes the connection");
    assert!(matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe), "{error}");
    assert!(peak_memory_mib(node) < before + 16, "{} MiB, {before} before", peak_memory_mib(node));
}

#[test]
fn requests_are_small_before_auth_and_large_right_behind_it() {
    let password = "p".repeat(16384);
    let mut cluster = Cluster::prepare(1, &["--requirepass", &password]);
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    eventually(Duration::from_secs(60), || node.log(), || node.ask_http("/readyz").contains(" 200 "));
    for (sent, error) in [
        (announce(4, &[b"MSET", &[b'k'; 16000]], 16000), "unauthenticated bulk length"),
        (vec![b'a'; 20 * 1024 + 1], "too big inline request"),
        ([&b"*1\r\n$"[..], &[b'1'; 100]].concat(), "too big bulk count string"),
        (b"a b c d e f g h i j k\r\n".to_vec(), "unauthenticated multibulk length"),
    ] {
        let mut connection = node.connect();
        connection.send_raw(&sent).expect("sends");
        assert_eq!(connection.receive().expect("answers").text(), format!("ERR Protocol error: {error}"));
        assert!(connection.receive().is_err(), "closed after {error}");
    }
    let value = "v".repeat(4 * MIB);
    for login in [&["AUTH", &password][..], &["HELLO", "2", "AUTH", "default", &password, "SETNAME", "app"]] {
        let mut connection = node.connect();
        // The reply to GET still waits when RESET has taken the authentication away.
        let pipeline = [login, &["SET", "k", &value], &["GET", "k"], &["GET", "k"], &["GET", "k"], &["RESET"]];
        connection.send_raw(&pipeline.map(encode).concat()).expect("sends");
        connection.send(&["PING"]).expect("sends");
        assert!(!matches!(connection.receive().expect("answers"), Reply::Error(_)));
        for expected in ["OK", &value, &value, &value, "RESET", "NOAUTH Authentication required."] {
            assert!(connection.receive().expect("answers").text() == expected, "{expected:.20} after {}", login[0]);
        }
    }
}

#[test]
fn a_node_that_waits_for_its_cluster_has_the_same_limits_before_auth() {
    let mut cluster = Cluster::prepare(3, &["--requirepass", "secret"]);
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    eventually(Duration::from_secs(60), || node.log(), || node.ask(&["PING"]).text().starts_with("NOAUTH"));
    let mut connection = node.connect();
    connection.send_raw(&announce(1000, &[b"MSET"], 100_000)).expect("sends");
    assert_eq!(connection.receive().expect_err("closed").kind(), ErrorKind::UnexpectedEof);
    let mut connection = node.connect();
    let pipeline = [encode(&["AUTH", "secret"]), encode(&["SET", "k", &"v".repeat(100_000)])];
    connection.send_raw(&pipeline.concat()).expect("sends");
    assert_eq!(connection.receive().expect("answers").text(), "OK");
    assert!(matches!(connection.receive().expect("answers"), Reply::Error(text) if !text.starts_with("NOAUTH")));
}

#[test]
#[ignore = "ci"]
fn ci_a_key_or_command_that_is_too_large_is_refused_when_announced_and_not_buffered() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let mut connection = node.connect();
    let before = peak_memory_mib(node);
    let heads: [&[&[u8]]; 3] = [&[b"GET"], &[b"OBJECT", b"ENCODING"], &[b"DEL", b"a", b"b"]];
    for head in heads {
        connection.send_raw(&[encode(&["PING"]), announce(head.len() + 1, head, 100 * MIB)].concat()).expect("sends");
        assert_eq!(connection.receive().expect("answers").text(), "PONG");
        assert_eq!(connection.receive().expect("answers before the key is sent").text(), KEY_TOO_LONG);
        send_word(&mut connection, 100);
    }
    connection.send(&["CLIENT", "REPLY", "SKIP"]).expect("sends");
    connection.send_raw(&announce(2, &[b"GET"], 17 * MIB)).expect("sends");
    send_word(&mut connection, 17);
    assert_eq!(connection.call(&["PING"]).expect("answers").text(), "PONG");
    assert!(peak_memory_mib(node) < before + 50, "{} MiB, {before} before", peak_memory_mib(node));

    // A value may be longer than a key. This one is buffered, since only the next makes the command too large.
    let first = vec![b'v'; 33 * MIB];
    connection.send_raw(&announce(7, &[b"MSET", b"{a}1", &first, b"{a}2"], 512 * MIB)).expect("sends");
    let refused = connection.receive().expect("answers before the value is sent").text();
    assert!(refused.starts_with("ERR command exceeds maximum allowed size"), "{refused}");
    send_word(&mut connection, 512);
    connection.send_raw(b"$4\r\n{a}3\r\n$1\r\nv\r\n").expect("sends");
    assert_eq!(connection.call(&["DBSIZE"]).expect("answers"), Reply::Integer(0));
    assert!(peak_memory_mib(node) < before + 250, "{} MiB, {before} before", peak_memory_mib(node));
}

#[test]
fn configured_limits_and_the_word_count_are_checked_when_announced() {
    let cluster = Cluster::start(1, &["--client-query-buffer-limit", "2mb"]);
    let node = &cluster.nodes[0];
    for (sent, error) in [
        (announce(3, &[b"SET", b"k"], 2 * MIB), "request exceeds client-query-buffer-limit"),
        (announce(3, &[b"SET", b"k"], 512 * MIB + 1), "invalid bulk length"),
        (b"*1048577\r\n".to_vec(), "invalid multibulk length"),
    ] {
        let mut connection = node.connect();
        connection.send_raw(&sent).expect("sends");
        assert_eq!(connection.receive().expect("answers").text(), format!("ERR Protocol error: {error}"));
        assert!(connection.receive().is_err(), "closed after {error}");
    }
    assert_eq!(node.ask(&["SET", "k", &"v".repeat(2 * MIB - 100)]).text(), "OK");
}
