//! Function libraries and the script cache on real nodes.

use crate::harness::membership::{address, operate};
use crate::harness::queries::{call, wait_ready};
use crate::harness::requests::connect;
use crate::harness::{Cluster, LIMIT, Node, Reply, eventually};

const TOO_LARGE: &str = "ERR function libraries exceed maximum allowed size (2097152 bytes for all of them together)";

/// A library with one function of the same name.
fn library(name: &str, body: &str) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function(keys, args) {body} end)")
}

fn padded(name: &str, bytes: usize) -> String {
    format!("{}\n--{}", library(name, "return 1"), "x".repeat(bytes))
}

fn load(node: &Node, source: &str) -> String {
    call(node, &["FUNCTION", "LOAD", source])
}

fn dump(node: &Node) -> Vec<u8> {
    let Reply::Bulk(payload) = connect(node).call(&["FUNCTION", "DUMP"]).expect("answers") else {
        panic!("no payload")
    };
    payload
}

fn restore(node: &Node, payload: &[u8], policy: &str) -> String {
    connect(node).call(&[b"FUNCTION", &b"RESTORE"[..], payload, policy.as_bytes()]).expect("answers").text()
}

fn names(node: &Node) -> Vec<String> {
    let list = connect(node).call(&["FUNCTION", "LIST"]).expect("answers");
    list.items().iter().map(|library| library.items()[1].text()).collect()
}

#[track_caller]
fn check_everywhere(cluster: &Cluster, words: &[&str], expected: &str) {
    let replies: Vec<String> = cluster.nodes.iter().map(|node| call(node, words)).collect();
    assert_eq!(replies, vec![expected; replies.len()]);
}

#[track_caller]
fn check_names(cluster: &Cluster, expected: &[&str]) {
    for node in &cluster.nodes {
        assert_eq!(names(node), expected);
    }
}

#[test]
#[ignore = "long"]
fn a_change_through_any_node_is_in_force_on_all_when_it_returns() {
    let cluster = Cluster::start(3, &[]);
    for round in 0..6 {
        let source = library("f", &format!("return {round}"));
        assert_eq!(call(&cluster.nodes[round % 3], &["FUNCTION", "LOAD", "REPLACE", &source]), "f");
        let listed =
            format!("library_name f engine LUA functions name f description (nil) flags  library_code {source}");
        check_everywhere(&cluster, &["FUNCTION", "LIST", "WITHCODE"], &listed);
        check_everywhere(&cluster, &["FCALL", "F", "0"], &round.to_string());
    }
    let clash = "#!lua name=g\nredis.register_function('F', function() end)";
    check_everywhere(&cluster, &["FUNCTION", "LOAD", clash], "ERR Function F already exists");
    let info = call(&cluster.nodes[1], &["INFO", "memory"]);
    assert!(info.contains("number_of_functions:1\r\nnumber_of_libraries:1\r\n"), "{info}");

    assert_eq!(call(&cluster.nodes[1], &["FUNCTION", "DELETE", "f"]), "OK");
    check_everywhere(&cluster, &["FCALL", "f", "0"], "ERR Function not found");
    let events = operate(&cluster.nodes[2], &["events"]).unwrap();
    assert!(events.contains("library f is loaded") && events.contains("library f is deleted"), "{events}");
}

#[test]
#[ignore = "long"]
fn libraries_survive_restarts_and_reach_absent_and_joining_nodes() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes[2].kill();
    // Longer than a message between nodes, and not sent to the meta leader.
    assert_eq!(load(&cluster.nodes[1], &padded("large", 1 << 20)), "large");
    cluster.nodes[2].start();
    wait_ready(&cluster.nodes[2]);
    check_names(&cluster, &["large"]);

    let flagged = "#!lua name=small\nredis.register_function{function_name='small', description='text', \
                   flags={'allow-oom', 'no-writes'}, callback=function() return 2 end}";
    assert_eq!(load(&cluster.nodes[0], flagged), "small");
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[1].start();
    assert_eq!(names(&cluster.nodes[1]), ["large", "small"], "from its own directory, since it is alone");
    for node in [0, 2] {
        cluster.nodes[node].start();
    }
    let joiner = cluster.add(&["--join", &address(&cluster.nodes[0])]);
    cluster.nodes[joiner].start();
    cluster.nodes.iter().for_each(wait_ready);
    let listed = "library_name small engine LUA functions name small description text flags no-writes allow-oom";
    check_everywhere(&cluster, &["FUNCTION", "LIST", "LIBRARYNAME", "S*"], listed);
    check_everywhere(&cluster, &["FCALL", "large", "0"], "1");
    check_everywhere(&cluster, &["FCALL_RO", "small", "0"], "2");
}

