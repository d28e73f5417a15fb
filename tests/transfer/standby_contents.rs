//! Everything that a source holds reaches its standby, by the copy and by the log, over TLS and as an ACL user.

use crate::harness::every_type::{self, SCHEMA, TEMPLATES};
use crate::harness::flags::PLAIN;
use crate::harness::oracle::Version;
use crate::harness::random::Random;
use crate::harness::random_commands::cases::FAMILIES;
use crate::harness::random_commands::load::draw_round;
use crate::harness::sample::LIBRARY;
use crate::harness::standby::{ONE_COPY, catch_up_by, differing_keys};
use crate::harness::tls::{Client, Site, large_value};
use crate::harness::transfer::{digests_in, succeed};
use crate::harness::{Cluster, LONG_WAIT, Reply, eventually_with_backoff, read_reply};

#[test]
#[ignore = "long"]
fn all_types_and_definitions_reach_a_standby_of_one_group() {
    check_contents(["1", "1"]);
}

#[test]
#[ignore = "long"]
fn all_types_and_definitions_reach_a_standby_with_other_groups() {
    check_contents(["2", "3"]);
}

fn check_contents([source_groups, standby_groups]: [&str; 2]) {
    let site = Site::generate();
    let source = site.start(1, &[PLAIN, &["--groups", source_groups]].concat());
    let writer = &mut site.connect(&source.nodes[0]);
    run(writer, &format!("ACL SETUSER link on >sesame +standby ~*;FT.CREATE documents {SCHEMA}"));
    write(writer, 0);
    let url = format!("rediss://link:sesame@{}", source.nodes[0].address());
    let standby = site.start(1, &[PLAIN, &["--groups", standby_groups, "--standby-of", url.as_str()]].concat());
    check_arrival(&site, &source, &standby, 0);

    run(writer, "ACL DELUSER user0;FUNCTION DELETE sample0;FT.DROPINDEX index0");
    write(writer, 1);
    check_arrival(&site, &source, &standby, 1);

    let reader = &mut site.connect(&standby.nodes[0]);
    assert!(reader.call(&["AUTH", "user0", "sesame"]).starts_with("WRONGPASS"));
    assert!(!reader.call(&["FT._LIST"]).contains("index0"));
    let script = "EVAL redis.call('SET',KEYS[1],1) 1 k";
    for line in ["SET k 1", "SPOP pool", "FLUSHALL", script, "FUNCTION FLUSH", "FT.DROPINDEX index1"] {
        let reply = reader.call(&line.split(' ').collect::<Vec<_>>());
        assert!(reply.contains("READONLY"), "{line}: {reply}");
    }
}

/// Step 1 also changes values of step 0, which the standby has from its copy.
fn write(client: &mut Client, step: usize) {
    for round in 0..FAMILIES.len() * (step + 1) {
        let requests = draw_round(Version::Redis(8, 8), round);
        client.send_raw(&requests.concat()).expect("the node reads");
        requests.iter().for_each(|_| drop(client.receive()));
    }
    run(client, "SELECT 0");
    let mut random = Random::new(step as u64);
    for (number, template) in TEMPLATES.iter().enumerate() {
        let requests = every_type::requests(number, &mut random);
        client.send_raw(&requests.concat()).expect("the node reads");
        for _ in &requests {
            let reply = read_reply(&mut client.0).expect("a reply");
            assert!(!matches!(reply, Reply::Error(_)), "{template}: {reply:?}");
        }
    }
    let members = (0..2000).map(|number| format!("m{step}-{number}")).collect::<Vec<_>>().join(" ");
    run(client, &format!("SADD pool {members};SPOP pool 700;SET large{step} {} EX 100000", large_value(3)));
    // Each is one op per group of the source, which the standby divides among its own groups.
    let each = |count: usize, words: &str| {
        (0..count).map(|key| words.replace('#', &format!("{step}-{key}"))).collect::<String>()
    };
    run(client, &format!("{}TS.MADD{}", each(30, "TS.CREATE series#;"), each(30, " series# 5 7")));
    run(
        client,
        &format!(
            "SELECT 3;MSET{};DEL{};UNLINK{};SELECT 0",
            each(90, " many# v#"),
            each(20, " many#"),
            each(40, " many#")
        ),
    );
    run(client, &format!("FT.CREATE index{step} PREFIX 1 note: SCHEMA text TEXT;HSET note:{step} text word{step}"));
    run(client, &format!("ACL SETUSER user{step} on >sesame +get ~*"));
    let name = format!("sample{step}");
    assert_eq!(client.call(&["FUNCTION", "LOAD", &LIBRARY.replace("sample", &name)]), name);
}

fn check_arrival(site: &Site, source: &Cluster, standby: &Cluster, step: usize) {
    let node = &standby.nodes[0];
    let status = || -> serde_json::Value {
        serde_json::from_str(&site.connect(node).call(&["CLUSTER", "KVORUM", "STATUS"])).unwrap_or_default()
    };
    assert_eq!(catch_up_by(node, &status), ONE_COPY);
    site.wait_for(node, &["AUTH", &format!("user{step}"), "sesame"], "OK");
    site.wait_for(node, &["FUNCTION", "LIST"], &format!("sample{step}"));
    site.wait_for(node, &["FT.SEARCH", &format!("index{step}"), &format!("word{step}")], &format!("1 note:{step}"));
    let count = ["FT.SEARCH", "documents", "*", "LIMIT", "0", "0"];
    site.wait_for(node, &count, &site.connect(&source.nodes[0]).call(&count));
    let digests = |cluster: &Cluster| {
        succeed(cluster, &["backup", "backup.rdb", "--cacert", &site.path("ca.crt")]);
        digests_in(&std::fs::read(cluster.directory().join("backup.rdb")).expect("it was written"))
    };
    // Some keys expire between the two backups.
    let keys = || differing_keys(&digests(source), &digests(standby));
    eventually_with_backoff(LONG_WAIT, || format!("step {step}: {:?} are equal", keys()), || keys().is_empty());
}

/// Requests that are separated by `;`, and must succeed.
fn run(client: &mut Client, lines: &str) {
    for line in lines.split(';') {
        let reply = client.try_call(&line.split(' ').collect::<Vec<_>>()).expect("a reply");
        assert!(!matches!(reply, Reply::Error(_)), "{line:.80}: {reply:?}");
    }
}
