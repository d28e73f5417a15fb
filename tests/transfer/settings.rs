//! The ACL users and settings that a backup carries on request.

use std::fs;

use crate::harness::sample::ask;
use crate::harness::transfer::{fail, rdb, rdb_string, start_oracle, string_record, succeed};
use crate::harness::{Cluster, LONG_WAIT, eventually};

#[test]
#[ignore = "ci"]
fn ci_users_and_settings_are_saved_and_restored_only_on_request_and_redis_loads_the_file() {
    let old = Cluster::start(1, &[]);
    let new = Cluster::start(1, &["--acl-pubsub-default", "allchannels"]);
    let source = &mut old.nodes[0].connect();
    let target = &mut new.nodes[0].connect();
    assert_eq!(source.call(&[&b"ACL"[..], b"SETUSER", b"\xff%41", b"~\xfe%20*"]).unwrap().text(), "OK");
    for line in [
        "SET key value",
        "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru",
        "ACL SETUSER ops on >secret ~* &* +@all",
        "ACL SETUSER shop on >other %R~cart:* +@read (+set ~price:*)",
        "AUTH ops secret",
        "ACL SETUSER default >third -@all +sync +replconf",
    ] {
        ask(source, line);
    }
    let path = new.directory().join("dump.rdb");
    let path = path.to_str().unwrap();
    fail(&old, &["backup", path, "--with-settings", "--password", "third"], "ACL LIST");
    succeed(&old, &["backup", path, "--password", "third"]);
    fail(&new, &["import", path, "--with-settings"], "has no users and settings");
    succeed(&old, &["backup", path, "--with-settings", "--user", "ops", "--password", "secret"]);

    assert!(succeed(&new, &["import", path, "--with-settings", "--dry-run"]).contains("restore 4 ACL users"));
    assert!(succeed(&new, &["import", path]).contains("Left out the backup's ACL users"));
    assert_eq!(ask(target, "ACL USERS").items().len(), 1);
    ask(target, "ACL SETUSER shop >stale ~* +@all");
    assert!(succeed(&new, &["import", path, "--with-settings", "--keep-existing"]).contains("Restored 4 ACL users"));
    ask(target, "AUTH ops secret");
    for line in ["ACL LIST", "CONFIG GET maxmemory maxmemory-policy", "GET key"] {
        assert_eq!(ask(target, line), ask(source, line));
    }
    for program in ["redis-server-7.4", "valkey-server"] {
        let Some(redis) = start_oracle(program, &["--dir", new.directory().to_str().unwrap()]) else { continue };
        let value = || redis.connect().call(&["GET", "key"]).unwrap().text();
        eventually(LONG_WAIT, value, || value() == "value");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_file_changes_no_other_parameter_and_does_not_open_the_default_user() {
    let cluster = Cluster::start(1, &[]);
    let write = |text: &str| {
        let records = [vec![0xFA], rdb_string("kvorum-settings"), rdb_string(text), string_record("key", "value")];
        fs::write(cluster.directory().join("b.rdb"), rdb(&records.concat())).unwrap();
    };
    let connection = &mut cluster.nodes[0].connect();
    ask(connection, "ACL SETUSER default >secret");
    let import = ["import", "b.rdb", "--with-settings", "--password", "secret"];
    for line in ["setting requirepass x", "setting maxmemory much", "user a +nothing", "user a%20b on", "user", "x y"] {
        write(&format!("user fine on\n{line}\n"));
        fail(&cluster, &import, "entry 2");
    }
    write(&"\n".repeat((4 << 20) + 1));
    fail(&cluster, &import, "more than 4 MiB");
    assert_eq!(ask(connection, "DBSIZE").text(), "0");
    write("setting notify-keyspace-events \nuser default on nopass ~* +get\n");
    succeed(&cluster, &import);
    assert!(cluster.nodes[0].ask(&["GET", "key"]).text().starts_with("NOAUTH"));
    assert_eq!(ask(connection, "GET key").text(), "value");
    assert!(connection.call(&["DEL", "key"]).unwrap().text().starts_with("NOPERM"));
}
