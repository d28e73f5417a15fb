//! `evict-only` as an operator meets it: in INFO, the metrics and the status, at a standby, and in imports.

use super::eviction::{CAPACITY, present, start, write};
use super::full_node_clients::info;
use crate::harness::membership::{operate, status};
use crate::harness::proxies::start_proxy;
use crate::harness::queries::{say, setting, wait_for_info, wait_for_page};
use crate::harness::standby::{catch_up, start_standby, url_of};
use crate::harness::transfer::{fail, rdb, rdb_string, start_oracle, string_record, succeed};
use crate::harness::{Cluster, Node, WAIT, eventually};

const IMPORT: &[&str] = &["import", "backup.rdb", "--with-settings", "--replace"];

fn table(node: &Node) -> String {
    operate(node, &["status"]).unwrap_or_else(|table| table)
}

fn wait_for_table(node: &Node, text: &str) {
    eventually(WAIT, || table(node), || table(node).contains(text));
}

/// Writes a backup with these settings, and with the given number of keys for each prefix.
fn write_backup(cluster: &Cluster, settings: &[&str], keys: &[(&str, usize)]) {
    let settings: String = settings.iter().map(|setting| format!("setting {setting}\n")).collect();
    let mut records = [vec![0xFA], rdb_string("kvorum-settings"), rdb_string(&settings)].concat();
    for (prefix, count) in keys {
        records.extend((0..*count).flat_map(|number| string_record(&format!("{prefix}{number}"), &"v".repeat(960))));
    }
    std::fs::write(cluster.directory().join("backup.rdb"), rdb(&records)).expect("the file is written");
}

fn eviction_settings(node: &Node) -> [String; 3] {
    ["evict-only", "evict-only-policy", "maxmemory-policy"].map(|name| setting(node, name))
}

#[test]
fn info_metrics_and_status_divide_the_keys_also_at_a_proxy() {
    let cluster = start(1, "noeviction", &["--cluster-enabled", "no", "--evict-only", "c:,db=1"]);
    let node = &cluster.nodes[0];
    let proxy = &start_proxy(&cluster, &[]);
    write(&cluster, "c:", 0..200, &[]);
    write(&cluster, "kept", 0..100, &[]);
    for asked in [node, proxy] {
        wait_for_info(asked, "evictable_keys:200");
        assert_eq!(info(asked, "protected_keys"), 100);
        assert!((192_000..250_000).contains(&info(asked, "evictable_bytes")));
        assert_eq!(info(asked, "evictable_bytes") + info(asked, "protected_bytes"), info(asked, "used_memory"));
        let client = &mut asked.connect();
        for (database, policy) in [("1", "allkeys-weighted"), ("0", "noeviction")] {
            client.call(&["SELECT", database]).unwrap();
            let text = client.call(&["INFO", "memory"]).unwrap().text();
            assert!(text.contains(&format!("\nmaxmemory_policy:{policy}\r")), "{text}");
            assert!(text.contains("\nevict_only_policy:allkeys-weighted\r"), "{text}");
            assert!(client.call(&["CONFIG", "GET", "maxmemory-policy"]).unwrap().text().contains("noeviction"));
        }
        let list = &status(asked)["evict_only"];
        assert_eq!(list["entries"], serde_json::json!(["c:", "db=1"]));
        assert_eq!(list["nodes"].as_array().unwrap().len(), 1);
        assert_eq!([&list["nodes"][0]["evictable_keys"], &list["nodes"][0]["protected_keys"]], [200, 100]);
    }
    wait_for_page(node, "/metrics", "\nkvorum_evictable_keys 200\n");
    wait_for_page(node, "/metrics", "\nkvorum_protected_keys 100\n");
    wait_for_page(node, "/api/v1/cluster", "\"protected_keys\":100");
    for text in
        ["all well", "evict-only \"c:,db=1\", with the policy allkeys-weighted", "200 key(s), 0.2 MB  100 key(s)"]
    {
        wait_for_table(node, text);
    }
}

#[test]
fn the_status_names_an_entry_that_matches_nothing_and_the_advice_fits_a_list() {
    let cluster = start(1, "noeviction", &["--evict-only", "c:,cahce:"]);
    let node = &cluster.nodes[0];
    write(&cluster, "c:", 0..2 * CAPACITY, &[]);
    wait_for_table(node, "the entry \"cahce:\" of evict-only has matched no key.");
    assert_eq!(say(node, "CONFIG SET evict-only c:,cahce:,cash:"), "OK");
    wait_for_table(node, "the entries \"cahce:\" and \"cash:\" of evict-only have matched no key.");
    assert_eq!(say(node, "CONFIG SET evict-only c:"), "OK");
    wait_for_table(node, "all well");
    let report = say(node, "MEMORY DOCTOR");
    assert!(report.contains("allkeys-weighted for the cache \"c:\"") && !report.contains("refused"), "{report}");

    assert_eq!(say(node, "CONFIG SET evict-only-policy noeviction"), "OK");
    assert!(say(node, "MEMORY DOCTOR").contains("Choose another evict-only-policy"));
    assert_eq!(say(node, "CONFIG SET evict-only other: evict-only-policy allkeys-lru"), "OK");
    wait_for_table(node, "let evict-only and its policy cover more keys");
    let report = say(node, "MEMORY DOCTOR");
    assert!(report.contains("Protected keys take over 90 %") && !report.contains("maxmemory-policy"), "{report}");
}

