//! A planned promotion loses nothing and copies nothing. After a forced one, the old source rejoins by a copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::harness::host::VIOLATION;
use crate::harness::launch::restart;
use crate::harness::membership::{operate, status};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{ONE_COPY, catch_up, check_equal, start_standby, url_of, wait_for_trouble};
use crate::harness::transfer::{fail, succeed};
use crate::harness::{Cluster, LIMIT, LONG_WAIT, Reply, eventually, eventually_with_backoff};

const ROUND_TRIP: Duration = Duration::from_millis(40);
const COUNTER_COUNT: usize = 8;
const WRITE_PAUSE: Duration = Duration::from_millis(20);

/// A client that increments one key at whichever side takes writes, and checks every reply.
struct Counter {
    /// The client ends when this is dropped.
    acknowledged: Arc<AtomicU64>,
    client: JoinHandle<()>,
}

#[test]
#[ignore = "long"]
fn counters_are_exact_across_three_planned_promotions_while_leaders_are_killed() {
    let first = Cluster::start(3, &["--groups", "2"]);
    let (_first_relays, first_url) = reach_from_afar(&first);
    let second = start_standby(3, &first_url, &["--groups", "3"]);
    let (_second_relays, second_url) = reach_from_afar(&second);
    let mut sides = [first, second];
    let mut urls = [first_url, second_url];
    let counters: Vec<Counter> = (0..COUNTER_COUNT).map(|number| Counter::start(number, &sides)).collect();
    counters.iter().for_each(Counter::wait_for_writes);
    assert_eq!(catch_up(&sides[1].nodes[0]), ONE_COPY);

    // The groups whose leaders die, at the source and at the standby. Group 0 is the meta group.
    for (era, groups) in [(1_u64, [1, 1]), (2, [0, 2]), (3, [2, 0])] {
        let victims = [0_usize, 1].map(|side| leader_of_group(&sides[side], groups[side]));
        let survivor = (victims[1] + 1) % 3;
        wait_for_reply(&sides[1].nodes[survivor], &format!("STANDBY PROMOTE {}", urls[1]), "OK");
        sides.iter_mut().zip(victims).for_each(|(side, victim)| side.nodes[victim].kill());

        let node = &sides[1].nodes[survivor];
        let promote = || operate(node, &["promote", "--yes", "--url", urls[1].as_str()]);
        eventually_with_backoff(LIMIT, || format!("{:?}\n{}", promote(), node.log_tail()), || promote().is_ok());
        assert_eq!(status(node)["pair"]["era"], era);
        sides.iter_mut().zip(victims).for_each(|(side, victim)| side.nodes[victim].start());
        sides.reverse();
        urls.reverse();
        counters.iter().for_each(Counter::wait_for_writes);
        sides.iter().for_each(Cluster::wait_ready);
        assert_eq!(catch_up(&sides[1].nodes[0]), 0, "slots were copied in era {era}");
    }
    for Counter { acknowledged, client } in counters {
        drop(acknowledged);
        client.join().unwrap();
    }
    assert_eq!(check_equal(&sides[0], &sides[1]), 0);
}

#[test]
#[ignore = "ci"]
fn ci_a_forced_promotion_outlasts_the_flag_and_the_old_source_rejoins_by_discarding_its_keys() {
    let old = Cluster::start(1, &[]);
    wait_for_reply(&old.nodes[0], "SET {t}kept 1", "OK");
    let relay = Relay::start(&old.nodes[0], Duration::ZERO);
    let mut new = start_standby(1, &url_of([relay.address]), &[]);
    relay.cut();
    wait_for_trouble(&new.nodes[0], "cannot reach");
    assert_eq!(say(&old.nodes[0], "SET {t}lost 1"), "OK");
    assert!(say(&new.nodes[0], "STANDBY PROMOTE").contains("use --force"));
    let printed = succeed(&new, &["cluster", "promote", "--force", "--leave-source", "--yes"]);
    assert!(printed.contains("may be missing"), "{printed}");
    assert_eq!(say(&new.nodes[0], "INCR {t}new"), "1");

    relay.lead_to(&old.nodes[0]);
    restart(&mut new.nodes[0]);
    eventually(LONG_WAIT, || new.nodes[0].log(), || new.nodes[0].log().contains("standby-of is ignored"));
    fail(&new, &["cluster", "follow", &url_of([relay.address]), "--discard", "--yes"], "earlier era");
    assert_eq!(say(&new.nodes[0], "INCR {t}new"), "2");

    let url = url_of([new.nodes[0].address()]);
    let read = "MGET {t}kept {t}lost {t}new";
    assert!(operate(&old.nodes[0], &["follow", &url, "--yes"]).is_err());
    assert_eq!(say(&old.nodes[0], read), "1 1 (nil)");
    succeed(&old, &["cluster", "follow", &url, "--discard", "--yes"]);
    assert_eq!(check_equal(&new, &old), ONE_COPY);
    assert_eq!(say(&old.nodes[0], read), "1 (nil) 2");
    assert!(say(&old.nodes[0], "INCR {t}new").starts_with("READONLY"));
}

