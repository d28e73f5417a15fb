//! Time series against a model, and among the other features. The transcript covers the replies.

use std::collections::BTreeMap;

use kvorum_keyspace::Dice;

use crate::harness::flags::PLAIN;
use crate::harness::length::is_long;
use crate::harness::requests::check_contains;
use crate::harness::{Cluster, Connection};

const SEED: u64 = 73;

type Rows = Vec<(i64, i64)>;

fn call(connection: &mut Connection, line: &str) -> String {
    connection.call(&line.split_whitespace().collect::<Vec<_>>()).expect("answers").text()
}

/// Sends a command by itself, in a transaction or in a script. The last two run on a copy of the keys.
fn call_any_way(connection: &mut Connection, line: &str, dice: &mut Dice) -> String {
    match dice.below(3) {
        0 => call(connection, line),
        1 => call(connection, &format!("EVAL return(redis.call(unpack(ARGV))) 0 {line}")),
        _ => {
            check_contains(connection, &[("MULTI", "OK"), (line, "QUEUED")]);
            call(connection, "EXEC")
        }
    }
}

fn text(rows: &Rows) -> String {
    rows.iter().map(|(time, value)| format!("{time} {value}")).collect::<Vec<_>>().join(" ")
}

fn aggregate(samples: &Rows, aggregator: &str, duration: i64, alignment: i64) -> Rows {
    let start_of = |time: i64| (time - (time - alignment).rem_euclid(duration)).max(0);
    let value_of = |bucket: &[(i64, i64)]| match aggregator {
        "sum" => bucket.iter().map(|sample| sample.1).sum(),
        "max" => bucket.iter().map(|sample| sample.1).max().expect("a bucket has samples"),
        "first" => bucket[0].1,
        _ => bucket[bucket.len() - 1].1,
    };
    let buckets = samples.chunk_by(|left, right| start_of(left.0) == start_of(right.0));
    buckets.map(|bucket| (start_of(bucket[0].0), value_of(bucket))).collect()
}

/// A random query on the key `k`, and its result.
fn draw_query(model: &BTreeMap<i64, i64>, end: usize, dice: &mut Dice) -> (String, Rows) {
    let from = dice.below(end) as i64;
    let to = from + dice.below(end) as i64;
    let least = (dice.below(2) * dice.below(60)) as i64;
    let mut options = format!("k {from} {to} FILTER_BY_VALUE {least} inf");
    let mut rows: Rows = model.range(from..=to).map(|(time, value)| (*time, *value)).collect();
    rows.retain(|(_, value)| *value >= least);
    if let Some(aggregator) = ["sum", "max", "first", "last"].get(dice.below(5)) {
        let duration = 1 + dice.below(30) as i64;
        let alignment = dice.below(50) as i64;
        options += &format!(" ALIGN {alignment} AGGREGATION {aggregator} {duration}");
        rows = aggregate(&rows, aggregator, duration, alignment);
        if matches!(*aggregator, "sum" | "last") && dice.below(2) == 0 {
            options += " EMPTY";
            for (earlier, later) in rows.clone().into_iter().zip(rows.clone().into_iter().skip(1)) {
                let gap = (earlier.0 + 1..later.0).filter(|time| (time - alignment) % duration == 0);
                rows.extend(gap.map(|time| (time, if *aggregator == "sum" { 0 } else { earlier.1 })));
            }
            rows.sort_unstable();
        }
    }
    let is_reversed = dice.below(2) == 0;
    let count = [1, 7, 100_000][dice.below(3)];
    if is_reversed {
        rows.reverse();
    }
    rows.truncate(count);
    (format!("TS.{}RANGE {options} COUNT {count}", if is_reversed { "REV" } else { "" }), rows)
}

