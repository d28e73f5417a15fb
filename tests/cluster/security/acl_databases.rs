//! The ACL rules that limit a user to some databases.

use kvorum_command::{Flag, Run, table};

use crate::harness::launch::restart;
use crate::harness::oracle::Oracle;
use crate::harness::proxies::start_proxy;
use crate::harness::requests::{check, check_contains, say};
use crate::harness::users::{NO_KEY, log_in};
use crate::harness::{Cluster, WAIT, eventually};

const PLAIN: &[&str] = &["--cluster-enabled", "no", "--park-ms-max", "30000"];
const NO_DATABASE: &str = "NOPERM No permissions to access database";
const IN_SCRIPT: &str = "ERR ACL failure in script: No permissions to access database";
const CREATE_USER: (&str, &str) = ("ACL SETUSER app reset on >sesame ~* &* +@all db=1,2", "OK");

/// Valkey 9.1 gives the same replies.
const TRANSCRIPT: &[(&str, &str)] = &[
    ("ACL SETUSER a db=", "ERR Error in ACL SETUSER modifier 'db=': Syntax error"),
    ("ACL SETUSER a db=1,", "ERR Error in ACL SETUSER modifier 'db=1,': Syntax error"),
    ("ACL SETUSER a db=-1", "ERR Error in ACL SETUSER modifier 'db=-1': The provided database ID is out of range"),
    ("ACL SETUSER a reset db=2 DB=99,01,1 (resetdbs)", "OK"),
    ("ACL LIST", "user a off sanitize-payload resetchannels db=1,99 -@all (resetchannels resetdbs -@all) user"),
    ("ACL DRYRUN a get k", "User a has no permissions to access database get"),
    ("ACL SETUSER a (db=0) ; ACL DRYRUN a get k", "OK ; User a has no permissions to run the 'get' command"),
    ("ACL SETUSER a alldbs +get ~* ; ACL DRYRUN a get k", "OK ; OK"),
    CREATE_USER,
    ("AUTH app sesame ; PING ; PUBLISH c m ; SWAPDB 1 2", "OK ; PONG ; 0 ; OK"),
    ("GET k", NO_DATABASE),
    ("WATCH k", NO_DATABASE),
    ("SCAN 0", NO_DATABASE),
    ("FLUSHDB", NO_DATABASE),
    ("EVAL return(1) 0", NO_DATABASE),
    ("SELECT 3", NO_DATABASE),
    ("ACL LOG 1", "count 1 reason database context toplevel object 3 username app"),
    ("SELECT 16", "ERR DB index is out of range"),
    ("MULTI ; SELECT 1 ; DISCARD ; GET k", "OK ; QUEUED ; OK ; NOPERM"),
    ("MULTI ; SELECT 16 ; GET k", "OK ; QUEUED ; NOPERM"),
    ("EXEC", "EXECABORT"),
    ("MULTI ; SELECT 1 ; SET k v ; EXEC ; GET k", "OK ; QUEUED ; QUEUED ; OK OK ; v"),
    ("ACL DRYRUN app GET k ; ACL DRYRUN app SELECT 0", "OK ; User app has no permissions to access database 0"),
    ("MOVE k 0", NO_DATABASE),
    ("COPY k k DB 0", NO_DATABASE),
    ("SWAPDB 0 1", NO_DATABASE),
    ("SWAPDB 1 0", NO_DATABASE),
    ("FLUSHALL", NO_DATABASE),
    ("COPY k k DB 2 REPLACE ; MOVE k 2", "1 ; 0"),
    ("EVAL redis.call('select',0) 1 k", IN_SCRIPT),
    ("ACL SETUSER app (db=3 +select +get ~*)", "OK"),
    ("EVAL redis.call('select',3);return{redis.call('get','k')} 1 k", "(nil)"),
    ("EVAL redis.call('select',3);redis.call('set','k',1) 1 k", "ERR ACL failure in script"),
    ("MULTI ; SELECT 3 ; GET k ; SET k v", "OK ; QUEUED ; QUEUED ; NOPERM"),
    ("DISCARD ; FLUSHDB", "OK ; OK"),
];

