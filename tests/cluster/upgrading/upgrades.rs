//! Rolling upgrades from the last release, feature levels, and builds whose key hashes differ. `harness/builds.rs`
//! says which binaries run.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_raft::known_level;

use crate::harness::builds::{Build, level_at, start_as, start_cluster, wait_all_ready, wait_for_latest_level};
use crate::harness::fixtures::{check_keys, unpack, unpack_archive};
use crate::harness::length::{ByLength, is_long};
use crate::harness::membership::{address, operate};
use crate::harness::proxies::prepare_proxy;
use crate::harness::queries::{wait_for_reply, wait_ready};
use crate::harness::requests::read;
use crate::harness::snapshots::files_in;
use crate::harness::typed_load::TypedLoad;
use crate::harness::writers::{Written, check_nothing_lost, write_at_ease};
use crate::harness::{
    Cluster, ClusterClient, Connection, LIMIT, Node, Reply, encode, eventually, eventually_with_backoff,
};

/// The stages of a rolling upgrade at which the cluster is exercised.
const ROUNDS: [&str; 3] = ["one-upgraded", "two-upgraded", "all-upgraded"];

fn restart_as(cluster: &mut Cluster, node: usize, build: Build) {
    assert_eq!(cluster.nodes[node].stop(), Some(0));
    start_as(&mut cluster.nodes[node], build);
    wait_all_ready(cluster);
}

/// The slot and the group of a key that the writers use and `node` leads. Waits until the node leads a group.
fn slot_led_by(node: &Node) -> (String, String) {
    let mut found = None;
    let place = |number| {
        let answer = node.ask(&["CLUSTER", "HASHSLOT", &format!("c0:{number}")]);
        let [_, slot, _, group, _, leader] = answer.items() else { panic!("{answer:?}") };
        (leader.text() == address(node)).then(|| (slot.text(), group.text()))
    };
    let finds = || {
        found = (0..20).find_map(place);
        found.is_some()
    };
    eventually_with_backoff(LIMIT, || format!("it leads a group\n{}", node.log()), finds);
    found.expect("it was found")
}

/// Makes node `odd`, whose build differs from the others', exchange every kind of message with them.
fn exercise(cluster: &mut Cluster, odd: usize, round: &str) {
    let other = (odd + 1) % 3;
    // A slot moves in each direction.
    let [(odd_slot, odd_group), (slot, group)] = [odd, other].map(|node| slot_led_by(&cluster.nodes[node]));
    for (slot, to) in [(odd_slot, group), (slot, odd_group)] {
        operate(&cluster.nodes[odd], &["move-slots", "--slots", &slot, "--to", &to]).expect("the slot moves");
    }

    // An election that needs both builds.
    cluster.nodes[other].kill();
    let mut client = cluster.client();
    let mut set = |key: &str, value: &[u8]| {
        let is_set = || matches!(client.call(&[b"SET", key.as_bytes(), value]), Ok(Reply::Simple(_)));
        eventually(LIMIT, || format!("{key} is set"), is_set);
    };
    (0..20).for_each(|number| set(&format!("{round}:{number}"), round.as_bytes()));
    cluster.nodes[other].start();
    wait_all_ready(cluster);

    // The node misses more than the log keeps, and is sent a snapshot.
    let installed = |node: &Node| node.log().matches("installed a snapshot").count();
    let before = installed(&cluster.nodes[odd]);
    while installed(&cluster.nodes[odd]) == before {
        assert_eq!(cluster.nodes[odd].stop(), Some(0));
        for _ in 0..60 {
            set("filler", &[b'.'; 100_000]);
            // Snapshots and purges are made ten times a second.
            std::thread::sleep(Duration::from_millis(20));
        }
        cluster.nodes[odd].start();
        wait_all_ready(cluster);
    }
}

fn check_rounds(cluster: &Cluster, rounds: &[&str]) {
    let mut client = cluster.client();
    for (round, number) in rounds.iter().flat_map(|round| (0..20).map(move |number| (round, number))) {
        assert_eq!(client.call(&["GET", &format!("{round}:{number}")]).expect("answers").text(), *round);
    }
}

