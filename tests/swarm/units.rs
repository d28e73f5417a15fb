//! The parts of a pipeline. A *unit* holds requests that make sense only together: those of one template, or a
//! transaction.

use std::collections::BTreeSet;

use kvorum_command::Flag;

use super::families::row_of;
use crate::harness::random_commands::reply::{Compare, exact};
use crate::harness::random_commands::template::Request;

/// What a word or an element of a reply counts in the size of a pipeline, beside its bytes.
pub const WORD_BYTES: usize = 100;
/// Lua's `unpack` takes no more.
const SCRIPT_WORDS_MAX: usize = 7000;
const SCRIPT: &str = "return redis.pcall(unpack(ARGV))";

pub struct Unit {
    pub purpose: Purpose,
    pub steps: Vec<Step>,
    /// The key sets that the unit uses, as indexes into `Keys::sets`.
    pub sets: BTreeSet<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Drawn from templates, or reads the contents of keys.
    Commands,
    /// Appends this number to the journal of this prefix.
    Journal { prefix: usize, number: u64 },
    /// What the client's companion waits for.
    Trigger,
    /// Deletes keys that are no longer compared.
    Garbage,
}

pub struct Step {
    pub request: Request,
    pub compare: Compare,
    /// The words that may be keys.
    pub keys: BTreeSet<Vec<u8>>,
    pub template: Option<&'static str>,
}

impl Unit {
    pub fn new(purpose: Purpose, steps: Vec<Step>) -> Self {
        Self { purpose, steps, sets: BTreeSet::new() }
    }

    /// The index of the unit's MULTI. Its last step is then EXEC.
    pub fn transaction_start(&self) -> Option<usize> {
        self.steps.iter().position(|step| step.request[0] == b"MULTI")
    }

    pub fn keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.steps.iter().flat_map(|step| &step.keys)
    }

    pub fn may_write(&self) -> bool {
        let may_write = |step: &Step| row_of(&step.request).is_some_and(|row| !row.has(Flag::Readonly));
        self.steps.iter().any(may_write)
    }

    pub fn request_bytes(&self) -> usize {
        self.steps.iter().flat_map(|step| &step.request).map(|word| word.len() + WORD_BYTES).sum()
    }

    /// With several groups, a transaction or script refuses most commands without keys.
    pub fn has_only_keyed_steps(&self) -> bool {
        !self.steps.is_empty() && self.steps.iter().all(Step::has_keys)
    }

    pub fn put_into_transaction(&mut self) {
        self.steps.insert(0, Step::new(words(&["MULTI"])));
        self.steps.push(Step::new(words(&["EXEC"])));
    }
}

impl Step {
    pub fn new(request: Request) -> Self {
        Self { request, compare: exact, keys: BTreeSet::new(), template: None }
    }

    pub fn has_keys(&self) -> bool {
        !self.keys.is_empty() && row_of(&self.request).is_some_and(|row| !row.key_specs.is_empty())
    }

    pub fn put_into_script(&mut self) {
        if self.request.len() < SCRIPT_WORDS_MAX && row_of(&self.request).is_some_and(|row| !row.has(Flag::Noscript)) {
            let start = words(&["EVAL", SCRIPT, &self.keys.len().to_string()]);
            self.request.splice(..0, start.into_iter().chain(self.keys.iter().cloned()));
        }
    }
}

pub fn words(words: &[&str]) -> Request {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}
