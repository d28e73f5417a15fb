//! The binary as a person types it: exit statuses and what is printed where.

use std::net::TcpListener;
use std::process::{Command, Output};

use crate::harness::KVORUM;

fn kvorum(words: &[&str]) -> (i32, String, String) {
    let program = KVORUM;
    let Output { status, stdout, stderr } = Command::new(program).args(words).output().expect("the binary runs");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (status.code().expect("it was not killed"), text(stdout), text(stderr))
}

#[test]
fn help_and_version_go_to_standard_output() {
    for words in [&["--help"][..], &["help"], &["server", "--help"], &["local", "--help"], &["cluster", "--help"]] {
        let (code, shown, errors) = kvorum(words);
        assert!(code == 0 && shown.contains("Usage:") && errors.is_empty(), "{words:?}: {code} {errors}");
    }
    assert_eq!(kvorum(&["--version"]), (0, format!("kvorum {}\n", env!("CARGO_PKG_VERSION")), String::new()));
}

#[test]
fn the_examples_at_the_end_of_the_help_are_not_wrapped() {
    let (_, shown, _) = kvorum(&["--help"]);
    let footer = shown.split_once("Try it:").expect("a footer").1;
    let is_whole = |line: &str| {
        let is_command = ["  kvorum ", "  redis-cli ", "  export "].iter().any(|start| line.starts_with(start));
        line.is_empty() || is_command || line.ends_with(['.', ':'])
    };
    assert!(footer.lines().all(is_whole), "{footer}");
}

#[test]
fn wrong_usage_is_exit_status_2_with_a_hint() {
    let table = [
        (&["--prot", "7001"][..], "'--port'"),
        (&["server", "--port", "70000"], "70000"),
        (&["srever"], "'server'"),
        (&["server", "--heartbeat-ms", "300"], "election-timeout-max-ms: 400 is too short"),
        (&["local", "--", "--appendfsyn", "no"], "'--appendfsync'"),
    ];
    for (words, hint) in table {
        let (code, shown, errors) = kvorum(words);
        assert!(code == 2 && shown.is_empty() && errors.contains(hint), "{words:?}: {code} {errors}");
    }
}

#[test]
fn completions_name_commands_and_flags_for_each_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let (code, script, errors) = kvorum(&["completions", shell]);
        assert!(code == 0 && script.contains("move-slots") && script.contains("initial-cluster"), "{shell}: {errors}");
    }
    let (code, _, errors) = kvorum(&["completions", "csh"]);
    assert!(code == 2 && errors.contains("bash"), "{code} {errors}");
}

#[test]
fn each_command_has_a_manual_page_without_the_environments_values() {
    let directory = tempfile::tempdir().expect("a directory");
    let pages = directory.path().join("man1");
    let mut command = Command::new(KVORUM);
    let output = command.arg("man").arg(&pages).env("KVORUM_REQUIREPASS", "opensesame").output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let table = [("kvorum", "backup"), ("kvorum-server", "KVORUM_REQUIREPASS"), ("kvorum-cluster-status", "json")];
    for (name, word) in table {
        let page = std::fs::read_to_string(pages.join(format!("{name}.1"))).expect(name);
        assert!(page.contains(word) && !page.contains("opensesame"), "{page}");
    }
    let (code, _, errors) = kvorum(&["man", "/dev/null/man1"]);
    assert!(code == 1 && errors.contains("cannot write to /dev/null/man1"), "{code} {errors}");
}

#[test]
fn an_unreadable_config_file_is_named() {
    let (code, _, errors) = kvorum(&["--config", "no-such-file.toml"]);
    assert!(code == 2 && errors.contains("cannot read no-such-file.toml"), "{code} {errors}");
}

#[test]
fn asking_a_node_that_is_not_there_fails_with_its_address() {
    let closed = TcpListener::bind("127.0.0.1:0").expect("a free port").local_addr().expect("it is bound").to_string();
    for words in [&["health", "--node", &closed][..], &["cluster", "status", "--node", &closed]] {
        let (code, shown, errors) = kvorum(words);
        assert!(code == 1 && shown.is_empty() && errors.contains(&closed), "{words:?}: {code} {errors}");
    }
}

#[test]
fn a_data_directory_that_cannot_be_one_is_named() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("file");
    std::fs::write(&file, b"").expect("writes");
    for path in [file.clone(), file.join("below")] {
        let (code, _, errors) = kvorum(&["server", "--data-dir", &path.display().to_string()]);
        assert!(code == 1 && errors.contains(&format!("error: {}", file.display())), "{code} {errors}");
    }
}

#[test]
fn with_json_logs_the_error_that_ends_a_node_is_json_too() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("file");
    std::fs::write(&file, b"").expect("writes");
    let (code, _, errors) = kvorum(&["server", "--log-format", "json", "--data-dir", &file.display().to_string()]);
    assert!(code == 1 && errors.contains(&file.display().to_string()), "{code} {errors}");
    for line in errors.lines() {
        assert!(serde_json::from_str::<serde_json::Value>(line).is_ok(), "{line}");
    }
}
