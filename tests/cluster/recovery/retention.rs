//! What the log keeps, and a node whose directory has lost a part.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_topology::ClusterStatus;

use crate::harness::host::{Stopwatch, VIOLATION};
use crate::harness::{Cluster, Node, Reply, encode, eventually};

const SMALL_LOG: &[&str] = &["--groups", "1", "--log-bytes-max", "1mb", "--log-segment-bytes", "1mb"];
/// The snapshot threshold with the ten values that `write_large` leaves, which are more than `--log-bytes-max`.
const THRESHOLD_BYTES: u64 = 2 << 20;
const CATCH_UP_WAIT: Duration = Duration::from_secs(60);
/// What takes a moment to be sent, and is less than a log keeps.
const MISSED_ENTRIES: usize = 400;
const MISSED_BYTES: usize = 200_000;
/// A node that lacks no more than these is as good as up to date.
const CLOSE_ENTRIES: u64 = 64;

/// Bytes of the log of group 1 that a node keeps in memory.
fn log_bytes(node: &Node) -> u64 {
    let info = node.ask(&["INFO"]).text();
    let group = info.lines().find(|line| line.starts_with("group_1:")).expect("the group is listed");
    let bytes = group.split("log_bytes=").nth(1).expect("its log is counted");
    bytes.trim().parse().expect("a number")
}

/// Index of the last entry of group 1 that the node has applied; none while the replica starts.
fn applied(node: &Node) -> Option<u64> {
    let info = node.ask(&["INFO"]).text();
    let group = info.lines().find(|line| line.starts_with("group_1:"))?;
    group.split("applied=").nth(1)?.split(',').next()?.parse().ok()
}

fn write_large(node: &Node, count: usize, bytes: usize) {
    let mut connection = node.connect();
    let value = "v".repeat(bytes);
    for index in 0..count {
        let reply = connection.call(&["SET", &format!("k{}", index % 10), &format!("{index}{value}")]);
        assert_eq!(reply.expect("answers"), Reply::Simple("OK".to_owned()));
    }
}

/// The snapshots' directory of group 1.
fn snapshots(node: &Node) -> std::path::PathBuf {
    let groups = fs::read_dir(node.directory.join("groups")).expect("reads").flatten();
    let mut groups = groups.map(|group| group.path()).filter(|path| !path.ends_with("0-1"));
    groups.find(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("1-"))).expect("is there")
}

fn has_snapshot(directory: &Path) -> bool {
    let files = fs::read_dir(directory).expect("reads").flatten();
    files.into_iter().any(|file| file.path().extension().is_some_and(|extension| extension == "kvs"))
}

#[test]
#[ignore = "long"]
fn the_log_of_large_values_is_purged_by_bytes_not_by_count() {
    let cluster = Cluster::start(1, SMALL_LOG);
    let node = &cluster.nodes[0];
    write_large(node, 100, 200_000);
    eventually(
        Duration::from_secs(10),
        || format!("{} bytes of log are kept", log_bytes(node)),
        || log_bytes(node) <= 2 * THRESHOLD_BYTES,
    );
    let written = node.log().matches("wrote a snapshot").count();
    assert!((1..=20).contains(&written), "{written} snapshots for 20 MB");
    // The meta group, which writes nothing, does not hold the segments that it shares; they go as others are begun.
    let is_segment = |file: &fs::DirEntry| file.file_name().to_string_lossy().starts_with("wal-");
    let segments = || fs::read_dir(node.directory.join("log")).expect("reads").flatten().filter(is_segment).count();
    eventually(
        Duration::from_secs(20),
        || format!("{} segments are left", segments()),
        || {
            write_large(node, 1, 200_000);
            segments() <= 5
        },
    );
}

fn is_spare(file: &fs::DirEntry) -> bool {
    file.path().extension().is_some_and(|ending| ending == "spare")
}

