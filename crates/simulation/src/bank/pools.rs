//! Checks a queue or a set whose numbered elements must each come out exactly once.

use std::collections::BTreeSet;

use super::ledger::{Outcome, number_of};

pub const POOLS: [Pool; 3] = [Pool::Jobs, Pool::ReliableJobs, Pool::Tickets];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pool {
    /// A list consumed by BLPOP. Each pop with an unknown outcome may have taken one element away.
    Jobs,
    /// A list consumed by BLMOVE, which keeps what it takes in a second key.
    ReliableJobs,
    /// A set consumed by a script that calls SPOP, and keeps what it has drawn in a second key.
    Tickets,
}

#[derive(Default)]
pub struct Elements {
    /// What became of the adding of each element.
    added: Vec<Outcome>,
    delivered: BTreeSet<usize>,
    /// The calls to take an element that have had no answer.
    unanswered: usize,
}

impl Elements {
    /// Returns the new element. The outcome of adding it is unknown until it is noted.
    pub fn begin_adding(&mut self) -> usize {
        self.added.push(Outcome::Unknown);
        self.added.len() - 1
    }

    pub fn note_added(&mut self, element: usize, outcome: Outcome) {
        self.added[element] = outcome;
    }

    pub fn begin_taking(&mut self) {
        self.unanswered += 1;
    }

    /// A call to take an element has been answered or refused.
    pub fn note_taken(&mut self, word: Option<&String>) -> Result<(), String> {
        self.unanswered -= 1;
        match word {
            Some(word) if !self.delivered.insert(self.element(word)?) => Err(format!("delivered twice: {word}")),
            Some(_) | None => Ok(()),
        }
    }

    /// `left` is what the pool holds in the end, and `kept` what its second key holds.
    pub fn check(&self, pool: Pool, left: &[String], kept: &[String]) -> Result<(), String> {
        let kept = kept.iter().map(|word| self.element(word)).collect::<Result<Vec<_>, _>>()?;
        let (taken, missing_max) = match pool {
            Pool::Jobs => (self.delivered.iter().copied().collect(), self.unanswered),
            Pool::ReliableJobs | Pool::Tickets => (kept, 0),
        };
        let mut found = BTreeSet::new();
        if let Some(element) = taken.into_iter().find(|element| !found.insert(*element)) {
            return Err(format!("delivered twice: {element}"));
        }
        if let Some(element) = self.delivered.difference(&found).next() {
            return Err(format!("a client has received {element}, which is not stored as taken"));
        }
        for word in left {
            if !found.insert(self.element(word)?) {
                return Err(format!("{word} is left to be delivered twice"));
            }
        }
        if let Some(element) = found.iter().find(|element| self.added[**element] == Outcome::Refused) {
            return Err(format!("the adding of {element} was told that it did not happen, but it did"));
        }
        let is_missing = |element: &usize| self.added[*element] == Outcome::Done && !found.contains(element);
        match (0..self.added.len()).filter(is_missing).collect::<Vec<_>>() {
            missing if missing.len() <= missing_max => Ok(()),
            missing => Err(format!("acknowledged and lost: {missing:?}, with {missing_max} unknown pops")),
        }
    }

    fn element(&self, word: &str) -> Result<usize, String> {
        let element = number_of(word)? as usize;
        if element < self.added.len() { Ok(element) } else { Err(format!("{word} was never added")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledged_element_is_left_or_taken_exactly_once() {
        let mut elements = Elements::default();
        for outcome in [Outcome::Done, Outcome::Done, Outcome::Done, Outcome::Refused] {
            let element = elements.begin_adding();
            elements.note_added(element, outcome);
        }
        (0..3).for_each(|_| elements.begin_taking());
        assert_eq!([(); 2].map(|()| elements.note_taken(Some(&"0".to_owned())).is_ok()), [true, false]);
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let check = |pool, left, kept| elements.check(pool, &words(left), &words(kept));
        assert_eq!([check(Pool::Tickets, "2", "0 1"), check(Pool::Jobs, "2", "")], [Ok(()), Ok(())]);
        for (pool, left, kept, error) in [
            (Pool::Tickets, "2", "0", "acknowledged and lost: [1]"),
            (Pool::Jobs, "", "", "acknowledged and lost: [1, 2]"),
            (Pool::Tickets, "0 2", "1", "not stored as taken"),
            (Pool::Tickets, "2", "0 1 1", "delivered twice"),
            (Pool::Jobs, "0 1 2", "", "delivered twice"),
            (Pool::Jobs, "1 2 3", "", "did not happen"),
        ] {
            assert!(check(pool, left, kept).unwrap_err().contains(error), "{pool:?}: {left}; {kept}");
        }
    }
}
