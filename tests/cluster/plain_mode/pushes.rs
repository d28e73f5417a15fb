//! With `--cluster-enabled no`, three nodes look like one server to subscribers, caching clients and monitors.

use std::io::BufRead;

use crate::harness::launch::failpoints_of;
use crate::harness::pushes::{EVERYTHING, check, check_closed, next, pushes, send, subscriber, tracker};
use crate::harness::queries::{say, wait_for_info, wait_for_reply};
use crate::harness::{Cluster, Connection, Node, WAIT, encode, eventually};

/// For tests that expect exact pushes: on a busy machine, a short lease may lapse at any time.
const LONG_LEASE: &[&str] = &["--election-timeout-max-ms", "4000"];

/// The cluster, its leader and the two other nodes.
fn start(flags: &[&str]) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::prepare(3, &[&["--cluster-enabled", "no", "--appendfsync", "everysec"], flags].concat());
    for node in &mut cluster.nodes {
        std::fs::create_dir(failpoints_of(node)).expect("a new directory");
        node.set_environment("_KVORUM_HALTS", &failpoints_of(node).display().to_string());
        node.start();
    }
    cluster.wait_ready();
    wait_for_links(&cluster);
    let leader = cluster.leader_of("k");
    (cluster, [0, 1, 2].map(|step| (leader + step) % 3))
}

fn wait_for_links(cluster: &Cluster) {
    for node in &cluster.nodes {
        let _listener = subscriber(node, "subscribe", &format!("link{}", node.port));
        cluster.nodes.iter().for_each(|other| wait_for_reply(other, &format!("PUBLISH link{} x", node.port), "1"));
    }
}

fn hand_over_to(node: &Node) {
    wait_for_reply(node, "CLUSTER FAILOVER", "OK");
}

#[test]
#[ignore = "long"]
fn a_confirmed_subscription_is_counted_and_reached_from_every_node() {
    let (cluster, _) = start(&[]);
    let mut publishers: Vec<Connection> = cluster.nodes.iter().map(Node::connect).collect();
    let listener = &mut cluster.nodes[0].connect();
    for (round, (subscribe, publish, word)) in
        [("subscribe", "PUBLISH", "message"), ("ssubscribe", "SPUBLISH", "smessage")].repeat(30).into_iter().enumerate()
    {
        let publisher = &mut publishers[round % 3];
        let unsubscribe = subscribe.replace("sub", "unsub");
        check(listener, &format!("{subscribe} c{round}"), &[&format!("{subscribe} c{round} 1")]);
        check(publisher, &format!("{publish} c{round} hello"), &["1"]);
        assert_eq!(next(listener), format!("{word} c{round} hello"));
        check(listener, &unsubscribe, &[&format!("{unsubscribe} c{round} 0")]);
        check(publisher, &format!("{publish} c{round} nobody"), &["0"]);
    }
}

#[test]
#[ignore = "ci"]
fn ci_pubsub_sums_over_the_nodes_and_lists_each_name_once() {
    let (cluster, _) = start(&[]);
    let subscriptions = [
        (0, "subscribe", "a"),
        (1, "subscribe", "a"),
        (2, "subscribe", "b"),
        (0, "psubscribe", "a*"),
        (1, "psubscribe", "a*"),
        (1, "psubscribe", "z*"),
        (1, "ssubscribe", "s"),
        (2, "ssubscribe", "s"),
    ];
    let listeners = subscriptions.map(|(node, command, name)| subscriber(&cluster.nodes[node], command, name));
    for node in &cluster.nodes {
        let lines = "PUBSUB CHANNELS ? ; PUBSUB NUMSUB a b c ; PUBSUB NUMPAT ; PUBSUB SHARDCHANNELS ; \
                     PUBSUB SHARDNUMSUB s ; PUBLISH a x ; SPUBLISH s x";
        check(&mut node.connect(), lines, &["a b", "a 2 b 1 c 0", "2", "s", "s 2", "4", "2"]);
    }
    drop(listeners);
    cluster.nodes.iter().for_each(|node| wait_for_reply(node, "PUBLISH a x", "0"));
}

