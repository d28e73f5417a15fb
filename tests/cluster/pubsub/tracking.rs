//! Client-side caching on real nodes: a client that has read a key hears of everything that may make its copy stale.

use crate::harness::moves::{place, start_move};
use crate::harness::pushes::{EVERYTHING, check, next, pushes, send, tracker};
use crate::harness::queries::{say, wait_for_info};
use crate::harness::{Cluster, Connection, WAIT, eventually};

/// A connection that has read `k` from its leader and has been told nothing since, and that leader. On a busy machine
/// a lease may lapse at any time.
fn reader_of_k(cluster: &Cluster) -> (Connection, usize) {
    let mut found = None;
    eventually(
        WAIT,
        || "a tracked read".to_owned(),
        || {
            let leader = cluster.leader_of("k");
            let mut connection = tracker(&cluster.nodes[leader], "");
            send(&mut connection, "GET k");
            let is_quiet = pushes(&mut connection) == ["(nil)"];
            found = Some((connection, leader));
            is_quiet
        },
    );
    found.expect("the condition has run")
}

#[test]
fn a_read_key_is_invalidated_once_and_only_by_a_change() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let client = &mut tracker(&cluster.nodes[0], "");
    say(node, "SADD s a");
    say(node, "XGROUP CREATE x g 0 MKSTREAM");
    say(node, "XADD x 1 f v");
    check(client, "SCARD s ; MGET a b ; XLEN x", &["1", "(nil) (nil)", "1"]);
    for (line, expected) in [
        ("SADD s a", &[][..]),
        ("DEL a", &[]),
        ("SET other 1", &[]),
        ("MSET a 1 b 2", &[">invalidate a", ">invalidate b"]),
        ("SET a 2", &[]),
        ("SPOP s", &[">invalidate s"]),
        ("XREADGROUP GROUP g c STREAMS x >", &[">invalidate x"]),
        ("SWAPDB 0 1", &[EVERYTHING]),
        ("FLUSHALL", &[EVERYTHING]),
    ] {
        say(node, line);
        assert_eq!(pushes(client), expected, "{line}");
    }
    check(client, "GET a ; RESET", &["(nil)", "RESET"]);
    wait_for_info(node, "tracking_clients:0");
    wait_for_info(node, "tracking_total_keys:0");
}

#[test]
fn a_read_behind_the_connections_own_write_is_tracked() {
    let cluster = Cluster::start(1, &[]);
    for options in ["", "NOLOOP"] {
        let client = &mut tracker(&cluster.nodes[0], options);
        check(client, "SET k 1 ; GET k", &["OK", "1"]);
        assert_eq!(pushes(client), [""; 0]);
        say(&cluster.nodes[0], "SET k 2");
        assert_eq!(pushes(client), [">invalidate k"]);
        check(client, "GET k ; SET k 3", &["2", "OK"]);
        assert_eq!(pushes(client).len(), usize::from(options.is_empty()), "{options}");
        check(client, "CLIENT TRACKING OFF", &["OK"]);
    }
}

#[test]
fn reads_in_transactions_and_scripts_are_tracked_at_their_place() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let script = "EVAL redis.call('set','k',1)return(redis.call('get','k')) 0";
    for (options, lines, expected) in [
        ("", "MULTI ; SET k 1 ; GET k ; EXEC", &["OK", "QUEUED", "QUEUED", "OK 1"][..]),
        ("", script, &["1"]),
        ("NOLOOP", "MULTI ; EXISTS k ; SET k 1 ; EXEC", &["OK", "QUEUED", "QUEUED", "1 OK"]),
        ("OPTIN", "CLIENT CACHING YES ; MULTI ; GET k ; EXEC ; GET j", &["OK", "OK", "QUEUED", "2", "2"]),
        ("OPTIN", "MULTI ; CLIENT CACHING YES ; GET k ; EXEC ; GET j", &["OK", "QUEUED", "QUEUED", "OK 2", "2"]),
        ("OPTOUT", "CLIENT CACHING NO ; MULTI ; GET j ; EXEC ; GET k", &["OK", "OK", "QUEUED", "2", "2"]),
    ] {
        let client = &mut tracker(node, options);
        check(client, lines, expected);
        assert_eq!(pushes(client), [""; 0], "{lines}");
        say(node, "MSET j 2 k 2");
        assert_eq!(pushes(client), [">invalidate k"], "{lines}");
    }
    let client = &mut tracker(node, "");
    check(client, "MULTI ; GET k ; INCR k ; EXEC", &["OK", "QUEUED", "QUEUED", "2 3", ">invalidate k"]);
    check(client, "MULTI ; CLIENT TRACKING ON ; GET k ; EXEC", &["OK", "QUEUED", "QUEUED", "OK 3", EVERYTHING]);
}

#[test]
fn client_caching_applies_to_one_command_of_a_pipeline() {
    let cluster = Cluster::start(1, &[]);
    for (mode, word, expected) in
        [("OPTIN", "YES", &[">invalidate b"][..]), ("OPTOUT", "NO", &[">invalidate a", ">invalidate c"])]
    {
        let client = &mut tracker(&cluster.nodes[0], mode);
        let lines = format!("EXISTS a ; CLIENT CACHING {word} ; EXISTS b ; EXISTS c");
        check(client, &lines, &["0", "OK", "0", "0"]);
        say(&cluster.nodes[0], "MSET a 1 b 1 c 1");
        assert_eq!(pushes(client), expected, "{mode}");
        say(&cluster.nodes[0], "DEL a b c");
    }
}

