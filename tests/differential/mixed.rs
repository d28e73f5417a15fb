//! Random pipelines that mix plain commands, scripts, functions, transactions and PUBLISH get the replies of Redis 7.4,
//! and a subscriber gets the same messages in the same order. They run at a leader, through a follower, through a proxy
//! and with several groups. `KVORUM_DIFFERENTIAL_SEED` and `KVORUM_DIFFERENTIAL_COMMANDS` apply.
//!
//! Templates have the notation of `harness/random_commands/template.rs`, and in addition:
//!
//! | word | stands for |
//! |---|---|
//! | `@name` | a key. With several groups, the keys of one command, script or transaction share a hash tag |
//! | `%name` | a key with any hash tag |
//! | `lua:name`, `sha:name` | the source and the SHA-1 of a script in [`SCRIPTS`] |
//! | `lua:new`, `sha:new` | those of a script that no earlier template has used |

use std::collections::{BTreeSet, VecDeque};

use super::servers::{SEED, Servers};
use crate::harness::flags::{PLAIN, SPREAD};
use crate::harness::length::ByLength;
use crate::harness::membership::wait_linked;
use crate::harness::oracle::Oracle;
use crate::harness::proxies::start_proxy;
use crate::harness::queries::wait_for_reply;
use crate::harness::random::Random;
use crate::harness::random_commands::cases::{FAMILIES, Pool};
use crate::harness::random_commands::reply::{Reply, exact};
use crate::harness::random_commands::template::{Request, Templates, show_request};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, encode, eventually};

/// For each test, which divides them among its ways to the leader and the two protocols.
const COMMAND_COUNT: ByLength<u64> = ByLength { short: 3_000, long: 9_000 };
/// The most units in a pipeline is drawn from these. A unit is a template or a transaction.
const PIPELINE_UNITS_MAX: [usize; 8] = [2, 4, 4, 12, 12, 12, 30, 200];
const TAG_COUNT: usize = 4;

const SCRIPTS: [(&str, &str); 11] = [
    ("incr", "return redis.call('INCR', KEYS[1])"),
    ("get", "return redis.call('GET', KEYS[1])"),
    ("peek", "#!lua flags=no-writes\nreturn {redis.call('GET', KEYS[1]), redis.call('LLEN', KEYS[2])}"),
    ("call", "return redis.call(unpack(ARGV))"),
    ("pcall", "return redis.pcall(unpack(ARGV))"),
    ("unlock", "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"),
    ("fail", "redis.call('APPEND', KEYS[1], '1') return redis.call('LPUSH', KEYS[1], 'x')"),
    ("refuse", "redis.call('SET', KEYS[1], '7') return redis.error_reply('CUSTOM refused')"),
    ("announce", "return redis.call('PUBLISH', 'news', 'count ' .. redis.call('INCR', KEYS[1]))"),
    ("elsewhere", "redis.call('SELECT', 1) return redis.call('INCR', KEYS[1])"),
    ("keyless", "return {ARGV[1], 3, true, false}"),
];
const LIBRARY: &str = "#!lua name=mixed
redis.register_function('add', function(keys, args) return redis.call('INCRBY', keys[1], args[1]) end)
redis.register_function{function_name = 'peek', flags = {'no-writes'},
    callback = function(keys) return redis.call('GET', keys[1]) end}";

/// Each expands to one request, which may also stand inside a transaction.
const READS: &[&str] = &["$read", "$read", "$reading_script"];
const SINGLES: &[&str] =
    &["$read", "$read", "$write", "$write", "$write", "$script", "$script", "$reading_script", "$other", "$mistake"];
