//! The Sentinel port of real nodes. `tests/applications` adds real clients, and `faults/protected.rs` protected mode.

use std::io::Read;

use crate::harness::proxies::start_proxy;
use crate::harness::tls::Site;
use crate::harness::{Cluster, Connection, Node, WAIT, eventually, free_ports};

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

fn prepare(count: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(count, &[&["--cluster-enabled", "no"], flags].concat());
    for (node, port) in cluster.nodes.iter_mut().zip(free_ports(count)) {
        node.flags.extend(["--sentinel-port".to_owned(), port.to_string()]);
    }
    cluster
}

fn start(count: usize, flags: &[&str]) -> Cluster {
    let mut cluster = prepare(count, flags);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster
}

fn port_of(node: &Node) -> u16 {
    let mut words = node.flags.iter().skip_while(|word| *word != "--sentinel-port");
    words.nth(1).expect("the flag is set").parse().expect("a port")
}

fn address_of(node: &Node) -> String {
    format!("127.0.0.1 {}", node.port)
}

fn call(connection: &mut Connection, line: &str) -> String {
    connection.call(&line.split(' ').collect::<Vec<_>>()).map_or_else(|_| "closed".to_owned(), |reply| reply.text())
}

fn ask(node: &Node, line: &str) -> String {
    Connection::open(port_of(node)).map_or_else(|error| error.to_string(), |mut open| call(&mut open, line))
}

fn wait_for(node: &Node, line: &str, expected: &str) {
    let what = || format!("{expected} in {}\n{}", ask(node, line), node.log());
    eventually(WAIT, what, || ask(node, line).contains(expected));
}

fn connect(node: &Node) -> Connection {
    let mut connection = None;
    let is_served = || {
        connection = Connection::open(port_of(node)).ok();
        connection.as_mut().is_some_and(|open| call(open, "NOTHING").contains("unknown command"))
    };
    eventually(WAIT, || node.log(), is_served);
    connection.expect("connected")
}

/// Each reply must begin with the expected text.
fn check(connection: &mut Connection, table: &[(&str, &str)]) {
    for (line, expected) in table {
        let reply = call(connection, line);
        assert!(reply.starts_with(expected), "{line:.80}: {reply}");
    }
}

/// All that the port sends until it closes the connection.
fn exchange(node: &Node, requests: &str) -> String {
    let mut connection = connect(node);
    let mut replies = String::new();
    connection.send_raw(requests.as_bytes()).expect("sends");
    connection.reader().read_to_string(&mut replies).expect("an orderly close");
    replies
}

fn wait_until_all_name_the_leader(cluster: &Cluster, nodes: &[usize]) -> usize {
    let mut leader = 0;
    let named = || nodes.iter().map(|index| ask(&cluster.nodes[*index], ADDRESS));
    let agree = || {
        leader = cluster.leader_of("k");
        named().all(|address| address == address_of(&cluster.nodes[leader]))
    };
    eventually(WAIT, || named().collect::<Vec<_>>().join(", "), agree);
    leader
}

#[test]
fn the_port_tells_addresses_and_nothing_else() {
    let cluster = start(1, &["--sentinel-name=shop", "--announce-host=localhost"]);
    let node = &cluster.nodes[0];
    let mut client = connect(&cluster.nodes[0]);
    let port = node.port;
    let id = call(&mut client, "SENTINEL MYID");
    let record = format!("name shop ip localhost port {port} runid {id} flags master ");
    let table = [
        ("PING", "PONG"),
        ("sentinel get-master-addr-by-name shop", &format!("localhost {port}")),
        (ADDRESS, "(nil)"),
        ("SENTINEL MASTER shop", &record),
        ("SENTINEL MASTERS", &record),
        ("SENTINEL GET-PRIMARY-ADDR-BY-NAME shop", &format!("localhost {port}")),
        ("SENTINEL GET-PRIMARY-ADDR-BY-NAME other", "(nil)"),
        ("SENTINEL PRIMARY shop", &record),
        ("SENTINEL PRIMARY other", "ERR No such master with that name"),
        ("SENTINEL PRIMARIES", &record),
        ("SENTINEL CKQUORUM shop", "OK 1 "),
        ("SENTINEL SENTINELS other", "ERR No such master with that name"),
        ("SENTINEL MASTER", "ERR unknown subcommand or wrong number"),
        ("SENTINEL", "ERR wrong number of arguments"),
        ("SENTINEL FAILOVER shop", "ERR this port only tells addresses"),
        ("ROLE", "sentinel shop"),
        ("INFO sentinel", "# Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:0\r\nmaster0:name=shop,status=ok,"),
        ("AUTH x", "ERR AUTH"),
        ("AUTH default x", "OK"),
        ("HELLO 2 SETNAME me", "server redis"),
        ("CLIENT GETNAME", "me"),
        ("CLIENT SETINFO lib-name x", "OK"),
        ("COMMAND INFO get role", "(nil) role 1"),
        ("GET k", "ERR unknown command"),
        ("PUBLISH +switch-master x", "ERR unknown command"),
        ("UNSUBSCRIBE", "unsubscribe (nil) 0"),
        ("PSUBSCRIBE *", "psubscribe * 1"),
        ("ROLE", "ERR Can't execute 'role'"),
    ];
    check(&mut client, &table);
    assert_eq!(node.ask(&["PUBLISH", "+switch-master", "x"]).text(), "0");
    check(&mut client, &[("PING", "pong"), ("PUNSUBSCRIBE", "punsubscribe * 0"), ("PING", "PONG")]);
    assert!(node.ask(&["SENTINEL", "MASTERS"]).text().starts_with("ERR unknown command"));

    let replies = exchange(node, "\r\n*0\r\nHELLO 3\r\nSUBSCRIBE a\r\nSENTINEL MASTERS\r\nINFO\r\nQUIT\r\n");
    for part in ["mode\r\n$8\r\nsentinel", ">3\r\n$9\r\nsubscribe", "*1\r\n%10\r\n", "redis_mode:sentinel"] {
        assert!(replies.contains(part), "{part} in {replies}");
    }
}