#[test]
fn broadcasts_go_by_prefix_and_can_be_redirected_to_a_resp2_subscriber() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let target = &mut cluster.nodes[0].connect();
    let id = target.call(&["CLIENT", "ID"]).unwrap().text();
    check(target, "SUBSCRIBE __redis__:invalidate", &["subscribe __redis__:invalidate 1"]);
    let client = &mut tracker(node, &format!("BCAST PREFIX a: PREFIX bb: NOLOOP REDIRECT {id}"));
    check(client, "SET a:own 1", &["OK"]);
    say(node, "MSET a:1 1 b 1 bb:1 1 a:2 1");
    let messages = ["message __redis__:invalidate a:1 a:2", "message __redis__:invalidate bb:1"];
    check(target, "QUIT", &[messages[0], messages[1], "OK"]);
    assert!(
        say(node, "CLIENT LIST").contains("flags=tB") && say(node, "CLIENT LIST").contains(&format!("redir={id} "))
    );
    wait_for_info(node, "tracking_total_prefixes:2");
    let is_told = || say(node, "SET a:1 2") == "OK" && pushes(client) == [format!(">tracking-redir-broken {id}")];
    eventually(WAIT, || "the redirection breaks".to_owned(), is_told);
    let refusal = "ERR a client can track at most 1024 prefixes of at most 1024 bytes each";
    check(client, &format!("CLIENT TRACKING ON BCAST PREFIX {}", "x".repeat(1025)), &[refusal]);
}

#[test]
fn a_blocking_read_is_invalidated_behind_its_reply() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let client = &mut tracker(&cluster.nodes[0], "");
    send(client, "XREAD BLOCK 0 STREAMS x 0");
    wait_for_info(node, "blocked_clients:1");
    say(node, "XADD x 1 f v");
    while next(client) != "x 1-0 f v" {}
    say(node, "XADD x 2 f v");
    assert_eq!(next(client), ">invalidate x");
    pushes(client);
    check(client, "XREAD BLOCK 0 STREAMS x 1", &["x 2-0 f v"]);
    assert_eq!(pushes(client), [""; 0]);
    say(node, "XDEL x 2");
    assert_eq!(pushes(client), [">invalidate x"]);
}

#[test]
fn expiry_eviction_and_a_full_table_invalidate() {
    let cluster = Cluster::start(1, &["--tracking-table-max-keys", "2"]);
    let node = &cluster.nodes[0];
    let client = &mut tracker(&cluster.nodes[0], "NOLOOP");
    check(client, "SET k v PX 1000 ; GET k", &["OK", "v", ">invalidate k"]);
    check(client, "HSET h f v g w ; HPEXPIRE h 1000 FIELDS 1 f ; HLEN h", &["2", "1", "2", ">invalidate h"]);
    check(client, "MGET a b c", &["(nil) (nil) (nil)", ">invalidate a"]);
    say(node, "CONFIG SET tracking-table-max-keys 1");
    assert_eq!(pushes(client), [">invalidate b"]);
    check(client, "HLEN h", &["1", ">invalidate c"]);
    say(node, "CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru");
    assert_eq!(next(client), ">invalidate h");
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_hands_its_group_over_invalidates_everything() {
    let cluster = Cluster::start(3, &["--groups", "1"]);
    let (mut client, leader) = reader_of_k(&cluster);
    let heir = &cluster.nodes[(leader + 1) % 3];
    eventually(WAIT, || "a hand-over".to_owned(), || say(heir, "CLUSTER FAILOVER") == "OK");
    assert_eq!(cluster.client().call(&["SET", "k", "1"]).unwrap().text(), "OK");
    assert_eq!(pushes(&mut client).first().map(String::as_str), Some(EVERYTHING));
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_gives_a_slot_away_invalidates_everything() {
    let cluster = Cluster::start(3, &["--replicas", "1"]);
    let (mut client, owner) = reader_of_k(&cluster);
    let elsewhere = (0..).map(|number| format!("key{number}")).find(|key| cluster.leader_of(key) != owner).unwrap();
    let (slot, _) = place(&cluster, 0, "k").unwrap();
    let (_, group) = place(&cluster, 0, &elsewhere).unwrap();
    start_move(&cluster, &slot, &group);
    eventually(WAIT, || "the slot moves".to_owned(), || cluster.leader_of("k") != owner);
    assert_eq!(pushes(&mut client).first().map(String::as_str), Some(EVERYTHING));
}

#[test]
#[ignore = "long"]
fn a_leader_that_is_cut_off_invalidates_everything() {
    for mode in ["lease", "read-index"] {
        let cluster = Cluster::start(3, &["--groups", "1", "--read-mode", mode]);
        let (mut client, leader) = reader_of_k(&cluster);
        [1, 2].iter().for_each(|step| cluster.nodes[(leader + step) % 3].signal("STOP"));
        assert_eq!(next(&mut client), EVERYTHING, "{mode}");
    }
}
