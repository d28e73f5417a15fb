//! To its clients, `kvorum proxy` is one standalone Redis. `members.rs` has its comings and goings, and
//! `settings.rs` its command line.

use std::collections::BTreeSet;

use crate::harness::flags::PLAIN;
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::proxies::{start_pair, start_proxy};
use crate::harness::pushes::{check, next, pushes, subscriber, tracker};
use crate::harness::queries::say;
use crate::harness::users::{NO_KEY, log_in};
use crate::harness::{Cluster, Node, WAIT, eventually, requests};

#[test]
#[ignore = "long"]
fn a_proxy_serves_all_kinds_of_request_in_front_of_either_mode() {
    for flags in [PLAIN, &["--groups", "auto"], &["--groups", "auto", "--storage", "memory"]] {
        let cluster = Cluster::start(3, flags);
        let proxy = start_proxy(&cluster, &[]);
        let client = &mut proxy.connect();
        let waiter = &mut proxy.connect();
        check(client, "MSET a 1 b 2 c 3 ; MGET a b c ; DBSIZE ; KEYS b", &["OK", "1 2 3", "3", "b"]);
        check(client, "WATCH a ; MULTI ; INCR a ; EXEC", &["OK", "OK", "QUEUED", "2"]);
        let sha = say(&proxy, "SCRIPT LOAD return(redis.call('incr',KEYS[1]))");
        check(client, &format!("EVALSHA {sha} 1 b ; WAIT 2 0"), &["3", "2"]);
        waiter.send(&["BLPOP", "jobs", "0"]).unwrap();
        check(client, "RPUSH jobs one", &["1"]);
        assert_eq!(next(waiter), "jobs one");
        let info = say(&proxy, "INFO everything");
        assert!(
            ["redis_mode:standalone", "role:master", "db0:keys=3"].iter().all(|line| info.contains(line)),
            "{info}"
        );
        requests::check(
            client,
            &[
                ("CLUSTER SLOTS", "ERR This instance has cluster support disabled"),
                ("BGSAVE", "ERR a proxy writes no files"),
                ("BGREWRITEAOF", "ERR a proxy writes no files"),
                ("CONFIG REWRITE", "ERR a proxy writes no files"),
                ("CLUSTER FAILOVER", "ERR a proxy does not manage"),
                ("CLUSTER KVORUM PAUSE", "ERR a proxy does not manage"),
                ("FLUSHALL", "OK"),
            ],
        );
        for path in ["/readyz/node", "/metrics", "/", "/api/v1/cluster", "/api/v1/traffic"] {
            assert!(proxy.ask_http(path).starts_with("HTTP/1.0 200"), "{path}");
        }
    }
}

#[test]
#[ignore = "long"]
fn messages_notifications_and_invalidations_cross_between_proxies() {
    for (count, flags) in [(1, PLAIN), (3, &["--groups", "auto"])] {
        let cluster = Cluster::start(count, flags);
        let [one, other] = start_pair(&cluster);
        let mut listener = subscriber(&one, "subscribe", "news");
        for publisher in [&other, &cluster.nodes[0], &one] {
            assert_eq!(say(publisher, &format!("PUBLISH news {}", publisher.port)), "1");
            assert_eq!(next(&mut listener), format!("message news {}", publisher.port));
        }
        let mut listener = subscriber(&one, "ssubscribe", "shard");
        assert_eq!(say(&other, "SPUBLISH shard hello"), "1");
        assert_eq!(next(&mut listener), "smessage shard hello");

        assert_eq!(say(&other, "CONFIG SET notify-keyspace-events E$"), "OK");
        let mut listener = subscriber(&one, "subscribe", "__keyevent@0__:set");
        assert_eq!(say(&other, "SET k 1"), "OK");
        assert_eq!(next(&mut listener), "message __keyevent@0__:set k");

        // On a busy machine a lease may lapse, which invalidates all keys instead.
        let is_invalidated = || {
            let mut cache = tracker(&one, "");
            cache.send(&["GET", "k"]).unwrap();
            pushes(&mut cache) == ["1"] && say(&other, "SET k 1") == "OK" && next(&mut cache) == ">invalidate k"
        };
        eventually(WAIT, || one.log(), is_invalidated);
    }
}

#[test]
#[ignore = "long"]
fn no_message_between_proxies_is_lost_or_doubled_when_a_server_fails() {
    let mut cluster = Cluster::start(3, PLAIN);
    let [one, other] = start_pair(&cluster);
    let mut listener = subscriber(&one, "subscribe", "c");
    let mut publisher = other.connect();
    let mut exchange = || {
        (0..200).for_each(|number| check(&mut publisher, &format!("PUBLISH c {number}"), &["1"]));
        (0..200).for_each(|number| assert_eq!(next(&mut listener), format!("message c {number}")));
    };
    for server in &cluster.nodes {
        server.signal("STOP");
        exchange();
        server.signal("CONT");
        exchange();
    }
    cluster.nodes[0].kill();
    exchange();
}

#[test]
#[ignore = "long"]
fn client_ids_are_unique_and_commands_about_clients_cover_other_proxies() {
    let cluster = Cluster::start(3, PLAIN);
    let pair = start_pair(&cluster);
    let tag_of = |node: &Node| say(node, "CLIENT ID").parse::<u64>().unwrap() >> 37;
    assert_eq!(cluster.nodes.iter().chain(&pair).map(tag_of).collect::<BTreeSet<_>>().len(), 5);
    for asked in [&pair[1], &cluster.nodes[0]] {
        let mut client = pair[0].connect();
        let id = client.call(&["CLIENT", "ID"]).unwrap().text();
        assert!(say(asked, "CLIENT LIST").contains(&format!("id={id} ")));
        assert_eq!(say(asked, &format!("CLIENT KILL ID {id}")), "1");
        eventually(WAIT, || "the connection is closed".to_owned(), || client.is_closed());
    }
}

#[test]
#[ignore = "long"]
fn a_proxy_follows_users_libraries_settings_and_slots() {
    let cluster = Cluster::start(3, &["--groups", "auto"]);
    assert_eq!(say(&cluster.nodes[0], "ACL SETUSER early on >sesame ~* +@all"), "OK");
    let [one, other] = start_pair(&cluster);
    let early = log_in(&one, "early");
    assert_eq!(say(&other, "ACL SETUSER late on >sesame ~mine +@all"), "OK");
    requests::check(&mut log_in(&one, "late"), &[("SET mine 1", "OK"), ("GET k", NO_KEY)]);
    assert_eq!(say(&cluster.nodes[1], "ACL DELUSER early"), "1");
    eventually(WAIT, || "the deleted user is disconnected".to_owned(), || early.is_closed());
    assert_eq!(say(&cluster.nodes[2], "CONFIG SET maxmemory-samples 9"), "OK");
    assert_eq!(say(&one, "CONFIG GET maxmemory-samples"), "maxmemory-samples 9");

    // The topology then takes several pieces.
    let library =
        format!("#!lua name=l\nredis.register_function('f', function() return 7 end) --{}", "x".repeat(600_000));
    assert_eq!(other.ask(&["FUNCTION", "LOAD", &library]).text(), "l");
    let (slot, group) = place(&cluster, 0, "mine").unwrap();
    let target = if group == "1" { "2" } else { "1" };
    start_move(&cluster, &slot, target);
    wait_moved(&cluster, &["mine"], target);
    check(&mut log_in(&one, "late"), "INCR mine ; FCALL f 0 ; FCALL f 1 mine", &["2", "7", "7"]);
}
