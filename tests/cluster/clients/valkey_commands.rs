//! Valkey's commands about a cluster and its clients, on several nodes. `differential/server.rs` compares one node.

use std::collections::BTreeSet;

use crate::harness::{Cluster, LIMIT, Node, Reply, eventually};

fn ask(node: &Node, line: &str) -> Reply {
    node.ask(&line.split(' ').collect::<Vec<_>>())
}

/// Scans to the end. Each step goes to the next of the first two nodes, after `disturb` has run.
fn scan(cluster: &mut Cluster, options: &str, disturb: impl Fn(&mut Cluster, usize)) -> BTreeSet<String> {
    let mut cursor = "0".to_owned();
    let mut keys = BTreeSet::new();
    for step in 0.. {
        disturb(cluster, step);
        let mut reply = Reply::Null;
        eventually(
            LIMIT,
            || format!("step {step} is answered"),
            || {
                reply = ask(&cluster.nodes[step % 2], &format!("CLUSTERSCAN {cursor} {options}"));
                !reply.text().starts_with("CLUSTERDOWN")
            },
        );
        reply.items()[1].items().iter().for_each(|key| assert!(keys.insert(key.text()), "{key:?} came twice"));
        cursor = reply.items()[0].text();
        if cursor == "0" {
            break;
        }
    }
    keys
}

#[test]
#[ignore = "long"]
fn clusterscan_and_slot_stats_cover_every_key_of_the_cluster_once() {
    let mut cluster = Cluster::start(3, &[]);
    let tagged: BTreeSet<_> = (0..30).map(|number| format!("{{b}}{number}")).collect();
    // The key slots of the last two are on either side of 3300, which is the tag's.
    let all: BTreeSet<_> = (0..60)
        .map(|number| format!("k{number}"))
        .chain(tagged.clone())
        .chain(["n25838", "n28039"].map(String::from))
        .collect();
    let mut client = cluster.client();
    all.iter().for_each(|key| assert_eq!(client.call(&["SET", key, "v"]).unwrap().text(), "OK"));

    let totals = || {
        let replies: Vec<_> =
            cluster.nodes.iter().map(|node| ask(node, "CLUSTER SLOT-STATS SLOTSRANGE 0 16383")).collect();
        let counts = replies
            .iter()
            .flat_map(Reply::items)
            .map(|slot| slot.items()[1].items()[1].text().parse::<usize>().unwrap());
        (counts.clone().count(), counts.sum::<usize>())
    };
    eventually(LIMIT, || format!("{:?}", totals()), || totals() == (16384, all.len()));

    assert_eq!(scan(&mut cluster, "SLOT 3300 COUNT 7", |_, _| ()), tagged);
    assert_eq!(scan(&mut cluster, "MATCH {b}* TYPE string", |_, _| ()), tagged);
    assert_eq!(scan(&mut cluster, "TYPE list COUNT 999", |_, _| ()), BTreeSet::new());
    assert_eq!(ask(&cluster.nodes[0], "CLUSTERSCAN 9 SLOT 5").text(), "ERR Cursor slot mismatch with SLOT argument");
    let fail_over = |cluster: &mut Cluster, step| {
        if step == 2 {
            cluster.nodes[2].kill();
        }
    };
    assert_eq!(scan(&mut cluster, "COUNT 9", fail_over), all);
}

#[test]
#[ignore = "ci"]
fn ci_in_plain_mode_client_filters_and_script_show_reach_the_other_nodes() {
    let cluster = Cluster::start(2, &["--cluster-enabled", "no"]);
    let [victim, mut spared] = ["victim", "spared"].map(|name| {
        let mut connection = cluster.nodes[1].connect();
        connection.call(&["CLIENT", "SETNAME", name]).unwrap();
        connection.call(&["CLIENT", "CAPA", "redirect"]).unwrap();
        connection
    });
    let say = |line: &str| ask(&cluster.nodes[0], line).text();
    eventually(LIMIT, || say("CLIENT LIST"), || say("CLIENT LIST CAPA r IDLE 1").lines().count() == 2);
    assert_eq!(say("CLIENT KILL CAPA r NOT-NAME spared"), "1");
    eventually(LIMIT, || say("CLIENT LIST"), || victim.is_closed());
    let source = "return redis.sha1hex(ARGV[1])";
    let sha = spared.call(&["EVAL", source, "0", source]).unwrap().text();
    assert_eq!(say(&format!("SCRIPT SHOW {sha}")), source);
    assert!(say("CLUSTERSCAN 0").contains("cluster support disabled"));
}