#[test]
#[ignore = "long"]
fn nodes_of_release_0_8_are_upgraded_under_load_and_can_go_back_until_the_last_one_is() {
    let old = Build::Release08;
    let mut cluster = start_cluster(&[old; 3]);
    let stop = Arc::new(AtomicBool::new(false));
    let clients = write_at_ease(&stop, &cluster.ports(), Duration::from_millis(ByLength { short: 50, long: 2 }.get()));
    let rounds = ByLength { short: vec!["two-upgraded"], long: ROUNDS.to_vec() }.get();
    let exercise_if_chosen = |cluster: &mut Cluster, odd, round| {
        if rounds.contains(&round) {
            exercise(cluster, odd, round);
        }
    };
    let typed_load = TypedLoad::start(&stop, &cluster.ports());
    restart_as(&mut cluster, 0, Build::OtherHash);
    exercise_if_chosen(&mut cluster, 0, "one-upgraded");
    restart_as(&mut cluster, 1, Build::Current);
    exercise_if_chosen(&mut cluster, 2, "two-upgraded");

    // Node 1 is stopped to go back, so the level must not rise although node 2 was the last to run the old release.
    assert_eq!(cluster.nodes[1].stop(), Some(0));
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    start_as(&mut cluster.nodes[2], Build::Current);
    eventually(LIMIT, || cluster.nodes[2].log(), || cluster.nodes[2].is_ready());
    start_as(&mut cluster.nodes[1], old);
    wait_all_ready(&cluster);
    restart_as(&mut cluster, 0, old);
    restart_as(&mut cluster, 0, Build::Current);
    assert_eq!(cluster.nodes.iter().map(level_at).collect::<Vec<_>>(), [old.level(); 3]);

    restart_as(&mut cluster, 1, Build::OtherHash);
    wait_for_latest_level(&cluster);
    let events = operate(&cluster.nodes[0], &["events"]).expect("the node answers");
    assert!(events.contains(&format!("entries are written at feature level {}", known_level())), "{events}");
    exercise_if_chosen(&mut cluster, 1, "all-upgraded");

    stop.store(true, Ordering::Relaxed);
    let written: Vec<Written> = clients.into_iter().map(|client| client.join().expect("no client fails")).collect();
    check_nothing_lost(&cluster, &written);
    typed_load.check(&cluster);
    check_rounds(&cluster, &rounds);
    let sum = |count: fn(&Written) -> u64| written.iter().map(count).sum::<u64>();
    let writes = sum(|written| written.keys.values().map(|(last, _)| *last).max().unwrap_or(0));
    let errors = sum(|written| written.errors.len() as u64);
    let unknown = sum(|written| written.unknown as u64);
    println!("{writes} writes, {errors} answered with an error, {unknown} with an unknown outcome, none lost");
    assert!(writes > 100 && !cluster.nodes.iter().any(|node| node.log().contains("requirepass differs")));
}

#[test]
#[ignore = "long"]
fn nodes_of_release_0_8_and_upgraded_ones_forward_requests_to_each_other() {
    let old = Build::Release08;
    let mut cluster = Cluster::prepare(3, &["--cluster-enabled", "no", "--groups", "3"]);
    cluster.nodes.iter_mut().for_each(|node| start_as(node, old));
    wait_all_ready(&cluster);
    let stop = Arc::new(AtomicBool::new(false));
    let load = TypedLoad::start(&stop, &cluster.ports());
    let large = "0123456789".repeat(60_000);
    for upgraded in 0..3 {
        restart_as(&mut cluster, upgraded, Build::Current);
        // The short form checks only the first mix of releases.
        if upgraded > 0 && !is_long() {
            continue;
        }
        // Both releases lead a group.
        cluster.nodes.iter().for_each(|node| drop(slot_led_by(node)));
        for (port, key) in cluster.ports().into_iter().flat_map(|port| ["a", "b", "c"].map(|key| (port, key))) {
            let mut client = ClusterClient::new(&[port]);
            let requests = [&["MULTI"][..], &["SET", key, &large], &["GET", key], &["EXEC"], &["GET", key]];
            let [.., executed, got] = requests.map(|words| read(&cluster, &mut client, words).text());
            assert!(executed == format!("OK {large}") && got == large, "{key} at {port}: {executed:.80}, {got:.80}");
            check_mixed_pipeline(port, key);
        }
    }
    wait_for_latest_level(&cluster);
    stop.store(true, Ordering::Relaxed);
    load.check(&cluster);
}

