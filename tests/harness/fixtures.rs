//! Unpacks and reads the data directories of earlier releases. `tests/fixtures/release-*/make.py` say what they hold.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

use super::ports::LOOPBACK;
use super::requests::read;
use super::{Cluster, LIMIT, LONG_WAIT, Reply, eventually, read_reply};

const TAR_BLOCK_BYTES: usize = 512;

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
pub fn unpack_archive(fixture: &str, node_count: usize, flags: &[&str]) -> (Cluster, Listings) {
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

/// Like [`unpack_archive`], for a fixture in which each directory is a cluster of one node.
pub fn unpack_clusters<const COUNT: usize>(fixture: &str, flags: &[&str]) -> ([Cluster; COUNT], Listings) {
    let (mut unpacked, listings) = unpack_archive(fixture, COUNT, flags);
    unpacked.nodes.iter_mut().for_each(|node| node.remove_flag("--initial-cluster"));
    let mut clusters = [(); COUNT].map(|()| Cluster::prepare(0, &[]));
    for (cluster, node) in clusters[1..].iter_mut().zip(unpacked.nodes.drain(1..)) {
        cluster.nodes.push(node);
    }
    // The first cluster owns all directories, and removes them when it is dropped.
    clusters[0] = unpacked;
    (clusters, listings)
}

/// Listens where the nodes of a fixture look for their source. Waits while another run of the tests has that port.
pub fn listen_at(port: u16) -> TcpListener {
    let mut listener = None;
    let is_bound = || {
        listener = TcpListener::bind((LOOPBACK, port)).ok();
        listener.is_some()
    };
    eventually(LIMIT, || format!("port {port} is free"), is_bound);
    listener.expect("it is bound")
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

/// Every recorded request gets the reply that the old release gave, with the elements in the same order.
pub fn check_answers(cluster: &Cluster, mut answers: &[u8]) {
    let mut client = cluster.client();
    let mut key_count = 0;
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

fn check_key_count(cluster: &Cluster, count: usize) {
    // A plain node counts all keys. Others count the groups that they lead, so the sum can be off while a leader moves.
    let counting = if cluster.nodes[0].is_plain() { &cluster.nodes[..1] } else { &cluster.nodes };
    let sizes = || counting.iter().map(|node| node.ask(&["DBSIZE"]).text().parse::<usize>().ok());
    let what = || format!("the nodes hold {count} keys, not {:?}", sizes().collect::<Vec<_>>());
    eventually(LONG_WAIT, what, || sizes().sum::<Option<usize>>() == Some(count));
}