#[test]
#[ignore = "long"]
fn transactions_and_scripts_count_the_subscribers_of_all_nodes() {
    let (cluster, [leader, one, other]) = start(&["--groups", "3"]);
    let mut listeners = [leader, one, other].map(|node| subscriber(&cluster.nodes[node], "subscribe", "c"));
    let sharded = &mut cluster.nodes[other].connect();
    check(sharded, "SSUBSCRIBE a b", &["ssubscribe a 1", "ssubscribe b 2"]);
    for node in &cluster.nodes {
        let client = &mut node.connect();
        let lines = "MULTI ; SPUBLISH a 1 ; SET k v ; PUBLISH c 1 ; EXEC";
        check(client, lines, &["OK", "QUEUED", "QUEUED", "QUEUED", "1 OK 3"]);
        let script = "redis.call('del','k')return{redis.call('publish','c',2),redis.call('spublish','b',2)}";
        check(client, &format!("EVAL {script} 1 k"), &["3 1"]);
        for listener in &mut listeners {
            assert_eq!([next(listener), next(listener)], ["message c 1", "message c 2"]);
        }
        assert_eq!([next(sharded), next(sharded)], ["smessage a 1", "smessage b 2"]);
    }
}

#[test]
#[ignore = "long"]
fn subscriptions_live_through_a_hand_over_and_a_killed_leader() {
    let (mut cluster, [first, second, origin]) = start(&[]);
    let listener = &mut subscriber(&cluster.nodes[origin], "subscribe", "c");
    check(listener, "SSUBSCRIBE s", &["ssubscribe s 1"]);
    // More than one update can carry.
    let names: Vec<String> = (0..600).map(|number| format!("{number:01000}")).collect();
    send(listener, &format!("SUBSCRIBE {}", names.join(" ")));
    names.iter().for_each(|name| assert!(next(listener).contains(name)));
    let mut hear_from = |node: &Node| {
        check(&mut node.connect(), "PUBLISH c 1 ; SPUBLISH s 2", &["1", "1"]);
        assert_eq!([next(listener), next(listener)], ["message c 1", "smessage s 2"]);
    };
    hand_over_to(&cluster.nodes[second]);
    cluster.nodes.iter().for_each(&mut hear_from);
    let _doomed = subscriber(&cluster.nodes[second], "subscribe", "c");
    cluster.nodes[second].kill();
    wait_for_reply(&cluster.nodes[first], "PUBSUB NUMSUB c", "c 1");
    hear_from(&cluster.nodes[first]);
    cluster.nodes[second].start();
    wait_for_reply(&cluster.nodes[second], "PUBSUB SHARDNUMSUB s", "s 1");
    assert_eq!(cluster.nodes[second].ask(&["PUBSUB", "CHANNELS", "0*"]).items().len(), names.len());
    hear_from(&cluster.nodes[second]);
}

#[test]
#[ignore = "ci"]
fn ci_a_paused_peer_holds_up_no_subscriber_and_learns_of_them_afterwards() {
    let (cluster, [leader, origin, paused]) = start(&[]);
    cluster.nodes[paused].signal("STOP");
    cluster.nodes[paused].wait_stopped();
    let listener = &mut subscriber(&cluster.nodes[origin], "subscribe", "c");
    check(&mut cluster.nodes[leader].connect(), &["PUBLISH c x"; 500].join(" ; "), &["1"; 500]);
    (0..500).for_each(|_| assert_eq!(next(listener), "message c x"));
    cluster.nodes[paused].signal("CONT");
    wait_for_reply(&cluster.nodes[paused], "PUBSUB NUMSUB c", "c 1");
}

#[test]
#[ignore = "long"]
fn notifications_reach_every_node_once_and_in_order_through_a_hand_over() {
    let (cluster, [_, heir, origin]) = start(&[LONG_LEASE, &["--notify-keyspace-events", "E$"]].concat());
    let mut listeners: Vec<_> =
        cluster.nodes.iter().map(|node| subscriber(node, "subscribe", "__keyevent@0__:set")).collect();
    let writer = &mut cluster.nodes[origin].connect();
    for keys in [0..200, 200..400] {
        let lines: Vec<String> = keys.clone().map(|number| format!("SET k{number} v")).collect();
        check(writer, &lines.join(" ; "), &["OK"; 200]);
        for listener in &mut listeners {
            keys.clone().for_each(|number| assert_eq!(next(listener), format!("message __keyevent@0__:set k{number}")));
        }
        if keys.start == 0 {
            hand_over_to(&cluster.nodes[heir]);
        }
    }
    listeners.iter_mut().for_each(|listener| check(listener, "PING", &["pong "]));
}

