//! The processes of one seed, and the checks that look at them instead of at a client's replies.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::evictions::NOTIFICATIONS;
use super::families::LIBRARY;
use super::notifications::Subscribers;
use super::plan::{LONE_NODE, Plan, SPREAD_PREFIX, variable};
use crate::harness::cgroup::Cgroup;
use crate::harness::copies::{assert_equal, await_copy, follow};
use crate::harness::flags::PLAIN;
use crate::harness::host::VIOLATION;
use crate::harness::key_events::ALL_EVENTS;
use crate::harness::metrics::check_bounds;
use crate::harness::oracle::{Oracle, Version};
use crate::harness::proxies::prepare_proxy;
use crate::harness::queries::{call, say};
use crate::harness::shim::Shim;
use crate::harness::spilling::let_spill;
use crate::harness::standby::{ONE_COPY, catch_up, catches_up_unless_too_small, differing_keys, url_of};
use crate::harness::transfer::{Digests, digests_in, kvorum};
use crate::harness::{Cluster, Connection, LIMIT, LONG_WAIT, Node, eventually_with_backoff, holds_within};

const PROXY_LIMIT_MIB: u64 = 128;
/// The least `spill-max` that a node accepts.
const SPILL_MIB_MIN: usize = 128;
/// The link to a follower never breaks because the follower is slow.
const ORACLE_FLAGS: [&str; 6] = [
    "--repl-diskless-sync-delay",
    "0",
    "--repl-backlog-size",
    "512mb",
    "--client-output-buffer-limit",
    "replica 0 0 0",
];
const INDEXES: [&str; 2] = [
    "FT.CREATE swarm ON HASH SCHEMA a TEXT b TAG c NUMERIC m1 TEXT f0 TAG",
    "FT.CREATE chunks ON JSON SCHEMA $.title AS title TEXT \
     $.chunks[*].v AS v VECTOR SVS-VAMANA 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2",
];

pub struct Site<'a> {
    pub plan: &'a Plan,
    pub proxy: Option<Node>,
    pub standby: Option<Cluster>,
    /// A further server, while an event has it in the cluster.
    pub visitor: Option<Node>,
    pub cluster: Cluster,
    oracle: Reference,
    /// The port of the process that an event has killed, until it runs again.
    pub killed: Option<u16>,
    pub subscribers: Subscribers,
    /// Is loaded into the node with the slow disk.
    shim: Option<Shim>,
}

/// The server whose replies are right by definition.
enum Reference {
    Real(Oracle),
    LoneNode(Cluster),
}

impl<'a> Site<'a> {
    /// With only the oracle started. A lone node stands in for an oracle that is not installed.
    pub fn prepare(plan: &'a Plan) -> Self {
        let real = (plan.oracle != LONE_NODE).then(|| Oracle::start_known(&plan.oracle, &ORACLE_FLAGS)).flatten();
        let oracle = real.map_or_else(|| Reference::LoneNode(start_lone_node(plan)), Reference::Real);
        let mut cluster = prepare_cluster(plan, plan.cluster.nodes, plan.cluster.groups, &[]);
        let shim = plan.slow_disk.as_ref().and_then(|slow| {
            let shim = Shim::build(cluster.directory(), "slow-disk")?;
            shim.load_without_undo_into(&mut cluster.nodes[slow.node]);
            Some(shim)
        });
        let mut proxy = plan.has_proxy.then(|| prepare_proxy(&cluster, &[]));
        if let Some(proxy) = &mut proxy {
            proxy.program[0].clone_from(&plan.binary);
            proxy.cgroup = plan.memory.limit_mib.map(|_| Cgroup::new(PROXY_LIMIT_MIB));
        }
        Self {
            plan,
            proxy,
            standby: None,
            visitor: None,
            cluster,
            oracle,
            killed: None,
            subscribers: Subscribers::default(),
            shim,
        }
    }

    pub fn start(&mut self) {
        self.processes().for_each(Node::start);
        self.wait_ready();
        let load = ["FUNCTION", "LOAD", LIBRARY];
        let loaded = Connection::open_at(self.oracle_address()).and_then(|mut oracle| oracle.call(&load));
        assert_eq!(loaded.expect("the oracle answers").text(), "swarm");
        if !self.follows() {
            assert_eq!(call(&self.cluster.nodes[0], &load), "swarm");
        }
    }

    /// Sets what a cluster that follows a Redis must not have yet.
    pub fn open_for_writes(&mut self) {
        let node = &self.cluster.nodes[0];
        if let Some(mib) = self.plan.memory.maxmemory_mib {
            // The protected keys of a followed Redis can exceed that size alone, and would leave the cache no room.
            let protected_bytes = self.plan.memory.cache_list.and_then(|_| info_number(node, "protected_bytes"));
            let bytes = ((mib as u64) << 20) + protected_bytes.unwrap_or(0);
            assert_eq!(say(node, &format!("CONFIG SET maxmemory {bytes}")), "OK");
        }
        if self.plan.cluster.has_index {
            for index in INDEXES {
                assert_eq!(say(node, index), "OK");
            }
        }
    }

