//! Directories of release 0.5 open whole, and what was under way in them goes on. `tests/fixtures/release-0.5/make.py`
//! says what they hold.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::stored_data::{check_backup, check_recorded_fixture_with, check_rules_and_indexes};
use crate::harness::builds::wait_for_latest_level;
use crate::harness::fixtures::{check_answers, listen_at, unpack_archive, unpack_clusters};
use crate::harness::flags::PLAIN;
use crate::harness::membership::{operate, status};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::requests::read;
use crate::harness::spilling::{DIRECTORY, figure};
use crate::harness::standby::{catch_up, check_equal};
use crate::harness::{Cluster, LIMIT, Node, encode, eventually, read_reply, skip};

const STAGES: [&str; 2] = ["before", "after"];
/// Where the standby of `pair.tar.xz` looks for its source.
const SOURCE_PORT: u16 = 9905;
/// Where the nodes of `migration.tar.xz` look for each shard, and a key of that shard whose value is 1.
const SHARDS: [(u16, &str); 3] = [(9907, "{b}counter"), (9908, "{c}counter"), (9909, "{a}counter")];

/// The stored rules between keys of different key slots follow new samples. This changes no recorded answer.
fn check_rules_across_slots(cluster: &Cluster) {
    let mut client = cluster.client();
    for stage in STAGES {
        read(cluster, &mut client, &["TS.ADD", &format!("{stage}:open"), "100", "1", "ON_DUPLICATE", "LAST"]);
        assert_eq!(read(cluster, &mut client, &["TS.RANGE", &format!("{stage}:open-sum"), "-", "+"]).text(), "0 42");
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_directories_of_a_spread_cluster_of_release_0_5_open_with_every_key_in_its_place() {
    // The nodes are given no prefixes, so those are the stored ones.
    check_recorded_fixture_with("release-0.5/spread.tar.xz", 3, PLAIN, |cluster| {
        check_rules_and_indexes(cluster);
        check_rules_across_slots(cluster);
        let mut client = cluster.client();
        let mut group_count = |prefix: &str| {
            let place = |number| read(cluster, &mut client, &["CLUSTER", "HASHSLOT", &format!("{prefix}{number}")]);
            let groups = (0..40).map(place).map(|place| place.items()[3].text());
            groups.collect::<BTreeSet<_>>().len()
        };
        assert_eq!([group_count("cache:"), group_count("home:")], [3, 1]);
    });
}

#[test]
#[ignore = "ci"]
fn ci_the_strings_that_release_0_5_had_spilled_are_whole_and_spill_again() {
    if !cfg!(target_os = "linux") {
        return skip("Linux, to spill");
    }
    let flags = [PLAIN, &["--memory-limit", "64mb", "--spill-max", "1gb", "--spill-dir", DIRECTORY]].concat();
    check_recorded_fixture_with("release-0.5/spilled.tar.xz", 1, &flags, |cluster| {
        check_rules_across_slots(cluster);
        let node = &cluster.nodes[0];
        assert!(figure(node, "spill_cold_keys") > 0 && figure(node, "spill_reads") > 0, "{}", say(node, "INFO"));
    });
}

#[test]
#[ignore = "long"]
fn a_backup_from_the_directories_of_release_0_5_has_what_their_nodes_serve() {
    check_backup("release-0.5/spread.tar.xz", 3, PLAIN);
    check_backup("release-0.5/spilled.tar.xz", 1, PLAIN);
}

#[test]
#[ignore = "long"]
fn a_standby_of_release_0_5_resumes_without_a_copy_and_can_be_promoted() {
    let relay = Relay::cut_at(listen_at(SOURCE_PORT), Duration::ZERO);
    let ([mut source, mut standby], listings) = unpack_clusters("release-0.5/pair.tar.xz", &[]);

    // The standby is upgraded first. It serves what it had, while its source is away.
    for (cluster, answers) in [(&mut standby, "standby.resp"), (&mut source, "answers.resp")] {
        cluster.nodes[0].start();
        cluster.wait_ready();
        wait_for_latest_level(cluster);
        check_answers(cluster, &listings[answers]);
    }
    assert_eq!(say(&standby.nodes[0], "EXISTS {b}missed:last"), "0");
    assert!(say(&standby.nodes[0], "SET key value").starts_with("READONLY"));
    let copied_slots = status(&standby.nodes[0])["pair"]["link"]["copied_slots"].as_u64();

    // It reads the rest of the log that release 0.5 wrote, and then entries of today's level.
    relay.lead_to(&source.nodes[0]);
    catch_up(&standby.nodes[0]);
    check_answers(&standby, &listings["answers.resp"]);
    check_rules_and_indexes(&source);
    assert_eq!(Some(check_equal(&source, &standby)), copied_slots);

    operate(&standby.nodes[0], &["promote", "--yes"]).expect("the standby is promoted");
    wait_for_reply(&standby.nodes[0], "INCR {b}missed:last", "2");
    check_equal(&standby, &source);
}

#[test]
#[ignore = "long"]
fn a_migration_from_a_redis_cluster_that_release_0_5_began_resumes_and_is_cut_over() {
    let listeners = SHARDS.map(|(port, _)| listen_at(port));
    listeners.iter().for_each(|listener| listener.set_nonblocking(true).unwrap());
    let (mut cluster, listings) = unpack_archive("release-0.5/migration.tar.xz", 3, &[]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    wait_for_latest_level(&cluster);
    check_answers(&cluster, &listings["answers.resp"]);
    let mut client = cluster.client();
    assert!(client.call(&["SET", "key", "value"]).unwrap().text().starts_with("READONLY"));

    // The shards offer no new copy. A write that is applied twice shows in a counter, a list or a stream.
    let has_resumed = || {
        for (number, (listener, (_, counter))) in listeners.iter().zip(SHARDS).enumerate() {
            while let Ok((link, _)) = listener.accept() {
                let layout = listings[&format!("shard-{number}.resp")].clone();
                let backlog = [&listings[&format!("shard-{number}.backlog")][..], &encode(&["INCR", counter])].concat();
                std::thread::spawn(move || serve_as_shard(link, &layout, &backlog));
            }
        }
        SHARDS.iter().all(|(_, counter)| client.call(&["GET", counter]).is_ok_and(|reply| reply.text() == "2"))
    };
    eventually(LIMIT, || cluster.nodes.iter().map(Node::log).collect(), has_resumed);

    wait_for_reply(&cluster.nodes[0], "REPLICAOF NO ONE", "OK");
    for (_, counter) in SHARDS {
        assert_eq!(read(&cluster, &mut client, &["SET", counter, "1", "GET"]).text(), "2");
    }
    check_answers(&cluster, &listings["answers.resp"]);
}

/// Answers as the recorded shard did, until the node closes the connection. `backlog` is a PSYNC and the stream from
/// its offset on. Each group resumes at an offset of its own.
fn serve_as_shard(mut link: TcpStream, layout: &[u8], mut backlog: &[u8]) -> io::Result<()> {
    link.set_nonblocking(false)?;
    let mut reader = BufReader::new(link.try_clone()?);
    let first = read_reply(&mut backlog)?.text();
    let (psync, first_offset) = first.rsplit_once(' ').expect("a PSYNC");
    let stream_from = |request: &str| {
        let offset: usize = request.strip_prefix(psync)?.trim_start().parse().ok()?;
        backlog.get(offset.checked_sub(first_offset.parse().expect("an offset"))?..)
    };
    loop {
        let request = read_reply(&mut reader)?.text();
        if let Some(stream) = stream_from(&request) {
            link.write_all(&[b"+CONTINUE\r\n", stream].concat())?;
            return io::copy(&mut reader, &mut io::sink()).map(drop);
        }
        assert!(!request.starts_with("PSYNC"), "{request} is outside the stream that begins at {first}");
        link.write_all(recorded_reply(layout, &request).unwrap_or(b"+OK\r\n"))?;
    }
}

fn recorded_reply<'a>(mut exchanges: &'a [u8], request: &str) -> Option<&'a [u8]> {
    loop {
        let is_wanted = read_reply(&mut exchanges).ok()?.text() == request;
        let reply = exchanges;
        read_reply(&mut exchanges).expect("a reply");
        if is_wanted {
            return Some(&reply[..reply.len() - exchanges.len()]);
        }
    }
}
