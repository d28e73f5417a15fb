//! RDB files and DUMP payloads of old and recent servers, and files that are not dumps. None needs another program.

use std::fs;

use kvorum_keyspace::rdb::file::{check_any_bytes, dumped_key};

use crate::harness::Cluster;
use crate::harness::transfer::{fail, rdb, rdb_headed, succeed};

/// The template 7, with the fields `a` and `b`.
const TEMPLATE: &[u8] = b"\xf2\x07\x02\x01a\x01b";
/// Listpacks of `a b`, and of `7 1 x`.
const NAMES: &[u8] = b"\x0d\x0d\0\0\0\x02\0\x81a\x02\x81b\x02\xff";
const VALUES: &[u8] = b"\x0e\x0e\0\0\0\x03\0\x07\x01\x01\x01\x81x\x02\xff";

fn payload(body: &[u8], version: u16) -> Vec<u8> {
    let summed = [body, &version.to_le_bytes()].concat();
    let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * 0x95AC_9329_AC4B_C9B5);
    let crc = summed.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift));
    [summed, crc.to_le_bytes().to_vec()].concat()
}

#[test]
fn a_hash_is_imported_from_every_version_and_form() {
    let cluster = Cluster::start(1, &[]);
    let plain = b"\x04\x01h\x02\x01a\xc0\x01\x01b\x01x";
    let unsummed = |head: &str, records: &[u8]| [head.as_bytes(), records, b"\xff"].concat();
    let files = [
        unsummed("REDIS0002", b"\xfe\0\x09\x01h\x0e\x02\x01a\x01\x021..\x01b\x01\0x\xff"),
        unsummed("REDIS0003", b"\x09\x01h\x10\xfe\x01a\xfe\x01\0\0\0\x001\x01b\x01\0x\xff"),
        unsummed("REDIS0004", plain),
        rdb_headed("REDIS0005", plain),
        // Redis drops this list, whose only ziplist is empty.
        rdb_headed("REDIS0009", &[b"\x0e\x01e\x01\x0b\x0b\0\0\0\x0a\0\0\0\0\0\xff", &plain[..]].concat()),
        rdb_headed("REDIS0013", &[b"\xf3\x01meta\x02\x09\x05\x01m\0", &plain[..]].concat()),
        rdb_headed("REDIS0015", plain),
        rdb_headed("REDIS0015", &[b"\x1d\x01h\0", NAMES, VALUES].concat()),
        rdb_headed("REDIS0015", &[TEMPLATE, b"\x1e\x01h", VALUES].concat()),
        rdb_headed("REDIS0015", b"\x1f\x01h\x01\x02\x01a\x01b\xc0\x01\x01x"),
        rdb_headed("REDIS0015", &[TEMPLATE, b"\x20\x01h\x07\xc0\x01\x01x"].concat()),
        rdb_headed("REDIS0017", &[b"\xf1", &plain[..]].concat()),
        rdb_headed("VALKEY081", &[&b"\x16\x01h\x02\x01a\x011"[..], &[0xFF; 8], b"\x01b\x01x", &[0xFF; 8]].concat()),
    ];
    for file in files {
        let shown = file.escape_ascii();
        fs::write(cluster.directory().join("dump.rdb"), &file).unwrap();
        assert_eq!(succeed(&cluster, &["import", "dump.rdb"]), "Imported 1 key.\n", "{shown}");
        assert_eq!(cluster.nodes[0].ask(&["HGETALL", "h"]).text(), "a 1 b x", "{shown}");
        cluster.nodes[0].ask(&["DEL", "h"]);
        assert!(check_any_bytes(&file), "{shown}");
        for (at, byte) in (0..file.len()).flat_map(|at| [0, 1, 0x81, 0xC3, 0xFE, 0xFF].map(|byte| (at, byte))) {
            check_any_bytes(&[&file[..at], &[byte], &file[at + 1..]].concat());
        }
    }
}

#[test]
fn restore_takes_the_payloads_of_later_versions() {
    let restore = |cluster: &Cluster, version| {
        let words: [&[u8]; 5] = [b"RESTORE", b"k", b"0", &payload(b"\0\x01v", version), b"REPLACE"];
        cluster.nodes[0].connect().call(&words).unwrap().text()
    };
    let cluster = Cluster::start(1, &[]);
    for version in [15, 81] {
        assert_eq!(restore(&cluster, version), "OK");
    }
    assert_eq!(restore(&cluster, 999), "ERR DUMP payload version or checksum are wrong");
}

#[test]
fn a_scanned_key_of_an_unknown_type_can_be_left_out() {
    let cluster = Cluster::start(1, &[]);
    let hash = [b"\xf3\x01meta\x02\x09\0\x1d\0", NAMES, VALUES].concat();
    let keys: [(&[u8], &[u8]); 2] = [(b"odd", b"\x22anything"), (b"h", &hash)];
    let records = keys.map(|(name, body)| dumped_key(0, name, None, &payload(body, 17)).unwrap());
    fs::write(cluster.directory().join("dump.rdb"), rdb(&records.concat())).unwrap();
    fail(&cluster, &["import", "dump.rdb"], "of the type 34 (a set whose members expire), such as \"odd\"");
    succeed(&cluster, &["import", "dump.rdb", "--skip-unsupported"]);
    assert_eq!(cluster.nodes[0].ask(&["HGETALL", "h"]).text(), "a 1 b x");
}

#[test]
fn what_cannot_be_imported_is_named_with_the_way_round() {
    let cluster = Cluster::start(1, &[]);
    fs::create_dir(cluster.directory().join("appendonlydir")).unwrap();
    fail(&cluster, &["import", "appendonlydir"], "name the RDB files in it");
    for (name, file, expected) in [
        (
            "a.rdb",
            rdb_headed("REDIS0020", b"\xfe\x02\x30\x03new?"),
            "\"new\" in database 2 has the type 48 of RDB version 20",
        ),
        ("a.rdb", rdb_headed("VALKEY081", b"\x17\x01p?"), "\"p\" in database 0 has the type 23 (a path hash)"),
        ("a.rdb", rdb_headed("REDIS0009", b"\x1e\x01j\x02{}"), "\"j\" in database 0 has the type 30"),
        ("a.rdb", rdb_headed("REDIS0015", &[b"\x1e\x01h", VALUES].concat()), "damaged"),
        ("a.rdb", rdb(b"\x02\x03set\x02\x01a\x01a"), "the key \"set\": the data is damaged"),
        ("a.rdb", rdb_headed("VALKEY080", b"\xf3\x03job\x01\0\x09"), "moving slots"),
        ("a.rdb.gz", b"\x1f\x8b\x08".to_vec(), "unpack it"),
    ] {
        fs::write(cluster.directory().join(name), file).unwrap();
        fail(&cluster, &["import", name], expected);
    }
}
