//! ACL users across nodes and restarts, and the files that they come from.

use std::fs;

use crate::harness::launch::restart;
use crate::harness::queries::wait_ready;
use crate::harness::requests::{check, say};
use crate::harness::users::{NO_KEY, log_in};
use crate::harness::{Cluster, Connection, Node, WAIT, eventually};

const PLAIN: &[&str] = &["--cluster-enabled", "no", "--park-ms-max", "30000"];

fn wait_closed(connection: &Connection) {
    eventually(WAIT, || "a closed connection".to_owned(), || connection.is_closed());
}

#[test]
#[ignore = "long"]
fn users_hold_on_all_nodes_and_survive_restarts() {
    let mut cluster = Cluster::start(3, &[]);
    std::thread::scope(|scope| {
        for (index, node) in cluster.nodes.iter().enumerate() {
            let request = format!("ACL SETUSER app on >sesame +publish &c{index}");
            scope.spawn(move || check(&mut node.connect(), &[(&request, "OK")]));
        }
    });
    let all_changes = ("PUBLISH c0 m ; PUBLISH c1 m ; PUBLISH c2 m ; PUBLISH c3 m", "0 ; 0 ; 0 ; NOPERM");
    cluster.nodes.iter().for_each(|node| check(&mut log_in(node, "app"), &[all_changes]));

    cluster.nodes[2].stop();
    check(&mut cluster.nodes[0].connect(), &[("ACL SETUSER default >sesame", "OK")]);
    cluster.nodes[2].start();
    eventually(
        WAIT,
        || "the missed change".to_owned(),
        || cluster.nodes[2].ask(&["PING"]).text().starts_with("NOAUTH"),
    );

    // Alone, the node has only its own disk to learn the users from.
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[1].start();
    check(&mut cluster.nodes[1].connect(), &[("PING", "NOAUTH"), ("AUTH app sesame", "OK"), all_changes]);
}

