//! A load of writes to every type of value, and the check that each acknowledged write is there afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::host::VIOLATION;
use super::length::ByLength;
use super::requests::read;
use super::{Cluster, ClusterClient, Reply};

/// Some checks are writes, which share their syncs if they come together.
const CHECKER_COUNT: usize = 32;
const PAUSE_MS: ByLength<u64> = ByLength { short: 50, long: 20 };

/// A write, a request that finds its trace, and the answer to that. `@` stands for the writer's hash tag, `#` for the
/// number of the round, and `$` for the write's reply.
const WRITES: &[[&str; 3]] = &[
    ["SET @string# #", "GET @string#", "#"],
    ["SETBIT @bits # 1", "GETBIT @bits #", "1"],
    ["PFADD @count #", "PFADD @count #", "0"],
    ["RPUSH @list #", "LREM @list 0 #", "1"],
    ["SADD @set m#", "SISMEMBER @set m#", "1"],
    ["SADD @pool a# b# c# d#", "EXISTS @pool", "1"],
    // Replicas of two releases must draw the same member.
    ["SPOP @pool", "SISMEMBER @pool $", "0"],
    ["ZINCRBY @zset #.5 m#", "ZSCORE @zset m#", "#.5"],
    ["GEOADD @places 10 50 m#", "GEODIST @places m# m#", "0.0000"],
    ["HINCRBY @hash f# #", "HGET @hash f#", "#"],
    ["HSETEX @timed EXAT 7258118400 FIELDS 1 f# v", "HEXPIRETIME @timed FIELDS 1 f#", "7258118400"],
    ["XADD @stream * n #", "XRANGE @stream $ $", "$ n #"],
    ["XGROUP CREATE @stream g# 0 MKSTREAM", "XGROUP DESTROY @stream g#", "1"],
    ["EVAL redis.call('incr',KEYS[1]);redis.call('incr',KEYS[2]) 2 @a# @b#", "MGET @a# @b#", "1 1"],
];

/// One writer for each node. Each returns the requests that find its acknowledged writes, with their answers.
pub struct TypedLoad(Vec<JoinHandle<Vec<[String; 2]>>>);

impl TypedLoad {
    pub fn start(stop: &Arc<AtomicBool>, ports: &[u16]) -> Self {
        let spawn = |writer: usize| {
            let stop = stop.clone();
            let ports = [&ports[writer..], &ports[..writer]].concat();
            std::thread::spawn(move || write(&stop, &ports, writer))
        };
        Self((0..ports.len()).map(spawn).collect())
    }

    /// To be called once `stop` is set.
    pub fn check(self, cluster: &Cluster) {
        let traces: Vec<_> = self.0.into_iter().flat_map(|writer| writer.join().expect("it ends well")).collect();
        let check_share = |share: usize| {
            let mut client = cluster.client();
            for [request, expected] in traces.iter().skip(share).step_by(CHECKER_COUNT) {
                let found = read(cluster, &mut client, &request.split(' ').collect::<Vec<_>>());
                assert_eq!(found.text(), *expected, "{VIOLATION}{request}");
            }
        };
        std::thread::scope(|scope| (0..CHECKER_COUNT).for_each(|share| drop(scope.spawn(move || check_share(share)))));
        assert!(traces.len() > 10 * WRITES.len(), "only {} writes were acknowledged", traces.len());
        println!("{} acknowledged writes of all types, none lost", traces.len());
    }
}

fn write(stop: &AtomicBool, ports: &[u16], writer: usize) -> Vec<[String; 2]> {
    let mut client = ClusterClient::new(ports);
    let mut traces = Vec::new();
    for round in (1..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let fill = |text: &str| text.replace('@', &format!("{{c0:{writer}}}")).replace('#', &round.to_string());
        for [write, request, expected] in WRITES {
            match client.call(&fill(write).split(' ').collect::<Vec<_>>()) {
                Ok(Reply::Error(error)) => assert!(!error.starts_with("ERR"), "{write}: {error}"),
                Ok(reply) => traces.push([request, expected].map(|text| fill(text).replace('$', &reply.text()))),
                // The outcome is unknown, so either is right.
                Err(_) => (),
            }
            std::thread::sleep(Duration::from_millis(PAUSE_MS.get()));
        }
    }
    traces
}
