//! Three nodes and a proxy, each within a limit of its own. Every wait here also checks that all of them live.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::load::{Load, Policy};
use super::recorder::Recorder;
use crate::harness::cgroup::{Cgroup, check_within_limit};
use crate::harness::copies::field;
use crate::harness::flags::PLAIN;
use crate::harness::host::VIOLATION;
use crate::harness::length::ByLength;
use crate::harness::membership::applied_indexes;
use crate::harness::metrics::check_bounds;
use crate::harness::proxies::prepare_proxy;
use crate::harness::queries::{call, say};
use crate::harness::standby::{catch_up, url_of};
use crate::harness::transfer::digests_of;
use crate::harness::{Cluster, KVORUM, LIMIT, Node, eventually_with_backoff};

pub const NODE_COUNT: usize = 3;
/// The values that first fill a cluster.
pub const FILL_BYTES: usize = 4096;
const PROXY_LIMIT_MIB: u64 = 128;
const STEP_WAIT: ByLength<Duration> = ByLength { short: LIMIT, long: Duration::from_secs(1800) };

/// Prints its figures when it is dropped, and after a failure also the state of each process.
pub struct Site {
    pub load: Load,
    proxy: Node,
    pub cluster: Cluster,
    standby: Option<Cluster>,
    pub limit_bytes: u64,
    pub seed: u64,
    recorders: Vec<Recorder>,
    step: String,
    started: Instant,
}

impl Site {
    /// With nothing started.
    pub fn prepare(limit_mib: u64, policy: Policy, flags: &str) -> Self {
        let flags = format!("--maxmemory-policy {} {flags} {}", policy.name(), variable("FLAGS", String::new()));
        let seed = variable("SEED", 1);
        println!("KVORUM_SOAK_SEED={seed}, {limit_mib} MiB, {flags}");
        let flags: Vec<&str> = flags.split_whitespace().collect();
        let mut cluster = Cluster::prepare(NODE_COUNT, &[PLAIN, &flags].concat());
        let mut proxy = prepare_proxy(&cluster, &[]);
        let mut addresses = Vec::new();
        for (node, mib) in cluster.nodes.iter_mut().map(|node| (node, limit_mib)).chain([(&mut proxy, PROXY_LIMIT_MIB)])
        {
            let cgroup = Cgroup::new(mib);
            node.cgroup = Some(if variable("HALF_CORE", false) { cgroup.with_half_a_core() } else { cgroup });
            node.program[0] = variable("BINARY", KVORUM.to_owned());
            addresses.push(node.address());
        }
        let started = Instant::now();
        let recorders = addresses.iter().map(|address| Recorder::start(*address, started)).collect();
        let load = Load::new(addresses, policy, seed);
        let step = "start".to_owned();
        Self { load, proxy, cluster, standby: None, limit_bytes: limit_mib << 20, seed, recorders, step, started }
    }

    pub fn start(limit_mib: u64, policy: Policy, flags: &str) -> Self {
        let mut site = Self::prepare(limit_mib, policy, flags);
        site.processes().for_each(Node::start);
        site.wait_ready();
        site
    }

    /// Starts a standby of one node, with the same limit as the source's nodes.
    pub fn attach_standby(&mut self, flags: &str) {
        let url = url_of(self.cluster.nodes.iter().map(Node::address));
        let flags = format!("--standby-of {url} --maxmemory-policy {} {flags}", self.load.policy.name());
        let flags: Vec<&str> = flags.split_whitespace().collect();
        let node = &mut self.standby.insert(Cluster::prepare(1, &[PLAIN, &flags[..]].concat())).nodes[0];
        node.cgroup = Some(Cgroup::new(self.limit_bytes >> 20));
        node.program[0] = variable("BINARY", KVORUM.to_owned());
        node.start();
    }

    /// The nodes, and then the proxy.
    pub fn processes(&mut self) -> impl Iterator<Item = &mut Node> {
        self.cluster.nodes.iter_mut().chain([&mut self.proxy])
    }

    pub fn proxy(&self) -> &Node {
        &self.proxy
    }

    /// Prints the figures of the step that ends.
    pub fn begin(&mut self, step: &str) {
        let peaks: Vec<u64> =
            self.processes().flat_map(|node| &node.cgroup).map(|own| own.peak_bytes() >> 20).collect();
        let seconds = self.started.elapsed().as_secs_f64();
        let ended = std::mem::replace(&mut self.step, step.to_owned());
        println!("{seconds:6.1} s  {ended}: {}, peaks so far {peaks:?} MiB", self.load.take_step());
    }

    pub fn wait(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let holds = || {
            let holds = condition(self);
            self.processes().for_each(check_within_limit);
            self.standby.iter_mut().flat_map(|standby| &mut standby.nodes).for_each(check_within_limit);
            self.load.check();
            holds
        };
        eventually_with_backoff(STEP_WAIT.get(), || what.to_owned(), holds);
    }

    pub fn wait_ready(&mut self) {
        self.wait("all are ready", |site| {
            site.processes().all(|node| node.ask_http("/readyz").starts_with("HTTP/1.0 200"))
        });
    }

    /// Until the load has written so much in all.
    pub fn wait_for_written(&mut self, bytes: u64) {
        self.wait("the writes go on", |site| site.load.written_bytes() >= bytes);
    }

