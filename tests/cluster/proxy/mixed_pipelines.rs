//! Through a proxy, pipelines that mix plain commands, scripts, transactions and PUBLISH keep exact counters while leaders
//! are killed. `KVORUM_MIXED_KILLS` sets the number of kills.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::harness::host::VIOLATION;
use crate::harness::membership::wait_linked;
use crate::harness::plain_load::WAIT_MAX;
use crate::harness::proxies::prepare_proxy;
use crate::harness::pushes::{next, subscriber};
use crate::harness::queries::{say, wait_for_reply, wait_ready};
use crate::harness::random::Random;
use crate::harness::{Cluster, Connection, Node, encode, eventually};

const KILL_COUNT: usize = 3;
const CLIENT_COUNT: usize = 3;
/// Each client has so many counters of its own, whose values it knows, and all clients share one more.
const OWN_COUNTER_COUNT: usize = 3;
const SHARED_COUNTER: &str = "shared";
const PIPELINE_CALLS_MAX: usize = 24;

const INCREMENT: &str = "local n = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], n) return n";
const READ: &str = "return redis.call('GET', KEYS[1])";
const LIBRARY: &str =
    "#!lua name=mixed\nredis.register_function('increment', function(keys) return redis.call('INCR', keys[1]) end)";

/// What a reply must be.
#[derive(Debug)]
enum Expected {
    Text(String),
    /// The shared counter behind an increment, which is above all that the connection has seen of it.
    SharedIncrement,
    SharedRead,
}

struct Client {
    name: usize,
    connection: Connection,
    subscriber: Connection,
    random: Random,
    counters: [u64; OWN_COUNTER_COUNT],
    /// The highest value of the shared counter that this client has seen, and the replies to its increments.
    shared_seen: u64,
    shared_replies: Vec<u64>,
    message_count: u64,
}

/// Ends the clients, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

#[test]
#[ignore = "long"]
fn mixed_pipelines_keep_exact_counters_through_a_proxy_while_leaders_are_killed() {
    check_through_kills("1");
}

#[test]
#[ignore = "long"]
fn mixed_pipelines_keep_exact_counters_through_a_proxy_while_leaders_of_several_groups_are_killed() {
    check_through_kills("3");
}

fn check_through_kills(groups: &str) {
    let mut cluster = Cluster::start(3, &["--cluster-enabled", "no", "--groups", groups]);
    wait_linked(&cluster);
    let mut proxy = prepare_proxy(&cluster, &[]);
    proxy.replace_flag("--park-ms-max", "30000");
    proxy.start();
    wait_ready(&proxy);
    assert_eq!(proxy.ask(&["FUNCTION", "LOAD", LIBRARY]).text(), "mixed");
    wait_for_reply(&proxy, &format!("SET {SHARED_COUNTER} 0"), "OK");
    let mut clients: Vec<_> = (0..CLIENT_COUNT).map(|name| Client::connect(name, &proxy)).collect();
    let stop = AtomicBool::new(false);
    let pipeline_counts = [(); CLIENT_COUNT].map(|()| AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        let stop = &stop;
        let spawn = |(client, count)| scope.spawn(move || Client::run(client, count, stop));
        let threads: Vec<_> = clients.iter_mut().zip(&pipeline_counts).map(spawn).collect();
        let wait_served = || {
            let counts = || pipeline_counts.each_ref().map(|count| count.load(Ordering::Relaxed));
            let before = counts();
            let is_served = || {
                assert!(!threads.iter().any(|thread| thread.is_finished()), "a client has failed");
                counts().iter().zip(before).all(|(now, before)| *now > before + 3)
            };
            eventually(WAIT_MAX, || format!("every client is served\n{}", proxy.log()), is_served);
        };
        for _ in 0..std::env::var("KVORUM_MIXED_KILLS").map_or(KILL_COUNT, |count| count.parse().expect("a number")) {
            wait_served();
            let leader = cluster.leader_of(SHARED_COUNTER);
            cluster.nodes[leader].kill();
            wait_served();
            cluster.nodes[leader].start();
            wait_linked(&cluster);
        }
        wait_served();
    });

    let mut replies: Vec<u64> = clients.iter().flat_map(|client| client.shared_replies.clone()).collect();
    replies.sort_unstable();
    let gap = replies.iter().zip(1..).find(|(reply, expected)| *reply != expected);
    assert_eq!(gap, None, "{VIOLATION}an increment of the shared counter was lost or done twice");
    assert_eq!(say(&proxy, &format!("GET {SHARED_COUNTER}")), replies.len().to_string(), "{VIOLATION}");
    for client in &clients {
        for (counter, value) in client.counters.iter().enumerate() {
            assert_eq!(say(&proxy, &format!("GET {}", client.key(counter))), value.to_string(), "{VIOLATION}");
        }
    }
}

