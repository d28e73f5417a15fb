//! A burst of any kind of push to many clients that read fits into a full cache, and they hear all of it.

use crate::harness::audience::{Audience, MARK};
use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::host::VIOLATION;
use crate::harness::pushes::{check, subscriber, tracker};
use crate::harness::requests::{connect, exchange};
use crate::harness::spilling::figure;
use crate::harness::standby::write_mib;
use crate::harness::{Cluster, Connection, Node, Reply, encode, reserve_open_files};

const LIMIT_MIB: u64 = 256;
const CROWD_COUNT: usize = 1000;
const EXPIRED: &str = "__keyevent@0__:expired";

fn start_full(count: usize, flags: &[&str]) -> Cluster {
    let common = ["--cache", "auto", "--groups", "1", "--notify-keyspace-events", "Ex"];
    let cluster = start_limited(count, LIMIT_MIB, &[&common, flags].concat());
    let leader = &cluster.nodes[cluster.leader_of("k")];
    write_mib(leader, 0..LIMIT_MIB * 3 / 4);
    assert!(figure(leader, "evicted_keys") > 0, "the cache is not full");
    cluster
}

/// A text of this length with one mark.
fn marked(number: usize, bytes: usize) -> String {
    format!("{MARK}{number:0width$}", width = bytes - 1)
}

/// Sends the requests to the leader in one pipeline. `listen` makes each member of the audience, at the node that comes
/// `distance` after the leader.
#[track_caller]
fn check_heard(
    cluster: &mut Cluster,
    (member_count, distance): (usize, usize),
    listen: impl Fn(&Node, usize) -> Connection,
    requests: &[Vec<u8>],
    mark_count: usize,
) {
    let leader = cluster.leader_of("k");
    let node = &cluster.nodes[(leader + distance) % cluster.nodes.len()];
    let audience = Audience::start((0..member_count).map(|number| listen(node, number)));
    let mut writer = connect(&cluster.nodes[leader]);
    let replies: Vec<_> = requests.chunks(5000).flat_map(|requests| exchange(&mut writer, requests)).collect();
    let faults = (audience.count_lacking(mark_count), audience.closed_by().len());
    let log = node.log_tail();
    cluster.nodes.iter_mut().for_each(check_within_limit);
    assert_eq!(replies.iter().filter(|reply| !matches!(reply, Reply::Error(_))).count(), requests.len());
    assert_eq!(faults, (0, 0), "{VIOLATION}some clients lack pushes, or are closed\n{log}");
}

fn check_expiries(cluster: &mut Cluster) {
    let requests: Vec<_> = (0..30_000).map(|key| encode(&["SET", &marked(key, 40), "v", "PX", "3000"])).collect();
    check_heard(cluster, (200, 0), |node, _| subscriber(node, "subscribe", EXPIRED), &requests, requests.len());
}

#[test]
#[ignore = "long"]
fn a_thousand_subscribers_at_a_leader_or_a_follower_hear_a_pipeline_of_messages() {
    let Some(_turn) = reserve_open_files(4000) else { return };
    let cluster = &mut start_full(3, &[]);
    let publish =
        |count, bytes| (0..count).map(|n| encode(&["PUBLISH", "news", &marked(n, bytes)])).collect::<Vec<_>>();
    for (distance, requests) in [(0, publish(200, 900)), (1, publish(200, 900)), (0, publish(20, 50_000))] {
        let listen = |node: &Node, _| subscriber(node, "subscribe", "news");
        check_heard(cluster, (CROWD_COUNT, distance), listen, &requests, requests.len());
    }
    // Each of these patterns matches, and has pushes of its own.
    let listen = |node: &Node, number| subscriber(node, "psubscribe", &format!("[n{number}]ews"));
    check_heard(cluster, (CROWD_COUNT, 0), listen, &publish(200, 900), 200);
}

#[test]
#[ignore = "long"]
fn two_hundred_subscribers_hear_a_burst_of_expiries() {
    check_expiries(&mut start_full(3, &[]));
    check_expiries(&mut start_full(1, &["--cluster-enabled", "yes"]));
}

#[test]
#[ignore = "long"]
fn a_thousand_monitors_or_tracking_clients_hear_one_long_request() {
    let Some(_turn) = reserve_open_files(4000) else { return };
    let cluster = &mut start_full(1, &[]);
    let keys: Vec<_> = (0..300).map(|number| marked(number, 800)).collect();
    let with_keys = |words: &[&str]| encode(&[words, &keys.iter().map(String::as_str).collect::<Vec<_>>()].concat());
    let set_all = "for _, key in ipairs(KEYS) do redis.call('SET', key, 'v') end";
    let script = [with_keys(&["EVAL", set_all, &keys.len().to_string()])];

    let monitor = |node: &Node, _| {
        let mut connection = node.connect();
        check(&mut connection, "MONITOR", &["OK"]);
        connection
    };
    check_heard(cluster, (CROWD_COUNT, 0), monitor, &script, 2 * keys.len());
    check_heard(cluster, (CROWD_COUNT, 0), |node, _| tracker(node, "BCAST"), &script, keys.len());
    let read_all = with_keys(&["EXISTS"]);
    let reader = |node: &Node, _| {
        let mut connection = tracker(node, "");
        assert_eq!(exchange(&mut connection, std::slice::from_ref(&read_all)), [Reply::Integer(300)]);
        connection
    };
    check_heard(cluster, (CROWD_COUNT, 0), reader, &script, keys.len());
}