#[test]
#[ignore = "long"]
fn a_client_that_sends_each_change_to_every_primary_gets_the_replies_of_a_redis_cluster() {
    let cluster = Cluster::start(3, &[]);
    let source = library("f", "return 1");
    let at_once = |send: &(dyn Fn(&Node) -> String + Sync), expected: &str| {
        std::thread::scope(|scope| {
            for node in &cluster.nodes {
                scope.spawn(move || assert_eq!(send(node), expected));
            }
        });
    };
    for _ in 0..2 {
        at_once(&|node| load(node, &source), "f");
        at_once(&|node| load(node, &source), "ERR Library 'f' already exists");
        let payload = dump(&cluster.nodes[0]);
        check_everywhere(&cluster, &["FUNCTION", "DELETE", "f"], "OK");
        check_everywhere(&cluster, &["FUNCTION", "DELETE", "f"], "ERR Library not found");
        at_once(&|node| restore(node, &payload, "APPEND"), "OK");
        at_once(&|node| restore(node, &payload, "APPEND"), "ERR Library f already exists");
        check_names(&cluster, &["f"]);
        check_everywhere(&cluster, &["FUNCTION", "FLUSH"], "OK");
    }
}

#[test]
fn payloads_of_redis_are_restored_and_damaged_ones_change_nothing() {
    // FUNCTION DUMP of Redis 7.4, which compresses the source.
    const OF_REDIS: &[u8] = b"\xf5\xc3@L@u\x1f#!lua name=theirs\x0aredis.register\x0a_function('\
        \x80\x1f\x02', \xe0\x00\x12\x0a) return 'a\xe0\x1e\x00\x05' end)\x0c\x00t\xcbY\x04\xb0\x06Dp";
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    assert_eq!(load(node, &library("own", "return 1")), "own");
    let own = dump(node);
    for at in 0..OF_REDIS.len() {
        let mut flipped = OF_REDIS.to_vec();
        flipped[at] ^= 1;
        for damaged in [&flipped, &OF_REDIS[..at]] {
            assert_eq!(restore(node, damaged, "FLUSH"), "ERR DUMP payload version or checksum are wrong");
        }
    }
    assert_eq!(restore(node, OF_REDIS, "APPEND"), "OK");
    assert_eq!(call(node, &["FCALL", "theirs", "0"]), "a".repeat(40));
    assert_eq!(restore(node, &own, "REPLACE"), "OK");
    check_names(&cluster, &["own", "theirs"]);
    assert_eq!(restore(node, &own, "FLUSH"), "OK");
    check_names(&cluster, &["own"]);
}

#[test]
#[ignore = "ci"]
fn ci_libraries_are_limited_in_size_and_in_the_time_and_memory_that_loading_takes() {
    let cluster = Cluster::start(1, &["--script-memory-limit", "4mb"]);
    let node = &cluster.nodes[0];
    assert_eq!(load(node, &padded("a", 2 << 20)), TOO_LARGE);
    assert_eq!(load(node, &padded("a", (2 << 20) - 200)), "a");
    assert_eq!(load(node, &padded("b", 200)), TOO_LARGE);
    assert_eq!(restore(node, &dump(node), "FLUSH"), "OK", "whatever is stored can be restored");
    assert_eq!(restore(node, &vec![0; 3 << 20], "FLUSH"), TOO_LARGE);
    assert!(load(node, "#!lua name=b\nwhile true do end").contains("FUNCTION LOAD timeout"));
    let error = load(node, "#!lua name=b\nlocal text = 'x' while true do text = text .. text end");
    assert!(error.contains("memory"), "{error}");
    check_names(&cluster, &["a"]);
}

