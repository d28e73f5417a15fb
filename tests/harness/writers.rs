//! Clients that count their keys up while a test breaks the cluster, and the check that no acknowledged write is lost.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::host::VIOLATION;
use super::length::ByLength;
use super::requests::read;
use super::{Cluster, ClusterClient, LONG_WAIT, Reply, eventually};

const CLIENTS: usize = 8;
const KEYS_PER_CLIENT: u64 = 20;

/// What one client's writes came to.
#[derive(Default)]
pub struct Written {
    /// Last value acknowledged per key, and values of unknown outcome after it.
    pub keys: HashMap<String, (u64, Vec<u64>)>,
    pub longest_gap: Duration,
    pub errors: Vec<String>,
    /// Connections that ended with a request on them.
    pub unknown: usize,
}

/// Each client counts up its own keys until told to stop.
pub fn write_until(stop: &Arc<AtomicBool>, ports: &[u16]) -> Vec<std::thread::JoinHandle<Written>> {
    write_at_ease(stop, ports, Duration::from_millis(ByLength { short: 4, long: 0 }.get()))
}

/// The same with a pause after each call.
pub fn write_at_ease(stop: &Arc<AtomicBool>, ports: &[u16], pause: Duration) -> Vec<std::thread::JoinHandle<Written>> {
    let client = |number: usize| {
        let stop = stop.clone();
        let ports = ports.to_vec();
        std::thread::spawn(move || {
            let mut client = ClusterClient::new(&ports);
            let mut written = Written::default();
            let mut last_answer = Instant::now();
            let mut value = 0;
            while !stop.load(Ordering::Relaxed) {
                value += 1;
                let key = format!("c{number}:{}", value % KEYS_PER_CLIENT);
                let entry = written.keys.entry(key.clone()).or_default();
                match client.call(&["SET", &key, &value.to_string()]) {
                    Ok(Reply::Simple(_)) => *entry = (value, Vec::new()),
                    Ok(Reply::Error(text)) => written.errors.push(text),
                    Ok(other) => written.errors.push(format!("{other:?}")),
                    Err(_) => {
                        entry.1.push(value);
                        written.unknown += 1;
                    }
                }
                written.longest_gap = written.longest_gap.max(last_answer.elapsed());
                std::thread::sleep(pause);
                last_answer = Instant::now();
            }
            written
        })
    };
    (0..CLIENTS).map(client).collect()
}

pub fn check_nothing_lost(cluster: &Cluster, all: &[Written]) {
    let mut client = cluster.client();
    for written in all {
        for (key, (acknowledged, unknown)) in &written.keys {
            let found: u64 = match client.call(&["GET", key]).expect("answers") {
                Reply::Bulk(value) => String::from_utf8_lossy(&value).parse().expect("a number was written"),
                Reply::Null => 0,
                other => panic!("{key} cannot be read: {other:?}"),
            };
            assert!(
                found == *acknowledged || unknown.contains(&found),
                "{VIOLATION}{key} is {found}, acknowledged was {acknowledged}, unknown {unknown:?}"
            );
        }
    }
}

/// Waits until every client has gone through all its keys once more.
pub fn wait_for_writes(cluster: &Cluster) {
    let mut client = cluster.client();
    let mut progress =
        |number| read(cluster, &mut client, &["GET", &format!("c{number}:1")]).text().parse().unwrap_or(0);
    let before: Vec<u64> = (0..CLIENTS).map(&mut progress).collect();
    for (number, before) in before.into_iter().enumerate() {
        // The first round was already under way.
        let goal = before + 2 * KEYS_PER_CLIENT;
        eventually(LONG_WAIT, || format!("client {number} counts to {goal}"), || progress(number) >= goal);
    }
}
