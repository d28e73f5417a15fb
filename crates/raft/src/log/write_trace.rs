//! The times at which a sampled write passes its stages. Hot path: a chunk without a trace costs a test for `None`, and
//! an append or a commit costs one atomic load while no trace is under way.
//!
//! A trace only observes. It wakes no task and draws no random number, so sampling changes nothing in a simulation.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use kvorum_runtime::clock::Boottime;
use kvorum_runtime::metrics::StageTimes;
use openraft::EntryPayload;
use parking_lot::Mutex;

use crate::batch;
use crate::types::{Entry, LeaderId, LogId};

/// Limit on the traces of one replica between proposal and commit. A further trace gets no result.
const UNDER_WAY_MAX: usize = 256;

/// The trace of one chunk, shared by its connection, the log's thread and the group's tasks.
#[derive(Debug, Default)]
pub struct WriteTrace {
    proposed: OnceLock<Boottime>,
    stored: OnceLock<Boottime>,
    committed: OnceLock<Boottime>,
    applied: OnceLock<Boottime>,
}

/// One replica's traces that are proposed and not yet committed. The log looks them up by their entries.
#[derive(Debug, Default)]
pub struct TracedEntries {
    is_in_use: AtomicBool,
    under_way: Mutex<Vec<Traced>>,
}

#[derive(Debug)]
struct Traced {
    leader: LeaderId,
    seq: u64,
    /// Known once the entry is appended.
    index: Option<u64>,
    trace: Arc<WriteTrace>,
}

fn note(time: &OnceLock<Boottime>) {
    time.get_or_init(Boottime::now);
}

impl WriteTrace {
    pub(crate) fn note_stored(&self) {
        note(&self.stored);
    }

    /// On the direct path (`group/proposer/open_entry.rs`), a write waits for neither a disk nor peers.
    pub fn note_direct(&self) {
        let now = Boottime::now();
        [&self.proposed, &self.stored, &self.committed].into_iter().for_each(|time| _ = time.get_or_init(|| now));
    }

    pub fn note_applied(&self) {
        note(&self.applied);
    }

    pub fn is_applied(&self) -> bool {
        self.applied.get().is_some()
    }

    /// The stages, which add up to the time from `received` to `replied`. `None` if the chunk was not applied.
    pub fn stages(&self, received: Boottime, replied: Boottime) -> Option<StageTimes> {
        let proposed = *self.proposed.get()?;
        let applied = *self.applied.get()?;
        let before_apply = |time: &OnceLock<Boottime>| time.get().copied().filter(|time| *time <= applied);
        let stored = before_apply(&self.stored);
        let committed = before_apply(&self.committed)?;
        // The followers may form a quorum before the leader's own disk has the entry.
        let stored = stored.map_or(committed, |stored| stored.min(committed));
        let ends = [received, proposed, stored, committed, applied, replied];
        Some(std::array::from_fn(|stage| ends[stage + 1].saturating_since(ends[stage])))
    }
}

impl TracedEntries {
    /// Takes up the traces of the entry that is about to be proposed.
    pub fn note_proposal(&self, leader: LeaderId, seq: u64, traces: impl Iterator<Item = Arc<WriteTrace>>) {
        for trace in traces {
            let mut under_way = self.under_way.lock();
            // The entries of an earlier leadership may never be appended or committed.
            under_way.retain(|traced| traced.leader == leader);
            if under_way.len() < UNDER_WAY_MAX {
                note(&trace.proposed);
                under_way.push(Traced { leader, seq, index: None, trace });
            }
            self.is_in_use.store(true, Ordering::Relaxed);
        }
    }

    /// Calls `found` with each trace of an entry that is being appended.
    pub fn note_append(&self, entry: &Entry, mut found: impl FnMut(&Arc<WriteTrace>)) {
        if self.is_in_use.load(Ordering::Relaxed)
            && let EntryPayload::Normal(batch) = &entry.payload
            && let Ok((header, _)) = batch::decode(batch)
        {
            let id = (entry.log_id.leader_id, header.seq);
            for traced in self.under_way.lock().iter_mut().filter(|traced| (traced.leader, traced.seq) == id) {
                traced.index = Some(entry.log_id.index);
                found(&traced.trace);
            }
        }
    }

    /// Ends the traces of the entries through `committed`, and those of earlier leaders.
    pub fn note_commit(&self, committed: LogId) {
        if !self.is_in_use.load(Ordering::Relaxed) {
            return;
        }
        let mut under_way = self.under_way.lock();
        let has_ended = |traced: &mut Traced| {
            traced.leader < committed.leader_id || traced.index.is_some_and(|index| index <= committed.index)
        };
        under_way.extract_if(.., has_ended).for_each(|traced| note(&traced.trace.committed));
        self.is_in_use.store(!under_way.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kvorum_runtime::clock::Timestamp;

    use super::*;
    use crate::batch::{BatchHeader, BatchKind, Origin};

    #[test]
    fn the_stages_add_up_in_whatever_order_the_disk_and_the_quorum_answer() {
        let at = |time: Option<u64>| time.map_or_else(OnceLock::new, |time| Boottime(time).into());
        for (case, stored, committed, applied, expected) in [
            ("the usual order", Some(30), Some(60), Some(90), Some([10, 20, 30, 30, 10])),
            ("the followers were faster", Some(70), Some(60), Some(90), Some([10, 50, 0, 30, 10])),
            ("the own disk hangs", None, Some(60), Some(90), Some([10, 50, 0, 30, 10])),
            ("never applied", Some(30), Some(60), None, None),
        ] {
            let trace = WriteTrace {
                proposed: at(Some(10)),
                stored: at(stored),
                committed: at(committed),
                applied: at(applied),
            };
            let expected = expected.map(|times| times.map(Duration::from_nanos));
            assert_eq!(trace.stages(Boottime(0), Boottime(100)), expected, "{case}");
        }
    }

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    fn propose(entries: &TracedEntries, seq: u64) -> Arc<WriteTrace> {
        let trace = Arc::<WriteTrace>::default();
        entries.note_proposal(leader(1), seq, [trace.clone()].into_iter());
        trace
    }

    #[test]
    fn a_trace_follows_its_own_entry_and_ends_with_its_leadership() {
        let entries = TracedEntries::default();
        let traces: Vec<_> = (0..=UNDER_WAY_MAX as u64).map(|seq| propose(&entries, seq)).collect();
        assert!(traces[UNDER_WAY_MAX].proposed.get().is_none(), "it is over the limit");
        let origin = Origin { replica: 1, nonce: 0 };
        let stamp = Timestamp(0);
        let header = BatchHeader {
            level: 1,
            kind: BatchKind::Ops,
            count: 0,
            stamp,
            calibration: Default::default(),
            origin,
            seq: 1,
            durable: false,
        };
        let payload = EntryPayload::Normal(batch::encode_marked(&header, std::iter::empty::<&[u8]>(), &[]));
        entries.note_append(&Entry { log_id: LogId::new(leader(1), 7), payload }, |trace| trace.note_stored());
        assert_eq!([0, 1, 2].map(|seq| traces[seq].stored.get().is_some()), [false, true, false]);
        for (index, expected) in [(6, [false; 3]), (7, [false, true, false])] {
            entries.note_commit(LogId::new(leader(1), index));
            assert_eq!([0, 1, 2].map(|seq| traces[seq].committed.get().is_some()), expected);
        }
        entries.note_commit(LogId::new(leader(2), 8));
        assert!(!entries.is_in_use.load(Ordering::Relaxed) && entries.under_way.lock().is_empty());
    }
}
