//! `kvorum backup --data-dir` after a lost quorum, and on damaged directories.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_protocol::slot::KeySlot;

use crate::harness::flags::{PLAIN, SMALL_FILES};
use crate::harness::host::VIOLATION;
use crate::harness::length::ByLength;
use crate::harness::sample::{ask, assert_same, contents, fill};
use crate::harness::snapshots::files_in;
use crate::harness::transfer::{directories_of, keys_in, recover, seeded, succeed};
use crate::harness::{Cluster, KVORUM, LONG_WAIT, Node, eventually};

#[test]
#[ignore = "long"]
fn the_only_survivor_gives_its_keys_functions_and_users_to_a_new_cluster() {
    let mut old = Cluster::start(3, PLAIN);
    let survivor = old.nodes[0].directory.clone();
    let connection = &mut old.nodes[0].connect();
    ask(connection, "ACL SETUSER reader on >secret +get");
    fill(connection);
    assert_eq!(ask(connection, "WAIT 2 0").text(), "2");
    let expected = contents(&old.ports()[..1]);
    old.nodes.iter_mut().for_each(Node::kill);

    let before = files_in(&survivor);
    let (file, report) = recover(&[&survivor], &["--with-settings"]).unwrap();
    assert!(report.contains("in slots 0-1023, from") && report.contains("may lack acknowledged writes"), "{report}");
    assert!(files_in(&survivor) == before, "the directory was changed");

    let new = Cluster::start(1, PLAIN);
    fs::write(new.directory().join("saved.rdb"), file).unwrap();
    succeed(&new, &["import", "saved.rdb", "--with-settings"]);
    assert_same(&contents(&new.ports()), &expected, "the new cluster");
    assert_eq!(new.nodes[0].ask(&["AUTH", "reader", "secret"]).text(), "OK");
    assert!(recover(&[&survivor, &new.nodes[0].directory], &[]).unwrap_err().contains("different clusters"));
}

#[test]
#[ignore = "long"]
fn a_write_of_a_deposed_leader_is_left_out_before_and_after_its_truncation() {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    let leader = cluster.leader_of("key");
    cluster.nodes.swap(0, leader);
    let mut connections: Vec<_> = (0..20).map(|_| cluster.nodes[0].connect()).collect();
    cluster.nodes[1..].iter().for_each(|node| node.signal("STOP"));
    cluster.nodes[1..].iter().for_each(Node::wait_stopped);
    connections.iter_mut().for_each(|connection| connection.send(&["INCR", "uncommitted"]).unwrap());
    let names = |directories: &[&Path]| keys_in(&recover(directories, &[]).unwrap().0).into_keys().collect::<Vec<_>>();
    let deposed = cluster.nodes[0].directory.clone();
    eventually(LONG_WAIT, || "the leader logs a write".into(), || names(&[&deposed]) == ["uncommitted"]);

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    let is_written = || cluster.client().call(&["SET", "key", "v"]).is_ok_and(|reply| reply.text() == "OK");
    eventually(LONG_WAIT, || "a new leader".into(), is_written);
    assert_eq!(names(&directories_of(&cluster)), ["key"]);
    cluster.nodes[0].start();
    eventually(LONG_WAIT, || "the truncation".into(), || names(&[&deposed]) == ["key"]);
}

#[test]
#[ignore = "long"]
fn slots_can_be_chosen_and_those_without_data_are_named() {
    let cluster = Cluster::start(2, &["--replicas", "1"]);
    let mut client = cluster.client();
    let keys = (10..60).map(|number| format!("key{number}"));
    keys.clone().for_each(|key| assert_eq!(client.call(&["SET", &key, "v"]).unwrap().text(), "OK"));
    let directories = directories_of(&cluster);
    let (file, report) = recover(&directories, &["--slots", "300-700"]).unwrap();
    let chosen = keys.filter(|key| (300..=700).contains(&KeySlot::of_key(key.as_bytes()).slot().get()));
    assert!(keys_in(&file).into_keys().eq(chosen) && !report.contains("Warning"), "{report}");
    let reports: String =
        directories.iter().map(|directory| recover(&[directory], &["--partial"]).unwrap().1).collect();
    assert!(reports.contains("no data for slots 0-511") && reports.contains("no data for slots 512-1023"), "{reports}");

    for (flags, expected) in [
        (["--slots", "1024"], "from 0 to 1023"),
        (["--until", "2026-01-31 12:00"], "a time zone"),
        (["--until", "2999-01-01T00:00:00Z"], "in the future"),
        (["--until", "2001-01-01T00:00:00+01:00"], "founded after that time"),
        (["--data-dir", cluster.directory().to_str().unwrap()], "name a node's data directory"),
    ] {
        let error = recover(&directories, &flags).unwrap_err();
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
    let backup = |words: &[&Path]| {
        let mut command = Command::new(KVORUM);
        command.args(["backup", "--data-dir"]).args(words).output().unwrap()
    };
    let saved = cluster.directory().join("saved.rdb");
    assert!(backup(&[directories[0], directories[1], &saved]).status.success());
    assert_eq!(keys_in(&fs::read(saved).unwrap()).len(), 50);
    assert!(String::from_utf8_lossy(&backup(&directories).stderr).contains("name the file to write"));
    let cache = Cluster::start(1, &["--storage", "memory"]);
    assert!(recover(&directories_of(&cache), &[]).unwrap_err().contains("storage is memory"));
}

#[test]
#[ignore = "ci"]
fn ci_a_part_replaces_a_whole_backup_only_on_request() {
    let cluster = Cluster::start(2, &["--replicas", "1"]);
    let mut client = cluster.client();
    for number in 0..50 {
        assert_eq!(client.call(&["SET", &format!("key{number}"), "v"]).unwrap().text(), "OK");
    }
    succeed(&cluster, &["backup", "saved.rdb"]);
    let saved = cluster.directory().join("saved.rdb");
    let backup = |flags: &[&str]| {
        let mut command = Command::new(KVORUM);
        command.arg("backup").arg(&saved).args(flags).arg("--data-dir").arg(&cluster.nodes[0].directory);
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap(), keys_in(&fs::read(&saved).unwrap()).len())
    };
    for flags in [&[][..], &["--slots", "300-700"]] {
        let (code, error, key_count) = backup(flags);
        assert_eq!((code, key_count), (Some(1), 50), "{error}");
        assert!(error.contains("no data for slots") && error.contains("--partial"), "{error}");
    }
    assert!(matches!(backup(&["--partial"]), (Some(0), _, 1..50)));
}