#[test]
fn valkey_answers_as_the_transcript_says() {
    let Some(oracle) = Oracle::start_known("valkey-server", &[]) else { return };
    check(&mut oracle.connect(), TRANSCRIPT);
}

#[test]
#[ignore = "long"]
fn database_rules_hold_at_every_node_and_at_a_proxy() {
    let cluster = Cluster::start(3, PLAIN);
    let proxy = start_proxy(&cluster, &[]);
    for node in cluster.nodes.iter().chain([&proxy]) {
        check(&mut node.connect(), TRANSCRIPT);

        let admin = &mut node.connect();
        let queuing = &mut log_in(node, "app");
        let blocked = &mut log_in(node, "app");
        check(queuing, &[("SELECT 1 ; MULTI ; SELECT 2 ; SET k w", "OK ; OK ; QUEUED ; QUEUED")]);
        check(blocked, &[("SELECT 2", "OK")]);
        blocked.send(&["BLPOP", "jobs", "0"]).unwrap();
        eventually(WAIT, || "a blocked client".to_owned(), || say(admin, "CLIENT LIST").contains("flags=b"));
        check(admin, &[("ACL SETUSER app db=1 (db=2 +select)", "OK"), ("SELECT 2 ; RPUSH jobs a", "OK ; 1")]);
        assert!(blocked.receive().unwrap().text().starts_with("NOPERM"));
        check(queuing, &[("EXEC", "EXECABORT")]);
        check(admin, &[("LPOP jobs ; GET k", "a ; v")]);
    }
}

#[test]
fn no_command_reaches_a_forbidden_database() {
    let cluster = Cluster::start(1, PLAIN);
    let node = &cluster.nodes[0];
    let admin = &mut cluster.nodes[0].connect();
    check(admin, &[CREATE_USER, ("FT.CREATE i SCHEMA t TEXT ; TS.CREATE s LABELS a b", "OK ; OK")]);
    let client = &mut log_in(node, "app");
    for row in table::rows_and_subcommands().filter(|row| !matches!(row.run, Run::Container) && row.name != "swapdb") {
        if row.has(Flag::Readonly) || row.has(Flag::Write) || row.name.ends_with("keysinslot") {
            let words = row.name.split('|').chain(std::iter::repeat("1")).take(row.arity.unsigned_abs().into());
            check(client, &[(&words.collect::<Vec<_>>().join(" "), NO_DATABASE)]);
        }
    }
    check(client, &[("SELECT 1", "OK")]);
    for request in
        ["COPY k k DB 2 DB 0", "FT.SEARCH i *", "SYNC", "MONITOR", "SLOWLOG GET", "REPLICAOF NO ONE", "STANDBY FORGET"]
    {
        check(client, &[(request, NO_DATABASE)]);
    }
    check_contains(admin, &[("INFO stats", "acl_access_denied_db:")]);

    // The keys of one selector do not combine with the databases of another.
    check(admin, &[("ACL SETUSER app (db=0 +@all ~other)", "OK")]);
    check(client, &[("FT.SEARCH i *", NO_KEY), ("SELECT 0", "OK"), ("GET s", NO_KEY)]);
    assert!(client.call(&["TS.QUERYINDEX", "a=b"]).unwrap().items().is_empty());
}

#[test]
fn database_rules_survive_a_restart_and_an_acl_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("users.acl");
    std::fs::write(&path, "user app on >sesame ~* db=1 +@all (alldbs +ping)\n").unwrap();
    let mut cluster = Cluster::start(1, &["--aclfile", path.to_str().unwrap()]);
    let node = &mut cluster.nodes[0];
    check(&mut log_in(node, "app"), &[("SELECT 1 ; SELECT 2", "OK ; NOPERM"), ("ACL SETUSER app db=2", "OK")]);
    restart(node);
    let admin = &mut node.connect();
    check(admin, &[("ACL SAVE ; ACL LOAD", "OK ; OK")]);
    check(&mut log_in(node, "app"), &[("SELECT 2 ; SELECT 1", "OK ; NOPERM")]);
    check_contains(admin, &[("ACL GETUSER app", "databases db=2 selectors"), ("ACL GETUSER app", "databases alldbs")]);
    assert!(!say(admin, "ACL GETUSER default").contains("databases"));
}
