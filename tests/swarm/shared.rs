//! What the clients and the events of one seed share.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;

use super::evictions::Evictions;
use super::plan::Plan;
use super::verdicts::{Refusal, Verdict};

pub struct Shared<'a> {
    pub plan: &'a Plan,
    pub nodes: Vec<SocketAddr>,
    pub proxy: Option<SocketAddr>,
    pub oracle: SocketAddr,
    pub evictions: Evictions,
    pub tally: Mutex<Tally>,
    /// Keys that the clients use, for the events that move slots.
    pub keys: Mutex<Vec<String>>,
    /// The data has reached the memory limit, or the seed has no limit.
    pub is_filled: AtomicBool,
    /// Rises when a fault begins and when it has ended, so it is odd during a fault.
    fault_edges: AtomicU64,
    has_failed: AtomicBool,
}

/// The counts are of commands.
#[derive(Debug, Default)]
pub struct Tally {
    pub compared: usize,
    /// Answered, but on keys whose contents the oracle does not know.
    pub uncompared: usize,
    pub unanswered: usize,
    pub refused: BTreeMap<Refusal, usize>,
    /// The longest wait for a reply without a fault.
    pub wait_max: Duration,
}

impl Tally {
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
    pub fn new(plan: &'a Plan, nodes: Vec<SocketAddr>, proxy: Option<SocketAddr>, oracle: SocketAddr) -> Self {
        Self {
            plan,
            nodes,
            proxy,
            oracle,
            evictions: Evictions::default(),
            tally: Mutex::default(),
            keys: Mutex::default(),
            is_filled: AtomicBool::new(plan.memory.filled_bytes().is_none()),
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
