//! The writes that a client's node splits among groups also reach a standby, and come through a link from Redis.

use kvorum_command::table;

use crate::harness::copies::{assert_equal, await_copy, await_info, follow, say};
use crate::harness::flags::SPREAD;
use crate::harness::requests::connect;
use crate::harness::standby::{ONE_COPY, check_equal, start_standby, url_of};
use crate::harness::transfer::start_oracle;
use crate::harness::{Cluster, Connection};

const KEY_COUNT: usize = 24;

/// A write on many keys.
struct Write {
    /// The words ahead of the keys.
    head: &'static str,
    /// The words of each key. `#` stands for the key's number.
    each: &'static str,
    options: &'static str,
    /// How the reply begins.
    reply: &'static str,
}

const MSETEX: Write = Write { head: "MSETEX 24", each: "cache:e# v#", options: " EX 99999", reply: "1" };
const JSON_MSET: Write = Write { head: "JSON.MSET", each: "cache:j# $ [#]", options: "", reply: "OK" };
/// They run in this order, and the deletions leave the keys of the others.
const WRITES: [Write; 8] = [
    Write { head: "MSET", each: "cache:s# v# cache:d# v cache:u# v", options: "", reply: "OK" },
    MSETEX,
    Write { head: "MSETEX 24", each: "cache:e# w#", options: " KEEPTTL", reply: "1" },
    JSON_MSET,
    Write { head: "JSON.MSET", each: "cache:j# $[0] -#.5", options: "", reply: "OK" },
    Write { head: "TS.MADD", each: "cache:t# 5 #", options: "", reply: "5 5" },
    Write { head: "DEL", each: "cache:d#", options: "", reply: "24" },
    Write { head: "UNLINK", each: "cache:u#", options: "", reply: "24" },
];

#[test]
#[ignore = "ci"]
fn ci_no_write_that_is_split_makes_a_standby_with_other_groups_copy_again() {
    for row in table::rows().filter(|row| row.split.is_some() && row.run.plan().is_some()) {
        let is_of_row = |write: &Write| write.head.to_lowercase().split(' ').next() == Some(row.name);
        assert!(WRITES.iter().any(is_of_row), "{} has no example", row.name);
    }
    let source = start();
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), &[SPREAD, &["--groups", "2"]].concat());
    let client = &mut connect(&source.nodes[0]);
    for (database, before, after) in [(0, "", ""), (1, "MULTI;", ";EXEC")] {
        say(client, &format!("SELECT {database}{}", for_each_key(";TS.CREATE cache:t#")));
        for write in WRITES {
            let replies = say(client, &format!("{before}{}{after}", write.line()));
            assert!(replies.rsplit(';').next().unwrap().starts_with(write.reply), "{}: {replies}", write.head);
            // A later write must not hide a wrong division.
            if database == 0 && write.head == MSETEX.head {
                assert_eq!(check_equal(&source, &standby), ONE_COPY, "{}", standby.nodes[0].log_tail());
            }
        }
    }
    assert_eq!(check_equal(&source, &standby), ONE_COPY, "{}", standby.nodes[0].log_tail());
    assert!(standby.nodes[0].log().contains("the first copy"), "{}", standby.nodes[0].log_tail());
}

#[test]
#[ignore = "ci"]
fn ci_a_link_from_redis_splits_msetex_unless_it_has_a_condition() {
    check_link("redis-server-8.8", "NX");
}

#[test]
#[ignore = "ci"]
fn ci_a_link_from_valkey_splits_msetex_unless_it_has_a_condition() {
    check_link("valkey-server", "XX");
}

fn check_link(program: &str, condition: &str) {
    let flags = ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"];
    let Some(source) = start_oracle(program, &flags) else { return };
    let cluster = start();
    let redis = &mut source.connect();
    let node = &cluster.nodes[0];
    follow(node, source.port());
    await_copy(node, redis);
    for write in WRITES.iter().filter(|write| !write.head.contains('.')) {
        assert_eq!(say(redis, &write.line()), write.reply);
        await_copy(node, redis);
        assert_equal(&source, node);
    }

    // The server has no JSON module, but can pass any command on.
    assert_eq!(say(redis, &format!("DEBUG REPLICATE {}", JSON_MSET.line())), "OK");
    await_copy(node, redis);
    check_documents(&mut connect(node));

    // The server passes the condition on, although it has decided it. A client would get CROSSSLOT after the cut-over.
    let each = if condition == "NX" { "cache:new# x" } else { "cache:e# x" };
    assert_eq!(say(redis, &format!("{} {condition}", Write { each, ..MSETEX }.line())), "1");
    await_info(node, "MSETEX joins keys that the setting spread keeps apart");
    assert_eq!(say(&mut connect(node), "MGET cache:new0 cache:e0"), "(nil) w0");
}

fn check_documents(client: &mut Connection) {
    let documents = say(client, &format!("JSON.MGET{} .", for_each_key(" cache:j#")));
    assert_eq!(documents, for_each_key(" [#]").trim_start());
}

impl Write {
    fn line(&self) -> String {
        format!("{}{}{}", self.head, for_each_key(&format!(" {}", self.each)), self.options)
    }
}

fn for_each_key(words: &str) -> String {
    (0..KEY_COUNT).map(|number| words.replace('#', &number.to_string())).collect()
}

fn start() -> Cluster {
    Cluster::start(1, &[SPREAD, &["--groups", "3"]].concat())
}
