//! HOTKEYS, and the API behind the status page's tables of keys. `status_page.rs` looks at those in a browser.

use std::collections::BTreeMap;
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::harness::flags::PLAIN;
use crate::harness::http_client::{Response, send};
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::next;
use crate::harness::queries::wait_for_reply;
use crate::harness::requests::{check, say};
use crate::harness::users::log_in;
use crate::harness::{Cluster, Connection, Node, WAIT, encode, eventually, read_reply};

/// The fields of HOTKEYS GET.
fn report(connection: &mut Connection) -> BTreeMap<String, String> {
    let reply = connection.call(&["HOTKEYS", "GET"]).expect("answers");
    let [fields] = reply.items() else { panic!("{reply:?}") };
    fields.items().chunks(2).map(|pair| (pair[0].text(), pair[1].text())).collect()
}

/// Waits until a session that this node starts reaches all others.
fn start_everywhere(node: &Node, options: &str) {
    let connection = &mut node.connect();
    eventually(
        WAIT,
        || node.log(),
        || {
            let replies = say(connection, &format!("HOTKEYS STOP ; HOTKEYS START {options} ; HOTKEYS GET"));
            replies.contains("tracking-active 1") && !replies.contains("nodes-not-covered")
        },
    );
}

/// Runs the request, and returns its bytes and those of its reply. `reply` is the encoded one.
fn traffic(connection: &mut Connection, words: &[&str], reply: &str) -> usize {
    let found = connection.call(words).expect("answers");
    assert!(found == read_reply(&mut reply.as_bytes()).expect("a reply"), "{words:?}: {:.100}", found.text());
    encode(words).len() + reply.len()
}

fn post(node: &Node, table: &str, credentials: Option<&str>, headers: &[&str]) -> Response {
    let authorization = credentials.map(|credentials| format!("Authorization: Basic {}", STANDARD.encode(credentials)));
    let headers: Vec<&str> = headers.iter().copied().chain(authorization.as_deref()).collect();
    Response::read(send(node, &format!("POST /api/v1/{table}-keys"), &headers, b""))
}

/// Asks again while a group is between two leaders.
fn largest_keys(node: &Node, credentials: Option<&str>, key_count: usize) -> Value {
    let mut found = Value::Null;
    eventually(
        WAIT,
        || node.log(),
        || {
            found = post(node, "largest", credentials, &[]).json();
            found["keys_scanned"] == key_count && found["groups_not_covered"] == json!([])
        },
    );
    found
}

#[test]
#[ignore = "long"]
fn every_request_counts_once_whichever_server_or_proxy_takes_it() {
    let mut cluster = Cluster::start(3, &[PLAIN, &["--groups", "3"]].concat());
    let proxy = start_proxy(&cluster, &[]);
    // The replies are inline, shared, and pulled from the leader in pieces.
    let values = [("small", 10), ("shared", 100_000), ("long", 1_500_000)].map(|(key, bytes)| (key, "v".repeat(bytes)));
    values.iter().for_each(|(key, value)| wait_for_reply(&proxy, &format!("SET {key} {value}"), "OK"));
    start_everywhere(&proxy, "METRICS 2 CPU NET COUNT 64");
    let mut expected = BTreeMap::<&str, usize>::new();
    for node in cluster.nodes.iter().chain([&proxy]) {
        let client = &mut node.connect();
        let mut add = |key, bytes| *expected.entry(key).or_default() += bytes;
        for (key, value) in &values {
            add(*key, traffic(client, &["GET", key], &format!("${}\r\n{value}\r\n", value.len())));
        }
        add("written", traffic(client, &["SET", "written", "1"], "+OK\r\n"));
        add("script", traffic(client, &["EVAL", "return 7", "1", "script"], ":7\r\n"));
        add("list", traffic(client, &["RPUSH", "list", "x"], ":1\r\n"));
        add("list", traffic(client, &["BLPOP", "list", "0"], "*2\r\n$4\r\nlist\r\n$1\r\nx\r\n"));
        let both = traffic(client, &["MSET", "a", "1", "bb", "22"], "+OK\r\n");
        add("a", both / 2);
        add("bb", both / 2);
        assert_eq!(say(client, "MULTI ; SET queued 1 ; EXEC ; PING"), "OK ; QUEUED ; OK ; PONG");
        add("queued", encode(&["SET", "queued", "1"]).len() + "*1\r\n+OK\r\n".len());
    }
    check(&mut cluster.nodes[1].connect(), &[("HOTKEYS STOP", "OK"), ("GET small", "v"), ("HOTKEYS STOP", "(nil)")]);
    let mut expected: Vec<_> = expected.into_iter().collect();
    expected.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let expected = expected.iter().map(|(key, bytes)| format!("{key} {bytes}")).collect::<Vec<_>>().join(" ");
    for node in cluster.nodes.iter().chain([&proxy]) {
        let found = report(&mut node.connect());
        assert_eq!((&found["by-net-bytes"], &*found["tracking-active"]), (&expected, "0"));
        assert!(found["by-cpu-time-us"].contains("script ") && !found.contains_key("nodes-not-covered"), "{found:?}");
    }

    cluster.nodes[2].kill();
    assert_eq!(report(&mut proxy.connect())["nodes-not-covered"], cluster.nodes[2].address().to_string());
    check(&mut cluster.nodes[0].connect(), &[("HOTKEYS RESET", "OK")]);
    check(&mut proxy.connect(), &[("HOTKEYS GET", "(nil)")]);
}

