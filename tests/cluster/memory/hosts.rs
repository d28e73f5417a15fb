//! The limits of real hosts: neighbours, files in memory, a hidden parent, a crowded machine, and the sockets' buffers.
//!
//! What only cgroup v2 has is tested by `tests/cgroup2/run`.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::full_node_clients::{WAIT, call, connect, info};
use crate::harness::cgroup::{Cgroup, check_within_limit};
use crate::harness::disks::Disk;
use crate::harness::launch::restart;
use crate::harness::{Cluster, Node, encode, eventually, holds_within, skip};

const MIB: usize = 1 << 20;
const CACHE: &str = "--cluster-enabled no --park-ms-max 30000 --maxmemory-policy allkeys-lru";
/// Joins the cgroup in its first argument, and becomes the program behind that.
const ENTER: &str = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;

/// A process that holds memory until it is dropped.
pub(super) struct Neighbour(Child);

impl Neighbour {
    pub fn start(cgroup: &Path, mib: usize) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", ENTER]).arg(cgroup).args(["dd", "if=/dev/zero", "iflag=fullblock", &format!("bs={mib}M")]);
        let mut neighbour = Self(command.stdout(Stdio::piped()).spawn().expect("starts"));
        // It writes once its buffer is full, and then blocks on the pipe.
        neighbour.0.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("reads");
        neighbour
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn prepare_cache(count: usize, flags: &str) -> Cluster {
    Cluster::prepare(count, &CACHE.split(' ').chain(flags.split_whitespace()).collect::<Vec<_>>())
}

/// `None`, and the test is skipped, where no cgroup can be made.
fn real_cgroup(limit_mib: u64) -> Option<Cgroup> {
    Some(Cgroup::new(limit_mib)).filter(Cgroup::is_real).or_else(|| {
        skip("a memory cgroup");
        None
    })
}

fn start_in(cluster: &mut Cluster, cgroup: Cgroup) -> &mut Node {
    cluster.nodes[0].cgroup = Some(cgroup);
    cluster.nodes[0].start();
    cluster.wait_ready();
    &mut cluster.nodes[0]
}

fn prefix(node: &mut Node, words: &[&str]) {
    node.program.splice(..0, words.iter().map(|word| (*word).to_owned()));
}

/// Shows the node `source` in the place of `target`, in a mount namespace of its own. False if that is not allowed.
fn mount_for(node: &mut Node, source: &Path, target: &str) -> bool {
    let is_allowed = Command::new("unshare").args(["--mount", "true"]).output().is_ok_and(|ran| ran.status.success());
    if !is_allowed {
        skip("root and `unshare`, for a mount namespace");
    }
    let script = format!(r#"mount --bind "$0" {target} && exec "$@""#);
    prefix(node, &["unshare", "--mount", "sh", "-c", &script, source.to_str().expect("UTF-8")]);
    is_allowed
}

/// Has a process in the cgroup look up missing files. The kernel caches each name in about 200 bytes.
fn look_up_names(cgroup: &Path, directory: &Path, count: usize) {
    let script = format!("n=0; while [ $n -lt {count} ]; do [ -e missing$n ]; n=$((n + 1)); done");
    let mut command = Command::new("sh");
    command.args(["-c", ENTER]).arg(cgroup).args(["sh", "-c", &script]).current_dir(directory);
    assert!(command.status().expect("starts").success());
}

/// All kernel memory of a cgroup of version 1, or the reclaimable part in version 2.
fn kernel_bytes(cgroup: &Path) -> usize {
    let read = |name: &str| fs::read_to_string(cgroup.join(name)).unwrap_or_default();
    let stat = read("memory.stat");
    let reclaimable = stat.lines().find_map(|line| line.strip_prefix("slab_reclaimable "));
    reclaimable.unwrap_or(&read("memory.kmem.usage_in_bytes")).trim().parse().unwrap_or(0)
}

/// Stores ten keys for each megabyte of the range. Every write must succeed.
#[track_caller]
fn write_megabytes(node: &Node, megabytes: Range<usize>) {
    let mut client = connect(node);
    let value = "v".repeat(100_000);
    for number in megabytes.start * 10..megabytes.end * 10 {
        let reply = client.call(&["SET", &format!("key{number}"), &value]).map(|reply| reply.text());
        let state = || format!("{}\n{}", node.ask(&["INFO", "memory"]).text(), node.log_tail());
        assert!(reply.as_ref().is_ok_and(|reply| reply == "OK"), "write {number}: {reply:?}\n{}", state());
    }
}

#[test]
#[ignore = "long"]
fn a_cache_leaves_memory_for_a_steady_neighbour() {
    let Some(cgroup) = real_cgroup(256) else { return };
    let mut cluster = prepare_cache(1, "--storage memory");
    let _neighbour = Neighbour::start(cgroup.memory_directory().unwrap(), 80);
    let node = start_in(&mut cluster, cgroup);
    write_megabytes(node, 0..300);
    check_within_limit(node);
    assert!((80 * MIB..110 * MIB).contains(&info(node, "used_memory")));
    assert!((75 * MIB..90 * MIB).contains(&info(node, "memory_others")));
}

#[test]
#[ignore = "long"]
fn a_neighbour_displaces_keys_only_if_it_stays() {
    let Some(cgroup) = real_cgroup(256) else { return };
    let mut cluster = prepare_cache(1, "--storage memory");
    let directory = cgroup.memory_directory().unwrap().to_owned();
    let node = start_in(&mut cluster, cgroup);
    write_megabytes(node, 0..125);
    let held_bytes = info(node, "used_memory");
    let neighbour = Neighbour::start(&directory, 70);
    eventually(WAIT, || node.log(), || info(node, "memory_others") >= 70 * MIB);
    write_megabytes(node, 125..145);
    assert!(info(node, "used_memory") > held_bytes - 10 * MIB, "{}", node.ask(&["INFO", "memory"]).text());
    eventually(WAIT, || node.log(), || info(node, "used_memory") < 120 * MIB);
    drop(neighbour);
    eventually(WAIT, || node.log(), || info(node, "memory_capacity") > 160 * MIB);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn the_kernels_cache_of_names_takes_no_capacity_and_gives_way_to_the_data() {
    let Some(cgroup) = real_cgroup(256) else { return };
    let directory = cgroup.memory_directory().unwrap().to_owned();
    let mut cluster =
        Cluster::prepare(1, &["--cluster-enabled", "no", "--storage", "memory", "--park-ms-max", "30000"]);
    let place = cluster.directory().to_owned();
    let node = start_in(&mut cluster, cgroup);
    write_megabytes(node, 0..60);
    // The kernel may drop the names at any time, so this has several tries.
    let fills_cache = |_| {
        look_up_names(&directory, &place, 600_000);
        kernel_bytes(&directory) > 100 * MIB
    };
    if !(0..3).any(fills_cache) {
        return skip("a file system whose missing names the kernel caches and charges");
    }
    write_megabytes(node, 60..150);
    assert!(info(node, "memory_capacity") > 170 * MIB, "{}", node.ask(&["INFO", "memory"]).text());

    let mut client = connect(node);
    let value = "v".repeat(100_000);
    let mut replies = (0..1000).map(|number| call(&mut client, &["SET", &format!("last{number}"), &value]));
    assert!(replies.find(|reply| reply != "OK").is_some_and(|reply| reply.starts_with("OOM")));
    assert!(info(node, "used_memory") > 170 * MIB && kernel_bytes(&directory) < 90 * MIB);
    look_up_names(&directory, &place, 600_000);
    assert_eq!(call(&mut client, &["DEL", "key0"]), "1");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn version_1_counts_the_replies_that_wait_in_unix_sockets() {
    let Some(cgroup) = real_cgroup(256) else { return };
    let directory = cgroup.memory_directory().unwrap().to_owned();
    if !directory.join("memory.kmem.usage_in_bytes").exists() {
        return;
    }
    let mut cluster = prepare_cache(1, "--storage memory");
    let socket = cluster.directory().join("a.sock");
    let meminfo = cluster.directory().join("meminfo");
    cluster.nodes[0].flags.extend(["--unixsocket".to_owned(), socket.display().to_string()]);
    // On a machine with large caches, all of the cgroup's kernel memory might be reclaimable.
    fs::write(&meminfo, "MemTotal: 67108864 kB\nSReclaimable: 8388608 kB\n").unwrap();
    if !mount_for(&mut cluster.nodes[0], &meminfo, "/proc/meminfo") {
        return;
    }
    let node = start_in(&mut cluster, cgroup);
    assert_eq!(call(&mut connect(node), &["SET", "reply", &"v".repeat(180_000)]), "OK");
    let ask_without_reading = |_| {
        let mut client = UnixStream::connect(&socket).unwrap();
        client.write_all(&encode(&["GET", "reply"])).unwrap();
        client.read_exact(&mut [0]).unwrap();
        client
    };
    let _clients: Vec<UnixStream> = (0..500).map(ask_without_reading).collect();
    eventually(WAIT, || node.log(), || kernel_bytes(&directory) > 80 * MIB);
    eventually(WAIT, || node.ask(&["INFO", "memory"]).text(), || info(node, "memory_charge") > 80 * MIB);
    write_megabytes(node, 0..200);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn three_nodes_share_a_cgroup_with_a_limit_each_or_with_none() {
    for flags in ["--storage memory --memory-limit 128mb", "--storage memory"] {
        let Some(cgroup) = real_cgroup(384) else { return };
        let mut cluster = prepare_cache(3, flags);
        for node in &mut cluster.nodes {
            prefix(node, &["sh", "-c", ENTER, cgroup.memory_directory().unwrap().to_str().unwrap()]);
            node.start();
        }
        cluster.wait_ready();
        write_megabytes(&cluster.nodes[0], 0..150);
        assert!(!cgroup.was_exceeded(), "{flags}: {}", cgroup.summary());
        assert!(info(&cluster.nodes[0], "used_memory") > 50 * MIB, "{flags}");
    }
}

#[test]
#[ignore = "long"]
fn a_cache_with_its_files_on_tmpfs_keeps_taking_writes_and_starts_again() {
    let Some(cgroup) = real_cgroup(256) else { return };
    let mut cluster = prepare_cache(1, "");
    let Some(_disk) = Disk::mount(&cluster.nodes[0].directory, "4g") else { return };
    let node = start_in(&mut cluster, cgroup);
    write_megabytes(node, 0..400);
    restart(node);
    write_megabytes(node, 400..450);
    check_within_limit(node);
    assert!(info(node, "used_memory") > 30 * MIB, "{}", node.ask(&["INFO", "memory"]).text());
}

#[test]
#[ignore = "long"]
fn version_1_shows_the_limit_of_a_parent_that_the_container_cannot_see() {
    let Some(cgroup) = real_cgroup(128) else { return };
    let parent = cgroup.memory_directory().unwrap();
    if !parent.join("memory.limit_in_bytes").exists() {
        // Version 2 hides the limit, so this machine has nothing to test.
        return;
    }
    let mut cluster = prepare_cache(1, "--storage memory");
    let own = parent.join("container");
    let node = &mut cluster.nodes[0];
    if !mount_for(node, &own, "/sys/fs/cgroup/memory") {
        return;
    }
    prefix(node, &["sh", "-c", ENTER, own.to_str().unwrap()]);
    fs::create_dir(&own).unwrap();
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        cluster.nodes[0].start();
        cluster.wait_ready();
        write_megabytes(&cluster.nodes[0], 0..200);
        assert_eq!(info(&cluster.nodes[0], "memory_limit"), 128 * MIB);
    }));
    drop(cluster);
    assert!(holds_within(WAIT, || fs::remove_dir(&own).is_ok()) && outcome.is_ok());
}

#[test]
#[ignore = "long"]
fn without_a_limit_a_node_takes_only_what_the_machine_has_available_but_always_loads_its_data() {
    let mut cluster = prepare_cache(1, "");
    let meminfo = cluster.directory().join("meminfo");
    // In place and at one length, because the file is mounted and is being read.
    let show_available = |mib: usize| {
        let mut file = fs::File::options().create(true).write(true).truncate(false).open(&meminfo).unwrap();
        file.write_all(format!("MemTotal: 524288 kB\nMemAvailable: {:8} kB\n", mib << 10).as_bytes()).unwrap();
    };
    show_available(300);
    if !mount_for(&mut cluster.nodes[0], &meminfo, "/proc/meminfo") {
        return;
    }
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &mut cluster.nodes[0];
    assert_eq!(info(node, "memory_limit"), 512 * MIB);
    assert!((150 * MIB..220 * MIB).contains(&info(node, "memory_capacity")));
    write_megabytes(node, 0..40);
    show_available(0);
    eventually(WAIT, || node.log(), || info(node, "memory_free") == 0);
    restart(node);
    // It loads all keys, and then evicts some of them, because no memory is free.
    let key_count = || call(&mut connect(node), &["DBSIZE"]).parse::<usize>().unwrap();
    eventually(WAIT, || node.log(), || key_count() + info(node, "evicted_keys") == 400);
    assert!(key_count() > 300);
    let keys: Vec<String> = (300..400).map(|number| format!("key{number}")).collect();
    let deletion: Vec<&str> = ["DEL"].into_iter().chain(keys.iter().map(String::as_str)).collect();
    assert!(call(&mut connect(node), &deletion).parse::<usize>().unwrap() > 0);
    show_available(300);
    eventually(WAIT, || node.log(), || info(node, "memory_free") > 0);
    write_megabytes(node, 40..50);
}

#[test]
fn the_kernel_holds_no_more_of_an_unread_request_than_the_setting_allows() {
    let cluster = Cluster::start(1, &["--client-socket-buffer", "16kb"]);
    let node = &cluster.nodes[0];
    assert_eq!(call(&mut connect(node), &["SET", "k", &"v".repeat(1_000_000)]), "OK");
    node.signal("STOP");
    node.wait_stopped();
    let mut client = TcpStream::connect(node.address()).unwrap();
    client.set_nonblocking(true).unwrap();
    assert!(client.write(&vec![b'*'; MIB]).unwrap() > 0);
    let ports = [node.port, client.local_addr().unwrap().port()].map(|port| format!(":{port:04X}"));
    let unread_bytes = || {
        let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
        let mut rows = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let row = rows.find(|row| row[1].ends_with(&ports[0]) && row[2].ends_with(&ports[1]))?;
        usize::from_str_radix(row[4].split_once(':')?.1, 16).ok()
    };
    // The kernel doubles the setting for its own bookkeeping.
    let is_bounded = || unread_bytes().is_some_and(|bytes| (1..=32 << 10).contains(&bytes));
    eventually(WAIT, || format!("{:?} bytes are unread", unread_bytes()), is_bounded);
}
