//! `kvorum migrate` from a real server.

use super::copies::{PLAIN, assert_equal, await_copy, follow, say, url};
use super::sample::fill;
use super::tools::{STEADY, fail, start_oracle, succeed};
use crate::cluster::harness::Cluster;

#[test]
fn a_writer_loses_no_acknowledged_write_and_then_gets_readonly() {
    let Some(source) = start_oracle("redis-server-8.8", &[]) else { return };
    let (cluster, mut writer) = (Cluster::start(3, &[&["--groups", "1"], STEADY].concat()), source.connect());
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
fn a_migration_that_fails_leaves_the_source_taking_writes() {
    let Some(source) = start_oracle("valkey-server", &[]) else { return };
    let (cluster, redis, sentinel) = (Cluster::start(1, PLAIN), &mut source.connect(), &mut source.connect());
    let (node, words) = (&cluster.nodes[0], ["migrate", &url(&source), "--yes"]);
    say(redis, "SETRANGE large 9000000 x;SET k 1;SET extra 1");
    node.ask(&["CONFIG", "SET", "maxmemory", "2mb"]);
    fail(&cluster, &words, "maxmemory is 2.00 MiB");
    node.ask(&["CONFIG", "SET", "maxmemory", "0"]);
    say(sentinel, "SUBSCRIBE __sentinel__:hello");
    fail(&cluster, &words, "SENTINEL REMOVE");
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
    let (cluster, redis) = (Cluster::start(1, &[]), &mut source.connect());
    say(redis, "SET k 1");
    follow(&cluster.nodes[0], source.port());
    await_copy(&cluster.nodes[0], redis);
    say(redis, "REPLICAOF 127.0.0.1 0");
    assert!(succeed(&cluster, &["migrate", &url(&source)]).contains("Finished an interrupted cut-over"));
    assert_eq!(cluster.nodes[0].ask(&["INCR", "k"]).text(), "2");
    assert!(succeed(&cluster, &["migrate", &url(&source)]).contains("has been cut over before"));
}