/// These stand outside transactions only. Every blocking command finds data.
const SEQUENCES: &[&str] = &[
    "MGET %s1 %n1 %n2 %s2",
    "MSET %s1 $text %n1 <0..9> %s2 $text",
    "DEL %s1 %n1 %l1 %h1",
    "EXISTS %s1 %n1 %n1 %l1",
    "RPUSH @queue <0..99> ; BLPOP @queue 5",
    "EVAL lua:call 1 @queue RPUSH @queue <0..99> ; BRPOP @empty @queue 5",
    "MULTI ; LPUSH @queue <0..99> ; EXEC ; BLMOVE @queue @moved LEFT RIGHT 5",
    // An EVALSHA just ahead of this EVAL could find the script, which Redis would not know yet.
    "EVAL lua:new 1 @n1 ; INCR @n1 ; EVALSHA sha:new 1 @n1",
    "INCR @n1 ; EVALSHA sha:new 1 @n1 ; SCRIPT LOAD lua:new ; EVALSHA sha:new 1 @n1",
    "SET @large $large ; EVAL lua:get 1 @large ; INCR @n1 ; GET @large ; EVAL lua:incr 1 @n1 ; DEL @large",
    "EVAL lua:elsewhere 1 @n1 ; GET @n1",
    "DBSIZE",
    "EXEC",
    "DISCARD",
];
const POOLS: &[Pool] = &[
    ("counter", &["@n1", "@n1", "@n2"]),
    ("string", &["@s1", "@s2", "@n1"]),
    ("any", &["$counter", "$string", "@l1", "@h1", "@z1"]),
    ("text", &["a", "b", "<0..9>", "<x*300>"]),
    ("large", &["<x*20000>", "<x*70000>", "<x*70000>", "<x*600000>"]),
    (
        "read",
        &[
            "GET $counter",
            "GET $string",
            "GET $any",
            "MGET $string $counter",
            "STRLEN $string",
            "TYPE $any",
            "PEXPIRETIME $any",
            "LRANGE @l1 0 -1",
            "HMGET @h1 f1 f2",
            "ZRANGE @z1 0 -1 WITHSCORES",
        ],
    ),
    (
        "write",
        &[
            "INCR $counter",
            "INCR $counter",
            "INCRBY $any <-3..3>",
            "SET $counter <0..9>",
            "SET $string $text",
            "SET $string $text NX",
            "SET $string $text XX GET",
            "GETDEL $string",
            "DEL $any",
            "MSET @s1 $text @n2 <0..9>",
            "PEXPIREAT $any 410000000<1000..9999>",
            "PERSIST $any",
            "RPUSH @l1 $text",
            "LPOP @l1",
            "LPOP $any 2",
            "HINCRBY @h1 f<1..2> 1",
            "ZINCRBY @z1 0.5 m<1..3>",
            "COPY @s1 @s2 REPLACE",
        ],
    ),
    (
        "script",
        &[
            "EVAL lua:incr 1 $counter",
            "EVALSHA sha:incr 1 $counter",
            "EVALSHA sha:incr 1 $any",
            "EVALSHA sha:call 1 @s1 $write",
            "EVAL lua:pcall 1 @s1 $write",
            "EVAL lua:call 0 INCR $counter",
            "EVALSHA sha:unlock 1 $string $text",
            "EVALSHA sha:fail 1 @s2",
            "EVALSHA sha:refuse 1 $string",
            "EVALSHA sha:announce 1 $counter",
            "FCALL add 1 $counter <1..3>",
        ],
    ),
    (
        "reading_script",
        &[
            "EVALSHA sha:get 1 $counter",
            "EVAL lua:get 1 $any",
            "EVALSHA_RO sha:get 1 $string",
            "EVAL_RO lua:peek 2 $counter @l1",
            "EVALSHA sha:call 1 @s1 $read",
            "EVALSHA sha:keyless 0 $text",
            "FCALL_RO peek 1 $counter",
            "FCALL peek 1 $string",
        ],
    ),
    ("other", &["PUBLISH news <0..9999>", "PUBLISH news <0..9999>", "PUBLISH unheard x", "PING", "SELECT <0..1>"]),
    (
        "mistake",
        &[
            "NOSUCHCOMMAND $string",
            "GET",
            "INCR $counter extra",
            "SET $string a NX XX",
            "SET $string a EX never",
            "LPUSH @h1",
            "SELECT 99",
            "PUBLISH news",
            "EVALSHA <0*40> 1 $counter",
            "EVAL lua:incr 2 $counter",
            "EVAL_RO lua:incr 1 $counter",
            "FCALL absent 1 $counter",
            "FCALL_RO add 1 $counter 1",
        ],
    ),
];

struct Generator {
    templates: Templates,
    /// With several groups, the hash tag of the unit that is being drawn.
    tag: Option<usize>,
    unit_count: usize,
}

