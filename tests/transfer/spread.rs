//! Data moves into and out of clusters with `--spread`: by files, by `migrate` and to a standby.

use crate::harness::copies::{assert_equal, await_copy, await_info, field, say, url};
use crate::harness::flags::{PLAIN, SPREAD};
use crate::harness::launch::restart;
use crate::harness::queries::{setting, wait_for_reply};
use crate::harness::redis_cluster::RedisCluster;
use crate::harness::requests::connect;
use crate::harness::sample::{ask, assert_same, contents, fill, fill_collections};
use crate::harness::standby::{check_equal, start_standby, url_of};
use crate::harness::transfer::{digests_in, digests_of, directories_of, recover, start_oracle, succeed};
use crate::harness::{Cluster, WAIT, eventually};

#[test]
#[ignore = "long"]
fn backups_move_into_and_out_of_a_spread_cluster_whose_directory_is_recovered_too() {
    let ordinary = Cluster::start(1, PLAIN);
    let mut spread = start();
    let client = &mut connect(&ordinary.nodes[0]);
    fill(client);
    fill_collections(client, "cache", 4, 3);
    // These are imported in pieces, under a temporary key that must have the same key slot.
    for key in ["large", "cache:large", "cache:{3560}"] {
        ask(client, &format!("SET {key} {}", "v".repeat(3 << 20)));
    }
    let expected = contents(&ordinary.ports());
    let path = ordinary.directory().join("moved.rdb");
    let file = path.to_str().unwrap();
    succeed(&ordinary, &["backup", file]);
    check_prefixes_are_listed("import", file);
    succeed(&spread, &["import", file]);
    assert_same(&contents(&spread.ports()), &expected, "the spread cluster");

    succeed(&spread, &["backup", file]);
    assert_eq!(say(client, "FLUSHALL;FUNCTION FLUSH"), "OK;OK");
    succeed(&ordinary, &["import", file]);
    assert_same(&contents(&ordinary.ports()), &expected, "the ordinary cluster");

    assert_eq!(say(&mut connect(&spread.nodes[0]), "SAVE;RENAME number logged;MSET a 1 cache:a 2"), "OK;OK;OK");
    let served = digests_of(&spread);
    spread.nodes[0].kill();
    assert_eq!(digests_in(&recover(&directories_of(&spread), &[]).unwrap().0), served);
}

#[test]
#[ignore = "ci"]
fn ci_one_redis_moves_into_a_spread_cluster_with_writes_across_home_keys() {
    let Some(source) = start_oracle("redis-server-8.8", &[]) else { return };
    let cluster = start();
    let redis = &mut source.connect();
    ["home", "cache"].into_iter().for_each(|name| fill_collections(redis, name, 4, 3));
    check_prefixes_are_listed("migrate", &url(&source));
    succeed(&cluster, &["migrate", &url(&source)]);
    say(redis, "RENAME home:string a;LMOVE home:list b LEFT RIGHT;SUNIONSTORE c home:set none");
    say(redis, "MULTI;MSET d 1 cache:a 2 cache:e 3;COPY d e;DEL home:hash cache:hash;EXEC");
    await_copy(&cluster.nodes[0], redis);
    assert!(succeed(&cluster, &["migrate", &url(&source), "--yes"]).contains("Cut over."));
    assert_eq!(assert_equal(&source, &cluster.nodes[0]), 18);
}

#[test]
#[ignore = "long"]
fn a_flush_or_a_new_copy_of_one_shard_keeps_the_other_home_keys_of_a_spread_cluster() {
    // Two keys of each shard. The first shard also has the key slot that all home keys get.
    const READ: &str = "MGET b cache:{3560} c cache:{c} a cache:{a}";
    let Some(source) = RedisCluster::start("redis-server-8.8") else { return };
    let mut cluster = start();
    let address = url(&source.nodes[1]);
    READ.split(' ').skip(1).enumerate().for_each(|(at, key)| source.order(at / 2, &format!("SET {key} {at}")));
    succeed(&cluster, &["migrate", &address]);
    wait_for_reply(&cluster.nodes[0], READ, "0 1 2 3 4 5");

    // Only a new copy gets past a command that Kvorum lacks.
    let copy_counts = || [0, 2].map(|shard| field(&source.say(shard, "INFO stats"), "sync_full"));
    let copies = copy_counts();
    source.say(1, "ARINSERT {c}array x;DEL {c}array c");
    await_info(&cluster.nodes[0], "cannot replay the command");
    succeed(&cluster, &["migrate", &address]);
    wait_for_reply(&cluster.nodes[0], READ, "0 1 (nil) 3 4 5");

    source.order(0, "FLUSHALL");
    wait_for_reply(&cluster.nodes[0], READ, "(nil) (nil) (nil) 3 4 5");
    assert!(succeed(&cluster, &["migrate", &address, "--yes"]).contains("Cut over."));
    assert_eq!(copy_counts(), copies, "the other shards are not copied again");
    restart(&mut cluster.nodes[0]);
    wait_for_reply(&cluster.nodes[0], READ, "(nil) (nil) (nil) 3 4 5");
}

#[test]
#[ignore = "long"]
fn a_standby_inherits_the_spread_and_keeps_it_when_promoted() {
    let source = start();
    let client = &mut connect(&source.nodes[0]);
    let address = url_of([source.nodes[0].address()]);
    assert_eq!(say(client, "MSET a 1 cache:a 2 cache:e 3"), "OK");
    for (flags, expected) in [
        ([PLAIN, &["--spread", "other:"]].concat(), r#"spread is "other:" here and "cache:" in the source"#),
        (Vec::new(), "give cluster-enabled no"),
    ] {
        let mut refused = Cluster::prepare(1, &[&flags[..], &["--standby-of", address.as_str()]].concat());
        let node = &mut refused.nodes[0];
        node.start();
        eventually(WAIT, || node.log(), || node.log().contains(expected));
    }

    let mut standby = start_standby(1, &address, &[PLAIN, &["--groups", "2"]].concat());
    // One part of this transaction has `cache:a` and `cache:b`, which the standby keeps in different groups.
    say(client, "RENAME a b;MULTI;INCR cache:a;INCR cache:b;INCR cache:e;EXEC");
    check_equal(&source, &standby);
    succeed(&standby, &["cluster", "promote", "--yes"]);
    restart(&mut standby.nodes[0]);
    assert_eq!(setting(&standby.nodes[0], "spread"), "cache:");
    wait_for_reply(&standby.nodes[0], "RENAME b c", "OK");
    wait_for_reply(&standby.nodes[0], "MGET c cache:a cache:b cache:e", "1 3 1 4");
    check_equal(&standby, &source);
}

fn start() -> Cluster {
    Cluster::start(1, &[SPREAD, &["--groups", "3"]].concat())
}

/// No node listens at the address that the command gets.
fn check_prefixes_are_listed(command: &str, source: &str) {
    let printed = succeed(&Cluster::prepare(1, &[]), &[command, source, "--list-prefixes"]);
    assert!(printed.contains("cache:"), "{printed}");
}