#[test]
fn without_memory_for_any_write_neither_a_library_is_loaded_nor_a_writing_function_started() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    assert_eq!(load(node, &library("f", "return redis.call('set', keys[1], 1)")), "f");
    assert_eq!(call(node, &["CONFIG", "SET", "maxmemory", "1"]), "OK");
    for reply in [load(node, &library("g", "return 1")), call(node, &["FCALL", "f", "1", "key"])] {
        assert!(reply.starts_with("OOM "), "{reply}");
    }
    assert_eq!(call(node, &["FUNCTION", "DELETE", "f"]), "OK");
}

#[test]
#[ignore = "long"]
fn without_a_quorum_nothing_changes_and_the_error_says_so() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let error = load(&cluster.nodes[0], &library("lost", "return 1"));
    assert!(error.contains("need a quorum of the meta group; nothing was changed"), "{error}");
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    assert_eq!(load(&cluster.nodes[0], &library("f", "return 1")), "f");
    check_names(&cluster, &["f"]);
}

#[test]
fn each_node_has_its_own_script_cache() {
    const SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    let cluster = Cluster::start(2, &[]);
    let node = &cluster.nodes[0];
    assert_eq!(call(node, &["SCRIPT", "LOAD", "return 1"]), SHA);
    assert!(call(node, &["SCRIPT", "LOAD", "return +"]).starts_with("ERR Error compiling script"));
    assert_eq!(call(node, &["SCRIPT", "EXISTS", SHA, "other", &SHA.to_uppercase()]), "1 0 1");
    assert!(call(node, &["INFO", "memory"]).contains("number_of_cached_scripts:1\r\n"));
    assert_eq!(call(node, &["SCRIPT", "FLUSH", "ASYNC"]), "OK");
    assert_eq!(call(node, &["SCRIPT", "EXISTS", SHA]), "0");
    assert_eq!(call(&cluster.nodes[1], &["SCRIPT", "EXISTS", SHA]), "1", "a load spreads, and a flush does not");
    assert_eq!(call(node, &["SCRIPT", "DEBUG", "NO"]), "OK");
    assert!(call(node, &["SCRIPT", "DEBUG", "YES"]).contains("not supported"));
}

#[test]
fn kill_stops_a_script_of_its_own_kind_even_after_a_write_and_the_write_is_lost() {
    const ENDLESS: &str = "redis.call('set', 'key', 'lost') while true do end";
    const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";
    let cluster = Cluster::start(1, &["--script-time-limit-ms", "3600000"]);
    let node = &cluster.nodes[0];
    assert_eq!(load(node, &library("endless", ENDLESS)), "endless");
    for (words, kind, other) in [
        (["EVAL", ENDLESS, "1", "key"], "SCRIPT", "FUNCTION"),
        (["FCALL", "endless", "1", "key"], "FUNCTION", "SCRIPT"),
    ] {
        assert_eq!(call(node, &[kind, "KILL"]), NOT_BUSY);
        let mut caller = connect(node);
        caller.send(&words).unwrap();
        if kind == "FUNCTION" {
            let stats = || call(node, &["FUNCTION", "STATS"]);
            eventually(LIMIT, stats, || stats().starts_with("running_script name endless command FCALL endless 1 key"));
        }
        let is_killed = || {
            assert_eq!(call(node, &[other, "KILL"]), NOT_BUSY);
            call(node, &[kind, "KILL"]) == "OK"
        };
        eventually(LIMIT, || node.log(), is_killed);
        let error = caller.receive().unwrap().text();
        assert!(error.contains("killed"), "{error}");
        assert_eq!(call(node, &["GET", "key"]), "(nil)");
    }
}