#[test]
#[ignore = "long"]
fn mixed_pipelines_get_the_oracles_replies_at_a_leader_a_follower_and_a_proxy() {
    let Some(oracle) = Oracle::start_known("redis-server-7.4", &[]) else { return };
    let (cluster, proxy) = start(1, PLAIN);
    let leader = cluster.leader_of("key");
    let [leader, follower, third] = [0, 1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
    let ways = [("leader", leader, leader), ("follower", follower, third), ("proxy", &proxy, &proxy)];
    compare(&ways, &oracle, None);
}

#[test]
#[ignore = "long"]
fn mixed_pipelines_get_the_oracles_replies_with_several_groups() {
    let Some(oracle) = Oracle::start_known("redis-server-7.4", &[]) else { return };
    let (cluster, proxy) = start(3, PLAIN);
    let leaders: BTreeSet<_> = (0..TAG_COUNT).map(|tag| cluster.leader_of(&format!("{{{tag}}}"))).collect();
    assert!(leaders.len() > 1, "the keys have one leader");
    compare(&[("node", &cluster.nodes[0], &cluster.nodes[1]), ("proxy", &proxy, &proxy)], &oracle, Some(0));
}

#[test]
#[ignore = "long"]
fn mixed_pipelines_on_home_keys_get_the_oracles_replies_with_spread() {
    let Some(oracle) = Oracle::start_known("redis-server-7.4", &[]) else { return };
    let (cluster, proxy) = start(3, SPREAD);
    let leader = &cluster.nodes[cluster.leader_of("key")];
    compare(&[("leader", leader, leader), ("proxy", &proxy, &proxy)], &oracle, None);
}

/// Moves of slots and leaderships break watches, so this pauses the former and waits until the leaders are spread.
fn start(group_count: usize, mode: &[&str]) -> (Cluster, Node) {
    let flags = ["--appendfsync", "no", "--groups", &group_count.to_string()];
    let cluster = Cluster::start(3, &[mode, &flags].concat());
    wait_linked(&cluster);
    wait_for_reply(&cluster.nodes[0], "CLUSTER KVORUM PAUSE", "OK");
    let status = || cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    eventually(LONG_WAIT, status, || {
        let status: serde_json::Value = serde_json::from_str(&status()).expect("JSON");
        let groups = status["groups"].as_array().expect("groups");
        groups.iter().filter_map(|group| group["leader"].as_str()).collect::<BTreeSet<_>>().len() == group_count
    });
    let proxy = start_proxy(&cluster, &[]);
    (cluster, proxy)
}

/// Each way has a name, the client's node and the subscriber's node.
fn compare(ways: &[(&str, &Node, &Node)], oracle: &Oracle, tag: Option<usize>) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seed = number("KVORUM_DIFFERENTIAL_SEED").unwrap_or(SEED);
    let command_count = number("KVORUM_DIFFERENTIAL_COMMANDS").unwrap_or(COMMAND_COUNT.get());
    let templates = Templates { pools: POOLS, random: Random::new(seed) };
    let mut generator = Generator { templates, tag, unit_count: 0 };
    for &(name, node, subscribed) in ways {
        let replay = format!("KVORUM_DIFFERENTIAL_SEED={seed} KVORUM_DIFFERENTIAL_COMMANDS={command_count} ({name})");
        let connections = [node.connect(), oracle.connect()];
        let mut servers = Servers { connections, subscribers: None, history: VecDeque::new(), replay };
        let mut subscribers = [subscribed.connect(), oracle.connect()];
        subscribers.iter_mut().for_each(|subscriber| drop(subscriber.call(&["SUBSCRIBE", "news"]).expect("answers")));
        wait_for_reply(node, "PUBSUB NUMSUB news", "news 1");
        let loads = SCRIPTS.map(|(_, source)| words(&["SCRIPT", "LOAD", source]));
        servers.compare_exactly(&[words(&["FLUSHALL"]), words(&["FUNCTION", "LOAD", "REPLACE", LIBRARY])]);
        servers.compare_exactly(&loads);
        for protocol in ["2", "3"] {
            servers.send(&encode(&["HELLO", protocol]));
            servers.receive(&words(&["HELLO"]), |reply| (reply.text, reply.items) = (Vec::new(), Vec::new()));
            let mut count = 0;
            while count < command_count / (2 * ways.len() as u64) {
                let pipeline = generator.pipeline();
                count += pipeline.len() as u64;
                // A second write can begin inside a transaction, or behind a WATCH.
                let cut = generator.below(4 * pipeline.len()).min(pipeline.len());
                [&pipeline[..cut], &pipeline[cut..]].into_iter().for_each(|part| servers.compare_exactly(part));
                servers.compare_messages(&mut subscribers, &pipeline);
            }
            for database in ["1", "0"] {
                servers.compare_exactly(&[words(&["SELECT", database])]);
                // Every family can read the usual types.
                servers.compare_contents(&FAMILIES[0], &mut generator.templates);
            }
        }
        subscribers.iter_mut().for_each(|subscriber| drop(subscriber.call(&["UNSUBSCRIBE"]).expect("answers")));
    }
}

