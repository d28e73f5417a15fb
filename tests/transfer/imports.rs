//! Imports that meet damage, existing keys, a full cluster and failovers. None needs another program.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;

use kvorum_keyspace::rdb::file::check_any_bytes;

use crate::harness::queries::say;
use crate::harness::sample::{LIBRARY, ask};
use crate::harness::transfer::{backed_up, fail, kvorum, rdb, rdb_string, string_record, succeed};
use crate::harness::{Cluster, LONG_WAIT, Reply, eventually};

fn numbered_records(count: usize) -> Vec<u8> {
    (0..count).flat_map(|number| string_record(&format!("key{number}"), &number.to_string())).collect()
}

#[test]
#[ignore = "ci"]
fn ci_an_import_into_a_cache_says_how_many_keys_were_evicted() {
    const KEY_COUNT: usize = 4000;
    // No node has a replica of every group.
    let cluster = Cluster::start(3, &["--replicas", "2", "--maxmemory", "2mb", "--maxmemory-policy", "allkeys-lru"]);
    let records = (0..KEY_COUNT).flat_map(|number| string_record(&format!("key{number}"), &"v".repeat(1000)));
    fs::write(cluster.directory().join("dump.rdb"), rdb(&records.collect::<Vec<_>>())).unwrap();
    // The second import must not count the evictions of the first.
    for _ in 0..2 {
        let report = succeed(&cluster, &["import", "dump.rdb"]);
        let (_, line) = report.split_once("The cluster was full, and evicted ").expect(&report);
        let evicted: usize = line.split(' ').next().unwrap().replace(',', "").parse().unwrap();
        let kept: usize = cluster.nodes.iter().map(|node| say(node, "DBSIZE").parse::<usize>().unwrap()).sum();
        assert_eq!(evicted + kept, KEY_COUNT, "{kept} are kept. {report}");
        assert_eq!(say(&cluster.nodes[cluster.leader_of("key0")], "FLUSHALL"), "OK");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_file_with_a_fault_at_its_end_is_refused_before_anything_is_written() {
    let cluster = Cluster::start(1, &[]);
    let with = |last: &[u8]| rdb(&[&[0xF5][..], &rdb_string(LIBRARY), &numbered_records(3100), last].concat());
    let sound = with(b"");
    let mut flipped = with(b"");
    flipped[sound.len() - 10] ^= 1;
    for (file, expected) in [
        (flipped, "checksum does not match"),
        (sound[..sound.len() - 3].to_vec(), "cut off"),
        ([&sound[..], b"*1\r\n$8\r\nFLUSHALL\r\n"].concat(), "append-only file"),
        (with(b"\x02\x03set\x02\x01a\x01a"), "damaged before byte"),
        (with(b"\x00\x01k\x81\x7f\0\0\0\0\0\0\0"), "over 8 GiB"),
        (with(b"\xfa\x08aof-base\xc0\x01"), "part of an append-only file"),
        (with(b"\x63"), "unknown type 99"),
        (with(b"\xfe\x10\x00\x02\x1bk\x01v"), "1 key in databases above 15, such as \"\\x1bk\""),
        (b"REDIS0999".to_vec(), "version 999"),
        (b"port 6379\n".to_vec(), "not an RDB file"),
    ] {
        fs::write(cluster.directory().join("dump.rdb"), file).unwrap();
        fail(&cluster, &["import", "dump.rdb"], expected);
        assert_eq!(cluster.nodes[0].ask(&["DBSIZE"]), Reply::Integer(0), "{expected}");
        assert_eq!(cluster.nodes[0].ask(&["FUNCTION", "LIST"]).text(), "", "{expected}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_existing_keys_and_libraries_are_refused_kept_or_replaced_as_asked() {
    let cluster = Cluster::start(1, &["--cluster-enabled", "no"]);
    let node = &mut cluster.nodes[0].connect();
    let large = "x".repeat(3 << 20);
    let expired = [&[0xFC][..], &0_i64.to_le_bytes(), &string_record("gone", "v")].concat();
    let records = [vec![0xF5], rdb_string(LIBRARY), numbered_records(2), expired, string_record("large", &large)];
    fs::write(cluster.directory().join("dump.rdb"), rdb(&records.concat())).unwrap();
    assert!(succeed(&cluster, &["import", "dump.rdb", "--dry-run"]).contains("Ready to import 3 keys"));
    node.call(&["FUNCTION", "LOAD", &LIBRARY.replace("42", "7")]).unwrap();
    fail(&cluster, &["import", "dump.rdb"], "Library sample already exists");
    ask(node, "MSET key1 old large old");
    fail(&cluster, &["import", "dump.rdb"], "\"key1\" exists already");
    let mut state = || ask(node, "FCALL answer 0").text() + " " + &ask(node, "MGET gone key0 key1 large").text();
    assert_eq!(state(), "7 (nil) (nil) old old");
    let said = succeed(&cluster, &["import", "dump.rdb", "--keep-existing"]);
    assert_eq!(said, "Imported 1 key.\nKept 2 keys that existed already.\nLeft out 1 key that had expired.\n");
    assert_eq!(state(), "7 (nil) 0 old old");

    ask(&mut cluster.nodes[0].connect(), "CONFIG SET maxmemory 1mb");
    assert!(fail(&cluster, &["import", "dump.rdb", "--replace"], "OOM").contains("run it again with --replace"));
    assert!(state().ends_with(" old"));
    ask(&mut cluster.nodes[0].connect(), "CONFIG SET maxmemory 0");
    succeed(&cluster, &["import", "dump.rdb", "--replace"]);
    assert!(state() == format!("42 (nil) 0 1 {large}"));
    assert_eq!([ask(node, "DBSIZE"), ask(node, "TTL large")], [3, -1].map(Reply::Integer));
}

/// Imports through the first node, and kills that node once the first key has arrived.
fn import_through_a_crash(cluster: &mut Cluster, records: &[u8]) -> String {
    fs::write(cluster.directory().join("dump.rdb"), rdb(records)).expect("it is written");
    let import = kvorum(cluster, &["import", "dump.rdb"]).stdout(Stdio::piped()).spawn().expect("it starts");
    eventually(LONG_WAIT, || "the import writes".to_owned(), || has_keys(cluster));
    cluster.nodes[0].kill();
    cluster.nodes.rotate_left(1);
    String::from_utf8_lossy(&import.wait_with_output().expect("it ends").stdout).into_owned()
}

fn has_keys(cluster: &Cluster) -> bool {
    cluster.nodes.iter().any(|node| matches!(node.ask(&["DBSIZE"]), Reply::Integer(1..)))
}

#[test]
#[ignore = "long"]
fn an_import_outlives_the_node_that_it_was_given() {
    let mut cluster = Cluster::start(3, &[]);
    assert_eq!(import_through_a_crash(&mut cluster, &numbered_records(30_000)), "Imported 30,000 keys.\n");
    assert!(backed_up(&cluster) == (0..30_000).map(|number| (format!("key{number}"), number.to_string())).collect());
}

#[test]
#[ignore = "long"]
fn a_large_list_gets_each_element_once_through_the_crash_of_a_plain_node() {
    let mut cluster = Cluster::start(3, &["--cluster-enabled", "no"]);
    let elements: Vec<String> = (0..40).map(|number| format!("{number:04}").repeat(100_000)).collect();
    let record = [b"\x01\x04list\x28".to_vec(), elements.iter().flat_map(|element| rdb_string(element)).collect()];
    assert_eq!(import_through_a_crash(&mut cluster, &record.concat()), "Imported 1 key.\n");
    assert!(cluster.nodes[0].ask(&["LRANGE", "list", "0", "-1"]).text() == elements.join(" "));
    assert_eq!(cluster.nodes[0].ask(&["KEYS", "*"]).text(), "list");
}

/// § Whichever connection creates the temporary key, it must expire if the import does not get to delete it.
#[test]
#[ignore = "ci"]
fn ci_each_piece_of_a_large_set_is_followed_by_an_expiry_on_its_own_connection() {
    let cluster = Cluster::start(1, &[]);
    let members = (0..40).flat_map(|number| rdb_string(&format!("{number:04}").repeat(25_000)));
    fs::write(cluster.directory().join("set.rdb"), rdb(&[b"\x02\x03set\x28".to_vec(), members.collect()].concat()))
        .unwrap();
    let mut monitor = cluster.nodes[0].connect();
    assert_eq!(monitor.call(&["MONITOR"]).unwrap().text(), "OK");
    assert_eq!(succeed(&cluster, &["import", "set.rdb"]), "Imported 1 key.\n");
    let mut commands_by_client = BTreeMap::<String, String>::new();
    loop {
        let line = monitor.receive().unwrap().text();
        let [_time, _database, client, command] = line.split(' ').take(4).collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        *commands_by_client.entry(client.to_owned()).or_default() += &command.to_uppercase();
        if command.eq_ignore_ascii_case(r#""RENAMENX""#) {
            break;
        }
    }
    let senders: Vec<_> = commands_by_client.values().filter(|commands| commands.contains("SADD")).collect();
    assert!(senders.len() > 1, "{commands_by_client:?}");
    assert!(senders.iter().all(|commands| !commands.replace(r#""SADD""EXPIRE""#, "").contains("SADD")), "{senders:?}");
    assert_eq!(cluster.nodes[0].ask(&["SCARD", "set"]), Reply::Integer(40));
}

#[test]
#[ignore = "ci"]
fn ci_mutated_files_are_read_or_refused() {
    let seed = std::env::var("KVORUM_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("replay with KVORUM_SEED={seed}");
    let mut state: u64 = seed;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % limit
    };
    let corpus = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fuzz/corpus/rdb_file")).unwrap();
    let mut files: Vec<Vec<u8>> = corpus.map(|entry| fs::read(entry.unwrap().path()).unwrap()).collect();
    files.sort();
    assert!(files.iter().all(|file| check_any_bytes(file)));
    // The corpus has no checksums, so some mutations leave a sound file.
    let sound = (0..4000).filter(|round| {
        let mut file = files[round % files.len()].clone();
        for _ in 0..=below(3) {
            let at = below(file.len());
            match below(4) {
                0 => file[at] ^= 1 << below(8),
                1 => file[at] = [0, 0x7F, 0x80, 0x81, 0xC3, 0xFF][below(6)],
                2 => file.insert(at, below(256) as u8),
                _ => drop(file.remove(at)),
            }
        }
        check_any_bytes(&file)
    });
    assert!((100..3000).contains(&sound.count()));
}

#[test]
fn a_user_who_may_restore_needs_no_other_write_for_short_strings() {
    let cluster = Cluster::start(1, &[]);
    cluster.nodes[0].ask(&["ACL", "SETUSER", "loader", "on", ">secret", "~*", "+@all", "-@write", "+restore"]);
    std::fs::write(cluster.directory().join("dump.rdb"), rdb(&string_record("key", "value"))).unwrap();
    succeed(&cluster, &["import", "dump.rdb", "--user", "loader", "--password", "secret"]);
    assert_eq!(cluster.nodes[0].ask(&["GET", "key"]).text(), "value");
}
