//! What the clients and the events of one seed share.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;

use super::closings::Closings;
use super::evictions::Evictions;
use super::plan::{Habit, Plan};
use super::verdicts::{Refusal, Verdict};
use crate::harness::host::VIOLATION;

const COMPARED_MIN: usize = 100;

pub struct Shared<'a> {
    pub plan: &'a Plan,
    pub nodes: Vec<SocketAddr>,
    pub proxy: Option<SocketAddr>,
    pub oracle: SocketAddr,
    pub evictions: Evictions,
    pub tally: Mutex<Tally>,
    pub closings: Closings,
    /// Keys that the clients use, for the events that move slots.
    pub keys: Mutex<Vec<String>>,
    /// The data has reached the memory limit, or the seed has no limit.
    pub is_filled: AtomicBool,
    /// The seed has `evict-only`, and no node has evicted yet. The filling goes on until one has.
    pub awaits_eviction: AtomicBool,
    /// A forced removal waits for memory, so the client that fills the nodes deletes its keys instead.
    pub awaits_deletion: AtomicBool,
    /// Rises when a fault begins and when it has ended, so it is odd during a fault.
    fault_edges: AtomicU64,
    has_failed: AtomicBool,
}

/// The first four counts are of commands.
#[derive(Debug, Default)]
pub struct Tally {
    pub compared: usize,
    /// Answered, but on keys whose contents the oracle does not know.
    pub uncompared: usize,
    pub unanswered: usize,
    pub refused: BTreeMap<Refusal, usize>,
    /// The longest wait for a reply without a fault.
    pub wait_max: Duration,
    /// Pipelines in which a watch has ended although its key had not changed.
    pub lost_watches: usize,
    pub events: usize,
}

impl Tally {
    /// Fails if the seed has checked too little, or if the nodes have ended more watches than its events explain.
    pub fn check(&self, plan: &Plan) {
        let unanswered = if plan.load.habits.contains(&Habit::Leaves) { 0 } else { self.unanswered };
        let is_mostly_answered = self.refused.values().sum::<usize>() + unanswered <= self.compared + self.uncompared;
        assert!(self.compared >= COMPARED_MIN && is_mostly_answered, "the seed has checked too little");
        // Each group can get another leader at the start, at each event, and again when the leaders spread out.
        let changes = plan.cluster.groups * (1 + 2 * self.events);
        assert!(self.lost_watches <= plan.load.clients * changes, "{VIOLATION}{} watches were lost", self.lost_watches);
    }

    /// Counts commands that are not compared.
    pub fn count(&mut self, verdict: Verdict, count: usize) {
        match verdict {
            Verdict::Answered => self.uncompared += count,
            Verdict::Unanswered => self.unanswered += count,
            Verdict::Refused(refusal) | Verdict::PartlyRefused(refusal) => {
                *self.refused.entry(refusal).or_default() += count
            }
        }
    }
}

impl<'a> Shared<'a> {
    pub fn new(
        plan: &'a Plan,
        nodes: Vec<SocketAddr>,
        proxy: Option<SocketAddr>,
        oracle: SocketAddr,
        closings: Closings,
    ) -> Self {
        Self {
            plan,
            nodes,
            proxy,
            oracle,
            evictions: Evictions::default(),
            tally: Mutex::default(),
            closings,
            keys: Mutex::default(),
            is_filled: AtomicBool::new(plan.memory.filled_bytes().is_none()),
            awaits_eviction: AtomicBool::new(plan.memory.cache_list.is_some()),
            awaits_deletion: AtomicBool::new(false),
            fault_edges: AtomicU64::new(0),
            has_failed: AtomicBool::new(false),
        }
    }

    pub fn note_fault_edge(&self) {
        self.fault_edges.fetch_add(1, SeqCst);
    }

    /// The present moment, for [`Self::has_fault_since`]. The run's start is 0.
    pub fn fault_mark(&self) -> u64 {
        self.fault_edges.load(SeqCst)
    }

    pub fn has_fault_since(&self, mark: u64) -> bool {
        mark % 2 == 1 || mark != self.fault_mark()
    }

    /// Makes every thread of the run end soon.
    pub fn note_failure(&self) {
        self.has_failed.store(true, SeqCst);
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed.load(SeqCst)
    }
}
