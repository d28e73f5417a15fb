//! Keeps a node's data within its memory by moving the least used strings to its spill disk.
//!
//! This file has the sweep's interface to the replicas and the ledger, and `sweep/sweeper.rs` does the work.
//!
//! § The capacity includes the data that could still spill, but credit is based on real free memory. So when the disk
//! is slower than the writers, they wait, and nothing is evicted for them. § The sweep takes no reservation, since it
//! is the task that frees memory.

mod sweeper;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use kvorum_keyspace::spill::{Directory, SpillDisk};
use kvorum_keyspace::{ColdSize, SPILLED_BYTES_MIN};
use kvorum_runtime::ledger::{Balance, Ledger, Spilled, signed};
use kvorum_runtime::task;
use parking_lot::Mutex;

use self::sweeper::Sweeper;
use crate::state_machine::group_state::GroupState;

/// A load pauses when the data in memory exceeds its capacity by more than `1 / AHEAD_PART` of the working memory. A
/// smaller lead pauses the load more often, and a larger one leaves more fragmentation when it spills.
const AHEAD_PART: u64 = 4;

#[derive(Debug, Clone, Copy)]
pub struct SweepSettings {
    /// `spill-max`.
    pub bytes_max: u64,
    pub free_bytes_min: u64,
    /// `None` unless the log and the snapshots are on the same disk.
    pub log_bytes_max: Option<u64>,
}

#[derive(Debug)]
pub struct Sweep {
    pub disk: Arc<SpillDisk>,
    pub settings: SweepSettings,
    ledger: Arc<Ledger>,
    replicas: Mutex<Vec<Weak<GroupState>>>,
    /// How many bytes of cold strings the spill disk may hold in total.
    available_bytes: AtomicU64,
    /// Waiting for the sweep would not help now.
    is_stuck: AtomicBool,
    is_interrupted: AtomicBool,
    /// The cold strings need much more space than the disk has, or did when the node began to stand aside.
    is_overfull: AtomicBool,
    /// § The disk is overfull and each group has a majority without this node. The node then gives up its leaderships,
    /// leaders ignore its memory when they admit writes, and it falls behind when its memory is full. Otherwise every
    /// replica would have to shrink to fit this node.
    pub stands_aside: AtomicBool,
    /// For tests: every string spills at once. `_KVORUM_SPILL_ALL` asks for that in builds with debug assertions.
    spills_all: bool,
}

impl Sweep {
    /// The sweep has a thread of its own, which ends when the result is dropped. In a simulation it is a task.
    pub fn start(directory: Directory, settings: SweepSettings, ledger: Arc<Ledger>) -> io::Result<Arc<Self>> {
        let is_simulated = directory.is_simulated();
        let spills_all = is_simulated || (cfg!(debug_assertions) && std::env::var_os("_KVORUM_SPILL_ALL").is_some());
        let disk = SpillDisk::start(directory)?;
        let (replicas, available_bytes, is_stuck, is_interrupted, is_overfull, stands_aside) = Default::default();
        let sweep = Arc::new(Self {
            disk,
            settings,
            ledger,
            replicas,
            available_bytes,
            is_stuck,
            is_interrupted,
            is_overfull,
            stands_aside,
            spills_all,
        });
        let run = Sweeper::new(sweep.clone()).run();
        if is_simulated {
            task::spawn(run);
        } else {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
            std::thread::Builder::new().name("kvorum-sweep".to_owned()).spawn(move || runtime.block_on(run))?;
        }
        Ok(sweep)
    }

    /// Registers a replica until its state is dropped. Call this before the replica loads anything.
    pub(crate) fn join(self: &Arc<Self>, state: &Arc<GroupState>) {
        state.keyspace.allow_spilling(if self.spills_all { 1 } else { SPILLED_BYTES_MIN });
        state.apply_memory.sweep.get_or_init(|| self.clone());
        let mut replicas = self.replicas.lock();
        replicas.retain(|replica| replica.strong_count() > 0);
        replicas.push(Arc::downgrade(state));
    }

    /// Tells the ledger the size of the cold and the spillable strings, and returns those sizes.
    pub fn weigh(&self) -> ColdSize {
        let add = |sum: ColdSize, state: &Arc<GroupState>| sum.combine(state.keyspace.cold_size(), u64::wrapping_add);
        let size @ ColdSize { bytes, spillable_bytes, stub_bytes, .. } =
            self.states().iter().fold(ColdSize::default(), add);
        self.ledger.note_spilled(Spilled {
            bytes,
            spillable_bytes,
            stub_bytes,
            available_bytes: self.available_bytes.load(Relaxed),
        });
        size
    }

    /// Whether the disk has only just lost space that the cold strings need, and may get the space back.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Relaxed)
    }

    pub(crate) fn is_overfull(&self) -> bool {
        self.is_overfull.load(Relaxed)
    }

    /// Whether a replica that lacks memory should wait rather than use the reserve. True if the sweep is making
    /// progress, or if the node stands aside, so that no group waits for the replica.
    pub(crate) fn is_worth_awaiting(&self) -> bool {
        self.stands_aside.load(Relaxed) || !self.is_stuck.load(Relaxed)
    }

    /// § Whether a load or a replay must pause for the sweep. Credit slows writers but not loads or replays, and
    /// spilling their data afterwards would leave fragmentation, which does not count as free memory.
    pub(crate) fn is_behind(&self) -> bool {
        let balance = self.ledger.balance();
        !self.is_stuck.load(Relaxed) && self.excess_bytes(&balance) > signed(balance.working_bytes / AHEAD_PART)
    }

    /// By how much the data in memory exceeds the capacity for it. Unlike the ledger, this sees replicas that load.
    fn excess_bytes(&self, balance: &Balance) -> i64 {
        let hot_bytes = |state: &Arc<GroupState>| signed(bytes_of(state)) - signed(state.keyspace.cold_size().bytes);
        let states = self.states();
        // The capacity does not follow the overhead during a load, so a load leaves a margin for the overhead to grow.
        let is_loading = states.iter().any(|state| {
            !state.has_replayed() || !state.progress.installs().is_multiple_of(2) || state.progress.lacks_keys()
        });
        let margin_bytes = if is_loading { signed(balance.working_bytes / 4 * 3) } else { 0 };
        states.iter().map(hot_bytes).sum::<i64>() + margin_bytes - signed(balance.hot_capacity_bytes())
    }

    fn states(&self) -> Vec<Arc<GroupState>> {
        self.replicas.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

fn bytes_of(state: &GroupState) -> u64 {
    state.used_bytes() + state.keyspace.moving_bytes()
}
