//! Replicas that cannot keep up by themselves: a directory that was restored from an older copy, and a hung disk.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use kvorum_topology::ClusterStatus;

use crate::harness::host::VIOLATION;
use crate::harness::shim::Shim;
use crate::harness::{Cluster, ClusterClient, KVORUM, LONG_WAIT, Node, eventually};

const KEYS: usize = 30;
const LOST: &str = "has lost entries that it acknowledged";

fn run(words: &[&str]) -> String {
    let output = Command::new(KVORUM).args(words).output().expect("runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn table(node: &Node) -> String {
    run(&["cluster", "status", "--node", &node.address().to_string()])
}

fn id(node: &Node) -> String {
    node.ask(&["CLUSTER", "MYID"]).text()
}

fn logs(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(Node::log).collect::<Vec<_>>().join("\n----\n")
}

/// Sends `command` for each key, with `arguments`, until the reply is `expected`.
fn for_all_keys(ports: &[u16], command: &str, arguments: &[&str], expected: &str) {
    let mut client = ClusterClient::new(ports);
    for key in (0..KEYS).map(|index| format!("key:{index}")) {
        let words = [&[command, &key], arguments].concat();
        let is_answered = || match client.call(&words).map(|reply| reply.text()) {
            Ok(text) if !text.starts_with("CLUSTERDOWN") => {
                assert_eq!(text, expected, "{VIOLATION}{words:?}");
                true
            }
            Ok(_) | Err(_) => false,
        };
        eventually(LONG_WAIT, || format!("{words:?} is answered"), is_answered);
    }
}

/// Until every group has three replicas, and each of them votes and has all entries.
fn wait_until_whole(cluster: &Cluster) {
    let is_whole = |node: &Node| {
        serde_json::from_str::<ClusterStatus>(&node.ask(&["CLUSTER", "KVORUM", "STATUS"]).text()).is_ok_and(|status| {
            let mut replicas = status.groups.iter().flat_map(|group| &group.replicas);
            status.groups.iter().all(|group| group.replicas.len() == 3)
                && replicas.all(|replica| replica.voter && replica.lag_entries == Some(0))
        })
    };
    let what = || format!("all replicas are whole\n{}\n{}", table(&cluster.nodes[0]), logs(cluster));
    eventually(LONG_WAIT, what, || cluster.nodes.iter().all(is_whole));
}

fn older_copy(node: &Node) -> PathBuf {
    node.directory.with_extension("copy")
}

/// Three nodes whose keys are all "new". The last node is down, and its directory is from when they were "old".
/// Like a snapshot of its volume from since its last start, the directory shows no sign of being a copy.
fn restore_last_node(flags: &[&str]) -> (Cluster, String) {
    let mut cluster = Cluster::start(3, flags);
    let ports = cluster.ports();
    let before = id(&cluster.nodes[2]);
    for_all_keys(&ports, "SET", &["old"], "OK");
    let node = &mut cluster.nodes[2];
    node.kill();
    assert!(Command::new("cp").arg("-a").arg(&node.directory).arg(older_copy(node)).status().expect("runs").success());
    for_all_keys(&ports[..2], "SET", &["newer"], "OK");
    node.start();
    for_all_keys(&ports, "SET", &["new"], "OK");
    wait_until_whole(&cluster);
    assert_eq!(id(&cluster.nodes[2]), before, "a node that was merely behind stays what it is");
    let node = &mut cluster.nodes[2];
    node.kill();
    std::fs::rename(node.directory.join("log/starts"), older_copy(node).join("log/starts")).expect("is there");
    node.wipe();
    std::fs::rename(older_copy(node), &node.directory).expect("restores");
    (cluster, before)
}

fn check_rebuilt(cluster: &mut Cluster, before: &str) {
    let is_new = || id(&cluster.nodes[2]).len() == before.len() && id(&cluster.nodes[2]) != before;
    eventually(LONG_WAIT, || format!("the node joins anew\n{}", logs(cluster)), is_new);
    wait_until_whole(cluster);
    assert!(cluster.nodes[2].directory.join("set-aside/log").is_dir(), "what it had is kept");
    cluster.nodes[0].kill();
    let ports = cluster.ports();
    for_all_keys(&ports[1..], "GET", &[], "new");
    for_all_keys(&ports[1..], "SET", &["newest"], "OK");
}

#[test]
#[ignore = "long"]
fn a_restored_node_finds_out_before_it_takes_part_and_is_rebuilt() {
    // Long timeouts, so that the peers answer and keep leading on a busy machine.
    let (mut cluster, before) =
        restore_last_node(&["--election-timeout-min-ms", "1400", "--election-timeout-max-ms", "1500"]);
    cluster.nodes[2].start();
    check_rebuilt(&mut cluster, &before);
    check_no_old_replica_took_part(&cluster);
}

fn check_no_old_replica_took_part(cluster: &Cluster) {
    // The meta replica starts before the check, so its leader may have noticed as well.
    let logs = logs(cluster);
    let mut noticed = logs.lines().filter(|line| line.contains(LOST));
    assert!(noticed.all(|line| line.contains("group=0 ")), "an old data replica took part:\n{logs}");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "long"]
fn a_restored_node_waits_for_the_links_to_the_peers_that_it_has_to_ask() {
    let (mut cluster, before) =
        restore_last_node(&["--election-timeout-min-ms", "1400", "--election-timeout-max-ms", "1500"]);
    cluster.nodes[..2].iter().for_each(|node| node.signal("STOP"));
    cluster.nodes[2].start();
    // The node calls at its peers' client ports when it has come to its check. A listener's queue is the fifth column.
    let listener = format!(":{:04X} 00000000:0000 0A 00000000:", cluster.nodes[0].port);
    let is_called = || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").expect("Linux lists its sockets");
        sockets.split_once(&listener).is_some_and(|(_, queue)| !queue.starts_with("00000000"))
    };
    eventually(LONG_WAIT, || logs(&cluster), is_called);
    cluster.nodes[..2].iter().for_each(|node| node.signal("CONT"));
    check_rebuilt(&mut cluster, &before);
    check_no_old_replica_took_part(&cluster);
}

