//! Checks the transfers between accounts.
//!
//! All accounts start at zero. Each transfer also appends its number to a journal and raises a version, and each read
//! includes that version. So the journal gives the order of all transfers, and every read must equal its replay.

use std::collections::BTreeMap;

use super::ledger::{Outcome, number_of};

pub const ACCOUNTS: usize = 10;

#[derive(Debug, Clone, Copy)]
pub struct Transfer {
    pub from: usize,
    pub to: usize,
    pub amount: i64,
}

#[derive(Default)]
pub struct Accounts {
    transfers: Vec<(Transfer, Outcome)>,
    /// The version that each acknowledged transfer was told, by the transfer's number.
    versions: BTreeMap<usize, i64>,
    /// The balances that were read, by their version.
    views: BTreeMap<i64, Vec<i64>>,
}

/// The balances and the version in the reply to an MGET of all of them.
pub fn view_of(words: &[String]) -> Result<(Vec<i64>, i64), String> {
    let numbers = words.iter().map(|word| number_of(word)).collect::<Result<Vec<_>, _>>()?;
    let Some((version, balances)) = numbers.split_last().filter(|(_, balances)| balances.len() == ACCOUNTS) else {
        return Err(format!("{words:?} are not the accounts"));
    };
    match balances.iter().sum::<i64>() {
        0 => Ok((balances.to_vec(), *version)),
        sum => Err(format!("the accounts sum to {sum} at version {version}: {balances:?}")),
    }
}

impl Accounts {
    /// Returns the transfer's number. Its outcome is unknown until it is noted.
    pub fn begin(&mut self, transfer: Transfer) -> usize {
        self.transfers.push((transfer, Outcome::Unknown));
        self.transfers.len() - 1
    }

    pub fn newest_version(&self) -> i64 {
        self.views.last_key_value().map_or(0, |(version, _)| *version)
    }

    /// Returns the version of the read, which must not be below `version_min`.
    pub fn note_read(&mut self, words: &[String], version_min: i64) -> Result<i64, String> {
        let (balances, version) = view_of(words)?;
        if version < version_min {
            return Err(format!("stale: the accounts are at version {version}, not {version_min} or later"));
        }
        match self.views.insert(version, balances.clone()) {
            Some(other) if other != balances => Err(format!("version {version} is {balances:?} and {other:?}")),
            Some(_) | None => Ok(version),
        }
    }

    pub fn note_done(&mut self, number: usize, version: i64) {
        self.transfers[number].1 = Outcome::Done;
        self.versions.insert(number, version);
    }

    pub fn note_refused(&mut self, number: usize) {
        self.transfers[number].1 = Outcome::Refused;
    }

    /// Replays the journal. The last read must have been made together with it.
    pub fn check(&self, journal: &[String]) -> Result<(), String> {
        let mut balances = vec![0; ACCOUNTS];
        let mut versions = BTreeMap::new();
        for (version, word) in (1..).zip(journal) {
            let number = number_of(word)? as usize;
            let (transfer, outcome) = self.transfers.get(number).ok_or(format!("transfer {word} was never sent"))?;
            if versions.insert(number, version).is_some() {
                return Err(format!("transfer {number} was applied twice"));
            }
            if *outcome == Outcome::Refused {
                return Err(format!("transfer {number} was told that it did not happen, but it did"));
            }
            balances[transfer.from] -= transfer.amount;
            balances[transfer.to] += transfer.amount;
            if let Some(read) = self.views.get(&version).filter(|read| **read != balances) {
                return Err(format!("{read:?} was read at version {version}, where the journal gives {balances:?}"));
            }
        }
        if let Some((number, told)) = self.versions.iter().find(|(number, told)| versions.get(number) != Some(told)) {
            return Err(format!("acknowledged and lost: transfer {number}, as version {told}"));
        }
        match self.newest_version() {
            version if version == journal.len() as i64 => Ok(()),
            version => Err(format!("the journal has {} transfers at version {version}", journal.len())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSFER: Transfer = Transfer { from: 0, to: 1, amount: 5 };

    fn view(first: i64, second: i64, version: i64) -> Vec<String> {
        [first, second].into_iter().chain([0; ACCOUNTS - 2]).chain([version]).map(|number| number.to_string()).collect()
    }

    #[test]
    fn a_read_must_sum_to_zero_be_fresh_and_agree_with_other_reads() {
        let mut accounts = Accounts::default();
        assert_eq!(accounts.note_read(&view(-5, 5, 1), 1), Ok(1));
        for (words, error) in
            [(view(-5, 0, 2), "sum to -5"), (view(0, 0, 0), "stale"), (view(-6, 6, 1), "version 1 is")]
        {
            assert!(accounts.note_read(&words, 1).unwrap_err().contains(error), "{error}");
        }
    }

    #[test]
    fn the_journal_must_explain_every_reply() {
        let mut accounts = Accounts::default();
        let [done, refused, _unknown] = [TRANSFER; 3].map(|transfer| accounts.begin(transfer));
        accounts.begin(Transfer { amount: 6, ..TRANSFER });
        accounts.note_done(done, 1);
        accounts.note_refused(refused);
        accounts.note_read(&view(-10, 10, 2), 0).unwrap();
        let check = |journal: &str| accounts.check(&journal.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(check("0 2"), Ok(()));
        for (journal, error) in [
            ("2", "acknowledged and lost"),
            ("2 0", "acknowledged and lost"),
            ("0 0", "applied twice"),
            ("0 1", "did not happen"),
            ("0 3", "where the journal gives"),
            ("0", "has 1 transfers at version 2"),
        ] {
            assert!(check(journal).unwrap_err().contains(error), "{journal}");
        }
    }
}
