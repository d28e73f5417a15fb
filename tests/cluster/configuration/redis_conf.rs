//! Starting the real binary as one starts Redis: with a redis.conf, Redis's flags, in the background or under systemd.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;

use crate::harness::launch::{kvorum, node, node_with_file, outcome, restart};
use crate::harness::queries::{setting, wait_ready};
use crate::harness::requests::check;
use crate::harness::{Connection, WAIT, eventually, free_ports, send_signal, skip};

#[test]
fn the_flags_of_redis_start_a_node_that_keeps_its_writes() {
    let directory = tempfile::tempdir().unwrap();
    let flags = "--port PORT --dir DIR --appendonly no --loglevel warning --bind 127.0.0.1 -::1 --maxmemory 2GB \
                 --save  --save 900 1";
    let mut node = node(directory.path(), &flags.split(' ').collect::<Vec<_>>());
    node.start();
    wait_ready(&node);
    let shown = ["maxmemory", "loglevel", "appendfsync", "cluster-enabled"].map(|name| setting(&node, name));
    assert_eq!(shown, ["2147483648", "warning", "always", "yes"]);
    assert_eq!(node.log().matches("no effect: appendonly, save\n").count(), 1, "{}", node.log());
    assert_eq!(node.ask(&["SET", "key", "kept"]).text(), "OK");
    node.kill();
    node.start();
    wait_ready(&node);
    assert_eq!(node.ask(&["GET", "key"]).text(), "kept");
    assert!(directory.path().join("kvorum-data/node.kvn").exists());
}

#[test]
fn a_redis_conf_starts_a_node_however_it_is_named_and_leaves_the_data_of_redis_alone() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let text = "bind 127.0.0.1\r\nappendfsync everysec\r\ndbfilename old.rdb\r\ninclude parts/*.conf";
    let (mut node, file) = node_with_file(directory.path(), text);
    for name in ["parts", "appendonlydir"] {
        fs::create_dir(at(name)).unwrap();
    }
    fs::write(at("parts/a.conf"), b"\xef\xbb\xbftimeout 77\n# Latin-1: gr\xfcn\n").unwrap();
    let dump = b"REDIS0004\0\x03key\x03old\xff";
    fs::write(at("old.rdb"), dump).unwrap();
    fs::write(at("appendonlydir/appendonly.aof.manifest"), "").unwrap();
    for before in [&[][..], &["server"], &["--config"]] {
        node.flags = before.iter().map(|word| (*word).to_owned()).collect();
        node.flags.extend([file.display().to_string(), "--maxclients".to_owned(), "55".to_owned()]);
        node.start();
        wait_ready(&node);
        let shown = ["timeout", "maxclients", "appendfsync", "cluster-enabled"].map(|name| setting(&node, name));
        assert_eq!(shown, ["77", "55", "always", "no"]);
        node.kill();
    }
    let log = node.log();
    let warning = log.lines().find(|line| line.contains("not loaded now")).expect("a warning");
    assert!(warning.contains("old.rdb") && warning.contains("appendonlydir"), "{warning}");
    assert_eq!(fs::read(at("old.rdb")).unwrap(), dump);
}

#[test]
fn config_rewrite_keeps_a_redis_conf_with_its_comments() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, file) = node_with_file(directory.path(), "# Idle clients.\ntimeout 5\n\nsave 60 1\n");
    let before = fs::read_to_string(&file).unwrap();
    node.start();
    wait_ready(&node);
    let mut client = node.connect();
    assert_eq!(client.call(&["CONFIG", "SET", "timeout", "90", "requirepass", "a \"b"]).unwrap().text(), "OK");
    assert_eq!(client.call(&["CONFIG", "REWRITE"]).unwrap().text(), "OK");
    let expected = before.replace("timeout 5", "timeout 90") + "requirepass \"a \\\"b\"\n";
    assert_eq!(fs::read_to_string(&file).unwrap(), expected);
    node.kill();
    node.start();
    wait_ready(&node);
    assert_eq!(node.ask(&["AUTH", "a \"b"]).text(), "OK");
}

#[test]
fn a_start_that_cannot_do_what_was_asked_fails_and_stores_nothing() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("used")).unwrap();
    fs::write(directory.path().join("used/node.kvn"), "").unwrap();
    let table: [(&[u8], i32, &str); 9] = [
        (b"timeout = 1\nrequirepass = open123", 2, "TOML parse error at line 2: string values must be quoted"),
        (b"hz 10\nrename-command CONFIG", 2, "redis.conf: line 2: rename-command: "),
        (b"requirepass n123=gr\xfcn", 2, "line 1: requirepass: the value is not valid UTF-8"),
        (b"h\0z\0 \x001\0", 2, "UTF-16 without a byte order mark"),
        (b"include redis.conf", 2, "does one include itself?"),
        (b"dir gone", 1, "gone is not a directory"),
        (b"dir used", 1, "name it with data-dir"),
        (b"logfile gone/a.log", 1, "cannot open the logfile gone/a.log"),
        (b"daemonize yes\ndir gone", 1, "gone is not a directory"),
    ];
    for (text, code, message) in table {
        fs::write(directory.path().join("redis.conf"), text).unwrap();
        let (ended, errors) = outcome(kvorum(directory.path()).arg("redis.conf"));
        assert!(ended == Some(code) && errors.contains(message) && !errors.contains("n123"), "{ended:?} {errors}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2, "{message}");
    }
}

