//! Subscribers that never read are closed before they cost a subscriber that does read any push.

use std::collections::BTreeSet;

use crate::harness::cgroup::{Cgroup, check_within_limit};
use crate::harness::flags::PLAIN;
use crate::harness::host::VIOLATION;
use crate::harness::metrics::metric_at;
use crate::harness::proxies::prepare_proxy;
use crate::harness::pushes::subscriber;
use crate::harness::queries::wait_ready;
use crate::harness::requests::{connect, exchange};
use crate::harness::{Cluster, LIMIT, Node, encode};

const LIMIT_MIB: u64 = 128;
const STALLED_COUNT: usize = 100;
const PUSH_COUNT: usize = 100_000;
const EXPIRED: &str = "__keyevent@0__:expired";
const FLAGS: &[&str] = &["--notify-keyspace-events", "Ex", "--appendfsync", "no"];

/// `request` makes the request that causes a push on `channel` with this text.
fn check_reader(node: &mut Node, writer: &Node, channel: &str, request: fn(&str) -> Vec<u8>) {
    // The subscribers of one channel share their pushes, which may all fit. Each pattern has pushes of its own.
    let stall = |number: usize| match number % 2 {
        0 => subscriber(node, "subscribe", channel),
        _ => subscriber(node, "psubscribe", &format!("[{number}{}]{}", &channel[..1], &channel[1..])),
    };
    let _stalled: Vec<_> = (0..STALLED_COUNT).map(stall).collect();
    let mut reader = subscriber(node, "subscribe", channel);
    reader.set_timeout(LIMIT);
    let requests: Vec<_> = (0..PUSH_COUNT).map(|number| request(&format!("{number:0150}"))).collect();
    let mut heard = BTreeSet::new();
    std::thread::scope(|scope| {
        let mut connection = connect(writer);
        scope.spawn(move || requests.chunks(5000).for_each(|requests| drop(exchange(&mut connection, requests))));
        while heard.len() < PUSH_COUNT
            && let Ok(push) = reader.receive()
        {
            heard.insert(push.items()[2].text());
        }
    });
    assert_eq!(heard.len(), PUSH_COUNT, "{VIOLATION}the reader has not heard all\n{}", node.log_tail());
    assert!(metric_at(node.address(), "kvorum_evicted_clients_total") > Some(0), "the memory has sufficed for all");
    check_within_limit(node);
}

fn start_small_proxy(cluster: &Cluster) -> Node {
    let mut proxy = prepare_proxy(cluster, &[]);
    proxy.cgroup = Some(Cgroup::new(LIMIT_MIB));
    proxy.start();
    wait_ready(&proxy);
    proxy
}

fn set_fleeting(key: &str) -> Vec<u8> {
    encode(&["SET", key, "v", "PX", "3000"])
}

#[test]
#[ignore = "long"]
fn a_small_proxy_closes_its_stalled_subscribers_and_its_reader_hears_every_expiry() {
    let cluster = Cluster::start(3, &[PLAIN, FLAGS, &["--groups", "1"]].concat());
    check_reader(&mut start_small_proxy(&cluster), &cluster.nodes[0], EXPIRED, set_fleeting);
}

#[test]
#[ignore = "long"]
fn a_small_proxy_closes_its_stalled_subscribers_and_its_reader_gets_every_message() {
    let cluster = Cluster::start(1, PLAIN);
    check_reader(&mut start_small_proxy(&cluster), &cluster.nodes[0], "news", |text| {
        encode(&["PUBLISH", "news", text])
    });
}

#[test]
#[ignore = "long"]
fn a_small_server_closes_its_stalled_subscribers_and_its_reader_hears_every_expiry() {
    for mode in [PLAIN, &[]] {
        let mut cluster = Cluster::prepare(1, &[mode, FLAGS].concat());
        cluster.nodes[0].cgroup = Some(Cgroup::new(LIMIT_MIB));
        cluster.nodes[0].start();
        cluster.wait_ready();
        let mut proxy = prepare_proxy(&cluster, &[]);
        proxy.start();
        wait_ready(&proxy);
        check_reader(&mut cluster.nodes[0], &proxy, EXPIRED, set_fleeting);
    }
}
