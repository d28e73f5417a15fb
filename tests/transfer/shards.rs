//! Several streams into several groups: from a real Redis Cluster, and from one Redis into a sharded cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::copies::{assert_equal, await_copy, await_info, describe, field, follow, say, url};
use crate::harness::flags::PLAIN;
use crate::harness::membership::operate;
use crate::harness::redis_cluster::RedisCluster;
use crate::harness::sample::{LIBRARY, ask, fill};
use crate::harness::transfer::{fail, start_oracle, succeed};
use crate::harness::{Cluster, ClusterClient, LONG_WAIT, Node, Reply, eventually};

const TAG_COUNT: usize = 60;
/// None of these may be applied twice. `#` is the tag, and `%` a number that never repeats.
const WRITES: [&str; 8] = [
    "INCR {#}count",
    "RPUSH {#}list % %",
    "LMOVE {#}list {#}moved LEFT RIGHT",
    "HINCRBY {#}hash f 3",
    "ZINCRBY {#}scores 1.5 m",
    "XADD {#}stream MAXLEN 5 * n %",
    "SET {#}lease % EX 9999",
    "EVAL redis.call('APPEND',KEYS[1],1);redis.call('SADD',KEYS[2],%) 2 {#}text {#}set",
];

/// Writes to a source, and knows the acknowledged count of each tag.
struct Load {
    stop: Arc<AtomicBool>,
    writer: JoinHandle<Vec<i64>>,
}

impl Load {
    fn start(ports: &[u16]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut client = ClusterClient::new(ports);
        let mut counts = vec![0; TAG_COUNT];
        let stopped = Arc::downgrade(&stop);
        let writer = std::thread::spawn(move || {
            for number in (0..).take_while(|_| stopped.upgrade().is_some_and(|stop| !stop.load(Relaxed))) {
                for (kind, write) in WRITES.iter().enumerate() {
                    let line = write.replace('#', &(number % TAG_COUNT).to_string()).replace('%', &number.to_string());
                    if let (0, Ok(Reply::Integer(count))) = (kind, client.call(&line.split(' ').collect::<Vec<_>>())) {
                        counts[number % TAG_COUNT] = count;
                    }
                }
                std::thread::sleep(Duration::from_millis(2));
            }
            counts
        });
        Self { stop, writer }
    }

    /// The cluster goes on from exactly the acknowledged counts.
    fn check(self, cluster: &Cluster, compare: impl FnOnce()) {
        self.stop.store(true, Relaxed);
        let counts = self.writer.join().expect("the writer ends");
        let mut client = cluster.client();
        compare();
        assert!(counts[0] > 0);
        for (tag, count) in counts.into_iter().enumerate() {
            assert_eq!(
                client.call(&["INCR", &format!("{{{tag}}}count")]).expect("it answers"),
                Reply::Integer(count + 1),
                "tag {tag}"
            );
        }
    }
}

fn start(flags: &[&str]) -> Cluster {
    Cluster::start(3, flags)
}

fn assert_has_shards(source: &RedisCluster, node: &Node) {
    let mut count = 0;
    let ours = &mut node.connect();
    for theirs in source.nodes[..3].iter().map(|primary| primary.connect()).collect::<Vec<_>>().iter_mut() {
        for key in ask(theirs, "KEYS *").items().iter().map(Reply::text) {
            assert_eq!(describe(theirs, key.as_bytes()), describe(ours, key.as_bytes()), "{key}");
            count += 1;
        }
    }
    assert_eq!(ask(ours, "DBSIZE"), Reply::Integer(count));
}

fn copy_counts(source: &RedisCluster) -> Vec<String> {
    (0..4).map(|node| field(&source.say(node, "INFO stats"), "sync_full")).collect()
}

fn restart(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].kill();
    cluster.nodes[node].start();
    cluster.wait_ready();
}