/// Plain commands, scripts and a transaction in one write. The old release must get only calls that it can decode.
fn check_mixed_pipeline(port: u16, key: &str) {
    let pipeline: [(&[&str], &str); 9] = [
        (&["SET", key, "1"], "OK"),
        (&["EVAL", "return redis.call('incr', KEYS[1])", "1", key], "2"),
        (&["GET", key], "2"),
        (&["MULTI"], "OK"),
        (&["INCR", key], "QUEUED"),
        (&["EXEC"], "3"),
        (&["PUBLISH", "news", "hello"], "0"),
        (&["INCR", key], "4"),
        (&["EVAL_RO", "return redis.call('get', KEYS[1])", "1", key], "4"),
    ];
    let request: Vec<u8> = pipeline.iter().flat_map(|(words, _)| encode(words)).collect();
    let mut connection = Connection::open(port).expect("the node listens");
    let mut replies = Vec::new();
    // A leadership that is still moving after the restart may fail a request.
    let is_served = || {
        connection.send_raw(&request).expect("the node reads");
        replies = pipeline.iter().map(|_| connection.receive().expect("the node answers").text()).collect();
        !replies.iter().any(|reply| reply.contains("CLUSTERDOWN") || reply.contains("TRYAGAIN"))
    };
    eventually(LIMIT, || format!("a pipeline on {key} is served at {port}"), is_served);
    assert_eq!(replies, pipeline.map(|(_, expected)| expected), "{key} at {port}");
}

