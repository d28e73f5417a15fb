//! Large messages kill no node, long pipelines close nobody, and a publisher waits only for the nodes that concern it.

use std::time::Duration;

use crate::harness::cgroup::{Cgroup, check_within_limit, start_limited};
use crate::harness::flags::PLAIN;
use crate::harness::host::VIOLATION;
use crate::harness::messages::message_gap_count;
use crate::harness::proxies::{prepare_proxy, start_pair};
use crate::harness::pushes::{check, next, send, subscriber};
use crate::harness::queries::{wait_for_reply, wait_ready};
use crate::harness::requests::{connect, exchange};
use crate::harness::{Cluster, Connection, LIMIT, Node, WAIT, encode, eventually, holds_within};

const SCRIPT: &str = "return redis.call('publish', ARGV[1], ARGV[2])";
/// The ways to publish, each without its channel and message.
const FORMS: [&[&str]; 3] = [&["PUBLISH"], &["SPUBLISH"], &["EVAL", SCRIPT, "1", "k"]];
/// Well below the two seconds after which a silent node loses its links.
const SHORT_PAUSE: Duration = Duration::from_millis(300);

/// One server of 128 MiB.
fn start_full_cache() -> Cluster {
    let cluster = start_limited(1, 128, &[PLAIN, &["--evict-only", "c:", "--appendfsync", "no"]].concat());
    let value = "v".repeat(50_000);
    let mut writer = connect(&cluster.nodes[0]);
    for number in 0..2000 {
        writer.call(&["SET", &format!("c:{number}"), &value]).unwrap();
    }
    cluster
}

/// Two proxies that know each other.
fn start_limited_pair(cluster: &Cluster, limits_mib: [u64; 2]) -> [Node; 2] {
    let proxies = limits_mib.map(|mib| {
        let mut proxy = prepare_proxy(cluster, &[]);
        proxy.cgroup = Some(Cgroup::new(mib));
        proxy.start();
        wait_ready(&proxy);
        proxy
    });
    for (one, other) in [(0, 1), (1, 0)] {
        let _listener = subscriber(&proxies[one], "subscribe", &format!("link{one}"));
        wait_for_reply(&proxies[other], &format!("PUBLISH link{one} x"), "1");
    }
    proxies
}

fn request(form: &[&str], channel: &str, bytes: usize) -> Vec<u8> {
    encode(&[form, &[channel, &"m".repeat(bytes)]].concat())
}

#[test]
#[ignore = "long"]
fn a_large_message_is_refused_or_heard_or_closes_its_subscribers_and_kills_no_node() {
    let mut cluster = start_full_cache();
    let mut proxies = start_limited_pair(&cluster, [512, 128]);
    let [plain, shard, script] = FORMS;
    // Node 0 is the full server, node 1 the large proxy, and node 2 the small proxy.
    let cases = [(1, plain, 12), (1, plain, 30), (1, shard, 60), (2, plain, 40), (0, shard, 9), (0, script, 5)];
    for (number, form, mib) in cases {
        let nodes = [&cluster.nodes[0], &proxies[0], &proxies[1]];
        let command = if form == shard { "ssubscribe" } else { "subscribe" };
        let listeners = nodes.map(|node| subscriber(node, command, "large"));
        let replies = exchange(&mut connect(nodes[number]), &[request(form, "large", mib << 20)]);
        let reply = replies.first().map(|reply| reply.text()).unwrap_or_default();
        println!("{} of {mib} MiB at node {number}: {reply}", form[0]);
        if reply.parse::<u64>().is_ok() {
            listeners.into_iter().for_each(|listener| check_heard_or_closed(listener, mib << 20));
        } else {
            assert!(reply.contains("OOM"), "{reply}\n{}", nodes[number].log_tail());
        }
        cluster.nodes.iter_mut().chain(&mut proxies).for_each(check_within_limit);
    }
}

#[test]
#[ignore = "long"]
fn a_small_proxy_needs_one_copy_of_a_large_message_for_a_server_and_for_the_proxy_behind_it() {
    let cluster = Cluster::start(1, PLAIN);
    let [mut small, large] = start_limited_pair(&cluster, [128, 512]);
    let mut listeners = [&cluster.nodes[0], &large].map(|node| subscriber(node, "subscribe", "quiet"));
    let mut publisher = connect(&small);
    assert_eq!(exchange(&mut publisher, &[request(FORMS[0], "unheard", 40 << 20)])[0].text(), "0");
    check(&mut publisher, "PUBLISH quiet end", &["2"]);
    assert_eq!(listeners.each_mut().map(next), ["message quiet end"; 2]);
    check_within_limit(&mut small);
}

fn check_heard_or_closed(mut listener: Connection, bytes: usize) {
    listener.set_timeout(LIMIT);
    match listener.receive() {
        Ok(push) => assert_eq!(push.items()[2].text().len(), bytes),
        Err(_) => assert!(listener.is_closed(), "{VIOLATION}an open subscriber has missed the message"),
    }
}

#[test]
#[ignore = "long"]
fn a_pipeline_on_a_channel_that_nobody_hears_closes_no_subscriber() {
    let mut cluster = start_full_cache();
    let mut proxies = start_limited_pair(&cluster, [128, 128]);
    let nodes = [&cluster.nodes[0], &proxies[0], &proxies[1]];
    let mut listeners = nodes.map(|node| subscriber(node, "subscribe", "quiet"));
    for node in &nodes[..2] {
        for (form, (count, bytes)) in FORMS.into_iter().zip([(300, 100_000), (30, 1 << 20), (200, 100_000)]) {
            let mut publisher = connect(node);
            let replies = exchange(&mut publisher, &vec![request(form, "unheard", bytes); count]);
            assert_eq!(replies.iter().map(|reply| reply.text()).collect::<Vec<_>>(), vec!["0"; count]);
            check(&mut publisher, "PUBLISH quiet end", &["3"]);
            assert_eq!(nodes.map(|node| message_gap_count(node.address())), [0; 3], "{form:?} at {}", node.port);
            assert_eq!(listeners.each_mut().map(next), ["message quiet end"; 3]);
        }
    }
    cluster.nodes.iter_mut().chain(&mut proxies).for_each(check_within_limit);
}

#[test]
#[ignore = "ci"]
fn ci_a_slow_proxy_delays_only_the_publishers_of_the_channels_that_it_hears() {
    let cluster = Cluster::start(1, PLAIN);
    let [paused, other] = start_pair(&cluster);
    let mut listener = subscriber(&paused, "subscribe", "news");
    for node in [&cluster.nodes[0], &other] {
        let mut heard = node.connect();
        let mut unheard = node.connect();
        // A node waits only for the peers that have answered its first tally.
        let is_overtaken = || {
            paused.signal("STOP");
            paused.wait_stopped();
            send(&mut heard, "PUBLISH news m");
            let mut is_waiting = !holds_within(SHORT_PAUSE, || heard.is_readable());
            for form in FORMS {
                assert_eq!(exchange(&mut unheard, &[request(form, "unheard", 1)])[0].text(), "0");
            }
            is_waiting &= !heard.is_readable();
            paused.signal("CONT");
            assert_eq!([next(&mut heard), next(&mut listener)], ["1", "message news m"]);
            is_waiting
        };
        eventually(WAIT, || format!("other publishers go ahead at port {}", node.port), is_overtaken);
    }
}