impl Client {
    fn connect(name: usize, proxy: &Node) -> Self {
        let connection = proxy.connect();
        let subscriber = subscriber(proxy, "subscribe", &format!("news{name}"));
        [&connection, &subscriber].into_iter().for_each(|connection| connection.set_timeout(WAIT_MAX));
        let random = Random::new(name as u64);
        let counters = [0; OWN_COUNTER_COUNT];
        let shared_replies = Vec::new();
        let client =
            Self { name, connection, subscriber, random, counters, shared_seen: 0, shared_replies, message_count: 0 };
        (0..OWN_COUNTER_COUNT)
            .for_each(|counter| wait_for_reply(proxy, &format!("SET {} 0", client.key(counter)), "OK"));
        client
    }

    fn key(&self, counter: usize) -> String {
        format!("counter:{}:{counter}", self.name)
    }

    fn run(&mut self, pipeline_count: &AtomicU64, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            let mut bytes = Vec::new();
            let mut expected = Vec::new();
            let first_message = self.message_count + 1;
            (0..=self.random.below(PIPELINE_CALLS_MAX)).for_each(|_| self.add_call(&mut bytes, &mut expected));
            self.connection.send_raw(&bytes).expect("the proxy reads");
            expected.iter().for_each(|expected| self.check_reply(expected, &bytes));
            // The subscriber is on the publisher's own proxy, so the loss of a server costs it no message.
            for number in first_message..=self.message_count {
                assert_eq!(next(&mut self.subscriber), format!("message news{} {number}", self.name), "{VIOLATION}");
            }
            pipeline_count.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn add_call(&mut self, bytes: &mut Vec<u8>, expected: &mut Vec<Expected>) {
        let form = self.random.below(9);
        let counter = self.random.below(OWN_COUNTER_COUNT + 1);
        let key = &if counter < OWN_COUNTER_COUNT { self.key(counter) } else { SHARED_COUNTER.to_owned() };
        let text = |text: &str| Expected::Text(text.to_owned());
        let (words, increments): (&[&str], bool) = match form {
            0 | 1 | 4 => (&["INCR", key], true),
            2 => (&["EVAL", INCREMENT, "1", key], true),
            3 => (&["FCALL", "increment", "1", key], true),
            5 | 6 => (&["GET", key], false),
            7 => (&["EVAL_RO", READ, "1", key], false),
            _ => {
                self.message_count += 1;
                bytes.extend(encode(&["PUBLISH", &format!("news{}", self.name), &self.message_count.to_string()]));
                return expected.push(text("1"));
            }
        };
        if matches!(form, 4 | 5) {
            bytes.extend([encode(&["MULTI"]), encode(words), encode(&["EXEC"])].concat());
            expected.extend([text("OK"), text("QUEUED")]);
        } else {
            bytes.extend(encode(words));
        }
        expected.push(match self.counters.get_mut(counter) {
            Some(value) => {
                *value += u64::from(increments);
                text(&value.to_string())
            }
            None if increments => Expected::SharedIncrement,
            None => Expected::SharedRead,
        });
    }

    fn check_reply(&mut self, expected: &Expected, pipeline: &[u8]) {
        let reply = self.connection.receive().expect("the proxy answers and keeps the connection").text();
        let seen = self.shared_seen;
        let number = reply.parse::<u64>().ok();
        let is_right = match expected {
            Expected::Text(text) => reply == *text,
            Expected::SharedIncrement => number > Some(seen),
            Expected::SharedRead => number >= Some(seen),
        };
        let shown = pipeline.escape_ascii();
        assert!(is_right, "{VIOLATION}{reply} is not {expected:?}; the shared counter was {seen}; in {shown}");
        if let (Expected::SharedIncrement | Expected::SharedRead, Some(number)) = (expected, number) {
            self.shared_seen = number;
            self.shared_replies.extend(matches!(expected, Expected::SharedIncrement).then_some(number));
        }
    }
}

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
