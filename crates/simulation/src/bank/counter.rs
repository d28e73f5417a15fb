//! Checks a counter whose increments each return the new value.

use std::collections::BTreeSet;

#[derive(Default)]
pub struct Counter {
    /// The increments that were sent and not refused.
    possible: i64,
    told: BTreeSet<i64>,
}

impl Counter {
    pub fn begin(&mut self) {
        self.possible += 1;
    }

    pub fn highest(&self) -> i64 {
        self.told.last().copied().unwrap_or(0)
    }

    /// `before` had been told to some client when this increment was sent.
    pub fn note_done(&mut self, value: i64, before: i64) -> Result<(), String> {
        if value <= before || !self.told.insert(value) {
            return Err(format!("the counter repeats itself: an increment after {before} has returned {value}"));
        }
        Ok(())
    }

    pub fn note_refused(&mut self) {
        self.possible -= 1;
    }

    pub fn check(&self, last: i64) -> Result<(), String> {
        let expected = self.highest()..=self.possible;
        if expected.contains(&last) { Ok(()) } else { Err(format!("the counter ends at {last}, not in {expected:?}")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_increment_counts_once_unless_it_was_refused() {
        let mut counter = Counter::default();
        (0..4).for_each(|_| counter.begin());
        counter.note_refused();
        assert_eq!(counter.note_done(2, 0), Ok(()));
        assert!(counter.note_done(2, 0).is_err() && counter.note_done(1, 2).is_err());
        assert_eq!([1, 2, 3, 4].map(|last| counter.check(last).is_ok()), [false, true, true, false]);
    }
}
