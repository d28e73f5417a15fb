//! Full disks: reads go on, writes are done or refused, nothing acknowledged is lost, and no node has to be restarted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_protocol::slot::{KeySlot, SLOT_COUNT};

use crate::harness::disks::Disk;
use crate::harness::host::VIOLATION;
use crate::harness::moves::{place, start_move};
use crate::harness::snapshots::{largest_snapshot, take_snapshot};
use crate::harness::{Cluster, ClusterClient, Node, Reply, WAIT, eventually, eventually_with_backoff};

/// For a replica to move, on any machine.
const MOVE_WAIT: Duration = Duration::from_secs(240);
const SIZE: &str = "48m";
const FLAGS: &[&str] = &["--log-segment-bytes", "1mb", "--log-bytes-max", "2mb"];
const SNAPSHOT: &str = "wrote a snapshot";
const REFUSED: &str = "MISCONF Errors writing to the AOF file: No space left on device";

/// `None` where mounting is not allowed.
fn start(nodes: usize, disk_free_min: &str) -> Option<(Cluster, Vec<Disk>)> {
    start_with(nodes, SIZE, &[FLAGS, &["--disk-free-min", disk_free_min]].concat())
}

fn start_with(nodes: usize, size: &str, flags: &[&str]) -> Option<(Cluster, Vec<Disk>)> {
    let mut cluster = Cluster::prepare(nodes, flags);
    let disks = cluster.nodes.iter().map(|node| Disk::mount(&node.directory, size)).collect::<Option<Vec<_>>>()?;
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    Some((cluster, disks))
}

/// Three nodes. About half of each disk is left for files.
fn start_on_btrfs() -> Option<(Cluster, Vec<Disk>)> {
    let mut cluster = Cluster::prepare(3, &[FLAGS, &["--disk-free-min", "8mb"]].concat());
    let disks = cluster.nodes.iter().map(|node| Disk::mount_btrfs(&node.directory, 160 << 20));
    let disks = disks.collect::<Option<Vec<_>>>()?;
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    Some((cluster, disks))
}

/// A client that remembers what it was told.
struct Writer {
    client: ClusterClient,
    acknowledged: BTreeMap<String, String>,
    written: usize,
}

impl Writer {
    fn new(cluster: &Cluster) -> Self {
        Self { client: cluster.client(), acknowledged: BTreeMap::new(), written: 0 }
    }

    /// A large value under one of 20 keys; false if it was refused.
    fn write(&mut self) -> bool {
        self.written += 1;
        let key = format!("key:{}", self.written % 20);
        let value = format!("{}-{}", self.written, "x".repeat(60_000));
        match self.client.call(&["SET", &key, &value]) {
            Ok(Reply::Simple(_)) => {
                self.acknowledged.insert(key, value);
                true
            }
            Ok(Reply::Error(text)) => {
                assert!(text == REFUSED || text.starts_with("CLUSTERDOWN"), "{text}");
                false
            }
            Ok(other) => panic!("{other:?}"),
            // It may have been done.
            Err(_) => {
                self.acknowledged.remove(&key);
                false
            }
        }
    }

    fn read_all(&mut self) {
        for (key, value) in &self.acknowledged {
            let found = self.client.call(&["GET", key]).expect("answers").text();
            assert!(found == *value, "{VIOLATION}{key} is {:.20} of {} bytes and not {value:.20}", found, found.len());
        }
    }
}

fn states(node: &Node) -> Vec<String> {
    let status = node.ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    status.split("\"state\":\"").skip(1).filter_map(|rest| rest.split('"').next().map(str::to_owned)).collect()
}

fn leads_something(node: &Node) -> bool {
    (0..20).any(|key| matches!(node.ask(&["GET", &format!("key:{key}")]), Reply::Bulk(_) | Reply::Null))
}

