//! Asks a node about itself, and waits for its answer to change.

use super::requests::connect;
use super::{Node, WAIT, eventually};

pub fn say(node: &Node, line: &str) -> String {
    node.ask(&line.split(' ').collect::<Vec<_>>()).text()
}

pub fn wait_for_info(node: &Node, field: &str) {
    let info = || say(node, "INFO");
    eventually(WAIT, || format!("{field} in\n{}", info()), || info().contains(&format!("\n{field}\r")));
}

/// Works without the node's password.
pub fn wait_ready(node: &Node) {
    eventually(WAIT, || node.log(), || node.ask_http("/readyz").starts_with("HTTP/1.0 200"));
}

#[track_caller]
pub fn wait_for_reply(node: &Node, line: &str, expected: &str) {
    let what = || format!("{line} gives {expected}, not {}\n{}", say(node, line), node.log());
    eventually(WAIT, what, || say(node, line) == expected);
}

pub fn wait_for_page(node: &Node, path: &str, text: &str) {
    let what = || format!("{path} has {text:?}, not {}\n{}", node.ask_http(path), node.log());
    eventually(WAIT, what, || node.ask_http(path).contains(text));
}

pub fn wait_node_ready(node: &Node) {
    wait_for_page(node, "/readyz/node", " 200 ");
}

pub fn setting(node: &Node, name: &str) -> String {
    node.connect().call(&["CONFIG", "GET", name]).expect("the node answers").items()[1].text()
}

pub fn peak_memory_mib(node: &Node) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("it runs");
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).expect("it has memory");
    line.split_whitespace().nth(1).expect("a number").parse::<usize>().expect("a number") / 1024
}

/// One request on a patient connection of its own, which the node must answer.
pub fn call(node: &Node, words: &[&str]) -> String {
    connect(node).call(words).expect("the node answers").text()
}
