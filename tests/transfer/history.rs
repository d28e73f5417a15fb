//! `--history`, `kvorum backup --until`, and the log lines that give a time for it.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;

use crate::harness::disks::Disk;
use crate::harness::flags::SMALL_FILES;
use crate::harness::queries::call;
use crate::harness::sample::ask;
use crate::harness::transfer::{digests_in, digests_of, directories_of, keys_in, recover, seeded, succeed};
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

const TAG_COUNT: usize = 6;
/// `%` is a hash tag, and `#` a number.
const WRITES: &[&str] = &[
    "SET %string # PX 9999999#",
    "INCRBY %counter #",
    "SETBIT %bits # 1",
    "PFADD %visitors #",
    "RPUSH %list # a#",
    "LPOP %list",
    "SADD %set # a# b#",
    "SPOP %set",
    "ZINCRBY %zset 1.5 #",
    "ZUNIONSTORE %union 2 %zset %set",
    "HSETEX %hash EX 9999# FIELDS 1 # v",
    "XADD %stream * field #",
    "XGROUP CREATE %stream readers 0 MKSTREAM",
    "XREADGROUP GROUP readers c# COUNT 1 STREAMS %stream >",
    "JSON.SET %json $ {\"list\":[#]}",
    "JSON.ARRAPPEND %json $.list #",
    "BF.ADD %filter #",
    "EVAL return(redis.call('append',KEYS[1],#)) 1 %script",
    "DEL %union",
];

/// A time between all earlier and all later writes, also by the groups' clocks.
fn quiet_time() -> String {
    let time = Timestamp::wall_now().saturating_add(Duration::from_millis(100));
    eventually(LONG_WAIT, String::new, || Timestamp::wall_now() > time.saturating_add(Duration::from_millis(100)));
    chrono::DateTime::from_timestamp_millis(time.as_ms()).expect("a date").to_rfc3339()
}

fn retired_count(node: &Node, folder: &str) -> usize {
    retired_files(node, folder).len()
}

fn retired_files(node: &Node, folder: &str) -> Vec<PathBuf> {
    let files = std::fs::read_dir(node.directory.join(folder).join("history")).into_iter().flatten().flatten();
    files.map(|file| file.path()).filter(|path| path.extension().is_some()).collect()
}

/// Logs enough to make snapshots and segments obsolete, until `is_done`.
fn churn(cluster: &Cluster, mut is_done: impl FnMut() -> bool) {
    let mut client = cluster.client();
    let ballast = "x".repeat(100_000);
    eventually(
        LONG_WAIT,
        || cluster.nodes[0].log(),
        || {
            (0..TAG_COUNT).for_each(|tag| drop(client.call(&["SET", &format!("{{{tag}}}ballast"), &ballast])));
            is_done()
        },
    );
}

#[test]
#[ignore = "long"]
fn earlier_times_come_back_through_snapshots_moves_and_changes_of_leader() {
    let flags = [SMALL_FILES, &["--history", "1h", "--cluster-enabled", "no", "--groups", "2"]].concat();
    let mut cluster = Cluster::start(3, &flags);
    let mut below = seeded();
    let mut moments = Vec::new();
    for round in 0..6 {
        let connection = &mut cluster.nodes[0].connect();
        let library = format!("#!lua name=l\nredis.register_function('f', function() return {round} end)");
        connection.call(&["FUNCTION", "LOAD", "REPLACE", &library]).unwrap();
        for step in 0..150 {
            let tag = format!("{{{}}}", below(TAG_COUNT));
            let line = match step % 30 {
                0 => format!("SELECT {}", below(2)),
                29 => format!("CLUSTER KVORUM MOVE {} {}", KeySlot::of_key(tag.as_bytes()).slot(), 1 + below(2)),
                _ => WRITES[below(WRITES.len())].replace('%', &tag).replace('#', &below(500).to_string()),
            };
            connection.call(&line.split(' ').collect::<Vec<_>>()).unwrap();
        }
        moments.push((digests_of(&cluster), quiet_time()));
        let before = retired_count(&cluster.nodes[0], "groups");
        churn(&cluster, || retired_count(&cluster.nodes[0], "groups") > before);
        if round % 2 == 1 {
            cluster.nodes[round / 2].kill();
            let other = &cluster.nodes[(round / 2 + 1) % 3];
            eventually(LONG_WAIT, || "new leaders".into(), || other.ask(&["DBSIZE"]).text().parse::<u64>().is_ok());
            cluster.nodes[round / 2].start();
            cluster.wait_ready();
        }
    }
    assert!(succeed(&cluster, &["cluster", "events"]).contains("slot"));
    assert!(retired_count(&cluster.nodes[0], "log") > 0 && moments[5].0.len() > 100);
    eventually(
        LONG_WAIT,
        || "a flush".into(),
        || cluster.nodes.iter().any(|node| node.ask(&["FLUSHALL"]).text() == "OK"),
    );
    for (expected, time) in moments {
        let (file, report) = recover(&directories_of(&cluster), &["--until", &time]).unwrap();
        assert!(!report.contains("Warning"), "{report}");
        assert_eq!(digests_in(&file), expected, "{time}: {report}");
    }
}