#[test]
#[ignore = "long"]
fn a_node_with_a_full_disk_leaves_its_groups_to_the_others_and_catches_up_by_itself() {
    let Some((mut cluster, disks)) = start(3, "8mb") else { return };
    let mut writer = Writer::new(&cluster);
    (0..20).for_each(|_| assert!(writer.write()));
    disks[0].fill();
    let full = || format!("the others lead: {:?}\n{}", states(&cluster.nodes[1]), cluster.nodes[0].log());
    eventually(WAIT, full, || {
        writer.write();
        !leads_something(&cluster.nodes[0]) && states(&cluster.nodes[1]).contains(&"full".to_owned())
    });
    // Several times what the node's log has in reserve, and more than the others keep for it.
    (0..300).for_each(|_| assert!(writer.write(), "a majority has space"));
    writer.read_all();
    assert!(!leads_something(&cluster.nodes[0]), "it is not handed back what it cannot write");

    disks[0].free();
    let caught_up = || {
        let status = cluster.nodes[1].ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
        !status.contains("\"full\"") && !status.replace("\"lag_entries\":0", "").contains("\"lag_entries\"")
    };
    eventually_with_backoff(WAIT, || format!("the node has caught up\n{}", cluster.nodes[0].log()), caught_up);
    cluster.nodes[1].kill();
    let mut survivors = ClusterClient::new(&[cluster.nodes[0].port, cluster.nodes[2].port]);
    eventually(
        WAIT,
        || "two nodes serve".to_owned(),
        || (0..20).all(|key| matches!(survivors.call(&["GET", &format!("key:{key}")]), Ok(Reply::Bulk(_)))),
    );
    writer.client = survivors;
    writer.read_all();
    let log = cluster.nodes[0].log();
    assert_eq!(log.matches("the disk is full").count(), 1, "said once: {log}");
    assert!(!cluster.nodes[0].has_ended() && !cluster.nodes[2].has_ended());
}

#[test]
#[ignore = "long"]
fn with_every_disk_full_reads_go_on_and_writes_are_refused_until_there_is_space() {
    let Some((cluster, disks)) = start(3, "8mb") else { return };
    check_every_disk_full(cluster, &disks);
}

#[test]
#[ignore = "long"]
fn the_reserve_holds_on_btrfs_too() {
    let Some((cluster, disks)) = start_on_btrfs() else { return };
    check_every_disk_full(cluster, &disks);
}

#[test]
#[ignore = "long"]
#[cfg(target_os = "linux")]
fn the_log_is_written_in_place_whatever_chattr_has_said_about_compression() {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

    // The flags of `chattr +c` and `chattr +m`.
    for flag in [IFlags::COMPRESSED, IFlags::from_bits_retain(0x400)] {
        let mut cluster = Cluster::prepare(1, FLAGS);
        let directory = cluster.nodes[0].directory.clone();
        let Some(_disk) = Disk::mount_btrfs(&directory, 8 << 30) else { return };
        ioctl_setflags(std::fs::File::open(&directory).unwrap(), flag).unwrap();
        cluster.nodes[0].start();
        cluster.wait_ready();
        let segment = std::fs::File::open(directory.join("log/wal-00000000000000000001.log")).unwrap();
        assert!(ioctl_getflags(segment).unwrap().contains(IFlags::NOCOW), "{flag:?}");
        cluster.nodes[0].kill();
    }
}

#[test]
#[ignore = "long"]
#[cfg(target_os = "linux")]
fn a_log_that_btrfs_has_copied_on_write_goes_on_in_files_that_it_writes_in_place() {
    use std::fs::File;
    use std::path::Path;

    use rustix::fs::{IFlags, ioctl_getflags};

    let mut cluster = Cluster::prepare(1, FLAGS);
    // The log keeps spares only on a disk with much free space.
    let Some(_disk) = Disk::mount_btrfs(&cluster.nodes[0].directory, 8 << 30) else { return };
    let log = cluster.nodes[0].directory.join("log");
    let is_in_place = |path: &Path| {
        let flags = ioctl_getflags(File::open(path).expect("opens")).expect("btrfs has flags");
        flags.contains(IFlags::NOCOW)
    };
    // With the fallbacks for other systems, a node sets no flag, like release 0.7.
    cluster.nodes[0].program.splice(..0, ["env", "_KVORUM_PORTABLE=1"].map(str::to_owned));
    cluster.nodes[0].start();
    cluster.wait_ready();
    let mut writer = Writer::new(&cluster);
    (0..40).for_each(|_| assert!(writer.write()));
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    assert_eq!(is_in_place(&log), !cfg!(debug_assertions));

    cluster.nodes[0].program.drain(..2);
    cluster.nodes[0].start();
    cluster.wait_ready();
    writer.client = cluster.client();
    writer.read_all();
    let note = log.join("long-write");
    assert!(is_in_place(&note) && note.metadata().expect("it is there").len() == 4096);
    for _ in 0..150 {
        assert!(writer.write());
        let paths = std::fs::read_dir(&log).expect("lists").flatten().map(|file| file.path());
        let newest = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max();
        assert!(is_in_place(&newest.expect("there is a segment")));
    }
}

