//! The HTTP port shows no name without a login, while the client port shows it.

use crate::harness::copies::{await_info, follow, say};
use crate::harness::membership::{address, operate};
use crate::harness::queries::{call, wait_for_page};
use crate::harness::transfer::start_oracle;
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

const OPEN_PATHS: [&str; 9] = [
    "/",
    "/healthz",
    "/readyz",
    "/readyz/node",
    "/metrics",
    "/api/v1/cluster",
    "/api/v1/events",
    "/api/v1/slots",
    "/api/v1/traffic",
];

#[test]
#[ignore = "ci"]
fn ci_the_key_at_which_a_link_from_redis_has_stopped_is_withheld() {
    let Some(source) = start_oracle("redis-server-8.8", &[]) else { return };
    say(&mut source.connect(), "ARINSERT secret-key a");
    for groups in ["1", "2"] {
        let cluster = Cluster::start(1, &["--groups", groups]);
        let node = &cluster.nodes[0];
        follow(node, source.port());
        await_info(node, "secret-key");
        wait_for_page(node, "/api/v1/cluster", r#""state":"stopped""#);
        check_withheld(node);
        assert!(operate(node, &["status"]).unwrap_or_else(|table| table).contains("secret-key"));
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_keys_indexes_and_libraries_in_events_are_withheld() {
    let mut cluster = Cluster::start(1, &["--replicas", "1"]);
    let lines = "TS.CREATE secret-a;TS.CREATE secret-b;TS.CREATERULE secret-a secret-b AGGREGATION sum 10;\
                 FT.CREATE secret-index SCHEMA n NUMERIC";
    assert_eq!(say(&mut cluster.nodes[0].connect(), lines), "OK;OK;OK;OK");
    let library = "#!lua name=secret_library\nredis.register_function('f', function() return 1 end)";
    assert_eq!(call(&cluster.nodes[0], &["FUNCTION", "LOAD", library]), "secret_library");
    let joiner = cluster.add(&["--join", &address(&cluster.nodes[0])]);
    cluster.nodes[joiner].start();
    let node = &cluster.nodes[0];
    let events = || operate(node, &["events"]).unwrap_or_default();
    let has_all_names = || ["secret-a", "secret-index", "secret_library"].iter().all(|name| events().contains(name));
    eventually(LONG_WAIT, events, has_all_names);
    wait_for_page(node, "/api/v1/events", "need one group");
    check_withheld(node);
}

#[test]
fn a_scripts_error_names_no_key_in_the_metrics_of_a_node_with_a_password() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let client = &mut cluster.nodes[0].connect();
    assert_eq!(say(client, "CONFIG SET requirepass sesame;EVAL return{err=KEYS[1]} 1 secret-key"), "OK;secret-key");
    assert!(say(client, "INFO errorstats").contains("secret-key"));
    assert!(node.ask_http("/metrics").contains(r#"kvorum_error_replies_total{error="OTHER"} 1"#));
    check_withheld(node);
}

fn check_withheld(node: &Node) {
    for path in OPEN_PATHS {
        let page = node.ask_http(path);
        assert!(page.starts_with("HTTP/") && !page.contains("secret"), "{path}: {page}");
    }
}
