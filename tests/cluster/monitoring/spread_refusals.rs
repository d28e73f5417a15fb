//! Requests that `--spread` rules out show in a metric and on the status page, since libraries may swallow the error.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::harness::flags::SPREAD;
use crate::harness::http_client::{Response, get, send};
use crate::harness::proxies::start_proxy;
use crate::harness::requests::{check, connect, say};
use crate::harness::{Cluster, Node, WAIT, eventually};

/// What Keyv's older adapters send for each key.
const KEYV_SET: &str = "MULTI ; SET cache:secret 1 ; SADD namespace:cache cache:secret ; EXEC";
const BOTH_KEYS: &str = r#""namespace:cache" is at home and "cache:secret" is spread"#;

fn refusal_count(node: &Node) -> usize {
    let metrics = node.ask_http("/metrics");
    let value = metrics.lines().find_map(|line| line.strip_prefix("kvorum_spread_refusals_total "));
    value.expect("the metric exists").parse().expect("a number")
}

fn refused_keys(node: &Node, credentials: &str) -> Response {
    let authorization = format!("Authorization: Basic {}", STANDARD.encode(credentials));
    Response::read(send(node, "POST /api/v1/refused-keys", &[&authorization], b""))
}

#[test]
fn each_refusal_for_spread_is_counted_once_and_nothing_else_is() {
    let cluster = Cluster::start(1, SPREAD);
    let node = &cluster.nodes[0];
    let client = &mut connect(&cluster.nodes[0]);
    say(client, "MSET a 1 cache:a 1 ; MULTI ; MSET cache:a 1 cache:b 1 ; EXEC ; GET ; EVAL return{err='CROSSSLOT'} 0");
    assert_eq!(refusal_count(node), 0);
    let refused = [
        KEYV_SET,
        "RENAME a cache:a",
        "EVAL return(1) 1 a ; RENAME a cache:a ; EVAL return(1) 1 a",
        "MULTI ; RENAME a cache:a ; EXEC",
        "BLPOP a cache:a 1",
        "WATCH a cache:a",
        "SWAPDB 0 1",
        "EVAL return(1) 2 a cache:a",
        "EVAL redis.call('GET','cache:a') 1 a",
        "EVAL redis.pcall('KEYS','*') 1 a",
        "MULTI ; DBSIZE ; EXEC",
    ];
    for (requests, count) in refused.into_iter().zip(1..) {
        let replies = say(client, requests);
        assert_eq!(refusal_count(node), count, "{requests}: {replies}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_page_shows_a_proxys_last_refusal_only_to_a_user_that_may_read_all_keys() {
    let cluster = Cluster::start(1, SPREAD);
    let node = &cluster.nodes[0];
    let proxy = start_proxy(&cluster, &[]);
    for rules in ["admin ~* +@all", "app ~cache:* +@all", "one ~* db=1 +@all", "blind ~* +get"] {
        check(&mut connect(node), &[(&format!("ACL SETUSER {rules} on >sesame"), "OK")]);
    }
    assert!(say(&mut connect(&proxy), &format!("RENAME a cache:a ; {KEYV_SET}")).contains(BOTH_KEYS));
    let report = || get(node, "/api/v1/cluster").json();
    eventually(WAIT, || report().to_string(), || report()["spread"]["refusals"] == 2);
    for path in ["/api/v1/cluster", "/metrics", "/"] {
        assert!(!node.ask_http(path).contains("secret"), "{path}");
    }
    let shown = refused_keys(node, "admin:sesame").json();
    assert!(shown["count"] == 2 && shown["last"]["error"].as_str().unwrap().contains(BOTH_KEYS), "{shown}");
    for user in ["app:sesame", "one:sesame"] {
        assert_eq!(refused_keys(node, user).json()["last"], Value::Null, "{user}");
    }
    assert_eq!([refused_keys(node, "blind:sesame").status, refused_keys(node, "admin:wrong").status], [403, 401]);
}