#[test]
#[ignore = "long"]
fn a_forwarded_read_is_invalidated_before_a_write_at_its_node_is_answered() {
    let (cluster, [leader, origin, other]) = start(LONG_LEASE);
    let client = &mut tracker(&cluster.nodes[origin], "");
    let writer = &mut cluster.nodes[origin].connect();
    for _ in 0..100 {
        check(client, "EXISTS k a", &["0"]);
        check(writer, "SET k 1 ; DEL k", &["OK", "1"]);
        assert_eq!(pushes(client), [">invalidate k"]);
    }
    for node in [leader, other] {
        check(client, "SET k 1 ; GET k", &["OK", "1"]);
        say(&cluster.nodes[node], "SET k 2");
        assert_eq!(next(client), ">invalidate k");
    }
    check(client, "EVAL return(redis.call('get','k')) 1 k ; SET k 3", &["2", "OK", ">invalidate k"]);
    check(writer, "FLUSHALL", &["OK"]);
    assert_eq!(pushes(client), [EVERYTHING]);
}

#[test]
#[ignore = "ci"]
fn ci_every_tracking_mode_works_at_a_node_that_does_not_lead() {
    let (cluster, [_, origin, _]) = start(LONG_LEASE);
    let node = &cluster.nodes[origin];
    for (options, lines, expected) in [
        ("OPTIN", "EXISTS a ; CLIENT CACHING YES ; EXISTS b", &[">invalidate b"][..]),
        ("OPTOUT", "EXISTS a ; CLIENT CACHING NO ; EXISTS b", &[">invalidate a"]),
        ("NOLOOP", "EXISTS a ; SET a 1", &[">invalidate a"]),
        ("BCAST PREFIX b NOLOOP", "SET b 1", &[">invalidate b"]),
        ("BCAST", "PING", &[">invalidate a b"]),
    ] {
        let client = &mut tracker(node, options);
        send(client, lines);
        lines.split(" ; ").for_each(|_| assert!(!next(client).starts_with('>'), "{options}"));
        assert_eq!(pushes(client), [""; 0], "{options}");
        assert_eq!(say(node, "MSET a 2 b 2"), "OK");
        assert_eq!(pushes(client), expected, "{options}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_invalidations_are_redirected_to_a_client_of_another_node() {
    let (mut cluster, [leader, origin, other]) = start(LONG_LEASE);
    let target_on = |node: &Node| {
        let mut target = node.connect();
        let id = target.call(&["CLIENT", "ID"]).unwrap().text();
        check(&mut target, "SUBSCRIBE __redis__:invalidate", &["subscribe __redis__:invalidate 1"]);
        (target, id)
    };
    let (mut target, id) = target_on(&cluster.nodes[other]);
    let client = &mut tracker(&cluster.nodes[origin], &format!("REDIRECT {id}"));
    check(client, "GET k ; CLIENT GETREDIR", &["(nil)", &id]);
    say(&cluster.nodes[leader], "SET k 1");
    assert_eq!(next(&mut target), "message __redis__:invalidate k");
    drop(target);
    assert_eq!(next(client), format!(">tracking-redir-broken {id}"));
    let refusal = "ERR The client ID you want redirect to does not exist";
    check(client, &format!("CLIENT TRACKING ON REDIRECT {id}"), &[refusal]);

    let (mut target, id) = target_on(&cluster.nodes[other]);
    check(client, &format!("CLIENT TRACKING ON REDIRECT {id}"), &["OK"]);
    cluster.nodes[origin].kill();
    assert_eq!(next(&mut target), "message __redis__:invalidate (nil)");
}

/// Reads `k` until no push follows, which leaves the key tracked.
fn cache_k(client: &mut Connection) {
    let is_cached = || {
        send(client, "EXISTS k");
        matches!(&pushes(client)[..], [reply] if reply.parse::<u8>().is_ok())
    };
    eventually(WAIT, || "a tracked read".to_owned(), is_cached);
}

#[test]
#[ignore = "long"]
fn a_cache_is_dropped_whenever_the_leader_goes_and_tracking_goes_on() {
    for fault in ["hand-over", "kill", "pause"] {
        let (mut cluster, [leader, origin, other]) = start(&["--election-timeout-max-ms", "1500"]);
        let client = &mut tracker(&cluster.nodes[origin], "");
        cache_k(client);
        match fault {
            "hand-over" => hand_over_to(&cluster.nodes[other]),
            "kill" => cluster.nodes[leader].kill(),
            _ => cluster.nodes[leader].signal("STOP"),
        }
        assert_eq!(next(client), EVERYTHING, "{fault}");
        let is_invalidated_by_name = || {
            cache_k(client);
            say(&cluster.nodes[other], "SET k 1") == "OK" && next(client) == ">invalidate k"
        };
        eventually(WAIT, || format!("tracking after a {fault}"), is_invalidated_by_name);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_hears_nobody_drops_its_clients_caches() {
    let (cluster, [leader, origin, other]) = start(&["--election-timeout-max-ms", "1500"]);
    let client = &mut tracker(&cluster.nodes[origin], "");
    cache_k(client);
    [leader, other].iter().for_each(|node| cluster.nodes[*node].signal("STOP"));
    assert_eq!(next(client), EVERYTHING);
}

#[test]
#[ignore = "ci"]
fn ci_a_change_that_is_made_while_the_link_is_down_drops_the_cache() {
    let (cluster, [leader, origin, _]) = start(LONG_LEASE);
    let client = &mut tracker(&cluster.nodes[origin], "");
    cache_k(client);
    let witness = subscriber(&cluster.nodes[origin], "subscribe", "c");
    cluster.nodes[origin].signal("STOP");
    wait_for_reply(&cluster.nodes[leader], "PUBSUB NUMSUB c", "c 0");
    assert_eq!(say(&cluster.nodes[leader], "SET k 1"), "OK");
    cluster.nodes[origin].signal("CONT");
    assert_eq!(next(client), EVERYTHING);
    check_closed(witness);
}

#[test]
#[ignore = "long"]
fn a_change_that_a_full_queue_loses_drops_the_cache() {
    // So long that the feed never counts as late.
    let (cluster, [leader, origin, _]) = start(&["--election-timeout-max-ms", "20000"]);
    let origin = &cluster.nodes[origin];
    let writer = &mut cluster.nodes[leader].connect();
    let client = &mut tracker(origin, "BCAST");
    let halt = failpoints_of(origin).join("messages");
    std::fs::write(&halt, "").unwrap();
    eventually(WAIT, || "delivery is held".to_owned(), || halt.with_extension("reached").exists());
    let dropped = || {
        let page = origin.ask_http("/metrics");
        let value = page.lines().find_map(|line| line.strip_prefix("kvorum_pubsub_messages_dropped_total "));
        value.map_or(0.0, |value| value.parse::<f64>().unwrap())
    };
    let before = dropped();
    // The queue takes 128 MiB. These messages leave space in it for the small records, but not for the key.
    let message = "m".repeat(1 << 20);
    let key = "k".repeat(2 << 20);
    for _ in 0..127 {
        assert_eq!(writer.call(&["PUBLISH", "c", &message]).unwrap().text(), "0");
    }
    let is_lost = || writer.call(&["SET", &key, "v"]).unwrap().text() == "OK" && dropped() > before;
    eventually(WAIT, || "a report is lost".to_owned(), is_lost);
    std::fs::remove_file(&halt).unwrap();
    assert!(next(client) == EVERYTHING);
    let is_tracked_again = || say(origin, "SET k 1") == "OK" && pushes(client) == [">invalidate k"];
    eventually(WAIT, || "tracking goes on".to_owned(), is_tracked_again);
}

#[test]
#[ignore = "ci"]
fn ci_the_loss_of_a_node_that_leads_nothing_drops_no_cache() {
    let (mut cluster, [leader, origin, other]) = start(LONG_LEASE);
    let client = &mut tracker(&cluster.nodes[origin], "");
    cache_k(client);
    let _doomed = subscriber(&cluster.nodes[other], "subscribe", "c");
    cluster.nodes[other].kill();
    wait_for_reply(&cluster.nodes[origin], "PUBSUB NUMSUB c", "c 0");
    say(&cluster.nodes[leader], "SET k 1");
    assert_eq!(next(client), ">invalidate k");
}

#[test]
#[ignore = "ci"]
fn ci_a_blocked_read_at_a_node_that_does_not_lead_is_tracked() {
    let (cluster, [leader, origin, _]) = start(LONG_LEASE);
    let client = &mut tracker(&cluster.nodes[origin], "");
    send(client, "XREAD BLOCK 0 STREAMS x 0");
    wait_for_info(&cluster.nodes[origin], "blocked_clients:1");
    say(&cluster.nodes[leader], "XADD x 1 f v");
    while next(client) != "x 1-0 f v" {}
    say(&cluster.nodes[leader], "XADD x 2 f v");
    assert_eq!(next(client), ">invalidate x");
}

#[test]
#[ignore = "long"]
fn a_monitor_sees_each_command_of_every_node_once() {
    let (cluster, nodes @ [_, origin, _]) = start(LONG_LEASE);
    let monitor = &mut cluster.nodes[origin].connect();
    check(monitor, "MONITOR", &["OK"]);
    // Without the time and the source, and without the questions that nodes ask each other.
    let mut shown = |count| {
        let commands = std::iter::repeat_with(|| next(monitor).split_once("] ").unwrap().1.replace('"', ""));
        commands.filter(|command| !command.starts_with("CLUSTER")).take(count).collect::<Vec<_>>()
    };
    for node in nodes {
        let client = &mut cluster.nodes[node].connect();
        check(client, "SET k 1 ; ECHO x", &["OK", "x"]);
        assert_eq!(shown(2), ["SET k 1", "ECHO x"]);
        check(client, "EVAL return(redis.call('get','k')) 1 k", &["1"]);
        assert_eq!(shown(2), ["EVAL return(redis.call('get','k')) 1 k", "get k"]);
    }
    let lines = "MULTI ; INCR k ; EXEC ; BLPOP l 0.01 ; PING";
    check(&mut cluster.nodes[origin].connect(), lines, &["OK", "QUEUED", "2", "(nil)", "PONG"]);
    assert_eq!(shown(5), lines.split(" ; ").collect::<Vec<_>>());
}

/// The replies, and the pushes ahead of them. A repeated push counts once, since each group reports its own flush.
fn until_ok(client: &mut Connection, lines: &str) -> Vec<String> {
    send(client, lines);
    let mut seen: Vec<_> = std::iter::repeat_with(|| next(client)).take_while(|reply| reply != "OK").collect();
    seen.dedup();
    seen
}

#[test]
#[ignore = "long"]
fn a_client_that_flushes_gets_its_invalidation_before_the_ok() {
    let lines = ["FLUSHALL", "FLUSHDB ASYNC", "SWAPDB 0 1"];
    for (groups, lines) in [("1", &lines[..]), ("3", &lines[..2])] {
        let (cluster, _) = start(&[LONG_LEASE, &["--groups", groups]].concat());
        for (node, line) in cluster.nodes.iter().flat_map(|node| lines.iter().map(move |line| (node, line))) {
            assert_eq!(say(node, "SET k v"), "OK");
            let seen = until_ok(&mut tracker(node, ""), &format!("GET k ; {line} ; GET k"));
            assert!(seen.ends_with(&["v", EVERYTHING].map(String::from)), "{line}: {seen:?}");
        }
    }
}

/// As in Redis. Their replies may hold values that were read before the flush.
#[test]
#[ignore = "long"]
fn the_invalidation_of_a_transaction_or_script_arrives_with_its_reply_and_behind_it() {
    let (cluster, _) = start(LONG_LEASE);
    for node in &cluster.nodes {
        for lines in ["MULTI ; GET k ; FLUSHALL ; EXEC", "EVAL return(redis.call('FLUSHDB')) 0"] {
            let client = &mut tracker(node, "");
            send(client, lines);
            let arrived = String::from_utf8_lossy(client.reader().fill_buf().unwrap()).into_owned();
            assert!(arrived.contains("+OK\r\n>2\r\n$10\r\ninvalidate\r\n_\r\n"), "{lines}: {arrived:?}");
        }
    }
}

#[test]
fn pipelined_subscriptions_take_effect_together() {
    let (cluster, [leader, follower, _]) = start(&[]);
    let mut client = cluster.nodes[follower].connect();
    let mut publisher = cluster.nodes[leader].connect();
    let requests = (0..300).flat_map(|number| encode(&["SUBSCRIBE", &format!("c{number}")]));
    client.send_raw(&requests.collect::<Vec<_>>()).unwrap();
    assert_eq!(client.receive().unwrap().text(), "subscribe c0 1");
    assert_eq!(publisher.call(&["PUBLISH", "c299", "news"]).unwrap().text(), "1");
}