#[test]
fn the_port_has_a_password_of_its_own() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "own\n").unwrap();
    let cluster = start(1, &["--requirepass=data", "--sentinel-password-file", file.path().to_str().unwrap()]);
    let node = &cluster.nodes[0];
    let refused = [
        ("AUTH data", "WRONGPASS"),
        ("AUTH other own", "WRONGPASS"),
        ("HELLO 2", "NOAUTH"),
        ("SUBSCRIBE +switch-master", "NOAUTH"),
        (ADDRESS, "NOAUTH"),
    ];
    check(&mut connect(node), &refused);
    for login in [("AUTH own", "OK"), ("HELLO 2 AUTH default own", "server")] {
        check(&mut connect(node), &[login, (ADDRESS, &address_of(node))]);
    }
    assert!(node.ask(&["AUTH", "own"]).text().starts_with("WRONGPASS"));
}

#[test]
fn the_port_obeys_the_tls_settings() {
    let site = Site::generate();
    let mut cluster = prepare(1, &["--tls-auth-clients=yes"]);
    let node = &mut cluster.nodes[0];
    site.launch(node);
    wait_for(node, "PING", "only TLS");
    let identity = site.authority.issue();
    let ping = |identity| site.open(port_of(node), identity).unwrap().exchange(b"PING\r\nQUIT\r\n");
    eventually(WAIT, || node.log(), || ping(Some(&identity)) == "+PONG\r\n+OK\r\n");
    assert_eq!(ping(None), "");
}

#[test]
#[ignore = "ci"]
fn ci_connections_requests_and_subscriptions_are_limited() {
    let cluster = start(1, &["--maxclients=2"]);
    let node = &cluster.nodes[0];
    let mut client = connect(&cluster.nodes[0]);
    for request in ["*1\r\n$30000\r\n".to_owned() + &"x".repeat(30_000), "x".repeat(30_000)] {
        assert!(exchange(node, &request).contains("may have 20480 bytes"));
    }
    assert!(exchange(node, "*x\r\n").starts_with("-ERR Protocol error"));
    assert_eq!(exchange(node, &("PING\r\n".repeat(5000) + "QUIT\r\n")), "+PONG\r\n".repeat(5000) + "+OK\r\n");

    check(&mut client, &[(&format!("SUBSCRIBE {}", "x".repeat(257)), "ERR channel name or pattern exceeds")]);
    (0..64).for_each(|name| check(&mut client, &[(&format!("SUBSCRIBE {name}"), "subscribe")]));
    check(&mut client, &[("PSUBSCRIBE *", "ERR too many subscriptions"), ("SUBSCRIBE 0", "subscribe 0 64")]);

    let mut deaf = connect(node);
    assert_eq!(ask(node, "PING"), "ERR max number of clients reached");
    assert_eq!(node.ask(&["PING"]).text(), "PONG");
    while deaf.send_raw(&b"COMMAND\r\n".repeat(1000)).is_ok() {}
    wait_for(node, "PING", "PONG");
    for limit in ["clients", "request-bytes", "subscriptions", "write-time"] {
        assert!(node.ask_http("/metrics").contains(&format!("limit=\"sentinel-{limit}\"")), "{limit}");
    }
}

