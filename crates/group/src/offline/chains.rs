//! Which entries of one replica's log survive its truncations and gaps. Only their ids are kept, as ranges.
//!
//! A *chain* is a sequence of entries that are known to follow each other. Damage or an installed snapshot ends a
//! chain, and the next chain can be replayed only from a snapshot. By Raft's log matching property, an id identifies an
//! entry and all entries before it.

use kvorum_raft::LogId;
use kvorum_runtime::clock::ClockOffset;

#[derive(Debug, Default)]
pub struct Chains {
    pub all: Vec<Chain>,
    /// Records may be missing after the last chain.
    is_interrupted: bool,
    /// The end of the recovery is final, so `move_end_here` no longer changes which entries are late.
    is_end_fixed: bool,
    /// That of the last entry that was not late.
    offset: ClockOffset,
}

/// A non-empty sequence of runs that follow each other.
#[derive(Debug)]
pub struct Chain(Vec<Run>);

/// Consecutive entries that have one leader and begin in one segment.
#[derive(Debug)]
struct Run {
    first: u64,
    last: LogId,
    segment: usize,
    /// The entries come after the time to be recovered.
    is_late: bool,
}

impl Chains {
    pub fn append(&mut self, log_id: LogId, segment: usize, is_late: bool) {
        if self.last().is_some_and(|last| last.index >= log_id.index) {
            self.truncate(log_id.index);
        }
        // § A gap may hide a truncation, but none lies between two consecutive entries of one leader.
        let was_interrupted = std::mem::take(&mut self.is_interrupted);
        let precedes =
            |last: LogId| last.index + 1 == log_id.index && (!was_interrupted || last.leader_id == log_id.leader_id);
        let mut run = Run { first: log_id.index, last: log_id, segment, is_late };
        let Some(Chain(runs)) = self.all.last_mut().filter(|chain| precedes(chain.last())) else {
            return self.all.push(Chain(vec![run]));
        };
        let before = runs.last_mut().expect("a chain is never empty");
        run.is_late |= before.is_late;
        if (before.last.leader_id, before.segment, before.is_late) == (log_id.leader_id, segment, run.is_late) {
            before.last = log_id;
        } else {
            runs.push(run);
        }
    }

    /// § Drops the entries from this index on, which a later leader has replaced.
    pub fn truncate(&mut self, from: u64) {
        let count = self.all.len();
        self.all.retain_mut(|Chain(runs)| {
            runs.retain(|run| run.first < from);
            runs.last_mut().map(|run| run.last.index = run.last.index.min(from - 1)).is_some()
        });
        self.is_interrupted |= self.all.len() < count;
    }

    /// Makes all entries so far part of the recovery, unless its end has been fixed.
    pub fn move_end_here(&mut self) {
        if !std::mem::replace(&mut self.is_end_fixed, true) {
            self.all.iter_mut().flat_map(|Chain(runs)| runs).for_each(|run| run.is_late = false);
        }
    }

    /// To be called before an entry that is not late is appended. § If the wall clocks were set back just before it,
    /// the earlier entries only seemed late.
    pub fn note_timely(&mut self, offset: ClockOffset) {
        if std::mem::replace(&mut self.offset, offset).0 < offset.0 {
            self.is_end_fixed = false;
            self.all.iter_mut().flat_map(|Chain(runs)| runs).for_each(|run| run.is_late = false);
        }
    }

    pub fn fix_end(&mut self) {
        self.is_end_fixed = true;
    }

    pub fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Handles a record that names the log's last entry at this point. A mismatch means that records are missing.
    pub fn note_last(&mut self, last: Option<LogId>) {
        self.is_interrupted = self.last() != last;
    }

    /// Handles a purge record. Purged entries stay usable, but a purge at or past the chain's end may come from an
    /// installed snapshot, which ends the chain.
    pub fn note_purge(&mut self, purged: LogId) {
        self.is_interrupted |= self.last().is_some_and(|last| last.index <= purged.index && last != purged);
    }

    fn last(&self) -> Option<LogId> {
        self.all.last().map(Chain::last)
    }
}

impl Chain {
    pub fn last(&self) -> LogId {
        self.0[self.0.len() - 1].last
    }

    /// The index after the last entry to be recovered.
    pub fn end(&self) -> u64 {
        self.0.iter().find(|run| run.is_late).map_or(self.last().index + 1, |run| run.first)
    }

    /// Whether the chain goes on beyond the time to be recovered, and so lacks nothing before that time.
    pub fn passes_time(&self) -> bool {
        self.end() <= self.last().index
    }

    /// Whether a replay can begin with the entry of this index.
    pub fn can_resume_at(&self, next: u64) -> bool {
        (self.0[0].first..=self.end()).contains(&next)
    }

    /// Whether the chain has a different entry at this entry's index.
    pub fn contradicts(&self, log_id: LogId) -> bool {
        self.id_at(log_id.index).is_some_and(|own| own != log_id)
    }

    pub fn id_at(&self, index: u64) -> Option<LogId> {
        self.run_of(index).map(|run| LogId::new(run.last.leader_id, index))
    }

    pub fn segment_of(&self, index: u64) -> Option<usize> {
        self.run_of(index).map(|run| run.segment)
    }

    fn run_of(&self, index: u64) -> Option<&Run> {
        self.0.get(self.0.partition_point(|run| run.last.index < index)).filter(|run| run.first <= index)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_raft::LeaderId;

    use super::*;

    /// `TERM.INDEX` is an entry, with `!` a late one, and with `=` the log's last. `-INDEX` truncates and `?` is a gap.
    /// Returns the entries to be recovered, chain by chain.
    fn surviving(log: &str) -> String {
        let id = |word: &str| {
            let (term, index) = word.trim_matches(['!', '=']).split_once('.').expect("an id");
            LogId::new(LeaderId { term: term.parse().expect("a term"), node_id: 1 }, index.parse().expect("an index"))
        };
        let mut chains = Chains::default();
        for word in log.split(' ') {
            match word.split_at(1) {
                ("?", _) => chains.interrupt(),
                ("-", from) => chains.truncate(from.parse().expect("an index")),
                ("=", last) => chains.note_last(Some(id(last))),
                (mark, _) => chains.append(id(word), 0, mark == "!"),
            }
        }
        let show = |chain: &Chain| {
            let ids = (0..chain.end()).filter_map(|index| chain.id_at(index));
            ids.map(|id| format!("{}.{}", id.leader_id.term, id.index)).collect::<Vec<_>>().join(" ")
        };
        chains.all.iter().map(show).collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn a_chain_has_only_entries_that_are_known_to_follow_each_other() {
        for (log, expected) in [
            ("1.0 1.1 1.2 -1 2.1", "1.0 2.1"),
            ("1.0 1.1 -0", ""),
            ("1.0 ? 1.2 1.3", "1.0 | 1.2 1.3"),
            ("1.0 ? 1.1", "1.0 1.1"),
            ("1.0 1.1 ? 2.2", "1.0 1.1 | 2.2"),
            ("1.0 1.1 ? =1.1 2.2", "1.0 1.1 2.2"),
            ("1.0 1.1 1.2 ? 2.2", "1.0 1.1 | 2.2"),
            ("1.0 !1.1 2.2", "1.0"),
            ("1.0 !1.1 -1 2.1 !2.2", "1.0 2.1"),
        ] {
            assert_eq!(surviving(log), expected, "{log}");
        }
    }
}
