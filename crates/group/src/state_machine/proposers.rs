//! Which processes have proposed a group's entries. Unlike the log, this record is never purged, so it shows a standby
//! that is far behind whether its source still has the history that the standby followed (`replica/anchors.rs`).
//!
//! § The committed entries of one process all belong to one history. So a group that has applied an entry of a process
//! has also applied all earlier committed entries of that process, and the last entry is enough to remember.

use serde::{Deserialize, Serialize};

use crate::state_machine::tracks::Anchor;

/// The most processes that are remembered. A standby that has missed more restarts than this stops instead of copying.
const PROPOSER_COUNT_MAX: usize = 1024;

/// The last applied entry of each process, oldest first. Only entries of level 8 or later count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposers(Vec<Anchor>);

impl Proposers {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the group has applied this entry.
    pub fn covers(&self, entry: Anchor) -> bool {
        self.0.iter().any(|last| last.nonce == entry.nonce && last.index >= entry.index)
    }

    /// Records an applied entry. Hot path.
    pub fn note(&mut self, entry: Anchor) {
        if let Some(last) = self.0.last_mut().filter(|last| last.nonce == entry.nonce) {
            last.index = last.index.max(entry.index);
            return;
        }
        self.0.retain(|last| last.nonce != entry.nonce);
        if self.0.len() == PROPOSER_COUNT_MAX {
            self.0.remove(0);
        }
        self.0.push(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_covered_only_up_to_the_last_entry_of_its_process() {
        let mut proposers = Proposers::default();
        for (index, nonce) in [(1, 7), (2, 7), (4, 8), (6, 7), (8, 9)] {
            proposers.note(Anchor { index, nonce });
        }
        for (index, nonce, expected) in [(2, 7, true), (6, 7, true), (4, 8, true), (5, 8, false), (4, 5, false)] {
            assert_eq!(proposers.covers(Anchor { index, nonce }), expected, "entry {index} of {nonce}");
        }
    }

    #[test]
    fn the_process_that_has_been_silent_longest_is_forgotten_first() {
        let mut proposers = Proposers::default();
        for number in 0..=PROPOSER_COUNT_MAX as u64 {
            proposers.note(Anchor { index: number, nonce: number });
        }
        assert!(!proposers.covers(Anchor { index: 0, nonce: 0 }));
        assert!(proposers.covers(Anchor { index: 1, nonce: 1 }));
    }
}