#[test]
#[ignore = "long"]
fn a_restored_node_that_could_ask_nobody_is_told_by_a_leader_and_rebuilt() {
    // The leaders outlast the pause below.
    let (mut cluster, before) =
        restore_last_node(&["--election-timeout-min-ms", "1400", "--election-timeout-max-ms", "1500"]);
    let starts = |node: &Node| node.log().matches("serving clients").count();
    let started = starts(&cluster.nodes[2]);
    cluster.nodes[..2].iter().for_each(|node| node.signal("STOP"));
    cluster.nodes[2].start();
    eventually(LONG_WAIT, || logs(&cluster), || starts(&cluster.nodes[2]) > started);
    cluster.nodes[..2].iter().for_each(|node| node.signal("CONT"));
    check_rebuilt(&mut cluster, &before);
    assert!(logs(&cluster).contains(LOST), "{}", logs(&cluster));
}

#[test]
#[ignore = "long"]
fn a_restored_node_that_a_quorum_needs_waits_until_the_operator_accepts_the_loss() {
    let (mut cluster, before) = restore_last_node(&[]);
    // The node that stays leads a group that the restored node followed.
    let is_leader =
        |index: &usize| cluster.nodes[*index].ask(&["DBSIZE"]).text().parse::<usize>().is_ok_and(|keys| keys > 0);
    let stays = (0..2).find(is_leader).expect("one of them leads");
    cluster.nodes[1 - stays].kill();
    cluster.nodes[2].start();
    let waits = || cluster.nodes[2].ask(&["GET", "k"]).text().starts_with("CLUSTERDOWN this node may have lost");
    eventually(LONG_WAIT, || logs(&cluster), waits);
    let told = run(&["cluster", "accept-loss", "--yes", "--data-dir", &cluster.nodes[2].directory.to_string_lossy()]);
    assert!(told.contains("restored from an older copy") && told.contains("Accepted"), "{told}");
    let ports = [cluster.nodes[stays].port, cluster.nodes[2].port];
    for_all_keys(&ports, "GET", &[], "new");
    for_all_keys(&ports, "SET", &["newest"], "OK");
    assert_eq!(id(&cluster.nodes[2]), before);
}

/// Starts the nodes with a disk under the last one that can be made to hang.
fn start_with_shim(count: usize) -> Option<(Cluster, Shim)> {
    let mut cluster = Cluster::prepare(count, &[]);
    let shim = Shim::build(cluster.directory(), "control")?;
    shim.load_into(&mut cluster.nodes[count - 1]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    for_all_keys(&cluster.ports(), "SET", &["v"], "OK");
    Some((cluster, shim))
}

#[test]
#[ignore = "long"]
fn status_names_the_replicas_on_a_hung_disk() {
    let Some((cluster, shim)) = start_with_shim(3) else { return };
    wait_until_whole(&cluster);
    assert!(table(&cluster.nodes[0]).contains("all well"), "{}", table(&cluster.nodes[0]));
    shim.slow_syncs(Duration::from_secs(600));
    let _writers: Vec<_> = (0..3 * KEYS)
        .map(|index| {
            let mut connection = cluster.nodes[index % 3].connect();
            connection.send(&["SET", &format!("key:{}", index / 3), "w"]).expect("sends");
            connection
        })
        .collect();
    let is_named = |asked: &Node| {
        let table = table(asked);
        let hung = cluster.nodes[2].address();
        table.contains("STALLED") && table.contains(&format!("on {hung} has made no progress"))
    };
    eventually(LONG_WAIT, || table(&cluster.nodes[0]), || cluster.nodes.iter().all(is_named));
    let shown = table(&cluster.nodes[0]);
    assert!(!shown.contains(&format!("on {} has made", cluster.nodes[0].address())), "{shown}");
}

#[test]
#[ignore = "ci"]
fn ci_a_node_whose_group_commits_nothing_is_not_ready() {
    let Some((cluster, shim)) = start_with_shim(1) else { return };
    let node = &cluster.nodes[0];
    eventually(LONG_WAIT, || node.ask_http("/readyz"), || node.ask_http("/readyz").contains(" 200 "));
    shim.slow_syncs(Duration::from_secs(600));
    let mut writer = node.connect();
    writer.send(&["SET", "k", "w"]).expect("sends");
    eventually(LONG_WAIT, || node.ask_http("/readyz"), || node.ask_http("/readyz").contains("commits no writes"));
}
