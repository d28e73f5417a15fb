//! The writes that release 0.7 refuses or applies differently, during an upgrade from that release.

use crate::harness::builds::{Build, start_as, start_cluster, wait_for_latest_level};
use crate::harness::requests::read;
use crate::harness::{Cluster, Node, Reply};

/// In these requests `@` stands for a hash tag.
const SETUP: &[&str] =
    &["SET @text old", "HSET @hash a 1 b 2 c 3 d 4 NX 5", "HEXPIREAT @hash 4000000000 FIELDS 2 d NX"];
const NEW_WRITES: &[&str] = &[
    "SET @text new IFEQ old XX",
    "SET @absent new IFNE old NX",
    "HEXPIREAT @hash 4100000000 FIELDS 1 a NX",
    "HPEXPIREAT @hash 4200000000000 LT LT FIELDS 1 b",
    "HEXPIRE @hash 0 FIELDS 1 c NX",
    "HPEXPIRE @hash 0 XX FIELDS 1 d XX",
];
const READS: [&str; 2] = ["MGET @text @absent", "HEXPIRETIME @hash FIELDS 5 a b c d NX"];

fn call(cluster: &Cluster, tag: &str, line: &str) -> Reply {
    cluster.client().call(&line.replace('@', tag).split(' ').collect::<Vec<_>>()).expect("answers")
}

fn run_all(cluster: &Cluster, tag: &str, lines: &[&str]) {
    for line in lines {
        let reply = call(cluster, tag, line);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
}

fn contents(cluster: &Cluster, tag: &str) -> [String; 2] {
    READS
        .map(|line| read(cluster, &mut cluster.client(), &line.replace('@', tag).split(' ').collect::<Vec<_>>()).text())
}

#[test]
#[ignore = "long"]
fn new_orders_of_options_are_refused_beside_release_0_7_and_its_log_replays_as_it_ran() {
    let unchanged = ["old (nil)", "-1 -1 -1 4000000000 4000000000"];
    let mut cluster = start_cluster(&[Build::Current, Build::Release07]);
    // Each release leads one of the tags.
    let tags = [0, 1].map(|node| {
        let mut tags = (0..).map(|number| format!("{{{number}}}"));
        tags.find(|tag| cluster.nodes[node].ask(&["GET", tag]) == Reply::Null).unwrap()
    });
    for tag in &tags {
        run_all(&cluster, tag, SETUP);
        for write in NEW_WRITES {
            for line in [write.to_string(), format!("EVAL return(redis.pcall(unpack(ARGV))) 1 @ {write}")] {
                let Reply::Error(error) = call(&cluster, tag, &line) else { panic!("{line} was accepted") };
                assert!(*tag == tags[1] || error.contains("needs feature level 8"), "{line}: {error}");
            }
        }
        assert_eq!(contents(&cluster, tag), unchanged);
    }

    // The second start replays the entries of level 7 in a cluster that is at level 8.
    for _ in 0..2 {
        cluster.nodes.iter_mut().for_each(Node::kill);
        cluster.nodes.iter_mut().for_each(|node| start_as(node, Build::Current));
        cluster.wait_ready();
        wait_for_latest_level(&cluster);
        assert_eq!(tags.each_ref().map(|tag| contents(&cluster, tag)), [unchanged; 2]);
    }
    run_all(&cluster, &tags[0], NEW_WRITES);
    assert_eq!(contents(&cluster, &tags[0]), ["new new", "4100000000 4200000000 -2 -2 4000000000"]);
}

#[test]
#[ignore = "long"]
fn entries_read_is_bounded_only_in_the_entries_of_level_8() {
    let writes = [
        "XADD @ 1 f v",
        "XGROUP CREATE @ a 0 ENTRIESREAD 9",
        "XGROUP CREATE @ b 0",
        "XGROUP SETID @ b 0 ENTRIESREAD 9",
    ];
    let mut cluster = start_cluster(&[Build::Current, Build::Release07]);
    run_all(&cluster, "old", &writes);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(|node| start_as(node, Build::Current));
    cluster.wait_ready();
    wait_for_latest_level(&cluster);
    run_all(&cluster, "new", &writes);
    for (key, expected) in [("old", "entries-read 9"), ("new", "entries-read 1")] {
        let groups = read(&cluster, &mut cluster.client(), &["XINFO", "GROUPS", key]).text();
        assert_eq!(groups.matches(expected).count(), 2, "{key}: {groups}");
    }
}
