//! Scripts on real nodes: what they leave behind, where they run, and what stops them.

use std::time::{Duration, Instant};

use crate::harness::requests::{connect, say};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, encode, eventually};

const ENDLESS: &str = "redis.call('set', KEYS[1], 'changed') while true do pcall(function() while true do end end) end";

fn eval(connection: &mut Connection, script: &str, keys: &[&str]) -> String {
    let count = keys.len().to_string();
    connection.call(&[&["EVAL", script, &count], keys].concat()).expect("answers").text()
}

/// Starts [`ENDLESS`] on `k`, and returns when it has written.
fn start_endless(node: &Node) -> Connection {
    let mut runner = node.connect();
    let mut monitor = node.connect();
    assert_eq!(say(&mut monitor, "MONITOR"), "OK");
    runner.send(&["EVAL", ENDLESS, "1", "k"]).expect("sends");
    while !monitor.receive().expect("the script runs").text().contains(r#"lua] "set""#) {}
    runner
}

/// While a key is watched, an evaluation records its changes. A node with debug assertions ends if a write takes more
/// memory than its bound, as it would when the list of all the script's changes doubles.
#[test]
#[ignore = "ci"]
fn ci_a_script_with_many_writes_stays_within_their_bounds_and_breaks_a_watch() {
    let cluster = Cluster::start(1, &["--script-time-limit-ms", "60000"]);
    let [mut watcher, mut writer] = [(); 2].map(|()| connect(&cluster.nodes[0]));
    assert_eq!(say(&mut watcher, "WATCH k"), "OK");
    let script = "for i = 1, 17000 do redis.call('incr', KEYS[1]) end return redis.call('get', KEYS[1])";
    assert_eq!(eval(&mut writer, script, &["k"]), "17000");
    assert_eq!(say(&mut watcher, "MULTI ; INCR k ; EXEC"), "OK ; QUEUED ; (nil)");
}

#[test]
#[ignore = "ci"]
fn ci_followers_get_the_effects_of_a_script_that_is_not_deterministic() {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    let script = "for n = 1, 50 do redis.call('sadd', 'set', n) end \
        local drawn = redis.call('spop', 'set') .. ' ' .. redis.call('srandmember', 'set') .. ' ' .. redis.call('time')[2] \
        redis.call('set', 'undeclared', drawn) return drawn";
    let drawn = cluster.client().call(&["EVAL", script, "0"]).unwrap().text();
    let leader = cluster.leader_of("undeclared");
    cluster.nodes[leader].kill();
    let mut client = cluster.client();
    eventually(
        Duration::from_secs(30),
        || "a new leader".to_owned(),
        || client.call(&["GET", "undeclared"]).is_ok_and(|reply| reply.text() == drawn),
    );
    assert_eq!(client.call(&["SISMEMBER", "set", drawn.split(' ').next().unwrap()]).unwrap().text(), "0");
}

#[test]
#[ignore = "ci"]
fn ci_a_script_keeps_its_writes_after_an_error_and_none_after_a_limit() {
    let cluster = Cluster::start(1, &["--script-time-limit-ms", "600000", "--script-memory-limit", "4mb"]);
    let client = &mut connect(&cluster.nodes[0]);
    assert!(eval(client, "redis.call('set', 'k', 'kept') error('oops')", &[]).contains("oops"));
    for script in [
        "redis.call('del', 'k') local all = {} for n = 1, 1e9 do all[n] = n .. string.rep('x', 1e5) end",
        "redis.call('del', 'k') for n = 1, 1e9 do redis.pcall('setrange', n, 1e6, 'x') end",
    ] {
        let error = eval(client, script, &["k"]);
        assert!(error.contains("script-memory-limit"), "{error}");
        assert_eq!(say(client, "GET k ; DBSIZE"), "kept ; 1", "{script}");
    }
    assert_eq!(say(client, "CONFIG SET script-time-limit-ms 1000"), "OK");
    let requests = [
        &["EVAL", "return redis.call('append', KEYS[1], '+')", "1", "k"][..],
        &["MULTI"],
        &["DEL", "k"],
        &["EVAL", ENDLESS, "1", "k"],
        &["EXEC"],
        &["EVAL", "return redis.call('get', KEYS[1])", "1", "k"],
    ];
    client.send_raw(&requests.iter().flat_map(|words| encode(words)).collect::<Vec<_>>()).unwrap();
    let replies = requests.map(|_| client.receive().unwrap().text());
    assert!(replies[4].starts_with("EXECABORT") && replies[4].contains("script-time-limit"), "{replies:?}");
    assert_eq!([&replies[0], &replies[5]], ["5", "kept+"], "its neighbours in the pipeline are not affected");
}

#[test]
#[ignore = "ci"]
fn ci_reads_go_on_and_writes_wait_until_an_endless_script_is_killed() {
    let cluster = Cluster::start(1, &["--script-time-limit-ms", "600000"]);
    let node = &cluster.nodes[0];
    let reader = &mut node.connect();
    let writer = &mut node.connect();
    assert_eq!(say(writer, "SET k old"), "OK");
    let mut runner = start_endless(node);
    writer.send(&["APPEND", "k", "er"]).unwrap();
    // Longer than a write otherwise waits for its outcome.
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(say(reader, "GET k ; SCRIPT KILL"), "old ; OK");
    assert!(runner.receive().unwrap().text().contains("killed"));
    assert_eq!(writer.receive().unwrap().text(), "5");
    assert_eq!(say(reader, "GET k"), "older");
}

#[test]
#[ignore = "ci"]
fn ci_a_hand_over_stops_a_script_and_redirects_its_client() {
    let cluster = Cluster::start(3, &["--groups", "1", "--script-time-limit-ms", "600000"]);
    let leader = cluster.leader_of("k");
    let mut runner = start_endless(&cluster.nodes[leader]);
    assert_eq!(cluster.nodes[(leader + 1) % 3].ask(&["CLUSTER", "FAILOVER"]).text(), "OK");
    assert!(runner.receive().unwrap().text().starts_with("MOVED "));
    assert_eq!(cluster.client().call(&["EXISTS", "k"]).unwrap().text(), "0");
}

#[test]
#[ignore = "ci"]
fn ci_with_several_groups_a_script_keeps_to_the_slot_of_its_first_key() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader_of("k");
    let client = &mut cluster.nodes[leader].connect();
    let stranger = &mut cluster.nodes[(leader + 1) % 3].connect();
    assert_eq!(eval(stranger, "return redis.call('ping')", &[]), "PONG");
    for keys in [&["k"][..], &[]] {
        assert!(eval(stranger, "return redis.call('incr', 'k')", keys).starts_with("MOVED "));
    }
    assert_eq!(eval(client, "redis.call('incr', 'k') return redis.call('incr', '{k}undeclared')", &[]), "1");
    assert!(eval(client, "return 1", &["k", "j"]).starts_with("CROSSSLOT"));
    assert!(eval(client, "return redis.call('get', 'j')", &["k"]).contains("do not hash to the same slot"));
    assert!(eval(client, "return redis.call('keys', '*')", &["k"]).contains("single group"));
}