#[test]
fn options_and_errors_are_those_of_redis() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    for (options, error) in [
        ("COUNT 1", "METRICS parameter is required"),
        ("METRICS 3 CPU NET CPU", "METRICS count must be > 0 and <= 2"),
        ("METRICS 2 CPU", "METRICS count does not match number of metric types provided"),
        ("METRICS 2 net NET", "METRICS NET defined more than once!"),
        ("METRICS 1 DISK", "METRICS no valid metrics passed. Supported: CPU|NET"),
        ("METRICS 1 CPU COUNT 65", "COUNT must be between 1 and 64"),
        ("METRICS 1 CPU DURATION 0", "DURATION must be between 1 and 1000000"),
        ("METRICS 1 CPU SAMPLE 2147483648", "SAMPLE ratio must be positive"),
        ("METRICS 1 CPU SAMPLE", "syntax error"),
        ("METRICS 1 CPU SLOTS 0", "SLOTS count must be between 1 and 16384"),
        ("METRICS 1 CPU SLOTS 2 1", "not enough slot numbers provided"),
        ("METRICS 1 CPU SLOTS 1 16384", "Invalid or out of range slot"),
        ("METRICS 1 CPU SLOTS 2 1 1", "duplicate slot number"),
        ("METRICS 1 CPU SLOTS 1 1 SLOTS 1 2", "SLOTS parameter already specified"),
    ] {
        assert_eq!(say(client, &format!("HOTKEYS START {options}")), format!("ERR {error}"));
    }
    // `a` lies in key slot 15495, and `b` does not. Each GET has 25 bytes.
    let steps = [
        ("HOTKEYS GET", "(nil)"),
        ("HOTKEYS START METRICS 1 NET SAMPLE 4 SLOTS 4 15495 7 2 1", "OK"),
        ("HOTKEYS START METRICS 1 NET", "ERR hotkey tracking session already in progress"),
        ("HOTKEYS RESET", "ERR hotkey tracking session in progress, stop tracking first"),
        (&["GET a ; GET b"; 400].join(" ; "), "(nil)"),
    ];
    check(client, &steps);
    let found = report(client);
    let sampled: usize = found["net-bytes-sampled-commands-selected-slots"].parse().unwrap();
    assert!((25..5000).contains(&sampled) && found["by-net-bytes"] == format!("a {sampled}"), "{found:?}");
    let names = ["selected-slots", "net-bytes-all-commands-selected-slots", "net-bytes-all-commands-all-slots"];
    assert_eq!(names.map(|name| &*found[name]), ["1 2 7 15495", "10000", "20000"]);
    assert!(!found.contains_key("by-cpu-time-us") && !found.contains_key("total-cpu-time-user-ms"));

    check(client, &[("HOTKEYS STOP ; HOTKEYS START METRICS 1 CPU DURATION 1", "OK ; OK")]);
    eventually(WAIT, String::new, || report(client)["tracking-active"] == "0");
    assert_eq!(say(client, "GET a ; HOTKEYS STOP"), "(nil) ; (nil)");
    let found = report(client);
    assert_eq!([&found["collection-duration-ms"], &found["by-cpu-time-us"]], ["1000", ""]);
    client.send_raw(b"HELLO 3\r\nHOTKEYS GET\r\nQUIT\r\n").unwrap();
    next(client);
    let resp3 = std::io::read_to_string(client.reader()).unwrap();
    assert!(resp3.starts_with("*1\r\n%10\r\n$15\r\ntracking-active\r\n:0\r\n"), "{resp3}");
}

