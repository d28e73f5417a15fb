//! RedisRaft's "split brain": a group gets other voters while its leader is cut off from the other nodes, and not from its clients.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::moves::status;
use super::nodes::Nodes;
use crate::harness::host::VIOLATION;
use crate::harness::{Connection, Node, Reply, eventually};

const WAIT: Duration = Duration::from_secs(240);
/// A write that finds no quorum is answered within 5 s.
const ANSWER_WAIT: Duration = Duration::from_secs(10);

fn flags(address: SocketAddr, list: &[String]) -> Vec<String> {
    let host = address.ip().to_string();
    let list = list.join(",");
    let founded =
        ["--bind", &host, "--port", &address.port().to_string(), "--initial-cluster", &list].map(str::to_owned);
    let small = "--protected-mode no --log-bytes-max 1mb --log-segment-bytes 1mb --disk-free-min 16mb";
    let group = "--groups 1 --replicas 3 --node-down-after 2";
    founded.into_iter().chain(small.split(' ').chain(group.split(' ')).map(str::to_owned)).collect()
}

/// `None` if the connection ended without an answer.
fn ask(node: &Node, words: &[&str]) -> Option<Reply> {
    let mut connection = Connection::open_at(node.address()).ok()?;
    connection.set_timeout(ANSWER_WAIT);
    connection.call(words).ok()
}

fn set(node: &Node, value: &str) -> bool {
    ask(node, &["SET", "k", value]) == Some(Reply::Simple("OK".to_owned()))
}

#[test]
#[ignore = "long"]
fn a_leader_that_is_cut_off_while_its_group_gets_other_voters_neither_writes_nor_reads() {
    let mut placed = Nodes::place(4, "--data-dir", flags);
    if placed.net.is_none() {
        return;
    }
    placed.nodes.iter_mut().for_each(Node::start);
    placed.wait_ready();
    let leader = placed.leader_of("k");
    let nodes = &placed.nodes;
    let net = placed.net.as_ref().expect("just seen");
    assert!(set(&nodes[leader], "old"));
    let others: Vec<usize> = (0..4).filter(|node| *node != leader).collect();
    let links: Vec<_> = others.iter().flat_map(|other| [(leader, *other), (*other, leader)]).collect();
    net.cut(&links);
    let others_vote = || {
        let Some(status) = status(nodes[others[0]].address()) else { return false };
        let address = nodes[leader].address().to_string();
        let lost = status.nodes.iter().find(|node| node.address == address).map(|node| node.id.clone());
        let group = status.groups.iter().find(|group| group.id == 1).expect("there is one");
        let voters: Vec<_> = group.replicas.iter().filter(|replica| replica.voter).collect();
        lost.is_some_and(|lost| voters.len() == 3 && voters.iter().all(|replica| replica.node != lost))
    };
    eventually(WAIT, || format!("others vote\n{}", nodes[others[0]].log()), others_vote);
    eventually(WAIT, || "k is new".to_owned(), || others.iter().any(|node| set(&nodes[*node], "new")));
    let mut answers = 0;
    for is_cut in [true, false] {
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(2) {
            assert!(!is_cut || !set(&nodes[leader], "lost"), "{VIOLATION}it took a write");
            let Some(read) = ask(&nodes[leader], &["GET", "k"]) else { continue };
            answers += 1;
            assert!(matches!(read, Reply::Error(_)) || read == Reply::Bulk(b"new".to_vec()), "{VIOLATION}{read:?}");
        }
        if is_cut {
            net.mend(&links);
        }
    }
    assert!(answers > 0, "it answered nobody");
}
