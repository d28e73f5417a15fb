//! Proxies in front of a cluster.

use super::pushes::subscriber;
use super::queries::{wait_for_reply, wait_ready};
use super::{Cluster, Node, free_ports};

/// A proxy for all nodes of the cluster, not started yet. On a busy machine its requests wait longer than by default.
pub fn prepare_proxy(cluster: &Cluster, flags: &[&str]) -> Node {
    let port = free_ports(1)[0];
    let servers: Vec<String> = cluster.nodes.iter().map(|node| node.address().to_string()).collect();
    let own = ["--port", &port.to_string(), "--join", &servers.join(","), "--park-ms-max", "9000"];
    let flags = own.iter().chain(flags).map(|word| (*word).to_owned()).collect();
    let mut proxy = Node::new(port, cluster.directory().join(format!("proxy-{port}")), flags);
    proxy.program[1] = "proxy".to_owned();
    proxy
}

pub fn start_proxy(cluster: &Cluster, flags: &[&str]) -> Node {
    let mut proxy = prepare_proxy(cluster, flags);
    proxy.start();
    wait_ready(&proxy);
    proxy
}

/// Two proxies that know each other.
pub fn start_pair(cluster: &Cluster) -> [Node; 2] {
    let pair = [(); 2].map(|()| start_proxy(cluster, &[]));
    for (one, other) in [(0, 1), (1, 0)] {
        let _listener = subscriber(&pair[one], "subscribe", &format!("link{one}"));
        wait_for_reply(&pair[other], &format!("PUBLISH link{one} x"), "1");
    }
    pair
}