#[test]
#[ignore = "long"]
fn a_user_is_shown_only_the_keys_that_it_may_read() {
    let cluster = Cluster::start(3, &["--appendfsync", "no"]);
    let mut client = cluster.client();
    let node = &cluster.nodes[0];
    let long = format!("app:{}", "k".repeat(2000));
    start_everywhere(node, "METRICS 1 NET COUNT 3");
    let others = (0..140).map(|number| (format!("other:{number}").into_bytes(), 9000));
    let own = [(&b"app:\xff<b>"[..], 8000), (long.as_bytes(), 3000), (b"app:small", 1), (b"written:1", 7000)];
    for (key, bytes) in others.chain(own.map(|(key, bytes)| (key.to_vec(), bytes))) {
        assert_eq!(client.call(&[b"SET".to_vec(), key, vec![b'v'; bytes]]).unwrap().text(), "OK");
    }
    let users = "ACL SETUSER app on >sesame +@all %R~app:* %W~written:* ; ACL SETUSER plain on >sesame ~* +get";
    check(&mut node.connect(), &[(users, "OK ; OK")]);
    let found = report(&mut log_in(node, "app"));
    let names: Vec<_> = found["by-net-bytes"].split(' ').filter(|word| word.contains(':')).collect();
    assert_eq!(names, ["app:\u{fffd}<b>", &format!("{}...", &long[..512]), "app:small"]);
    assert!(found["by-net-bytes"].contains("... (1492 more bytes)"));

    let largest = largest_keys(node, None, 144);
    assert!(largest["keys"][19]["key"].as_str().unwrap().starts_with("other:"), "{largest}");
    for headers in [["Origin: http://example.com"], ["Host: example.com"]] {
        assert_eq!(post(node, "largest", None, &headers).status, 403);
    }
    check(&mut node.connect(), &[("ACL SETUSER default >sesame", "OK")]);
    for (credentials, status) in [(None, 401), (Some("app:wrong"), 401), (Some("plain:sesame"), 403)] {
        assert_eq!(["hottest", "largest"].map(|table| post(node, table, credentials, &[]).status), [status; 2]);
    }
    let largest = largest_keys(node, Some("app:sesame"), 144);
    let names: Vec<_> = largest["keys"].as_array().unwrap().iter().map(|key| key["key"].as_str().unwrap()).collect();
    assert_eq!(names, [r"app:\xff<b>", &long[..512], "app:small"]);
    assert_eq!(largest["keys"][1]["key_bytes_omitted"], 1492);

    let mut admins: Vec<_> = cluster.nodes.iter().map(|node| log_in(node, "default")).collect();
    let hottest = thread::scope(|scope| {
        let asking = scope.spawn(|| post(node, "hottest", Some("app:sesame"), &[]).json());
        eventually(WAIT, String::new, || {
            admins.iter_mut().for_each(|admin| drop(say(admin, "STRLEN app:small ; STRLEN other:1")));
            asking.is_finished()
        });
        asking.join().unwrap()
    });
    let [key] = &hottest["keys"].as_array().unwrap()[..] else { panic!("{hottest}") };
    assert!(key["key"] == "app:small" && key["requests_per_second"].as_f64() > Some(0.0), "{hottest}");
    assert_eq!(report(&mut admins[1])["tracking-active"], "1", "the page leaves the session of HOTKEYS alone");
}