#[test]
#[ignore = "ci"]
fn ci_scripts_stay_within_the_memory_limit() {
    let cluster =
        Cluster::start(1, &["--maxmemory", "2mb", "--maxmemory-policy", "allkeys-lru", "--appendfsync", "no"]);
    let client = &mut cluster.nodes[0].connect();
    let fill = "return redis.call('set', KEYS[1], string.rep('x', 20000))";
    (0..300).for_each(|number| assert_eq!(eval(client, fill, &[&number.to_string()]), "OK"));
    let keys: usize = say(client, "DBSIZE").parse().unwrap();
    assert!((50..110).contains(&keys), "{keys} keys of 20 KB");
    assert_eq!(say(client, "CONFIG SET maxmemory-policy noeviction maxmemory 500kb"), "OK");
    assert!(eval(client, fill, &["more"]).starts_with("OOM"));
    assert!(eval(client, "#!lua\nreturn 1", &[]).starts_with("OOM"), "it has declared that it may write");
    assert!(say(client, "INFO errorstats").contains("errorstat_OOM:count=2\r"));
    assert_eq!(eval(client, "return redis.call('del', KEYS[1])", &["299"]), "1");
}

#[test]
fn messages_leave_in_the_order_of_their_writes_and_not_from_a_stopped_script() {
    const ROUNDS: usize = 30;
    let cluster = Cluster::start(1, &["--threads", "4", "--script-memory-limit", "4mb"]);
    let node = &cluster.nodes[0];
    let subscriber = &mut cluster.nodes[0].connect();
    assert_eq!(say(subscriber, "SUBSCRIBE news"), "subscribe news 1");
    let stopped = "redis.call('publish', 'news', 'never') return string.rep('x', 1e8)";
    assert!(eval(&mut node.connect(), stopped, &["n"]).contains("script-memory-limit"));
    let announce = "return redis.call('publish', 'news', redis.call('incr', KEYS[1]))";
    std::thread::scope(|scope| {
        for _ in 0..8 {
            let mut client = node.connect();
            scope.spawn(move || (0..ROUNDS).for_each(|_| assert_eq!(eval(&mut client, announce, &["n"]), "1")));
        }
    });
    for number in 1..=8 * ROUNDS {
        assert_eq!(subscriber.receive().unwrap().text(), format!("message news {number}"));
    }
    assert!(say(&mut node.connect(), "MULTI ; PUBLISH news last ; INCR n ; EXEC").ends_with(" ; 1 241"));
    assert_eq!(subscriber.receive().unwrap().text(), "message news last");
}

