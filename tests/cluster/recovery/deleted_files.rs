//! Another program deletes, replaces or overwrites the files of a running node.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::harness::flags::SMALL_FILES;
use crate::harness::snapshots::{files_in, take_snapshot};
use crate::harness::transfer::{backed_up, succeed};
use crate::harness::{Cluster, LONG_WAIT, Node, eventually, holds_within};

const KEY_COUNT: usize = 30;

/// A lone node with keys in a snapshot, in an old segment and in the current segment.
fn start_with_data(flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(1, &[&["--log-segment-bytes", "1mb"], flags].concat());
    let node = &cluster.nodes[0];
    for number in 0..KEY_COUNT {
        assert_eq!(node.ask(&["SET", &format!("key{number}"), &"x".repeat(60_000)]).text(), "OK");
        if number == 3 {
            take_snapshot(node);
        }
    }
    cluster
}

fn files_with(node: &Node, extension: &str) -> Vec<PathBuf> {
    let all = files_in(&node.directory).into_keys();
    let found: Vec<_> = all.filter(|path| path.extension().is_some_and(|own| own == extension)).collect();
    assert!(!found.is_empty(), "{extension}");
    found
}

fn is_ready(node: &Node) -> bool {
    node.ask_http("/readyz").starts_with("HTTP/1.0 200")
}

fn await_refusal(node: &Node, reason: &str) {
    for page in ["/readyz", "/readyz/node"] {
        eventually(LONG_WAIT, || node.ask_http(page), || node.ask_http(page).contains(reason));
        assert!(!node.ask_http(page).starts_with("HTTP/1.0 200"));
    }
    let write = || node.ask(&["SET", "key0", "x"]).text();
    eventually(LONG_WAIT, write, || write().contains("a file in the data directory is lost"));
}

#[test]
#[ignore = "long"]
fn deleted_and_replaced_files_are_stored_again() {
    let delete: fn(&Path) = |path| fs::remove_file(path).unwrap();
    let rotate: fn(&Path) = |path| {
        fs::rename(path, path.with_added_extension("1")).unwrap();
        fs::write(path, "").unwrap();
    };
    for fsync in ["always", "everysec"] {
        let mut cluster = start_with_data(&["--appendfsync", fsync]);
        // The second round concerns files that the node has found at its start.
        for (round, harm) in [delete, rotate].into_iter().enumerate() {
            let node = &mut cluster.nodes[0];
            let paths = ["log", "kvs", "kvn"].map(|extension| files_with(node, extension)).concat();
            paths.iter().for_each(|path| harm(path));
            assert_eq!(node.ask(&["INCR", "count"]).text(), (2 * round + 1).to_string());
            let are_back = || paths.iter().all(|path| path.metadata().is_ok_and(|found| found.len() > 0));
            eventually(LONG_WAIT, || node.log(), are_back);
            assert_eq!(node.ask(&["INCR", "count"]).text(), (2 * round + 2).to_string());
            node.kill();
            node.start();
            cluster.wait_ready();
            assert_eq!(cluster.nodes[0].ask(&["DBSIZE"]).text(), (KEY_COUNT + 1).to_string());
        }
        assert_eq!(cluster.nodes[0].ask(&["GET", "count"]).text(), "4");
    }
}

#[test]
#[ignore = "long"]
fn a_node_whose_file_was_emptied_refuses_writes_and_can_be_backed_up() {
    for extension in ["log", "kvs"] {
        let cluster = start_with_data(&[]);
        let node = &cluster.nodes[0];
        fs::write(files_with(node, extension).last().unwrap(), "").unwrap();
        // This write gives the current segment its length back.
        node.ask(&["SET", "key0", "x"]);
        await_refusal(node, "was cut or overwritten");
        let status = succeed(&cluster, &["cluster", "status"]);
        assert!(status.contains("LOST FILE") && !status.contains("FULL DISK"), "{status}");
        for command in ["SAVE", "BGREWRITEAOF"] {
            let error = node.ask(&[command]).text();
            assert!(error.starts_with("ERR") && error.contains("was cut or overwritten"), "{error}");
        }
        assert_eq!(backed_up(&cluster).len(), KEY_COUNT);
    }
}

