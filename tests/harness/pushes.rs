//! Subscribers and caching clients: connections on which pushes arrive between the replies, in either protocol.

use std::io::{BufRead, ErrorKind};

use super::host::VIOLATION;
use super::{Connection, Node, WAIT, encode};

/// The push that invalidates all keys.
pub const EVERYTHING: &str = ">invalidate (nil)";

/// Sends the requests, which ` ; ` separates, in one piece.
pub fn send(connection: &mut Connection, lines: &str) {
    let requests = lines.split(" ; ").flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>()));
    connection.send_raw(&requests.collect::<Vec<_>>()).expect("sends");
}

/// The next reply or push in either protocol, as words. A RESP3 push begins with `>`.
pub fn next(connection: &mut Connection) -> String {
    let kind = loop {
        match connection.reader().fill_buf() {
            // A signal interrupts a read that has a timeout, and unlike `read_exact`, `fill_buf` does not try again.
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => (),
            filled => break *filled.expect("answers").first().expect("the connection is open"),
        }
    };
    if !b">%*_".contains(&kind) {
        return connection.receive().expect("answers").text();
    }
    let mut header = String::new();
    connection.reader().read_line(&mut header).expect("answers");
    let Ok(count) = header[1..].trim_end().parse::<usize>() else { return "(nil)".to_owned() };
    let items: Vec<String> = (0..if kind == b'%' { 2 * count } else { count }).map(|_| next(connection)).collect();
    format!("{}{}", if kind == b'>' { ">" } else { "" }, items.join(" "))
}

#[track_caller]
pub fn check(connection: &mut Connection, lines: &str, expected: &[&str]) {
    send(connection, lines);
    assert_eq!(expected.iter().map(|_| next(connection)).collect::<Vec<_>>(), expected, "{lines}");
}

pub fn subscriber(node: &Node, command: &str, name: &str) -> Connection {
    let mut connection = node.connect();
    check(&mut connection, &format!("{command} {name}"), &[&format!("{command} {name} 1")]);
    connection
}

/// Waits until the node closes the subscriber, which must get nothing further before that.
#[track_caller]
pub fn check_closed(mut subscriber: Connection) {
    subscriber.set_timeout(WAIT);
    let end = subscriber.receive().map(|push| push.text()).map_err(|error| error.kind());
    assert_eq!(end, Err(ErrorKind::UnexpectedEof), "{VIOLATION}the subscriber is not closed");
}

pub fn tracker(node: &Node, options: &str) -> Connection {
    let mut connection = node.connect();
    connection.set_timeout(WAIT);
    send(&mut connection, "HELLO 3");
    assert!(next(&mut connection).contains("proto 3"));
    check(&mut connection, format!("CLIENT TRACKING ON {options}").trim_end(), &["OK"]);
    connection
}

/// All pushes that have been sent so far.
pub fn pushes(connection: &mut Connection) -> Vec<String> {
    send(connection, "PING");
    std::iter::repeat_with(|| next(connection)).take_while(|push| push != "PONG").collect()
}
