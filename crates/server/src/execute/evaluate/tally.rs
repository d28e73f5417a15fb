//! The commands that a transaction or script has run. They enter the statistics with the answer.

use kvorum_command::{Denial, Row, table};
use serde::{Deserialize, Serialize};

use crate::access::{Access, DenialContext};
use crate::clients::Client;
use crate::stats::{Stats, Verdict};

/// A script chooses the texts of its errors. Only the first word counts, and only so many different ones.
const ERROR_COUNT_MAX: usize = 128;
const ERROR_BYTES_MAX: usize = 33;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    commands: Vec<(Named, Verdict, u64)>,
    errors: Vec<(Vec<u8>, u64)>,
    denials: Vec<(Denial, u64)>,
}

/// A command, which travels by its name.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(into = "String", from = "String")]
struct Named(#[serde(skip)] Option<&'static Row>);

impl Tally {
    pub fn count(&mut self, row: &'static Row, verdict: Verdict) {
        let is_same =
            |named: Named, other: Verdict| named.0.is_some_and(|known| std::ptr::eq(known, row)) && other == verdict;
        match self.commands.iter_mut().find(|(named, other, _)| is_same(*named, *other)) {
            Some((_, _, count)) => *count += 1,
            None => self.commands.push((Named(Some(row)), verdict, 1)),
        }
    }

    /// Counts a command that has run, as failed if its reply is an error.
    pub fn count_reply(&mut self, row: &'static Row, reply: &[u8]) {
        let has_failed = reply.first() == Some(&b'-');
        if has_failed {
            self.count_error(reply);
        }
        self.count(row, if has_failed { Verdict::Failed } else { Verdict::Done });
    }

    /// `reply` is an error reply with its `-`.
    pub fn count_error(&mut self, reply: &[u8]) {
        let word = reply[..reply.len().min(ERROR_BYTES_MAX)].split(u8::is_ascii_whitespace).next().unwrap_or_default();
        match self.errors.iter().position(|(known, _)| known == word) {
            Some(at) => self.errors[at].1 += 1,
            None if self.errors.len() < ERROR_COUNT_MAX => self.errors.push((word.to_vec(), 1)),
            None => (),
        }
    }

    /// Counts a script's command that ACL rules have refused.
    pub fn count_denial(&mut self, denial: &Denial) {
        match self.denials.iter().position(|(known, _)| known == denial) {
            Some(at) => self.denials[at].1 += 1,
            None if self.denials.len() < ERROR_COUNT_MAX => self.denials.push((denial.clone(), 1)),
            None => (),
        }
    }

    /// The commands that have succeeded, each once.
    pub fn done(&self) -> impl Iterator<Item = &'static Row> {
        self.commands.iter().filter(|(_, verdict, _)| *verdict == Verdict::Done).filter_map(|(named, _, _)| named.0)
    }

    pub fn note_denials(&self, access: &Access<'_>, client: &Client) {
        for (denial, count) in &self.denials {
            access.note_denial(denial, *count, DenialContext::Script, client);
        }
    }

    /// Each command with what became of it, and how often.
    pub fn commands(&self) -> impl Iterator<Item = (&'static Row, Verdict, u64)> {
        self.commands.iter().filter_map(|(named, verdict, count)| Some((named.0?, *verdict, *count)))
    }

    pub fn count_errors(&self, stats: &Stats) {
        for (word, count) in &self.errors {
            stats.count_errors(word, *count);
        }
    }
}

impl From<Named> for String {
    fn from(named: Named) -> Self {
        named.0.map_or("", |row| row.name).to_owned()
    }
}

/// A leader of a newer release may know commands that this node does not.
impl From<String> for Named {
    fn from(name: String) -> Self {
        Self(table::lookup_full(name.as_bytes()))
    }
}
