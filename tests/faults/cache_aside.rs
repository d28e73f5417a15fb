//! A cache with early fills, whose leaders are killed and cut off under fills, overwrites and deletions.
//!
//! `KVORUM_CACHE_FAULTS` is the number of those faults (100).

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::cached_key::{CacheRequest, CachedKey, Failures};
use super::nodes::{FOUNDERS, Nodes};
use super::run::{from_environment, seed};
use crate::harness::host::VIOLATION;
use crate::harness::metrics::metric_at;
use crate::harness::queries::{say, wait_node_ready};
use crate::harness::random::Random;
use crate::harness::{Connection, LONG_WAIT, Node, Reply, eventually};

const CLIENTS: u64 = 6;
const KEYS_PER_CLIENT: usize = 20;
/// A client that hears nothing for so long goes to another node.
const PATIENCE: Duration = Duration::from_millis(300);
/// Replies between two faults.
const CALM_REPLIES: u64 = 300;
/// A busy machine can make a leader fail at any time, so every fill may vanish. The simulation checks when it may.
const ANY_FAILURES: Failures = Failures { at_start: 0, at_end: 1 };

#[derive(Default)]
struct Progress {
    reply_count: AtomicU64,
    is_over: AtomicBool,
}

/// Ends the clients, also when the test fails.
struct Ending<'a>(&'a Progress);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
    }
}

fn run_client(addresses: &[SocketAddr], seed: u64, progress: &Progress) {
    let mut random = Random::new(seed);
    let new_key = |random: &mut Random| CachedKey::new(format!("cached{}", random.next()));
    let mut keys: Vec<_> = (0..KEYS_PER_CLIENT).map(|_| new_key(&mut random)).collect();
    while !progress.is_over.load(Relaxed) {
        let Ok(mut connection) = Connection::open_at(addresses[random.below(addresses.len())]) else { continue };
        connection.set_timeout(PATIENCE);
        for _ in 0..100 {
            let key = &mut keys[random.below(KEYS_PER_CLIENT)];
            let request = key.next_request(random.next());
            let words = key.words(&request);
            let read = match connection.call(&words.iter().map(String::as_str).collect::<Vec<_>>()) {
                Ok(Reply::Error(_)) => break,
                Ok(reply) => matches!(reply, Reply::Bulk(_)).then(|| reply.text()),
                Err(_) => {
                    // The write may happen yet.
                    if !matches!(request, CacheRequest::Get) {
                        *key = new_key(&mut random);
                    }
                    break;
                }
            };
            key.note(request, read, ANY_FAILURES).unwrap_or_else(|finding| panic!("{VIOLATION}{finding}"));
            progress.reply_count.fetch_add(1, Relaxed);
        }
    }
}

fn leads(node: &Node) -> bool {
    say(node, "INFO everything").lines().any(|line| line.starts_with("group_1:") && line.contains("role=leader"))
}

#[test]
#[ignore = "long"]
fn no_read_is_stale_while_a_caches_leaders_are_killed_and_cut_off() {
    let seed = seed();
    let mut nodes = Nodes::kvorum_as_cache();
    let addresses = nodes.addresses();
    let progress = Progress::default();
    let mut early_count = 0;
    std::thread::scope(|scope| {
        let _ending = Ending(&progress);
        let addresses = &addresses;
        let progress = &progress;
        let run = |number| scope.spawn(move || run_client(addresses, seed + number, progress));
        let clients: Vec<_> = (0..CLIENTS).map(run).collect();
        let pass = || {
            let goal = progress.reply_count.load(Relaxed) + CALM_REPLIES;
            let has_failed = || clients.iter().any(|client| client.is_finished());
            eventually(
                LONG_WAIT,
                || "clients are served".to_owned(),
                || progress.reply_count.load(Relaxed) > goal || has_failed(),
            );
            assert!(!has_failed(), "a client has failed");
        };
        for round in 0..from_environment("KVORUM_CACHE_FAULTS").unwrap_or(100) {
            // A restarted node has to get its keys back before the cluster can spare another.
            nodes.nodes.iter().for_each(wait_node_ready);
            pass();
            let Some(leader) = nodes.nodes.iter().position(leads) else { continue };
            early_count += metric_at(addresses[leader], "kvorum_early_fills_total").unwrap_or(0);
            let others = (0..FOUNDERS).filter(|other| *other != leader);
            let links: Vec<_> = others.clone().flat_map(|other| [(leader, other), (other, leader)]).collect();
            let net = nodes.net.as_ref().filter(|_| round % 2 == 1);
            match net {
                Some(net) => net.cut(&links),
                None => nodes.nodes[leader].kill(),
            }
            eventually(
                LONG_WAIT,
                || {
                    format!(
                        "another node leads in round {round}\n{}",
                        nodes.nodes.iter().map(Node::log_tail).collect::<String>()
                    )
                },
                || others.clone().any(|other| leads(&nodes.nodes[other])),
            );
            pass();
            match net {
                Some(net) => net.mend(&links),
                None => nodes.nodes[leader].start(),
            }
        }
    });
    assert!(early_count > 0, "no fill was early");
}
