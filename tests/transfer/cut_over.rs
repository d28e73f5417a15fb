//! `kvorum migrate` from a real server.

use crate::harness::Cluster;
use crate::harness::copies::{assert_equal, await_copy, await_info, follow, say, url};
use crate::harness::flags::PLAIN;
use crate::harness::sample::fill;
use crate::harness::transfer::{fail, kvorum, start_oracle, succeed};

#[test]
#[ignore = "long"]
fn a_writer_loses_no_acknowledged_write_and_then_gets_readonly() {
    let Some(source) = start_oracle("redis-server-8.8", &[]) else { return };
    let cluster = Cluster::start(3, &["--groups", "1"]);
    let mut writer = source.connect();
    fill(&mut source.connect());
    let writing = std::thread::spawn(move || {
        let mut replies = (1..).map(|count| (count, say(&mut writer, "INCR count")));
        replies.find(|(count, reply)| *reply != count.to_string()).unwrap()
    });
    let printed = succeed(&cluster, &["migrate", &url(&source)]);
    assert!(printed.contains("found no difference") && printed.contains("again with --yes"), "{printed}");
    assert!(!writing.is_finished());
    assert!(succeed(&cluster, &["migrate", &url(&source), "--yes"]).contains("Cut over."));
    let (count, refusal) = writing.join().unwrap();
    assert!(refusal.starts_with("READONLY"), "{refusal}");
    assert_equal(&source, &cluster.nodes[cluster.leader_of("count")]);
    assert_eq!(cluster.client().call(&["INCR", "count"]).unwrap().text(), count.to_string());
}

#[test]
#[ignore = "ci"]
fn ci_a_migration_that_fails_leaves_the_source_taking_writes() {
    let Some(source) = start_oracle("valkey-server", &[]) else { return };
    let cluster = Cluster::start(1, PLAIN);
    let redis = &mut source.connect();
    let sentinel = &mut source.connect();
    let node = &cluster.nodes[0];
    let words = ["migrate", &url(&source), "--yes"];
    say(redis, "SETRANGE large 9000000 x;SET k 1;SET extra 1");
    node.ask(&["CONFIG", "SET", "maxmemory", "2mb"]);
    fail(&cluster, &words, "maxmemory is 2.00 MiB");
    node.ask(&["CONFIG", "SET", "maxmemory", "0"]);
    say(sentinel, "SUBSCRIBE __sentinel__:hello");
    fail(&cluster, &words, "SENTINEL REMOVE");
    assert!(node.ask(&["ROLE"]).text().starts_with("master"));
    assert!(succeed(&cluster, &words[..2]).contains("SENTINEL RESET"));
    assert!(fail(&cluster, &words, "SENTINEL REMOVE").contains("still follows"));
    say(sentinel, "UNSUBSCRIBE");
    let unreplicated = |words| format!("EVAL redis.set_repl(redis.REPL_NONE)redis.call(unpack(ARGV)) 0 {words}");
    for (cause, expected, cure) in [
        (unreplicated("SET k 2"), "the key \"k\" in database 0 differs", "SET k 1"),
        (unreplicated("EXPIRE k 9999"), "the key \"k\" in database 0 differs", "SET k 1"),
        (unreplicated("DEL extra"), "the source has 2 keys, and the cluster has 3", "SET extra 1"),
        ("CONFIG SET replica-read-only no".to_owned(), "replica-read-only", "CONFIG SET replica-read-only yes"),
        ("ACL SETUSER default -replicaof".to_owned(), "NOPERM", "ACL SETUSER default +replicaof"),
    ] {
        say(redis, &cause);
        assert!(fail(&cluster, &words, expected).contains("goes on as it was"));
        assert_eq!(say(redis, &format!("SET k 1;{cure}")), "OK;OK", "{cause}");
        assert!(node.ask(&["SET", "k", "v"]).text().starts_with("READONLY"));
    }
    assert!(
        succeed(&cluster, &words).contains("Compared 2 keys and found no difference. Passed over 1 of over 8 MiB.")
    );
}

#[test]
fn a_cut_over_that_was_interrupted_halfway_is_finished_by_the_next_run() {
    let Some(source) = start_oracle("redis-server-7.4", &[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let redis = &mut source.connect();
    say(redis, "SET k 1");
    follow(&cluster.nodes[0], source.port());
    await_copy(&cluster.nodes[0], redis);
    say(redis, "REPLICAOF 127.0.0.1 0");
    assert!(succeed(&cluster, &["migrate", &url(&source)]).contains("Finished an interrupted cut-over"));
    assert_eq!(cluster.nodes[0].ask(&["INCR", "k"]).text(), "2");
    assert!(succeed(&cluster, &["migrate", &url(&source)]).contains("has been cut over before"));
    fail(&Cluster::start(1, &[]), &["migrate", &url(&source), "--yes"], "this cluster is empty");
}

#[test]
#[ignore = "long"]
fn reading_large_values_does_not_make_the_source_evict_keys() {
    let flags = ["--maxmemory-policy", "allkeys-lru", "--rdbcompression", "no", "--maxmemory", "36mb"];
    let Some(source) = start_oracle("redis-server-7.4", &flags) else { return };
    let cluster = Cluster::start(1, &[]);
    let redis = &mut source.connect();
    (0..50).for_each(|key| drop(say(redis, &format!("SETRANGE {key} 500000 x"))));
    assert!(succeed(&cluster, &["migrate", &url(&source)]).contains("Compared 50 keys"));
    say(&mut cluster.nodes[0].connect(), "REPLICAOF NO ONE");
    succeed(&cluster, &["import", &url(&source), "--scan", "--dry-run", "--replace"]);
    assert_eq!(say(redis, "DBSIZE"), "50");
}

#[test]
fn a_copy_may_take_longer_than_the_sources_timeout() {
    let flags = ["--timeout", "2", "--repl-diskless-sync-delay", "5"];
    let Some(source) = start_oracle("redis-server-7.4", &flags) else { return };
    succeed(&Cluster::start(1, &[]), &["migrate", &url(&source), "--yes"]);
}

#[test]
#[ignore = "long"]
fn a_migration_outlasts_a_restart_of_the_cluster() {
    let Some(source) = start_oracle("redis-server-7.4", &["--repl-diskless-sync-delay", "999"]) else { return };
    let mut cluster = Cluster::start(3, PLAIN);
    let mut command = kvorum(&cluster, &["migrate", &url(&source), "--yes"]);
    let migration = std::thread::spawn(move || command.output().unwrap());
    cluster.nodes.iter().for_each(|node| await_info(node, "master_link_state:sync"));
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    say(&mut source.connect(), "CONFIG SET repl-diskless-sync-delay 0");
    let output = migration.join().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_deleted_entry_that_is_pending_on_one_side_is_no_difference() {
    let Some(source) = start_oracle("redis-server-8.8", &[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let redis = &mut source.connect();
    say(redis, "XADD s 1-1 f v;XGROUP CREATE s g 0;XREADGROUP GROUP g c STREAMS s >;XDEL s 1-1");
    follow(&cluster.nodes[0], source.port());
    await_copy(&cluster.nodes[0], redis);
    // Redis does not pass this on.
    say(redis, "XDELEX s DELREF IDS 1 1-1");
    succeed(&cluster, &["migrate", &url(&source), "--yes"]);
}