#[test]
#[ignore = "ci"]
fn ci_rules_hold_in_transactions_scripts_and_functions_at_every_node() {
    let cluster = Cluster::start(3, PLAIN);
    let admin = &mut cluster.nodes[0].connect();
    let library = "#!lua name=l\nredis.register_function('f', function(_, words) return redis.call(unpack(words)) end)";
    assert_eq!(admin.call(&["FUNCTION", "LOAD", library]).unwrap().text(), "l");
    let in_script = "ERR ACL failure in script: No permissions to access a key";
    for node in &cluster.nodes {
        check(admin, &[("ACL SETUSER app reset on >sesame +@all -del ~a*", "OK")]);
        let client = &mut log_in(node, "app");
        check(
            client,
            &[
                ("SET a 1 ; FCALL f 1 a GET a", "OK ; 1"),
                ("SET b 1", NO_KEY),
                ("MULTI ; SET a 2 ; SET b 2 ; EXEC", &format!("OK ; QUEUED ; {NO_KEY} ; EXECABORT")),
                ("FCALL f 1 a DEL a", "ERR ACL failure in script: User app has no permissions to run the 'del'"),
                ("FCALL f 1 a PUBLISH c m", "ERR ACL failure in script: No permissions to access a channel"),
                ("FCALL f 1 a SORT a2 GET b*", "ERR GET option of SORT denied"),
                ("EVAL return{redis.acl_check_cmd('get','a'),redis.acl_check_cmd('get','b')} 1 a", "1 (nil)"),
                ("EVAL redis.call('get','a');redis.call('set','b',1) 0", in_script),
                ("MULTI ; FCALL f 1 a SET b 1 ; EXEC", &format!("OK ; QUEUED ; {in_script}")),
                ("ACL LOG 1", "count 2 reason key context lua object b username app"),
                ("MULTI ; SET a 3 ; GET a", "OK ; QUEUED ; QUEUED"),
            ],
        );
        check(admin, &[("ACL SETUSER app -get", "OK")]);
        check(client, &[("EXEC", "EXECABORT"), ("FCALL f 1 a GET a", "ERR ACL failure")]);
        check(admin, &[("MGET a b", "1 (nil)")]);
        let info = say(client, "INFO stats");
        assert!(["cmd:3", "key:4", "channel:1"].iter().all(|end| info.contains(&format!("denied_{end}\r"))), "{info}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_taking_access_away_reaches_open_connections_on_all_nodes() {
    let cluster = Cluster::start(3, PLAIN);
    let admin = &mut cluster.nodes[0].connect();
    check(admin, &[("ACL SETUSER app on >sesame +@all ~* &*", "OK")]);
    let connect_all = || cluster.nodes.iter().map(|node| log_in(node, "app")).collect::<Vec<_>>();
    let mut blocked = connect_all();
    let mut losing = connect_all();
    let mut keeping = connect_all();
    blocked.iter_mut().for_each(|client| client.send(&["BLPOP", "jobs", "0"]).unwrap());
    losing.iter_mut().for_each(|client| check(client, &[("SUBSCRIBE lost", "subscribe")]));
    keeping.iter_mut().for_each(|client| check(client, &[("SUBSCRIBE kept", "subscribe")]));
    eventually(WAIT, || "blocked clients".to_owned(), || say(admin, "CLIENT LIST").matches("flags=b").count() == 3);

    check(admin, &[("ACL SETUSER app resetkeys resetchannels &kept ; RPUSH jobs a", "OK ; 1")]);
    blocked.iter_mut().for_each(|client| assert_eq!(client.receive().unwrap().text(), NO_KEY));
    losing.iter().for_each(wait_closed);
    assert_eq!(say(admin, "CLIENT LIST").matches(" user=app ").count(), 6);
    check(admin, &[("LLEN jobs ; CLIENT KILL USER app TYPE pubsub", "1 ; 3")]);
    check(&mut blocked[1], &[("ACL DELUSER app nobody", "1")]);
    blocked.iter().chain(&keeping).for_each(wait_closed);
}

#[test]
#[ignore = "ci"]
fn ci_an_acl_file_is_loaded_at_founding_on_request_and_when_it_has_changed() {
    let mut cluster = Cluster::prepare(1, &[]);
    let path = cluster.directory().join("users.acl");
    let write =
        |more| fs::write(&path, format!("# ours\nuser default off\nuser ops on >sesame +@all\n{more}")).unwrap();
    let users_of = |node: &Node| say(&mut log_in(node, "ops"), "ACL USERS");
    let node = &mut cluster.nodes[0];
    node.flags.extend(["--aclfile".to_owned(), path.display().to_string()]);
    write("user app on sesame");
    node.start();
    assert_eq!(node.wait(WAIT), Some(1));
    assert!(node.log().contains("users.acl:4: Syntax error") && !node.log().contains("sesame"), "{}", node.log());

    write("");
    node.start();
    wait_ready(node);
    check(&mut node.connect(), &[("PING", "NOAUTH"), ("AUTH ops sesame ; ACL SETUSER a (+get ~k)", "OK ; OK")]);
    restart(node);
    check(&mut log_in(node, "ops"), &[("ACL SAVE ; ACL SETUSER b", "OK ; OK")]);
    assert!(!fs::read_to_string(&path).unwrap().contains("sesame"));
    restart(node);
    assert_eq!(users_of(node), "a b default ops");
    check(&mut log_in(node, "ops"), &[("ACL LOAD ; ACL DRYRUN a GET k", "OK ; OK")]);
    write("user c\nuser c");
    assert!(say(&mut log_in(node, "ops"), "ACL LOAD").contains("Duplicate user 'c'"));
    assert_eq!(users_of(node), "a default ops");
    write("user c");
    restart(node);
    assert_eq!(users_of(node), "c default ops");
}

#[test]
#[ignore = "ci"]
fn ci_a_restart_neither_opens_the_default_user_nor_loads_what_another_node_has_saved() {
    let mut cluster = Cluster::prepare(2, &[]);
    let path = cluster.directory().join("users.acl");
    let ops = "user ops on >sesame +@all";
    fs::write(&path, format!("user default off\n{ops}")).unwrap();
    for node in &mut cluster.nodes {
        node.flags.extend(["--aclfile".to_owned(), path.display().to_string()]);
        node.start();
    }
    cluster.nodes.iter().for_each(wait_ready);
    let changes = "ACL SETUSER old ; ACL SAVE ; ACL DELUSER old ; ACL SETUSER new";
    check(&mut log_in(&cluster.nodes[0], "ops"), &[(changes, "OK ; OK ; 1 ; OK")]);
    let saved = fs::read_to_string(&path).unwrap();
    let node = &mut cluster.nodes[1];
    for (text, users) in [(&saved[..], "default new ops"), (ops, "default ops")] {
        fs::write(&path, text).unwrap();
        restart(node);
        check(&mut node.connect(), &[("PING", "NOAUTH"), ("AUTH ops sesame", "OK"), ("ACL USERS", users)]);
    }
}

#[test]
#[ignore = "long"]
fn founders_share_their_users_and_a_joiner_takes_the_clusters() {
    let flags = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    let mut cluster = Cluster::prepare(3, &flags("--requirepass nodes --user default off --user ops on >sesame +@all"));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    check(&mut log_in(&cluster.nodes[1], "ops"), &[("ACL SETUSER app", "OK")]);
    let address = cluster.nodes[0].address().to_string();
    let joiner = cluster.add(&["--join", &address, "--requirepass", "nodes", "--user", "stale"]);
    cluster.nodes[joiner].start();
    for node in &cluster.nodes {
        wait_ready(node);
        check(&mut node.connect(), &[("AUTH nodes", "WRONGPASS")]);
        assert_eq!(say(&mut log_in(node, "ops"), "ACL SETUSER app on ; ACL USERS"), "OK ; app default ops");
    }
}

#[test]
fn user_directives_change_only_the_users_that_they_name_or_have_named() {
    let mut cluster = Cluster::prepare(1, &[]);
    let path = cluster.directory().join("redis.conf");
    let node = &mut cluster.nodes[0];
    node.flags.extend(["--config".to_owned(), path.display().to_string()]);
    fs::write(&path, "acl-pubsub-default allchannels\nuser ops on >sesame +@all\nuser old\n").unwrap();
    node.start();
    wait_ready(node);
    let requests = "PUBLISH c m ; ACL SETUSER made ; CONFIG SET requirepass x ; CONFIG REWRITE";
    check(&mut log_in(node, "ops"), &[(requests, "0 ; OK ; OK ; OK")]);
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("user old", "user new")).unwrap();
    restart(node);
    assert_eq!(say(&mut log_in(node, "ops"), "ACL USERS"), "default made new ops");
}