fn check_every_disk_full(mut cluster: Cluster, disks: &[Disk]) {
    let mut writer = Writer::new(&cluster);
    (0..40).for_each(|_| assert!(writer.write()));
    disks.iter().for_each(Disk::fill);
    let mut refused_in_a_row = 0;
    eventually(
        WAIT,
        || format!("writes are refused\n{}", cluster.nodes[0].log()),
        || {
            refused_in_a_row = if writer.write() { 0 } else { refused_in_a_row + 1 };
            refused_in_a_row == 60
        },
    );
    let leader = &cluster.nodes[cluster.leader_of("key:1")];
    assert_eq!(leader.ask(&["FLUSHALL"]), Reply::Error(REFUSED.to_owned()));
    writer.read_all();
    let infos = || -> Vec<String> { cluster.nodes.iter().map(|node| node.ask(&["INFO"]).text()).collect() };
    assert!(infos().iter().any(|info| info.contains("errorstat_MISCONF")), "{:?}", infos());
    // Two of three without space refuse; the third looks at its own disk once a second.
    eventually(
        WAIT,
        || format!("every node says that its disk is full {:?}", infos()),
        || infos().iter().all(|info| info.contains("aof_last_write_status:err")),
    );
    // An election needs votes and an entry to be written: there is the reserve.
    for taker in [1, 2] {
        let told = cluster.nodes[taker].ask(&["CLUSTER", "FAILOVER"]).text();
        assert_eq!(told, "OK");
        let follows =
            || (0..20).all(|key| matches!(writer.client.call(&["GET", &format!("key:{key}")]), Ok(Reply::Bulk(_))));
        eventually(WAIT, || format!("node {taker} leads\n{}", cluster.nodes[taker].log()), follows);
    }
    writer.read_all();
    assert!(!writer.write(), "still full");

    disks.iter().for_each(Disk::free);
    let mut done_in_a_row = 0;
    eventually(
        WAIT,
        || format!("writes are done again\n{}", cluster.nodes[0].log()),
        || {
            done_in_a_row = if writer.write() { done_in_a_row + 1 } else { 0 };
            done_in_a_row == 60
        },
    );
    writer.read_all();
    assert!(!cluster.nodes.iter_mut().any(Node::has_ended), "nothing was restarted");
}

/// Of a megabyte of data, and nobody else's files.
#[test]
#[ignore = "long"]
fn a_disk_that_the_log_alone_has_filled_is_cleared_of_it() {
    let flags = ["--log-segment-bytes", "1mb", "--log-bytes-max", "16mb", "--disk-free-min", "8mb"];
    let Some((cluster, disks)) = start_with(3, SIZE, &flags) else { return };
    let mut writer = Writer::new(&cluster);
    let mut done = 0;
    // Several disks full.
    eventually(
        4 * WAIT,
        || format!("writes go on\n{}", cluster.nodes[0].log()),
        || {
            done += usize::from(writer.write());
            done == 1500
        },
    );
    writer.read_all();
    assert!(cluster.nodes.iter().any(|node| node.log().contains("the disk is full")), "it never was");
    drop(disks);
}

/// The disk holds two snapshots, but not twice as much log beside them.
#[test]
#[ignore = "long"]
fn a_log_does_not_grow_with_the_data_where_the_disk_has_no_space_for_that() {
    let flags = ["--groups", "1", "--log-segment-bytes", "1mb", "--log-bytes-max", "2mb", "--disk-free-min", "4mb"];
    let Some((cluster, _disks)) = start_with(1, "174m", &flags) else { return };
    let node = &cluster.nodes[0];
    let value = "x".repeat(500_000);
    let write = |count| {
        for key in 0..count {
            assert_eq!(node.ask(&["SET", &format!("key:{key}"), &value]).text(), "OK", "{}", node.log());
        }
    };
    write(84);
    let before = take_snapshot(node);
    // Less than the data, so on a large disk no snapshot would be due.
    write(80);
    eventually(WAIT, || format!("a snapshot is written\n{}", node.log()), || largest_snapshot(node) != before);
    assert!(!node.log().contains("the disk is full"), "{}", node.log());
}