/// Strings with equal hashes make a script take quadratic time. The order of a table's keys shows the hashes without a
/// clock: if a byte is not hashed, texts that differ in that byte come in the same order whatever its values are.
#[test]
fn lua_hashes_every_byte_of_a_long_string_wherever_it_comes_from() {
    let cluster = Cluster::start(1, &["--appendfsync", "no"]);
    let client = &mut cluster.nodes[0].connect();
    let sources = ["ARGV[n]", "redis.call('echo', ARGV[n])", "cjson.encode({ARGV[n]})", "'<' .. ARGV[n] .. '>'"];
    for (source, place) in sources.iter().flat_map(|source| (200..216).map(move |place| (source, place))) {
        let script = format!(
            "local seen, order = {{}}, {{}} for n = 1, #ARGV do seen[{source}] = n end \
             for _, n in pairs(seen) do order[#order + 1] = n end return order"
        );
        let [lower, upper] = ['a'..='z', 'A'..='Z'].map(|ids| {
            let mut words = vec!["EVAL".to_owned(), script.clone(), "0".to_owned()];
            words.extend(ids.map(|id| format!("{}{id}{}", ".".repeat(place), ".".repeat(449 - place))));
            client.call(&words).unwrap().text()
        });
        assert_ne!(lower, upper, "byte {place} of {source}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_script_that_a_cluster_client_loads_reaches_a_leader_that_its_map_lacks() {
    let cluster = Cluster::start(3, &["--groups", "1"]);
    let leader = cluster.leader_of("k");
    let [leader, known] = [0, 1].map(|offset| &cluster.nodes[(leader + offset) % 3]);
    let sha = known.ask(&["SCRIPT", "LOAD", "return 7"]).text();
    assert_eq!(leader.ask(&["EVALSHA", &sha, "1", "k"]).text(), "7");
    assert_eq!(leader.ask(&["SCRIPT", "FLUSH"]).text(), "OK");
    assert!(leader.ask(&["EVALSHA", &sha, "1", "k"]).text().starts_with("NOSCRIPT"));
    assert_eq!(known.ask(&["SCRIPT", "EXISTS", &sha]).text(), "1", "each node is flushed by itself");
}

#[test]
#[ignore = "ci"]
fn ci_a_request_that_turns_out_long_takes_effect_once() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    // Both loops outlast what a group's worker spends on a script, and `keys` is never run there.
    for (round, long_work) in
        ["for n = 1, 3e6 do end", "for n = 1, 2e4 do redis.call('get', 'n') end", "redis.call('keys', '*')"]
            .into_iter()
            .enumerate()
    {
        let script = format!("local n = redis.call('incr', 'n') redis.call('rpush', 'log', n) {long_work} return n");
        let sha = client.call(&["SCRIPT", "LOAD", &script]).unwrap().text();
        assert_eq!(eval(client, "return redis.call('set', 'watched', 1)", &[]), "OK");
        let n = 3 * round;
        let replies = say(client, &format!("EVALSHA {sha} 0 ; EVALSHA {sha} 0"));
        assert_eq!(replies, format!("{} ; {}", n + 1, n + 2), "{long_work}");
        // After long work, the worker evaluates nothing itself for a moment.
        std::thread::sleep(Duration::from_millis(150));
        let replies = say(client, &format!("WATCH watched ; MULTI ; INCR watched ; EVALSHA {sha} 0 ; EXEC"));
        assert!(replies.ends_with(&format!(" ; 2 {}", n + 3)), "its own write does not break its watch: {replies}");
        std::thread::sleep(Duration::from_millis(150));
    }
    assert_eq!(say(client, "LRANGE log 0 -1"), "1 2 3 4 5 6 7 8 9");
}

#[test]
fn a_script_reads_the_writes_of_those_before_it_in_the_same_entry() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].connect();
    let script = "local seen = redis.call('mget', 'untouched', 'n') local was = redis.call('exists', 'gone') \
        redis.call('incr', 'n') redis.call('del', 'gone') return {seen[1], seen[2], was, redis.call('get', 'n')}";
    let sha = client.call(&["SCRIPT", "LOAD", script]).unwrap().text();
    say(client, "MSET untouched u n 0 gone g");
    assert_eq!(say(client, &vec![format!("EVALSHA {sha} 0"); 3].join(" ; ")), "u 0 1 1 ; u 1 0 2 ; u 2 0 3");
}