#[test]
#[ignore = "ci"]
fn ci_two_old_segments_are_kept_and_written_over_and_a_kill_leaves_no_torn_end_in_them() {
    let mut cluster = Cluster::start(1, &[SMALL_LOG, &["--disk-free-min", "16mb"]].concat());
    let node = &mut cluster.nodes[0];
    let directory = node.directory.join("log");
    let spare_count = || fs::read_dir(&directory).expect("reads").flatten().filter(is_spare).count();
    let has_taken_one = || {
        let before = spare_count();
        assert!(before <= 2, "twice --log-bytes-max");
        write_large(node, 1, 200_000);
        spare_count() < before
    };
    eventually(CATCH_UP_WAIT, || format!("{} spares", spare_count()), has_taken_one);
    assert_eq!(node.ask(&["SET", "k0", "last"]).text(), "OK");
    node.kill();
    node.start();
    cluster.wait_ready();
    assert_eq!(cluster.nodes[0].ask(&["GET", "k0"]).text(), "last", "{VIOLATION}k0");
    assert!(!cluster.nodes[0].log().contains("dropped the end of the log"));
}

/// After a restart it would not know what is committed, and could let go of none of it.
#[test]
#[ignore = "long"]
fn a_node_whose_group_has_lost_its_quorum_covers_what_is_committed_by_a_snapshot() {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    let left = cluster.leader_of("k0");
    write_large(&cluster.nodes[left], 20, 200_000);
    let directory = snapshots(&cluster.nodes[left]);
    assert!(!has_snapshot(&directory), "4 MB of log are kept as they are");
    (0..3).filter(|node| *node != left).for_each(|node| cluster.nodes[node].kill());
    eventually(Duration::from_secs(30), || cluster.nodes[left].log(), || has_snapshot(&directory));
}

/// By a snapshot, since what it has missed is purged, and by what is logged while that is on its way.
#[test]
#[ignore = "long"]
fn a_node_that_was_away_catches_up_while_others_are_written_to() {
    let mut cluster = Cluster::start(3, SMALL_LOG);
    let leader = cluster.leader_of("k0");
    let away = (leader + 1) % 3;
    let mut connection = cluster.nodes[leader].connect();
    for index in 0..40 {
        let reply = connection.call(&["SET", &format!("data{index}"), &"d".repeat(500_000)]);
        assert_eq!(reply.expect("answers"), Reply::Simple("OK".to_owned()));
    }
    cluster.nodes[away].kill();
    // Entries that were on their way to it may stay until the log is twice as long as the data.
    let mut written = 0;
    eventually(
        CATCH_UP_WAIT,
        || "what it has missed is purged".to_owned(),
        || {
            write_large(&cluster.nodes[leader], 10, 200_000);
            written += 2_000_000;
            log_bytes(&cluster.nodes[leader]) < written
        },
    );
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writing = &stop;
        let node = &cluster.nodes[leader];
        let writer = scope.spawn(move || {
            while !writing.load(Ordering::Relaxed) {
                write_large(node, 10, 200_000);
            }
        });
        let mut back = Node::new(
            cluster.nodes[away].port,
            cluster.nodes[away].directory.clone(),
            cluster.nodes[away].flags.clone(),
        );
        back.start();
        let behind = || {
            let status = node.ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
            let status: ClusterStatus = serde_json::from_str(&status).expect("a status");
            let group = status.groups.iter().find(|group| group.id == 1).expect("there is one");
            group.replicas.iter().map(|replica| replica.lag_entries.unwrap_or(u64::MAX)).max()
        };
        let installed = || back.log().matches("installed a snapshot").count();
        let waited = Stopwatch::start();
        while (behind() >= Some(20) || installed() == 0) && !waited.is_over(CATCH_UP_WAIT) {
            std::thread::sleep(Duration::from_millis(50));
        }
        let is_late = waited.is_over(CATCH_UP_WAIT);
        stop.store(true, Ordering::Relaxed);
        writer.join().expect("no write fails");
        assert!(!is_late, "{:?} entries behind, {} snapshots installed\n{}", behind(), installed(), back.log());
    });
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_lost_a_part_of_its_directory_is_refused_and_comes_back_with_it() {
    let mut cluster = Cluster::start(1, SMALL_LOG);
    let node = &mut cluster.nodes[0];
    write_large(node, 30, 200_000);
    let place = snapshots(node);
    eventually(
        Duration::from_secs(10),
        || "the log is purged behind a snapshot".to_owned(),
        || has_snapshot(&place) && log_bytes(node) <= 2 * THRESHOLD_BYTES,
    );
    // A purge is not waited for: killed before it is on disk, the node still has its whole log, and rightly starts without the snapshot.
    // The log is written in order, so what is acknowledged now is behind the purge.
    write_large(node, 1, 1);
    node.kill();
    let away = node.directory.join("away");
    for (part, complaint) in [(place.clone(), "lacks the snapshot"), (node.directory.join("log"), "the log is missing")]
    {
        fs::rename(&part, &away).expect("moves");
        // The first refusal must not leave behind what makes the next start look whole.
        for _ in 0..2 {
            fs::create_dir_all(&part).expect("an emptied directory is as bad as none");
            node.start();
            assert_ne!(node.wait(Duration::from_secs(20)), Some(0));
            assert!(node.log().contains(complaint) && node.log().contains(&node.directory.display().to_string()));
        }
        fs::remove_dir_all(&part).expect("removes");
        fs::rename(&away, &part).expect("moves back");
    }
    let file = node.directory.join("node.kvn");
    fs::rename(&file, &away).expect("moves");
    for _ in 0..2 {
        node.start();
        assert_ne!(node.wait(Duration::from_secs(20)), Some(0));
        assert!(node.log().contains("node.kvn is missing"), "{}", node.log());
    }
    fs::rename(&away, &file).expect("moves back");
    // What a replica left behind that the topology took away while the node was down.
    let removed = node.directory.join("groups/1-999");
    fs::create_dir_all(removed.join("full")).expect("creates");
    node.start();
    let node = &cluster.nodes[0];
    cluster.wait_ready();
    assert!(node.ask(&["GET", "k9"]).text().starts_with("29v"), "{VIOLATION}k9");
    eventually(Duration::from_secs(5), || "the removed replica's directory goes".to_owned(), || !removed.exists());
}