fn migrate_through_faults(program: &str, flags: &[&str]) {
    let Some(mut source) = RedisCluster::start(program) else { return };
    let mut cluster = start(&[PLAIN, flags].concat());
    let load = Load::start(&source.ports());
    let address = url(&source.nodes[3]);
    source.nodes[..3].iter().for_each(|node| drop(node.connect().call(&["FUNCTION", "LOAD", LIBRARY])));
    assert!(succeed(&cluster, &["migrate", &address]).contains("goes on following"));
    assert!(say(&mut cluster.nodes[1].connect(), "SET k v").starts_with("READONLY"));

    let mut copies = copy_counts(&source);
    let leader = cluster.leader_of("a");
    restart(&mut cluster, leader);
    source.fail_over();
    copies.swap(0, 3);
    succeed(&cluster, &["migrate", &address]);
    assert_eq!(copy_counts(&source), copies, "a failover on either side needs no new copy");

    // The tag 1 has this key slot. Its keys must not seem to be gone while they are at the other shard.
    source.move_keys(9842, [1, 2], || {
        let read = || say(&mut cluster.nodes[0].connect(), "GET {1}count");
        eventually(LONG_WAIT, read, || read().starts_with("LOADING"));
    });
    succeed(&cluster, &["migrate", &address]);
    assert_eq!(copy_counts(&source)[0], copies[0], "the other shard is not copied again");
    source.move_range([12_003, 14_005], [2, 0]);

    let said = succeed(&cluster, &["migrate", &url(&source.nodes[1]), "--yes"]);
    assert!(said.contains("Cut over.") && said.contains("could not save"), "{said}");
    load.check(&cluster, || assert_has_shards(&source, &cluster.nodes[2]));
    assert_eq!(say(&mut cluster.nodes[0].connect(), "FCALL answer 0"), "42");
    source.fail_over();
    assert!(source.say(0, "SET b v").starts_with("NOREPLICAS"));
    assert!(succeed(&cluster, &["migrate", &address, "--yes"]).contains("cut over before"));
}

#[test]
#[ignore = "long"]
fn a_redis_cluster_moves_into_four_groups_through_failovers_and_reshardings() {
    migrate_through_faults("redis-server-8.8", &["--groups", "4"]);
}

#[test]
#[ignore = "long"]
fn a_valkey_cluster_moves_into_one_group_in_memory_through_failovers_and_reshardings() {
    migrate_through_faults("valkey-server", &["--storage", "memory"]);
}

#[test]
#[ignore = "long"]
fn shards_are_flushed_stopped_or_lost_alone_and_an_interrupted_cut_over_is_finished() {
    let (Some(mut source), Some(other)) =
        (RedisCluster::start("redis-server-8.8"), RedisCluster::start("redis-server-8.8"))
    else {
        return;
    };
    let mut cluster = Cluster::start(1, &["--groups", "2"]);
    let address = url(&source.nodes[1]);
    let mut client = ClusterClient::new(&source.ports());
    (0..20_000).for_each(|key| drop(client.call(&["SET", &key.to_string(), "v"])));
    assert_eq!(say(&mut cluster.nodes[0].connect(), "SET own v"), "OK");
    fail(&cluster, &["migrate", &address], "has keys or functions");
    assert_eq!(say(&mut cluster.nodes[0].connect(), "GETDEL own"), "v");
    succeed(&cluster, &["migrate", &address]);
    fail(&cluster, &["migrate", &url(&other.nodes[0])], "follows another server");
    for words in [&["set-groups", "1"][..], &["move-slots", "--slots", "0-99", "--to", "1"]] {
        assert!(operate(&cluster.nodes[0], words).unwrap_err().contains("finish the migration"));
    }

    source.say(1, "ARINSERT c x;DEL c");
    await_info(&cluster.nodes[0], "cannot replay the command");
    succeed(&cluster, &["migrate", &address]);
    source.order(1, "FLUSHALL");
    succeed(&cluster, &["migrate", &address]);
    let copies = copy_counts(&source);
    assert_eq!(say(&mut cluster.nodes[0].connect(), "SAVE"), "OK");
    restart(&mut cluster, 0);
    succeed(&cluster, &["migrate", &address]);
    assert_eq!(copy_counts(&source), copies);

    // The promoted replica lacks a write that the cluster has.
    source.order(3, "CONFIG SET masteruser nobody masterauth wrong");
    source.say(3, "CLIENT KILL TYPE master");
    assert_eq!(source.say(0, "SET b lost;WAIT 1 0"), "OK;1");
    let lost = source.id(0);
    drop(source.nodes.swap_remove(0));
    source.order(0, "CLUSTER FAILOVER TAKEOVER");
    fail(&cluster, &["migrate", &address, "--yes"], "CLUSTER FORGET");
    (0..3).for_each(|node| drop(source.say(node, &format!("CLUSTER FORGET {lost}"))));

    let mut worker = source.nodes[1].connect();
    worker.send_raw(b"BLPOP {c}jobs 0\r\n").unwrap();
    source.order(2, "CONFIG SET min-replicas-to-write 1000");
    assert_eq!(source.say(1, "CONFIG SET min-replicas-max-lag 0;SET c late"), "OK;OK");
    assert!(succeed(&cluster, &["migrate", &address]).contains("Finished an interrupted cut-over"));
    assert!(source.say(1, "SET c later").starts_with("NOREPLICAS"));
    assert!(format!("{:?}", worker.receive()).contains("UNBLOCKED"));
    let count: u64 = (0..3).map(|node| source.say(node, "DBSIZE").parse::<u64>().unwrap()).sum();
    assert_eq!(say(&mut cluster.nodes[0].connect(), "EXISTS b;GETSET c own;DBSIZE"), format!("0;late;{count}"));
}