#[test]
#[ignore = "long"]
fn every_flush_and_swap_is_logged_with_a_time_that_brings_the_keys_back() {
    let cluster = Cluster::start(3, &["--history", "1h", "--cluster-enabled", "no"]);
    ask(&mut cluster.nodes[0].connect(), "ACL SETUSER intern on >secret +@all ~*");
    let mistakes = ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1", "MULTI;FLUSHDB;EXEC", "EVAL redis.call('flushall') 0"];
    for node in &cluster.nodes[..2] {
        let connection = &mut node.connect();
        ask(connection, "AUTH intern secret");
        let lines = || node.log().lines().filter(|line| line.contains("a client ran")).map(str::to_owned).collect();
        for (number, mistake) in mistakes.iter().enumerate() {
            connection.call(&["FLUSHALL", "refused"]).unwrap();
            ask(connection, &format!("SET key{number} v"));
            let expected = digests_of(&cluster);
            let _ = quiet_time();
            mistake.split(';').for_each(|line| drop(ask(connection, line)));
            eventually(LONG_WAIT, || node.log(), || Vec::<String>::len(&lines()) == number + 1);
            let line = &lines()[number];
            assert!(line.contains("user=\"intern\"") && line.contains("client=127.0.0.1:"), "{line}");
            let (_, report) = recover(&directories_of(&cluster), &[]).unwrap();
            let logs: String = cluster.nodes.iter().map(Node::log).collect();
            let of_leader = logs.lines().filter(|line| line.contains("flushed or swapped")).max().unwrap();
            for (text, mark) in [(of_leader, "before="), (&report, "--until ")] {
                let time = text.split_once(mark).expect(text).1.split(' ').next().unwrap();
                let (file, report) = recover(&directories_of(&cluster), &["--until", time]).unwrap();
                assert_eq!(digests_in(&file), expected, "{mistake}: {text}\n{report}");
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn the_history_survives_a_restart_and_gives_way_to_its_time_to_the_disk_and_to_being_turned_off() {
    let mut cluster = Cluster::start(1, &[SMALL_FILES, &["--history", "1h", "--disk-free-min", "0"]].concat());
    let restart = |cluster: &mut Cluster, flag: &str, value: &str| {
        cluster.nodes[0].kill();
        cluster.nodes[0].replace_flag(flag, value);
        cluster.nodes[0].start();
        cluster.wait_ready();
    };
    let disk = rustix::fs::statvfs(cluster.directory()).unwrap();
    let cases = [("--history", "1s", "1h"), ("--history", "0", "1h"), ("--disk-free-min", "1024gb", "0")];
    for (flag, value, usual) in cases.into_iter().take(if disk.f_bavail * disk.f_frsize < 1 << 40 { 3 } else { 2 }) {
        ask(&mut cluster.nodes[0].connect(), "SET key old");
        let time = quiet_time();
        ask(&mut cluster.nodes[0].connect(), "SET key new");
        let counts = |node: &Node| ["log", "groups"].map(|folder| retired_count(node, folder));
        churn(&cluster, || counts(&cluster.nodes[0]).iter().all(|count| *count > 1));
        restart(&mut cluster, flag, usual);
        assert_eq!(keys_in(&recover(&directories_of(&cluster), &["--until", &time]).unwrap().0)["key"], "old");
        let status = || succeed(&cluster, &["cluster", "status"]);
        eventually(LONG_WAIT, status, || status().contains("HISTORY"));

        restart(&mut cluster, flag, value);
        eventually(LONG_WAIT, || format!("{flag} {value} deletes the history"), || counts(&cluster.nodes[0]) == [0, 0]);
        let error = recover(&directories_of(&cluster), &["--until", &time]).unwrap_err();
        assert!(error.contains("do not reach back"), "{error}");
        restart(&mut cluster, flag, usual);
    }
}

#[test]
#[ignore = "long"]
fn the_time_before_a_flush_brings_back_the_writes_of_its_own_millisecond() {
    let cluster = Cluster::start(1, &["--appendfsync", "no", "--cluster-enabled", "no"]);
    let connection = &mut cluster.nodes[0].connect();
    for _ in 0..30 {
        (0..20).for_each(|_| drop(ask(connection, "INCR count")));
        ["FLUSHALL", "SET later v"].iter().for_each(|line| drop(ask(connection, line)));
        let (_, report) = recover(&directories_of(&cluster), &[]).unwrap();
        let time = report.split_once("--until ").expect(&report).1.split(' ').next().unwrap();
        let (file, report) = recover(&directories_of(&cluster), &["--until", time]).unwrap();
        assert_eq!(keys_in(&file), [("count".into(), "20".into())].into(), "{report}");
        ask(connection, "DEL later");
    }
}

#[test]
#[ignore = "long"]
fn a_flush_that_reaches_only_some_groups_is_logged() {
    let mut cluster = Cluster::start(3, &["--cluster-enabled", "no", "--groups", "3", "--replicas", "1"]);
    cluster.nodes[2].kill();
    let node = &cluster.nodes[0];
    eventually(LONG_WAIT, || node.log(), || node.log().contains("peer disconnected"));
    let reply = call(node, &["FLUSHALL"]);
    assert!(reply.contains("only some of its keys"), "{reply}");
    eventually(LONG_WAIT, || node.log(), || node.log().contains("a client ran FLUSHALL"));
}

#[test]
#[ignore = "long"]
fn a_start_without_the_setting_goes_on_with_the_history() {
    let mut cluster = Cluster::start(1, &[SMALL_FILES, &["--history", "1h"]].concat());
    ask(&mut cluster.nodes[0].connect(), "SET key old");
    let time = quiet_time();
    ask(&mut cluster.nodes[0].connect(), "SET key new");
    churn(&cluster, || retired_count(&cluster.nodes[0], "groups") > 1);
    cluster.nodes[0].remove_flag("--history");
    // The second start finds a history as release 0.8 has left it, without its span.
    for span in ["1h", "365d"] {
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        cluster.wait_ready();
        let node = &cluster.nodes[0];
        assert_eq!(node.ask(&["CONFIG", "GET", "history"]).items()[1].text(), span);
        let before = retired_count(node, "log");
        churn(&cluster, || retired_count(node, "log") > before + 1);
        assert_eq!(keys_in(&recover(&directories_of(&cluster), &["--until", &time]).unwrap().0)["key"], "old");
        std::fs::remove_file(node.directory.join("groups/history/span")).unwrap();
    }
}

#[test]
#[ignore = "ci"]
fn ci_older_files_are_read_only_to_make_up_for_damage() {
    let mut cluster = Cluster::start(1, &[SMALL_FILES, &["--history", "1h"]].concat());
    churn(&cluster, || retired_count(&cluster.nodes[0], "log") > 3);
    let expected = digests_of(&cluster);
    let node = &mut cluster.nodes[0];
    node.kill();
    File::create(retired_files(node, "log").iter().min().unwrap()).unwrap();
    let recovered = || recover(&[&node.directory], &["--partial"]).unwrap();
    eventually(LONG_WAIT, || recovered().1, || !recovered().1.contains("Warning"));
    let all_old = Timestamp::wall_now().saturating_add(Duration::from_secs(1));
    eventually(LONG_WAIT, String::new, || Timestamp::wall_now() > all_old);
    std::fs::remove_dir_all(node.directory.join("groups/1-2")).unwrap();
    assert_eq!(digests_in(&recovered().0), expected);
}

#[test]
#[ignore = "ci"]
fn ci_a_history_that_is_being_read_outlasts_a_small_shortage_of_space() {
    let mut cluster = Cluster::prepare(1, &[SMALL_FILES, &["--history", "1h", "--disk-free-min", "0"]].concat());
    let Some(disk) = Disk::mount(&cluster.nodes[0].directory, "128m") else { return };
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    churn(&cluster, || retired_count(node, "log") > 3);
    // As a recovery holds them.
    let paths = ["log", "groups"].map(|folder| retired_files(node, folder)).concat();
    let held: Vec<_> = paths.iter().map(|path| File::open(path).unwrap()).collect();
    held.iter().for_each(|file| file.lock_shared().unwrap());
    let space = rustix::fs::statvfs(&node.directory).unwrap();
    disk.fill_with(space.f_bavail * space.f_frsize - (24 << 20));
    let checked = Timestamp::wall_now().saturating_add(Duration::from_secs(1));
    eventually(LONG_WAIT, String::new, || Timestamp::wall_now() > checked);
    assert!(paths.iter().all(|path| path.exists()));
    drop(held);
    eventually(LONG_WAIT, || "the history gives way".into(), || paths.iter().any(|path| !path.exists()));
}

#[test]
#[ignore = "long"]
fn a_copy_that_does_not_go_past_the_time_comes_with_a_warning() {
    let mut cluster = Cluster::start(3, &["--cluster-enabled", "no"]);
    let leader = cluster.leader_of("key");
    cluster.nodes.swap(0, leader);
    let connection = &mut cluster.nodes[0].connect();
    ["SET key old", "WAIT 2 0"].iter().for_each(|line| drop(ask(connection, line)));
    cluster.nodes[2].kill();
    ask(connection, "SET key new");
    let time = quiet_time();
    ask(connection, "SET key later");
    let directories = directories_of(&cluster);
    for (named, until, value, is_warned) in [
        (&directories[2..], &*time, "old", true),
        (&directories[2..], "entry:1:1000", "old", true),
        (&directories[..], &*time, "new", false),
    ] {
        let (file, report) = recover(named, &["--until", until]).unwrap();
        assert_eq!((&*keys_in(&file)["key"], report.contains("Warning: group 1 ends")), (value, is_warned), "{report}");
    }
}