    /// Starts the load with this size of values, and waits until it has written `percent` of the limit.
    pub fn write(&mut self, value_bytes: usize, percent: u64) {
        self.begin(&format!("values of {value_bytes} B"));
        self.load.run(value_bytes);
        self.wait_for_written(self.load.written_bytes() + self.limit_bytes * percent / 100);
    }

    /// Runs a fault, and waits for its end. The waits of the writes beside it are reported apart.
    pub fn with_fault(&mut self, fault: impl FnOnce(&mut Self)) {
        self.wait_ready();
        self.load.shared.fault_edges.fetch_add(1, Relaxed);
        fault(self);
        // A node that was paused says that it is ready before it learns how far it is behind.
        let goals: Vec<_> = self.cluster.nodes.iter().flat_map(applied_indexes).collect();
        self.wait("all have caught up", |site| {
            let mut states = site.cluster.nodes.iter().map(applied_indexes);
            states.all(|applied| goals.iter().all(|(group, goal)| applied.get(group) >= Some(goal)))
        });
        self.wait_ready();
        self.load.shared.fault_edges.fetch_add(1, Relaxed);
    }

    pub fn key_count(&mut self) -> u64 {
        let mut count = None;
        self.wait("the keys are counted", |site| {
            count = say(&site.proxy, "DBSIZE").parse().ok();
            count.is_some()
        });
        count.expect("they were counted")
    }

    /// Bytes of keys and values per byte of the limit, while all values have [`FILL_BYTES`].
    pub fn payload_share(&mut self) -> f64 {
        let share = (self.key_count() * (super::load::KEY_BYTES + FILL_BYTES) as u64) as f64 / self.limit_bytes as f64;
        println!("payload per byte of the limit: {share:.2}");
        share
    }

    /// Staying alive by evicting nearly everything, or by resetting a group, does not count.
    pub fn check_not_emptied(&self) {
        let used = |node| field(&call(node, &["INFO", "memory"]), "used_memory").parse::<u64>().ok();
        let used_bytes = self.cluster.nodes.iter().filter_map(used).max().unwrap_or(0);
        assert!(used_bytes >= self.limit_bytes / 4, "{VIOLATION}only {} MiB of data are left", used_bytes >> 20);
    }

    /// Ends the load. The replicas must agree, also after each node has restarted within its limit.
    pub fn finish(mut self) {
        self.begin("digests");
        self.wait("the writers end", |site| site.load.try_stop());
        self.wait_for_equal_digests();
        for node in 0..NODE_COUNT {
            self.check_bounds();
            self.begin(&format!("restart of node {node} without load"));
            self.with_fault(|site| {
                site.cluster.nodes[node].kill();
                site.cluster.nodes[node].start();
            });
        }
        self.begin("digests and acknowledged writes");
        self.load.check_acknowledged(&self.proxy);
        self.wait_for_equal_digests();
        self.check_not_emptied();
        self.wait(&format!("{VIOLATION}the standby equals its source"), |site| {
            site.standby.as_ref().is_none_or(|standby| {
                println!("the standby has copied {} slots", catch_up(&standby.nodes[0]));
                digests_of(standby) == digests_of(&site.cluster)
            })
        });
        self.check_bounds();
    }

    /// A restart clears the counter, so this is also called before each one.
    pub fn check_bounds(&self) {
        let standby = self.standby.iter().flat_map(|standby| &standby.nodes);
        self.cluster.nodes.iter().chain(standby).for_each(check_bounds);
    }

    fn wait_for_equal_digests(&mut self) {
        self.wait(&format!("{VIOLATION}the replicas' digests agree"), |site| {
            let digests: BTreeSet<String> =
                site.cluster.nodes.iter().map(|node| call(node, &["DEBUG", "DIGEST"])).collect();
            digests.len() == 1 && digests.iter().all(|digest| digest.bytes().all(|byte| byte.is_ascii_hexdigit()))
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let has_failed = std::thread::panicking();
        if has_failed {
            println!("FAILED in step \"{}\" with KVORUM_SOAK_SEED={}", self.step, self.seed);
        }
        self.begin("end");
        println!("{}", self.load.summary());
        for node in self.standby.iter().flat_map(|standby| &standby.nodes) {
            println!("standby: {}", node.cgroup.as_ref().map(Cgroup::summary).unwrap_or_default());
        }
        let recorded: Vec<String> = self.recorders.iter().map(Recorder::text).collect();
        for (number, node) in self.processes().enumerate() {
            let summary = node.cgroup.as_ref().map(Cgroup::summary).unwrap_or_default();
            println!("{} {number} at port {}: {summary}", node.program[1], node.port);
            if has_failed {
                print!("{}", recorded[number]);
                let memory = say(node, "INFO memory");
                let info = say(node, "INFO");
                let groups = info.lines().filter(|line| line.starts_with("group_") || line.starts_with("evicted_"));
                let fields: Vec<&str> = memory.lines().filter(|line| !line.contains("_human")).chain(groups).collect();
                let readiness = node.ask_http("/readyz");
                println!(
                    "{}\n{}\n{}\n",
                    fields.join(" "),
                    readiness.lines().last().unwrap_or_default(),
                    node.log_tail()
                );
            }
        }
    }
}

/// The value of `KVORUM_SOAK_` and this name.
pub fn variable<T: FromStr>(name: &str, default: T) -> T {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("KVORUM_SOAK_{name} cannot be {text}"));
    std::env::var(format!("KVORUM_SOAK_{name}")).map_or(default, parse)
}
