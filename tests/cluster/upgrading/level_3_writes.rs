//! The writes and options of the core types that release 0.2 lacks, during an upgrade from that release.

use crate::harness::builds::{Build, start_as, start_cluster, wait_for_latest_level};
use crate::harness::requests::read;
use crate::harness::{Cluster, Reply};

/// In these requests `@` stands for a hash tag.
const SETUP: &[&str] = &[
    "SET @text a",
    "GEOADD @places 1 1 a",
    "XGROUP CREATE @stream g 0 MKSTREAM",
    "XADD @stream 1 f v",
    "XADD @stream 2 f v",
    "XADD @stream 3 f v",
    "XCLAIM @stream g c 0 1 2 FORCE RETRYCOUNT 9223372036854775807",
    "XCLAIM @stream g c 0 1",
];
const NEW_WRITES: &[&str] = &[
    "SET @text b IFNE x",
    "SET @text b IFDEQ 0000000000000000",
    "SET @text b IFDNE 0000000000000000",
    "BITOP DIFF @new @text @text",
    "BITOP DIFF1 @new @text @text",
    "BITOP ANDOR @new @text @text",
    "BITOP ONE @new @text",
    "DELEX @text",
    "INCREX @counter",
    "HSETEX @hash NX FIELDS 1 f v",
    "HSETEX @hash XX FIELDS 1 f v",
    "ZUNIONSTORE @new 1 @places AGGREGATE COUNT",
    "ZINTERSTORE @new 1 @places AGGREGATE COUNT AGGREGATE SUM",
    "GEOSEARCHSTORE @new @places BYPOLYGON 3 0 0 5 0 0 5",
    "XCFGSET @stream IDMP-MAXSIZE 5",
    "XIDMPRECORD @stream p r 1",
    "XNACK @stream g FAIL IDS 1 1",
    "XREADGROUP GROUP g d CLAIM 0 STREAMS @stream >",
    "XREADGROUP GROUP g d BLOCK 1 CLAIM 0 STREAMS @stream >",
    "XACKDEL @stream g IDS 1 1",
    "XDELEX @stream IDS 1 2",
    "XADD @stream IDMP p r * f v",
    "XADD @stream IDMPAUTO p * f v",
    "XADD @stream KEEPREF * f v",
    "XTRIM @stream MAXLEN 0 ACKED",
    "XTRIM @stream MAXLEN 0 DELREF",
];
const READS: [&str; 4] =
    ["GET @text", "EXISTS @new @counter @hash", "XINFO STREAM @stream FULL", "XINFO STREAM @restored FULL"];

fn call(cluster: &Cluster, tag: &str, line: &str) -> Reply {
    cluster.client().call(&line.replace('@', tag).split(' ').collect::<Vec<_>>()).expect("answers")
}

fn run_all(cluster: &Cluster, tag: &str, lines: &[&str]) {
    for line in lines {
        let reply = call(cluster, tag, line);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
}

fn contents(cluster: &Cluster, tag: &str) -> [String; 4] {
    READS
        .map(|line| read(cluster, &mut cluster.client(), &line.replace('@', tag).split(' ').collect::<Vec<_>>()).text())
}

/// The DUMP of a stream with a released entry and a producer.
fn payload_of_level_3() -> Vec<u8> {
    let cluster = Cluster::start(1, &[]);
    run_all(&cluster, "", &[SETUP, &["XNACK stream g FAIL IDS 1 2", "XADD stream IDMP p r * f v"]].concat());
    let Reply::Bulk(payload) = call(&cluster, "", "DUMP stream") else { panic!("no payload") };
    payload
}

#[test]
#[ignore = "long"]
fn new_writes_are_refused_beside_release_0_2_and_its_log_replays_as_it_ran() {
    let (payload, mut cluster) = (payload_of_level_3(), start_cluster(&[Build::Current, Build::Release02]));
    // Each release leads one of the tags.
    let tags = [0, 1].map(|node| {
        (0..)
            .map(|number| format!("{{{number}}}"))
            .find(|tag| cluster.nodes[node].ask(&["GET", tag]) == Reply::Null)
            .unwrap()
    });
    let restore = |cluster: &Cluster, tag: &str| {
        let reply =
            cluster.client().call(&[b"RESTORE", format!("{tag}restored").as_bytes(), b"0", &payload, b"REPLACE"]);
        assert_eq!(reply.unwrap().text(), "OK");
    };
    let before = tags.each_ref().map(|tag| {
        run_all(&cluster, tag, SETUP);
        restore(&cluster, tag);
        let before = contents(&cluster, tag);
        assert!(before[2].contains("-9223372036854775808"), "a count of deliveries wraps: {before:?}");
        assert!(!before[3].contains("nacked-count") && !before[3].contains("idmp"), "{before:?}");
        for write in NEW_WRITES {
            for line in [write.to_string(), format!("EVAL return(redis.pcall(unpack(ARGV))) 1 @ {write}")] {
                let Reply::Error(error) = call(&cluster, tag, &line) else { panic!("{line} was accepted") };
                assert!(*tag == tags[1] || error.contains("needs feature level 3"), "{line}: {error}");
            }
        }
        assert_eq!(contents(&cluster, tag), before);
        before
    });

    // The second start replays the entries of level 2 in a cluster that is at level 3.
    for _ in 0..2 {
        cluster.nodes.iter_mut().for_each(|node| node.kill());
        cluster.nodes.iter_mut().for_each(|node| start_as(node, Build::Current));
        cluster.wait_ready();
        wait_for_latest_level(&cluster);
        assert_eq!(tags.each_ref().map(|tag| contents(&cluster, tag)), before);
    }
    run_all(&cluster, &tags[0], NEW_WRITES);
    restore(&cluster, &tags[0]);
    let [.., restored] = contents(&cluster, &tags[0]);
    assert!(restored.contains("nacked-count 1") && restored.contains("iids-added 1"), "{restored}");
}
