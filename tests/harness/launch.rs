//! Starts the binary as an operator does: from a command line or a redis.conf, which it may refuse.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::queries::wait_ready;
use super::{KVORUM, Node, WAIT, free_ports, holds_within};

/// The exit code and standard error of a command. It is killed, and has no code, if it does not end by itself.
pub fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the program starts");
    holds_within(WAIT, || child.try_wait().expect("a child").is_some());
    child.kill().expect("a child");
    let output = child.wait_with_output().expect("a child");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// The binary, set up so that a node that starts by mistake disturbs nothing.
pub fn kvorum(directory: &Path) -> Command {
    let mut command = Command::new(KVORUM);
    command.current_dir(directory).env("KVORUM_PORT", free_ports(1)[0].to_string());
    command
}

/// A node that is started as `kvorum WORDS`. In the words, `PORT` and `DIR` stand for its port and the directory.
pub fn node(directory: &Path, words: &[&str]) -> Node {
    let port = free_ports(1)[0];
    let fill = |word: &&str| word.replace("PORT", &port.to_string()).replace("DIR", &directory.display().to_string());
    let mut node = Node::new(port, directory.join("node"), words.iter().map(fill).collect());
    node.program.truncate(1);
    node
}

/// A node that is started as `kvorum redis.conf`, with its port and `dir` in front of `text`.
pub fn node_with_file(directory: &Path, text: &str) -> (Node, PathBuf) {
    let node = node(directory, &["DIR/redis.conf"]);
    let file = directory.join("redis.conf");
    fs::write(&file, format!("port {}\ndir \"{}\"\n{text}", node.port, directory.display()))
        .expect("the file is written");
    (node, file)
}

/// Replaces text that the file must have.
pub fn edit(file: &Path, old: &str, new: &str) {
    let text = fs::read_to_string(file).expect("the file exists");
    assert!(text.contains(old), "{text}");
    fs::write(file, text.replace(old, new)).expect("the file is written");
}

/// Starts a stopped node, which must exit with this in its last words.
pub fn check_refused(node: &mut Node, expected: &str) {
    let before = node.log().len();
    node.start();
    assert!(matches!(node.wait(WAIT), Some(1 | 2)) && node.log()[before..].contains(expected), "{}", node.log());
}

pub fn restart(node: &mut Node) {
    node.kill();
    node.start();
    wait_ready(node);
}

/// The directory whose files make the node wait at the failpoints that they name.
pub fn failpoints_of(node: &Node) -> PathBuf {
    node.directory.with_extension("halts")
}
