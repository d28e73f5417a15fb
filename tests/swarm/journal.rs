//! A list to which a client appends rising numbers, between its other commands. The list outlasts unknown outcomes, so
//! it shows at the end whether any write was lost or doubled.

use std::collections::BTreeSet;

use crate::harness::host::VIOLATION;

#[derive(Default)]
pub struct Journal {
    /// In the order in which they were sent.
    pub acknowledged: Vec<u64>,
    pub unknown: BTreeSet<u64>,
}

impl Journal {
    /// What is wrong with a list that holds these numbers. A write with an unknown outcome may happen late.
    pub fn check(&self, found: &[u64]) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        if let Some(number) = found.iter().find(|number| !seen.insert(**number)) {
            return Err(format!("{VIOLATION}write {number} has happened twice"));
        }
        if let Some(number) = self.acknowledged.iter().find(|number| !seen.contains(number)) {
            return Err(format!("{VIOLATION}write {number} was acknowledged, and is lost"));
        }
        let known: Vec<u64> = found.iter().copied().filter(|number| !self.unknown.contains(number)).collect();
        match known.iter().enumerate().find(|(at, number)| self.acknowledged.get(*at) != Some(number)) {
            Some((_, number)) => Err(format!("{VIOLATION}write {number} was refused, or has happened out of order")),
            None => Ok(()),
        }
    }
}

#[test]
fn a_journal_may_differ_only_in_writes_with_unknown_outcomes() {
    let journal = Journal { acknowledged: vec![1, 3], unknown: [2].into() };
    for (found, expected) in [
        (&[1, 3][..], None),
        (&[1, 3, 2], None),
        (&[1, 2], Some("lost")),
        (&[1, 2, 2, 3], Some("twice")),
        (&[1, 3, 4], Some("refused")),
        (&[3, 1], Some("order")),
    ] {
        let finding = journal.check(found).err();
        assert_eq!(finding.is_some(), expected.is_some(), "{found:?}");
        assert!(finding.unwrap_or_default().contains(expected.unwrap_or_default()), "{found:?}");
    }
}
