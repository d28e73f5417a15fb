//! `FT.*` on real nodes. The tests in `crates/search/src/` cover the queries themselves.

use std::collections::BTreeSet;
use std::io::Read;
use std::time::Duration;

use crate::harness::flags::PLAIN;
use crate::harness::host::Stopwatch;
use crate::harness::launch::failpoints_of;
use crate::harness::length::is_long;
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::proxies::start_proxy;
use crate::harness::queries::{wait_for_reply, wait_ready};
use crate::harness::requests::{check, check_contains, connect, exchange, receive, say};
use crate::harness::users::{NO_KEY, log_in};
use crate::harness::{Cluster, Connection, LIMIT, Node, encode, eventually};

const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC t TAG";
const MIXED: &str = "ERR a transaction with a search may hold nothing but searches";

/// Gives the keys `d:0` and up their number, and the tag `even` or `odd`.
fn fill(cluster: &Cluster, count: usize) {
    let mut client = cluster.client();
    for number in 0..count {
        let key = format!("d:{number}");
        let tag = ["even", "odd"][number % 2];
        assert_eq!(client.call(&["HSET", &key, "n", &number.to_string(), "t", tag]).expect("answers").text(), "2");
    }
}

fn three_groups(mode: &[&str]) -> Cluster {
    Cluster::start(3, &[mode, &["--groups", "3", "--park-ms-max", "30000"]].concat())
}

fn one_node(count: usize) -> (Cluster, Connection) {
    let cluster = Cluster::start(1, PLAIN);
    let mut client = connect(&cluster.nodes[0]);
    check(&mut client, &[(CREATE, "OK")]);
    fill(&cluster, count);
    (cluster, client)
}

#[test]
#[ignore = "long"]
fn every_node_and_proxy_answers_for_the_whole_cluster_in_both_modes() {
    for mode in [PLAIN, &[]] {
        let cluster = three_groups(mode);
        let proxy = start_proxy(&cluster, &[]);
        fill(&cluster, 30);
        check(&mut connect(&proxy), &[(CREATE, "OK"), ("FT.ALIASADD other i", "OK")]);
        for node in cluster.nodes.iter().chain([&proxy]) {
            let client = &mut connect(node);
            let page = "FT.SEARCH other @t:{odd} SORTBY n DESC LIMIT 1 3 NOCONTENT";
            assert_eq!(say(client, page), "15 d:27 d:25 d:23");
            assert_eq!(say(client, "FT._LIST ; FT.TAGVALS i t"), "i ; even odd");
            let sums = say(client, "FT.AGGREGATE i * GROUPBY 1 @t REDUCE SUM 1 @n AS s SORTBY 1 @s");
            assert_eq!(sums, "2 t even s 210 t odd s 225");
            let together = "MULTI ; FT.SEARCH i * LIMIT 0 0 ; FT.SEARCH no * ; FT._LIST ; FT.TAGVALS i t ; EXEC";
            assert!(say(client, together).ends_with("QUEUED ; 30 Unknown index name i even odd"));
            assert!(say(client, "FT.INFO i").contains(" num_docs 30 "));
        }
        let client = &mut connect(&cluster.nodes[1]);
        assert_eq!(say(client, "FT.DROPINDEX i DD ; FT._LIST"), "OK ; ");
        assert_eq!(
            say(&mut connect(&proxy), "DBSIZE ; FT.INFO other ; FT.DROPINDEX i"),
            "0 ; SEARCH_INDEX_NOT_FOUND Index not found: other (Unknown index name) ; Unknown index name"
        );
    }
}

#[test]
fn skipinitialscan_is_refused_only_for_a_new_index() {
    let (_cluster, mut client) = one_node(2);
    check(
        &mut client,
        &[
            ("FT.CREATE j skipInitialScan SCHEMA n NUMERIC", "ERR SKIPINITIALSCAN is not supported"),
            ("FT.SEARCH j *", "Unknown index name"),
            ("FT.CREATE i SKIPINITIALSCAN SCHEMA n NUMERIC", "Index already exists"),
            ("FT.CREATE j PREFIX 1 SKIPINITIALSCAN SCHEMA SKIPINITIALSCAN TAG", "OK"),
            ("FT.ALTER i SKIPINITIALSCAN SCHEMA ADD n AS m NUMERIC ; FT.SEARCH i @m:[1,1] NOCONTENT", "OK ; 1 d:1"),
        ],
    );
}