/// Many at once ask for more than the log keeps in reserve. What should be free is more than can be under way, as where it is the default.
#[test]
#[ignore = "long"]
fn a_rush_of_large_values_onto_full_disks_ends_with_the_shortage() {
    let Some((cluster, disks)) = start_with(3, "96m", &[FLAGS, &["--disk-free-min", "32mb"]].concat()) else { return };
    let stop = Arc::new(AtomicBool::new(false));
    let write = |number: usize| {
        let mut client = cluster.client();
        let stop = stop.clone();
        std::thread::spawn(move || {
            let key = format!("key:{}", number % 12);
            let value = "x".repeat(700_000);
            let mut done = 0;
            while !stop.load(Ordering::Relaxed) {
                done += usize::from(matches!(client.call(&["SET", &key, &value]), Ok(Reply::Simple(_))));
            }
            done
        })
    };
    let clients: Vec<_> = (0..24).map(write).collect();
    let mut client = cluster.client();
    let mut keys = (0..12).map(|number| format!("key:{number}")).collect::<Vec<_>>();
    let are_written = || {
        keys.retain(|key| !matches!(client.call(&["EXISTS", key]), Ok(Reply::Integer(1))));
        keys.is_empty()
    };
    eventually(WAIT, || format!("the rush has reached every key\n{}", cluster.nodes[0].log()), are_written);
    // The shortage comes and goes while the rush lasts.
    for _ in 0..3 {
        disks.iter().for_each(Disk::fill);
        std::thread::sleep(Duration::from_secs(2));
        disks.iter().for_each(Disk::free);
        std::thread::sleep(Duration::from_secs(1));
    }
    stop.store(true, Ordering::Relaxed);
    let done: Vec<usize> = clients.into_iter().map(|client| client.join().expect("no panic")).collect();
    println!("{done:?} values written");
    let mut writer = Writer::new(&cluster);
    eventually(WAIT, || format!("writes are done again\n{}", cluster.nodes[0].log()), || writer.write());
    writer.read_all();
}

/// Of two groups, the first has more data than there is space left.
#[test]
#[ignore = "long"]
fn a_snapshot_that_does_not_fit_keeps_no_smaller_one_from_being_written() {
    let flags = ["--groups", "2", "--log-segment-bytes", "1mb", "--log-bytes-max", "1gb", "--disk-free-min", "20mb"];
    let Some((cluster, disks)) = start_with(1, "120m", &flags) else { return };
    let node = &cluster.nodes[0];
    // Nobody evens them out.
    assert_eq!(node.ask(&["CLUSTER", "KVORUM", "PAUSE"]).text(), "OK");
    let is_of_first = |key: &String| KeySlot::of_key(key.as_bytes()).slot().index() < SLOT_COUNT / 2;
    let (first, second): (Vec<String>, Vec<String>) = (0..300).map(|key| format!("key:{key}")).partition(is_of_first);
    let value = "x".repeat(400_000);
    for key in first[..100].iter().chain([&second[0]; 80]) {
        assert_eq!(node.ask(&["SET", key, &value]).text(), "OK");
    }
    assert!(!node.log().contains(SNAPSHOT), "for want of space alone");
    disks[0].fill_with(32 << 20);
    eventually(WAIT, || format!("a snapshot is written\n{}", node.log()), || node.log().contains(SNAPSHOT));
    assert!(node.log().contains("the disk is full"), "it never was");
}

#[test]
#[ignore = "long"]
fn a_value_that_does_not_fit_is_refused_and_holds_up_nobody() {
    let Some((cluster, disks)) = start(3, "4mb") else { return };
    let mut client = cluster.client();
    let large = "x".repeat(40_000_000);
    for index in 0..6 {
        let reply = client.call(&["SET", &format!("large:{index}"), &large]).expect("answers");
        assert_eq!(reply, Reply::Error(REFUSED.to_owned()));
        let reply = client.call(&["SET", &format!("small:{index}"), "v"]).expect("answers");
        assert_eq!(reply, Reply::Simple("OK".to_owned()), "{}", cluster.nodes[0].log());
    }
    drop(disks);
}

