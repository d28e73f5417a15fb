//! The command line of `kvorum proxy`, who may join as a proxy, and the ways to reach one.

use std::io::{BufReader, Write};
use std::os::unix::net::UnixStream;

use crate::harness::launch::check_refused;
use crate::harness::proxies::{prepare_proxy, start_proxy};
use crate::harness::queries::{wait_for_reply, wait_ready};
use crate::harness::tls::Site;
use crate::harness::users::log_in;
use crate::harness::{Cluster, Node, WAIT, eventually, free_ports, read_reply, requests};

#[test]
fn flags_that_do_not_apply_are_refused_with_the_reason() {
    let cluster = Cluster::prepare(1, &[]);
    for (flag, expected) in [
        ("--data-dir=d", "--data-dir does not apply to a proxy, because it stores nothing"),
        ("--announce-port=1", "no other node connects to it"),
        ("--maxmemory=1gb", "it takes the value from the cluster"),
        ("--cluster-enabled=yes", "one standalone Redis"),
        ("--aclfile=users", "it has the cluster's users"),
    ] {
        check_refused(&mut prepare_proxy(&cluster, &[flag]), expected);
    }
    let mut proxy = prepare_proxy(&cluster, &[]);
    proxy.remove_flag("--join");
    check_refused(&mut proxy, "a proxy needs --join");
}

#[test]
fn a_proxy_needs_the_password_asks_for_it_and_admits_no_node() {
    let password = ["--requirepass", "sesame"];
    let mut cluster = Cluster::prepare(1, &password);
    cluster.nodes[0].start();
    wait_ready(&cluster.nodes[0]);
    for wrong in [&[][..], &["--requirepass", "other"]] {
        check_refused(&mut prepare_proxy(&cluster, wrong), "the same --requirepass");
    }
    let proxy = start_proxy(&cluster, &password);
    requests::check(&mut proxy.connect(), &[("GET k", "NOAUTH"), ("AUTH sesame", "OK"), ("SET k 1", "OK")]);
    let mut second = prepare_proxy(&cluster, &password);
    second.replace_flag("--join", &proxy.address().to_string());
    check_refused(&mut second, "this is a proxy");
    requests::check(&mut log_in(&cluster.nodes[0], "default"), &[("CONFIG SET requirepass new", "OK")]);
    requests::check(&mut proxy.connect(), &[("AUTH sesame", "WRONGPASS"), ("AUTH new", "OK")]);
}

#[test]
fn a_proxy_stops_when_its_servers_gain_a_password() {
    let mut cluster = Cluster::start(1, &["--requirepass", ""]);
    let mut proxy = start_proxy(&cluster, &[]);
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    cluster.nodes[0].replace_flag("--requirepass", "sesame");
    cluster.nodes[0].start();
    assert!(proxy.wait(WAIT) == Some(1) && proxy.log().contains("password has changed"), "{}", proxy.log());
}

#[test]
fn a_proxy_joins_although_one_address_refuses_it() {
    let cluster = Cluster::start(1, &[]);
    let first = start_proxy(&cluster, &[]);
    let mut second = prepare_proxy(&cluster, &[]);
    second.replace_flag("--join", &format!("{},{}", first.address(), cluster.nodes[0].address()));
    second.start();
    wait_for_reply(&second, "SET k 1", "OK");
}

#[test]
fn a_proxy_ignores_a_servers_environment_and_writes_no_file() {
    let cluster = Cluster::start(1, &[]);
    let mut proxy = prepare_proxy(&cluster, &[]);
    let directory = proxy.directory.display().to_string();
    std::fs::create_dir(&directory).unwrap();
    proxy.program.splice(0..0, ["sh", "-c", "cd \"$0\" && exec \"$@\"", &directory].map(str::to_owned));
    proxy.set_environment("KVORUM_DATA_DIR", &directory);
    proxy.set_environment("KVORUM_MAXMEMORY", "1gb");
    proxy.start();
    let requests = [
        ("SET k 1", "OK"),
        ("CONFIG GET maxmemory", "maxmemory 0"),
        ("SAVE", "ERR"),
        ("CONFIG SET requirepass p", "ERR"),
    ];
    requests::check(&mut proxy.connect(), &requests);
    assert_eq!(proxy.stop(), Some(0));
    assert!(proxy.log().contains("are ignored: maxmemory"), "{}", proxy.log());
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
#[ignore = "ci"]
fn ci_a_cluster_with_tls_is_served_over_tls_or_on_a_unix_socket_alone() {
    let site = Site::generate();
    let cluster = site.start(1, &[]);
    let socket = site.path("proxy.sock");
    let mut proxy = prepare_proxy(&cluster, &[]);
    site.launch(&mut proxy);
    site.wait_for(&proxy, &["SET", "k", "secret"], "OK");
    let mut proxy = prepare_proxy(&cluster, &["--port", "0", "--unixsocket", &socket]);
    site.launch(&mut proxy);
    eventually(WAIT, || proxy.log(), || proxy.log().contains("serving clients"));
    let mut stream = UnixStream::connect(&socket).unwrap();
    stream.write_all(b"GET k\r\n").unwrap();
    assert_eq!(read_reply(&mut BufReader::new(stream)).unwrap().text(), "secret");
}

#[test]
fn kvorum_local_starts_a_proxy_on_the_next_port() {
    let directory = tempfile::tempdir().unwrap();
    let ports = std::iter::repeat_with(|| free_ports(2)).find(|ports| ports[0] + 1 == ports[1]).unwrap();
    let place = directory.path().join("local");
    let flags =
        format!("--proxy --nodes 1 --port {} --dir {} -- --appendfsync no --timeout 77", ports[0], place.display());
    let mut local = Node::new(ports[1], place, flags.split(' ').map(str::to_owned).collect());
    local.program[1] = "local".to_owned();
    local.start();
    eventually(WAIT, || local.log(), || local.log().contains("Ready after"));
    wait_for_reply(&local, "SET k 1", "OK");
    wait_for_reply(&local, "CONFIG GET timeout", "timeout 77");
    assert_eq!(local.stop(), Some(0));
}
