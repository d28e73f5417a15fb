//! JSON documents and Bloom filters among the other features, and at their limits. The transcripts cover the replies.

use crate::harness::Cluster;
use crate::harness::flags::PLAIN;
use crate::harness::requests::check_contains;

#[test]
#[ignore = "ci"]
fn ci_input_beyond_a_limit_is_refused_and_changes_nothing() {
    let cluster = Cluster::start(1, PLAIN);
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    let long = "x".repeat(1 << 20);
    let document = format!(r#"{{"deep":{},"long":"{long}","wide":[{}0]}}"#, nested(126), "0,".repeat(1099));
    let steps: &[(&str, &str)] = &[
        (&format!("JSON.SET k $ {document}"), "OK"),
        (&format!("JSON.SET k $ {}", nested(128)), "recursion limit exceeded"),
        (&format!("JSON.SET k $.new {}", nested(127)), "recursion limit exceeded"),
        (&format!("JSON.MERGE k $.deep {}", nested(127)), "recursion limit exceeded"),
        ("JSON.ARRAPPEND k $..* []", "recursion limit exceeded"),
        (&format!("JSON.SET k $.wide[*] \"{long}\""), "would exceed 268435456 bytes"),
        (&format!("JSON.DEL k $.{long}"), "limit of 16384 bytes"),
        (&format!("JSON.DEL k $[?{}@]", "!".repeat(5000)), "limit of 32 nested"),
        (&format!("JSON.DEL k $[?@=~'{}']", "x".repeat(1025)), "limit of 1024 bytes"),
        (&format!("JSON.DEL k $.wide[{}*]", "*,".repeat(1000)), "limit of 1048576 matches"),
        ("JSON.DEL k $.wide[?$.long>@]", "too much work"),
        (&format!("JSON.GET k $[?@=~'(?i){}']", "[y]".repeat(200)), "too much work"),
        ("JSON.GET k", &document),
    ];
    check_contains(&mut cluster.nodes[0].connect(), steps);
}

#[test]
fn an_ordinary_regular_expression_can_search_megabytes_of_strings() {
    let cluster = Cluster::start(1, PLAIN);
    let set = format!(r#"JSON.SET k $ [{}"item-7"]"#, format!(r#""{}","#, "x".repeat(1000)).repeat(6000));
    check_contains(
        &mut cluster.nodes[0].connect(),
        &[(&set, "OK"), ("JSON.GET k $[?@=~'^item-[0-9]+$']", r#"["item-7"]"#)],
    );
}

#[test]
#[ignore = "ci"]
fn ci_a_command_with_many_keys_pays_for_its_pattern_once() {
    let cluster = Cluster::start(1, &["--cluster-enabled", "no"]);
    let path = r#"$[?(@.m=~"(?i)^[a-z]+@[a-z.]+$")].n"#;
    let keys = (0..3000).map(|key| format!("u{key}"));
    let set_all = |path: &str, value: &str| {
        let triples = keys.clone().flat_map(|key| [key, path.to_owned(), value.to_owned()]);
        cluster.nodes[0].connect().call(&["JSON.MSET".to_owned()].into_iter().chain(triples).collect::<Vec<_>>())
    };
    assert_eq!(set_all("$", r#"[{"m":"Bob@ex.org","n":0}]"#).unwrap().text(), "OK");
    assert_eq!(set_all(path, "1").unwrap().text(), "OK");
    let request: Vec<String> = ["JSON.MGET".to_owned()].into_iter().chain(keys).chain([path.to_owned()]).collect();
    let reply = cluster.nodes[0].connect().call(&request).unwrap();
    assert!(reply.items().len() == 3000 && reply.items().iter().all(|found| found.text() == "[1]"));
}

#[test]
fn arrtrim_moves_bounds_before_the_start_to_the_first_element() {
    let cluster = Cluster::start(1, PLAIN);
    for (bounds, kept) in [("0 -9", "[1]"), ("-9 1", "[1,2]"), ("1 -9", "[]"), ("2 9", "[3]"), ("9 9", "[]")] {
        let trim = format!("JSON.ARRTRIM k $ {bounds}");
        check_contains(
            &mut cluster.nodes[0].connect(),
            &[("JSON.SET k $ [1,2,3]", "OK"), (&trim, ""), ("JSON.GET k", kept)],
        );
    }
}

#[test]
fn a_filter_has_the_same_bits_whether_or_not_its_pages_have_gaps() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut cluster.nodes[0].connect();
    let mut items: Vec<_> = (0..2000).map(|item| item.to_string()).collect();
    // The items that meet gaps in one filter meet none in the other.
    let [first, second] = ["a", "b"].map(|key| {
        items.reverse();
        let add = format!("BF.INSERT {key} CAPACITY 300000 ITEMS {}", items.join(" "));
        let ask = format!("BF.MEXISTS {key} {}", items.join(" "));
        let [ones, zeros] = ["1", "0"].map(|answer| vec![answer; items.len()].join(" "));
        check_contains(client, &[(&add, &ones), (&ask, &ones), (&add, &zeros)]);
        client.call(&["DUMP", key]).unwrap()
    });
    assert!(first == second);
}

#[test]
fn both_types_work_with_transactions_scripts_notifications_tracking_and_acl() {
    let modules = ["--loadmodule", "/modules/rejson.so", "--loadmodule", "redisbloom.so"];
    let cluster = Cluster::start(1, &[PLAIN, &modules, &["--notify-keyspace-events", "Ed"]].concat());
    let [client, other, listener] = &mut [(); 3].map(|()| cluster.nodes[0].connect());
    let track = format!("CLIENT TRACKING on REDIRECT {}", listener.call(&["CLIENT", "ID"]).unwrap().text());
    check_contains(
        listener,
        &[("SUBSCRIBE __redis__:invalidate", "1"), ("SUBSCRIBE __keyevent@0__:json.arrappend", "2")],
    );
    check_contains(client, &[("JSON.SET doc $ []", "OK"), (&track, "OK"), ("BF.EXISTS seen a", "0")]);
    for (write, message) in [("BF.ADD seen a", "invalidate seen"), ("JSON.ARRAPPEND doc $ 7", "json.arrappend doc")] {
        check_contains(client, &[("WATCH doc seen", "OK"), ("MULTI", "OK"), ("JSON.DEL doc", "QUEUED")]);
        check_contains(other, &[(write, "1")]);
        check_contains(client, &[("EXEC", "(nil)")]);
        assert!(listener.receive().unwrap().text().ends_with(message), "{write}");
    }
    let steps = [
        ("MULTI", "OK"),
        ("JSON.MSET doc $[0] 8 second $ 9", "QUEUED"),
        ("EVAL return{redis.call('BF.ADD','seen','b'),redis.call('JSON.MGET','doc','second','.')} 0", "QUEUED"),
        ("EXEC", "OK 1 [8] 9"),
        ("SCAN 0 TYPE MBbloom-- COUNT 100000", "0 seen"),
        ("INFO modules", "module:name=ReJSON,ver=80800"),
        ("COMMAND LIST FILTERBY MODULE bf", "bf.add"),
        ("ACL SETUSER app on nopass ~* +@json", "OK"),
        ("AUTH app any", "OK"),
        ("JSON.GET doc", "[8]"),
        ("BF.CARD seen", "NOPERM"),
    ];
    check_contains(other, &steps);
}

#[test]
fn resp3_replies_have_native_types() {
    let cluster = Cluster::start(1, PLAIN);
    let mut connection = cluster.nodes[0].connect();
    check_contains(&mut connection, &[(r#"JSON.SET k $ {"a":[1,0.5,true]}"#, "OK")]);
    let requests = "HELLO 3\nJSON.NUMINCRBY k $.a[*] 1\nJSON.TYPE k\nJSON.GET k FORMAT EXPAND\nBF.ADD f a\nQUIT\n";
    connection.send_raw(requests.as_bytes()).unwrap();
    let replies = std::io::read_to_string(connection.reader()).unwrap().replace("\r\n", " ");
    assert!(replies.ends_with("*3 :2 ,1.5 _ *1 $6 object *1 *1 %1 $1 a *3 :2 ,1.5 #t #t +OK "), "{replies}");
}
