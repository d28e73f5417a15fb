//! Wall clocks that are wrong, and are set right. `tests/transfer/clocks.rs` has the same for data that leaves or
//! enters a cluster.

use crate::harness::clocks::{
    HOUR_SECONDS, LIFE_MS, Mortals, await_wall_time, check_near, is_near, now_ms, restart_all, start_with_clocks,
};
use crate::harness::flags::{PLAIN, SMALL_FILES};
use crate::harness::host::VIOLATION;
use crate::harness::membership::{address, homes, operate, take_leadership, wait_linked};
use crate::harness::proxies::prepare_proxy;
use crate::harness::queries::{say, wait_for_info, wait_for_page, wait_ready};
use crate::harness::requests::read;
use crate::harness::shim::Shim;
use crate::harness::snapshots::files_in;
use crate::harness::standby::{catch_up, start_standby, url_of};
use crate::harness::{Cluster, LIMIT, Node, Reply, eventually, requests};

const KEYS: usize = 60;
const TTL_SECONDS: &str = "1800";

/// § Written by a clock that is behind, they would expire at the first start of all nodes after it is put right. Which clocks a leader hears first is chance:
/// where it does not wait for all, this fails two times of three.
#[test]
#[ignore = "long"]
fn keys_outlive_a_clock_that_was_an_hour_behind_and_is_put_right() {
    let mut cluster = Cluster::prepare(3, &[]);
    let Some(shim) = Shim::build(cluster.directory(), "control") else { return };
    shim.load_into(&mut cluster.nodes[0]);
    shim.shift_wall_clock(-3600);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let mut client = cluster.client();
    let keys: Vec<String> = (0..KEYS).map(|number| format!("key:{number}")).collect();
    for key in &keys {
        assert_eq!(client.call(&["SET", key, "kept", "EX", TTL_SECONDS]).expect("answers"), Reply::Simple("OK".into()));
    }
    shim.shift_wall_clock(0);
    for node in &mut cluster.nodes {
        assert_eq!(node.stop(), Some(0));
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let mut client = cluster.client();
    let left = keys.iter().filter(|key| client.call(&["GET", key]).expect("answers").text() == "kept").count();
    assert_eq!(left, KEYS, "{VIOLATION}keys that are there, half an hour before they are due");
}

#[test]
#[ignore = "ci"]
fn ci_every_absolute_time_is_right_once_a_lone_nodes_clock_is_set_right() {
    for ahead_seconds in [HOUR_SECONDS, -HOUR_SECONDS] {
        let Some((cluster, clocks)) = start_with_clocks(&[ahead_seconds], &["--groups", "1"]) else { return };
        let node = &cluster.nodes[0];
        let old = Mortals::set(node, "old");
        clocks.set_all(0);
        await_wall_time(node, 0);
        old.check(node);
        check_times_that_are_taken(node);
        check_payloads(node);
        check_times_that_are_made(node);
    }
}

/// `@` stands for a time in milliseconds, and `#` for the same time in seconds.
fn check_times_that_are_taken(node: &Node) {
    const OF_KEYS: [&str; 9] = [
        "SET k v EXAT #",
        "SET k v PXAT @",
        "SET k v IFEQ v PXAT @",
        "GETEX k PXAT @",
        "MSETEX 1 k v EXAT #",
        "EXPIREAT k #",
        "PEXPIREAT k @",
        "MULTI ; PEXPIREAT k @ ; EXEC",
        "EVAL return(redis.call('set',KEYS[1],'v','pxat',ARGV[1])) 1 k @",
    ];
    const OF_FIELDS: [&str; 4] = [
        "HEXPIREAT h # FIELDS 1 f",
        "HPEXPIREAT h @ FIELDS 1 f",
        "HGETEX h PXAT @ FIELDS 1 f",
        "HSETEX h EXAT # FIELDS 1 f v",
    ];
    let mut connection = node.connect();
    let mut ask = |line: &str| requests::say(&mut connection, line);
    for (lines, reads) in [
        (&OF_KEYS[..], ["PTTL k", "PEXPIRETIME k", "EXPIRETIME k"]),
        (&OF_FIELDS[..], ["HPTTL h FIELDS 1 f", "HPEXPIRETIME h FIELDS 1 f", "HEXPIRETIME h FIELDS 1 f"]),
    ] {
        for (line, life_ms) in lines.iter().flat_map(|line| [(line, LIFE_MS), (line, -LIFE_MS)]) {
            let seconds = (now_ms() + life_ms) / 1000;
            let ms = (seconds * 1000).to_string();
            ask("SET k v ; HSET h f v");
            let reply = ask(&line.replace('@', &ms).replace('#', &seconds.to_string()));
            let [left, at_ms, at_seconds] = reads.map(&mut ask);
            if life_ms < 0 {
                assert_eq!(left, "-2", "{line} with a time that has passed: {reply}");
            } else {
                assert!(is_near(&left, life_ms), "{line} gives {left} ms: {reply}");
                assert_eq!([&at_ms, &at_seconds], [&ms, &seconds.to_string()], "{line}");
                // A script's read and a read behind a write take other paths.
                let words: Vec<_> = reads[1].split(' ').map(|word| format!("'{word}'")).collect();
                assert_eq!(ask(&format!("EVAL return(redis.call({})) 2 k h", words.join(","))), ms, "{line}");
                assert!(ask(&format!("SET other v ; {}", reads[1])).ends_with(&ms), "{line}");
            }
        }
    }
    let at = now_ms() + LIFE_MS;
    ask(&format!("INCREX n PXAT {at}"));
    assert_eq!(ask("PEXPIRETIME n"), at.to_string());
}

/// A payload has its fields' times by the wall clock, so that any other server can read it.
fn check_payloads(node: &Node) {
    let at = now_ms() + LIFE_MS;
    say(node, &format!("HSETEX dumped PXAT {at} FIELDS 1 f v"));
    let Reply::Bulk(payload) = node.ask(&["DUMP", "dumped"]) else { panic!("no payload") };
    assert_eq!(payload[1..9], at.to_le_bytes(), "the earliest expiry follows the type");
    let later = (at + 1).to_string();
    let words = [&b"RESTORE"[..], b"restored", later.as_bytes(), &payload, b"ABSTTL"];
    assert_eq!(node.connect().call(&words).unwrap().text(), "OK");
    assert_eq!(say(node, "HPEXPIRETIME restored FIELDS 1 f"), at.to_string());
    assert_eq!(say(node, "PEXPIRETIME restored"), later);
    check_near(node, "PTTL restored", LIFE_MS);
}

fn check_times_that_are_made(node: &Node) {
    let id = say(node, "XADD s * f v");
    assert!(is_near(id.split('-').next().unwrap(), now_ms()), "{id}");
    check_near(node, "TS.ADD t * 1", now_ms());
    check_near(node, "EVAL return(redis.call('time')[1]*1000) 0", now_ms());
    say(node, "CL.THROTTLE limited 0 1 1800");
    check_near(node, "PTTL limited", LIFE_MS);

    say(node, "XGROUP CREATE s g 0");
    say(node, "XREADGROUP GROUP g first STREAMS s >");
    // The client waits until the entry has been idle for long enough.
    let claimed = say(node, "XREADGROUP GROUP g second BLOCK 10000 CLAIM 100 STREAMS s >");
    assert!(claimed.contains(&id), "{claimed}");
    say(node, &format!("XCLAIM s g first 0 {id} TIME {}", now_ms() - 60_000));
    let pending = say(node, "XPENDING s g - + 1");
    assert!(is_near(pending.split(' ').nth(2).unwrap(), 60_000), "{pending}");
}

#[test]
#[ignore = "long"]
fn a_correction_outlasts_restarts_snapshots_and_a_change_of_leader() {
    for ahead_seconds in [&[HOUR_SECONDS][..], &[-HOUR_SECONDS], &[HOUR_SECONDS; 3], &[-HOUR_SECONDS; 3]] {
        let Some((mut cluster, clocks)) = start_with_clocks(ahead_seconds, SMALL_FILES) else { return };
        let old = Mortals::set(&cluster.nodes[0], "old");
        clocks.set_all(0);
        await_wall_time(&cluster.nodes[0], 0);
        let new = Mortals::set(&cluster.nodes[0], "new");
        let check = |node: &Node| {
            old.check(node);
            new.check(node);
            await_wall_time(node, 0);
        };
        if let [lost, other, _] = &mut cluster.nodes[..] {
            lost.kill();
            check(other);
            lost.start();
        }
        restart_all(&mut cluster);
        check(&cluster.nodes[0]);

        let node = &cluster.nodes[0];
        let has_snapshot = || {
            node.ask(&["SET", "old0-filler", &"x".repeat(300_000)]);
            files_in(&node.directory.join("groups")).keys().any(|path| !path.to_string_lossy().contains("groups/0-"))
        };
        eventually(LIMIT, || node.log_tail(), has_snapshot);
        restart_all(&mut cluster);
        check(&cluster.nodes[0]);
    }
}

#[test]
#[ignore = "long"]
fn a_restart_with_a_clock_that_is_behind_shortens_no_life_once_the_clock_is_set_right() {
    let Some((mut cluster, clocks)) = start_with_clocks(&[0], &[]) else { return };
    let old = Mortals::set(&cluster.nodes[0], "old");
    clocks.set_all(-HOUR_SECONDS);
    restart_all(&mut cluster);
    await_wall_time(&cluster.nodes[0], -HOUR_SECONDS);
    clocks.set_all(0);
    await_wall_time(&cluster.nodes[0], 0);
    restart_all(&mut cluster);
    old.check(&cluster.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_restart_with_a_clock_that_is_behind_shortens_no_life_if_the_clock_is_set_right_while_the_nodes_are_down() {
    for ahead_seconds in [&[0][..], &[0; 3]] {
        let Some((mut cluster, clocks)) = start_with_clocks(ahead_seconds, &[]) else { return };
        let old = Mortals::set(&cluster.nodes[0], "old");
        for ahead_seconds in [-HOUR_SECONDS, 0] {
            cluster.nodes.iter_mut().for_each(Node::kill);
            clocks.set_all(ahead_seconds);
            cluster.nodes.iter_mut().for_each(Node::start);
            cluster.wait_ready();
            await_wall_time(&cluster.nodes[0], ahead_seconds);
        }
        old.check(&cluster.nodes[0]);
    }
}

#[test]
#[ignore = "long"]
fn one_wrong_clock_of_three_changes_no_time_even_on_its_own_node() {
    for ahead_seconds in [HOUR_SECONDS, -HOUR_SECONDS] {
        let Some((mut cluster, _clocks)) = start_with_clocks(&[ahead_seconds, 0, 0], &[]) else { return };
        let old = Mortals::set(&cluster.nodes[0], "old");
        restart_all(&mut cluster);
        wait_linked(&cluster);
        take_leadership(&cluster.nodes[0]);
        old.check(&cluster.nodes[0]);
        check_near(&cluster.nodes[0], "EVAL return(redis.call('time')[1]*1000) 1 old0", now_ms());
    }
}

#[track_caller]
fn check_time_is_right(node: &Node) {
    let seconds: i64 = node.ask(&["TIME"]).items()[0].text().parse().expect("a number");
    assert!(is_near(&(1000 * seconds).to_string(), now_ms()), "{VIOLATION}TIME gives {seconds} at {} ms", now_ms());
}

#[test]
#[ignore = "long"]
fn a_proxy_with_a_wrong_clock_tells_the_time_of_its_servers_even_when_it_is_cut_off() {
    for (server_count, ahead_seconds) in [(1, -HOUR_SECONDS), (3, HOUR_SECONDS)] {
        let mut cluster = Cluster::start(server_count, PLAIN);
        let Some(shim) = Shim::build(cluster.directory(), "proxy") else { return };
        let mut proxy = prepare_proxy(&cluster, &[]);
        shim.load_into(&mut proxy);
        shim.shift_wall_clock(ahead_seconds);
        proxy.start();
        wait_ready(&proxy);
        check_time_is_right(&proxy);
        check_near(&proxy, "EVAL return(redis.call('time')[1]*1000) 0", now_ms());
        shim.shift_wall_clock(-ahead_seconds);
        check_time_is_right(&proxy);
        cluster.nodes.iter_mut().for_each(Node::kill);
        wait_for_page(&proxy, "/readyz", "cut off");
        check_time_is_right(&proxy);
    }
}

#[test]
#[ignore = "long"]
fn a_follower_with_a_wrong_clock_tells_the_time_of_its_group_while_the_third_node_is_down() {
    for ahead_seconds in [HOUR_SECONDS, -HOUR_SECONDS] {
        let Some((mut cluster, _clocks)) = start_with_clocks(&[0, ahead_seconds, 0], &[]) else { return };
        wait_linked(&cluster);
        take_leadership(&cluster.nodes[0]);
        await_wall_time(&cluster.nodes[1], 0);
        check_time_is_right(&cluster.nodes[1]);
        cluster.nodes[2].kill();
        for node in &cluster.nodes[..2] {
            wait_for_info(node, "cluster_connections:1");
            check_time_is_right(node);
        }
    }
}

#[test]
#[ignore = "long"]
fn one_wrong_clock_of_two_expires_nothing_early_while_the_third_node_is_down() {
    let Some((mut cluster, clocks)) = start_with_clocks(&[0; 3], &[]) else { return };
    cluster.nodes.iter_mut().for_each(Node::kill);
    // The nodes are down for three hours, and one of the two that come back has missed one of them.
    clocks.set_all(3 * HOUR_SECONDS);
    clocks.0[0].shift_wall_clock(2 * HOUR_SECONDS);
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    let born = Mortals::set(&cluster.nodes[0], "born");
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    clocks.set_all(3 * HOUR_SECONDS);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    for number in 0..8 {
        // The second downtime does not count, because it is shorter than the difference between the clocks.
        let left_ms: i64 =
            read(&cluster, &mut cluster.client(), &["PTTL", &format!("born{number}")]).text().parse().unwrap();
        assert!((born.left_ms() - 100..=LIFE_MS).contains(&left_ms), "{VIOLATION}born{number} has {left_ms} ms left");
    }
    await_wall_time(&cluster.nodes[0], 3 * HOUR_SECONDS);
}

#[test]
#[ignore = "long"]
fn keys_and_fields_keep_their_lives_as_they_move_between_groups_whose_clocks_differ() {
    let Some((mut cluster, clocks)) = start_with_clocks(&[0; 2], &["--groups", "2", "--replicas", "1"]) else { return };
    operate(&cluster.nodes[0], &["pause-rebalance"]).unwrap();
    // Only the group of the node that restarts takes the hour for a downtime.
    cluster.nodes[1].kill();
    clocks.set_all(HOUR_SECONDS);
    cluster.nodes[1].start();
    cluster.wait_ready();
    await_wall_time(&cluster.nodes[0], HOUR_SECONDS);
    clocks.set_all(0);
    await_wall_time(&cluster.nodes[0], 0);

    let mortals = Mortals::set(&cluster.nodes[0], "key");
    let fields: Vec<_> = (0..600).map(|number| format!("f{number} v")).collect();
    say(&cluster.nodes[0], &format!("HSETEX {{key0}}large PX {LIFE_MS} FIELDS 600 {}", fields.join(" ")));
    let standby =
        start_standby(1, &url_of(cluster.nodes.iter().map(Node::address)), &[PLAIN, &["--groups", "1"]].concat());
    let slot_of = |number| cluster.nodes[0].ask(&["CLUSTER", "HASHSLOT", &format!("key{number}")]).items()[1].text();
    let slots = (0..8).map(slot_of).collect::<Vec<_>>().join(",");
    let ahead = if homes(&cluster.nodes[0], 1, true) == [address(&cluster.nodes[1])] { "1" } else { "2" };
    for group in [if ahead == "1" { "2" } else { "1" }, ahead] {
        operate(&cluster.nodes[0], &["move-slots", "--slots", &slots, "--to", group]).unwrap();
        mortals.check(&cluster.nodes[0]);
        check_near(&cluster.nodes[0], "HPTTL {key0}large FIELDS 1 f599", mortals.left_ms());
    }
    catch_up(&standby.nodes[0]);
    mortals.check(&standby.nodes[0]);
    restart_all(&mut cluster);
    mortals.check(&cluster.nodes[0]);
}
