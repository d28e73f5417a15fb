//! Data directories written by earlier releases open whole. `tests/fixtures/release-*/make.py` say what they hold.

use std::io::{BufReader, Write};
use std::net::TcpStream;

use crate::harness::builds::wait_for_latest_level;
use crate::harness::fixtures::{check_answers, check_keys, listen_at, unpack, unpack_archive};
use crate::harness::requests::read;
use crate::harness::transfer::{digests_in, digests_of, directories_of, recover};
use crate::harness::{Cluster, LONG_WAIT, Node, encode, eventually, read_reply};

/// Where the nodes of `release-0.3/following.tar.xz` look for their source.
const SOURCE_PORT: u16 = 9904;
/// The prefixes of the keys, indexes and aliases in the fixtures of releases 0.4 and later.
const PREFIXES: [&str; 4] = ["{a}before-small:", "{b}before-large:", "{c}after-small:", "{d}after-large:"];

/// Starts all nodes, and waits until their cluster has risen to the latest level.
pub fn open(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    wait_for_latest_level(cluster);
}

fn check_fixture(fixture: &str, node_count: usize, key_count_min: usize) {
    let (mut cluster, keys) = unpack(fixture, node_count);
    assert!(keys.len() >= key_count_min, "{} keys", keys.len());
    for _ in 0..2 {
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_ready();
        check_keys(&cluster, &keys);
        cluster.nodes.iter_mut().for_each(Node::kill);
    }
}

#[test]
#[ignore = "long"]
fn the_directories_of_a_cluster_of_release_0_1_open_with_every_key() {
    check_fixture("cluster.tar.xz", 3, 300);
}

#[test]
fn the_directory_of_a_single_node_of_release_0_1_opens_with_every_key() {
    check_fixture("single.tar.xz", 1, 30);
}

fn check_recorded_fixture(fixture: &str, node_count: usize, check_more: impl Fn(&Cluster)) {
    check_recorded_fixture_with(fixture, node_count, &[], check_more);
}

/// Opens a fixture twice. `check_more` runs each time, once the recorded answers have been compared.
pub fn check_recorded_fixture_with(fixture: &str, node_count: usize, flags: &[&str], check_more: impl Fn(&Cluster)) {
    let (mut cluster, listings) = unpack_archive(fixture, node_count, flags);
    // The second start replays the old entries on a node whose feature level has risen.
    for _ in 0..2 {
        open(&mut cluster);
        check_answers(&cluster, &listings["answers.resp"]);
        check_more(&cluster);
        for (node, user) in cluster.nodes.iter().flat_map(|node| [(node, "before"), (node, "after")]) {
            assert_eq!(node.ask(&["AUTH", user, &format!("{user}-password")]).text(), "OK");
        }
        cluster.nodes.iter_mut().for_each(Node::kill);
    }
}

#[test]
#[ignore = "long"]
fn the_directories_of_a_cluster_of_release_0_2_open_with_every_value_user_and_function() {
    check_recorded_fixture("release-0.2/cluster.tar.xz", 3, |_| ());
}

#[test]
#[ignore = "long"]
fn the_directory_of_a_single_node_of_release_0_2_opens_with_every_value_user_and_function() {
    check_recorded_fixture("release-0.2/single.tar.xz", 1, |_| ());
}

/// A request that was first made under release 0.3 gets its old id and adds nothing. This changes only a counter of a
/// stream whose counters are not among the recorded answers.
fn check_receipts(cluster: &Cluster) {
    let mut client = cluster.client();
    for key in ["{a}before-small:repeated", "{d}after-large:repeated"] {
        let mut ask = |words: &[&str]| read(cluster, &mut client, words).text();
        assert_eq!(ask(&["XADD", key, "IDMP", "producer", "request", "*", "n", "1"]), "7258118400000-1");
        assert_eq!(ask(&["XADD", key, "IDMPAUTO", "producer", "*", "n", "2"]), "7258118400000-2");
    }
}

#[test]
#[ignore = "long"]
fn the_directories_of_a_cluster_of_release_0_3_open_with_every_document_filter_and_receipt() {
    check_recorded_fixture("release-0.3/cluster.tar.xz", 3, check_receipts);
}

#[test]
#[ignore = "long"]
fn the_directory_of_a_single_node_of_release_0_3_opens_with_every_document_filter_and_receipt() {
    check_recorded_fixture("release-0.3/single.tar.xz", 1, check_receipts);
}