#[test]
fn settings_that_cannot_work_stop_the_start() {
    let mut cluster = prepare(1, &[]);
    let node = &mut cluster.nodes[0];
    let _taken = std::net::TcpListener::bind(("127.0.0.1", port_of(node))).unwrap();
    for (flag, expected) in [
        ("--cluster-enabled=yes", "cannot follow MOVED"),
        ("--sentinel-name=a b", "sentinel-name: give"),
        (&format!("--sentinel-port={}", node.port), "is already port"),
        ("--sentinel-name=fine", "(sentinel-port)"),
    ] {
        node.flags.push(flag.to_owned());
        node.start();
        assert_ne!(node.wait(WAIT), Some(0));
        assert!(node.log().contains(expected), "{}", node.log());
        node.flags.pop();
    }
}

#[test]
#[ignore = "long"]
fn every_survivor_publishes_the_switch_and_names_the_new_leader() {
    let mut cluster = start(3, &[]);
    cluster.nodes.iter().for_each(|node| wait_for(node, "SENTINEL CKQUORUM mymaster", "OK 3 "));
    let mut listeners: Vec<_> = cluster.nodes.iter().map(connect).collect();
    listeners.iter_mut().for_each(|listener| check(listener, &[("PSUBSCRIBE +s[wl]*", "psubscribe")]));
    let leader = wait_until_all_name_the_leader(&cluster, &[0, 1, 2]);
    let survivors = [(leader + 1) % 3, (leader + 2) % 3];
    let old = address_of(&cluster.nodes[leader]);
    cluster.nodes[leader].kill();
    for index in survivors {
        let mut next = || listeners[index].receive().unwrap().text();
        while !next().contains(&format!("+switch-master mymaster {old} 127.0.0.1 ")) {}
        assert!(next().contains(&format!("+slave slave {} {old} @ mymaster ", old.replace(' ', ":"))));
        wait_for(&cluster.nodes[index], "SENTINEL SENTINELS mymaster", "flags s_down");
        wait_for(&cluster.nodes[index], "SENTINEL MASTERS", "num-other-sentinels 2");
        assert_eq!(ask(&cluster.nodes[index], "SENTINEL REPLICAS mymaster"), "");
    }
    wait_until_all_name_the_leader(&cluster, &survivors);

    cluster.nodes[leader].flags.push("--announce-sentinel-port=9".to_owned());
    cluster.nodes[leader].start();
    wait_for(&cluster.nodes[survivors[0]], "SENTINEL SENTINELS mymaster", "ip 127.0.0.1 port 9 ");
    wait_until_all_name_the_leader(&cluster, &[0, 1, 2]);
}

#[test]
#[ignore = "long"]
fn a_node_that_is_cut_off_closes_its_connections_only_if_it_has_the_port() {
    let mut cluster = prepare(3, &[]);
    cluster.nodes[2].remove_flag("--sentinel-port");
    cluster.nodes.iter_mut().for_each(Node::start);
    for index in 0..3 {
        let [node, peers @ ..] = [0, 1, 2].map(|offset| &cluster.nodes[(index + offset) % 3]);
        cluster.wait_ready();
        cluster.nodes[..2].iter().for_each(|node| wait_for(node, "SENTINEL CKQUORUM mymaster", "OK 2 "));
        assert_ne!(ask(&cluster.nodes[0], ADDRESS), address_of(&cluster.nodes[2]));
        let mut data = node.connect();
        let sentinel = (index < 2).then(|| connect(node));
        peers.iter().for_each(|peer| peer.signal("STOP"));
        if let Some(sentinel) = sentinel {
            eventually(WAIT, || node.log(), || sentinel.is_closed() && data.is_closed());
            assert_eq!(ask(node, ADDRESS), "closed");
            data = node.connect();
        }
        eventually(WAIT, || node.log(), || !node.is_ready());
        check(&mut data, &[("PING", "PONG")]);
        peers.iter().for_each(|peer| peer.signal("CONT"));
    }
}

#[test]
fn a_proxy_names_itself_and_no_server_names_a_proxy() {
    let mut cluster = start(1, &[]);
    cluster.wait_ready();
    let proxy = start_proxy(&cluster, &["--sentinel-port", &free_ports(1)[0].to_string()]);
    for node in [&proxy, &cluster.nodes[0]] {
        check(&mut connect(node), &[(ADDRESS, &address_of(node))]);
        assert_eq!(ask(node, "SENTINEL SENTINELS mymaster"), "");
    }
    let mut data = proxy.connect();
    cluster.nodes[0].kill();
    eventually(WAIT, || proxy.log(), || proxy.ask_http("/readyz/node").contains(" 503 "));
    assert_eq!(ask(&proxy, ADDRESS), address_of(&proxy));
    check(&mut data, &[("PING", "PONG")]);
}
