//! What plain clients notice when the leader hands over, restarts, crashes or stands still.
//! `harness/plain_load.rs` has the busy clients; those here are connected throughout and mostly silent.

use std::net::SocketAddr;

use crate::harness::length::ByLength;
use crate::harness::membership::{take_leadership, wait_linked};
use crate::harness::plain_load::Load;
use crate::harness::pushes::{check, next, send};
use crate::harness::queries::{say, wait_for_info};
use crate::harness::{Cluster, Connection, Node};

/// The node that is harmed. The clients that must not notice are at the other two.
const VICTIM: usize = 0;
/// A busy machine must not cause an election that the test has not planned.
const PATIENT: [&str; 4] = ["--election-timeout-min-ms", "750", "--election-timeout-max-ms", "1500"];

/// Connections of one node that stay silent through a test.
struct Bystanders {
    idle: Connection,
    subscriber: Connection,
    stream_waiter: Connection,
    list_waiter: Connection,
    /// Ends their keys and their channel.
    port: u16,
}

#[test]
#[ignore = "long"]
fn hand_overs_and_restarts_cost_plain_clients_nothing() {
    hand_over_and_restart(&["--groups", "1"]);
}

#[test]
#[ignore = "long"]
fn hand_overs_and_restarts_of_several_groups_cost_plain_clients_nothing() {
    // With several workers, entries and calls also travel on side links.
    hand_over_and_restart(&["--groups", "3", "--threads", "4"]);
}

#[test]
#[ignore = "long"]
fn a_killed_leader_costs_the_clients_of_other_nodes_nothing() {
    lose_leader(&[], Node::kill);
}

#[test]
#[ignore = "long"]
fn a_killed_leader_of_several_groups_in_memory_costs_the_clients_of_other_nodes_nothing() {
    lose_leader(&["--groups", "3", "--storage", "memory", "--threads", "2"], Node::kill);
}

/// The leader is never resumed, so its links stay open and silent.
#[test]
#[ignore = "long"]
fn a_paused_leader_costs_the_clients_of_other_nodes_nothing() {
    lose_leader(&[], |node| {
        node.signal("STOP");
        node.wait_stopped();
    });
}

fn hand_over_and_restart(flags: &[&str]) {
    let mut cluster = start(&[flags, &PATIENT].concat());
    let bystanders: Vec<_> = survivors(&cluster).map(Bystanders::connect).collect();

    // A hand-over spares the old leader's own clients too.
    let load = Load::start("hand-overs", cluster.nodes.iter().map(Node::address).collect());
    for node in [1, 2, 0, 2, 1, 0].into_iter().take(ByLength { short: 3, long: 6 }.get()) {
        take_leadership(&cluster.nodes[node]);
        load.wait_served();
    }
    load.finish();

    let load = Load::start("restarts", addresses_of_survivors(&cluster));
    let restarts = ByLength { short: 1, long: 2 }.get();
    for _ in 0..restarts {
        take_leadership(&cluster.nodes[VICTIM]);
        load.wait_served();
        assert_eq!(cluster.nodes[VICTIM].stop(), Some(0));
        load.wait_served();
        cluster.nodes[VICTIM].start();
        wait_linked(&cluster);
    }
    load.wait_served();
    load.finish();

    for mut bystanders in bystanders {
        bystanders.check_served(&cluster.nodes[1]);
    }
}

fn lose_leader(flags: &[&str], fault: fn(&mut Node)) {
    let mut cluster = start(flags);
    take_leadership(&cluster.nodes[VICTIM]);
    let bystanders: Vec<_> = survivors(&cluster).map(Bystanders::connect).collect();
    let load = Load::start("crash", addresses_of_survivors(&cluster));
    // The group goes back to its preferred leader after a while, which a slow start may have let pass.
    take_leadership(&cluster.nodes[VICTIM]);
    load.wait_served();
    fault(&mut cluster.nodes[VICTIM]);
    load.wait_served();
    load.finish();
    for mut bystanders in bystanders {
        bystanders.check_served(&cluster.nodes[1]);
    }
}

fn start(flags: &[&str]) -> Cluster {
    // No request gives up on a leader because the machine is busy.
    let cluster = Cluster::start(3, &[&["--cluster-enabled", "no", "--park-ms-max", "30000"], flags].concat());
    wait_linked(&cluster);
    cluster
}

fn survivors(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.nodes[VICTIM + 1..].iter()
}

fn addresses_of_survivors(cluster: &Cluster) -> Vec<SocketAddr> {
    survivors(cluster).map(Node::address).collect()
}

impl Bystanders {
    fn connect(node: &Node) -> Self {
        let port = node.port;
        let [mut idle, mut subscriber, mut stream_waiter, mut list_waiter] = [(); 4].map(|()| node.connect());
        check(&mut idle, &format!("SELECT 3 ; SET kept{port} value"), &["OK", "OK"]);
        check(&mut subscriber, &format!("SUBSCRIBE news{port}"), &[&format!("subscribe news{port} 1")]);
        send(&mut stream_waiter, &format!("XREAD BLOCK 0 STREAMS stream{port} $"));
        send(&mut list_waiter, &format!("BLPOP queue{port} 0"));
        wait_for_info(node, "blocked_clients:2");
        Self { idle, subscriber, stream_waiter, list_waiter, port }
    }

    fn check_served(&mut self, node: &Node) {
        let port = self.port;
        check(&mut self.idle, &format!("APPEND kept{port} ! ; GET kept{port}"), &["6", "value!"]);
        say(node, &format!("PUBLISH news{port} hello"));
        assert_eq!(next(&mut self.subscriber), format!("message news{port} hello"));
        assert_eq!(say(node, &format!("XADD stream{port} 1-0 field value")), "1-0");
        assert_eq!(next(&mut self.stream_waiter), format!("stream{port} 1-0 field value"));
        assert_eq!(say(node, &format!("RPUSH queue{port} job")), "1");
        assert_eq!(next(&mut self.list_waiter), format!("queue{port} job"));
    }
}