/// The rules and indexes of release 0.4 follow new writes, and what it deleted stays away. This changes no recorded
/// answer.
pub fn check_rules_and_indexes(cluster: &Cluster) {
    let mut client = cluster.client();
    for prefix in PREFIXES {
        let mut ask = |line: &str| {
            let line = line.replace('#', prefix);
            read(cluster, &mut client, &line.split(' ').collect::<Vec<_>>()).text()
        };
        ask("TS.ADD #open 100 1 ON_DUPLICATE LAST");
        assert_eq!(ask("TS.RANGE #open-sum - +"), "0 42", "{prefix}");
        ask("HSET #item:new added later");
        assert_eq!(ask("FT.SEARCH #alias @added:{later} NOCONTENT"), format!("1 {prefix}item:new"));
        ask("DEL #item:new");
        for name in ["dropped", "deleted"] {
            let reply = cluster.nodes[0].ask(&["FT.SEARCH", &format!("{prefix}{name}"), "*"]).text();
            assert!(reply.contains("Unknown index name"), "{prefix}{name}: {reply}");
        }
    }
}

#[test]
#[ignore = "long"]
fn the_directories_of_a_cluster_of_release_0_4_open_with_every_index_series_sketch_vector_and_long_string() {
    check_recorded_fixture("release-0.4/cluster.tar.xz", 3, check_rules_and_indexes);
}

#[test]
#[ignore = "ci"]
fn ci_the_directory_of_a_single_node_of_release_0_4_opens_with_every_index_series_sketch_vector_and_long_string() {
    check_recorded_fixture("release-0.4/single.tar.xz", 1, check_rules_and_indexes);
}

#[test]
#[ignore = "long"]
fn the_history_that_release_0_3_kept_brings_back_each_earlier_time() {
    let (cluster, listings) = unpack_archive("release-0.3/history.tar.xz", 1, &[]);
    assert_eq!(listings.len(), 4);
    for (name, backup) in listings {
        let time = name.strip_suffix(".rdb").unwrap();
        let (file, report) = recover(&directories_of(&cluster), &["--until", time]).unwrap();
        // The last time is after the log's last entry.
        assert_eq!(report.matches("Warning").count(), report.matches("not past --until").count(), "{report}");
        assert_eq!(digests_in(&file), digests_in(&backup), "{time}: {report}");
    }
}

#[test]
#[ignore = "long"]
fn a_cluster_that_followed_a_redis_under_release_0_3_resumes_where_it_was() {
    let flags = ["--cluster-enabled", "no"];
    let (mut cluster, listings) = unpack_archive("release-0.3/following.tar.xz", 3, &flags);
    let source = listen_at(SOURCE_PORT);
    source.set_nonblocking(true).unwrap();
    open(&mut cluster);
    check_answers(&cluster, &listings["answers.resp"]);
    assert!(cluster.nodes[0].ask(&["SET", "key", "value"]).text().starts_with("READONLY"));

    // The source continues in database 2 without another SELECT.
    let mut client = cluster.client();
    read(&cluster, &mut client, &["SELECT", "2"]);
    let has_resumed = || {
        // The node asks for INFO on a second connection, while its link waits.
        while let Ok((link, _)) = source.accept() {
            let psync = listings["psync.txt"].clone();
            std::thread::spawn(move || resume(link, &psync));
        }
        read(&cluster, &mut client, &["GET", "counter"]).text() == "2"
    };
    eventually(LONG_WAIT, || cluster.nodes.iter().map(Node::log).collect(), has_resumed);
}

/// Answers a replica's handshake, sends one write, and reads until the replica closes the connection.
fn resume(mut link: TcpStream, psync: &[u8]) -> std::io::Result<u64> {
    link.set_nonblocking(false)?;
    link.set_read_timeout(Some(LONG_WAIT))?;
    let mut reader = BufReader::new(link.try_clone()?);
    let mut requests = Vec::new();
    loop {
        let request = read_reply(&mut reader)?.text();
        if request.starts_with("PSYNC") {
            assert_eq!(request.as_bytes(), psync);
            assert!(requests.contains(&"AUTH default source-password".to_owned()), "{requests:?}");
            link.write_all(&[&b"+CONTINUE\r\n"[..], &encode(&["INCR", "counter"])].concat())?;
            return std::io::copy(&mut reader, &mut std::io::sink());
        }
        requests.push(request);
        link.write_all(b"+OK\r\n")?;
    }
}

#[test]
#[ignore = "long"]
fn a_backup_from_the_directories_of_each_release_has_what_their_nodes_serve() {
    for release in ["0.1", "0.2", "0.3", "0.4"] {
        for (fixture, node_count) in [("single", 1), ("cluster", 3)] {
            check_backup(&format!("release-{release}/{fixture}.tar.xz"), node_count, &[]);
        }
    }
}

pub fn check_backup(fixture: &str, node_count: usize, flags: &[&str]) {
    let (mut cluster, _) = unpack_archive(fixture, node_count, flags);
    let (file, report) = recover(&directories_of(&cluster), &[]).expect("the backup is made");
    assert!(!report.contains("Warning"), "{report}");
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    assert_eq!(digests_in(&file), digests_of(&cluster), "{fixture}");
}
