//! Settings as the real binary reads them from flags, the environment and the config file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;

use crate::harness::launch::{kvorum, outcome};
use crate::harness::queries::wait_ready;
use crate::harness::{Cluster, KVORUM, Node, WAIT, eventually, free_ports};

#[test]
fn a_setting_that_is_not_utf8_is_refused_by_name_from_every_source() {
    let directory = tempfile::tempdir().unwrap();
    let check = |command: &mut Command, code: i32, name: &str| {
        let (ended, errors) = outcome(command);
        assert_eq!(ended, Some(code), "{command:?}: {errors}");
        assert!(errors.contains(name) && errors.contains("UTF-8") && !errors.contains("n123"), "{command:?}: {errors}");
    };
    let new = || kvorum(directory.path());
    let latin1 = OsStr::from_bytes(b"gr\xfcn123");
    for variable in ["KVORUM_REQUIREPASS", "KVORUM_DATA_DIR", "KVORUM_CONFIG", "KVORUM_PROTECTED_MODE"] {
        check(new().env(variable, latin1), 2, variable);
    }
    let closed = format!("127.0.0.1:{}", free_ports(1)[0]);
    for words in [&["health"][..], &["health", "--node", &closed], &["cluster", "status", "--node", &closed]] {
        check(new().args(words).env("KVORUM_REQUIREPASS", latin1), 2, "KVORUM_REQUIREPASS");
        check(new().args(words).arg("--password").arg(latin1), 2, "--password");
    }
    let port = free_ports(1)[0].to_string();
    let local = ["local", "--nodes", "1", "--port", &port];
    check(new().args(local).env("KVORUM_REQUIREPASS", latin1), 1, "KVORUM_REQUIREPASS");
    check(new().arg("--requirepass").arg(latin1), 2, "--requirepass");
    check(new().arg(OsStr::from_bytes(b"--requirepass=gr\xfcn123")), 2, "--requirepass");
    check(new().arg("--data-dir").arg(latin1), 2, "--data-dir");
    std::fs::write(directory.path().join("file.toml"), b"timeout = 1\nrequirepass = 'gr\xfcn123'\n").unwrap();
    check(new().args(["--config", "file.toml"]), 2, "line 2: requirepass");
}

#[test]
fn an_unquoted_password_that_toml_would_change_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    for value in ["0x10", "1_000", "1.50", "1e3", "+7", "true", "['a', 'b']"] {
        std::fs::write(directory.path().join("file.toml"), format!("requirepass = {value}\n")).unwrap();
        let (code, errors) = outcome(kvorum(directory.path()).args(["--config", "file.toml"]));
        assert!(code == Some(2) && errors.contains("requirepass: put the value in quotes"), "{value}: {errors}");
    }
}

#[test]
fn a_password_is_taken_byte_for_byte() {
    let mut cluster = Cluster::prepare(1, &[]);
    let file = cluster.directory().join("file.toml");
    std::fs::write(&file, "requirepass = 1234 # digits\n").unwrap();
    let node = &mut cluster.nodes[0];
    node.set_environment("KVORUM_CONFIG", &file.display().to_string());
    for (variable, password) in [("", "1234"), ("tcp://a:1", "tcp://a:1"), ("= grün, ", "= grün, ")] {
        node.set_environment("KVORUM_REQUIREPASS", variable);
        node.start();
        wait_ready(node);
        assert!(node.ask(&["PING"]).text().starts_with("NOAUTH"), "{variable:?}");
        assert_eq!(node.ask(&["AUTH", password]).text(), "OK", "{variable:?}");
        node.kill();
    }
}

const NOT_MEANT: [(&str, &str); 9] = [
    ("KVORUM_PORT", "tcp://127.0.0.1:6379"),
    ("KVORUM_HTTP_PORT", "tcp://127.0.0.1:80"),
    ("KVORUM_PEER_PORT", "udp://127.0.0.1:81"),
    ("KVORUM_HTTP_SERVICE_HOST", "127.0.0.1"),
    ("KVORUM_JOIN", ""),
    ("KVORUM_BIND", ""),
    ("KVORUM_CONFIG", ""),
    ("KVORUM_REQUIREPASS", ""),
    ("KVORUM_NO_SUCH_SETTING", ""),
];

#[test]
fn injected_and_empty_variables_count_as_unset_in_every_subcommand() {
    let mut cluster = Cluster::prepare(1, &[]);
    let node = &mut cluster.nodes[0];
    NOT_MEANT.iter().for_each(|(name, value)| node.set_environment(name, value));
    node.start();
    wait_ready(node);
    assert!(!node.log().contains("environment variable"), "{}", node.log());
    let address = node.address().to_string();
    for words in [&["health"][..], &["cluster", "status"], &["cluster", "events"], &["cluster", "pause-rebalance"]] {
        let (code, errors) = outcome(Command::new(KVORUM).envs(NOT_MEANT).args(words).args(["--node", &address]));
        assert_eq!(code, Some(0), "{words:?}: {errors}");
    }

    let port = free_ports(1)[0];
    let place = cluster.directory().join("local");
    let flags = ["--nodes", "1", "--port", &port.to_string(), "--dir", &place.display().to_string()];
    let mut local = Node::new(port, place.clone(), flags.map(str::to_owned).to_vec());
    local.program[1] = "local".to_owned();
    NOT_MEANT.iter().for_each(|(name, value)| local.set_environment(name, value));
    local.start();
    eventually(WAIT, || local.log(), || local.log().contains("Ready after"));
    assert_eq!(local.stop(), Some(0));
}

#[test]
fn the_health_check_of_the_image_finds_the_node_by_its_settings() {
    let line = include_str!("../../../Dockerfile").lines().find(|line| line.starts_with("HEALTHCHECK")).unwrap();
    let words: Vec<String> = serde_json::from_str(line.split_once(" CMD ").unwrap().1).unwrap();
    let mut cluster = Cluster::prepare(1, &[]);
    let file = cluster.directory().join("file.toml");
    let node = &mut cluster.nodes[0];
    std::fs::write(&file, format!("port = {}\nrequirepass = 'sesame'\n", node.port)).unwrap();
    node.remove_flag("--port");
    node.set_environment("KVORUM_CONFIG", &file.display().to_string());
    node.start();
    wait_ready(node);
    let check = || {
        let path = Path::new(KVORUM).parent().unwrap();
        outcome(Command::new(&words[0]).args(&words[1..]).env("PATH", path).envs(NOT_MEANT).env("KVORUM_CONFIG", &file))
    };
    eventually(WAIT, || check().1, || check().0 == Some(0));
    node.kill();
    assert_eq!(check().0, Some(1));
}
