//! What an operator asks when applications use a proxy: hits, times, slow commands and prefixes.

use std::process::Command;
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::harness::flags::{PLAIN, SPREAD};
use crate::harness::http_client::{Response, get, send};
use crate::harness::metrics::metric_at;
use crate::harness::proxies::{start_pair, start_proxy};
use crate::harness::queries::wait_ready;
use crate::harness::requests::{check, connect, say};
use crate::harness::shim::Shim;
use crate::harness::transfer::succeed;
use crate::harness::users::log_in;
use crate::harness::{Cluster, Connection, KVORUM, Node, Reply, WAIT, eventually};

const SLOW_SCRIPT: &str = "for i = 1, 1e7 do end";

/// The number behind `name` in INFO.
fn figure(node: &Node, section: &str, name: &str) -> u64 {
    let info = node.ask(&["INFO", section]).text();
    let rest = info.split_once(name).map_or("0", |(_, rest)| rest);
    rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap().parse().unwrap()
}

fn activity(node: &Node) -> [u64; 4] {
    ["keyspace_hits:", "keyspace_misses:", "evicted_keys:", "expired_keys:"].map(|name| figure(node, "stats", name))
}

fn post(node: &Node, table: &str, headers: &[&str]) -> Response {
    Response::read(send(node, &format!("POST /api/v1/{table}"), headers, b""))
}

fn fill(client: &mut Connection, prefix: &str, numbers: std::ops::Range<usize>, value: &str) {
    let sets: Vec<String> = numbers.map(|number| format!("SET {prefix}{number} {value}")).collect();
    sets.chunks(200).for_each(|sets| assert!(!say(client, &sets.join(" ; ")).contains("OOM")));
}

#[test]
fn a_proxy_counts_what_one_redis_would_and_never_counts_down() {
    let mut cluster = Cluster::start(3, &[PLAIN, &["--groups", "3"]].concat());
    let [one, other] = start_pair(&cluster);
    let client = &mut connect(&one);
    say(client, "SET a 1 ; SET b 1 ; SET brief 1 PX 500");
    say(client, "GET a ; GET b ; GET none ; GETSET a 2 ; GETDEL nothing");
    assert_eq!(client.call(&["EVAL", "return redis.call('GETSET', KEYS[1], 3)", "1", "b"]).unwrap().text(), "1");
    eventually(WAIT, || format!("{:?}", activity(&other)), || activity(&other) == [4, 2, 0, 1]);
    assert_eq!(activity(&one), [4, 2, 0, 1]);

    let leader = cluster.leader_of("a");
    cluster.nodes[leader].kill();
    assert_eq!(activity(&one), [4, 2, 0, 1]);
    cluster.nodes[leader].start();
    wait_ready(&cluster.nodes[leader]);
    assert_eq!(activity(&one), [4, 2, 0, 1], "a replay counts nothing");
    check(client, &[("CONFIG RESETSTAT", "OK"), ("GET a", "2")]);
    assert_eq!(activity(&one), [1, 0, 0, 0]);
}

