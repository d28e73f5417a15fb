//! Runs the two commands, and makes and reads RDB files.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output};

use kvorum_keyspace::AnyValue;
use kvorum_keyspace::rdb::file::{Checksum, FileReader, Record, payload_of};

use super::host::VIOLATION;
use super::oracle::Oracle;
use super::waiting::note_data_read;
use super::{Cluster, KVORUM};

/// `kvorum WORDS --node` the cluster's first node, in the cluster's directory.
pub fn kvorum(cluster: &Cluster, words: &[&str]) -> Command {
    let mut command = Command::new(KVORUM);
    command.args(words).args(["--node", &cluster.nodes[0].address().to_string()]).current_dir(cluster.directory());
    command
}

/// What a command printed that has to succeed.
pub fn succeed(cluster: &Cluster, words: &[&str]) -> String {
    let Output { status, stdout, stderr } = kvorum(cluster, words).output().expect("it runs");
    assert!(status.success(), "{words:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8_lossy(&stdout).into_owned()
}

/// The error of a command that has to fail with a message containing `expected`.
pub fn fail(cluster: &Cluster, words: &[&str], expected: &str) -> String {
    let output = kvorum(cluster, words).output().expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.code() == Some(1) && error.contains(expected), "{words:?}: {error}");
    error
}

pub fn start_oracle(program: &str, flags: &[&str]) -> Option<Oracle> {
    Oracle::start_known(program, &[&["--repl-diskless-sync-delay", "0"], flags].concat())
}

/// A file with these records and a sound checksum.
pub fn rdb(records: &[u8]) -> Vec<u8> {
    rdb_headed("REDIS0011", records)
}

pub fn rdb_headed(head: &str, records: &[u8]) -> Vec<u8> {
    let start = [head.as_bytes(), records].concat();
    let mut checksum = Checksum::default();
    checksum.add(&start);
    [start, checksum.into_end()].concat()
}

pub fn rdb_string(text: &str) -> Vec<u8> {
    [&[0x80][..], &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
}

pub fn string_record(key: &str, value: &str) -> Vec<u8> {
    [vec![0], rdb_string(key), rdb_string(value)].concat()
}

/// The keys of a file, with the values of those that are strings. No key may be there twice.
pub fn keys_in(file: &[u8]) -> BTreeMap<String, String> {
    let mut reader = FileReader::new(file).expect("an RDB file");
    let mut keys = BTreeMap::new();
    while let Some(record) = reader.next_record().expect("a sound file") {
        let Record::Key(key) = record else { continue };
        let value = match key.decode().expect("a sound value") {
            AnyValue::String(value) => String::from_utf8_lossy(&value.to_bytes()).into_owned(),
            AnyValue::Collection(_) => String::new(),
        };
        let name = String::from_utf8_lossy(&key.name).into_owned();
        assert!(keys.insert(name.clone(), value).is_none(), "{VIOLATION}{name} is in the file twice");
    }
    keys
}

pub fn backed_up(cluster: &Cluster) -> BTreeMap<String, String> {
    succeed(cluster, &["backup", "backup.rdb"]);
    keys_in(&std::fs::read(cluster.directory().join("backup.rdb")).expect("it was written"))
}

/// A checksum of each function library, and of each key's value and expiry.
pub type Digests = BTreeMap<String, u32>;

pub fn digests_in(file: &[u8]) -> Digests {
    note_data_read();
    let mut reader = FileReader::new(file).expect("an RDB file");
    let mut digests = Digests::new();
    while let Some(record) = reader.next_record().expect("a sound file") {
        let (name, bytes) = match record {
            Record::Key(key) => {
                let name = format!("{} {} {:?}", key.database, key.name.escape_ascii(), key.expire_at);
                (name, payload_of(key.decode().expect("a sound value")))
            }
            Record::Library(source) => (format!("{:.30}", source.escape_ascii().to_string()), source),
            _ => continue,
        };
        assert!(digests.insert(name, crc32fast::hash(&bytes)).is_none(), "{VIOLATION}a key is in the file twice");
    }
    digests
}

/// The digests of what the cluster serves now.
pub fn digests_of(cluster: &Cluster) -> Digests {
    succeed(cluster, &["backup", "backup.rdb"]);
    digests_in(&std::fs::read(cluster.directory().join("backup.rdb")).expect("it was written"))
}

/// The file and the report of `kvorum backup - --data-dir`, or its error.
pub fn recover(directories: &[&Path], flags: &[&str]) -> Result<(Vec<u8>, String), String> {
    let mut command = Command::new(KVORUM);
    let output = command.args(["backup", "-", "--data-dir"]).args(directories).args(flags).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(matches!(output.status.code(), Some(0..=2)), "{text}");
    if output.status.success() { Ok((output.stdout, text)) } else { Err(text) }
}

pub fn directories_of(cluster: &Cluster) -> Vec<&Path> {
    cluster.nodes.iter().map(|node| node.directory.as_path()).collect()
}

/// Draws numbers below its argument. `KVORUM_RECOVERY_SEED` selects other ones.
pub fn seeded() -> impl FnMut(usize) -> usize {
    let mut state: u64 = std::env::var("KVORUM_RECOVERY_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("KVORUM_RECOVERY_SEED={state}");
    move |limit| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % limit
    }
}
