//! Three nodes follow a real server under random writes, through a new snapshot, a cut link and `kill -9` of each node.
//!
//! `KVORUM_ORACLE` names another source than Valkey 9.1, and `KVORUM_FOLLOW_ROUNDS` sets the writes between two faults.

use crate::harness::Cluster;
use crate::harness::copies::{assert_equal, await_copy, field, follow, say, url};
use crate::harness::flags::PLAIN;
use crate::harness::oracle::Oracle;
use crate::harness::random_commands::load::send_round;
use crate::harness::transfer::{start_oracle, succeed};

#[test]
#[ignore = "long"]
fn after_every_kind_of_fault_the_cut_over_finds_all_values_and_expiry_times_equal() {
    let flags = ["--repl-backlog-size", "256mb", "--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"];
    let named = std::env::var("KVORUM_ORACLE").ok().map(|program| Oracle::start_program(&program, &flags).unwrap());
    let Some(source) = named.or_else(|| start_oracle("valkey-server", &flags)) else { return };
    let count = std::env::var("KVORUM_FOLLOW_ROUNDS").map_or(8, |text| text.parse().unwrap());
    let mut cluster = Cluster::start(3, PLAIN);
    let redis = &mut source.connect();
    let writer = &mut source.connect();
    let version = source.version();
    let mut rounds = 0..;
    let mut write = || rounds.by_ref().take(count).for_each(|round| send_round(writer, version, round));
    write();
    follow(&cluster.nodes[(cluster.leader_of("k") + 1) % 3], source.port());
    say(redis, "SET gone 1");
    await_copy(&cluster.nodes[0], redis);
    say(redis, "MULTI;DEBUG CHANGE-REPL-ID;CLIENT KILL TYPE replica;DEL gone;EXEC");
    write();
    await_copy(&cluster.nodes[0], redis);
    let snapshot_count = field(&say(redis, "INFO stats"), "sync_full");
    assert!(snapshot_count.parse::<u32>().unwrap() >= 2);
    write();
    say(redis, "CLIENT KILL TYPE replica");
    let mut spared = vec![0, 1, 2];
    while !spared.is_empty() {
        let leader = cluster.leader_of("k");
        let victim = spared.remove(spared.iter().position(|node| *node == leader).unwrap_or(0));
        write();
        cluster.nodes[victim].kill();
        write();
        cluster.nodes[victim].start();
        await_copy(&cluster.nodes[victim], redis);
    }
    let printed = succeed(&cluster, &["migrate", &url(&source), "--yes"]);
    println!("{version:?}: {} keys are equal\n{printed}", assert_equal(&source, &cluster.nodes[1]));
    let stats = say(redis, "INFO stats");
    println!("{} snapshots, {} resumptions", field(&stats, "sync_full"), field(&stats, "sync_partial_ok"));
    assert!(field(&stats, "sync_partial_ok").parse::<u32>().unwrap() >= 1, "{stats}");
}
