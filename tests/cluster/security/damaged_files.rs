//! A file that has lost a line, or has other line ends, takes no password away.

use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::Node;
use crate::harness::launch::{check_refused, edit, node_with_file, restart};
use crate::harness::queries::wait_ready;
use crate::harness::requests::{check, check_contains};
use crate::harness::users::log_in;

const OPS: &str = "user ops on >sesame ~* &* +@all";
const DEFAULT_LINE: &str = "user default on >first ~* &* +@all -flushall";
const OPEN_LINE: &str = "user default on nopass ~* &* +@all";

/// A node with this text in its ACL file, and that file's path.
fn start(directory: &Path, settings: &str, users: &str) -> (Node, PathBuf) {
    let path = directory.join("users.acl");
    fs::write(&path, users).unwrap();
    let (mut node, _) = node_with_file(directory, &format!("aclfile users.acl\n{settings}"));
    node.start();
    wait_ready(&node);
    (node, path)
}

#[test]
fn acl_load_opens_the_default_user_only_if_the_file_says_so() {
    let directory = tempfile::tempdir().unwrap();
    let (node, path) = start(directory.path(), "", &format!("{DEFAULT_LINE}\n{OPS}"));
    let ops = &mut log_in(&node, "ops");
    for (users, reply, anonymous_reply) in [
        (OPS.to_owned(), "the line of the default user is missing", "NOAUTH"),
        (String::new(), "the ACL file is empty", "NOAUTH"),
        (format!("\u{feff}{OPEN_LINE}\n{OPS}"), "users.acl:1: the line begins with a byte order mark", "NOAUTH"),
        (format!("user default off\n{OPS}"), "OK", "NOAUTH"),
        (OPS.to_owned(), "OK", "NOAUTH"),
        (format!("user default on nopass ~* +get\n{OPS}"), "OK", "NOPERM"),
        (OPS.to_owned(), "OK", "NOPERM"),
        (format!("{OPEN_LINE}\n{OPS}"), "OK", "OK"),
    ] {
        fs::write(&path, users).unwrap();
        check_contains(ops, &[("ACL LOAD", reply)]);
        check(&mut node.connect(), &[("SET key value", anonymous_reply)]);
    }
}

#[test]
fn acl_load_without_the_default_line_leaves_requirepass_and_the_permissions() {
    let directory = tempfile::tempdir().unwrap();
    let (node, path) = start(directory.path(), "requirepass second", &format!("{DEFAULT_LINE}\n{OPS}"));
    fs::write(&path, OPS).unwrap();
    check(&mut log_in(&node, "ops"), &[("ACL LOAD", "OK")]);
    let cases = [("PING", "NOAUTH"), ("AUTH first", "WRONGPASS"), ("AUTH second", "OK"), ("FLUSHALL", "NOPERM")];
    check(&mut node.connect(), &cases);
}

#[test]
fn the_lines_of_an_acl_file_may_end_in_cr() {
    let directory = tempfile::tempdir().unwrap();
    let (node, path) = start(directory.path(), "", &format!("# Users\r{DEFAULT_LINE}\r{OPS}\r"));
    check(&mut node.connect(), &[("SET key value", "NOAUTH"), ("AUTH first", "OK")]);
    fs::write(&path, format!("# Users\r\n{DEFAULT_LINE}\r{OPS}\nusr app")).unwrap();
    check_contains(&mut log_in(&node, "ops"), &[("ACL LOAD", "users.acl:4: ")]);
}

#[test]
fn the_stock_line_of_a_redis_conf_does_not_stand_in_for_the_line_of_an_acl_file() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, path) = start(directory.path(), OPEN_LINE, &format!("{DEFAULT_LINE}\n{OPS}"));
    // Returns once the node's file is logged.
    check(&mut log_in(&node, "ops"), &[("ACL DELUSER nobody", "0")]);
    node.kill();
    fs::write(&path, OPS).unwrap();
    check_refused(&mut node, "the line of the default user is missing");
}

#[test]
#[ignore = "ci"]
fn ci_a_lone_node_whose_config_file_has_lost_requirepass_does_not_start_open() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, file) = node_with_file(directory.path(), "requirepass first");
    node.start();
    wait_ready(&node);
    node.kill();
    edit(&file, "requirepass first", "# none");
    check_refused(&mut node, "had a password");
    check_refused(&mut node, "had a password");
    edit(&file, "# none", DEFAULT_LINE);
    node.start();
    wait_ready(&node);
    check(&mut node.connect(), &[("PING", "NOAUTH"), ("AUTH first ; ACL DELUSER nobody", "OK ; 0")]);

    edit(&file, DEFAULT_LINE, &format!("{OPEN_LINE}\n# none"));
    restart(&mut node);
    edit(&file, "# none", "requirepass second");
    restart(&mut node);
    edit(&file, "requirepass second", "");
    node.flags.push("--requirepass=".to_owned());
    restart(&mut node);
    check(&mut node.connect(), &[("PING", "PONG")]);
}