#[test]
#[ignore = "ci"]
fn ci_a_torn_end_of_the_log_is_dropped_and_told_and_damage_before_it_is_refused() {
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    write_large(node, 10, 1000);
    node.kill();
    let files = fs::read_dir(node.directory.join("log")).expect("reads").flatten().map(|file| file.path());
    let log = files.filter(|path| path.extension().is_some_and(|ending| ending == "log")).max().expect("a segment");
    let mut bytes = fs::read(&log).expect("reads");
    let end = bytes.iter().rposition(|byte| *byte != 0).expect("it is written") + 1;
    bytes.resize(bytes.len().max(end + 100), 0);
    bytes[end + 10..end + 100].fill(7);
    fs::write(&log, &bytes).expect("writes");
    node.start();
    let is_told = |node: &Node| {
        let told = node.log();
        told.contains("dropped the end of the log") && told.contains(&log.display().to_string())
    };
    eventually(Duration::from_secs(20), || node.log(), || is_told(node) && node.is_ready());
    assert!(node.ask(&["GET", "k9"]).text().starts_with("9v"), "{VIOLATION}k9");

    node.kill();
    let mut bytes = fs::read(&log).expect("reads");
    bytes[end / 2] ^= 1;
    fs::write(&log, &bytes).expect("writes");
    for _ in 0..2 {
        node.start();
        assert_ne!(node.wait(Duration::from_secs(20)), Some(0));
        let told = node.log();
        let refusal = format!("{} is corrupt at byte ", log.display());
        assert!(told.contains(&refusal) && told.contains("restore the file"), "{told}");
    }
    bytes[end / 2] ^= 1;
    fs::write(&log, &bytes).expect("writes");
    node.start();
    cluster.wait_ready();
    assert!(cluster.nodes[0].ask(&["GET", "k9"]).text().starts_with("9v"), "{VIOLATION}k9");
}