#[test]
fn the_time_limit_counts_processor_time_and_a_longer_lua_time_limit_raises_it() {
    const LIMIT: Duration = Duration::from_secs(2);
    let cluster = Cluster::start(1, &["--script-time-limit-ms", "1"]);
    let node = &cluster.nodes[0];
    let client = &mut connect(node);
    let monitor = &mut connect(node);
    let count = "for n = 1, 1e7 do end return 'done'";
    assert!(eval(client, count, &[]).contains("script-time-limit"));
    assert_eq!(say(client, "CONFIG SET lua-time-limit 60000"), "OK");
    assert_eq!(eval(client, count, &[]), "done");

    let settings = format!("CONFIG SET lua-time-limit 5000 script-time-limit-ms {}", LIMIT.as_millis());
    assert_eq!(say(monitor, &format!("{settings} ; MONITOR")), "OK ; OK");
    let spin = "redis.call('ping') local start = os.clock() while os.clock() < start + 0.3 do end \
        return redis.call('echo', 'done')";
    client.send(&["EVAL", spin, "0"]).unwrap();
    while !monitor.receive().unwrap().text().contains(r#"lua] "ping""#) {}
    node.signal("STOP");
    let stopped = Instant::now();
    eventually(30 * LIMIT, String::new, || stopped.elapsed() > LIMIT);
    node.signal("CONT");
    assert_eq!(client.receive().unwrap().text(), "done");
}

#[test]
fn other_clients_are_served_between_brief_scripts_that_barriers_separate() {
    let cluster = Cluster::start(1, &["--threads", "1"]);
    let node = &cluster.nodes[0];
    let runner = &mut connect(node);
    let observer = &mut connect(node);
    let sha = runner.call(&["SCRIPT", "LOAD", "for n = 1, 6e4 do end"]).unwrap().text();
    let name = |name: &str| encode(&["CLIENT", "SETNAME", name]);
    let step = [encode(&["EVALSHA", &sha, "0"]), name("running")].concat();
    let step_count = 20;
    let mut is_seen_running = || {
        runner.send_raw(&[step.repeat(step_count), name("idle")].concat()).unwrap();
        let is_seen = say(observer, "CLIENT LIST").contains("name=running");
        (0..=2 * step_count).for_each(|_| drop(runner.receive().unwrap()));
        is_seen
    };
    // A script that overruns goes to another thread, so a single sighting could be chance.
    eventually(LONG_WAIT, String::new, || (0..5).all(|_| is_seen_running()));
}