#[test]
fn sortable_fields_of_hashes_are_sorted_and_grouped_in_lower_case() {
    let (_cluster, mut client) = one_node(0);
    for (request, expected) in [
        ("FT.CREATE h SCHEMA c TAG SORTABLE c AS t TEXT SORTABLE c AS u TAG SORTABLE UNF n NUMERIC", "OK"),
        ("HSET a c Red n 0.1 ; HSET b c red n 2", "2 ; 2"),
        ("FT.AGGREGATE h * WITHCOUNT FORMAT STRING GROUPBY 1 @c", "1 c red"),
        ("FT.AGGREGATE h red SLOP 0 INORDER LANGUAGE german FILTER @t=='red'", "2 t red t red"),
        ("FT.AGGREGATE h * GROUPBY 1 @u SORTBY 1 @u", "2 u Red u red"),
        ("FT.AGGREGATE h * LOAD 1 @c GROUPBY 1 @c SORTBY 1 @c", "2 c Red c red"),
        ("FT.AGGREGATE h * LOAD * GROUPBY 1 @c SORTBY 1 @c", "2 c Red c red"),
        ("FT.SEARCH h * SORTBY c WITHSORTKEYS RETURN 1 c", "2 a $red c Red b $red c red"),
        ("FT.SEARCH h * SORTBY n WITHSORTKEYS NOCONTENT", "2 a #0.10000000000000001 b #2"),
        ("FT.CREATE j ON JSON SCHEMA $.c AS c TAG SORTABLE", "OK"),
        (r#"JSON.SET x $ {"c":"blue"} ; JSON.SET y $ {"c":"Red"}"#, "OK ; OK"),
        ("FT.SEARCH j * SORTBY c NOCONTENT ; FT.AGGREGATE j * SORTBY 1 @c", "2 y x ; 2 c Red c blue"),
    ] {
        assert_eq!(say(&mut client, request), expected, "{request}");
    }
}

#[test]
#[ignore = "long"]
fn a_search_sees_each_acknowledged_write_through_a_move_a_failover_and_a_restart() {
    let mut cluster = three_groups(PLAIN);
    check(&mut connect(&cluster.nodes[0]), &[(CREATE, "OK")]);
    fill(&cluster, 20);
    let mut number = 100;
    let mut write_and_find = |node: &Node| {
        let client = &mut connect(node);
        for _ in 0..4 {
            number += 1;
            let requests = format!("HSET d:0 n {number} ; FT.SEARCH i * SORTBY n DESC LIMIT 0 1 RETURN 1 n");
            assert_eq!(say(client, &requests), format!("0 ; 20 d:0 n {number}"));
        }
    };
    let (slot, group) = place(&cluster, 0, "d:0").unwrap();
    let other = if group == "1" { "2" } else { "1" };
    start_move(&cluster, &slot, other);
    eventually(
        LIMIT,
        || "the move".to_owned(),
        || {
            write_and_find(&cluster.nodes[0]);
            place(&cluster, 0, "d:0").is_some_and(|(_, owner)| owner == other)
        },
    );
    wait_moved(&cluster, &["d:0"], other);

    let leader = cluster.leader_of("{d:0}absent");
    cluster.nodes[leader].kill();
    write_and_find(&cluster.nodes[(leader + 1) % 3]);
    [1, 2].into_iter().for_each(|step| cluster.nodes[(leader + step) % 3].kill());
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    write_and_find(&cluster.nodes[leader]);
}

#[test]
#[ignore = "long"]
fn a_restarted_node_is_neither_ready_nor_given_leaderships_before_it_has_its_indexes() {
    let mut cluster = three_groups(&[]);
    check(&mut connect(&cluster.nodes[0]), &[(CREATE, "OK")]);
    fill(&cluster, 20);
    let halts = tempfile::tempdir().unwrap();
    let halt = halts.path().join("index");
    std::fs::write(&halt, "").unwrap();
    let node = &mut cluster.nodes[2];
    let leads = |node: &Node| {
        node.ask(&["CLUSTER", "SLOTS"])
            .items()
            .iter()
            .any(|range| range.items()[2].items()[1].text() == node.address().port().to_string())
    };
    eventually(LIMIT, || "the node leads".to_owned(), || leads(node));
    node.stop();
    node.set_environment("_KVORUM_HALTS", &halts.path().display().to_string());
    node.start();
    let (node, readiness) = (&cluster.nodes[2], |node: &Node| node.ask_http("/readyz/node"));
    eventually(LIMIT, || readiness(node), || readiness(node).contains("building its search indexes"));
    check(&mut connect(node), &[("FT.SEARCH i * LIMIT 0 0", "20")]);
    assert!(!leads(node));

    std::fs::remove_file(&halt).unwrap();
    eventually(LIMIT, || readiness(node), || readiness(node).contains(" 200 ") && leads(node));
    std::fs::write(&halt, "").unwrap();
    check(&mut connect(&cluster.nodes[0]), &[("FT.CREATE j SCHEMA n NUMERIC", "OK")]);
    assert!(readiness(node).contains(" 200 "), "a new index made a ready node unready");
}

#[test]
#[ignore = "long"]
fn ft_info_shows_the_progress_of_a_first_scan_and_waits_for_any_later_one() {
    // With more than 10,000 keys, a first scan is awaited for half a second.
    const OTHER_KEY_COUNT: usize = 10_001;
    let mut cluster = Cluster::prepare(1, PLAIN);
    let halts = failpoints_of(&cluster.nodes[0]);
    std::fs::create_dir_all(&halts).unwrap();
    let halt = halts.join("index");
    cluster.nodes[0].set_environment("_KVORUM_HALTS", &halts.display().to_string());
    cluster.nodes[0].start();
    wait_ready(&cluster.nodes[0]);
    fill(&cluster, 20);
    let client = &mut connect(&cluster.nodes[0]);
    let others: String = (0..OTHER_KEY_COUNT).map(|number| format!(" other{number} v")).collect();
    std::fs::write(&halt, "").unwrap();
    check(client, &[(&format!("MSET{others}"), "OK"), (CREATE, "OK")]);
    check_contains(client, &[("FT.INFO i", " indexing 1 percent_indexed 0 ")]);
    std::fs::remove_file(&halt).unwrap();
    check_contains(client, &[("FT.SEARCH i * LIMIT 0 0", "20"), ("FT.INFO i", " indexing 0 ")]);

    for alteration in [None, Some("FT.ALTER i SCHEMA ADD added TAG")] {
        cluster.nodes[0].kill();
        std::fs::write(&halt, "").unwrap();
        cluster.nodes[0].start();
        wait_for_reply(&cluster.nodes[0], "HGET d:1 n", "1");
        let client = &mut connect(&cluster.nodes[0]);
        if let Some(alteration) = alteration {
            check(client, &[(alteration, "OK")]);
        }
        client.send(&["FT.INFO", "i"]).unwrap();
        client.set_timeout(Duration::from_secs(2));
        let early = client.receive().map(|info| info.text());
        assert!(early.is_err(), "{early:?}");
        std::fs::remove_file(&halt).unwrap();
        client.set_timeout(LIMIT);
        let info = receive(client);
        assert!(info.contains(" num_docs 20 "), "{info}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_definitions_are_altered_renamed_and_flushed() {
    let (cluster, mut client) = one_node(3);
    check(
        &mut client,
        &[
            (CREATE, "Index already exists"),
            ("FT.CREATE j ON JSON PREFIX 1 j: SCHEMA $.n AS n NUMERIC", "OK"),
            ("JSON.SET j:1 $ {\"n\":7} ; FT.SEARCH j *", "OK ; 1 j:1 $ {\"n\":7}"),
            ("HSET d:1 w hello ; FT.ALIASADD a i ; FT.ALTER a SCHEMA ADD w TEXT", "1 ; OK ; OK"),
            ("FT.SEARCH a hello NOCONTENT", "1 d:1"),
            ("FT.ALIASADD a j", "Alias already exists"),
            ("FT.ALIASADD i j", "Alias conflicts with an existing index name"),
            ("FT.ALIASADD b a", "Unknown index name"),
            ("FT.ALIASUPDATE a j ; FT.SEARCH a * NOCONTENT", "OK ; 1 j:1"),
            ("FT.ALIASDEL a ; FT.ALIASDEL a ; FT.SEARCH a *", "OK ; Alias does not exist ; Unknown index name"),
            ("FT.DROPINDEX j ; EXISTS j:1", "OK ; 1"),
            ("SELECT 1 ; FLUSHDB ; FT._LIST", "OK ; OK ; i"),
            ("FT.CREATE k SCHEMA n NUMERIC", "Cannot create index on db != 0"),
            ("SELECT 0 ; EVAL redis.call('select',1);return(redis.call('flushdb')) 0 ; FT._LIST", "OK ; OK ; i"),
        ],
    );
    assert!(say(&mut client, "INFO search").contains("search_number_of_indexes:1\r\n"));
    assert!(cluster.nodes[0].ask_http("/api/v1/cluster").contains("\"indexes\":1"));
    for flush in ["FLUSHDB", "FLUSHALL", "MULTI ; FLUSHDB ; EXEC"] {
        assert!(
            say(&mut client, &format!("{flush} ; FT.SEARCH i * ; {CREATE}")).ends_with("OK ; Unknown index name ; OK")
        );
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_searches_of_a_transaction_see_one_state_in_all_their_indexes() {
    let (cluster, mut client) = one_node(0);
    check(&mut client, &[("FT.CREATE j PREFIX 1 e: SCHEMA n NUMERIC", "OK")]);
    let mut writer = connect(&cluster.nodes[0]);
    let writing = std::thread::spawn(move || {
        for number in 0..100 {
            say(&mut writer, &format!("MULTI ; HSET d:{number} n 1 ; HSET e:{number} n 1 ; EXEC"));
        }
    });
    let counts = "FT.SEARCH i * LIMIT 0 0 ; FT.SEARCH j * LIMIT 0 0 ; ".repeat(4);
    let is_complete = || {
        let replies = say(&mut client, &format!("MULTI ; {counts}EXEC"));
        let totals: BTreeSet<&str> = replies.rsplit(" ; ").next().unwrap().split(' ').collect();
        assert_eq!(totals.len(), 1, "{replies}");
        totals.contains("100")
    };
    eventually(LIMIT, || "all writes are found".to_owned(), is_complete);
    writing.join().unwrap();
}

#[test]
#[ignore = "long"]
fn large_values_and_large_results_arrive_whole() {
    let cluster = three_groups(PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[(CREATE, "OK")]);
    // Each group has more rows than fit in the memory that a query gets at first.
    let count = 120;
    let value = "v".repeat(40_000);
    for number in 0..count {
        client.call(&["HSET", &format!("d:{number}"), "t", "x", "v", &value]).unwrap();
    }
    let count_values = |reply: String| reply.split(' ').filter(|word| *word == value).count();
    for (query, expected) in [
        ("FT.SEARCH i * LIMIT 0 1", 1),
        ("FT.SEARCH i * LIMIT 0 1000", count),
        ("MULTI ; FT.SEARCH i * ; FT.SEARCH i * LIMIT 0 1000 ; EXEC", 10 + count),
        ("FT.AGGREGATE i * LOAD *", count),
    ] {
        assert_eq!(count_values(say(client, query)), expected, "{query}");
    }
    assert_eq!(say(client, "FT.AGGREGATE i * LOAD 1 __key LIMIT 1 2"), "120 __key d:1 __key d:10");
}

#[test]
#[ignore = "long"]
fn normalized_scores_are_relative_to_the_best_match_of_all_groups() {
    let cluster = three_groups(PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[("FT.CREATE i SCHEMA w TEXT", "OK")]);
    for number in 0..9 {
        client.call(&["HSET", &format!("d:{number}"), "w", &format!("x{}", " y".repeat(number))]).unwrap();
    }
    let mut scores = |scorer: &str| -> Vec<f64> {
        let reply = say(client, &format!("FT.SEARCH i x SCORER {scorer} WITHSCORES NOCONTENT"));
        reply.split(' ').skip(2).step_by(2).map(|score| score.parse().unwrap()).collect()
    };
    let plain = scores("BM25STD");
    let normalized = scores("BM25STD.NORM");
    assert_eq!((plain.len(), normalized), (9, plain.iter().map(|score| score / plain[0]).collect()));
}

#[test]
fn expired_keys_and_fields_are_never_found() {
    let (_cluster, mut client) = one_node(3);
    check(&mut client, &[("PEXPIRE d:0 30 ; HPEXPIRE d:1 30 FIELDS 1 t", "1 ; 1")]);
    eventually(LIMIT, || "expiry".to_owned(), || say(&mut client, "EXISTS d:0 ; HEXISTS d:1 t") == "0 ; 0");
    assert_eq!(say(&mut client, "FT.SEARCH i * NOCONTENT ; FT.SEARCH i @t:{odd}"), "2 d:1 d:2 ; 0");
}

#[test]
fn what_cannot_be_isolated_or_understood_is_refused() {
    let (cluster, mut client) = one_node(1);
    for (requests, expected) in [
        ("MULTI ; HSET d:0 n 9 ; FT.SEARCH i * ; EXEC", MIXED),
        ("MULTI ; FT.SEARCH i * ; HSET d:0 n 9 ; EXEC", MIXED),
        ("WATCH d:0 ; MULTI ; FT.SEARCH i * ; EXEC", MIXED),
        ("MULTI ; FT.DROPINDEX i DD ; EXEC", "not allowed inside a transaction"),
        ("EVAL return(redis.call('ft.search','i','*')) 0", "not allowed from script"),
        ("FT.SEARCH i @n:[", "Syntax error"),
        ("FT.DROPINDEX i KEEP", "Unknown argument `KEEP`"),
        ("FT.CREATE j ON JSON SCHEMA $[ AS n NUMERIC", "ERR"),
        ("FT.CURSOR READ i x", "ERR value is not an integer"),
    ] {
        let replies = say(&mut client, requests);
        assert!(replies.contains(expected), "{requests}: {replies}");
    }
    let resp3 = &mut connect(&cluster.nodes[0]);
    resp3.send_raw(b"HELLO 3\r\nFT._LIST\r\nFT.SEARCH i * RETURN 1 n\r\nQUIT\r\n").unwrap();
    let mut replies = String::new();
    resp3.reader().read_to_string(&mut replies).unwrap();
    for expected in ["~1\r\n$1\r\ni\r\n%5\r\n", "extra_attributes\r\n%1\r\n$1\r\nn\r\n$1\r\n0\r\n"] {
        assert!(replies.contains(expected), "{replies}");
    }
}

#[test]
fn a_user_needs_access_to_every_key_of_the_index() {
    let (cluster, mut admin) = one_node(2);
    let set_rules = |admin: &mut Connection, rules: &str| {
        check(admin, &[(&format!("ACL SETUSER app reset on >sesame {rules}"), "OK")]);
    };
    set_rules(&mut admin, "+@search %R~d*");
    let client = &mut log_in(&cluster.nodes[0], "app");
    check(client, &[("FT.SEARCH i * LIMIT 0 0 ; FT._LIST", "2 ; i"), ("FT.DROPINDEX i DD", NO_KEY)]);
    check(
        client,
        &[
            ("FT.CREATE all SCHEMA n NUMERIC", NO_KEY),
            ("FT.DROPINDEX i", NO_KEY),
            ("FT.ALTER i SCHEMA ADD x TAG", NO_KEY),
        ],
    );
    let opened = client.call(&["FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", "1"]).unwrap();
    let read = format!("FT.CURSOR READ i {}", opened.items()[1].text());
    check(&mut admin, &[(&read, "Cursor not found"), ("DBSIZE", "2")]);
    for keys in ["~d:", "~d:?*", "~d:1*", "%W~d:*", "~[d:*", "(~d:* +get)"] {
        set_rules(&mut admin, &format!("+@search {keys}"));
        for request in ["FT.SEARCH i *", "FT.INFO i", "FT.DROPINDEX i", "FT.ALIASADD a i", &read] {
            check(client, &[(request, NO_KEY)]);
        }
        assert_eq!(say(client, "FT._LIST"), "");
    }
    set_rules(&mut admin, "+@read +@write ~*");
    check(client, &[("FT.SEARCH i * LIMIT 0 0", "2")]);
    for request in ["FT.INFO i", "FT._LIST", "FT.CREATE j SCHEMA n NUMERIC"] {
        assert!(say(client, request).starts_with("NOPERM"), "{request}");
    }
    set_rules(&mut admin, "+@search ~?:*");
    check(client, &[("FT.DROPINDEX i DD", "OK")]);
    check(&mut admin, &[("DBSIZE", "0")]);
}

#[test]
fn cursors_give_each_row_once_and_expire() {
    let (_cluster, mut client) = one_node(25);
    let open = |client: &mut Connection, idle_ms: &str| {
        let words = ["FT.AGGREGATE", "i", "*", "LOAD", "1", "@n", "WITHCURSOR", "COUNT", "10", "MAXIDLE", idle_ms];
        client.call(&words).unwrap()
    };
    let mut page = open(&mut client, "60000");
    let mut rows = BTreeSet::new();
    for count in [10, 10, 5] {
        let found = &page.items()[0].items()[1..];
        let id = page.items()[1].text();
        assert!(found.len() == count && found.iter().all(|row| rows.insert(row.text())), "{page:?}");
        assert_eq!(id == "0", count == 5);
        page = client.call(&["FT.CURSOR", "READ", "i", &id]).unwrap();
    }
    assert_eq!(page.text(), "Cursor not found, id: 0");

    let delete = format!("FT.CURSOR DEL i {}", open(&mut client, "60000").items()[1].text());
    check(&mut client, &[(&delete, "OK"), (&delete, "Cursor does not exist")]);
    open(&mut client, "1");
    let is_empty = |client: &mut Connection| say(client, "INFO search").contains("search_used_memory_cursors:0\r\n");
    eventually(LIMIT, || "the cursor expires".to_owned(), || is_empty(&mut client));
    if is_long() {
        let refused = (0..=1024).position(|_| open(&mut client, "300000").text().contains("1024 open cursors"));
        assert_eq!(refused, Some(1024));
    }
}

#[test]
fn cursors_take_at_most_half_of_the_memory_for_clients() {
    let (_cluster, mut client) = one_node(2);
    let text = "x".repeat(200_000);
    check(
        &mut client,
        &[(&format!("HSET d:0 w {text} ; HSET d:1 w {text} ; CONFIG SET maxmemory-clients 1mb"), "1 ; 1 ; OK")],
    );
    let open = "FT.AGGREGATE i * LOAD 1 @w WITHCURSOR COUNT 1";
    check(&mut client, &[(open, "2 w x"), (open, "ERR the cursors of this node would hold more")]);
}

#[test]
#[ignore = "long"]
fn without_the_meta_group_nothing_is_deleted_that_should_take_an_index_with_it() {
    let mut cluster = Cluster::start(3, &["--cluster-enabled", "no", "--replicas", "1"]);
    let leader = cluster.leader_of("d:1");
    cluster.nodes.swap(0, leader);
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[("FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC ; HSET d:1 n 1 ; SET k 1", "OK ; 1 ; OK")]);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    for flush in ["FLUSHALL", "FLUSHDB", "FT.DROPINDEX i DD"] {
        let replies = say(client, &format!("{flush} ; EXISTS d:1 k"));
        assert!(replies.contains("need a quorum of the meta group") && replies.ends_with(" ; 2"), "{replies}");
    }
    check(client, &[("SELECT 1 ; FLUSHDB ; SELECT 0", "OK ; OK ; OK")]);
}

#[test]
#[ignore = "long"]
fn a_drop_that_loses_its_index_halfway_says_that_keys_may_be_deleted() {
    const KEY_COUNT: usize = 20_000;
    let (cluster, mut client) = one_node(0);
    let requests: Vec<_> = (0..KEY_COUNT).map(|number| encode(&["HSET", &format!("d:{number}"), "n", "1"])).collect();
    requests.chunks(1000).for_each(|chunk| drop(exchange(&mut client, chunk)));
    let other = &mut connect(&cluster.nodes[0]);
    let waited = Stopwatch::start();
    client.send_raw(b"FT.DROPINDEX i DD\r\n").unwrap();
    while say(other, "DBSIZE") == KEY_COUNT.to_string() {
        assert!(!waited.is_over(LIMIT), "no key is deleted");
    }
    say(other, "FT.DROPINDEX i");
    let reply = client.receive().unwrap().text();
    assert!(reply == "OK" || reply.contains("may or may not have been deleted"), "{reply}");
}
