//! `rename-command`, on every path by which a command reaches a node.

use crate::harness::http_client::{Response, send};
use crate::harness::launch::{check_refused, node_with_file};
use crate::harness::membership::operate;
use crate::harness::queries::wait_ready;
use crate::harness::requests::{check, say};
use crate::harness::{Cluster, Node};

const FLAGS: &[&str] = &[
    "--cluster-enabled no",
    "--park-ms-max 30000",
    "--http-keys yes",
    "--rename-command FLUSHALL ''",
    "--rename-command DEL ''",
    "--rename-command CLUSTER ''",
    "--rename-command SLAVEOF ''",
    "--rename-command SET interim",
    "--rename-command interim store",
    "--rename-command CONFIG hidden",
];
const UNKNOWN: &str = "ERR unknown command";
const UNKNOWN_IN_SCRIPT: &str = "ERR Unknown Redis command called from script";

#[test]
#[ignore = "long"]
fn leaders_followers_and_joiners_know_commands_by_their_new_names_alone() {
    let mut cluster = Cluster::prepare(2, FLAGS);
    let address = cluster.nodes[0].address().to_string();
    cluster.add(&[FLAGS, &["--join", &address]].concat());
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    for node in &cluster.nodes {
        let client = &mut node.connect();
        check(
            client,
            &[
                (
                    "Store k 1 ; GET k ; FlushAll a",
                    "OK ; 1 ; ERR unknown command 'FlushAll', with args beginning with: 'a'",
                ),
                ("SET k 2", UNKNOWN),
                ("interim k 2", UNKNOWN),
                ("store k", "ERR wrong number of arguments for 'set'"),
                ("hidden GET timeout ; hidden HELP", "timeout 0 ; CONFIG"),
                ("MULTI ; store k 3 ; GET k ; EXEC", "OK ; QUEUED ; QUEUED ; OK 3"),
                ("MULTI ; FLUSHALL", "OK ; ERR unknown command"),
                ("EXEC", "EXECABORT"),
                ("EVAL return(redis.call('store','k',4)) 1 k", "OK"),
                ("EVAL redis.call('set','k',5) 1 k", UNKNOWN_IN_SCRIPT),
                ("EVAL redis.call('flushall') 0", UNKNOWN_IN_SCRIPT),
                ("COMMAND INFO flushall set hidden|get", "(nil) (nil) config|get"),
                ("COMMAND GETKEYS store k v", "k"),
            ],
        );
        let listed = say(client, "COMMAND LIST ; COMMAND");
        assert!(listed.contains("config|get") && !listed.contains("flushall") && !listed.contains("hidden"));
        assert_eq!(Response::read(send(node, "DELETE /api/v1/keys/k", &[], b"")).status, 403);
        client.send_raw(b"GET k\r\nstore k 'a b'\r\nGET k\r\n").unwrap();
        assert_eq!([(); 3].map(|()| client.receive().unwrap().text()), ["4", "OK", "a b"]);
    }
    let cases = [("ACL SETUSER app on nopass ~* +@all -set ; AUTH app x ; store k 1", "OK ; OK ; NOPERM")];
    check(&mut cluster.nodes[0].connect(), &cases);
    assert!(operate(&cluster.nodes[0], &["status"]).unwrap_err().contains("rename-command"));
}

#[test]
fn a_rename_that_cannot_be_made_stops_the_start() {
    let directory = tempfile::tempdir().unwrap();
    for (text, expected) in [
        ("rename-command FLUSHAL ''", "no such command"),
        ("rename-command config|set ''", "no such command"),
        ("rename-command GET a\nrename-command SET A", "number 2: another command has the new name"),
    ] {
        check_refused(&mut node_with_file(directory.path(), text).0, expected);
    }
}
