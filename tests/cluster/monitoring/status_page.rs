//! The status page in a real browser, and the JSON reports behind it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use serde_json::{Value, json};

use crate::harness::http_client::get;
use crate::harness::proxies::start_proxy;
use crate::harness::requests::say;
use crate::harness::{Cluster, Node, WAIT, eventually, skip};

const DRIVE_WAIT: Duration = Duration::from_secs(600);

fn find_program(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|folder| folder.join(name)).find(|path| path.is_file())
}

#[test]
#[ignore = "long"]
fn the_page_in_chromium_shows_keys_after_a_login_and_a_killed_node_as_down() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/status_page");
    let programs = find_program("node").zip(find_program("chromium"));
    let Some((node_js, chromium)) = programs.filter(|_| folder.join("node_modules").exists()) else {
        return skip("`node`, `chromium` and `npm ci --prefix tests/status_page`");
    };
    let mut cluster =
        Cluster::start(3, &["--groups", "auto", "--maxmemory", "200mb", "--slowlog-log-slower-than", "3000"]);
    let describe = |node: &Node| json!({ "address": node.address(), "url": format!("http://127.0.0.1:{}/", node.port + 1000), "pid": node.pid() });
    let proxy = start_proxy(&cluster, &[]);
    let mut idle = proxy.connect();
    assert_eq!(say(&mut idle, "PING"), "PONG");
    let nodes: Value = cluster.nodes.iter().chain([&proxy]).map(describe).collect();
    assert_eq!(say(&mut idle, "CLIENT SETNAME <u>worker</u>"), "OK");
    idle.call(&["EVAL", "for i = 1, 3e6 do end -- <i>slow</i>", "1", "app:script"]).unwrap();
    let mut client = cluster.client();
    let long = [&b"app:"[..], &[b'k'; 2000]].concat();
    for key in [&b"app:<b>bold</b>\xff"[..], &long, b"secret"] {
        assert_eq!(client.call(&[b"SET", key, b"value"]).unwrap().text(), "OK");
    }
    let mut reader = cluster.nodes[cluster.leader_of("app:hot")].connect();
    let users = "ACL SETUSER app on >sésame +@all ~app:* ; ACL SETUSER default >sesame";
    assert_eq!(say(&mut reader, users), "OK ; OK");
    let mut driver = Command::new(node_js);
    driver.arg(folder.join("drive.js")).arg(chromium).arg(nodes.to_string());
    let output = thread::scope(|scope| {
        let driving = scope.spawn(|| driver.output().unwrap());
        eventually(DRIVE_WAIT, String::new, || {
            // This fails once the driver has killed the node.
            let _ = reader.call(&["GET", "app:hot"]);
            driving.is_finished()
        });
        driving.join().unwrap()
    });
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // The driver has killed every node.
    for node in &mut cluster.nodes {
        assert_eq!(node.wait(WAIT), None);
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_reports_cover_all_nodes_and_hold_no_keys_or_secrets() {
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.client();
    let key = "secret-key";
    assert_eq!(client.call(&["SET", key, "secret-value"]).unwrap().text(), "OK");
    let node = &cluster.nodes[(cluster.leader_of(key) + 1) % 3];
    assert_eq!(node.ask(&["ACL", "SETUSER", "secret-user", ">secret-word", "~secret-*"]).text(), "OK");
    let report = |name: &str| get(node, &format!("/api/v1/{name}")).json();

    let has_hits = |sample: &Value| {
        sample["hit_ratio"] == 1.0
            && sample["p99_us"].is_u64()
            && sample["commit_p99_us"].is_u64()
            && sample["requests_per_second"] != 0.0
    };
    eventually(
        WAIT,
        || report("traffic").to_string(),
        || {
            client.call(&["GET", key]).unwrap();
            client.call(&["SET", key, "secret-value"]).unwrap();
            report("traffic")["samples"].as_array().unwrap().iter().any(has_hits)
        },
    );

    let key_slot: u64 = node.ask(&["CLUSTER", "KEYSLOT", key]).text().parse().unwrap();
    let map = report("slots");
    let slot = map["slots"].as_array().unwrap().iter().find(|slot| slot["key_slots"][1] == key_slot | 15).unwrap();
    assert_eq!(report("cluster")["groups"][slot["group"].as_u64().unwrap() as usize]["keys"], 1);
    assert!(report("events").to_string().contains("ACL users"));
    for name in ["cluster", "slots", "traffic", "events"] {
        assert!(!report(name).to_string().contains("secret"), "{name}");
    }
    assert_eq!(report("nothing")["error"], "no_such_route");
    assert_eq!(report("keys/secret-key")["error"], "forbidden", "keys are off by default");
    assert!(node.ask_http("/").contains(&node.address().to_string()), "programs get the text table");
}