    /// Does nothing unless the seed has drawn a slow disk.
    pub fn slow_disk_down(&self) {
        if let Some((shim, slow)) = self.shim.as_ref().zip(self.plan.slow_disk.as_ref()) {
            shim.slow_syncs(slow.sync_time);
        }
    }

    pub fn speed_disk_up(&self) {
        if let Some(shim) = &self.shim {
            shim.slow_syncs(Duration::ZERO);
        }
    }

    pub fn start_standby(&mut self) {
        let Some(plan) = &self.plan.standby else { return };
        let url = url_of(self.cluster.nodes.iter().map(Node::address));
        self.standby.insert(prepare_cluster(self.plan, 1, plan.groups, &["--standby-of", &url])).nodes[0].start();
    }

    pub fn start_visitor(&mut self) -> &Node {
        let member = self.cluster.nodes[0].address().to_string();
        let mut flags = node_flags(self.plan, self.plan.cluster.groups);
        flags.extend(["--join".to_owned(), member]);
        self.cluster.add(&flags.iter().map(String::as_str).collect::<Vec<_>>());
        let visitor = self.visitor.insert(self.cluster.nodes.pop().expect("it was added"));
        equip(visitor, self.plan, 0);
        visitor.start();
        visitor
    }

    pub fn oracle_address(&self) -> SocketAddr {
        match &self.oracle {
            Reference::Real(oracle) => ([127, 0, 0, 1], oracle.port()).into(),
            Reference::LoneNode(cluster) => cluster.nodes[0].address(),
        }
    }

    /// `None` for the lone node.
    pub fn oracle_version(&self) -> Option<Version> {
        self.real_oracle().map(Oracle::version)
    }

    pub fn follows(&self) -> bool {
        self.plan.follows && self.real_oracle().is_some()
    }

    pub fn start_following(&self) {
        follow(&self.cluster.nodes[0], self.oracle_address().port());
    }

    /// The followed Redis must take no writes meanwhile, and none of its keys may be about to expire.
    pub fn cut_over(&mut self) {
        let oracle = self.real_oracle().expect("only a real oracle is followed");
        await_copy(&self.cluster.nodes[0], &mut oracle.connect());
        // In cluster mode, only a proxy reads all keys.
        let mut reader = prepare_proxy(&self.cluster, &[]);
        reader.program[0].clone_from(&self.plan.binary);
        reader.start();
        eventually_with_backoff(LIMIT, || reader.log(), || is_ready(&reader));
        assert_equal(oracle, &reader);
        reader.stop();
        assert_eq!(say(&self.cluster.nodes[0], "REPLICAOF NO ONE"), "OK");
        let is_primary = |node: &mut Node| say(node, "ROLE").starts_with("master");
        self.wait("the cut-over is known", |site| site.cluster.nodes.iter_mut().chain(&mut site.proxy).all(is_primary));
    }

    /// The nodes, the proxy, the standby and the visitor.
    pub fn processes(&mut self) -> impl Iterator<Item = &mut Node> {
        let standby = self.standby.iter_mut().flat_map(|standby| &mut standby.nodes);
        self.cluster.nodes.iter_mut().chain(&mut self.proxy).chain(standby).chain(&mut self.visitor)
    }

    pub fn check_alive(&mut self) {
        let killed = self.killed;
        for node in self.processes().filter(|node| Some(node.port) != killed) {
            let limits = node.cgroup.as_ref().map(Cgroup::summary).unwrap_or_default();
            let was_exceeded = node.cgroup.as_ref().is_some_and(Cgroup::was_exceeded);
            assert!(
                !node.has_ended() && !was_exceeded,
                "{VIOLATION}the process at port {} has died {limits}",
                node.port
            );
        }
    }

    /// Every wait also checks that all processes live.
    pub fn wait(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let holds = || {
            self.check_alive();
            condition(self)
        };
        eventually_with_backoff(LIMIT, || what.to_owned(), holds);
    }

    /// A standby is not ready while it copies, so it is left out.
    pub fn wait_ready(&mut self) {
        self.wait("all are ready", |site| site.cluster.nodes.iter().chain(&site.proxy).all(is_ready));
    }

    /// How many keys the nodes have evicted since they started.
    pub fn evicted_count(&self) -> u64 {
        self.cluster.nodes.iter().filter_map(|node| info_number(node, "evicted_keys")).sum()
    }

