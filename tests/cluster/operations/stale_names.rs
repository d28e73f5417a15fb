//! Nodes that come back at another IP address while their names still resolve to the old one, as pods do.
//!
//! The resolver reads "0x7f000002" as 127.0.0.2, but to a node it is a name. Each node starts at the address of its
//! name and then moves to 127.0.0.1, which is the source of all connections on the loopback interface.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::harness::proxies::start_proxy;
use crate::harness::queries::wait_node_ready;
use crate::harness::{Cluster, Node};

fn name_of(index: usize) -> String {
    format!("0x7f00000{}", index + 2)
}

fn start_named() -> Cluster {
    let mut cluster = Cluster::prepare(3, &["--groups", "1"]);
    let named = |(index, node): (usize, &Node)| format!("{}:{}", name_of(index), node.port);
    let list = cluster.nodes.iter().enumerate().map(named).collect::<Vec<_>>().join(",");
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        node.host = Ipv4Addr::new(127, 0, 0, index as u8 + 2);
        node.replace_flag("--initial-cluster", &list);
        node.flags.extend(["--bind".to_owned(), node.host.to_string(), "--announce-host".to_owned(), name_of(index)]);
        node.start();
    }
    cluster.nodes.iter().for_each(wait_node_ready);
    cluster
}

#[test]
#[ignore = "long"]
fn a_rolling_restart_paced_by_readiness_shows_a_proxys_client_no_error_although_no_name_is_updated() {
    let mut cluster = start_named();
    let proxy = start_proxy(&cluster, &[]);
    let mut client = proxy.connect();
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    let counting = std::thread::spawn(move || {
        for count in 1u64.. {
            let is_last = stopped.load(Ordering::Relaxed);
            assert_eq!(client.call(&["INCR", "n"]).unwrap().text(), count.to_string());
            if is_last {
                break;
            }
        }
    });
    // The last node to restart resolves both its peers to their old addresses, and they do not know its new one.
    for node in &mut cluster.nodes {
        assert_eq!(node.stop(), Some(0), "{}", node.log());
        node.host = Ipv4Addr::LOCALHOST;
        node.replace_flag("--bind", "127.0.0.1");
        node.start();
        wait_node_ready(node);
    }
    stop.store(true, Ordering::Relaxed);
    assert!(counting.join().is_ok(), "{}", proxy.log());
    let table = cluster.nodes[0].ask(&["CLUSTER", "NODES"]).text();
    assert!((0..3).all(|index| table.contains(&format!(" {}:", name_of(index)))), "{table}");
}
