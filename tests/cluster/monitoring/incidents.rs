//! The reports behind the status page are true after an incident, and during a long change.

use serde_json::Value;

use crate::harness::flags::PLAIN;
use crate::harness::http_client::get;
use crate::harness::launch::restart;
use crate::harness::proxies::{start_pair, start_proxy};
use crate::harness::queries::{wait_for_page, wait_ready};
use crate::harness::requests::{connect, say};
use crate::harness::{Cluster, LONG_WAIT, Node, WAIT, eventually, eventually_with_backoff};

fn report(node: &Node, name: &str) -> Value {
    get(node, &format!("/api/v1/{name}")).json()
}

fn samples(node: &Node) -> Vec<Value> {
    report(node, "traffic")["samples"].as_array().unwrap().clone()
}

#[test]
fn the_past_is_marked_as_incomplete_once_a_node_has_taken_its_share_with_it() {
    let mut cluster = Cluster::start(3, &[]);
    let is_complete = |sample: &Value| sample["is_complete"] == true;
    eventually(WAIT, String::new, || samples(&cluster.nodes[0]).iter().any(is_complete));
    cluster.nodes[2].kill();
    eventually(WAIT, String::new, || !samples(&cluster.nodes[0]).iter().any(is_complete));
    let past_count = samples(&cluster.nodes[0]).len();
    cluster.nodes[2].start();
    eventually(WAIT, String::new, || samples(&cluster.nodes[0]).iter().any(is_complete));
    assert!(!samples(&cluster.nodes[0])[..past_count].iter().any(is_complete));
}

#[test]
fn a_proxy_that_dies_leaves_an_event_and_one_that_stops_does_not() {
    let cluster = Cluster::start(1, PLAIN);
    let [mut stopping, mut dying] = start_pair(&cluster);
    stopping.stop();
    dying.kill();
    let node = &cluster.nodes[0];
    wait_for_page(node, "/api/v1/events", &format!("the proxy {} is gone", dying.address()));
    assert!(!report(node, "events").to_string().contains(&stopping.address().to_string()));
    assert_eq!(samples(node)[0]["is_complete"], false);
}

#[test]
fn an_outage_leaves_an_event_and_a_rolling_restart_does_not() {
    let mut cluster = Cluster::start(3, &[]);
    for node in &mut cluster.nodes {
        restart(node);
        wait_ready(node);
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    let killed_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    wait_for_page(&cluster.nodes[0], "/api/v1/events", "OUTAGE");
    let events = report(&cluster.nodes[0], "events");
    let outages = events["events"].as_array().unwrap().iter().filter(|event| event.to_string().contains("OUTAGE"));
    assert_eq!(Vec::from_iter(outages.map(|event| event["time_ms"].as_u64() >= Some(killed_ms))), [true], "{events}");
}

#[test]
#[ignore = "long"]
fn between_two_batches_the_slots_of_the_whole_change_remain() {
    let cluster = Cluster::start(3, &[PLAIN, &["--groups", "1"]].concat());
    let node = &cluster.nodes[0];
    let client = &mut connect(node);
    for first in (0..5000).step_by(500) {
        say(client, &Vec::from_iter((first..first + 500).map(|number| format!("SET k{number} v"))).join(" ; "));
    }
    assert_eq!(say(client, "CLUSTER KVORUM SET-GROUPS 3"), "OK");
    // Each report simulates the rest of the change, so frequent ones would slow a debug build down.
    eventually_with_backoff(
        LONG_WAIT,
        || report(node, "cluster").to_string(),
        || {
            let events = report(node, "events").to_string();
            let status = report(node, "cluster");
            let left = status["groups"][1]["slot_count"].as_u64().unwrap();
            if (600..1024).contains(&left) {
                assert!(status["slots_to_come"].as_u64() > Some(100), "{status}");
                assert!(!events.contains("no more are on the way"), "{events}");
            }
            // Several batches have ended.
            left < 950
        },
    );
}

#[test]
fn a_proxy_reports_the_documents_of_the_cluster_once() {
    let cluster = Cluster::start(3, PLAIN);
    let proxy = start_proxy(&cluster, &[]);
    let replies = say(&mut connect(&proxy), "FT.CREATE names SCHEMA name TEXT ; HSET a name x ; HSET b name y");
    assert_eq!(replies, "OK ; 1 ; 1");
    let search = || report(&proxy, "cluster")["cluster_search"].clone();
    eventually(WAIT, || search().to_string(), || search()["documents"] == 2);
}
