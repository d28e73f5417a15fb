//! What `ps` shows of secrets that are given as arguments.

use std::fmt::Display;
use std::fs;
use std::net::TcpListener;

use crate::harness::launch::{kvorum, node, outcome};
use crate::harness::queries::wait_ready;
use crate::harness::requests::check;
use crate::harness::{Cluster, Connection, Node, WAIT, eventually, free_ports};

/// The process's arguments, as every user of the machine can read them.
fn shown(pid: impl Display) -> String {
    fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().replace('\0', " ")
}

fn check_hidden(shown: &str, visible: &str) {
    assert!(!shown.contains("sesame") && shown.contains(visible), "{shown}");
}

#[test]
#[ignore = "ci"]
fn ci_a_node_hides_its_secrets_and_still_has_them_when_it_starts_itself_again() {
    let flags = "--requirepass sesame --sentinel-password=sesame --masterauth sesame --rename-command time sesame-time \
                 --user ops on >sesame +@all";
    let flags: Vec<&str> = flags.split(' ').collect();
    let mut cluster = Cluster::prepare(1, &flags);
    let joiner = cluster.add(&flags[..2]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    let [member, joiner] = [&cluster.nodes[0], &cluster.nodes[joiner]];
    check_hidden(&shown(member.pid()), &format!("server --port {} ", member.port));
    check(&mut member.connect(), &[("AUTH ops sesame ; AUTH sesame", "OK ; OK")]);

    let meet = format!("AUTH sesame ; CLUSTER MEET 127.0.0.1 {}", member.port);
    check(&mut joiner.connect(), &[(&meet, "OK ; OK")]);
    assert!(joiner.log().contains("starts again"), "{}", joiner.log());
    check_hidden(&shown(joiner.pid()), "--requirepass *");
    check(&mut joiner.connect(), &[("PING", "NOAUTH"), ("AUTH sesame", "OK")]);
}

#[test]
fn a_daemon_hides_its_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_ports(1)[0];
    let flags = format!("--port {port} --requirepass sesame --daemonize yes --pidfile a.pid --logfile a.log");
    assert_eq!(outcome(kvorum(directory.path()).args(flags.split(' '))), (Some(0), String::new()));
    let pid_file = directory.path().join("a.pid");
    let shown = shown(fs::read_to_string(&pid_file).unwrap().trim());
    let mut client = Connection::open(port).unwrap();
    check(&mut client, &[("AUTH sesame", "OK")]);
    client.send(&["SHUTDOWN"]).unwrap();
    eventually(WAIT, || "the daemon stops".to_owned(), || !pid_file.exists());
    check_hidden(&shown, "--daemonize yes");
}

#[test]
#[ignore = "ci"]
fn ci_kvorum_local_and_its_children_hide_their_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let flags = "local --nodes 1 --port PORT --dir DIR/local -- --requirepass sesame";
    let mut local = node(directory.path(), &flags.split(' ').collect::<Vec<_>>());
    local.start();
    eventually(WAIT, || local.log(), || local.log().contains("Ready after"));
    check_hidden(&shown(local.pid()), "local --nodes 1");
    let child = fs::read_to_string(directory.path().join("local/node-1.pid")).unwrap();
    check_hidden(&shown(child.trim()), "server --requirepass *");
    let mut client = local.connect();
    check(&mut client, &[("AUTH sesame", "OK")]);
    client.send(&["SHUTDOWN"]).unwrap();
    assert_eq!(local.wait(WAIT), Some(1));
    check_hidden(&local.log(), "start it again with: kvorum server --requirepass <secret>");
}

#[test]
fn the_proxy_and_the_operator_commands_hide_their_secrets() {
    let directory = tempfile::tempdir().unwrap();
    for line in [
        "proxy --port PORT --join SILENT --requirepass sesame",
        "cluster status --password sesame --node SILENT",
        "cluster follow redis://standby:sesame@SILENT --yes --node SILENT",
        "cluster promote --url=redis://standby:sesame@SILENT --yes --node SILENT",
        "import redis://sesame@SILENT --node SILENT",
        "migrate redis://SILENT --source-password sesame --password=sesame --node SILENT",
        "backup DIR/a.rdb --password sesame --node SILENT",
    ] {
        // A server that never answers keeps the command waiting.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        silent.set_nonblocking(true).unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let mut command = node(directory.path(), &line.replace("SILENT", &address).split(' ').collect::<Vec<_>>());
        command.start();
        let mut connections = Vec::new();
        let has_connected = || {
            connections.extend(silent.accept());
            !connections.is_empty()
        };
        eventually(WAIT, || format!("{line}: {}", command.log()), has_connected);
        check_hidden(&shown(command.pid()), &address);
        command.kill();
    }
}
