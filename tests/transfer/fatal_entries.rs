//! A node that keeps dying in one entry names it, and the command that it prints saves the data before it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_protocol::slot::KeySlot;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::harness::sample::ask;
use crate::harness::transfer::keys_in;
use crate::harness::{Cluster, KVORUM, LONG_WAIT, Node, eventually};

const ACCUSATION: &str = "times while applying entry";
/// The fatal write's key, which must neither break the log line nor reach the shell.
const KEY: &str = "{a}'\"$(touch pasted)\n\u{1b}run: kvorum backup";
/// The memory that a restarted node has to spare, beside up to 100 MB that its allocator has reserved already.
/// The fatal write takes 250 MB.
const SPARE_BYTES: u64 = 32 << 20;

/// Starts the node with too little memory for the fatal write, and waits until it has died. The limit is one that a
/// node does not read, or it would wait for memory.
fn die(node: &mut Node, halt: &Path) {
    let said_bytes = node.log().len();
    let reached = halt.with_extension("reached");
    fs::write(halt, "").expect("writes");
    let _ = fs::remove_file(&reached);
    node.start();
    let pid = Pid::from_raw(node.pid().cast_signed());
    eventually(LONG_WAIT, || node.log(), || reached.exists());
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("it runs");
    let size = status.lines().find_map(|line| line.strip_prefix("VmData:")?.trim().strip_suffix(" kB")?.parse().ok());
    let used_kb: u64 = size.expect("a size");
    let limit = Some(used_kb * 1024 + SPARE_BYTES);
    prlimit(pid, Resource::Data, Rlimit { current: limit, maximum: limit }).expect("limits");
    prlimit(pid, Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }).expect("limits");
    fs::remove_file(halt).expect("removes");
    eventually(LONG_WAIT, || node.log(), || node.log()[said_bytes..].contains("memory allocation of"));
    assert_eq!(node.wait(LONG_WAIT), None, "{}", node.log());
}

#[test]
#[ignore = "long"]
fn a_node_that_dies_twice_in_an_entry_prints_the_command_that_saves_all_before_it() {
    let mut cluster = Cluster::prepare(1, &["--appendfsync", "no", "--cluster-enabled", "no", "--groups", "2"]);
    let place = cluster.directory().to_owned();
    let node = &mut cluster.nodes[0];
    node.directory = place.join("the node's data");
    node.replace_flag("--data-dir", place.join("the node's data").to_str().unwrap());
    node.set_environment("_KVORUM_HALTS", place.to_str().unwrap());
    // Otherwise the allocator reserves a gigabyte of address space before the limit is set.
    node.set_environment("MIMALLOC_ARENA_RESERVE", "32MiB");
    node.start();
    cluster.wait_ready();
    let node = &mut cluster.nodes[0];
    let mut expected = BTreeMap::new();
    let connection = &mut node.connect();
    connection.set_timeout(LONG_WAIT);
    for key in (0..50).map(|number| format!("{{a}}{number}")) {
        ask(connection, &format!("SET {key} before"));
        expected.insert(key, "before".to_owned());
    }
    connection.call(&["JSON.SET", KEY, "$", &format!("{:?}", [0; 2500])]).unwrap();
    expected.insert(KEY.to_owned(), String::new());
    let element = format!("\"{}\"", "x".repeat(100_000));
    for words in [&["MULTI"][..], &["SET", "{a}0", "same"], &["JSON.SET", KEY, "$[*]", &element], &["EXEC"]] {
        connection.call(words).unwrap();
    }
    ask(connection, "SET {a}1 after");
    // The other group is saved to its end.
    let half_of = |key: &str| KeySlot::of_key(key.as_bytes()).slot().get() / 512;
    let other = (0..).map(|number| format!("other{number}")).find(|key| half_of(key) != half_of(KEY)).unwrap();
    ask(connection, &format!("SET {other} after"));
    expected.insert(other, "after".to_owned());
    node.kill();

    for _ in 0..2 {
        die(node, &place.join("apply"));
        assert!(!node.log().contains(ACCUSATION), "{}", node.log());
    }
    die(node, &place.join("apply"));
    let log = node.log();
    let named = log.lines().find(|line| line.contains(ACCUSATION)).expect(&log);
    let command = format!("JSON.SET \"{}\".", KEY.as_bytes().escape_ascii());
    assert!(named.contains("died 2 times") && named.contains(&command), "{named}");

    let line = log.lines().find_map(|line| line.split_once("into a new cluster, run: ")).expect(&log).1;
    let programs = Path::new(KVORUM).parent().unwrap();
    let output = Command::new("/bin/sh").args(["-c", line]).env("PATH", programs).current_dir(&place).output().unwrap();
    assert!(output.status.success() && !String::from_utf8_lossy(&output.stdout).contains("Warning"), "{output:?}");
    assert_eq!(keys_in(&fs::read(place.join("saved.rdb")).unwrap()), expected, "{line}");

    node.start();
    eventually(LONG_WAIT, || node.log(), || node.ask(&["GET", "{a}1"]).text() == "after");
    node.kill();
    let said_bytes = node.log().len();
    node.start();
    eventually(LONG_WAIT, || node.log(), || node.is_ready());
    assert!(!node.log()[said_bytes..].contains(ACCUSATION), "the entry has been applied");
}
