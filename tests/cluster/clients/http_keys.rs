//! GET, PUT and DELETE on keys at the HTTP port.

use std::io::{BufRead, Read};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::harness::http_client::{Response, get, send};
use crate::harness::requests::say;
use crate::harness::{Cluster, Connection, Node, WAIT, eventually};

const FLAGS: &[&str] = &["--http-keys", "yes"];

/// `request` is a method and a key, such as `PUT k?ttl=1`.
fn call(node: &Node, request: &str, headers: &[&str], body: &[u8]) -> Response {
    let length = format!("Content-Length: {}", body.len());
    Response::read(send(node, &request.replace(' ', " /api/v1/keys/"), &[headers, &[&length]].concat(), body))
}

/// Each case is a request, its headers and the expected status. A PUT stores `v`.
fn check(node: &Node, cases: &[(&str, &[&str], u16)]) {
    for (request, headers, status) in cases {
        let response = call(node, request, headers, if request.starts_with("PUT") { b"v" } else { b"" });
        assert_eq!(response.status, *status, "{request} {headers:?}: {}", String::from_utf8_lossy(&response.body));
    }
}

fn basic(credentials: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(credentials))
}

#[test]
#[ignore = "long"]
fn any_node_serves_any_key_in_both_modes() {
    let value: Vec<u8> = (0..=255).cycle().take(300_000).collect();
    for mode in ["yes", "no"] {
        let mut cluster = Cluster::start(3, &[FLAGS, &["--cluster-enabled", mode]].concat());
        for (index, node) in cluster.nodes.iter().enumerate() {
            assert_eq!(call(node, "PUT a/b+%20%0D%0A%FF?ttl=1000", &[], &value).status, 204);
            let ttl = cluster.client().call(&[b"TTL".as_slice(), b"a/b+ \r\n\xFF"]).unwrap().text();
            assert!((1..=1000).contains(&ttl.parse::<i64>().unwrap()), "{ttl}");
            assert!(call(&cluster.nodes[(index + 1) % 3], "GET a%2Fb+%20%0D%0A%FF", &[], b"").body == value);
            check(node, &[("PUT k", &[], 204), ("DELETE k", &[], 204), ("DELETE k", &[], 404), ("GET k", &[], 404)]);
        }
        check(&cluster.nodes[0], &[("PUT k", &[], 204)]);
        let leader = if mode == "yes" { cluster.leader_of("k") } else { 0 };
        cluster.nodes.remove(leader).kill();
        for node in &cluster.nodes {
            eventually(WAIT, || node.log(), || call(node, "GET k", &[], b"").body == b"v");
        }
    }
}

#[test]
fn requests_on_one_connection_share_a_client_but_no_login_or_database() {
    let cluster = Cluster::start(1, FLAGS);
    let node = &cluster.nodes[0];
    let admin = &mut node.connect();
    say(admin, "MSET k zero own mine ; SELECT 2 ; SET k two ; ACL SETUSER narrow on >secret +get ~own");
    let mut connection = Connection::open_at((node.host, node.port + 1000).into()).unwrap();
    let mut read = |key: &str, login: Option<&str>| {
        let login = login.map_or_else(String::new, |login| format!("{}\r\n", basic(login)));
        connection.send_raw(format!("GET /api/v1/keys/{key} HTTP/1.1\r\n{login}\r\n").as_bytes()).unwrap();
        let lines = connection.reader().lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        connection.reader().read_exact(&mut body).unwrap();
        if head[0].contains(" 200 ") { String::from_utf8(body).unwrap() } else { head[0][9..12].to_owned() }
    };
    let next_client_id = || say(&mut node.connect(), "CLIENT ID").parse::<u64>().unwrap();
    let before = next_client_id();
    assert_eq!([read("k", None), read("missing", None), read("own", None)], ["zero", "404", "mine"]);
    assert_eq!(next_client_id(), before + 2);
    assert_eq!([read("k?db=2", None), read("k", None)], ["two", "zero"]);
    let narrow = Some("narrow:secret");
    assert_eq!([read("own", narrow), read("k", None), read("k", narrow)], ["mine", "zero", "403"]);
    assert_eq!([read("own", narrow), read("own", Some("narrow:wrong")), read("own", narrow)], ["mine", "401", "mine"]);
    say(admin, "ACL SETUSER narrow off");
    assert_eq!([read("own", narrow), read("k", None)], ["401", "zero"]);
    // The socket of a killed client is closed a moment after the reply.
    for _ in 0..200 {
        say(admin, "CLIENT KILL TYPE normal");
        assert_eq!(read("k", None), "zero");
    }
    say(admin, "CONFIG SET requirepass password");
    assert_eq!(read("k", None), "401");
}

#[test]
fn parameters_and_conditions_are_obeyed_or_refused() {
    let cluster = Cluster::start(1, FLAGS);
    let node = &cluster.nodes[0];
    for key in ["", "k%2", "k?ttl=0", "k?ttl=x", "k?tll=1", "k?ttl=1&ttl_ms=1", "k?db=16"] {
        check(node, &[(&format!("PUT {key}"), &[], 400)]);
    }
    assert_eq!(node.ask(&["DBSIZE"]).text(), "0");
    node.ask(&["LPUSH", "list", "x"]);
    check(
        node,
        &[
            ("GET list", &[], 409),
            ("POST k", &[], 405),
            ("PUT k?db=2", &[], 204),
            ("HEAD k?db=2", &[], 200),
            ("PUT k", &["If-Match: *"], 412),
            ("PUT k", &["If-None-Match: *"], 204),
            ("PUT k", &["If-None-Match: *"], 412),
            ("DELETE k", &["If-Match: \"tag\""], 400),
            ("PUT k?ttl_ms=100", &["If-Match: *"], 204),
        ],
    );
    eventually(WAIT, || "the key expires".to_owned(), || call(node, "GET k", &[], b"").status == 404);
    assert_eq!(call(node, "PUT empty", &[], b"").status, 204);
    assert!(call(node, "GET empty", &[], b"").body.is_empty());
}

