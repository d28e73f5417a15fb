//! Passwords and users that are withdrawn as one does it in Redis: by a command, or by editing a file and restarting.

use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::launch::{check_refused, edit, node_with_file, restart};
use crate::harness::queries::wait_ready;
use crate::harness::requests::check;
use crate::harness::users::log_in;
use crate::harness::{Cluster, Node};

const DEFAULT_LINE: &str = "user default on >first ~* &* +@all";
/// Returns once the node's file is logged.
const SETTLED: (&str, &str) = ("ACL DELUSER nobody", "0");

fn start(directory: &Path, text: &str) -> (Node, PathBuf) {
    let (mut node, file) = node_with_file(directory, text);
    node.start();
    wait_ready(&node);
    (node, file)
}

/// Checks that the default user has just this password, and sends requests as that user.
fn only(password: &str, node: &Node, cases: &[(&str, &str)]) {
    let client = &mut node.connect();
    for tried in ["first", "second", "third"] {
        check(client, &[(&format!("AUTH {tried}"), if tried == password { "OK" } else { "WRONGPASS" })]);
    }
    check(client, &[&[SETTLED], cases].concat());
}

#[test]
#[ignore = "ci"]
fn ci_requirepass_replaces_the_password_of_a_user_line_for_good() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, file) = start(directory.path(), &format!("requirepass first\n{DEFAULT_LINE}\nuser old on >sesame"));
    only("first", &node, &[("CONFIG SET requirepass second", "OK")]);
    let changes =
        "ACL DELUSER old ; ACL SETUSER made on >sesame ~it's (+get ~\"k) ; CONFIG REWRITE ; ACL SETUSER made +ping";
    only("second", &node, &[(changes, "1 ; OK ; OK ; OK")]);
    restart(&mut node);
    check(&mut log_in(&node, "made"), &[("PING", "PONG")]);
    edit(&file, "user made", "# user made");
    restart(&mut node);
    only("second", &node, &[("AUTH made sesame", "WRONGPASS"), ("AUTH old sesame", "WRONGPASS")]);
    edit(&file, "requirepass second", "requirepass third");
    node.kill();
    check_refused(&mut node, "still has the old password");
    edit(&file, "user default", "# user default");
    node.start();
    wait_ready(&node);
    only("third", &node, &[]);
}

#[test]
#[ignore = "ci"]
fn ci_the_password_of_a_removed_default_line_gives_way_to_requirepass() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, file) = start(directory.path(), DEFAULT_LINE);
    let client = &mut node.connect();
    check(client, &[("AUTH first", "OK")]);
    assert_eq!(client.call(&["CONFIG", "SET", "requirepass", ""]).unwrap().text(), "OK");
    only("first", &node, &[]);
    node.kill();
    edit(&file, DEFAULT_LINE, "# none");
    check_refused(&mut node, "its old password would stay valid");
    edit(&file, "# none", "requirepass second");
    node.start();
    wait_ready(&node);
    only("second", &node, &[]);
    edit(&file, "requirepass second", "requirepass third");
    restart(&mut node);
    only("third", &node, &[]);
}

#[test]
fn the_last_user_lines_can_be_removed() {
    let directory = tempfile::tempdir().unwrap();
    let lines = format!("{DEFAULT_LINE}\nuser app on >sesame");
    let (mut node, file) = start(directory.path(), &lines);
    only("first", &node, &[("AUTH app sesame", "OK")]);
    edit(&file, &lines, "user default on nopass ~* &* +@all");
    // As in a directory of release 0.2.
    fs::remove_file(directory.path().join("kvorum-data/last-passwords")).unwrap();
    restart(&mut node);
    check(&mut node.connect(), &[("PING", "PONG"), ("AUTH app sesame", "WRONGPASS")]);
}

#[test]
fn acl_can_remove_requirepass_and_a_restart_does_not_bring_it_back() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, _) = start(directory.path(), "requirepass first");
    only("first", &node, &[("ACL SETUSER default >second <first", "OK")]);
    restart(&mut node);
    only("second", &node, &[]);
}

#[test]
#[ignore = "ci"]
fn ci_an_acl_file_that_is_emptied_or_dropped_does_not_leave_its_users_behind() {
    let directory = tempfile::tempdir().unwrap();
    let users = directory.path().join("users.acl");
    fs::write(&users, "user app on >sesame").unwrap();
    let (mut node, file) = start(directory.path(), "aclfile users.acl");
    check(&mut node.connect(), &[SETTLED]);
    node.kill();
    fs::write(&users, "").unwrap();
    check_refused(&mut node, "still has its users");
    edit(&file, "aclfile users.acl", "# none");
    check_refused(&mut node, "still has its users");
    edit(&file, "# none", "user other");
    node.start();
    wait_ready(&node);
    check(&mut node.connect(), &[("ACL USERS", "default other")]);
}

#[test]
fn a_rewrite_is_refused_if_an_included_file_would_bring_a_user_back() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("users.conf"), "user app on >sesame").unwrap();
    let (mut node, _) = start(directory.path(), "include users.conf");
    check(&mut node.connect(), &[("ACL SETUSER made ; CONFIG REWRITE", "OK ; OK")]);
    restart(&mut node);
    check(&mut node.connect(), &[("ACL DELUSER app ; CONFIG REWRITE", "1 ; ERR user 'app' has changed")]);
}

#[test]
#[ignore = "long"]
fn three_nodes_that_are_one_server_change_their_password_together() {
    let mut cluster = Cluster::prepare(3, &["--cluster-enabled", "no", "--requirepass", "first"]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    only("first", &cluster.nodes[0], &[("CONFIG SET requirepass second", "OK")]);
    cluster.nodes.iter().for_each(|node| only("second", node, &[]));
    restart(&mut cluster.nodes[0]);
    only("second", &cluster.nodes[0], &[]);
    for member in cluster.nodes.iter().map(|node| node.address().to_string()).collect::<Vec<_>>() {
        let joiner = cluster.add(&["--requirepass", "first", "--join", &member]);
        check_refused(&mut cluster.nodes.remove(joiner), "has replaced this password");
    }
    let client = &mut cluster.nodes[1].connect();
    check(client, &[("AUTH second ; ACL USERS", "OK ; default")]);
    assert!(client.call(&["CONFIG", "SET", "requirepass", ""]).unwrap().text().contains("would go back"));
    cluster.nodes[0].replace_flag("--requirepass", "third");
    restart(&mut cluster.nodes[0]);
    cluster.nodes.iter().for_each(|node| only("third", node, &[]));

    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let cases = [("AUTH third", "OK"), ("CONFIG SET requirepass first", "ERR"), ("AUTH first", "WRONGPASS")];
    check(&mut cluster.nodes[0].connect(), &cases);
}

#[test]
fn a_rewritten_file_does_not_leave_a_restricted_default_user_without_its_password() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, file) = start(directory.path(), "requirepass first");
    only("first", &node, &[("ACL SETUSER default -flushall ; CONFIG REWRITE", "OK ; OK")]);
    let text = fs::read_to_string(file).unwrap();
    assert!(text.contains("user default") && !text.contains("nopass"), "{text}");
    restart(&mut node);
    only("first", &node, &[("FLUSHALL", "NOPERM")]);
}