#[test]
#[ignore = "long"]
fn a_series_and_its_destination_follow_a_model_in_transactions_and_scripts_too() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut cluster.nodes[0].connect();
    let dice = &mut Dice::new(SEED);
    let mut model = BTreeMap::<i64, i64>::new();
    let mut destination = "{k}0".to_owned();
    let rule = "TS.CREATERULE k {k}0 AGGREGATION sum 25 7";
    check_contains(client, &[("TS.CREATE k DUPLICATE_POLICY sum", "OK"), ("TS.CREATE {k}0", "OK"), (rule, "OK")]);
    for step in 1..150 {
        let end = 40 * step;
        let write = match dice.below(8) {
            0 => {
                let from = dice.below(end) as i64;
                let length = dice.below(200) as i64;
                model.retain(|time, _| !(from..=from + length).contains(time));
                format!("TS.DEL k {from} {}", from + length)
            }
            1 => {
                let old = std::mem::replace(&mut destination, format!("{{{}}}{step}", ["k", "far"][dice.below(2)]));
                format!("RENAME {old} {destination}")
            }
            _ => (0..20).fold("TS.MADD".to_owned(), |line, _| {
                let age = if dice.below(5) == 0 { dice.below(end) } else { dice.below(40) };
                let time = (end - age) as i64;
                let value = dice.below(100) as i64;
                *model.entry(time).or_default() += value;
                format!("{line} k {time} {value}")
            }),
        };
        assert!(!call_any_way(client, &write, dice).contains("ERR"), "seed {SEED}: {write}");
        let compacted = aggregate(&model.clone().into_iter().collect(), "sum", 25, 7);
        for (read, rows) in [draw_query(&model, end, dice), (format!("TS.RANGE {destination} - + LATEST"), compacted)] {
            assert_eq!(call_any_way(client, &read, dice), text(&rows), "seed {SEED}: {read} after {write}");
        }
    }
}

#[test]
fn a_transaction_sees_and_announces_what_its_writes_do_to_keys_that_they_do_not_name() {
    let cluster = Cluster::start(1, &[PLAIN, &["--notify-keyspace-events", "Kd"]].concat());
    let [client, watcher, listener] = &mut [(); 3].map(|()| cluster.nodes[0].connect());
    let rule = "TS.CREATERULE k {k}max AGGREGATION max 10";
    check_contains(client, &[("TS.CREATE k", "OK"), ("TS.CREATE {k}max", "OK"), (rule, "OK"), ("TS.ADD k 1 5", "1")]);
    check_contains(listener, &[("SUBSCRIBE __keyspace@0__:{k}max", "1")]);
    check_contains(watcher, &[("WATCH {k}max", "OK"), ("MULTI", "OK"), ("PING", "QUEUED")]);
    let queued = ["TS.ADD k 11 6", "TS.GET {k}max", "TS.GET {k}max LATEST", "RENAME k {k}2", "TS.INFO {k}max"];
    check_contains(client, &[("MULTI", "OK")]);
    check_contains(client, &queued.map(|line| (line, "QUEUED")));
    let reply = call(client, "EXEC");
    assert!(reply.starts_with("11 0 5 10 6 OK totalSamples 1") && reply.contains("sourceKey {k}2"), "{reply}");
    assert!(listener.receive().unwrap().text().ends_with("ts.add:dest"));
    check_contains(watcher, &[("EXEC", "(nil)")]);
    check_contains(client, &[("TS.INFO {k}2", "rules {k}max 10 MAX 0"), ("MULTI", "OK"), ("DEL {k}2", "QUEUED")]);
    check_contains(client, &[("TS.GET {k}max LATEST", "QUEUED"), ("EXEC", "1 0 5")]);
}

