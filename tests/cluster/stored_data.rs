//! Data directories written by earlier releases open whole. `tests/fixtures/release-*/make.py` say what they hold.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use super::harness::{Cluster, ClusterClient, Node, Reply, encode, eventually, read_reply};
use crate::transfer::tools::{STEADY, digests_in, digests_of, directories_of, recover};

const LIMIT: Duration = Duration::from_secs(60);
const TAR_BLOCK_BYTES: usize = 512;
/// Where the nodes of `release-0.3/following.tar.xz` look for their source.
const SOURCE_ADDRESS: &str = "127.0.0.1:9904";

/// The files of a fixture that lie outside its data directories, by name.
type Listings = BTreeMap<String, Vec<u8>>;

/// A key as release 0.1 answered for it.
pub struct StoredKey {
    key: Vec<u8>,
    value: Vec<u8>,
    /// The reply to PEXPIRETIME.
    expire_at_ms: i64,
}

/// The nodes and the keys of a fixture of release 0.1.
pub fn unpack(fixture: &str, node_count: usize) -> (Cluster, Vec<StoredKey>) {
    let (cluster, listings) = unpack_archive(&format!("release-0.1/{fixture}"), node_count, &[]);
    let listing = listings.into_values().next().expect("a list of keys");
    (cluster, str::from_utf8(&listing).expect("text").lines().map(parse_key).collect())
}

/// Nodes on copies of the directories in a fixture, at new ports and not started, and the files that list their data.
fn unpack_archive(fixture: &str, node_count: usize, flags: &[&str]) -> (Cluster, Listings) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(fixture);
    let mut archive = Vec::new();
    lzma_rs::xz_decompress(&mut &fs::read(path).expect("the fixture is there")[..], &mut archive)
        .expect("the fixture is an xz file");
    let cluster = Cluster::prepare(node_count, flags);
    let mut listings = Listings::new();
    for (name, content) in tar_files(&archive) {
        match name.strip_prefix("node-").and_then(|rest| rest.split_once('/')) {
            Some((number, inner)) => {
                let path = cluster.nodes[number.parse::<usize>().expect("a node number")].directory.join(inner);
                fs::create_dir_all(path.parent().expect("a parent")).expect("creates");
                fs::write(path, content).expect("writes");
            }
            None => drop(listings.insert(name.to_owned(), content.to_vec())),
        }
    }
    (cluster, listings)
}

/// The names and contents in a ustar archive that holds only regular files.
fn tar_files(mut archive: &[u8]) -> Vec<(&str, &[u8])> {
    let mut files = Vec::new();
    while archive[0] != 0 {
        let (header, rest) = archive.split_at(TAR_BLOCK_BYTES);
        let field =
            |start: usize, end: usize| str::from_utf8(&header[start..end]).expect("text").trim_end_matches('\0');
        let size = usize::from_str_radix(field(124, 136), 8).expect("an octal size");
        files.push((field(0, 100), &rest[..size]));
        archive = &rest[size.next_multiple_of(TAR_BLOCK_BYTES)..];
    }
    files
}

fn parse_key(line: &str) -> StoredKey {
    let [key, value, expire_at_ms] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("not a key: {line}") };
    let bytes = |hex: &str| {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
    };
    StoredKey { key: bytes(key), value: bytes(value), expire_at_ms: expire_at_ms.parse().expect("a number") }
}

/// Every key has its value and its expiry, and the cluster has no other key.
pub fn check_keys(cluster: &Cluster, keys: &[StoredKey]) {
    let mut client = cluster.client();
    for StoredKey { key, value, expire_at_ms } in keys {
        let mut answer = |command: &[u8]| read(cluster, &mut client, &[command, key]);
        assert!(answer(b"GET") == Reply::Bulk(value.clone()), "the value of {}", key.escape_ascii());
        assert_eq!(answer(b"PEXPIRETIME"), Reply::Integer(*expire_at_ms), "{}", key.escape_ascii());
    }
    check_key_count(cluster, keys.len());
}

/// Asks until there is no error. A read fails while a leader is elected or a peer's new address is not registered yet.
pub fn read(cluster: &Cluster, client: &mut ClusterClient, words: &[impl AsRef<[u8]>]) -> Reply {
    let mut reply = None;
    let shown: Vec<_> = words.iter().take(3).map(|word| String::from_utf8_lossy(word.as_ref())).collect();
    let what = || format!("{shown:?} is answered\n{}", cluster.nodes[0].log());
    eventually(LIMIT, what, || {
        reply = client.call(words).ok().filter(|reply| !matches!(reply, Reply::Error(_)));
        reply.is_some()
    });
    reply.expect("it was read")
}