#[test]
fn limits_hold_and_part_of_a_value_is_never_stored() {
    let cluster = Cluster::start(1, FLAGS);
    let node = &cluster.nodes[0];
    let put = |header, body: &str| send(node, "PUT /api/v1/keys/k", &[header], body.as_bytes());
    let chunked = "Transfer-Encoding: chunked";
    assert_eq!(Response::read(put(chunked, "1\r\na\r\n1\r\nb\r\n0\r\n\r\n")).status, 204);
    assert_eq!(Response::read(put(chunked, &format!("100001\r\n{}", "x".repeat(0x100001)))).status, 411);
    assert_eq!(Response::read(put("Content-Length: 600000000", "")).status, 413);
    let mut broken = put("Content-Length: 10", "half");
    broken.close_sending();
    assert_eq!(Response::read(broken).status, 400);
    assert_eq!(node.ask(&["GET", "k"]).text(), "ab");

    let mut operator = node.connect();
    operator.call(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    eventually(WAIT, || "memory is full".to_owned(), || call(node, "PUT k", &[], b"v").status == 507);
    operator.call(&["CONFIG", "SET", "maxclients", "1"]).unwrap();
    check(node, &[("GET k", &[], 503)]);
}

#[test]
#[ignore = "ci"]
fn ci_passwords_and_acl_rules_hold_at_every_node() {
    let cluster = Cluster::start(3, FLAGS);
    let rules = ["ACL", "SETUSER", "app", "on", ">p:w", "~app:*", "+get", "+set"];
    assert_eq!(cluster.nodes[0].ask(&rules).text(), "OK");
    let (app, wrong) = (basic("app:p:w"), basic("app:guess"));
    for node in &cluster.nodes {
        check(node, &[("PUT other", &[&wrong], 401), ("PUT other", &["Authorization: Bearer x"], 401)]);
        assert_eq!(node.ask(&["CONFIG", "SET", "requirepass", "word"]).text(), "OK");
        check(
            node,
            &[
                ("PUT app:1", &[&app], 204),
                ("GET app:1", &[&app, "Host: balancer.example"], 200),
                ("DELETE app:1", &[&app], 403),
                ("PUT other", &[&app], 403),
                ("GET app:1", &[], 401),
                ("GET other", &[&basic(":word")], 404),
            ],
        );
    }
}

#[test]
fn web_pages_cannot_reach_keys_and_values_cannot_become_pages() {
    let cluster = Cluster::start(1, FLAGS);
    let node = &cluster.nodes[0];
    call(node, "PUT k.html", &["Content-Type: text/html"], b"<html>");
    let head = call(node, "GET k.html", &["Accept: text/html"], b"").head;
    for expected in ["content-type: application/octet-stream", "nosniff", "resource-policy: same-origin"] {
        assert!(head.contains(expected), "{head}");
    }
    check(
        node,
        &[
            ("DELETE k.html", &["Origin: http://site.example"], 403),
            ("GET k.html", &["Sec-Fetch-Site: cross-site"], 403),
            ("GET k.html", &["Host: 127.0.0.1.site.example:7379"], 403),
            ("GET k.html", &["Host: site.example", &basic("default:anything")], 403),
            ("GET k.html", &["Host: localhost:7379"], 200),
            ("GET k.html", &["Host: [::1]:7379"], 200),
        ],
    );
}

#[test]
fn requests_that_wait_leave_connections_for_probes() {
    let cluster = Cluster::start(1, FLAGS);
    let node = &cluster.nodes[0];
    node.ask(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    let _waiting: Vec<_> = (0..100).map(|_| send(node, "DELETE /api/v1/keys/k", &[], b"")).collect();
    eventually(WAIT, || node.log(), || call(node, "GET k", &[], b"").status == 503);
    assert_eq!(get(node, "/healthz").status, 200);
}

#[test]
#[ignore = "ci"]
fn ci_a_write_whose_leader_loses_its_quorum_has_an_unknown_outcome() {
    let cluster = Cluster::start(3, FLAGS);
    // The write is refused instead if an election comes first.
    eventually(
        WAIT,
        || "an unknown outcome".to_owned(),
        || {
            let leader = cluster.leader_of("k");
            let followers = [1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
            for follower in followers {
                follower.signal("STOP");
                follower.wait_stopped();
            }
            let response = call(&cluster.nodes[leader], "PUT k", &[], b"v");
            followers.iter().for_each(|follower| follower.signal("CONT"));
            response.status == 504 && response.json()["error"] == "outcome_unknown"
        },
    );
}

#[test]
fn a_user_reaches_only_its_databases() {
    let cluster = Cluster::start(1, FLAGS);
    let node = &cluster.nodes[0];
    let app = basic("app:sesame");
    assert_eq!(node.ask(&["ACL", "SETUSER", "app", "on", ">sesame", "~*", "+@all", "db=1"]).text(), "OK");
    check(node, &[("PUT k?db=1", &[&app], 204), ("GET k", &[&app], 403), ("PUT k?db=2", &[&app], 403)]);
}