#[test]
#[ignore = "long"]
fn a_node_leaves_another_directory_at_its_path_alone_and_goes_on_when_its_own_is_back() {
    let cluster = start_with_data(&[]);
    let node = &cluster.nodes[0];
    let away = node.directory.with_extension("away");
    fs::rename(&node.directory, &away).unwrap();
    fs::create_dir_all(node.directory.join("log")).unwrap();
    await_refusal(node, "was deleted, moved or replaced");
    node.ask(&["ACL", "SETUSER", "new"]);
    assert!(node.ask(&["SAVE"]).text().contains("was deleted, moved or replaced"));
    assert!(files_in(&node.directory).is_empty());
    fs::remove_dir_all(&node.directory).and_then(|()| fs::rename(&away, &node.directory)).unwrap();
    eventually(LONG_WAIT, || node.log(), || is_ready(node) && node.ask(&["SET", "key0", "x"]).text() == "OK");
}

#[test]
#[ignore = "long"]
fn a_node_whose_directory_is_deleted_under_writes_stays_up_for_a_backup() {
    let mut cluster = start_with_data(&["--log-bytes-max", "1mb"]);
    let node = &cluster.nodes[0];
    let write = || node.ask(&["SET", "key0", &"x".repeat(200_000)]).text() == "OK";
    // A rename is atomic, whereas a deletion races with the files that the node creates.
    let away = node.directory.with_extension("away");
    fs::rename(&node.directory, &away).and_then(|()| fs::remove_dir_all(&away)).unwrap();
    eventually(LONG_WAIT, || node.log(), || !write());
    await_refusal(node, "was deleted, moved or replaced");
    node.ask(&["CONFIG", "SET", "maxmemory-samples", "7"]);
    assert_eq!(backed_up(&cluster).len(), KEY_COUNT);
    assert!(!holds_within(Duration::from_secs(2), || cluster.nodes[0].has_ended()), "{}", cluster.nodes[0].log());
}

#[test]
#[ignore = "long"]
fn a_node_outlasts_the_deletion_of_its_empty_folders_its_lock_and_its_record_of_starts() {
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    assert_eq!(node.ask(&["SET", "key", "value"]).text(), "OK");
    let [groups, lock, starts] = ["groups", "log/lock", "log/starts"].map(|name| node.directory.join(name));
    fs::remove_dir_all(groups).and_then(|()| fs::remove_file(lock)).and_then(|()| fs::remove_file(&starts)).unwrap();
    eventually(LONG_WAIT, || node.log(), || starts.exists());
    take_snapshot(node);

    let mut intruders = Cluster::prepare(1, &[]);
    let intruder = &mut intruders.nodes[0];
    intruder.replace_flag("--data-dir", node.directory.to_str().unwrap());
    intruder.start();
    assert_eq!(intruder.wait(LONG_WAIT), Some(1), "{}", intruder.log());
    assert_eq!(node.ask(&["APPEND", "key", "s"]).text(), "6");
    node.kill();
    node.start();
    cluster.wait_ready();
    assert_eq!(cluster.nodes[0].ask(&["GET", "key"]).text(), "values");
}

#[test]
#[ignore = "long"]
fn a_node_takes_writes_again_once_it_does_not_need_an_emptied_segment() {
    let cluster = start_with_data(&["--log-bytes-max", "2mb"]);
    let node = &cluster.nodes[0];
    // The first segment has entries of the meta group, which takes a snapshot only when the log has grown.
    let first = files_with(node, "log").remove(0);
    let write = || node.ask(&["SET", "key0", &"x".repeat(100_000)]).text() == "OK";
    eventually(LONG_WAIT, || node.log(), || write() && !first.exists() && files_with(node, "log").len() > 1);
    take_snapshot(node);
    fs::write(&files_with(node, "log")[0], "").unwrap();
    let is_kept = || files_with(node, "log").iter().any(|path| path.metadata().is_ok_and(|found| found.len() == 0));
    eventually(LONG_WAIT, || node.log(), || !is_kept() && node.ask(&["SET", "key0", "x"]).text() == "OK");
}

#[test]
#[ignore = "long"]
fn the_other_nodes_take_the_writes_of_a_node_that_has_lost_a_file() {
    let cluster = Cluster::start(3, SMALL_FILES);
    let harmed = cluster.leader_of("key");
    let node = &cluster.nodes[harmed];
    // Each write stores the last block again, so a log of one block would come back whole.
    assert_eq!(node.ask(&["SET", "key", &"x".repeat(60_000)]).text(), "OK");
    fs::write(files_with(node, "log").last().unwrap(), "").unwrap();
    eventually(LONG_WAIT, || node.log(), || !is_ready(node) && cluster.leader_of("key") != harmed);
    let write = || cluster.client().call(&["SET", "key", "value"]).is_ok_and(|reply| reply.text() == "OK");
    eventually(LONG_WAIT, || node.log(), write);
    let other = &cluster.nodes[(harmed + 1) % 3];
    assert!(other.ask(&["CLUSTER", "KVORUM", "STATUS"]).text().contains("was cut or overwritten"));
}
