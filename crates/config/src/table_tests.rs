//! CONFIG GET and SET against Redis's texts.

use super::*;

fn table() -> ConfigTable {
    ConfigTable::new(&Config::default())
}

fn get(table: &ConfigTable, pattern: &str) -> Vec<(String, String)> {
    table.get(pattern).into_iter().map(|(name, value)| (name.to_string(), value)).collect()
}

fn one(table: &ConfigTable, name: &str) -> String {
    let found = get(table, name);
    assert_eq!(found.len(), 1, "{name}: {found:?}");
    found[0].1.clone()
}

#[test]
fn every_initial_value_is_one_that_set_would_take() {
    let table = table();
    for parameter in PARAMETERS {
        let value = one(&table, parameter.name);
        assert_eq!(parameter.kind.normalized(&value, &value), Ok(value), "{}", parameter.name);
    }
}

#[test]
fn names_and_aliases_are_unique() {
    let mut names: Vec<_> = PARAMETERS.iter().flat_map(|row| [Some(row.name), row.alias]).flatten().collect();
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), count);
}

#[test]
fn every_file_key_is_a_setting() {
    let settings = crate::load::setting_names();
    for key in PARAMETERS.iter().filter_map(|row| row.file_key) {
        assert!(settings.iter().any(|name| name == key), "{key}");
    }
}

#[test]
fn every_setting_of_the_file_can_be_asked_for_by_its_name() {
    let table = table();
    for name in crate::load::setting_names() {
        // That URL holds another cluster's password.
        assert_eq!(get(&table, &name).len(), usize::from(name != "standby-of"), "{name}");
    }
}

#[test]
fn no_more_clients_are_taken_than_sockets_can_be_opened() {
    let table = table().with_clients_max(20_000);
    let error = table.set(&[("timeout", "5"), ("maxclients", "20001")]).unwrap_err();
    let expected = "ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating system is not able to handle the \
                    specified number of clients, try with 20000";
    assert_eq!(error, expected);
    assert_eq!((one(&table, "timeout"), one(&table, "maxclients")), ("0".to_owned(), "10000".to_owned()));
    table.set(&[("maxclients", "20000")]).unwrap();
    assert_eq!(table.tunables().maxclients, 20_000);
}

#[test]
fn output_limits_are_checked_and_merged_as_redis_does() {
    let table = table();
    table.set(&[("client-output-buffer-limit", "Replica 1mb 2 3 pubsub 4 5 6")]).unwrap();
    let expected = "normal 1073741824 0 0 slave 1048576 2 3 pubsub 4 5 6";
    assert_eq!(one(&table, "client-output-buffer-limit"), expected);
    for (text, reason) in [
        ("x", "Wrong number of arguments in buffer limit configuration."),
        ("normal 1 2", "Wrong number of arguments in buffer limit configuration."),
        ("master 1 2 3", "Invalid client class specified in buffer limit configuration."),
        ("normal x 2 3", "Error in hard, soft or soft_seconds setting in buffer limit configuration."),
        ("normal 1 2 -3", "Error in hard, soft or soft_seconds setting in buffer limit configuration."),
    ] {
        let error = table.set(&[("client-output-buffer-limit", text)]).unwrap_err();
        assert!(error.ends_with(reason), "{text}: {error}");
    }
    assert_eq!(one(&table, "client-output-buffer-limit"), expected);
}

#[test]
fn the_output_limit_of_normal_clients_is_set_by_either_name_and_each_reads_back_in_its_own_words() {
    let table = table();
    let shown = || {
        let limits = one(&table, "client-output-buffer-limit");
        (limits.split(" slave").next().unwrap().to_owned(), one(&table, "client-output-limit"))
    };
    for (name, value, limits, bytes) in [
        ("client-output-buffer-limit", "normal 4mb 2mb 10", "normal 4194304 2097152 10", 4 << 20),
        ("client-output-limit", "2mb", "normal 2097152 0 0", 2 << 20),
        ("client-output-buffer-limit", "normal 100 0 0", "normal 100 0 0", 1 << 20),
        ("client-output-buffer-limit", "normal 0 0 0", "normal 0 0 0", 1 << 40),
    ] {
        table.set(&[(name, value)]).unwrap();
        assert_eq!(shown(), (limits.to_owned(), bytes.to_string()), "{name} {value}");
        assert_eq!(table.tunables().client_output_limit, bytes);
    }
}