#[test]
fn the_leader_counts_the_execution_and_the_proxy_the_wait() {
    let cluster = Cluster::start(3, PLAIN);
    let proxy = start_proxy(&cluster, &[]);
    let leader = &cluster.nodes[cluster.leader_of("k")];
    let client = &mut connect(&proxy);
    say(client, "INCR k ; INCR k ; STRLEN k ; LLEN k");
    say(client, "MULTI ; DECR k ; EXEC");
    client.call(&["EVAL", SLOW_SCRIPT, "1", "k"]).unwrap();
    for node in [&proxy, leader] {
        for (name, count) in [("incr", 2), ("strlen", 1), ("llen", 1), ("decr", 1), ("exec", 1), ("eval", 1)] {
            assert_eq!(figure(node, "commandstats", &format!("cmdstat_{name}:calls=")), count, "{name}");
        }
    }
    let usec = |node| figure(node, "commandstats", "cmdstat_eval:calls=1,usec=");
    assert!(0 < usec(leader) && usec(leader) < usec(&proxy));
    assert!(figure(&proxy, "commandstats", "cmdstat_incr:calls=2,usec=") > 0);

    // No sum over all processes has a command twice.
    let sum = |series: &str| {
        let of_node = |node: &Node| {
            let page = node.ask_http("/metrics");
            page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<u64>().ok()).unwrap_or(0)
        };
        cluster.nodes.iter().chain([&proxy]).map(of_node).sum::<u64>()
    };
    for name in ["commands_total", "command_duration_seconds_count", "forwarded_command_duration_seconds_count"] {
        assert_eq!(sum(&format!("kvorum_{name}{{command=\"incr\"}}")), 2, "{name}");
    }
    assert_eq!(sum("kvorum_error_replies_total{error=\"WRONGTYPE\"}"), 1);
    assert_eq!(metric_at(leader.address(), "kvorum_forwarded_command_duration_seconds_count"), Some(0));
    let has_times = |sample: &Value| sample["wait_p99_us"].is_u64() && sample["p99_us"].as_u64() > Some(1000);
    let traffic = || get(&proxy, "/api/v1/traffic").json();
    eventually(
        WAIT,
        || traffic().to_string(),
        || {
            client.call(&["EVAL", SLOW_SCRIPT, "1", "k"]).unwrap();
            traffic()["samples"].as_array().unwrap().iter().any(has_times)
        },
    );
}

#[test]
fn the_slow_log_names_the_command_that_held_the_leader_up_and_its_client() {
    let cluster = Cluster::start(3, &["--groups", "auto", "--slowlog-log-slower-than", "2000"]);
    let [one, other] = start_pair(&cluster);
    let client = &mut connect(&one);
    let members: Vec<String> = (0..50_000).map(|number| format!("{number} {}", number * 7919 % 50_000)).collect();
    members.chunks(5000).for_each(|part| drop(say(client, &format!("ZADD {{z}} {}", part.join(" ")))));
    check(client, &[("CLIENT SETNAME reports", "OK"), ("SLOWLOG RESET", "OK")]);
    let address =
        say(client, "CLIENT INFO").split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap().to_owned();

    // Sharing the time among the pipeline's commands would hide the slow one.
    let quick = vec!["INCR {z}n"; 500].join(" ; ");
    say(client, &format!("{quick} ; ZUNIONSTORE {{z}}piped 1 {{z}}"));
    say(client, "SORT_RO {z} DESC");
    say(client, "MULTI ; INCR {z}n ; ZUNIONSTORE {z}queued 1 {z} ; EXEC");
    client.call(&["EVAL", SLOW_SCRIPT, "1", "{z}"]).unwrap();
    let expected = ["ZUNIONSTORE {z}piped 1 {z}", "SORT_RO {z} DESC", "ZUNIONSTORE {z}queued 1 {z}", "do end 1 {z}"];
    for node in [&cluster.nodes[cluster.leader_of("{z}none")], &other] {
        let log = node.ask(&["SLOWLOG", "GET", "-1"]).text();
        for command in expected {
            assert_eq!(log.matches(&format!("{command} {address} reports")).count(), 1, "{command} in {log}");
        }
    }
    let listed = post(&cluster.nodes[(cluster.leader_of("{z}none") + 1) % 3], "slow-commands", &[]).json();
    let script = listed["commands"].as_array().unwrap().iter().find(|slow| slow["arguments"][0] == "EVAL").unwrap();
    assert_eq!(script["node"], cluster.nodes[cluster.leader_of("{z}none")].address().to_string());
    assert_eq!((&script["client_address"], &script["client_name"]), (&address.into(), &"reports".into()));

    // Neither a peer that goes nor the wait for it changes the log.
    let is_script = |entry: &&Reply| entry.text().contains(SLOW_SCRIPT);
    let script_id = || one.ask(&["SLOWLOG", "GET", "-1"]).items().iter().find(is_script).unwrap().items()[0].text();
    let id = script_id();
    let follower = &cluster.nodes[(cluster.leader_of("{z}none") + 1) % 3];
    follower.signal("STOP");
    say(client, "INFO stats");
    assert_eq!(script_id(), id);
    let is_a_wait = |entry: &Reply| entry.text().contains("INFO") && entry.items()[2].text().len() > 6;
    assert!(!one.ask(&["SLOWLOG", "GET", "-1"]).items().iter().any(is_a_wait));
    follower.signal("CONT");
    assert_eq!(say(client, "SLOWLOG RESET"), "OK");
    assert!(!say(&mut other.connect(), "SLOWLOG GET -1").contains("{z}"));
}

