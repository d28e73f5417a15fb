//! Reads the metrics of a node or proxy.

use std::io::Read;
use std::net::SocketAddr;

use super::host::VIOLATION;
use super::{Connection, HTTP_OFFSET, LONG_WAIT, Node, eventually_with_backoff};

const BOUNDS_EXCEEDED: &str = "kvorum_memory_bounds_exceeded_total";

/// No entry has taken more memory than its bound since the process started.
pub fn check_bounds(node: &Node) {
    let mut count = None;
    let is_read = || {
        count = metric_at(node.address(), BOUNDS_EXCEEDED);
        count.is_some()
    };
    eventually_with_backoff(LONG_WAIT, || format!("port {} serves its metrics", node.port), is_read);
    assert_eq!(count, Some(0), "{VIOLATION}{BOUNDS_EXCEEDED} at port {}", node.port);
}

/// The sum of a metric over all its labels, at the process with this client address. `None` if it does not answer.
pub fn metric_at(address: SocketAddr, name: &str) -> Option<u64> {
    let mut connection = Connection::open_at((address.ip(), address.port() + HTTP_OFFSET).into()).ok()?;
    connection.send_raw(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
    let mut page = String::new();
    connection.reader().read_to_string(&mut page).ok()?;
    let series = page.lines().filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])));
    series.map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}
