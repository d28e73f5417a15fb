//! A node loses links while its client publishes, and ends before it has them again. A subscriber elsewhere must not
//! stay open without a message whose publisher was answered.

use std::net::SocketAddr;
use std::time::Duration;

use super::nodes::Nodes;
use crate::harness::host::VIOLATION;
use crate::harness::pushes::{check_closed, next, subscriber};
use crate::harness::queries::{say, wait_for_reply, wait_ready};
use crate::harness::requests::connect;
use crate::harness::{Connection, Node, Reply};

const PROXY: usize = 3;

/// Three servers and a proxy, unless the machine cannot cut links.
fn start(mode: &'static str) -> Option<Nodes> {
    let flags = |address: SocketAddr, list: &[String]| {
        let servers = list[..PROXY].join(",");
        let role = if list[PROXY] == address.to_string() {
            format!("--join {servers}")
        } else {
            format!("--initial-cluster {servers} --groups 1 --cluster-enabled {mode}")
        };
        let flags = format!("--bind {} --port {} --protected-mode no {role}", address.ip(), address.port());
        flags.split(' ').map(str::to_owned).collect()
    };
    let mut placed = Nodes::place(PROXY + 1, "--data-dir", flags);
    placed.net.as_ref()?;
    let proxy = &mut placed.nodes[PROXY];
    proxy.remove_flag("--data-dir");
    "proxy".clone_into(proxy.program.last_mut().expect("it has a subcommand"));
    for node in &mut placed.nodes[..PROXY] {
        node.flags.extend(["--disk-free-min", "16mb"].map(str::to_owned));
    }
    placed.nodes.iter_mut().for_each(Node::start);
    placed.nodes.iter().for_each(wait_ready);
    Some(placed)
}

/// A subscriber at `node` that has heard a message from `publishing`.
fn listener(node: &Node, publishing: &Node) -> Connection {
    let is_heard = |_: &u32| {
        let mut listener = subscriber(node, "subscribe", "probe");
        listener.set_timeout(Duration::from_secs(1));
        say(publishing, "PUBLISH probe m");
        listener.receive().is_ok()
    };
    (0..30).find(is_heard).expect("the nodes are linked");
    subscriber(node, "subscribe", "news")
}

fn both_ways(node: usize, others: &[usize]) -> Vec<(usize, usize)> {
    others.iter().flat_map(|other| [(node, *other), (*other, node)]).collect()
}

#[test]
#[ignore = "long"]
fn a_publisher_at_a_node_that_is_cut_off_is_closed_and_that_nodes_end_closes_no_subscriber() {
    for (mode, cut_off) in [("no", PROXY), ("no", 2), ("yes", 2)] {
        let Some(mut placed) = start(mode) else { return };
        let nodes = &mut placed.nodes;
        let mut kept = listener(&nodes[0], &nodes[cut_off]);
        let others: Vec<usize> = (0..=PROXY).filter(|node| *node != cut_off).collect();
        placed.net.as_ref().expect("just seen").cut(&both_ways(cut_off, &others));
        // The first is sent into links that seem to work, and the second when they are known to be lost.
        for request in
            [&["PUBLISH", "news", "lost"][..], &["EVAL", "return redis.call('publish', 'news', 'lost')", "0"]]
        {
            let reply = connect(&nodes[cut_off]).call(request).map_err(|error| error.kind());
            assert_eq!(reply, Err(std::io::ErrorKind::UnexpectedEof), "{VIOLATION}{request:?} is answered");
        }
        nodes[cut_off].kill();
        assert!(matches!(nodes[1].ask(&["PUBLISH", "news", "later"]), Reply::Integer(_)));
        assert_eq!(next(&mut kept), "message news later");
    }
}

#[test]
#[ignore = "long"]
fn the_servers_tell_a_node_of_the_messages_that_an_ended_node_could_not_send_it() {
    for (publishing, missing) in [(PROXY, 0), (2, 0), (2, PROXY)] {
        let Some(mut placed) = start("no") else { return };
        let nodes = &mut placed.nodes;
        let [closed, mut kept] = [missing, 1].map(|node| listener(&nodes[node], &nodes[publishing]));
        wait_for_reply(&nodes[publishing], "PUBSUB NUMSUB news", "news 2");
        placed.net.as_ref().expect("just seen").cut(&both_ways(publishing, &[missing]));
        assert!(matches!(connect(&nodes[publishing]).call(&["PUBLISH", "news", "lost"]), Ok(Reply::Integer(_))));
        nodes[publishing].kill();
        check_closed(closed);
        say(&nodes[1], "PUBLISH news later");
        assert_eq!([next(&mut kept), next(&mut kept)], ["message news lost", "message news later"]);
    }
}