#[test]
fn what_would_promise_what_kvorum_does_not_do_is_refused() {
    for (name, value) in [
        ("cluster-allow-reads-when-down", "yes"),
        ("cluster-require-full-coverage", "yes"),
        ("cluster-announce-hostname", "a.example"),
        ("cluster-preferred-endpoint-type", "hostname"),
    ] {
        assert!(table().set(&[(name, value)]).is_err(), "{name}");
    }
}

#[test]
fn what_redis_lets_tools_set_is_remembered() {
    for (name, value) in [
        ("repl-disable-tcp-nodelay", "yes"),
        ("oom-score-adj", "relative"),
        ("cluster-link-sendbuf-limit", "1048576"),
        ("rdb-save-incremental-fsync", "no"),
        ("crash-log-enabled", "no"),
        ("active-defrag-threshold-lower", "20"),
        ("shutdown-on-sigterm", "nosave"),
        ("replica-ignore-maxmemory", "no"),
        ("replica-announced", "no"),
        ("aof-timestamp-enabled", "yes"),
        ("crash-memcheck-enabled", "no"),
        ("rdb-del-sync-files", "yes"),
    ] {
        let table = table();
        table.set(&[(name, value)]).unwrap();
        assert_eq!(one(&table, name), value);
    }
}

#[test]
fn what_clients_ask_first_is_answered_as_a_cluster_node_without_snapshots_would() {
    let table = table();
    let expected = [
        ("save", ""),
        ("appendonly", "yes"),
        ("databases", "16"),
        ("timeout", "0"),
        ("replica-read-only", "yes"),
        ("slave-read-only", "yes"),
        ("maxmemory", "0"),
        ("maxmemory-policy", "noeviction"),
        ("cluster-enabled", "yes"),
        ("proto-max-bulk-len", "536870912"),
        ("appendfsync", "always"),
        ("loglevel", "notice"),
    ];
    for (name, value) in expected {
        assert_eq!(one(&table, name), value, "{name}");
    }
}

#[test]
fn how_a_node_works_is_told_in_redis_words_and_cannot_be_set() {
    let table = table();
    for (name, value) in [
        ("tcp-backlog", "4096"),
        ("io-threads-do-reads", "yes"),
        ("syslog-enabled", "no"),
        ("enable-debug-command", "yes"),
        ("server_cpulist", ""),
    ] {
        assert_eq!(one(&table, name), value, "{name}");
        assert!(table.set(&[(name, "1")]).unwrap_err().ends_with("can't set immutable config"), "{name}");
    }
    for (name, value) in [("cluster-announce-tls-port", "7"), ("bind-source-addr", "::1")] {
        assert!(table.set(&[(name, value)]).unwrap_err().contains("Kvorum supports only"), "{name}");
    }
}

#[test]
fn get_takes_globs_in_any_case_and_finds_nothing_for_an_unknown_name() {
    let table = table();
    assert_eq!(one(&table, "MAXCLIENTS"), "10000");
    let names: Vec<_> = get(&table, "*max-listpack-e*").into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["hash-max-listpack-entries", "set-max-listpack-entries", "zset-max-listpack-entries"]);
    assert_eq!(get(&table, "slowlog-max-le[mno]").len(), 1);
    assert_eq!(get(&table, "slowlog-max-le[^n]").len(), 0);
    assert_eq!(get(&table, "timeou?").len(), 1);
    assert_eq!(get(&table, "no-such-thing"), []);
    assert!(get(&table, "*").len() > PARAMETERS.len());
}

#[test]
fn what_a_restart_changes_may_be_set_to_what_it_is() {
    let table = table();
    for (name, present, other) in
        [("appendfsync", "always", "no"), ("port", "6379", "1"), ("bind", "127.0.0.1", "127.0.0.2")]
    {
        assert_eq!(table.set(&[(name, present)]), Ok(()));
        assert!(table.set(&[(name, other)]).unwrap_err().ends_with("can't set immutable config"), "{name}");
    }
}

#[test]
fn hz_is_kept_within_its_bounds() {
    let table = table();
    for (given, kept) in [("1000", "500"), ("0", "1"), ("20", "20")] {
        table.set(&[("hz", given)]).unwrap();
        assert_eq!(one(&table, "hz"), kept);
    }
    assert!(table.set(&[("hz", "-1")]).unwrap_err().ends_with("must be between 0 and 2147483647 inclusive"));
}

#[test]
fn a_hostile_glob_ends_soon() {
    let pattern = "*a".repeat(5_000) + "b";
    assert!(!glob_matches(pattern.as_bytes(), &[b'a'; 6_000]));
}