#[test]
#[ignore = "ci"]
fn ci_limits_are_refused() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut cluster.nodes[0].connect();
    check_contains(client, &[("TS.CREATE a", "OK"), ("TS.CREATE b", "OK")]);
    let long = format!("{{a}}{}", "x".repeat(1022));
    let rule_to = |key: &str| format!("TS.CREATERULE a {key} AGGREGATION sum 1");
    check_contains(client, &[(&format!("TS.CREATE {long}"), "OK"), (&rule_to(&long), "more than 1024 bytes")]);
    for (key, reply) in (0..=64).map(|index| (format!("{{a}}{index}"), if index < 64 { "OK" } else { "than 64 rules" }))
    {
        check_contains(client, &[(&format!("TS.CREATE {key}"), "OK"), (&rule_to(&key), reply)]);
    }
    let steps: &[(&str, &str)] = &[
        (&format!("TS.ALTER a LABELS {}", "n v ".repeat(1025)), "more than 1024 labels"),
        (&format!("TS.ADD new 1 1 LABELS n {}", "v".repeat(1 << 20)), "bytes of labels"),
        (&format!("TS.RANGE a - + FILTER_BY_TS {}", "1 ".repeat(65_537)), "more than 65536 times"),
        ("EXISTS new", "0"),
        ("RENAME a elsewhere", "OK"),
        ("TS.MADD elsewhere 1 1 b 2 2 elsewhere 3 3", "1 2 3"),
        ("TS.INFO {a}0", "totalSamples 1"),
        ("TS.INFO {a}0", "sourceKey elsewhere"),
    ];
    check_contains(client, steps);
}

#[test]
#[ignore = "ci"]
fn ci_madd_is_split_among_groups_and_answers_in_the_order_of_its_samples() {
    let cluster = Cluster::start(2, &[PLAIN, &["--groups", "4"]].concat());
    let client = &mut cluster.nodes[1].connect();
    let keys = ["a", "b", "c", "d", "e", "f"];
    keys.iter().for_each(|key| check_contains(client, &[(&format!("TS.CREATE {key}"), "OK")]));
    let steps = [
        ("TS.MADD a 1 1 b 2 1 none 3 1 c 4 1 d 5 1 e 6 1 a 7 1 f 8", "wrong number of arguments"),
        ("TS.MADD a 1 1 b 2 1 none 3 1 c 4 1 d 5 1 e 6 1 a 7 1", "1 2 ERR TSDB: the key is not a TSDB key 4 5 6 7"),
        ("TS.RANGE a - +", "1 1 7 1"),
        ("TS.CREATERULE a b AGGREGATION sum 1", "CROSSSLOT"),
    ];
    check_contains(client, &steps);
}

#[test]
fn late_samples_beyond_a_command_s_work_are_refused_and_can_be_sent_again() {
    if !is_long() {
        return;
    }
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut cluster.nodes[0].connect();
    client.set_timeout(std::time::Duration::from_secs(120));
    check_contains(client, &[("TS.CREATE {t}a", "OK"), ("TS.CREATE {t}b", "OK")]);
    check_contains(client, &[("TS.CREATERULE {t}a {t}b AGGREGATION avg 200000", "OK")]);
    let samples =
        |times: &mut dyn Iterator<Item = u32>| times.map(|time| format!(" {{t}}a {time} 1")).collect::<String>();
    check_contains(client, &[(&format!("TS.MADD{}", samples(&mut (0..400_000).step_by(2))), "399998")]);
    // Consecutive samples of one bucket would share their work.
    let mut alternating = (1..4000).step_by(4).flat_map(|time| [time, time + 200_000]);
    let reply = call(client, &format!("TS.MADD{} {{t}}a 500000 1", samples(&mut alternating)));
    assert!(reply.starts_with("1 200001 5 ") && reply.ends_with("send this one again 500000"), "{reply:.100}");
    check_contains(client, &[("TS.MADD {t}a 3999 1", "3999")]);
}

#[test]
fn unknown_words_among_the_options_are_skipped() {
    let cluster = Cluster::start(1, PLAIN);
    let steps = [
        ("TS.CREATE k 0 RETENTION 50 LABELS a x", "OK"),
        ("TS.ADD k 11 5 0", "11"),
        ("TS.INCRBY k 1 0 TIMESTAMP 12", "12"),
        ("TS.INFO k 0", "retentionTime 50"),
        ("TS.RANGE k - + 0 AGGREGATION sum 10", "10 11"),
        ("TS.MRANGE 0 99 0 WITHLABELS FILTER a=x", "k a x 11 5 12 6"),
        ("TS.MREVRANGE 0 99  0 WITHLABELS FILTER a=x", "k a x 12 6 11 5"),
        ("TS.MGET 0 WITHLABELS FILTER a=x", "k a x 12 6"),
    ];
    check_contains(&mut cluster.nodes[0].connect(), &steps);
}
