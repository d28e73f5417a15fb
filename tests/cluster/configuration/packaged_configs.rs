//! The ways in which widespread charts and packages start Redis.

use std::fs;
use std::io::{BufReader, Write};
use std::os::unix::net::UnixStream;

use crate::harness::flags::{DEFAULT_TIMERS, PLAIN};
use crate::harness::launch::{check_refused, edit, node, node_with_file, restart};
use crate::harness::queries::{setting, wait_ready};
use crate::harness::requests::check;
use crate::harness::{Cluster, WAIT, eventually, read_reply};

#[test]
fn bitnami_gives_its_files_as_include_flags() {
    let directory = tempfile::tempdir().unwrap();
    let common = directory.path().join("common.conf");
    fs::write(&common, "appendonly yes\nsave \"\"\n").unwrap();
    let primary = format!("dir {:?}\nrename-command FLUSHDB \"\"\nrename-command FLUSHALL \"\"", directory.path());
    fs::write(directory.path().join("primary.conf"), primary).unwrap();
    let flags = "--port PORT --requirepass s --masterauth s --primaryauth s --include DIR/common.conf \
                 --include DIR/primary.conf";
    let mut node = node(directory.path(), &flags.split(' ').collect::<Vec<_>>());
    node.start();
    wait_ready(&node);
    check(&mut node.connect(), &[("PING", "NOAUTH"), ("AUTH s ; MSET a 1 b 2 ; FLUSHDB", "OK ; OK ; ERR unknown")]);
    edit(&common, "appendonly yes", "appendfsync no");
    restart(&mut node);
    let requests = "AUTH s ; MGET a b ; CONFIG GET appendfsync cluster-enabled";
    check(&mut node.connect(), &[(requests, "OK ; 1 2 ; appendfsync always cluster-enabled no")]);
}

#[test]
#[ignore = "long"]
fn redis_ha_takes_writes_once_there_is_a_replica() {
    let mut others = Cluster::prepare(0, &[]);
    let text = "rename-command FLUSHALL \"\"\nmaxmemory 0\nmaxmemory-policy volatile-lru\nmin-replicas-max-lag 5\n\
                min-replicas-to-write 1\nrdbchecksum yes\nrdbcompression yes\nrepl-diskless-sync yes\nsave 900 1\n\
                slave-announce-port 6379\nslave-announce-ip 127.0.0.1";
    let (mut node, file) = node_with_file(others.directory(), text);
    node.start();
    wait_ready(&node);
    let writes = ["SET k v", "FLUSHDB", "EVAL redis.call('set','k',1) 1 k", "EVAL redis.call('flushdb') 0"];
    check(&mut node.connect(), &writes.map(|write| (write, "NOREPLICAS")));
    check(&mut node.connect(), &[("GET k", "(nil)")]);
    assert_eq!(setting(&node, "min-slaves-to-write"), "1");
    for _ in 0..2 {
        let joiner = others.add(&[PLAIN, DEFAULT_TIMERS, &["--join", &node.address().to_string()]].concat());
        others.nodes[joiner].start();
    }
    eventually(WAIT, || node.log(), || node.ask(&["SET", "k", "v"]).text() == "OK");
    node.kill();
    edit(&file, "to-write 1", "to-write 2");
    check_refused(&mut node, "give at most 1");
    edit(&file, "to-write 2", "to-write 1\nport 0\nunixsocket a.sock");
    check_refused(&mut node, "a node with peers needs a TCP port");
}

#[test]
#[ignore = "ci"]
fn ci_gitlab_and_awx_listen_on_a_unix_socket_alone() {
    let directory = tempfile::tempdir().unwrap();
    let text = "port 0\nbind 127.0.0.1\nunixsocket redis.socket\nunixsocketperm 777\ntimeout 60\nlogfile \"\"\n\
                save 900 1\nsave 300 10\nappendonly no\nrename-command KEYS \"\"\nio-threads 1\n\
                tls-ca-cert-file certs/cacert.pem\ntls-ca-cert-dir certs\ntls-auth-clients optional";
    let (mut node, file) = node_with_file(directory.path(), text);
    let ask = |request: &str| {
        let mut socket = UnixStream::connect(directory.path().join("redis.socket")).ok()?;
        writeln!(socket, "{request}").ok()?;
        Some(read_reply(&mut BufReader::new(socket)).ok()?.text())
    };
    for (request, reply) in [("SET k kept", "OK"), ("GET k", "kept")] {
        node.start();
        eventually(WAIT, || node.log(), || ask(request).as_deref() == Some(reply));
        assert_eq!(ask("CONFIG GET port peer-port http-port").unwrap(), "http-port 0 peer-port 0 port 0");
        assert!(ask("KEYS *").unwrap().starts_with("ERR unknown command"));
        #[cfg(target_os = "linux")]
        assert!(!has_tcp_socket(node.pid()));
        node.kill();
    }
    edit(&file, "port 0\n", "");
    node.start();
    wait_ready(&node);
    check(&mut node.connect(), &[("GET k", "kept")]);
}

#[cfg(target_os = "linux")]
fn has_tcp_socket(pid: u32) -> bool {
    let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).expect("the process runs");
    let files = fs::read_dir(format!("/proc/{pid}/fd")).expect("the process runs");
    let open: Vec<_> = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok()).collect();
    let mut inodes = table.lines().filter_map(|line| line.split_whitespace().nth(9));
    inodes.any(|inode| open.contains(&format!("socket:[{inode}]").into()))
}