#[test]
fn the_slow_log_has_the_parts_of_a_split_command_and_nothing_internal() {
    let cluster = Cluster::start(3, &[SPREAD, &["--groups", "3", "--slowlog-log-slower-than", "0"]].concat());
    let proxy = start_proxy(&cluster, &[]);
    let client = &mut connect(&proxy);
    say(client, "MSET cache:a 1 cache:b 2 cache:c 3 cache:d 4 ; DBSIZE ; CLUSTER KVORUM STATUS");
    assert!(cluster.nodes.iter().map(|node| figure(node, "commandstats", "cmdstat_mset:calls=")).sum::<u64>() > 1);
    let log = say(client, "SLOWLOG GET -1");
    assert!(log.matches("MSET cache:").count() > 1 && !log.contains("CLUSTER"), "{log}");
}

#[test]
fn a_prefix_that_floods_the_cache_stands_out() {
    let cluster = Cluster::start(3, &[PLAIN, &["--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru"]].concat());
    let proxy = start_proxy(&cluster, &[]);
    let client = &mut connect(&proxy);
    let value = "v".repeat(2000);
    let mut count = 0;
    let mut table = Value::Null;
    let row = |table: &Value, prefix: &str| {
        table["prefixes"].as_array().unwrap().iter().find(|row| row["prefix"] == prefix).cloned().unwrap_or_default()
    };
    let is_seen = |table: &Value, prefix, field| row(table, prefix)[field].as_f64() > Some(0.0);
    eventually(
        WAIT,
        || proxy.log(),
        || {
            table = thread::scope(|scope| {
                let asking = scope.spawn(|| succeed(&cluster, &["cluster", "prefixes", "--json"]));
                while !asking.is_finished() {
                    fill(client, "app:crawl:", count..count + 200, &value);
                    let others = |id| {
                        format!("SET app:user:{id}:a x ; GET app:user:{id}:a ; GET lost/{id} ; SET brief:{id} x PX 300")
                    };
                    say(client, &Vec::from_iter((count..count + 20).map(others)).join(" ; "));
                    count += 200;
                }
                serde_json::from_str(&asking.join().unwrap()).unwrap()
            });
            is_seen(&table, "app:crawl:", "evictions_per_second") && is_seen(&table, "brief:", "expiries_per_second")
        },
    );
    assert!(row(&table, "app:crawl:")["memory_bytes"].as_u64() > Some(1 << 20), "{table}");
    assert!(
        is_seen(&table, "app:user:", "hits_per_second") && is_seen(&table, "lost/", "misses_per_second"),
        "{table}"
    );
    assert!(!is_seen(&table, "app:crawl:", "hits_per_second"), "{table}");

    // Three replicas have removed each key.
    let kept_count: u64 = say(client, "DBSIZE").parse().unwrap();
    let [.., evicted_count, _] = activity(&proxy);
    assert!((1..=count as u64 * 120 / 100 - kept_count).contains(&evicted_count), "{evicted_count} of {count}");
    let traffic = || get(&proxy, "/api/v1/traffic").json();
    let has_evictions = |sample: &Value| sample["evictions_per_second"].as_f64() > Some(0.0);
    eventually(WAIT, || traffic().to_string(), || traffic()["samples"].as_array().unwrap().iter().any(has_evictions));
    let at_proxy = Command::new(KVORUM).args(["cluster", "prefixes", "--node", &proxy.address().to_string()]).output();
    let text = String::from_utf8(at_proxy.unwrap().stdout).unwrap();
    assert!(text.starts_with("PREFIX") && text.lines().nth(1).unwrap().starts_with("app:crawl:"), "{text}");
}