#[test]
#[ignore = "long"]
fn a_script_that_runs_out_of_space_keeps_none_of_its_writes() {
    let Some((cluster, _disks)) = start(1, "4mb") else { return };
    let script = "redis.call('SET', KEYS[1], 'v') redis.call('SET', KEYS[2], string.rep(ARGV[1], 3000))";
    let reply = cluster.nodes[0].ask(&["EVAL", script, "2", "{a}small", "{a}large", &"x".repeat(10_000)]);
    assert!(reply.text().starts_with(REFUSED), "{reply:?}");
    let many = "for n = 1, 300 do redis.call('SET', KEYS[1], string.rep(ARGV[1], 10)) end";
    let reply = cluster.nodes[0].ask(&["EVAL", many, "1", "{a}small", &"x".repeat(10_000)]);
    assert!(reply.text().starts_with(REFUSED), "each write would fit alone: {reply:?}");
    assert_eq!(cluster.nodes[0].ask(&["EXISTS", "{a}small", "{a}large"]), Reply::Integer(0));
}

/// § What the disk gives back when a node ends is little, and is what its groups need to have leaders again.
#[test]
#[ignore = "long"]
fn nodes_that_are_restarted_while_every_disk_is_full_serve_reads() {
    let Some((mut cluster, disks)) = start(3, "8mb") else { return };
    // Of the usual length, it wants much more than there is.
    for node in &mut cluster.nodes {
        node.replace_flag("--log-segment-bytes", "64mb");
        node.kill();
        node.start();
    }
    cluster.wait_ready();
    let mut writer = Writer::new(&cluster);
    (0..40).for_each(|_| assert!(writer.write()));
    disks.iter().for_each(Disk::fill);
    eventually(WAIT, || "writes are refused".to_owned(), || !writer.write());
    for restarted in [&[1, 2][..], &[0, 1, 2], &[0, 1, 2]] {
        restarted.iter().for_each(|node| cluster.nodes[*node].kill());
        restarted.iter().for_each(|node| cluster.nodes[*node].start());
        let is_served =
            || (0..20).all(|key| matches!(writer.client.call(&["GET", &format!("key:{key}")]), Ok(Reply::Bulk(_))));
        eventually(WAIT, || format!("reads after {restarted:?}\n{}", cluster.nodes[1].log()), is_served);
        writer.read_all();
        // What one start leaves is not there for the next.
        disks.iter().for_each(Disk::fill);
    }
    assert!(!writer.write(), "still full");
    disks.iter().for_each(Disk::free);
    eventually(WAIT, || format!("writes are done again\n{}", cluster.nodes[0].log()), || writer.write());
    writer.read_all();
}

#[test]
#[ignore = "long"]
fn a_replica_that_does_not_fit_its_new_disk_stays_where_it_was_until_it_does() {
    let flags = [FLAGS, &["--disk-free-min", "1mb", "--groups", "1"]].concat();
    let mut cluster = Cluster::start(3, &flags);
    let member = cluster.nodes[0].address().to_string();
    let leaving = cluster.nodes[2].address().to_string();
    let added = cluster.add(&[&flags[..], &["--join", &member]].concat());
    let Some(disk) = Disk::mount(&cluster.nodes[added].directory, "120m") else { return };
    disk.fill_with(95 << 20);
    let mut client = cluster.client();
    for key in 0..80 {
        let value = "x".repeat(500_000);
        assert_eq!(client.call(&["SET", &format!("key:{key}"), &value]).expect("answers").text(), "OK");
    }
    // Whoever leads sends its snapshot, and an old one would fit. No new one is due until the log outgrows the old one.
    for node in &cluster.nodes[..3] {
        let is_large = || take_snapshot(node).metadata().is_ok_and(|file| file.len() > 30 << 20);
        eventually(MOVE_WAIT, || format!("a snapshot has all the data\n{}", node.log()), is_large);
    }
    cluster.nodes[added].start();
    let status = || cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    let told = || format!("{}\n{}", status(), cluster.nodes[added].log());
    let has_joined = || states(&cluster.nodes[0]).iter().filter(|state| *state == "up").count() == 4;
    eventually(MOVE_WAIT, || format!("the node joins: {}", told()), has_joined);
    assert_eq!(cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "REMOVE", &leaving]).text(), "OK");
    // Its replica is not on its way any more, nor is it anywhere else.
    let stays = || states(&cluster.nodes[0]).contains(&"full".to_owned()) && !status().contains("\"leaving\":true");
    eventually_with_backoff(MOVE_WAIT, || format!("the replica stays: {}", told()), stays);
    assert_eq!(cluster.nodes[added].log().matches("does not fit the disk").count(), 1, "{}", told());
    assert_eq!(states(&cluster.nodes[0]).len(), 4);
    disk.free();
    eventually(MOVE_WAIT, || format!("the replica moves: {}", told()), || states(&cluster.nodes[0]).len() == 3);
}