#[test]
fn an_optional_address_that_the_machine_lacks_is_skipped() {
    // Reserved for documentation. The node only tries to bind it, and sends nothing there.
    const MISSING: &str = "192.0.2.77";
    if std::net::TcpListener::bind((MISSING, 0)).is_ok() {
        return skip("a machine that cannot bind addresses that it lacks");
    }
    let directory = tempfile::tempdir().unwrap();
    let (code, errors) = outcome(kvorum(directory.path()).args(["--bind", "127.0.0.1", MISSING]));
    assert!(code == Some(1) && errors.contains(MISSING), "{errors}");
    let (mut node, _) = node_with_file(directory.path(), &format!("bind -{MISSING} 127.0.0.1"));
    node.start();
    wait_ready(&node);
    assert_eq!(setting(&node, "bind"), "127.0.0.1");
}

/// Kills the background node of a test that has failed.
struct PidFile(PathBuf);

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Ok(pid) = fs::read_to_string(&self.0) {
            send_signal("KILL", pid.trim());
        }
    }
}

#[test]
fn a_daemon_serves_when_its_command_returns_and_keeps_its_pid_and_log_in_files() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let (node, file) = node_with_file(directory.path(), "daemonize yes\npidfile a.pid\nlogfile a.log");
    let pid_file = PidFile(at("a.pid"));
    // `outcome` reads standard error to its end, so it returns only if the daemon has let go of it.
    let start = || outcome(kvorum(directory.path()).env_remove("KVORUM_PORT").arg(&file));
    assert_eq!(start(), (Some(0), String::new()));
    let mut client = Connection::open(node.port).expect("the node listens");
    let pid = fs::read_to_string(&pid_file.0).unwrap();
    assert!(client.call(&["INFO", "server"]).unwrap().text().contains(&format!("process_id:{}\r", pid.trim())));

    let (code, errors) = start();
    assert!(code == Some(1) && errors.contains("cannot listen"), "{errors}");
    assert_eq!(fs::read_to_string(&pid_file.0).unwrap(), pid);

    fs::rename(at("a.log"), at("a.log.1")).unwrap();
    client.send(&["SHUTDOWN"]).unwrap();
    eventually(WAIT, || "the pid file is removed".to_owned(), || !pid_file.0.exists());
    assert!(fs::read_to_string(at("a.log.1")).unwrap().contains("serving clients"));
    assert!(fs::read_to_string(at("a.log")).unwrap().contains("stopped"));
}

#[test]
fn a_daemon_that_waits_for_other_nodes_lets_its_command_return() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let text = format!("daemonize yes\npidfile a.pid\ninitial-cluster 127.0.0.1:{} 127.0.0.1:{}", ports[0], ports[1]);
    fs::write(directory.path().join("redis.conf"), text).unwrap();
    let pid_file = PidFile(directory.path().join("a.pid"));
    let (code, errors) = outcome(kvorum(directory.path()).args(["redis.conf", "--port", &ports[0].to_string()]));
    assert!(code == Some(0) && errors.contains("discards its log") && pid_file.0.exists(), "{errors}");
}

#[test]
fn a_supervised_node_stays_in_the_foreground_and_reports_its_start() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, _) = node_with_file(directory.path(), "daemonize yes\nsupervised auto\npidfile a.pid");
    let path = directory.path().join("notify");
    let pid_file = PidFile(directory.path().join("a.pid"));
    let supervisor = UnixDatagram::bind(&path).unwrap();
    supervisor.set_read_timeout(Some(WAIT)).unwrap();
    node.set_environment("NOTIFY_SOCKET", &path.display().to_string());
    node.start();
    let mut message = [0; 64];
    let length = supervisor.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"READY=1");
    assert_eq!(fs::read_to_string(&pid_file.0).unwrap(), format!("{}\n", node.pid()));
    assert_eq!(node.stop(), Some(0));
    assert!(!pid_file.0.exists());
}

#[test]
#[ignore = "ci"]
fn ci_the_everysec_of_a_redis_conf_does_not_count_and_the_start_says_so() {
    const NOTICE: &str = "`appendfsync everysec` does not count in a redis.conf";
    let directory = tempfile::tempdir().unwrap();
    let (mut node, file) = node_with_file(directory.path(), "appendonly yes\nappendfsync everysec\n");
    let before = fs::read_to_string(&file).unwrap();
    node.set_environment("KVORUM_APPENDFSYNC", "everysec");
    node.start();
    wait_ready(&node);
    assert_eq!(setting(&node, "appendfsync"), "everysec");
    check(&mut node.connect(), &[("SET key kept ; CONFIG SET appendfsync everysec ; CONFIG REWRITE", "OK ; OK ; OK")]);
    assert_eq!(fs::read_to_string(&file).unwrap(), before);
    assert!(!node.log().contains(NOTICE), "{}", node.log());

    node.set_environment("KVORUM_APPENDFSYNC", "");
    restart(&mut node);
    assert_eq!(setting(&node, "appendfsync"), "always");
    assert!(node.log().contains(NOTICE), "{}", node.log());
    check(&mut node.connect(), &[("GET key", "kept"), ("CONFIG SET appendfsync everysec", "ERR")]);
}
