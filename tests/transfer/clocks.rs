//! Backups, imports, a followed Redis and a standby, where wall clocks were wrong and have been set right.

use crate::harness::clocks::{
    HOUR_SECONDS, LIFE_MS, Mortals, NOTICE_WAIT_MAX, await_wall_time, check_near, is_near, now_ms, prepare_with_clocks,
    restart_all, start_with_clocks,
};
use crate::harness::copies::{self, await_copy, follow};
use crate::harness::flags::PLAIN;
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::standby::{ONE_COPY, catch_up, url_of};
use crate::harness::transfer::{digests_in, digests_of, directories_of, recover, start_oracle, succeed};
use crate::harness::{Cluster, Node, eventually_with_backoff};

const WRONG_SECONDS: [i64; 2] = [HOUR_SECONDS, -HOUR_SECONDS];

#[test]
#[ignore = "long"]
fn backups_and_imports_have_wall_times() {
    for ahead_seconds in WRONG_SECONDS {
        let Some((cluster, clocks)) = start_with_clocks(&[ahead_seconds], &["--history", "1h"]) else { return };
        let node = &cluster.nodes[0];
        let mortals = Mortals::set(node, "key");
        clocks.set_all(0);
        await_wall_time(node, 0);
        let digests = digests_of(&cluster);
        let file = cluster.directory().join("backup.rdb").display().to_string();
        let other = Cluster::start(1, PLAIN);
        succeed(&other, &["import", &file]);
        mortals.check(&other.nodes[0]);

        assert_eq!(say(node, "FLUSHALL"), "OK");
        let (_, report) = recover(&directories_of(&cluster), &[]).unwrap();
        let before = report.split_once("--until ").expect(&report).1.split(' ').next().unwrap();
        let (recovered, report) = recover(&directories_of(&cluster), &["--until", before]).unwrap();
        assert_eq!(digests_in(&recovered), digests, "{report}");

        succeed(&cluster, &["import", &file]);
        mortals.check(node);
    }
}

#[test]
#[ignore = "long"]
fn the_keys_of_a_followed_redis_keep_their_times_whenever_the_clock_is_set_right() {
    let Some(redis) = start_oracle("redis-server-7.4", &[]) else { return };
    let mut source = redis.connect();
    for (ahead_seconds, is_right_first) in WRONG_SECONDS.into_iter().flat_map(|ahead| [(ahead, true), (ahead, false)]) {
        let Some((mut cluster, clocks)) = start_with_clocks(&[ahead_seconds], &[]) else { return };
        let node = &cluster.nodes[0];
        if is_right_first {
            clocks.set_all(0);
            await_wall_time(node, 0);
        }
        let at = now_ms() + LIFE_MS;
        let write =
            |key: &str| format!("SET {key} v PXAT {at};HSET {key}-hash f v;HPEXPIREAT {key}-hash {at} FIELDS 1 f");
        copies::say(&mut source, &format!("FLUSHALL;{}", write("loaded")));
        follow(node, redis.port());
        await_copy(node, &mut source);
        clocks.set_all(0);
        await_life(node, "loaded", at);
        copies::say(&mut source, &write("streamed"));
        await_copy(node, &mut source);

        assert_eq!(say(node, "REPLICAOF NO ONE"), "OK");
        restart_all(&mut cluster);
        for key in ["loaded", "streamed"] {
            let node = &cluster.nodes[0];
            check_near(node, &format!("PTTL {key}"), at - now_ms());
            check_near(node, &format!("HPTTL {key}-hash FIELDS 1 f"), at - now_ms());
            assert_eq!(say(node, &format!("PEXPIRETIME {key}")), at.to_string());
        }
    }
}

#[test]
#[ignore = "long"]
fn a_standby_has_its_sources_times_whichever_of_them_began_with_a_wrong_clock() {
    for (at_source, at_standby) in WRONG_SECONDS.into_iter().flat_map(|ahead| [(ahead, 0), (0, ahead)]) {
        let Some((source, source_clocks)) = start_with_clocks(&[at_source], &[]) else { return };
        let copied = Mortals::set(&source.nodes[0], "copied");
        source_clocks.set_all(0);
        await_wall_time(&source.nodes[0], 0);
        let flags = ["--standby-of", &url_of([source.nodes[0].address()])];
        let Some((mut standby, clocks)) = prepare_with_clocks(&[at_standby], &flags) else { return };
        standby.nodes[0].start();
        standby.wait_ready();
        catch_up(&standby.nodes[0]);
        clocks.set_all(0);

        // The standby repeats these ops, so it must know the source's offset.
        let at = now_ms() + LIFE_MS;
        say(&source.nodes[0], &format!("HSETEX replayed PXAT {at} FIELDS 1 f v"));
        say(&source.nodes[0], &format!("SET last v PXAT {at}"));
        let id = say(&source.nodes[0], "XADD stream * f v");
        wait_for_reply(&standby.nodes[0], "XRANGE stream - +", &format!("{id} f v"));
        await_life(&standby.nodes[0], "last", at);
        check_near(&standby.nodes[0], "HPTTL replayed FIELDS 1 f", at - now_ms());
        copied.check(&standby.nodes[0]);
        assert_eq!(catch_up(&standby.nodes[0]), ONE_COPY);

        restart_all(&mut standby);
        succeed(&standby, &["cluster", "promote", "--yes"]);
        await_wall_time(&standby.nodes[0], 0);
        copied.check(&standby.nodes[0]);
        copied.check(&source.nodes[0]);
    }
}

#[test]
#[ignore = "long"]
fn a_standby_that_restarts_with_a_clock_that_is_ahead_finds_its_keys_and_documents_again() {
    let source = Cluster::start(1, PLAIN);
    let flags = ["--standby-of", &url_of([source.nodes[0].address()])];
    let Some((mut standby, clocks)) = start_with_clocks(&[0], &flags) else { return };
    assert_eq!(say(&source.nodes[0], "FT.CREATE index SCHEMA f TAG"), "OK");
    let mortals = Mortals::set(&source.nodes[0], "key");
    wait_for_reply(&standby.nodes[0], "FT.SEARCH index @f:{v} LIMIT 0 0", "8");

    source.nodes[0].signal("STOP");
    clocks.set_all(HOUR_SECONDS);
    restart_all(&mut standby);
    wait_for_reply(&standby.nodes[0], "FT.SEARCH index @f:{v} LIMIT 0 0", "0");
    clocks.set_all(0);
    source.nodes[0].signal("CONT");
    await_life(&standby.nodes[0], "key0", now_ms() + mortals.left_ms());
    mortals.check(&standby.nodes[0]);
    wait_for_reply(&standby.nodes[0], "FT.SEARCH index @f:{v} LIMIT 0 0", "8");
}

/// Waits until the key expires at `at_ms`, both by its remaining life and by its absolute time.
fn await_life(node: &Node, key: &str, at_ms: i64) {
    let times = || ["PTTL", "PEXPIRETIME"].map(|command| say(node, &format!("{command} {key}")));
    let is_right = || {
        let [left, at] = times();
        is_near(&left, at_ms - now_ms()) && is_near(&at, at_ms)
    };
    eventually_with_backoff(
        NOTICE_WAIT_MAX,
        || format!("{key} has {:?} for {at_ms}\n{}", times(), node.log_tail()),
        is_right,
    );
}
