//! A standby needs few copies, gives up no keys for one that cannot fit, and can be promoted whatever becomes of it.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::harness::cgroup::{Cgroup, check_within_limit, start_limited};
use crate::harness::flags::{PLAIN, SMALL_FILES, SPREAD};
use crate::harness::membership::status;
use crate::harness::moves::place;
use crate::harness::queries::{call, say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::requests::{connect, exchange};
use crate::harness::spilling::{DIRECTORY, figure};
use crate::harness::standby::{
    FORGETFUL, ONE_COPY, TOO_SMALL, VALUE_BYTES, catch_up, check_equal, start_standby, url_of, wait_for_trouble,
    write_mib,
};
use crate::harness::transfer::{fail, succeed};
use crate::harness::{Cluster, LIMIT, Node, Reply, encode, eventually_with_backoff};

const LIMIT_MIB: u64 = 128;
/// With this, a copy takes several seconds.
const ROUND_TRIP: Duration = Duration::from_millis(100);
const WRITE_PAUSE: Duration = Duration::from_millis(25);

#[test]
#[ignore = "long"]
fn no_group_gives_up_its_keys_unless_the_copies_of_all_groups_fit() {
    let source = Cluster::start(1, &[FORGETFUL, &["--groups", "3"]].concat());
    let relay = Relay::start(&source.nodes[0], Duration::ZERO);
    write_mib(&source.nodes[0], 0..4);
    let standby = start_standby(1, &url_of([relay.address]), &["--groups", "3", "--maxmemory", "16mb"]);
    let node = &standby.nodes[0];
    let key_count = say(node, "DBSIZE");
    relay.cut();
    // Any one group's growth would fit.
    write_mib(&source.nodes[0], 4..24);
    relay.lead_to(&source.nodes[0]);
    let refusal_count = || node.log().matches("exceeds maxmemory").count();
    eventually_with_backoff(LIMIT, || node.log_tail(), || refusal_count() >= 3);
    relay.cut();
    assert_eq!(say(node, "DBSIZE"), key_count, "{}", node.log_tail());
    succeed(&standby, &["cluster", "promote", "--force", "--yes"]);
    assert_eq!(say(node, "DBSIZE"), key_count);
}

#[test]
#[ignore = "long"]
fn a_new_copy_takes_the_memory_of_all_old_keys_and_leaves_them_if_it_cannot_fit() {
    let source = Cluster::start(1, &[FORGETFUL, &["--groups", "2"]].concat());
    let node = &source.nodes[0];
    let value = "v".repeat(5 << 20);
    let key_in =
        |group: &str| (0..99).map(|key| key.to_string()).find(|key| place(&source, 0, key).unwrap().1 == group);
    let [first, second] = ["1", "2"].map(|group| key_in(group).unwrap());
    assert_eq!(call(node, &["SET", &second, &value]), "OK");
    let relay = Relay::start(node, Duration::ZERO);
    let standby = start_standby(1, &url_of([relay.address]), &["--maxmemory", "6mb"]);
    let copy_after = |writes: &[&[&str]]| {
        relay.cut();
        wait_for_trouble(&standby.nodes[0], "cannot reach");
        writes.iter().for_each(|words| drop(call(node, words)));
        (0..8).for_each(|_| write_mib(node, 100..101));
        (0..64).for_each(|index| drop(say(node, &format!("DEL 100:{index}"))));
        relay.lead_to(node);
    };
    copy_after(&[&["DEL", &second], &["SET", &first, &value]]);
    assert_eq!(check_equal(&source, &standby), 2 * ONE_COPY);
    assert!(standby.nodes[0].log().contains("needs a new copy"), "{}", standby.nodes[0].log_tail());

    copy_after(&[&["SET", &second, &value]]);
    wait_for_trouble(&standby.nodes[0], "exceeds maxmemory");
    assert_eq!(call(&standby.nodes[0], &["KEYS", "*"]), first);
    assert_eq!(call(&standby.nodes[0], &["CONFIG", "SET", "maxmemory", "0"]), "OK");
    check_equal(&source, &standby);
}

#[test]
#[ignore = "long"]
fn a_standby_keeps_its_lists_if_only_strings_would_fit_with_its_spill_disk() {
    let source = Cluster::start(1, FORGETFUL);
    let client = &mut connect(&source.nodes[0]);
    let element = "v".repeat(VALUE_BYTES);
    let mut push_mib = |numbers: std::ops::Range<u64>| {
        for number in numbers {
            let request = encode(&["RPUSH", &number.to_string(), &element]);
            exchange(client, &vec![request; (1 << 20) / VALUE_BYTES]);
        }
    };
    push_mib(0..LIMIT_MIB / 4);
    let relay = Relay::start(&source.nodes[0], Duration::ZERO);
    let flags = ["--spill-max", "1gb", "--spill-dir", DIRECTORY, "--standby-of", &url_of([relay.address])];
    let standby = start_limited(1, LIMIT_MIB, &[PLAIN, &flags].concat());
    let node = &standby.nodes[0];
    catch_up(node);
    relay.cut();
    wait_for_trouble(node, "cannot reach");
    push_mib(LIMIT_MIB / 4..2 * LIMIT_MIB);
    relay.lead_to(&source.nodes[0]);
    wait_for_trouble(node, TOO_SMALL);
    succeed(&standby, &["cluster", "promote", "--force", "--yes"]);
    assert_eq!(say(node, "DBSIZE"), (LIMIT_MIB / 4).to_string());
}

#[test]
#[ignore = "ci"]
fn ci_a_standby_that_restarts_during_a_copy_is_promoted_only_without_the_slots_that_it_names() {
    let mut source = Cluster::start(1, &["--groups", "3"]);
    write_mib(&source.nodes[0], 0..9);
    let keys: Vec<_> = (0..64).map(|index| format!("0:{index}")).collect();
    let groups: Vec<_> = keys.iter().map(|key| place(&source, 0, key).unwrap().1).collect();
    // The first of the source's groups fits, and the second stops halfway.
    let mut standby =
        Cluster::prepare(1, &["--standby-of", &url_of([source.nodes[0].address()]), "--maxmemory", "2mb"]);
    standby.nodes[0].start();
    wait_for_trouble(&standby.nodes[0], "exceeds maxmemory");
    source.nodes[0].kill();
    standby.nodes[0].kill();
    standby.nodes[0].replace_flag("--maxmemory", "1gb");
    standby.nodes[0].start();
    wait_for_trouble(&standby.nodes[0], "cannot reach");

    let refusal = fail(&standby, &["cluster", "promote", "--force", "--yes"], "-1023 are missing");
    assert!(
        refusal.contains("--accept-missing") && say(&standby.nodes[0], "DBSIZE").starts_with("LOADING"),
        "{refusal}"
    );
    let named = status(&standby.nodes[0])["pair"]["link"]["missing_slots"].as_str().unwrap().to_owned();
    let printed = succeed(&standby, &["cluster", "promote", "--force", "--accept-missing", "--yes"]);
    assert!(printed.contains(&format!("ALL KEYS of slots {named} are missing")), "{printed}");
    for (key, group) in keys.iter().zip(groups) {
        let length = if group == "1" { VALUE_BYTES } else { 0 };
        assert_eq!(say(&standby.nodes[0], &format!("APPEND {key} x")), (length + 1).to_string(), "{key}");
    }
}

#[test]
#[ignore = "long"]
fn one_copy_is_enough_for_a_full_cache_that_is_written_meanwhile() {
    let flags = [PLAIN, &["--storage", "memory", "--maxmemory-policy", "allkeys-lru"]].concat();
    let mut source = start_limited(1, LIMIT_MIB, &flags);
    write_mib(&source.nodes[0], 0..LIMIT_MIB);
    assert!(figure(&source.nodes[0], "evicted_keys") > 0);
    let mut standby =
        copy_under_writes(&source, |url| start_limited(1, LIMIT_MIB, &[&flags[..], &["--standby-of", url]].concat()));
    check_within_limit(&mut source.nodes[0]);
    check_within_limit(&mut standby.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_standby_with_more_groups_than_its_full_source_names_a_limit_with_which_it_catches_up() {
    let flags = ["--maxmemory-policy", "allkeys-lru", "--appendfsync", "no"];
    let source = start_limited(1, LIMIT_MIB, &[&flags[..], &["--groups", "2"]].concat());
    write_mib(&source.nodes[0], 0..LIMIT_MIB);
    let url = url_of([source.nodes[0].address()]);
    let mut standby = Cluster::prepare(1, &[&flags[..], &["--groups", "32", "--standby-of", &url]].concat());
    let node = &mut standby.nodes[0];
    node.cgroup = Some(Cgroup::new(LIMIT_MIB));
    node.start();
    write_mib(&source.nodes[0], LIMIT_MIB..LIMIT_MIB + 16);
    wait_for_trouble(node, TOO_SMALL);
    let trouble = status(node)["pair"]["link"]["trouble"].as_str().unwrap().to_owned();
    let needed_mib: u64 = trouble.split(' ').find_map(|word| word.parse().ok()).expect(&trouble);
    assert!((LIMIT_MIB + 1..LIMIT_MIB * 3 / 2).contains(&needed_mib), "{trouble}");
    check_within_limit(node);

    node.stop();
    node.cgroup = Some(Cgroup::new(needed_mib));
    node.start();
    check_equal(&source, &standby);
}

#[test]
#[ignore = "long"]
fn one_copy_is_enough_although_it_outlasts_standby_log_bytes() {
    let source = Cluster::start(1, &[SMALL_FILES, &["--groups", "2", "--standby-log-bytes", "1mb"]].concat());
    write_mib(&source.nodes[0], 0..4);
    // The copy lasts until the standby is given the memory for it.
    let mut standby =
        Cluster::prepare(1, &["--standby-of", &url_of([source.nodes[0].address()]), "--maxmemory", "1kb"]);
    standby.nodes[0].start();
    wait_for_trouble(&standby.nodes[0], "exceeds maxmemory");
    for _ in 0..20 {
        write_mib(&source.nodes[0], 0..1);
        // The writes must take only a part of the link.
        std::thread::sleep(10 * WRITE_PAUSE);
    }
    wait_for_reply(&standby.nodes[0], "CONFIG SET maxmemory 0", "OK");
    assert_eq!(check_equal(&source, &standby), ONE_COPY, "{}", standby.nodes[0].log_tail());
}

#[test]
#[ignore = "long"]
fn a_group_that_is_ahead_leaves_the_memory_that_another_needs_for_its_copy() {
    let flags = ["--groups", "2", "--maxmemory", "48mb", "--maxmemory-policy", "allkeys-lru"];
    let source = Cluster::start(1, &flags);
    let tag_in =
        |group: &str| (0..99).map(|tag| format!("{{{tag}}}")).find(|tag| place(&source, 0, tag).unwrap().1 == group);
    let client = &mut connect(&source.nodes[0]);
    let value = "v".repeat(VALUE_BYTES);
    let mut write = |tag: &str, mib: usize| {
        for part in 0..mib {
            let requests: Vec<_> = (0..64).map(|key| encode(&["SET", &format!("{tag}{part}:{key}"), &value])).collect();
            assert!(exchange(client, &requests).iter().all(|reply| reply.text() == "OK"));
        }
    };
    write(&tag_in("1").unwrap(), 50);
    // The empty group is copied at once. It then grows, and the other's evictions wait behind its copy.
    let relay = Relay::start(&source.nodes[0], 4 * ROUND_TRIP);
    let mut standby = Cluster::prepare(1, &[&flags[..], &["--standby-of", &url_of([relay.address])]].concat());
    standby.nodes[0].start();
    let node = &standby.nodes[0];
    eventually_with_backoff(LIMIT, || node.log_tail(), || node.log().contains("loading a copy"));
    write(&tag_in("2").unwrap(), 24);
    assert_eq!(catch_up(node), ONE_COPY, "{}", node.log_tail());
    assert!(!node.log().contains("taken again"), "{}", node.log_tail());
    check_digests(&source.nodes[0], node);
}

#[test]
#[ignore = "long"]
fn a_copy_that_cannot_fit_is_taken_again_when_the_source_has_shrunk() {
    let source = Cluster::start(1, &[]);
    write_mib(&source.nodes[0], 0..6);
    let mut standby =
        Cluster::prepare(1, &["--standby-of", &url_of([source.nodes[0].address()]), "--maxmemory", "1mb"]);
    standby.nodes[0].start();
    wait_for_trouble(&standby.nodes[0], "exceeds maxmemory");
    assert_eq!(say(&source.nodes[0], "FLUSHALL"), "OK");
    write_mib(&source.nodes[0], 6..7);
    check_equal(&source, &standby);
}

#[test]
#[ignore = "long"]
fn many_writes_to_cold_strings_need_no_copy() {
    let flags = [PLAIN, &["--spill-max", "1gb", "--spill-dir", DIRECTORY]].concat();
    let mut source = start_limited(1, LIMIT_MIB, &flags);
    let client = &mut connect(&source.nodes[0]);
    let value = "v".repeat(40_000);
    let requests = |command: &str, numbers: std::ops::Range<usize>, value: &str| -> Vec<_> {
        numbers.map(|number| encode(&[command, &format!("k{number}"), value])).collect()
    };
    (0..80).for_each(|part| drop(exchange(client, &requests("SET", 50 * part..50 * (part + 1), &value))));
    let url = url_of([source.nodes[0].address()]);
    let mut standby = start_limited(1, LIMIT_MIB, &[&flags[..], &["--standby-of", url.as_str()]].concat());
    let transaction = [vec![encode(&["MULTI"])], requests("APPEND", 2100..2400, "x"), vec![encode(&["EXEC"])]].concat();
    for requests in [requests("APPEND", 0..600, "x"), requests("APPEND", 600..2100, "x"), transaction] {
        assert!(!exchange(client, &requests).iter().any(|reply| matches!(reply, Reply::Error(_))));
        assert_eq!(catch_up(&standby.nodes[0]), ONE_COPY, "{}", standby.nodes[0].log_tail());
    }
    check_digests(&source.nodes[0], &standby.nodes[0]);
    check_within_limit(&mut source.nodes[0]);
    check_within_limit(&mut standby.nodes[0]);
}

#[test]
#[ignore = "ci"]
fn ci_a_source_with_spread_and_one_group_can_have_a_standby_with_several() {
    let source = Cluster::start(1, &[SPREAD, &["--groups", "1"]].concat());
    let write = |value: &str| {
        let pairs: String = (0..40).map(|number| format!(" cache:{number} {value} {value}{number} 1")).collect();
        wait_for_reply(&source.nodes[0], &format!("MSET{pairs}"), "OK");
        assert_eq!(say(&source.nodes[0], &format!("RENAME {value}1 {value}2")), "OK");
    };
    write("copied");
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), &[PLAIN, &["--groups", "3"]].concat());
    write("logged");
    assert_eq!(check_equal(&source, &standby), ONE_COPY);
}

/// Founds a distant standby, and writes to the source until that has caught up. Both have one group.
fn copy_under_writes(source: &Cluster, start: impl FnOnce(&str) -> Cluster) -> Cluster {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let relay = Relay::start(&source.nodes[0], ROUND_TRIP);
    let is_stopped = &AtomicBool::new(false);
    let mut client = connect(&source.nodes[0]);
    let value = "w".repeat(VALUE_BYTES);
    let standby = std::thread::scope(|scope| {
        let _stop = Stop(is_stopped);
        scope.spawn(move || {
            for number in (0_u64..).take_while(|_| !is_stopped.load(Relaxed)) {
                assert_eq!(client.call(&["SET", &format!("new:{number}"), &value]).expect("a reply").text(), "OK");
                std::thread::sleep(WRITE_PAUSE);
            }
        });
        let standby = start(&url_of([relay.address]));
        assert_eq!(catch_up(&standby.nodes[0]), ONE_COPY, "{}", standby.nodes[0].log_tail());
        standby
    });
    check_digests(&source.nodes[0], &standby.nodes[0]);
    standby
}

fn check_digests(source: &Node, standby: &Node) {
    let is_equal = || call(source, &["DEBUG", "DIGEST"]) == call(standby, &["DEBUG", "DIGEST"]);
    eventually_with_backoff(LIMIT, || format!("equal digests\n{}", standby.log_tail()), is_equal);
}