#[test]
#[ignore = "long"]
fn the_first_write_of_level_2_after_a_start_is_never_refused() {
    let (upgraded, _) = unpack("single.tar.xz", 1);
    for mut cluster in [upgraded, Cluster::prepare(1, &[]), Cluster::prepare(3, &[])] {
        // The first start founds or upgrades the cluster; the second is a restart.
        for bit in ["0", "1"] {
            cluster.nodes.iter_mut().for_each(Node::start);
            let mut client = cluster.client();
            let mut answer = String::new();
            let is_served = || {
                answer = client.call(&["SETBIT", "bits", bit, "1"]).map_or(String::new(), |reply| reply.text());
                !answer.is_empty() && !answer.starts_with("LOADING") && !answer.starts_with("CLUSTERDOWN")
            };
            eventually(LIMIT, || cluster.nodes[0].log(), is_served);
            assert!(answer.parse::<u8>().is_ok(), "{answer}");
            cluster.nodes.iter_mut().for_each(Node::kill);
        }
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_level_waits_for_a_proxy_of_the_earlier_release() {
    let old = Build::Release08;
    let mut cluster = Cluster::prepare(1, &["--cluster-enabled", "no"]);
    start_as(&mut cluster.nodes[0], old);
    cluster.wait_ready();
    let mut proxy = prepare_proxy(&cluster, &[]);
    start_as(&mut proxy, old);
    wait_ready(&proxy);
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    start_as(&mut cluster.nodes[0], Build::Current);
    // With an expiry, to let the time pass in which the level would rise.
    wait_for_reply(&proxy, "SET k v PX 2000", "OK");
    wait_for_reply(&proxy, "EXISTS k", "0");
    assert_eq!(level_at(&cluster.nodes[0]), old.level());
    assert_eq!(proxy.stop(), Some(0));
    wait_for_latest_level(&cluster);
}

#[test]
#[ignore = "long"]
fn a_new_cluster_starts_at_the_latest_level_and_refuses_earlier_releases() {
    let mut cluster = start_cluster(&[Build::Current, Build::OtherHash, Build::Current]);
    assert_eq!(cluster.nodes.iter().map(level_at).collect::<Vec<_>>(), [Build::Current.level(); 3]);
    let joiner = cluster.add(&["--join", &address(&cluster.nodes[0])]);
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    let old = Build::Release08;
    for node in [joiner, 2] {
        let node = &mut cluster.nodes[node];
        start_as(node, old);
        assert_eq!(node.wait(LIMIT), Some(1));
        let refusal =
            format!("is at feature level {}, this version knows {}: upgrade this node", known_level(), old.level());
        assert!(node.log().contains(&refusal), "{}", node.log());
    }
    let events = operate(&cluster.nodes[0], &["events"]).unwrap();
    assert!(!events.contains("joined") && !events.contains("feature level"), "{events}");
    [joiner, 2].into_iter().for_each(|node| start_as(&mut cluster.nodes[node], Build::OtherHash));
    cluster.wait_ready();
}

#[test]
#[ignore = "long"]
fn a_cluster_founded_with_a_node_of_an_earlier_release_starts_at_its_level() {
    let old = Build::Release08;
    // The first node writes the founding plan.
    for place in [0, 1] {
        let mut builds = [Build::OtherHash; 2];
        builds[place] = old;
        let mut cluster = start_cluster(&builds);
        assert_eq!(cluster.client().call(&["SET", "key", "value"]).unwrap().text(), "OK");
        assert_eq!(cluster.nodes.iter().map(level_at).collect::<Vec<_>>(), [old.level(); 2]);
        restart_as(&mut cluster, place, Build::Current);
        wait_for_latest_level(&cluster);
    }
}

#[test]
#[ignore = "long"]
fn directories_of_release_0_1_rise_to_the_latest_level_and_open_again_whatever_the_builds_hashes() {
    let (mut cluster, keys) = unpack("cluster.tar.xz", 3);
    let magic = format!("KVSNAP{:02}", known_level());
    let [usual, other] = [Build::Current, Build::OtherHash];
    for builds in [[usual, other, other], [other, usual, other]] {
        for (node, build) in cluster.nodes.iter_mut().zip(builds) {
            node.flags.extend(["--log-bytes-max".to_owned(), "1mb".to_owned()]);
            start_as(node, build);
            node.remove_flag("--log-bytes-max");
        }
        cluster.wait_ready();
        wait_for_latest_level(&cluster);
        check_keys(&cluster, &keys);
        // The next start loads snapshots that were written at that level, in the order of another hash.
        let mut client = cluster.client();
        let has_snapshot =
            |node: &Node| files_in(&node.directory).values().any(|file| file.starts_with(magic.as_bytes()));
        let fill = || {
            (0..5).for_each(|_| drop(client.call(&[&b"SET"[..], b"filler", &[b'.'; 200_000]])));
            cluster.nodes.iter().all(has_snapshot)
        };
        eventually(LIMIT, || "every node writes a snapshot".to_owned(), fill);
        eventually(LIMIT, String::new, || matches!(client.call(&["DEL", "filler"]), Ok(Reply::Integer(_))));
        cluster.nodes.iter_mut().for_each(Node::kill);
    }
}

fn check_refused_as_newer(node: &mut Node, reason: &str) {
    let logged = node.log().len();
    start_as(node, Build::Current);
    assert_eq!(node.wait(LIMIT), Some(1));
    let log = &node.log()[logged..];
    assert!(log.contains("written by a newer Kvorum") && log.contains(reason), "{log}");
    assert!(["damage", "corrupt", "directory away"].iter().all(|word| !log.contains(word)), "{log}");
}

#[test]
#[ignore = "long"]
fn a_file_of_a_newer_format_is_reported_as_such_and_kept() {
    let mut segment = [&b"KVORUMWL"[..], &2u32.to_le_bytes(), &[0; 8]].concat();
    segment.extend(crc32fast::hash(&segment).to_le_bytes());
    let next = Build::Next.level();
    let magic = format!("KVSNAP{next:02}");
    let version = format!("format version {next}");
    for (name, start, reason) in [
        ("node.kvn", &b"KVNODE02"[..], "format version 2"),
        ("/wal-", &segment, "format version 2"),
        ("groups/0-", magic.as_bytes(), &version),
        ("groups/2-", magic.as_bytes(), &version),
    ] {
        let (mut cluster, _) = unpack_archive("release-0.8/cluster.tar.xz", 3, &[]);
        let mut files = files_in(&cluster.nodes[0].directory).into_iter();
        let (path, mut bytes) = files.rfind(|(path, _)| path.to_string_lossy().contains(name)).unwrap();
        bytes[..start.len()].copy_from_slice(start);
        fs::write(&path, &bytes).unwrap();
        check_refused_as_newer(&mut cluster.nodes[0], reason);
        assert!(fs::read(&path).unwrap() == bytes, "{} was changed", path.display());
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_directory_or_an_entry_of_a_higher_feature_level_is_reported_as_newer() {
    let mut cluster = start_cluster(&[Build::Current]);
    let node_file = cluster.nodes[0].directory.join("node.kvn");
    let before_the_rise = fs::read(&node_file).unwrap();
    restart_as(&mut cluster, 0, Build::Next);
    let node = &mut cluster.nodes[0];
    eventually(LIMIT, || node.log(), || level_at(node) == Build::Next.level());
    assert_eq!(node.ask(&["SET", "key", "value"]).text(), "OK");
    assert_eq!(node.stop(), Some(0));
    let before = files_in(&node.directory);
    let reason = format!("feature level {}, this version knows {}", Build::Next.level(), known_level());
    check_refused_as_newer(node, &reason);
    assert!(files_in(&node.directory) == before, "the directory was changed");

    // As after a crash before the node file was written: only the log shows the level.
    fs::write(&node_file, before_the_rise).unwrap();
    check_refused_as_newer(node, &reason);
    start_as(node, Build::Next);
    wait_all_ready(&cluster);
    assert_eq!(cluster.nodes[0].ask(&["GET", "key"]).text(), "value");
}