    /// No client may write meanwhile.
    pub fn check_copies(&mut self, has_had_fault: bool) {
        let is_digest = |text: &String| text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let mut digests = BTreeSet::new();
        let replicas_agree = holds_within(LONG_WAIT, || {
            self.check_alive();
            digests = self.cluster.nodes.iter().map(|node| call(node, &["DEBUG", "DIGEST"])).collect();
            digests.len() == 1 && digests.iter().all(is_digest)
        });
        assert!(replicas_agree, "{VIOLATION}the replicas differ: {digests:?}");

        let Some(standby) = &self.standby else { return };
        if self.plan.is_standby_below_margin() && !catches_up_unless_too_small(&standby.nodes[0]) {
            return println!("the standby says that it is too small");
        }
        let mut copied_slots = 0;
        let mut keys = Vec::new();
        // Keys may still expire or be evicted between the two backups.
        let standby_agrees = holds_within(LONG_WAIT, || {
            copied_slots = catch_up(&standby.nodes[0]);
            keys = match (back_up(&self.cluster), back_up(standby)) {
                (Ok(source), Ok(standby)) => differing_keys(&source, &standby),
                (Err(error), _) | (_, Err(error)) => vec![error],
            };
            keys.is_empty()
        });
        assert!(standby_agrees, "{VIOLATION}the standby differs in {keys:?}");
        assert!(has_had_fault || copied_slots == ONE_COPY, "{VIOLATION}the standby has copied {copied_slots} slots");
    }

    pub fn check_logs(&mut self) {
        self.check_alive();
        for node in self.processes() {
            check_bounds(node);
            let log = node.log();
            let errors: Vec<&str> = log.lines().filter(|line| line.contains(" ERROR ")).collect();
            assert!(errors.is_empty(), "{VIOLATION}the process at port {} has logged {errors:#?}", node.port);
        }
    }

    fn real_oracle(&self) -> Option<&Oracle> {
        match &self.oracle {
            Reference::Real(oracle) => Some(oracle),
            Reference::LoneNode(_) => None,
        }
    }
}

/// The digests of what the cluster serves now, or the error of `kvorum backup`.
pub fn back_up(cluster: &Cluster) -> Result<Digests, String> {
    let output = kvorum(cluster, &["backup", "-"]).output().expect("the binary runs");
    if output.status.success() {
        Ok(digests_in(&output.stdout))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

fn is_ready(node: &Node) -> bool {
    node.ask_http("/readyz").starts_with("HTTP/1.0 200")
}

fn prepare_cluster(plan: &Plan, nodes: usize, groups: usize, further: &[&str]) -> Cluster {
    let flags = node_flags(plan, groups);
    let flags: Vec<&str> = flags.iter().map(String::as_str).chain(further.iter().copied()).collect();
    let mut cluster = Cluster::prepare(nodes, &flags);
    for (number, node) in (1..).zip(&mut cluster.nodes) {
        equip(node, plan, if number < nodes { plan.further_mib } else { 0 });
    }
    cluster
}

fn node_flags(plan: &Plan, groups: usize) -> Vec<String> {
    let mut flags =
        format!("--groups {groups} --threads {} {}", plan.cluster.threads, variable("FLAGS").unwrap_or(String::new()));
    let policy = plan.memory.policy.as_deref().unwrap_or_default();
    let eviction = match plan.memory.cache_list {
        Some(list) => format!("--evict-only {} --evict-only-policy {policy}", list.setting()),
        None => format!("--maxmemory-policy {policy}"),
    };
    for (is_on, words) in [
        (plan.cluster.is_plain, PLAIN.join(" ")),
        (plan.cluster.is_spread, format!("--spread {SPREAD_PREFIX}")),
        (!plan.cluster.is_on_disk, "--storage memory".to_owned()),
        (plan.cluster.is_on_disk && !plan.cluster.syncs, "--appendfsync no".to_owned()),
        (plan.cluster.has_short_log, "--log-segment-bytes 4mb --log-bytes-max 8mb".to_owned()),
        (!policy.is_empty(), eviction),
        (plan.memory.has_early_fills, "--early-fills yes".to_owned()),
        (!policy.is_empty() && !plan.has_notifications, format!("--notify-keyspace-events {NOTIFICATIONS}")),
        (plan.has_notifications, format!("--notify-keyspace-events {ALL_EVENTS}")),
    ] {
        if is_on {
            flags = format!("{flags} {words}");
        }
    }
    flags.split_whitespace().map(str::to_owned).collect()
}

/// Gives a server its binary, its memory limit and its spill disk.
fn equip(node: &mut Node, plan: &Plan, further_mib: usize) {
    node.program[0].clone_from(&plan.binary);
    node.cgroup = plan.memory.limit_mib.map(|mib| Cgroup::new((mib + further_mib) as u64));
    // A seed with a list goes on until the nodes evict, so its spill disk must fill too.
    let spill_mib =
        plan.memory.limit_mib.unwrap_or(if plan.memory.cache_list.is_some() { SPILL_MIB_MIN } else { 4096 });
    if plan.memory.spills {
        let_spill(node, &format!("{spill_mib}mb"));
    }
    if plan.memory.is_cold {
        node.set_environment("_KVORUM_SPILL_ALL", "1");
    }
}

fn start_lone_node(plan: &Plan) -> Cluster {
    let mut cluster = Cluster::prepare(1, &[PLAIN, &["--storage", "memory", "--maxmemory-clients", "0"]].concat());
    cluster.nodes[0].program[0].clone_from(&plan.binary);
    cluster.nodes[0].start();
    cluster.wait_ready();
    cluster
}

fn info_number(node: &Node, field: &str) -> Option<u64> {
    say(node, "INFO memory stats").lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok())
}
