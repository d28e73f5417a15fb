//! Requests on a connection, written as lines of text, and tables of their replies. `pushes.rs` also reads RESP3.

use super::{Cluster, ClusterClient, Connection, LIMIT, LONG_WAIT, Node, Reply, encode, eventually};

/// Sends the requests in one write and returns their replies. Words are separated by spaces, and requests by ` ; `.
pub fn say(connection: &mut Connection, requests: &str) -> String {
    let requests: Vec<Vec<&str>> = requests.split(" ; ").map(|request| request.split(' ').collect()).collect();
    connection.send_raw(&requests.iter().flat_map(|words| encode(words)).collect::<Vec<_>>()).expect("sends");
    requests.iter().map(|_| connection.receive().expect("answers").text()).collect::<Vec<_>>().join(" ; ")
}

/// Sends each request, and expects its reply to start with the text beside it.
pub fn check(connection: &mut Connection, cases: &[(&str, &str)]) {
    for (request, expected) in cases {
        let reply = say(connection, request);
        assert!(reply.starts_with(expected), "{request}: expected {expected}, got {reply}");
    }
}

/// Each reply must contain its expected text.
#[track_caller]
pub fn check_contains(connection: &mut Connection, steps: &[(&str, &str)]) {
    connection.set_timeout(std::time::Duration::from_secs(60));
    for (line, expected) in steps {
        let reply = connection.call(&line.split(' ').collect::<Vec<_>>()).expect("answers").text();
        assert!(reply.contains(expected), "{line:.100}: {reply:.200}");
    }
}

pub fn commands(lines: &str) -> Vec<u8> {
    lines.split(';').flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect()
}

/// Asks until there is no error. A read fails while a leader is elected or a peer's new address is not registered yet.
pub fn read(cluster: &Cluster, client: &mut ClusterClient, words: &[impl AsRef<[u8]>]) -> Reply {
    let mut reply = None;
    let shown: Vec<_> = words.iter().take(3).map(|word| String::from_utf8_lossy(word.as_ref())).collect();
    let what = || format!("{shown:?} is answered\n{}", cluster.nodes[0].log());
    eventually(LONG_WAIT, what, || {
        reply = client.call(words).ok().filter(|reply| !matches!(reply, Reply::Error(_)));
        reply.is_some()
    });
    reply.expect("it was read")
}

/// A connection that waits as long as any step may take.
pub fn connect(node: &Node) -> Connection {
    let connection = node.connect();
    connection.set_timeout(LIMIT);
    connection
}

pub fn receive(connection: &mut Connection) -> String {
    connection.receive().expect("answers").text()
}

pub fn call(connection: &mut Connection, line: &str) -> Reply {
    connection.call(&line.split(' ').collect::<Vec<_>>()).expect("answers")
}

/// Sends one pipeline. Returns the replies that came before the connection failed.
pub fn exchange(connection: &mut Connection, requests: &[Vec<u8>]) -> Vec<Reply> {
    let _ = connection.send_raw(&requests.concat());
    requests.iter().map_while(|_| connection.receive().ok()).collect()
}
