//! What operators and crowds do to a cluster. None of this is a fault, so it excuses nothing.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use super::events::let_pass;
use super::shared::Shared;
use super::site::Site;
use crate::harness::host::VIOLATION;
use crate::harness::membership::{address, group_count, status};
use crate::harness::queries::say;
use crate::harness::random::Random;
use crate::harness::{encode, reserve_open_files};

const CROWD_COUNT: usize = 3000;
const DEAF_COUNT: usize = 30;
/// How long the nodes stay overfull after a forced removal.
const FORCED_WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns when the groups are made or dissolved. Slots may go on moving.
pub fn set_groups(site: &mut Site<'_>, random: &mut Random) {
    // With a single group, other rules would apply to the clients' keys.
    let count = random.pick(&[2, 3, 5, 8, 24]);
    let reply = say(&site.cluster.nodes[0], &format!("CLUSTER KVORUM SET-GROUPS {count}"));
    println!("set-groups {count}: {reply}");
    if reply == "OK" {
        site.wait("the groups are made or dissolved", |site| group_count(&site.cluster.nodes[0]) == count);
    } else {
        let lacks_memory = site.plan.memory.limit_mib.is_some() && reply.contains("do not fit");
        assert!(lacks_memory || site.follows(), "{VIOLATION}set-groups was refused: {reply}");
    }
}

/// A further node joins, takes replicas for a while, and is removed.
pub fn add_and_remove_node(site: &mut Site<'_>, shared: &Shared<'_>, random: &mut Random) {
    // Nobody listens to the evictions of that node.
    shared.evictions.note_fault();
    let name = address(site.start_visitor());
    let is_member = |site: &Site<'_>| {
        let status = status(&site.cluster.nodes[0]);
        status["nodes"].as_array().map(|nodes| nodes.iter().any(|node| node["address"] == name.as_str()))
    };
    site.wait("the node has joined", |site| is_member(site) == Some(true));
    let_pass(Duration::from_millis(random.pick(&[0, 2000, 6000])), site, shared);
    let mut reply = say(&site.cluster.nodes[0], &format!("CLUSTER KVORUM REMOVE {name}"));
    // A full store has grown into the further node's memory. Force makes the others take more than fits.
    let is_limited = site.plan.memory.limit_mib.or(site.plan.memory.maxmemory_mib).is_some();
    let is_forced = is_limited && reply.contains("would have to hold");
    if is_forced {
        println!("the removal is forced, after: {reply}");
        reply = say(&site.cluster.nodes[0], &format!("CLUSTER KVORUM REMOVE {name} force"));
    }
    assert_eq!(reply, "OK");
    // The node ends by itself when it has left, and until then the cluster can do without it.
    let mut visitor = site.visitor.take().expect("it was started");
    let began = Instant::now();
    site.wait("the node has left", |site| {
        // What does not fit can only wait, so the operator deletes keys at last, as the refusal has said.
        shared.awaits_deletion.store(is_forced && began.elapsed() > FORCED_WAIT_MAX, SeqCst);
        is_member(site) == Some(false)
    });
    if shared.awaits_deletion.swap(false, SeqCst) {
        println!("keys were deleted for the removal");
    }
    visitor.kill();
    let limits = visitor.cgroup.as_ref().filter(|cgroup| cgroup.was_exceeded()).map(|cgroup| cgroup.summary());
    assert!(limits.is_none(), "{VIOLATION}the further node has died: {limits:?}\n{}", visitor.log_tail());
}

pub fn change_setting(site: &Site<'_>, node: usize, random: &mut Random) {
    let request = format!("CONFIG SET maxmemory-samples {}", random.pick(&[3, 5, 10]));
    assert_eq!(say(&site.cluster.nodes[node], &request), "OK", "{VIOLATION}{request}");
}

/// The pause runs out, or is ended at once. It only delays the clients.
pub fn pause_clients(site: &mut Site<'_>, node: usize, shared: &Shared<'_>, random: &mut Random) {
    let time = Duration::from_millis(random.pick(&[50, 500, 2000]));
    let pause = format!("CLIENT PAUSE {} {}", time.as_millis(), random.pick(&["WRITE", "ALL"]));
    let unpause = (random.below(2) == 0).then_some("CLIENT UNPAUSE");
    for request in [pause.as_str()].into_iter().chain(unpause) {
        assert_eq!(say(&site.cluster.nodes[node], request), "OK", "{VIOLATION}{request}");
    }
    let_pass(time, site, shared);
}

/// Thousands of clients send one write each, at the same time. Each is answered or closed. The writes change nothing.
pub fn send_crowd(address: SocketAddr, shared: &Shared<'_>, random: &mut Random) {
    let Some(_turn) = reserve_open_files(2 * CROWD_COUNT as u64) else { return };
    let request = encode(&["SET", "crowd", &"v".repeat(random.pick(&[100, 6000, 20_000])), "XX"]);
    let mut clients: Vec<_> = (0..CROWD_COUNT).map(|_| shared.closings.connect_bystander(address)).collect();
    clients.retain_mut(|client| client.write_all(&request).is_ok());
    for mut client in clients {
        client.set_read_timeout(Some(shared.plan.reply_wait_max())).expect("the socket is open");
        let has_timed_out = client.read(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
        assert!(!has_timed_out, "{VIOLATION}{address} leaves a client of a crowd waiting");
    }
}

/// Subscribers to all channels, at every node and proxy. They never read.
pub fn subscribe_deaf(shared: &Shared<'_>) -> Vec<TcpStream> {
    let subscribe = |address: &SocketAddr| {
        let mut client = shared.closings.connect_bystander(*address);
        client.write_all(&encode(&["PSUBSCRIBE", "*"])).expect("the request is sent");
        client
    };
    shared.nodes.iter().chain(&shared.proxy).cycle().take(DEAF_COUNT).map(subscribe).collect()
}