fn check_key_count(cluster: &Cluster, count: usize) {
    // A plain node counts all keys. Others count the groups that they lead, so the sum can be off while a leader moves.
    let counting = if cluster.nodes[0].is_plain() { &cluster.nodes[..1] } else { &cluster.nodes };
    let sizes = || counting.iter().map(|node| node.ask(&["DBSIZE"]).text().parse::<usize>().ok());
    let what = || format!("the nodes hold {count} keys, not {:?}", sizes().collect::<Vec<_>>());
    eventually(LIMIT, what, || sizes().sum::<Option<usize>>() == Some(count));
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
fn the_directories_of_a_cluster_of_release_0_1_open_with_every_key() {
    check_fixture("cluster.tar.xz", 3, 300);
}

#[test]
fn the_directory_of_a_single_node_of_release_0_1_opens_with_every_key() {
    check_fixture("single.tar.xz", 1, 30);
}

/// Every recorded request gets the reply that the old release gave, with the elements in the same order.
fn check_answers(cluster: &Cluster, mut answers: &[u8]) {
    let (mut client, mut key_count) = (cluster.client(), 0);
    while !answers.is_empty() {
        let [request, expected] = [(); 2].map(|()| read_reply(&mut answers).expect("RESP"));
        let words: Vec<_> = request.items().iter().map(Reply::text).collect();
        let found = read(cluster, &mut client, &words);
        assert!(
            found == expected,
            "{:.80}\nnow: {:.900}\nthen: {:.900}",
            request.text(),
            found.text(),
            expected.text()
        );
        // Database 0 comes last.
        key_count = if words[0] == "SELECT" { 0 } else { key_count + usize::from(words[0] == "PEXPIRETIME") };
    }
    assert!(key_count > 30, "{key_count} keys");
    check_key_count(cluster, key_count);
}

/// Opens a fixture twice. `check_more` runs each time, once the recorded answers have been compared.
fn check_recorded_fixture(fixture: &str, node_count: usize, check_more: impl Fn(&Cluster)) {
    let (mut cluster, listings) = unpack_archive(fixture, node_count, &[]);
    // The second start replays the old entries on a node whose feature level has risen.
    for _ in 0..2 {
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_ready();
        super::upgrades::wait_for_latest_level(&cluster);
        check_answers(&cluster, &listings["answers.resp"]);
        check_more(&cluster);
        for (node, user) in cluster.nodes.iter().flat_map(|node| [(node, "before"), (node, "after")]) {
            assert_eq!(node.ask(&["AUTH", user, &format!("{user}-password")]).text(), "OK");
        }
        cluster.nodes.iter_mut().for_each(Node::kill);
    }
}

#[test]
fn the_directories_of_a_cluster_of_release_0_2_open_with_every_value_user_and_function() {
    check_recorded_fixture("release-0.2/cluster.tar.xz", 3, |_| ());
}

#[test]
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
fn the_directories_of_a_cluster_of_release_0_3_open_with_every_document_filter_and_receipt() {
    check_recorded_fixture("release-0.3/cluster.tar.xz", 3, check_receipts);
}

#[test]
fn the_directory_of_a_single_node_of_release_0_3_opens_with_every_document_filter_and_receipt() {
    check_recorded_fixture("release-0.3/single.tar.xz", 1, check_receipts);
}

#[test]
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
fn a_cluster_that_followed_a_redis_under_release_0_3_resumes_where_it_was() {
    let flags = [STEADY, &["--cluster-enabled", "no"]].concat();
    let (mut cluster, listings) = unpack_archive("release-0.3/following.tar.xz", 3, &flags);
    let mut source = None;
    let is_bound = || {
        source = TcpListener::bind(SOURCE_ADDRESS).ok();
        source.is_some()
    };
    eventually(LIMIT, || format!("{SOURCE_ADDRESS} is free"), is_bound);
    let source = source.unwrap();
    source.set_nonblocking(true).unwrap();
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    super::upgrades::wait_for_latest_level(&cluster);
    check_answers(&cluster, &listings["answers.resp"]);
    assert!(cluster.nodes[0].ask(&["SET", "key", "value"]).text().starts_with("READONLY"));

    // The source continues in database 2 without another SELECT.
    let (mut client, mut links) = (cluster.client(), Vec::new());
    read(&cluster, &mut client, &["SELECT", "2"]);
    let has_resumed = || {
        links.extend(source.accept().ok().and_then(|(link, _)| resume(link, &listings["psync.txt"]).ok()));
        read(&cluster, &mut client, &["GET", "counter"]).text() == "2"
    };
    eventually(LIMIT, || cluster.nodes.iter().map(Node::log).collect(), has_resumed);
}

/// Answers a replica's handshake, and sends one write. Fails if the replica has given up this connection meanwhile.
fn resume(mut link: TcpStream, psync: &[u8]) -> std::io::Result<TcpStream> {
    link.set_nonblocking(false)?;
    link.set_read_timeout(Some(LIMIT))?;
    let (mut reader, mut requests) = (BufReader::new(link.try_clone()?), Vec::new());
    loop {
        let request = read_reply(&mut reader)?.text();
        if request.starts_with("PSYNC") {
            assert_eq!(request.as_bytes(), psync);
            assert!(requests.contains(&"AUTH default source-password".to_owned()), "{requests:?}");
            link.write_all(&[&b"+CONTINUE\r\n"[..], &encode(&["INCR", "counter"])].concat())?;
            return Ok(link);
        }
        requests.push(request);
        link.write_all(b"+OK\r\n")?;
    }
}

#[test]
fn a_backup_from_the_directories_of_each_release_has_what_their_nodes_serve() {
    for release in ["0.1", "0.2", "0.3"] {
        for (fixture, node_count) in [("single", 1), ("cluster", 3)] {
            let (mut cluster, _) = unpack_archive(&format!("release-{release}/{fixture}.tar.xz"), node_count, &[]);
            let (file, report) = recover(&directories_of(&cluster), &[]).unwrap();
            assert!(!report.contains("Warning"), "{report}");
            cluster.nodes.iter_mut().for_each(Node::start);
            cluster.wait_ready();
            assert_eq!(digests_in(&file), digests_of(&cluster), "{release} {fixture}");
        }
    }
}