#[test]
fn a_bad_byte_in_the_last_write_costs_that_write_alone() {
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    ["SET first kept", "SET last doomed"].iter().for_each(|line| drop(ask(&mut node.connect(), line)));
    assert_eq!(node.stop(), Some(0));
    for (path, mut bytes) in files_in(&node.directory) {
        if let Some(at) = bytes.windows(6).position(|word| word == b"doomed") {
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    node.start();
    eventually(LONG_WAIT, || "the start fails".into(), || node.has_ended());
    assert!(node.log().contains("kvorum backup FILE --data-dir DIR"), "{}", node.log());
    let refusal = recover(&[&node.directory], &[]).unwrap_err();
    assert!(refusal.contains("the log is damaged") && refusal.contains("--partial"), "{refusal}");
    let (file, report) = recover(&[&node.directory], &["--partial"]).unwrap();
    assert!(keys_in(&file).into_keys().eq(["first"]) && report.contains("the log is damaged"), "{report}");
}

#[test]
fn a_snapshot_without_its_log_comes_with_a_warning() {
    let mut cluster = Cluster::start(1, SMALL_FILES);
    let node = &mut cluster.nodes[0];
    node.ask(&["SET", "key", &"x".repeat(2 << 20)]);
    eventually(LONG_WAIT, || node.log(), || node.log().contains("wrote a snapshot"));
    node.kill();
    fs::remove_dir_all(node.directory.join("log")).unwrap();
    let report = recover(&[&node.directory], &[]).map_or_else(|error| error, |(_, report)| report);
    assert!(report.contains("the log is missing"), "{report}");
}

/// Write number `step` sets this key and value, and `count` with them. Some values are logged in parts.
fn write_of(step: usize) -> (String, String) {
    (format!("key{}", step % 17), format!("{step:05}").repeat(if step % 50 == 25 { 130_000 } else { 3000 }))
}

#[test]
#[ignore = "long"]
fn a_damaged_directory_gives_a_prefix_of_the_writes_or_an_error() {
    const STEP_COUNT: usize = 120;
    let mut below = seeded();
    for history in ["0", "1h"] {
        let mut cluster = Cluster::start(1, &[PLAIN, SMALL_FILES, &["--history", history]].concat());
        let mut connection = cluster.nodes[0].connect();
        let node = &mut cluster.nodes[0];
        for step in 1..=STEP_COUNT {
            let (key, value) = write_of(step);
            ask(&mut connection, &format!("MSET {key} {value} count {step}"));
            if step == 90 {
                eventually(LONG_WAIT, || node.log(), || node.log().contains("wrote a snapshot"));
            }
        }
        assert_eq!(node.stop(), Some(0));
        let files = files_in(&node.directory).into_iter().filter(|(_, bytes)| !bytes.is_empty());
        let mut counts = Vec::new();
        for (path, whole) in files {
            let used = whole.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
            for round in 0..if used < 10_000 { 2 } else { ByLength { short: 7, long: 14 }.get() } {
                let mut bytes = whole.clone();
                let at = below(if round < 4 { used.min(100) } else { used });
                match round % 3 {
                    0 => bytes.truncate(at),
                    1 => bytes[at] ^= 1 << below(8),
                    _ => bytes[at..used.min(at + 4096)].fill(0),
                }
                if round == 0 { fs::remove_file(&path) } else { fs::write(&path, bytes) }.unwrap();
                let what = format!("{} at {at} in round {round}", path.display());
                match recover(&[&node.directory], &["--partial"]) {
                    Ok((file, report)) => {
                        let found = keys_in(&file);
                        let count = found.get("count").map_or(0, |count| count.parse().unwrap());
                        let writes = (1..=count).flat_map(|step| [write_of(step), ("count".into(), step.to_string())]);
                        assert!(found == writes.collect(), "{VIOLATION}no prefix: {what}");
                        assert!(count == STEP_COUNT || report.contains("Warning"), "{what}: {report}");
                        assert!(count == STEP_COUNT || recover(&[&node.directory], &[]).is_err(), "{what}: {report}");
                        counts.push(count);
                    }
                    // An older snapshot or the log's beginning stands in for any one damaged file.
                    Err(error) => {
                        assert!(history == "0" && error.contains("no slot can be recovered"), "{what}: {error}")
                    }
                }
            }
            fs::write(path, whole).unwrap();
        }
        assert!(counts.contains(&STEP_COUNT), "{counts:?}");
    }
}
