//! What the clients were told about the increments of one board, and the scores that may follow from it.

use std::collections::BTreeMap;

/// By counter. A counter belongs to one connection, and its number is its member's name.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally(BTreeMap<usize, Increments>);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Increments {
    pub acknowledged: u64,
    pub refused: u64,
    /// They are under way, or their connection was closed.
    pub unknown: u64,
}

impl Tally {
    pub fn of(&self, counter: usize) -> Increments {
        self.0.get(&counter).copied().unwrap_or_default()
    }

    pub fn of_mut(&mut self, counter: usize) -> &mut Increments {
        self.0.entry(counter).or_default()
    }

    pub fn counters(&self) -> impl Iterator<Item = usize> {
        self.0.keys().copied()
    }
}

impl Increments {
    /// Checks a score that was read after `self` was told and before `later` was.
    pub fn check_between(self, later: Self, score: u64) -> Result<(), String> {
        let fault = if score < self.acknowledged {
            "stale, or acknowledged and lost"
        } else if score <= later.acknowledged + later.unknown {
            return Ok(());
        } else if later.refused > 0 {
            "was told that it did not happen, but it did"
        } else {
            "an increment was applied twice, or too early"
        };
        Err(format!("{fault}: the score is {score}, between {self:?} and {later:?}"))
    }

    /// Checks a score that the counter's own connection was told, which knows the outcome of every earlier increment.
    pub fn check_own(self, score: u64) -> Result<(), String> {
        let known = Self { unknown: 0, ..self };
        known.check_between(known, score)
    }
}