#[test]
#[ignore = "long"]
fn a_follower_that_stands_still_does_not_make_the_leader_keep_the_log() {
    let cluster = Cluster::start(3, SMALL_LOG);
    let leader = cluster.leader_of("k0");
    let node = &cluster.nodes[leader];
    let paused = &cluster.nodes[(leader + 1) % 3];
    paused.signal("STOP");
    paused.wait_stopped();
    write_large(node, 100, 200_000);
    eventually(
        Duration::from_secs(10),
        || format!("{} bytes of log are kept", log_bytes(node)),
        || log_bytes(node) <= 2 * THRESHOLD_BYTES,
    );
    paused.signal("CONT");
    eventually(
        Duration::from_secs(20),
        || format!("it is brought up to date: {:?}\n{}", applied(paused), paused.log()),
        || applied(paused).is_some_and(|index| Some(index) >= applied(node)),
    );
}

/// Its clients would wait until it has applied its log.
#[test]
#[ignore = "long"]
fn a_node_that_applies_its_log_is_not_ready_and_is_handed_no_leadership() {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    let preferred = cluster.leader_of("{t}");
    let mut connection = cluster.nodes[preferred].connect();
    // So much is replayed for a second, and is not so much that there is a snapshot of it.
    let pairs = (0..20_000).flat_map(|number| [format!("{{t}}{number}"), "v".to_owned()]);
    let command = encode(&std::iter::once("MSET".to_owned()).chain(pairs).collect::<Vec<_>>());
    for _ in 0..150 {
        connection.send_raw(&command).expect("sends");
        assert_eq!(connection.receive().expect("answers").text(), "OK");
    }
    cluster.nodes[preferred].kill();
    let leader = cluster.leader_of("{t}");
    // The other heir must not be late as well.
    let other = 3 - preferred - leader;
    let written = applied(&cluster.nodes[leader]).expect("it leads");
    eventually(CATCH_UP_WAIT, || cluster.nodes[other].log(), || applied(&cluster.nodes[other]) >= Some(written));
    cluster.nodes[preferred].start();
    let answer = || cluster.nodes[preferred].ask_http("/readyz");
    let applies = || {
        let last = answer();
        assert!(!last.contains("200 OK"), "it was ready before it had said so");
        last.contains("the replica of group 1 is applying its log")
    };
    eventually(Duration::from_secs(60), || format!("it applies its log: {}", answer()), applies);
    assert_eq!(cluster.nodes[leader].stop(), Some(0));
    let is_served = |node: &Node| matches!(node.ask(&["GET", "{t}0"]), Reply::Bulk(_));
    assert!(is_served(&cluster.nodes[other]), "{}", cluster.nodes[other].log());
}

/// § Of three nodes one is down, and the next one would be stopped: without it nothing commits before this one has what was written meanwhile.
#[test]
#[ignore = "long"]
fn a_node_that_lacks_what_was_written_while_it_was_away_is_not_ready() {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    let leader = cluster.leader_of("{t}");
    let away = (leader + 1) % 3;
    cluster.nodes[away].kill();
    let mut connection = cluster.nodes[leader].connect();
    let value = "v".repeat(MISSED_BYTES);
    for index in 0..MISSED_ENTRIES {
        let reply = connection.call(&["SET", &format!("{{t}}{}", index % 10), &value]);
        assert_eq!(reply.expect("answers").text(), "OK");
    }
    let written = applied(&cluster.nodes[leader]).expect("it is there");
    cluster.nodes[away].start();
    let node = &cluster.nodes[away];
    let readiness = || node.ask_http("/readyz");
    eventually(CATCH_UP_WAIT, || format!("it is ready: {}", readiness()), || readiness().contains("200 OK"));
    let has = applied(node).expect("it is there");
    assert!(has + CLOSE_ENTRIES >= written, "it is ready with {has} of {written} entries");
}