#[test]
fn set_changes_what_tunables_and_get_show() {
    let table = table();
    table.set(&[("SlowLog-Log-Slower-Than", "-1"), ("requirepass", "s3cret"), ("proto-max-bulk-len", "1MB")]).unwrap();
    let tunables = table.tunables();
    assert_eq!(tunables.slowlog_log_slower_than_us, -1);
    assert_eq!(tunables.requirepass, Some(Secret("s3cret".to_string())));
    assert_eq!(one(&table, "proto-max-bulk-len"), "1048576");
    table.set(&[("requirepass", "")]).unwrap();
    assert_eq!(table.tunables().requirepass, None);
}

#[test]
fn maxmemory_is_answered_in_bytes_and_rewritten_as_it_was_given() {
    let table = ConfigTable::new(&loaded("maxmemory = '60%'")).with_memory_bytes(1000);
    assert_eq!((table.tunables().maxmemory_bytes, one(&table, "maxmemory")), (600, "600".to_owned()));
    for (given, bytes, written) in [("25%", 250, "\"25%\""), ("2MB", 2 << 20, "2097152"), ("0%", 0, "0")] {
        table.set(&[("maxmemory", given)]).unwrap();
        assert_eq!((table.tunables().maxmemory_bytes, one(&table, "maxmemory")), (bytes, bytes.to_string()));
        assert_eq!(table.rewritten("").unwrap(), format!("maxmemory = {written}\n"));
    }
    for wrong in ["101%", "-1%", "1.5%", "%", "1mb%", "-1", "", "much"] {
        assert!(table.set(&[("maxmemory", wrong)]).is_err(), "{wrong}");
    }
}

#[test]
fn every_eviction_policy_can_be_set() {
    let table = table();
    for policy in EvictionPolicy::value_variants() {
        table.set(&[("maxmemory-policy", &policy.to_string())]).unwrap();
        assert_eq!(table.tunables().eviction_policy, *policy);
    }
}

#[test]
fn the_clusters_values_replace_the_nodes_own_and_unusable_ones_are_skipped() {
    let table = ConfigTable::new(&loaded("maxmemory = '1mb'\nmaxmemory-policy = 'allkeys-lru'\ntimeout = 3"));
    let shared = [("maxmemory-samples", "9"), ("maxmemory-policy", "newer"), ("newer", "1"), ("timeout", "5")];
    let errors = table.adopt(&shared.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    assert!(matches!(&errors[..], [error] if error.starts_with("maxmemory-policy newer")), "{errors:?}");
    let values = ["maxmemory", "maxmemory-policy", "maxmemory-samples", "timeout"].map(|name| one(&table, name));
    assert_eq!(values, ["0", "allkeys-lru", "9", "3"]);
}

#[test]
fn a_cluster_wide_parameter_has_a_flag_or_a_directive_of_its_name() {
    use crate::directives::{Rule, rule_of};
    for row in cluster_wide() {
        assert!(row.file_key == Some(row.name) || rule_of(row.name) == Some(Rule::Parameter), "{}", row.name);
    }
}

#[test]
fn an_alias_sets_the_same_value() {
    let table = table();
    table.set(&[("hash-max-ziplist-entries", "7")]).unwrap();
    assert_eq!(one(&table, "hash-max-listpack-entries"), "7");
}

#[test]
fn refusals_are_in_the_words_of_redis() {
    let failed =
        |name: &str, reason: &str| format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}");
    let policies = "argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, \
                    volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction, volatile-weighted, \
                    allkeys-weighted";
    let table: [(&str, &str, String); 13] = [
        ("nope", "1", "ERR Unknown option or number of arguments for CONFIG SET - 'nope'".to_string()),
        ("port", "1", failed("port", "can't set immutable config")),
        ("DATABASES", "1", failed("DATABASES", "can't set immutable config")),
        ("HZ", "x", failed("hz", "argument couldn't be parsed into an integer")),
        ("maxclients", "x", failed("maxclients", "argument couldn't be parsed into an integer")),
        ("maxclients", "0", failed("maxclients", "argument must be between 1 and 1000000 inclusive")),
        ("activedefrag", "maybe", failed("activedefrag", "argument must be 'yes' or 'no'")),
        ("latency-tracking", "no", failed("latency-tracking", "Kvorum supports only 'yes'")),
        ("maxmemory-policy", "x", failed("maxmemory-policy", policies)),
        ("proto-max-bulk-len", "x", failed("proto-max-bulk-len", "argument must be a memory value")),
        (
            "proto-max-bulk-len",
            "1",
            failed("proto-max-bulk-len", "argument must be between 1048576 and 536870912 inclusive"),
        ),
        ("save", "900 1", failed("save", "Kvorum supports only ''")),
        (
            "latency-tracking-info-percentiles",
            "101",
            failed("latency-tracking-info-percentiles", "argument(s) must be at most 16 numbers from 0 to 100"),
        ),
    ];
    for (name, value, expected) in table {
        assert_eq!(self::table().set(&[(name, value)]), Err(expected));
    }
}

