//! Backups that nobody watches: pipes, retention, and the time of the last good one.

use std::fs;
use std::io::{Read, Write};
use std::process::{Child, Output, Stdio};
use std::time::UNIX_EPOCH;

use crate::harness::sample::{assert_same, contents, fill};
use crate::harness::transfer::{fail, kvorum, rdb, string_record, succeed};
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

fn piped(cluster: &Cluster, command: &str) -> Child {
    let mut command = kvorum(cluster, &[command, "-"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs")
}

fn import_stream(cluster: &Cluster, bytes: &[u8]) -> Output {
    let mut import = piped(cluster, "import");
    import.stdin.take().expect("a pipe").write_all(bytes).expect("it reads everything");
    import.wait_with_output().expect("it ends")
}

fn assert_ends(output: &Output, code: i32, texts: &[&str]) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && texts.iter().all(|text| said.contains(text)), "{said}");
}

/// The metric, from a sample that is as new as the node's topology.
fn last_backup(node: &Node) -> u64 {
    let metric = |name: &str| node.ask_http("/metrics").lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
    let status: serde_json::Value = node.ask(&["CLUSTER", "KVORUM", "STATUS"]).text().parse().expect("JSON");
    eventually(
        LONG_WAIT,
        || "a new sample".to_owned(),
        || metric("kvorum_topology_epoch ") >= status["epoch"].as_u64(),
    );
    metric("kvorum_last_backup_timestamp_seconds ").expect("the metric exists")
}

fn await_last_backup(node: &Node) -> u64 {
    eventually(LONG_WAIT, || "the time of a backup".to_owned(), || last_backup(node) > 0);
    last_backup(node)
}

#[test]
#[ignore = "long"]
fn a_stream_carries_all_data_and_counts_as_stored_only_when_its_caller_says_so() {
    let old = Cluster::start(1, &[]);
    let new = Cluster::start(1, &[]);
    fill(&mut old.nodes[0].connect());
    let backup = piped(&old, "backup").wait_with_output().unwrap();
    assert_ends(&backup, 0, &["to standard output", "leaves out ACL users and settings", "record-backup"]);
    for length in [0, 5, backup.stdout.len() / 2, backup.stdout.len() - 8, backup.stdout.len() - 1] {
        assert_ends(&import_stream(&new, &backup.stdout[..length]), 1, &["standard input: the data is cut off"]);
    }
    // This would be refused if a cut-off stream had left any key.
    assert_ends(&import_stream(&new, &backup.stdout), 0, &[]);
    assert_same(&contents(&new.ports()), &contents(&old.ports()), "the stream");
    assert_eq!(last_backup(&old.nodes[0]), 0);
    succeed(&old, &["cluster", "record-backup"]);
    await_last_backup(&old.nodes[0]);
}

#[test]
fn a_stream_fails_when_its_reader_or_its_node_goes_away() {
    let mut cluster = Cluster::start(1, &[]);
    // Far more than the sockets and the pipe hold.
    for number in 0..36 {
        cluster.nodes[0].ask(&["SETRANGE", &format!("key{number}"), "999999", "x"]);
    }
    let [mut unread, orphaned] = [(); 2].map(|()| {
        let mut backup = piped(&cluster, "backup");
        backup.stdout.as_mut().unwrap().read_exact(&mut [0; 9]).unwrap();
        backup
    });
    drop(unread.stdout.take());
    assert_ends(&unread.wait_with_output().unwrap(), 1, &["standard output: Broken pipe", "incomplete"]);
    cluster.nodes[0].kill();
    assert_ends(&orphaned.wait_with_output().unwrap(), 1, &["cut off", "incomplete"]);
}

#[test]
#[ignore = "long"]
fn every_node_knows_the_time_of_the_last_backup_also_after_a_restart() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes[0].ask(&["ACL", "SETUSER", "saver", "on", "nopass", "+sync", "+replconf"]);
    let began = UNIX_EPOCH.elapsed().unwrap().as_secs();
    succeed(&cluster, &["backup", "b.rdb", "--user", "saver"]);
    let stored = await_last_backup(&cluster.nodes[2]);
    assert!((began..=UNIX_EPOCH.elapsed().unwrap().as_secs()).contains(&stored));
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    cluster.nodes.iter().for_each(|node| assert_eq!(await_last_backup(node), stored));
}

#[test]
fn retention_deletes_only_its_own_oldest_backups_and_only_after_a_success() {
    let cluster = Cluster::start(1, &[]);
    let directory = cluster.directory().join("series");
    fail(&cluster, &["backup", "series", "--keep", "1"], "needs a directory");
    fs::create_dir(&directory).unwrap();
    succeed(&cluster, &["backup", "series/kvorum-by-hand.rdb"]);
    let of_year = |year: u32| directory.join(format!("kvorum-{year}0101T000000Z.rdb"));
    for year in [2001, 2002, 2999] {
        fs::copy(directory.join("kvorum-by-hand.rdb"), of_year(year)).unwrap();
    }
    fs::write(of_year(2000), rdb(&string_record("written by", "another server"))).unwrap();
    let [abandoned, busy] = [2003, 2004].map(|year| of_year(year).with_added_extension("partial"));
    fs::write(&abandoned, "REDIS").unwrap();
    let writer = fs::File::create(&busy).unwrap();
    writer.lock().unwrap();
    let years = || [2000, 2001, 2002, 2999].into_iter().filter(|year| of_year(*year).exists()).collect::<Vec<_>>();

    fail(&cluster, &["backup", "series", "--keep", "1", "--user", "nobody"], "No backup was written");
    assert_eq!(years(), [2000, 2001, 2002, 2999]);
    assert!(succeed(&cluster, &["backup", "series", "--keep", "3"]).contains("Deleted series/kvorum-2001"));
    assert_eq!(years(), [2000, 2002, 2999]);
    let said = succeed(&cluster, &["backup", "series", "--keep", "1"]);
    assert_eq!((years(), abandoned.exists(), busy.exists()), (vec![2000], false, true));
    assert_eq!(directory.read_dir().unwrap().count(), 4);
    let new = said.split_whitespace().find(|word| word.starts_with("series/")).unwrap();
    succeed(&cluster, &["import", new.trim_end_matches('.')]);
}
