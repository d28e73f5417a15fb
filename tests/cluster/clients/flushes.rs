//! FLUSHALL and FLUSHDB in cluster mode. `tests/clients/new_master.py` has a real client.

use crate::harness::membership::take_leadership;
use crate::harness::pushes::{self, EVERYTHING, tracker};
use crate::harness::queries::{self, wait_ready};
use crate::harness::requests::{check, connect, read, say};
use crate::harness::{Cluster, LIMIT, Node, eventually};

const KEY_COUNT: usize = 30;

fn fill(cluster: &Cluster) {
    let client = &mut cluster.client();
    for number in 0..KEY_COUNT {
        assert_eq!(read(cluster, client, &["SET", &format!("key{number}"), "v"]).text(), "OK");
    }
}

fn count_keys(cluster: &Cluster) -> usize {
    let client = &mut cluster.client();
    (0..KEY_COUNT).filter(|number| read(cluster, client, &["EXISTS", &format!("key{number}")]).text() == "1").count()
}

fn three_masters() -> Cluster {
    let cluster = Cluster::start(3, &[]);
    wait_until_all_lead(&cluster);
    cluster
}

fn wait_until_all_lead(cluster: &Cluster) {
    cluster.nodes.iter().for_each(wait_ready);
    let has_all = |node: &Node| cluster.nodes.iter().all(|master| is_in_map_of(node, master));
    eventually(LIMIT, || "every map has all nodes".to_owned(), || cluster.nodes.iter().all(has_all));
}

fn is_in_map_of(node: &Node, master: &Node) -> bool {
    queries::say(node, "CLUSTER SLOTS").split(' ').any(|word| word == master.port.to_string())
}

#[test]
#[ignore = "long"]
fn a_flush_at_one_master_empties_all_groups_also_on_a_connection_that_is_older_than_another_master() {
    let mut cluster = three_masters();
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    eventually(LIMIT, || "the map lacks the node".to_owned(), || !is_in_map_of(&cluster.nodes[0], &cluster.nodes[2]));
    let old = ["FLUSHALL", "FLUSHDB ASYNC"].map(|flush| {
        let mut connection = connect(&cluster.nodes[0]);
        check(&mut connection, &[("PING", "PONG")]);
        (flush, connection)
    });

    cluster.nodes[2].start();
    wait_until_all_lead(&cluster);
    for (flush, mut connection) in old {
        fill(&cluster);
        check(&mut connection, &[("SELECT 1 ; FLUSHDB ; SELECT 0", "OK ; OK ; OK")]);
        assert_eq!(count_keys(&cluster), KEY_COUNT);
        check(&mut connection, &[(flush, "OK")]);
        assert_eq!(count_keys(&cluster), 0, "{flush}");
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_leads_nothing_refuses_a_flush() {
    let cluster = Cluster::start(3, &["--groups", "1"]);
    take_leadership(&cluster.nodes[0]);
    fill(&cluster);
    let client = &mut connect(&cluster.nodes[1]);
    check(client, &[("FLUSHALL", "READONLY "), ("FLUSHDB", "READONLY "), ("FLUSHALL NOW", "ERR syntax error")]);
    assert_eq!(count_keys(&cluster), KEY_COUNT);
}

#[test]
#[ignore = "long"]
fn a_flush_invalidates_the_caches_at_all_masters_and_leaves_wait_its_full_count() {
    let cluster = three_masters();
    fill(&cluster);
    let leader = cluster.leader_of("key0");
    let other = (leader + 1) % 3;
    let key = (0..KEY_COUNT).map(|number| format!("key{number}")).find(|key| cluster.leader_of(key) == other).unwrap();
    let mut own = tracker(&cluster.nodes[leader], "");
    let mut distant = tracker(&cluster.nodes[other], "");
    pushes::check(&mut own, "GET key0", &["v"]);
    pushes::check(&mut distant, &format!("GET {key}"), &["v"]);
    // Each group's part of the flush may bring an invalidation, and the first comes before the reply.
    pushes::check(&mut own, "FLUSHALL", &[EVERYTHING]);
    assert_eq!(std::iter::repeat_with(|| pushes::next(&mut own)).find(|next| next != EVERYTHING).unwrap(), "OK");
    assert_eq!(pushes::next(&mut distant), EVERYTHING);

    let writer = &mut connect(&cluster.nodes[leader]);
    assert_eq!(say(writer, "FLUSHALL ; WAIT 2 0 ; SET key0 v ; WAIT 2 0"), "OK ; 2 ; OK ; 2");
}

#[test]
#[ignore = "long"]
fn wait_behind_a_flush_counts_the_replicas_of_the_groups_that_other_nodes_lead() {
    let mut cluster = Cluster::start(4, &["--groups", "4"]);
    wait_until_all_lead(&cluster);
    // One group has no replica on this node, so its leader alone would count two followers.
    cluster.nodes[3].kill();
    fill(&cluster);
    for node in &cluster.nodes[..3] {
        assert_eq!(say(&mut connect(node), "FLUSHALL ; WAIT 2 300"), "OK ; 1");
    }
}
