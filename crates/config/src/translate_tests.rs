//! redis.conf and Redis's flags, from the text to the settings and back through CONFIG REWRITE.

use super::*;
use crate::load::load_with;
use crate::parameters::PARAMETERS;
use crate::{Appendfsync, ConfigTable, LoadedConfig, LogLevel};

/// `files` are names and texts; `words` are separated by `|`.
fn start(files: &[(&str, &str)], words: &str) -> Result<LoadedConfig, ConfigError> {
    let read = |path: &Path| {
        let found = files.iter().find(|(name, _)| Path::new(name) == path);
        found.map(|(_, text)| (*text).to_owned()).ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    let list = |directory: &Path| {
        let inside = files.iter().filter_map(|(name, _)| Path::new(name).strip_prefix(directory).ok());
        Ok(inside.map(|name| name.display().to_string()).collect())
    };
    let words: Vec<String> = words.split('|').map(str::to_owned).collect();
    load_with(&words, &|_| None, Files { read: &read, read_secret: &read, list: &list })
}

fn from_file(text: &str) -> LoadedConfig {
    start(&[("redis.conf", text)], "redis.conf").unwrap()
}

fn shown(loaded: &LoadedConfig, name: &str) -> String {
    ConfigTable::new(&loaded.config).get(name).remove(0).1
}

#[test]
fn every_name_has_one_rule_and_every_counterpart_exists() {
    let mut seen = BTreeSet::new();
    let settings = setting_names();
    for name in directive_names() {
        assert!(seen.insert(name), "{name} is listed twice");
        let setting = match rule_of(name).unwrap() {
            Rule::Same | Rule::List | Rule::Appendfsync => name,
            Rule::Renamed(setting) | Rule::OrDefault(setting, _) => setting,
            _ => {
                assert!(!settings.iter().any(|setting| setting == name), "{name} hides a setting");
                continue;
            }
        };
        assert!(setting == "dir" || settings.iter().any(|known| known == setting), "{name}");
    }
    for name in PARAMETERS.iter().flat_map(|row| [Some(row.name), row.alias]).flatten() {
        assert!(rule_of(name).is_some() || settings.iter().any(|setting| setting == name), "{name} has no rule");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_directive_means_the_same_in_a_file_and_as_a_flag() {
    for (line, name, expected) in [
        ("PORT 7000", "port", "7000"),
        ("maxmemory 2GB", "maxmemory", "2147483648"),
        ("maxmemory-policy AllKeys-LRU", "maxmemory-policy", "allkeys-lru"),
        ("protected-mode NO", "protected-mode", "no"),
        ("loglevel warning", "loglevel", "warning"),
        ("bind 127.0.0.1 -::1", "bind", "127.0.0.1 ::1"),
        ("bind * -::*", "bind", "0.0.0.0 ::"),
        ("latency-tracking-info-percentiles 50 99.5", "latency-tracking-info-percentiles", "50 99.5"),
        ("slowlog-log-slower-than -1", "slowlog-log-slower-than", "-1"),
        ("commandlog-slow-execution-max-len 7", "slowlog-max-len", "7"),
        ("cluster-port 9000", "peer-port", "9000"),
        ("cluster-port 0", "peer-port", "16379"),
        ("dir /d", "dir", "/d"),
        ("dir /d", "data-dir", "/d/kvorum-data"),
        ("unixsocketperm 0770", "unixsocketperm", "770"),
        ("initial-cluster a:1 b:2", "initial-cluster", "a:1,b:2"),
        ("heartbeat-ms 50", "heartbeat-ms", "50"),
        ("client-output-buffer-limit normal 2mb 0 0", "client-output-limit", "2097152"),
        ("hash-max-ziplist-entries 7", "hash-max-listpack-entries", "7"),
        ("save 900 1", "save", ""),
        ("appendonly no", "appendonly", "yes"),
        ("replicaof NO ONE", "replicaof", ""),
        ("user default on nopass sanitize-payload ~* &* +@all", "requirepass", ""),
    ] {
        assert_eq!(shown(&from_file(line), name), expected, "{line}");
        for words in [line.replace(' ', "|"), line.replacen(' ', "=", 1).replace(' ', "|"), line.to_owned()] {
            assert_eq!(shown(&start(&[], &format!("--{words}")).unwrap(), name), expected, "--{words}");
        }
    }
}

#[test]
fn the_last_line_counts_and_flags_override_the_file() {
    let text = "port 1\nbind 127.0.0.2\nport 2\nbind 127.0.0.3\nlog-level debug\nloglevel warning\ntimeout 1";
    let config = start(&[("a.conf", text)], "a.conf|--timeout|2|--save||--save|900|1|--save").unwrap().config;
    assert_eq!((config.port, config.log_level, config.timeout), (2, LogLevel::Warn, 2));
    assert_eq!(format!("{:?}", config.bind), "[127.0.0.3]");
}

#[test]
fn files_are_read_however_an_editor_saved_them() {
    for text in [
        "\u{feff}# c\r\nport 7\r\nrequirepass \"a b\"\r\n",
        "\u{feff}port 7\nrequirepass 'a b'",
        "# c\rport 7\rrequirepass \"a\\x20b\"\r",
        "\n\t# it's\n  port\t7 \n\n\trequirepass   \"a b\"\t\n\n",
    ] {
        let config = from_file(text).config;
        assert_eq!((config.port, &*config.requirepass.0), (7, "a b"), "{text:?}");
    }
}

#[test]
fn only_a_redis_conf_defaults_to_a_server_without_cluster() {
    let files = [("r", "port 7"), ("t", "port = 7"), ("c", "cluster-enabled yes"), ("empty", "# nothing")];
    for (words, expected) in [
        ("r", false),
        ("--config|r", false),
        ("empty", false),
        ("r|--cluster-enabled|yes", true),
        ("c", true),
        ("t", true),
        ("--config|empty", true),
        ("--appendonly|yes", true),
    ] {
        assert_eq!(start(&files, words).unwrap().config.cluster_enabled, expected, "{words}");
    }
}

#[test]
fn syncs_are_relaxed_only_on_request() {
    for (text, flags, expected) in [
        ("appendonly no\nappendfsync everysec\nsave ''", "", Appendfsync::Always),
        ("appendfsync no", "", Appendfsync::Always),
        ("appendonly yes", "", Appendfsync::Always),
        ("appendfsync EverySec\nappendonly yes", "", Appendfsync::Always),
        ("appendonly no\nappendfsync everysec", "|--appendonly|yes", Appendfsync::Always),
        ("appendonly yes\nappendfsync everysec", "|--appendonly|no", Appendfsync::Always),
        ("appendonly yes\nappendfsync no\ninclude stock", "", Appendfsync::Always),
        ("appendonly yes\nappendfsync no", "|--include|stock", Appendfsync::Always),
        ("include stock\nappendonly yes\nappendfsync no", "", Appendfsync::No),
        ("include stock\nappendonly yes", "|--appendfsync|everysec", Appendfsync::Everysec),
        ("appendonly yes", "|--appendfsync|everysec|--include|stock", Appendfsync::Everysec),
        ("appendonly no", "|--appendfsync|no", Appendfsync::No),
        ("appendfsync = 'no'", "", Appendfsync::No),
        ("appendfsync = 'everysec'", "|--include|stock", Appendfsync::Everysec),
    ] {
        let config = start(&[("a", text), ("stock", "appendfsync everysec")], &format!("a{flags}")).unwrap().config;
        assert_eq!(config.appendfsync, expected, "{text} {flags}");
    }
}

#[test]
fn one_warning_names_all_that_has_no_effect() {
    let text =
        "bind ::1\nsave 1 1\nsave 2 2\nappendonly no\nappendfsync no\ndatabases 16\ntls-port 0\nmasterauth sesame";
    let loaded = start(&[("a", text)], "a|--hz|20").unwrap();
    let [warning] = &loaded.warnings[..] else { panic!("{:?}", loaded.warnings) };
    assert!(warning.ends_with(": appendfsync, appendonly, hz, save"), "{warning}");
    assert!(!format!("{loaded:?}").contains("sesame"));
    assert_eq!(start(&[], "--appendonly|yes").unwrap().warnings, [""; 0]);
    assert!(from_file("port 1").warnings[0].contains("no bind"));
}

#[test]
fn a_refusal_names_the_file_the_line_and_what_to_do() {
    for (line, expected) in [
        ("replicaof 127.0.0.1", "replicaof: give the host and the port"),
        ("loadmodule redisbloom.so ERROR_RATE 0.1", "loadmodule: the defaults of Bloom filters are fixed"),
        ("cf-max-expansions 64", "cf-max-expansions: the defaults of cuckoo filters are fixed"),
        ("loadmodule redisearch.so MINPREFIX 1", "loadmodule: search has no settings"),
        ("loadmodule redistimeseries.so RETENTION_POLICY 9", "loadmodule: the defaults of time series are fixed"),
        ("ts-duplicate-policy last", "ts-duplicate-policy: the defaults of time series are fixed"),
        ("loadmodule a.so", "loadmodule: Kvorum cannot load modules"),
        ("tls-ciphers HIGH", "tls-ciphers: Kvorum offers only"),
        ("tls-key-file-pass sesame", "tls-key-file-pass: decrypt the key"),
        ("rename-command FLUSHALL", "rename-command: give a command and its new name"),
        ("min-replicas-to-write one", "min-replicas-to-write: give a number"),
        ("databases 17", "databases: Kvorum has 16 databases"),
        ("port 65536", "a port is a number"),
        ("appendonly maybe", "appendonly: give yes or no"),
        ("client-output-buffer-limit pubsub 1", "client-output-buffer-limit: Wrong number of arguments"),
        ("apendonly yes", "unknown directive 'apendonly'; did you mean 'appendonly'?"),
        ("require-pass sesame", "unknown directive 'require-pass'; did you mean 'requirepass'?"),
        ("port\u{a0}1", "unknown directive 'port\\u{a0}1'"),
        ("requirepass", "requirepass: needs a value"),
        ("requirepass open sesame", "requirepass: takes one value"),
        ("requirepass sesame # mine", "requirepass: a comment must have a line of its own"),
        ("requirepass \"sesame", "a quote is not closed"),
        ("requirepass=sesame", "no '=' after a name"),
        ("requirepass = sesame", "no '=' after a name"),
        ("save 60 1 requirepass sesame", "save: takes only numbers"),
        ("hz 10 requirepass sesame", "hz: takes one value"),
        ("include gone.conf", "include: cannot read gone.conf"),
    ] {
        let message = start(&[("a.conf", &format!("hz 1\r\n\n{line}"))], "a.conf").unwrap_err().to_string();
        assert!(message.starts_with("a.conf: line 3: ") && message.contains(expected), "{line}: {message}");
        assert!(!message.contains("sesame"), "{message}");
    }
}

#[test]
fn a_wrong_command_line_is_refused_with_advice() {
    for (words, expected) in [
        ("--replicaof|127.0.0.1|x", "--replicaof: give the host and the port"),
        ("--sentinel", "--sentinel: Kvorum needs no Sentinel"),
        ("--apendonly|yes", "did you mean '--appendonly'?"),
        ("--port|7000|a.conf", "a config file must come before the flags"),
        ("--requirepass|--port|7000", "a value is required"),
        ("a.conf|--config|a.conf", "give one config file"),
        ("a.conf|a.conf", "unexpected argument"),
        ("-", "standard input"),
        ("--hz|10|-", "standard input"),
        ("--hz|10|a.conf", "a config file must come before the flags"),
    ] {
        let message = start(&[("a.conf", "")], words).unwrap_err().to_string();
        assert!(message.contains(expected), "{words}: {message}");
    }
}

#[test]
fn included_files_are_read_in_place_and_in_order() {
    let files = [
        ("main", "port 1\ntimeout 1\ndir /d\ninclude parts/*.conf\nmaxclients 1\ninclude /none/*.conf"),
        ("/d/parts/b.conf", "port 3\nmaxclients 3"),
        ("/d/parts/a.conf", "port 2\ninclude /other"),
        ("/d/parts/.hidden.conf", "wrong"),
        ("/d/parts/a.conf.old", "wrong"),
        ("/other", "timeout 4"),
    ];
    let config = start(&files, "main").unwrap().config;
    assert_eq!((config.port, config.timeout, config.maxclients), (3, 4, 1));
    assert_eq!(start(&files, "--timeout|1|--include|/other").unwrap().config.timeout, 4);

    let message = |files: &[(&str, &str)]| start(files, "a").unwrap_err().to_string();
    assert!(message(&[("a", "include b"), ("b", "\nwrong")]).starts_with("b: line 2: "));
    assert!(message(&[("a", "include a")]).contains("nested more than 8 deep"));
    assert!(message(&[("a", &"include b\n".repeat(257)), ("b", "")]).contains("more than 256 files"));
}

#[test]
fn relative_paths_start_at_dir_except_for_the_data_directory() {
    let config = from_file("logfile a.log\npidfile /b.pid\nunixsocket c.sock\ndir /d\ndata-dir e").config;
    let paths = [config.logfile, config.pidfile, config.unixsocket, Some(config.data_dir)];
    assert_eq!(paths, ["/d/a.log", "/b.pid", "/d/c.sock", "e"].map(|path| Some(path.into())));
    assert_eq!(from_file("dir /d\nlogfile ''").config.logfile, None);
}

#[test]
fn a_rewrite_changes_only_the_lines_of_changed_parameters() {
    for (before, after) in [
        ("# a\nloglevel debug\n# b\nport 1\n", "# a\nloglevel warning\n# b\nport 1\n"),
        ("LOG-LEVEL debug\r\n# b\r\n loglevel info\r\nport 1", "# b\r\nloglevel warning\r\nport 1\r\n"),
        ("# loglevel debug\nport 1", "# loglevel debug\nport 1\nloglevel warning\n"),
        ("loglevel debug\ninclude other\n", "include other\nloglevel warning\n"),
        ("", "loglevel warning\n"),
    ] {
        let table = ConfigTable::new(&start(&[("a", before), ("other", "")], "a").unwrap().config);
        table.set(&[("loglevel", "warning")]).unwrap();
        assert_eq!(table.rewritten(before).unwrap(), after);
        assert_eq!(table.rewritten(after).unwrap(), after);
        assert!(table.rewritten("masterauth =a").unwrap_err().contains("would be read as TOML"));
        assert!(table.rewritten("prot 1").unwrap_err().contains("line 1: unknown directive"));
    }
}

#[test]
fn every_parameter_is_the_same_after_a_rewrite_and_a_restart() {
    let before =
        "client-output-limit 5mb\nclient-output-buffer-limit pubsub 1mb 0 0\ncommandlog-execution-slower-than 1";
    let before = &format!("{before}\nuser default on nopass ~* &* +@all");
    let table = ConfigTable::new(&from_file(before).config);
    assert_eq!(table.tunables().pubsub_output_limit.hard_bytes, 1 << 20);
    let changes = [
        ("requirepass", "a \"b\"\n'ü'\\"),
        ("maxmemory", "60%"),
        ("notify-keyspace-events", "KEx$"),
        ("latency-tracking-info-percentiles", "1 2.5"),
        ("client-output-buffer-limit", "normal 2mb 0 0 pubsub 3mb 2mb 1"),
        ("slowlog-log-slower-than", "-1"),
        ("script-time-limit-ms", "9"),
        ("lua-time-limit", "8"),
        ("masterauth", "x y"),
    ];
    table.set(&changes).unwrap();
    let after = table.rewritten(before).unwrap();
    assert_eq!(ConfigTable::new(&from_file(&after).config).get("*"), table.get("*"), "{after}");
    assert!(["commandlog", "client-output-limit", "nopass"].iter().all(|old| !after.contains(old)), "{after}");
}

#[test]
fn only_a_raised_lua_time_limit_changes_the_time_limit_of_scripts() {
    for (file, limit_ms) in [
        ("lua-time-limit 60000", 60_000),
        ("busy-reply-threshold 99999999999", 3_600_000),
        ("lua-time-limit 10", 5000),
        ("lua-time-limit 5000\nscript-time-limit-ms 100", 100),
        ("lua-time-limit 6000\nscript-time-limit-ms 7000", 7000),
    ] {
        assert_eq!(ConfigTable::new(&from_file(file).config).tunables().script_time_limit_ms, limit_ms, "{file}");
    }
}

#[test]
fn the_lines_of_spread_add_up_and_a_flag_replaces_them() {
    let text = "spread a: b:\nspread c:";
    assert_eq!(shown(&from_file(text), "spread"), "a:,b:,c:");
    assert_eq!(shown(&start(&[("redis.conf", text)], "redis.conf|--spread|d:").unwrap(), "spread"), "d:");
}

#[test]
fn the_lines_of_evict_only_add_up_and_a_flag_replaces_them() {
    let text = "evict-only a: db=1\nevict-only keep=a:%20b";
    assert_eq!(shown(&from_file(text), "evict-only"), "a:,db=1,keep=a:%20b");
    assert_eq!(shown(&start(&[("redis.conf", text)], "redis.conf|--evict-only|none").unwrap(), "evict-only"), "none");
}