#[test]
#[ignore = "ci"]
fn ci_a_standby_shows_its_differing_list_and_uses_it_only_after_its_promotion() {
    let source = start(1, "noeviction", &["--evict-only", "a:", "--evict-only-policy", "allkeys-lru"]);
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), &["--evict-only", "b:"]);
    write(&source, "b:", 0..300, &[]);
    write(&source, "a:", 0..2 * CAPACITY, &[]);
    catch_up(&standby.nodes[0]);
    let differences = [
        r#"evict-only is "b:" here, and "a:" at the source"#,
        r#"evict-only-policy is "allkeys-weighted" here, and "allkeys-lru" at the source"#,
    ];
    wait_for_table(&standby.nodes[0], differences[0]);
    let printed = succeed(&standby, &["cluster", "promote", "--force", "--yes"]);
    assert!(differences.iter().all(|text| printed.contains(text)), "{printed}");
    let count = present(&standby, "a:", 0..2 * CAPACITY);
    assert!(count < CAPACITY && present(&standby, "b:", 0..300) == 300, "{count}");
    assert_eq!(say(&standby.nodes[0], "CONFIG SET maxmemory 3mb"), "OK");
    write(&standby, "b:", 0..2 * CAPACITY, &[]);
    assert_eq!(present(&standby, "a:", 0..2 * CAPACITY), count);
}

#[test]
#[ignore = "ci"]
fn ci_nothing_is_evicted_while_following_a_redis_whose_policy_migrate_does_not_advise() {
    let Some(source) = start_oracle("redis-server-7.4", &["--maxmemory-policy", "allkeys-lru"]) else { return };
    let cluster = start(1, "noeviction", &["--cluster-enabled", "no", "--evict-only", "c:"]);
    let node = &cluster.nodes[0];
    let redis = &mut source.connect();
    let printed = succeed(&cluster, &["migrate", &format!("redis://127.0.0.1:{}", source.port())]);
    assert!(!printed.contains("maxmemory-policy"), "{printed}");
    for number in 0..100 {
        redis.call(&["SET", &format!("c:{number}"), &"v".repeat(50_000)]).unwrap();
    }
    eventually(WAIT, || node.log(), || say(node, "INFO replication").contains("exceeds maxmemory"));
    assert_eq!(say(node, "CONFIG SET maxmemory 20mb"), "OK");
    eventually(WAIT, || say(node, "INFO replication"), || say(node, "DBSIZE") == "100");
    assert_eq!(info(node, "evicted_keys"), 0);
}

#[test]
fn an_import_restores_the_list_first_evicts_only_the_cache_and_stops_at_oom() {
    let cluster = start(1, "allkeys-lru", &[]);
    let settings = ["evict-only c:", "evict-only-policy allkeys-random", "maxmemory-policy noeviction"];
    write_backup(&cluster, &settings, &[("kept", 500), ("c:", 3 * CAPACITY)]);
    assert!(succeed(&cluster, IMPORT).contains("3 settings"));
    assert_eq!(eviction_settings(&cluster.nodes[0]), ["c:", "allkeys-random", "noeviction"]);
    assert_eq!(present(&cluster, "kept", 0..500), 500);

    write_backup(&cluster, &[], &[("more", 2 * CAPACITY)]);
    fail(&cluster, &["import", "backup.rdb"], "OOM");
    assert_eq!(present(&cluster, "kept", 0..500), 500);
}

#[test]
fn a_backups_policy_replaces_the_clusters_list_only_if_the_backup_clears_that_list() {
    let cluster = start(1, "noeviction", &["--evict-only", "c:"]);
    write_backup(&cluster, &["maxmemory-policy allkeys-lru", "maxmemory-samples 7"], &[("key", 1)]);
    assert!(succeed(&cluster, IMPORT).contains("Left out the backup's maxmemory-policy allkeys-lru"));
    assert_eq!(eviction_settings(&cluster.nodes[0]), ["c:", "allkeys-weighted", "noeviction"]);
    assert_eq!(setting(&cluster.nodes[0], "maxmemory-samples"), "7");
    write_backup(&cluster, &["evict-only none", "maxmemory-policy allkeys-lru"], &[("key", 1)]);
    succeed(&cluster, IMPORT);
    assert_eq!(eviction_settings(&cluster.nodes[0]), ["none", "allkeys-weighted", "allkeys-lru"]);
}