#[test]
fn one_bad_value_leaves_all_as_it_was() {
    let table = table();
    let error = table.set(&[("timeout", "5"), ("maxclients", "no")]).unwrap_err();
    assert!(error.contains("'maxclients'"), "{error}");
    assert_eq!(one(&table, "timeout"), "0");
    let error = table.set(&[("timeout", "5"), ("TIMEOUT", "6")]).unwrap_err();
    assert_eq!(error, "ERR CONFIG SET failed (possibly related to argument 'timeout') - duplicate parameter");
}

#[test]
fn rewrite_writes_changed_settings_and_the_result_loads() {
    let table = table();
    table.set(&[("loglevel", "warning"), ("timeout", "9"), ("hz", "20"), ("requirepass", "12")]).unwrap();
    let text = table.rewritten("# mine\nport = 7001\n").unwrap();
    assert_eq!(text, "# mine\nport = 7001\ntimeout = 9\nrequirepass = \"12\"\nlog-level = \"warning\"\n");
    let loaded = loaded(&text);
    assert_eq!((loaded.timeout, loaded.log_level, loaded.port), (9, LogLevel::Warn, 7001));
}

fn loaded(text: &str) -> Config {
    let words = ["--config".to_string(), "x".to_string()];
    crate::load(&words, &|_| None, &|_| Ok(text.to_string())).unwrap().config
}

#[test]
fn what_has_an_effect_is_the_same_after_a_rewrite_and_a_restart() {
    let table = table();
    let set = [
        ("maxmemory", "100mb"),
        ("maxmemory-policy", "allkeys-lfu"),
        ("maxmemory-samples", "9"),
        ("notify-keyspace-events", "KEx$"),
        ("redis-version", "8.10.0"),
        ("tracking-table-max-keys", "7"),
        ("latency-tracking-info-percentiles", "50 99.99"),
        ("client-output-buffer-limit", "normal 0 0 0"),
        ("requirepass", "a\nb"),
    ];
    table.set(&set).unwrap();
    let restarted = ConfigTable::new(&loaded(&table.rewritten("").unwrap()));
    assert_eq!(*restarted.tunables(), *table.tunables());
    for (name, _) in set {
        assert_eq!(one(&restarted, name), one(&table, name));
    }
}

#[test]
fn what_was_changed_back_since_the_last_rewrite_is_written_too() {
    let table = table();
    table.set(&[("timeout", "9")]).unwrap();
    let text = table.rewritten("#timeout = 0\n").unwrap();
    table.set(&[("timeout", "0")]).unwrap();
    assert_eq!(table.rewritten(&text).unwrap(), "timeout = 0\n");
}

#[test]
fn a_file_that_would_not_load_is_not_rewritten() {
    let table = table();
    table.set(&[("timeout", "9")]).unwrap();
    for text in ["port = [", "prot = 1", "[port]", "port = 70000"] {
        assert!(table.rewritten(text).is_err(), "{text}");
    }
}

#[test]
fn a_password_that_has_its_own_file_is_not_written_to_the_config_file() {
    let table = ConfigTable::new(&Config { requirepass_file: Some("password".into()), ..Config::default() });
    table.set(&[("requirepass", "new"), ("timeout", "5")]).unwrap();
    assert_eq!(table.rewrite("").unwrap().0, "timeout = 5\n");
}

#[test]
fn a_list_wins_over_an_evicting_policy_and_clearing_it_leaves_a_store() {
    let table = ConfigTable::new(&Config::default());
    let raced = [("evict-only", "a"), ("maxmemory-policy", "allkeys-lru")];
    table.adopt(&raced.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
    assert_eq!(table.tunables().eviction_policy, EvictionPolicy::Noeviction);
    let policy_after =
        |changes: &[(&str, &str)]| table.split(changes).map(|(shared, _)| shared["maxmemory-policy"].clone());
    assert_eq!(policy_after(&[("evict-only", "none")]).unwrap(), "noeviction");
    assert_eq!(policy_after(&[("evict-only", ""), ("maxmemory-policy", "volatile-lru")]).unwrap(), "volatile-lru");
    assert!(policy_after(&[("MAXMEMORY-POLICY", "volatile-lru")]).unwrap_err().contains("must be noeviction"));
}
