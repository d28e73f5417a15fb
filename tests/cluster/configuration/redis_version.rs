//! The setting `redis-version`, and the manual's claim of how far it may be raised.

use std::collections::BTreeSet;

use crate::harness::oracle::Oracle;
use crate::harness::proxies::start_proxy;
use crate::harness::queries::{call, say, wait_for_reply};
use crate::harness::{Cluster, Node, Reply};

const ASK_LUA: &str = "return{redis.REDIS_VERSION,redis.REDIS_VERSION_NUM}";

fn check_announced(node: &Node, version: &str, number: u32) {
    assert!(say(node, "INFO server").contains(&format!("\nredis_version:{version}\r")));
    assert!(say(node, "HELLO").starts_with(&format!("server redis version {version} ")));
    assert!(say(node, "LOLWUT").contains(&format!("Redis ver. {version}")));
    for request in [format!("EVAL {ASK_LUA} 0"), format!("EVAL {ASK_LUA} 1 k"), "FCALL version 1 k".to_owned()] {
        wait_for_reply(node, &request, &format!("{version} {number}"));
    }
}

fn load_function(node: &Node) {
    let library = format!("#!lua name=l\nredis.register_function('version', function() {ASK_LUA} end)");
    assert_eq!(call(node, &["FUNCTION", "LOAD", &library]), "l");
}

#[test]
fn redis_version_changes_what_info_hello_and_lua_announce() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    load_function(node);
    check_announced(node, "7.4.0", 0x07_0400);
    assert_eq!(call(node, &["CONFIG", "SET", "redis-version", "8.6.2"]), "OK");
    for wrong in ["", "8", "8.6", "8.6.0.1", "8.256.0", "8.+6.0", "8.6.x", "8.6.0\r\nrole:slave"] {
        let reply = call(node, &["CONFIG", "SET", "redis-version", wrong]);
        assert!(reply.ends_with("such as 8.6.0"), "{wrong}: {reply}");
    }
    check_announced(node, "8.6.2", 0x08_0602);
}

#[test]
#[ignore = "long"]
fn redis_version_is_cluster_wide_and_reaches_proxies() {
    let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--redis-version", "8.0.0"]);
    let proxy = start_proxy(&cluster, &[]);
    load_function(&proxy);
    check_announced(&proxy, "8.0.0", 0x08_0000);
    assert_eq!(call(&cluster.nodes[1], &["CONFIG", "SET", "redis-version", "8.6.0"]), "OK");
    cluster.nodes.iter().chain([&proxy]).for_each(|node| check_announced(node, "8.6.0", 0x08_0600));
}

/// The commands and subcommands of a reply to COMMAND DOCS, as the manual spells them, each with its `since`.
fn commands_in(docs: &Reply) -> Vec<(String, String)> {
    let describe = |pair: &[Reply]| {
        let field = |name: &str| pair[1].items().chunks(2).find(|field| field[0].text() == name).map(|field| &field[1]);
        let own =
            (pair[0].text().replace('|', " ").to_uppercase(), field("since").map(Reply::text).unwrap_or_default());
        field("subcommands").map(commands_in).unwrap_or_default().into_iter().chain([own]).collect::<Vec<_>>()
    };
    docs.items().chunks(2).flat_map(describe).collect()
}

#[test]
fn every_core_command_of_redis_exists_up_to_the_version_that_the_manual_names() {
    let Some(redis) = Oracle::start_known("redis-server-8.8", &[]) else { return };
    let page = include_str!("../../../docs/reference/compatibility.md").replace('\n', " ");
    let claim = page.split_once("Kvorum has every core command up to Redis ").unwrap().1.split_once(". ").unwrap().0;
    let release = |text: &str| text.split(['.', ',']).take(2).map(|part| part.parse().unwrap()).collect::<Vec<u8>>();
    let excepted: BTreeSet<&str> = claim.split('`').skip(1).step_by(2).collect();

    let cluster = Cluster::start(1, &[]);
    let ours = commands_in(&cluster.nodes[0].ask(&["COMMAND", "DOCS"]));
    let mut missing = commands_in(&redis.connect().call(&["COMMAND", "DOCS"]).unwrap());
    missing.retain(|(name, _)| ours.iter().all(|(own, _)| own != name));
    let (older, newer): (Vec<_>, Vec<_>) = missing.iter().partition(|(_, since)| release(since) <= release(claim));
    assert_eq!(older.iter().map(|(name, _)| name.as_str()).collect::<BTreeSet<_>>(), excepted);
    assert!(!newer.is_empty(), "the manual can name Redis 8.8 now");
}