/// § Its removal would have to be logged: where nothing can be, a client is told so, and the reserve is kept for votes.
#[test]
#[ignore = "long"]
fn on_a_full_disk_a_read_that_finds_a_key_past_due_is_refused() {
    // Until its log has ended, the disk does not count as full.
    let Some((cluster, disks)) = start(1, "0") else { return };
    let mut writer = Writer::new(&cluster);
    disks[0].fill();
    let refused = Reply::Error(REFUSED.to_owned());
    let mut is_refused = || {
        writer.write();
        writer.client.call(&["SET", "due", "v", "PX", "3000"]).is_ok_and(|reply| reply == refused)
    };
    eventually(WAIT, || format!("writes are refused\n{}", cluster.nodes[0].log()), &mut is_refused);
    let mut found = Reply::Null;
    let mut is_due = || {
        found = cluster.nodes[0].ask(&["GET", "due"]);
        found != Reply::Bulk(b"v".to_vec())
    };
    eventually(WAIT, || "the key is past due".to_owned(), &mut is_due);
    assert_eq!(found, refused);
    disks[0].free();
    eventually(WAIT, || "the key is gone".to_owned(), || cluster.nodes[0].ask(&["GET", "due"]) == Reply::Null);
}

/// Each group is on one node alone.
#[test]
#[ignore = "long"]
fn slots_leave_a_group_that_is_short_of_space_and_what_waits_for_it_holds_up_no_other_move() {
    let flags = [FLAGS, &["--replicas", "1", "--disk-free-min", "24mb"]].concat();
    let Some((cluster, disks)) = start_with(3, SIZE, &flags) else { return };
    // Nobody evens them out.
    assert_eq!(cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "PAUSE"]).text(), "OK");
    let group_of = |key: &str| place(&cluster, 0, key).map(|(_, group)| group);
    let (slot, short) = place(&cluster, 0, "key:0").expect("the node answers");
    let keys: Vec<String> = (1..100).map(|key| format!("key:{key}")).collect();
    let places = keys.iter().map(|key| (key, place(&cluster, 0, key).expect("the node answers")));
    let mut others = places.filter(|(_, (_, group))| *group != short);
    let (waiting, (waiting_slot, from)) = others.next().expect("a key of another group");
    let is_beside = |(_, (slot, group)): &(&String, (String, String))| *group == from && *slot != waiting_slot;
    let (passing, (passing_slot, _)) = others.find(is_beside).expect("a key of the same group");
    let third = ["1", "2", "3"].into_iter().find(|group| *group != short && *group != from).expect("a third group");

    let mut client = cluster.client();
    assert_eq!(client.call(&["SET", "key:0", "before"]).expect("answers").text(), "OK");
    let full = cluster.leader_of("key:0");
    disks[full].fill_with(32 << 20);
    let refused = Reply::Error(REFUSED.to_owned());
    let is_refused = || cluster.nodes[full].ask(&["SET", "key:0", "before"]) == refused;
    eventually(WAIT, || format!("writes are refused\n{}", cluster.nodes[full].log()), is_refused);

    let status = || cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    start_move(&cluster, &waiting_slot, &short);
    eventually_with_backoff(WAIT, status, || status().contains(&format!("group {short} is short of disk space")));
    start_move(&cluster, &passing_slot, third);
    eventually(WAIT, status, || group_of(passing).is_some_and(|group| group == third));
    start_move(&cluster, &slot, &from);
    eventually(WAIT, status, || group_of("key:0").is_some_and(|group| group == from));
    assert_eq!(client.call(&["GET", "key:0"]).expect("answers").text(), "before", "{VIOLATION}key:0");
    assert_eq!(client.call(&["SET", "key:0", "after"]).expect("answers").text(), "OK", "it is where there is space");
    assert_eq!(group_of(waiting), Some(from), "{}", status());
    disks[full].free();
    eventually(WAIT, status, || group_of(waiting).is_some_and(|group| group == short));
}