#[test]
#[ignore = "long"]
fn one_redis_moves_into_three_groups_while_each_node_is_killed() {
    let Some(source) = start_oracle("redis-server-8.8", &["--repl-backlog-size", "64mb"]) else { return };
    let mut cluster = start(&[PLAIN, &["--groups", "3"]].concat());
    let redis = &mut source.connect();
    fill(redis);
    follow(&cluster.nodes[1], source.port());
    await_copy(&cluster.nodes[0], redis);
    say(redis, "SELECT 0;SET a 1;RENAME a b");
    await_info(&cluster.nodes[2], "RENAME reaches several key slots");
    let load = Load::start(&[source.port()]);
    succeed(&cluster, &["migrate", &url(&source)]);
    for node in 0..3 {
        say(redis, "MULTI;MSET a 1 b 2 c 3 d 4 e 5;SELECT 7;FLUSHDB;INCR a;INCR b;SELECT 0;DEL a b c;EXEC");
        assert_eq!(redis.call(&["SET", &format!("long{node}"), &"v".repeat(3 << 20)]).unwrap().text(), "OK");
        restart(&mut cluster, node);
    }
    assert!(succeed(&cluster, &["migrate", &url(&source), "--yes"]).contains("Cut over."));
    load.check(&cluster, || assert!(assert_equal(&source, &cluster.nodes[0]) > TAG_COUNT));
    assert_eq!(field(&say(redis, "INFO stats"), "sync_full"), "2");
}

#[test]
#[ignore = "long"]
fn a_group_that_is_ahead_gets_no_write_twice() {
    let Some(source) = start_oracle("redis-server-8.8", &[]) else { return };
    let mut cluster = start(&[PLAIN, &["--groups", "3", "--replicas", "1"]].concat());
    let redis = &mut source.connect();
    follow(&cluster.nodes[0], source.port());
    await_copy(&cluster.nodes[0], redis);
    // The empty key has the first key slot, whose leader holds the link.
    let holder = cluster.leader_of("");
    let behind = (holder + 1) % 3;
    let increments: String = (0..50).map(|key| format!("INCR {key};")).collect();
    cluster.nodes[behind].kill();
    say(redis, &format!("MULTI;INCR ;{increments}EXEC"));
    eventually(LONG_WAIT, || cluster.nodes[holder].log(), || cluster.nodes[holder].ask(&["GET", ""]).text() == "1");
    say(redis, &format!("MULTI;{increments}EXEC"));
    cluster.nodes[holder].kill();
    [behind, holder].into_iter().for_each(|node| cluster.nodes[node].start());
    cluster.wait_ready();
    await_copy(&cluster.nodes[0], redis);
    assert_eq!(assert_equal(&source, &cluster.nodes[0]), 51);
    assert_eq!(field(&say(redis, "INFO stats"), "sync_full"), "1");
}

#[test]
#[ignore = "long"]
fn a_source_or_a_value_that_exceeds_the_memory_makes_the_link_wait() {
    let flags = ["--enable-debug-command", "yes", "--client-output-buffer-limit", "replica 0 0 0"];
    let Some(source) = start_oracle("redis-server-8.8", &flags) else { return };
    let mut cluster = start_limited(1, 128, &[PLAIN, &["--groups", "3"]].concat());
    let redis = &mut source.connect();
    for lines in [
        "DEBUG POPULATE 15000 key 10000",
        "DEBUG POPULATE 1 key 150000000",
        "CONFIG SET rdbcompression no;DEBUG POPULATE 1 key 150000000",
    ] {
        say(redis, &format!("FLUSHALL;{lines}"));
        follow(&cluster.nodes[0], source.port());
        await_info(&cluster.nodes[0], "master_link_error:the source's");
        assert_eq!(say(&mut cluster.nodes[0].connect(), "REPLICAOF NO ONE DISCARD;DBSIZE"), "OK;0");
        check_within_limit(&mut cluster.nodes[0]);
    }
}