#[test]
fn a_read_behind_a_forwarded_write_is_sampled_once_although_every_replica_runs_it() {
    let cluster = Cluster::start(3, PLAIN);
    let proxy = start_proxy(&cluster, &[]);
    let client = &mut connect(&proxy);
    let mut miss_count = 0.0;
    let table = thread::scope(|scope| {
        let asking = scope.spawn(|| post(&proxy, "prefixes", &[]).json());
        while !asking.is_finished() {
            say(client, "SET k v ; GET lost:k");
            miss_count += 1.0;
        }
        asking.join().unwrap()
    });
    let rate: f64 =
        table["prefixes"].as_array().unwrap().iter().map(|row| row["misses_per_second"].as_f64().unwrap()).sum();
    assert!(0.0 < rate && 3.0 * rate < 1.2 * miss_count, "{miss_count} in {table}");
}

#[test]
fn a_proxy_reports_the_sync_time_of_a_slow_disk() {
    let mut cluster = Cluster::prepare(1, PLAIN);
    let Some(shim) = Shim::build(cluster.directory(), "slow") else { return };
    shim.load_without_undo_into(&mut cluster.nodes[0]);
    cluster.nodes[0].start();
    cluster.wait_ready();
    let proxy = start_proxy(&cluster, &[]);
    shim.slow_syncs(Duration::from_millis(100));
    let nodes = || get(&proxy, "/api/v1/traffic").json()["nodes"].clone();
    let is_slow = |node: &Value| node["sync_p50_us"].as_u64() >= Some(100_000);
    eventually(
        WAIT,
        || nodes().to_string(),
        || proxy.ask(&["SET", "k", "v"]).text() == "OK" && nodes().as_array().unwrap().iter().any(is_slow),
    );
}

#[test]
fn prefixes_and_slow_commands_need_a_login_and_the_commands_that_would_show_them() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let admin = &mut connect(node);
    fill(admin, "own:", 0..200, "v");
    fill(admin, "secret:", 0..200, "v");
    say(admin, "ACL SETUSER app on >sesame +@all -slowlog ~own:* ; ACL SETUSER weak on >sesame +cluster ~*");
    say(admin, "ACL SETUSER one on >sesame +@all ~* db=0 ; ACL SETUSER default >sesame");
    for table in ["prefixes", "slow-commands"] {
        assert_eq!(post(node, table, &[]).status, 401);
    }
    let [as_app, as_one] = ["Authorization: Basic YXBwOnNlc2FtZQ==", "Authorization: Basic b25lOnNlc2FtZQ=="];
    assert_eq!([as_app, as_one].map(|login| post(node, "slow-commands", &[login]).status), [403, 403]);
    let table = thread::scope(|scope| {
        let asking = scope.spawn(|| post(node, "prefixes", &[as_app]).json());
        while !asking.is_finished() {
            say(admin, "GET secret:1");
        }
        asking.join().unwrap()
    });
    let [own] = &table["prefixes"].as_array().unwrap()[..] else { panic!("{table}") };
    assert_eq!((&own["prefix"], &own["keys"]), (&"own:".into(), &200.into()));
    check(&mut log_in(node, "weak"), &[("CLUSTER KVORUM PREFIXES", "NOPERM")]);
}
