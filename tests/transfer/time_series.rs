//! Time series in imports and backups. Redis 8.8 wrote the two files beside this one: `time_series.rdb` after the
//! commands of [`history`], and `time_series_apart.rdb` with rules from `a` to `b` and `c`.

use crate::harness::copies::say;
use crate::harness::length::is_long;
use crate::harness::transfer::{fail, succeed};
use crate::harness::{Cluster, Connection, LONG_WAIT};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/transfer/time_series.rdb");
const APART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/transfer/time_series_apart.rdb");
const AGGREGATORS: &str = "min max sum avg count first last range std.p std.s var.p var.s twa countnan countall";

fn start(count: usize) -> (Cluster, Connection) {
    let cluster = Cluster::start(count, &["--cluster-enabled", "no"]);
    let connection = cluster.nodes[0].connect();
    connection.set_timeout(LONG_WAIT);
    (cluster, connection)
}

/// Leaves a rule of each aggregator in the middle of a bucket.
fn history() -> String {
    let rule = |name| {
        format!(
            "TS.CREATE {{t}}{name} LABELS kind rollup;TS.CREATERULE {{t}}raw {{t}}{name} AGGREGATION {name} 100 10;"
        )
    };
    let value = |step: u32| if step == 19 { f64::NAN } else { f64::from(step * 7 % 11) / 4.0 };
    let samples = (1..=20).map(|step| format!("TS.ADD {{t}}raw {} {};", step * step, value(step)));
    format!(
        "TS.CREATE {{t}}raw CHUNK_SIZE 48 LABELS kind raw;{}\
         TS.CREATE plain ENCODING UNCOMPRESSED CHUNK_SIZE 48 RETENTION 900 DUPLICATE_POLICY LAST IGNORE 2 0.5 LABELS kind raw;\
         TS.MADD plain 1 1 plain 500 -2.5 plain 600 3 plain 1000 1e300;TS.CREATE empty LABELS kind raw",
        AGGREGATORS.split(' ').map(rule).chain(samples).collect::<String>()
    )
}

#[test]
#[ignore = "long"]
fn series_and_open_buckets_come_from_a_file_of_redis_and_go_through_a_backup() {
    let [(first, mut imported), (_second, mut native), (third, mut restored)] = [1, 1, 3].map(start);
    assert!(!say(&mut native, &history()).contains("ERR"));
    assert_eq!(succeed(&first, &["import", RECORDED]), "Imported 18 keys.\n");
    succeed(&first, &["backup", "backup.rdb"]);
    let backup = first.directory().join("backup.rdb");
    assert_eq!(succeed(&third, &["import", backup.to_str().unwrap()]), "Imported 18 keys.\n");

    let all = "TS.MRANGE - + LATEST WITHLABELS FILTER kind=(raw,rollup)";
    let sequel = format!("{all};TS.MADD {{t}}raw 405 9 {{t}}raw 450 1 plain 1001 1e300;{all};DUMP plain;DUMP empty");
    let expected = say(&mut native, &sequel);
    assert!(expected.contains("{t}count kind rollup 0 3 10 7 110 4 210 3 310 3 410 1"), "{expected}");
    assert_eq!(say(&mut imported, &sequel), expected);
    assert_eq!(say(&mut restored, &sequel), expected);
}

#[test]
#[ignore = "ci"]
fn ci_rules_across_key_slots_move_into_one_group_at_its_first_start_and_through_a_backup() {
    let mut first = Cluster::prepare(1, &[]);
    std::fs::create_dir_all(&first.nodes[0].directory).unwrap();
    std::fs::copy(APART, first.nodes[0].directory.join("dump.rdb")).unwrap();
    first.nodes[0].start();
    first.wait_ready();
    succeed(&first, &["backup", "backup.rdb"]);
    let (second, mut client) = start(1);
    succeed(&second, &["import", first.directory().join("backup.rdb").to_str().unwrap()]);
    assert_eq!(say(&mut client, "TS.ADD a 100000 3;TS.RANGE b - +"), "100000;0 2");
    assert_eq!(say(&mut client, "DEL b;DEL c"), "1;1");
    succeed(&second, &["backup", "backup.rdb"]);
    let several = Cluster::start(1, &["--cluster-enabled", "no", "--groups", "2"]);
    succeed(&several, &["import", second.directory().join("backup.rdb").to_str().unwrap()]);
}

#[test]
fn an_import_into_several_groups_names_each_rule_whose_keys_are_in_different_key_slots() {
    let cluster = Cluster::start(1, &["--cluster-enabled", "no", "--groups", "2"]);
    let mut client = cluster.nodes[0].connect();
    let lines = ["b", "c"].map(|key| format!("rule from \"a\" to \"{key}\", whose keys are in different key slots"));
    let refusal = fail(&cluster, &["import", APART], "--skip-unsupported");
    assert_eq!(say(&mut client, "DBSIZE"), "0");
    let report = succeed(&cluster, &["import", APART, "--skip-unsupported"]);
    assert!(lines.iter().all(|line| refusal.contains(line) && report.contains(line)), "{refusal}\n{report}");
    succeed(&cluster, &["backup", "backup.rdb"]);
    assert_eq!(succeed(&cluster, &["import", "backup.rdb", "--replace"]), "Imported 3 keys.\n");
    assert_eq!(say(&mut client, "TS.ADD a 20 3;TS.RANGE a - +;TS.RANGE b - +"), "20;1 2 20 3;");
}

#[test]
fn a_large_series_is_imported_in_pieces_unless_it_has_a_rule() {
    if !is_long() {
        return;
    }
    let [(source, mut original), (target, mut copy)] = [1, 1].map(start);
    for key in ["alone", "{t}raw"] {
        let options = "RETENTION 0 ENCODING UNCOMPRESSED DUPLICATE_POLICY LAST LABELS retention 30 encoding utf8";
        assert_eq!(say(&mut original, &format!("TS.CREATE {key} {options}")), "OK");
        for start in (0..140_000).step_by(10_000) {
            let samples: String = (start..start + 10_000).map(|time| format!(" {key} {time} 0.{time}")).collect();
            say(&mut original, &format!("TS.MADD{samples}"));
        }
    }
    let last = "TS.ALTER alone IGNORE 5 5;TS.CREATE {t}sum;TS.CREATERULE {t}raw {t}sum AGGREGATION sum 10";
    assert_eq!(say(&mut original, &format!("{last};TS.ADD {{t}}raw 200000 4")), "OK;OK;OK;200000");
    succeed(&source, &["backup", "backup.rdb"]);
    succeed(&target, &["import", source.directory().join("backup.rdb").to_str().unwrap()]);
    for key in ["alone", "{t}raw"] {
        assert!(original.call(&["DUMP", key]).unwrap() == copy.call(&["DUMP", key]).unwrap(), "{key}");
    }
    assert_eq!(say(&mut copy, "TS.ADD {t}raw 300000 1;TS.GET {t}sum"), "300000;200000 4");
}
