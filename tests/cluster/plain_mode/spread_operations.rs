//! The prefixes of `--spread` are fixed at founding, and the home keys stay together while the cluster changes.

use crate::harness::flags::{PLAIN, SPREAD};
use crate::harness::launch::{check_refused, node_with_file, restart};
use crate::harness::membership::{address, group_count, operate, status};
use crate::harness::moves::place;
use crate::harness::proxies::prepare_proxy;
use crate::harness::pushes::check;
use crate::harness::queries::{say, setting, wait_for_reply, wait_ready};
use crate::harness::requests::connect;
use crate::harness::{Cluster, LIMIT, Node, WAIT, eventually, eventually_with_backoff};

/// The last key lies in the home slot, but is spread.
const FILL: &str = "MSET a 1 b 2 cache:a 3 cache:e 4 cache:{3560} 5";

#[test]
fn a_wrong_spread_is_refused_at_the_start_with_the_reason() {
    let long = "x".repeat(257);
    let many = (0..65).map(|number| format!("{number}:")).collect::<Vec<_>>().join(",");
    let mut cluster = Cluster::prepare(1, SPREAD);
    for (prefixes, expected) in [
        ("", "an empty prefix"),
        ("a,,b", "an empty prefix"),
        ("cache:*", "is a pattern"),
        (long.as_str(), "at most 256 bytes"),
        (many.as_str(), "at most 64 prefixes"),
    ] {
        cluster.nodes[0].replace_flag("--spread", prefixes);
        check_refused(&mut cluster.nodes[0], expected);
    }
    check_refused(&mut Cluster::prepare(1, &["--spread", "cache:"]).nodes[0], "give cluster-enabled no");
    check_refused(&mut prepare_proxy(&cluster, &["--spread", "cache:"]), "it takes the value from the cluster");

    let mut founders = Cluster::prepare(2, SPREAD);
    founders.nodes[1].replace_flag("--spread", "other:");
    founders.nodes.iter_mut().for_each(Node::start);
    for node in &mut founders.nodes {
        assert!(node.wait(WAIT) != Some(0) && node.log().contains("spread has prefixes"), "{}", node.log());
    }
}

#[test]
fn spread_prefixes_add_up_in_a_file_and_in_flags() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, _) = node_with_file(directory.path(), "cluster-enabled no\nspread c: a:\nspread b:\n");
    node.start();
    wait_ready(&node);
    assert_eq!(setting(&node, "spread"), "a:,b:,c:");
    node.kill();
    node.set_environment("KVORUM_SPREAD", "d:,e:");
    check_refused(&mut node, r#"spread is "d:,e:" here and "a:,b:,c:" in the cluster"#);
    node.flags.extend(["--spread", "f:", "--spread", "g:,h:"].map(str::to_owned));
    check_refused(&mut node, r#"spread is "f:,g:,h:" here"#);
}

#[test]
#[ignore = "long"]
fn a_joining_node_takes_the_spread_brings_a_group_and_outlasts_the_founder() {
    let mut cluster = Cluster::start(1, &[SPREAD, &["--replicas", "1"]].concat());
    wait_for_reply(&cluster.nodes[0], FILL, "OK");
    let founder = address(&cluster.nodes[0]);
    let join = ["--join", founder.as_str()];
    let other = cluster.add(&[PLAIN, &join, &["--spread", "other:"]].concat());
    check_refused(&mut cluster.nodes[other], r#"spread is "other:" here and "cache:" in the cluster"#);
    let in_cluster_mode = cluster.add(&[&join[..], &["--cluster-enabled", "yes"]].concat());
    check_refused(&mut cluster.nodes[in_cluster_mode], "give cluster-enabled no");

    let joiner = cluster.add(&[PLAIN, &join].concat());
    let node = &mut cluster.nodes[joiner];
    node.start();
    wait_ready(node);
    eventually(LIMIT, || node.log(), || group_count(node) == 2);
    check_keys(node);
    operate(node, &["remove-node", &founder]).unwrap();
    check_keys(node);
}

#[test]
#[ignore = "long"]
fn spread_keeps_the_home_keys_together_through_a_move_fewer_groups_and_a_restart() {
    // Many groups, so that few slots have to move. Without the home keys, the newest group would be dissolved.
    let mut cluster = Cluster::start(1, &[SPREAD, &["--groups", "16"]].concat());
    let node = &cluster.nodes[0];
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &format!("{FILL} ; SAVE ; CLUSTER KVORUM MOVE 767 16"), &["OK"; 3]);
    let mut count = 0;
    let has_moved = || {
        count += 1;
        let expected = ["OK", "QUEUED", "QUEUED", &format!("{count} {count}")];
        check(client, "MULTI ; INCR cache:{3560}n ; INCR cache:n ; EXEC", &expected);
        check(client, "MULTI ; INCR m ; INCR n ; EXEC", &expected);
        place(&cluster, 0, "a").unwrap().1 == "16"
    };
    eventually(LIMIT, || node.log(), has_moved);
    operate(node, &["set-groups", "15"]).unwrap();
    check_keys(node);

    let node = &mut cluster.nodes[0];
    node.remove_flag("--spread");
    restart(node);
    check_keys(node);
    let is_counted = || {
        let spread = &status(node)["spread"];
        [("home_group", 16), ("home_keys", 4), ("spread_keys", 5)].iter().all(|(name, count)| spread[*name] == *count)
            && ["home_bytes", "spread_bytes"].iter().all(|name| spread[*name].as_u64() > Some(0))
            && spread["prefixes"][0] == "cache:"
    };
    eventually_with_backoff(WAIT, || status(node)["spread"].to_string(), is_counted);
    node.kill();
    node.replace_flag("--cluster-enabled", "yes");
    check_refused(node, "give cluster-enabled no");
}

fn check_keys(node: &Node) {
    wait_for_reply(node, "EVAL return(redis.call('MGET','a','b')) 0", "1 2");
    wait_for_reply(node, "MGET cache:a cache:e cache:{3560}", "3 4 5");
    assert!(say(node, "RENAME a cache:a").contains("is at home"));
    assert_eq!(setting(node, "spread"), "cache:");
}
