//! What `kvorum migrate` finds beforehand, what it leaves behind when it fails, and what it lists before the cut-over.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::harness::copies::{await_copy, await_info, follow, say, url};
use crate::harness::flags::PLAIN;
use crate::harness::transfer::{fail, start_oracle, succeed};
use crate::harness::{Cluster, Connection, LONG_WAIT, eventually, free_ports, skip};

/// Debian's Redis, started on a config file.
struct Configured {
    child: Child,
    port: u16,
}

impl Configured {
    /// `None` if Redis is not installed.
    fn start(file: &Path, port: u16, flags: &[&str]) -> Option<Self> {
        let mut command = Command::new("redis-server");
        command.arg(file).args(flags).current_dir(file.parent()?).stdout(Stdio::null());
        let server = Self { child: command.spawn().inspect_err(|_| skip("`redis-server`")).ok()?, port };
        eventually(LONG_WAIT, || "Redis accepts".to_owned(), || Connection::open(port).is_ok());
        Some(server)
    }

    fn say(&self, lines: &str) -> String {
        say(&mut Connection::open(self.port).expect("it accepts"), lines)
    }
}

impl Drop for Configured {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
#[ignore = "ci"]
fn ci_what_shows_beforehand_stops_the_migration_before_the_source_forks_or_the_cluster_follows() {
    let cluster = Cluster::start(1, &[]);
    for (program, flags, cause, expected) in [
        ("redis-server-7.4", &["--rename-command", "PSYNC", ""][..], "PING", "refuses PSYNC"),
        ("valkey-server", &[], "ACL SETUSER default -psync", "refuses PSYNC"),
        ("redis-server", &["--databases", "32"], "SELECT 20;SET far 1", "keys in database 20"),
        ("redis-server-8.8", &["--rename-command", "REPLICAOF", ""], "PING", "refuses REPLICAOF"),
        ("redis-server", &[], "ACL SETUSER default -client|pause", "refuses CLIENT PAUSE"),
        ("redis-server", &["--replica-read-only", "no"], "PING", "replica-read-only"),
    ] {
        let Some(source) = start_oracle(program, flags) else { continue };
        say(&mut source.connect(), &format!("SET k v;{cause}"));
        fail(&cluster, &["migrate", &url(&source), "--yes"], expected);
        assert!(say(&mut source.connect(), "INFO stats").contains("sync_full:0"), "{expected}");
        succeed(&cluster, &["import", &url(&source), "--skip-unsupported"]);
        assert_eq!(say(&mut cluster.nodes[0].connect(), "GET k;FLUSHALL"), "v;OK");
    }
}

#[test]
fn a_copy_that_fails_is_undone_but_a_whole_copy_is_kept() {
    let Some(source) = start_oracle("redis-server-8.8", &[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let redis = &mut source.connect();
    let node = &cluster.nodes[0];
    let words = ["migrate", &url(&source)];
    say(redis, "SET k v;ARINSERT sparse a");
    assert!(fail(&cluster, &words, "has the type array").contains("is empty again"));
    succeed(&cluster, &["import", &url(&source), "--skip-unsupported"]);
    fail(&cluster, &words, "If they were cut over before");
    assert_eq!(say(&mut node.connect(), "GET k;FLUSHALL"), "v;OK");

    say(redis, "DEL sparse");
    assert!(succeed(&cluster, &words).contains("commands that Kvorum lacks: ARINSERT."));
    say(redis, "ARINSERT sparse a");
    await_info(node, "master_link_state:stopped");
    assert!(fail(&cluster, &words, "array").contains("before `kvorum import`, send REPLICAOF NO ONE"));
    assert_eq!(node.ask(&["GET", "k"]).text(), "v");
}

#[test]
fn a_second_run_keeps_the_source_read_only_through_a_restart_wherever_the_first_was_killed() {
    for last_step in ["PING", "REPLICAOF NO ONE"] {
        let cluster = Cluster::start(1, &[]);
        let port = free_ports(1)[0];
        let file = cluster.directory().join("source.conf");
        fs::write(&file, format!("port {port}\nbind 127.0.0.1\nrepl-diskless-sync-delay 0\n")).unwrap();
        let Some(source) = Configured::start(&file, port, &[]) else { return };
        source.say("SET k 1");
        follow(&cluster.nodes[0], port);
        await_copy(&cluster.nodes[0], &mut Connection::open(port).unwrap());
        source.say("REPLICAOF 127.0.0.1 0");
        say(&mut cluster.nodes[0].connect(), last_step);
        assert!(succeed(&cluster, &["migrate", &format!("redis://127.0.0.1:{port}")]).contains("stays read-only"));
        drop(source);
        let source = Configured::start(&file, port, &[]).unwrap();
        eventually(LONG_WAIT, || source.say("SET k 2"), || source.say("SET k 2").starts_with("READONLY"));
        assert_eq!(cluster.nodes[0].ask(&["INCR", "k"]).text(), "2");
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_listed_commands_remove_every_difference_in_settings_and_users() {
    for program in ["redis-server", "redis-server-8.8", "valkey-server"] {
        let Some(source) = start_oracle(program, &[]) else { continue };
        let cluster = Cluster::start(1, PLAIN);
        let redis = &mut source.connect();
        let node = &cluster.nodes[0];
        let words = ["migrate", &url(&source)];
        let printed = succeed(&cluster, &words);
        assert!(!printed.contains("differs from the source"), "{program}: {printed}");
        say(redis, "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru notify-keyspace-events Ex timeout 300");
        say(redis, "ACL SETUSER shop on >secret ~cart:* &news +@all -@dangerous (~price:* +get)");
        let printed = succeed(&cluster, &words);
        assert!(printed.contains("maxmemory-policy is allkeys-lru at the source, and noeviction in"), "{printed}");
        let commands = printed.lines().filter(|line| line.starts_with("  CONFIG") || line.starts_with("  ACL"));
        let client = &mut node.connect();
        for line in commands {
            // An inline command is quoted like a line at redis-cli's prompt.
            client.send_raw(format!("{}\r\n", line.trim()).as_bytes()).unwrap();
            assert_eq!(client.receive().unwrap().text(), "OK", "{line}");
        }
        assert_eq!(
            say(client, "CONFIG GET notify-keyspace-events;CONFIG GET timeout;AUTH shop secret;GET price:1"),
            "notify-keyspace-events xE;timeout 300;OK;(nil)"
        );
        let printed = succeed(&cluster, &words);
        assert!(!printed.contains("differs from the source"), "{program}: {printed}");
        say(redis, "CONFIG SET maxmemory-policy volatile-ttl;SCRIPT LOAD return;ACL SETUSER default -config -acl");
        let printed = succeed(&cluster, &["migrate", &url(&source), "--yes"]);
        let (before, _) = printed.split_once("Cut over.").unwrap();
        for expected in
            ["SET maxmemory-policy volatile-ttl", "CONFIG GET was refused", "ACL LIST was refused", "NOSCRIPT"]
        {
            assert!(before.contains(expected), "{program}: {printed}");
        }
    }
}

#[test]
fn a_sentinel_given_as_the_source_is_named_with_its_primary() {
    let Some(source) = start_oracle("redis-server", &[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let port = free_ports(1)[0];
    let file = cluster.directory().join("sentinel.conf");
    fs::write(&file, format!("port {port}\nbind 127.0.0.1\nsentinel monitor shop 127.0.0.1 {} 1\n", source.port()))
        .unwrap();
    let _sentinel = Configured::start(&file, port, &["--sentinel"]).unwrap();
    let expected =
        format!("is a Sentinel, which has no keys; name the primary instead (shop is at 127.0.0.1:{})", source.port());
    for command in ["migrate", "import"] {
        fail(&cluster, &[command, &format!("redis://127.0.0.1:{port}")], &expected);
    }
    follow(&cluster.nodes[0], port);
    await_info(&cluster.nodes[0], &expected);
}

/// A real Sentinel takes twenty seconds to send this transaction.
#[test]
fn a_sentinel_neither_closes_clients_nor_restarts_an_abandoned_migration() {
    let cluster = Cluster::start(1, PLAIN);
    let ports = free_ports(2);
    let [sentinel, client] = &mut [(); 2].map(|()| cluster.nodes[0].connect());
    let reconfigure = format!(
        "CLIENT SETNAME sentinel-0123abcd-cmd;MULTI;SLAVEOF 127.0.0.1 {};CONFIG REWRITE;CLIENT KILL TYPE normal;\
         CLIENT KILL TYPE pubsub;EXEC",
        ports[1]
    );
    assert_eq!(say(client, "REPLICAOF NO ONE"), "OK");
    assert!(say(sentinel, &reconfigure).contains("SENTINEL RESET"));
    assert_eq!(say(client, "SET k v;DEL k"), "OK;1");
    // After a failover of the source, it may still name the new primary.
    follow(&cluster.nodes[0], ports[0]);
    say(sentinel, &reconfigure);
    assert!(say(client, "ROLE").starts_with(&format!("slave 127.0.0.1 {} ", ports[1])));
    // It may not take the cluster away from another source.
    let Some(other) = start_oracle("redis-server", &[]) else { return };
    follow(&cluster.nodes[0], other.port());
    await_info(&cluster.nodes[0], "master_link_status:up");
    assert!(say(sentinel, &reconfigure).contains("SENTINEL RESET"));
}

#[test]
#[ignore = "ci"]
fn ci_a_source_that_restarts_empty_or_from_an_older_file_replaces_the_keys_only_on_request() {
    for (groups, saving) in [("1", "PING"), ("2", "PING"), ("1", "SAVE")] {
        let directory = tempfile::tempdir().unwrap();
        let port = free_ports(1)[0];
        let file = directory.path().join("redis.conf");
        fs::write(&file, format!("bind 127.0.0.1\nport {port}\nsave \"\"\nrepl-diskless-sync no\n")).unwrap();
        let Some(source) = Configured::start(&file, port, &[]) else { return };
        let cluster = Cluster::start(1, &[PLAIN, &["--groups", groups]].concat());
        let node = &cluster.nodes[0];
        follow(node, port);
        await_info(node, "master_link_state:connected");
        source.say(&format!("SET early 1;{saving};SET late 1"));
        await_copy(node, &mut Connection::open(port).unwrap());

        drop(source);
        let source = Configured::start(&file, port, &[]).unwrap();
        await_info(node, "master_link_state:stopped");
        fail(&cluster, &["migrate", &format!("redis://127.0.0.1:{port}")], "may lack writes that this cluster has");
        assert_eq!(say(&mut node.connect(), "GET early;GET late"), "1;1");

        follow(node, port);
        let key_counts = || [node.ask(&["DBSIZE"]).text(), source.say("DBSIZE")];
        eventually(LONG_WAIT, || node.log(), || key_counts()[0] == key_counts()[1]);
    }
}
