//! What clients see with `--spread`: home keys work together, and transactions on spread keys are split.
//!
//! With three groups, `cache:e`, `cache:a` and `cache:c` lie in groups 1, 2 and 3. The home keys lie in group 3.
//! `spread_operations.rs` has the operator's side.

use std::io::{ErrorKind, Read};

use crate::harness::flags::SPREAD;
use crate::harness::membership::wait_linked;
use crate::harness::moves::place;
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::{check, next, send, subscriber, tracker};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::requests::{call, connect};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, Reply, eventually};

const KEYS: [&str; 5] = ["a", "b", "cache:a", "cache:c", "cache:e"];

/// A line of requests, and then a line of their replies without `QUEUED`. Each transcript begins without keys.
const TRANSCRIPTS: [&str; 9] =
    [AT_HOME, SPLIT, SPLIT_MSETEX, SPLIT_JSON_MSET, MISTAKES, MIXES, SCRIPTS, HOME_SCANS, WHOLE_KEYSPACE];
const ABBREVIATIONS: [(&str, &str); 11] = [
    (
        "<whole>",
        "<cross>: \"cache:c\" and \"cache:d\" are spread, without a common hash tag, in a transaction with WATCH, a \
         script or a command without keys <setting>",
    ),
    ("<mixed>", r#"<cross>: "a" is at home and "cache:c" is spread <setting>"#),
    ("<apart>", r#"<cross>: "cache:c" and "cache:d" are spread, without a common hash tag <setting>"#),
    ("<cross>", "CROSSSLOT Keys in request don't hash to the same slot"),
    ("<setting>", r#"(the setting spread is "cache:")"#),
    ("<aborted>", "EXECABORT Transaction discarded because of previous errors."),
    ("<discarded>", "EXECABORT Transaction discarded because of: ERR"),
    (
        "<ruled out>",
        "in a transaction or script needs a cluster with a single group; the setting spread rules this out",
    ),
    ("<partly>", "ERR 'json.mset' was applied to only some of its keys; the others were refused:"),
    ("<no root>", "ERR new objects must be created at the root"),
    ("<denied>", "option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."),
];

const AT_HOME: &str = "
    CONFIG GET spread ; MSETNX a 1 cache 2 ; RENAME cache b ; WATCH a b ; MULTI ; INCR a ; INCR b ; PING ; EXEC
    spread cache: ; 1 ; OK ; OK ; OK ; 2 3 PONG
    RPUSH jobs a b c ; BRPOP none jobs 1 ; MSET w_a 2 w_b 1 ; SORT jobs BY w_* GET # GET w_*
    3 ; jobs c ; OK ; b 1 a 2
    SORT jobs BY cache:*
    ERR BY <denied>; the setting spread rules this out
    SORT jobs GET ca*
    ERR GET <denied>; the setting spread rules this out";

const SPLIT: &str = "
    MSET a 1 cache:a 2 cache:e 3 ; MGET cache:e a b cache:a ; EXISTS a cache:a ; TOUCH a cache:a ; DEL a cache:a
    OK ; 3 1 (nil) 2 ; 2 ; 2 ; 2
    MULTI ; SET cache:a 1 EX 999 ; INCR cache:e ; INCR cache:a ; GET cache:c ; EXEC ; GET cache:a
    OK ; OK 4 2 (nil) ; 2
    MULTI ; MSET cache:a 5 cache:c 6 cache:a 7 ; INCR cache:c ; MGET cache:c cache:x cache:e cache:a ; EXEC
    OK ; OK 7 7 (nil) 4 7
    MULTI ; EXISTS cache:a cache:e cache:a ; DEL cache:a cache:e cache:a ; UNLINK cache:a cache:c ; EXEC
    OK ; 3 2 1
    SELECT 1 ; MULTI ; MSET cache:{t}1 1 cache:e 2 ; RENAME cache:{t}1 cache:{t}2 ; EXEC ; DBSIZE ; SELECT 0 ; DBSIZE
    OK ; OK ; OK OK ; 2 ; OK ; 0
    WATCH cache:{t}1 ; MULTI ; INCR cache:{t}2 ; PING ; EXEC
    OK ; OK ; 1 PONG
    MULTI ; JSON.SET cache:a $ [1] ; JSON.SET cache:e $ [2] ; JSON.MGET cache:e cache:c cache:a [0] ; EXEC
    OK ; OK OK 2 (nil) 1
    MULTI ; TS.CREATE cache:1 ; TS.CREATE cache:2 ; TS.MADD cache:1 7 0 cache:2 8 0 cache:1 9 0 ; EXEC
    OK ; OK OK 7 8 9";

const SPLIT_MSETEX: &str = "
    MSETEX 4 a 1 cache:a 2 cache:e 3 cache:a 4 EXAT 9000000000 ; MGET a cache:a cache:e ; EXPIRETIME cache:e
    1 ; 1 4 3 ; 9000000000
    MSETEX 3 cache:a NX cache:e XX cache:c 1 KEEPTTL ; MGET cache:a cache:e ; EXPIRETIME cache:a ; TTL cache:c
    1 ; NX XX ; 9000000000 ; -1
    MULTI ; MSETEX 2 cache:a 5 cache:e 6 EXAT 9000000001 ; INCR cache:e ; EXPIRETIME cache:a ; EXEC
    OK ; 1 7 9000000001
    MSETEX 2 cache:a 0 cache:e 0 EX 0 ; MSETEX 2 cache:a 0 cache:e 0 b ; MGET cache:a cache:e
    ERR invalid expire time in 'msetex' command ; ERR syntax error ; 5 7
    MULTI ; MSETEX 2 cache:a 0 cache:e 0 EX ; EXEC ; MGET cache:a cache:e
    OK ; ERR syntax error ; 5 7
    MSETEX 2 cache:c 1 cache:d 1 NX ; MULTI ; MSETEX 2 cache:c 1 cache:d 1 EX 9 xx ; EXEC
    <apart> ; OK ; <apart> ; <aborted>";

/// `cache:c` and `cache:d` lie in one group. The words of one key slot stay one command, which resolves its paths first
/// and fails as a whole.
const SPLIT_JSON_MSET: &str = r#"
    JSON.MSET a $ [1] cache:a $ [2] cache:e $ [3] b $ [4] cache:c $ [5] ; JSON.MGET a b cache:a cache:c cache:e [0]
    OK ; 1 4 2 5 3
    JSON.MSET cache:a $[0] 6 cache:e $[0] 7 cache:a $[?@==2] 0 ; JSON.MGET cache:a cache:e [0]
    OK ; 0 7
    MULTI ; JSON.MSET cache:a $[0] 8 cache:e $[0] 9 cache:a $[?@==0] 5 ; JSON.MGET cache:a cache:e [0] ; EXEC
    OK ; OK 5 9
    JSON.MSET cache:c $[0] 1 cache:d $.x 1 ; JSON.MSET a $[0] 0 cache:e $[0] 1 none $.x 1
    <partly> <no root> ; <partly> <no root>
    JSON.MGET a cache:c cache:d cache:e [0] ; JSON.MSET cache:d $.x 1 none $.x 1
    1 1 (nil) 1 ; <no root>
    MULTI ; JSON.MSET cache:c $[0] 2 cache:d $.x 1 cache:{t}1 $ [2] cache:{t}2 $.x 1 ; JSON.MSET cache:d $.x 1 cache:f $.x 1
    OK
    EXEC ; JSON.MGET cache:c cache:{t}1 [0]
    <partly> <no root> <no root> ; 2 (nil)
    JSON.MSET cache:c $ 0 cache:e $ 0 cache:a ; MULTI ; JSON.MSET cache:c $ 0 cache:e $ ; EXEC ; JSON.GET cache:c
    ERR wrong number of arguments for 'json.mset' command ; OK ; ERR wrong number of arguments for 'json.mset' command ; [2]
    MULTI ; JSON.MSET a $ 0 cache:c $ 0 ; EXEC
    OK ; <mixed> ; <aborted>"#;

const MISTAKES: &str = "
    MULTI ; SET cache:a 1 ; SET cache:e 1 ; GET ; EXEC ; DBSIZE
    OK ; ERR wrong number of arguments for 'get' command ; <aborted> ; 0
    MULTI ; MSET cache:a 1 cache:e 2 cache:c ; SET cache:c x ; EXEC ; KEYS *
    OK ; ERR wrong number of arguments for 'mset' command OK ; cache:c
    MULTI ; INCR cache:c ; INCR cache:a ; EXEC
    OK ; ERR value is not an integer or out of range 1";

/// All these keys lie in one group, which must not help. The tag 3560 hashes to the home key slot.
const MIXES: &str = r#"
    RENAME a cache:c ; BLPOP cache:c a 1 ; WATCH a cache:c ; EVAL return(1) 2 a cache:c ; MSETNX cache:c 1 cache:d 1
    <mixed> ; <mixed> ; <mixed> ; <mixed> ; <apart>
    RENAME a cache:{3560}
    <cross>: "a" is at home and "cache:{3560}" is spread <setting>
    MULTI ; SET cache:c 1 ; SET cache:d 1 ; SET a 1 ; EXEC ; MULTI ; MSET a 1 cache:c 1 ; EXEC
    OK ; <mixed> ; OK ; <mixed> ; <aborted>
    WATCH a ; MULTI ; SET cache:c 1 ; EXEC ; WATCH cache:c ; MULTI ; MSET cache:c 1 cache:d 1 ; EXEC
    OK ; OK ; <mixed> ; OK ; OK ; <whole>
    MULTI ; SET cache:c 1 ; EVAL return(1) 0 ; EXEC
    OK ; <cross>: a script without KEYS runs at home and "cache:c" is spread <setting>
    MULTI ; SET cache:c 1 ; EVAL return(1) 1 cache:d ; EXEC ; MULTI ; RENAME cache:c cache:d ; EXEC ; DBSIZE
    OK ; <whole> ; OK ; <apart> ; <aborted> ; 0"#;

const SCRIPTS: &str = r#"
    EVAL redis.call('INCR','a')redis.call('INCR','cache:c') 1 a
    <mixed>
    EVAL redis.call('INCR','cache:c')redis.pcall('GET','cache:d') 1 cache:c
    <apart>
    MULTI ; SET b 1 ; EVAL pcall(redis.call,'GET','cache:c') 1 a ; EXEC
    OK ; <mixed>
    EVAL redis.call('INCR','a')redis.call('GET','cache:c') 0 ; DBSIZE
    <cross>: a script without KEYS has reached "cache:c", which lies elsewhere <setting> ; 0
    EVAL redis.call('INCR','cache:c') 0
    <cross>: a script without KEYS has reached "cache:c", which lies elsewhere <setting>
    EVAL return(redis.call('INCR','a')+redis.call('INCR','b')) 0
    2
    EVAL return(redis.call('INCR','cache:{t}2')) 1 cache:{t}1
    1"#;

/// `cache:{3560}` lies in the key slot behind the home keys. Which keys exist must not matter to a refusal.
const HOME_SCANS: &str = "
    MULTI ; KEYS ca* ; EXEC ; MULTI ; SCAN 0 ; EXEC ; MULTI ; SCAN 0 MATCH job* MATCH [a-c]ache:1 ; EXEC
    OK ; <discarded> 'keys' <ruled out> ; OK ; <discarded> 'scan' <ruled out> ; OK ; <discarded> 'scan' <ruled out>
    MSET job:1 1 cache 1 cache:{3560} 1 cache:c 1 ; EVAL return(redis.call('KEYS','job:*')) 0
    OK ; job:1
    MULTI ; RENAME job:1 job:2 ; KEYS job:* ; SCAN 0 MATCH job:* ; KEYS ????e ; KEYS [^c]* ; SCAN x ; EXEC
    OK ; OK job:2 0 job:2 cache job:2 ERR invalid cursor
    EVAL return(redis.call('SCAN',0,'MATCH','job:*','COUNT',2)) 1 a ; MULTI ; SCAN 2097152 MATCH job:* ; PING ; EXEC
    0 job:2 ; OK ; 0  PONG
    MULTI ; GET cache:c ; KEYS job:* ; EXEC ; EVAL return(redis.pcall('KEYS','job:*')) 1 cache:c
    OK ; <discarded> 'keys' <ruled out> ; ERR 'keys' <ruled out>
    MULTI ; DBSIZE ; EXEC
    OK ; <discarded> 'dbsize' <ruled out>";

const WHOLE_KEYSPACE: &str = "
    TS.ADD b 1 1 LABELS kind van ; TS.ADD cache:e 1 2 LABELS kind van ; TS.QUERYINDEX kind=van
    1 ; 1 ; b cache:e
    FT.CREATE all SCHEMA n NUMERIC ; HSET a n 2 ; HSET cache:a n 1 ; HSET cache:c n 3
    OK ; 1 ; 1 ; 1
    FT.SEARCH all * NOCONTENT SORTBY n ; FT.DROPINDEX all ; DBSIZE
    3 cache:a a cache:c ; OK ; 5";

#[test]
#[ignore = "long"]
fn spread_has_the_same_rules_at_the_home_leader_another_node_and_a_proxy() {
    let cluster = Cluster::start(3, &[SPREAD, &["--notify-keyspace-events", "E$"]].concat());
    wait_linked(&cluster);
    wait_for_reply(&cluster.nodes[0], "CLUSTER KVORUM PAUSE", "OK");
    assert_eq!(KEYS.map(|key| place(&cluster, 0, key).unwrap().1), ["3", "3", "2", "3", "1"]);
    let proxy = start_proxy(&cluster, &[]);
    let home = cluster.leader_of("a");
    for node in [&cluster.nodes[home], &cluster.nodes[(home + 1) % 3], &proxy] {
        check_rules(node);
    }
    check_pushes(&proxy);
}

#[test]
fn spread_has_the_same_rules_with_one_group() {
    check_rules(&Cluster::start(1, SPREAD).nodes[0]);
}

#[test]
fn a_script_at_home_scans_and_deletes_its_own_keys_in_steps_and_reads_no_spread_key() {
    let cluster = Cluster::start(1, &[SPREAD, &["--groups", "3"]].concat());
    let client = &mut connect(&cluster.nodes[0]);
    for prefix in ["job:", "other:", "cache:", "cache:{3560}"] {
        let pairs: Vec<_> = (0..100).map(|number| format!("{prefix}{number} 1")).collect();
        check(client, &format!("MSET {}", pairs.join(" ")), &["OK"]);
    }
    let script = "local step = redis.call('SCAN', ARGV[1], 'MATCH', 'job:*', 'COUNT', 20)
        for _, key in ipairs(step[2]) do redis.call('DEL', key) end return {step[1], #step[2]}";
    let mut cursor = "0".to_owned();
    let mut counts = Vec::new();
    while counts.is_empty() || cursor != "0" {
        let reply = client.call(&["EVAL", script, "1", "job:list", &cursor]).unwrap();
        cursor = reply.items()[0].text();
        counts.push(reply.items()[1].text().parse::<usize>().unwrap());
    }
    assert!(counts.iter().sum::<usize>() == 100 && (2..=10).contains(&counts.len()), "{counts:?}");
    check(client, "DBSIZE", &["300"]);
}

#[test]
#[ignore = "long"]
fn a_full_node_refuses_a_part_of_a_spread_transaction_or_evicts_both_kinds_of_key() {
    let cluster = Cluster::start(1, &[SPREAD, &["--groups", "3", "--maxmemory", "2mb"]].concat());
    let client = &mut connect(&cluster.nodes[0]);
    let large = "x".repeat(3 << 20);
    let refused = run(client, &format!("MULTI ; MSET cache:a {large} cache:c {large} ; EXEC ; DBSIZE"));
    assert!(refused.starts_with("OK ; EXECABORT") && refused.ends_with("'maxmemory'. ; 0"), "{refused}");

    run(client, &format!("MULTI ; MSET cache:a {large} cache:c 1 ; INCR cache:e ; INCR cache:a"));
    let replies = call(client, "EXEC");
    let [Reply::Error(first), Reply::Integer(1), Reply::Error(last)] = replies.items() else { panic!("{replies:?}") };
    assert!(first.starts_with("ERR 'exec' was applied to only some of its keys; ") && first == last, "{replies:?}");
    check(client, "MGET cache:a cache:c cache:e", &["(nil) 1 1"]);

    check(client, "CONFIG SET maxmemory-policy allkeys-lru", &["OK"]);
    for (old, new) in [("cache:", "home:"), ("home:", "cache:")] {
        check(client, "FLUSHALL", &["OK"]);
        for (prefix, count) in [(old, 50), (new, 150)] {
            (0..count).for_each(|number| check(client, &format!("SET {prefix}{number} {large:.20000}"), &["OK"]));
        }
        assert!(call(client, &format!("KEYS {old}*")).items().len() < 50, "no key of {old} made room");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_spread_transaction_with_a_part_of_unknown_outcome_closes_the_connection() {
    let mut cluster = Cluster::start(2, &[SPREAD, &["--replicas", "1"]].concat());
    let client = &mut connect(&cluster.nodes[0]);
    assert_eq!(run(client, "MULTI ; MSET cache:a 1 cache:e 1 ; EXEC ; MULTI ; DEL cache:a cache:e"), "OK ; OK ; OK");
    let own_key = if cluster.leader_of("cache:a") == 0 { "cache:a" } else { "cache:e" };
    cluster.nodes[1].signal("STOP");
    cluster.nodes[1].wait_stopped();
    send(client, "EXEC");
    wait_for_reply(&cluster.nodes[0], &format!("EXISTS {own_key}"), "0");
    cluster.nodes[1].kill();
    assert_eq!(client.receive().expect_err("no reply is true").kind(), ErrorKind::UnexpectedEof);
}

#[test]
#[ignore = "long"]
fn clients_that_hold_parts_of_large_spread_replies_do_not_wait_for_each_other_for_ever() {
    let cluster = Cluster::start(3, &[SPREAD, &["--maxmemory-clients", "2mb"]].concat());
    let keys = &KEYS[2..];
    let value = "v".repeat(3 << 20);
    keys.iter().for_each(|key| wait_for_reply(&cluster.nodes[0], &format!("SET {key} {value}"), "OK"));
    let read = format!("MGET {}", keys.join(" "));
    let expected = [&value[..]; 3].join(" ");
    for requests in
        [format!("MULTI ; {read} ; EXEC"), format!("MULTI ; DEL cache:1 cache:2 cache:3 ; {read} ; EXEC"), read]
    {
        std::thread::scope(|scope| {
            for node in cluster.nodes.iter().cycle().take(9) {
                let mut client = connect(node);
                let requests = &requests;
                let expected = &expected;
                client.set_timeout(LONG_WAIT);
                scope.spawn(move || assert!(run(&mut client, requests).ends_with(expected), "{requests}"));
            }
        });
    }
}

/// The replies other than `QUEUED`.
fn run(client: &mut Connection, requests: &str) -> String {
    send(client, requests);
    requests.split(" ; ").map(|_| next(client)).filter(|reply| reply != "QUEUED").collect::<Vec<_>>().join(" ; ")
}

fn check_rules(node: &Node) {
    let client = &mut connect(node);
    for transcript in TRANSCRIPTS {
        check(client, "FLUSHALL", &["OK"]);
        let text =
            ABBREVIATIONS.into_iter().fold(transcript.to_owned(), |text, (short, long)| text.replace(short, long));
        for pair in text.trim().lines().map(str::trim).collect::<Vec<_>>().chunks(2) {
            assert_eq!(run(client, pair[0]), pair[1], "{}", pair[0]);
        }
    }
    for requests in ["SWAPDB 0 1", "MULTI ; DEL a ; FLUSHALL ; EXEC", "EVAL return(redis.call('KEYS','*')) 0"] {
        let replies = run(client, requests);
        assert!(replies.contains("; the setting spread rules this out"), "{requests}: {replies}");
    }
    assert_eq!(sorted(call(client, "KEYS *").items().iter().map(Reply::text)), KEYS);
    let mut cursor = "0".to_owned();
    let mut keys = Vec::new();
    let is_scanned = || {
        let reply = call(client, &format!("SCAN {cursor} COUNT 1000"));
        keys.extend(reply.items()[1].items().iter().map(Reply::text));
        cursor = reply.items()[0].text();
        cursor == "0"
    };
    eventually(LONG_WAIT, || "the scan ends".to_owned(), is_scanned);
    assert_eq!(sorted(keys), KEYS);

    run(client, "HELLO 3 ; MULTI ; HGETALL cache:a ; MGET cache:1 cache:2 ; ZINCRBY cache:2 1.5 m ; SMEMBERS cache:1");
    let expected = "*4\r\n%1\r\n$1\r\nn\r\n$1\r\n1\r\n*2\r\n_\r\n_\r\n,1.5\r\n~0\r\n";
    let mut bytes = vec![0; expected.len()];
    send(client, "EXEC");
    client.reader().read_exact(&mut bytes).expect("answers");
    assert_eq!(String::from_utf8_lossy(&bytes), expected);
}

/// Notifications and invalidations, also for the reads and writes of split transactions.
fn check_pushes(node: &Node) {
    assert_eq!(say(node, "FLUSHALL"), "OK");
    let listener = &mut subscriber(node, "subscribe", "__keyevent@0__:set");
    let reader = &mut tracker(node, "");
    run(reader, "MGET a b ; MULTI ; GET cache:a ; MGET cache:c cache:e ; EXEC");
    run(&mut connect(node), "MSET a 1 b 1 ; MULTI ; SET cache:e 1 ; MSET cache:a 1 cache:c 1 ; EXEC");
    for (connection, start) in [(listener, "message __keyevent@0__:set "), (reader, ">invalidate ")] {
        let mut keys = Vec::new();
        while keys.len() < KEYS.len() {
            keys.extend(next(connection).replace(start, "").split(' ').map(str::to_owned));
        }
        assert_eq!(sorted(keys), KEYS, "{start}");
    }
}

fn sorted(keys: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut keys = Vec::from_iter(keys);
    keys.sort_unstable();
    keys
}
