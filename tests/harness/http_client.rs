//! A small client for the HTTP port: one request per connection.

use std::io::Read;

use super::waiting::note_data_read;
use super::{Connection, Node, WAIT};

pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Response {
    pub fn read(mut connection: Connection) -> Self {
        note_data_read();
        let mut bytes = Vec::new();
        // A server that refuses a body resets the connection after its response.
        let ending = connection.reader().read_to_end(&mut bytes);
        let end =
            bytes.windows(4).position(|four| four == b"\r\n\r\n").unwrap_or_else(|| panic!("no response: {ending:?}"));
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        Self { status: head[9..12].parse().expect("a status"), head, body: bytes.split_off(end + 4) }
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }
}

/// Sends the headers and the body as they are. `target` is a method and a path.
pub fn send(node: &Node, target: &str, headers: &[&str], body: &[u8]) -> Connection {
    let mut connection = Connection::open_at((node.host, node.port + 1000).into()).expect("connects");
    connection.set_timeout(WAIT);
    let head = [&[&format!("{target} HTTP/1.1"), "Connection: close"], headers, &["\r\n"]].concat().join("\r\n");
    connection.send_raw(&[head.as_bytes(), body].concat()).expect("sends");
    connection
}

pub fn get(node: &Node, path: &str) -> Response {
    Response::read(send(node, &format!("GET {path}"), &[], b""))
}