#[test]
#[ignore = "ci"]
fn ci_a_seal_releases_blocked_workers_and_a_source_that_was_forced_open_ends_the_promotion() {
    let source = Cluster::start(1, &[]);
    // The source is sealed a second before the standby hears of it.
    let relay = Relay::start(&source.nodes[0], Duration::from_secs(2));
    let mut standby = start_standby(1, &url_of([source.nodes[0].address()]), &[]);
    let mut worker = source.nodes[0].connect();
    worker.send_raw(b"BLPOP jobs 0\r\n").unwrap();
    assert_eq!(say(&standby.nodes[0], &format!("STANDBY FOLLOW {}", url_of([relay.address]))), "OK");
    wait_for_reply(&standby.nodes[0], "STANDBY PROMOTE", "OK");
    assert!(format!("{:?}", worker.receive()).contains("READONLY"));
    standby.nodes[0].kill();

    succeed(&source, &["cluster", "promote", "--force", "--yes"]);
    standby.nodes[0].start();
    wait_for_reply(&standby.nodes[0], &format!("STANDBY FOLLOW {}", url_of([source.nodes[0].address()])), "OK");
    let pair = || status(&standby.nodes[0])["pair"].clone();
    eventually(LONG_WAIT, || pair().to_string(), || pair()["era"] == 2 && pair()["promotion"].is_null());
    assert_eq!(say(&source.nodes[0], "SET later 1"), "OK");
    assert_eq!(check_equal(&source, &standby), ONE_COPY);
}

impl Counter {
    fn start(number: usize, sides: &[Cluster; 2]) -> Self {
        let acknowledged = Arc::new(AtomicU64::new(0));
        let mut clients = sides.each_ref().map(Cluster::client);
        let shared = Arc::downgrade(&acknowledged);
        let key = format!("counter:{number}");
        let client = std::thread::spawn(move || {
            let mut unknown_count = 0_u64;
            while let Some(acknowledged) = shared.upgrade() {
                match clients[0].call(&["INCR", key.as_str()]) {
                    Ok(Reply::Integer(value)) => {
                        let value = u64::try_from(value).expect("a count");
                        let next = acknowledged.swap(value, Relaxed) + 1;
                        let possible = next..=next + unknown_count;
                        assert!(possible.contains(&value), "{VIOLATION}{key} is {value}, outside {possible:?}");
                        unknown_count -= value - next;
                    }
                    // An error reply promises that nothing was written.
                    Ok(_) => (),
                    Err(_) => unknown_count += 1,
                }
                // Both sides are tried all the time, so a moment with two primaries shows as a repeated value.
                clients.reverse();
                std::thread::sleep(WRITE_PAUSE);
            }
        });
        Self { acknowledged, client }
    }

    fn wait_for_writes(&self) {
        let goal = self.acknowledged.load(Relaxed) + 2;
        let is_reached = || {
            assert!(!self.client.is_finished(), "a counter was wrong");
            self.acknowledged.load(Relaxed) >= goal
        };
        eventually(LIMIT, || format!("a counter reaches {goal}"), is_reached);
    }
}

/// A relay for each node, and the URL of them all.
fn reach_from_afar(cluster: &Cluster) -> (Vec<Relay>, String) {
    let relays: Vec<Relay> = cluster.nodes.iter().map(|node| Relay::start(node, ROUND_TRIP)).collect();
    let url = url_of(relays.iter().map(|relay| relay.address));
    (relays, url)
}

pub(super) fn leader_of_group(cluster: &Cluster, group: u64) -> usize {
    let find = || -> Option<usize> {
        let status = status(&cluster.nodes[0]);
        let found = status["groups"].as_array()?.iter().find(|found| found["id"] == group)?;
        let leader = status["nodes"].as_array()?.iter().find(|node| node["id"] == found["leader"])?;
        cluster.nodes.iter().position(|node| leader["address"] == node.address().to_string().as_str())
    };
    let mut leader = None;
    let is_found = || {
        leader = find();
        leader.is_some()
    };
    eventually_with_backoff(LONG_WAIT, || format!("group {group} has a leader"), is_found);
    leader.expect("it was found")
}