fn words(words: &[&str]) -> Request {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

impl Servers {
    fn compare_exactly(&mut self, requests: &[Request]) {
        self.compare_pipeline(requests.iter().map(|request| (request.clone(), exact)).collect());
    }

    fn compare_messages(&mut self, subscribers: &mut [Connection; 2], pipeline: &[Request]) {
        self.compare_exactly(&[words(&["PUBLISH", "news", "end"])]);
        let [ours, theirs] = subscribers.each_mut().map(|subscriber| {
            let next = || String::from_utf8_lossy(&Reply::read(subscriber.reader()).items[2].text).into_owned();
            std::iter::repeat_with(next).take_while(|message| message != "end").collect::<Vec<_>>()
        });
        let shown = || pipeline.iter().map(show_request).collect::<Vec<_>>().join("\n");
        assert_eq!(ours, theirs, "replay with {}; the messages differ for\n{}", self.replay, shown());
    }
}

impl Generator {
    /// One pipeline in five only reads. No transaction or watch is open at its end.
    fn pipeline(&mut self) -> Vec<Request> {
        let units_max = self.pick(&PIPELINE_UNITS_MAX);
        let only_reads = self.below(5) == 0;
        let singles = if only_reads { READS } else { SINGLES };
        let mut requests = Vec::new();
        for _ in 0..=self.below(units_max) {
            self.unit_count += 1;
            self.tag = self.tag.map(|_| self.templates.random.below(TAG_COUNT));
            match self.below(12) {
                0 | 1 => self.add_transaction(singles, &mut requests),
                2 => {
                    self.add(&["WATCH $counter", "WATCH $any $any"], &mut requests);
                    (0..self.below(3)).for_each(|_| self.add(singles, &mut requests));
                    match self.below(8) {
                        0 => self.add(&["UNWATCH"], &mut requests),
                        _ => self.add_transaction(singles, &mut requests),
                    }
                }
                3 if !only_reads => self.add(SEQUENCES, &mut requests),
                _ => self.add(singles, &mut requests),
            }
        }
        requests
    }

    fn add_transaction(&mut self, singles: &[&str], requests: &mut Vec<Request>) {
        self.add(&["MULTI"], requests);
        (0..self.below(5)).for_each(|_| self.add(singles, requests));
        let end =
            if self.below(8) == 0 { &["DISCARD", "BLPOP @empty 0 ; EXEC", "MULTI ; EXEC"][..] } else { &["EXEC"] };
        self.add(end, requests);
    }

    /// Adds the requests of one of `templates`.
    fn add(&mut self, templates: &[&str], requests: &mut Vec<Request>) {
        // The requests of a sequence are about the same keys.
        let template = self.pick(templates);
        let tag = self.tag.or_else(|| template.contains(" ; ").then(|| self.below(TAG_COUNT)));
        for part in template.split(" ; ") {
            let request = self.templates.expand(part, b"");
            requests.push(request.into_iter().map(|word| self.resolve(word, tag)).collect());
        }
    }

    fn resolve(&mut self, word: Vec<u8>, tag: Option<usize>) -> Vec<u8> {
        let source = |name: &[u8]| match SCRIPTS.iter().find(|(known, _)| known.as_bytes() == name) {
            Some((_, source)) => (*source).to_owned(),
            None => format!("return {{{}, redis.call('INCR', KEYS[1])}}", self.unit_count),
        };
        match &word[..] {
            [b'l', b'u', b'a', b':', name @ ..] => source(name).into_bytes(),
            [b's', b'h', b'a', b':', name @ ..] => sha1_smol::Sha1::from(source(name)).digest().to_string().into(),
            [mark @ (b'@' | b'%'), name @ ..] => {
                let tag = tag.filter(|_| *mark == b'@').unwrap_or_else(|| self.below(TAG_COUNT));
                [format!("{{{tag}}}").as_bytes(), name].concat()
            }
            _ => word,
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.templates.random.below(limit)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.templates.random.pick(choices)
    }
}
