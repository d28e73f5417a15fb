//! Runs a compiled regular expression as a lazy DFA, and counts the work. Hot path.
//!
//! A state of the DFA is a set of the NFA's states. A transition is computed when a string first needs it, and is one
//! look-up from then on.
//!
//! § The regex crate's own engines cannot be stopped in a search, and their caches go by the capacities of vectors,
//! which may differ between builds. Here the work and the size depend only on the NFA and the strings, so all replicas
//! agree on whether a write takes too much work.

use std::collections::BTreeMap;
use std::rc::Rc;

use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::look::{Look, LookSet};
use regex_automata::util::primitives::StateID;

use super::work::Work;
use crate::errors::JsonError;

/// Beyond this size the DFA is forgotten, and built again.
pub(super) const DFA_BYTES_MAX: usize = 4 << 20;
/// What the DFA's maps take for an entry.
const ENTRY_BYTES: usize = 64;

/// The work of following a known transition.
const STEP_WORK_BYTES: usize = 2;
/// The work of testing an assertion such as `\b` at one position.
const LOOK_WORK_BYTES: usize = 32;
/// The work of computing a transition: a fixed part, and a part for each state of the NFA that is visited.
const TRANSITION_WORK_BYTES: usize = 256;
const VISIT_WORK_BYTES: usize = 8;

/// The DFA's states are numbered from 0. These numbers stand for the two ends of a search, and for a gap in the table.
const FAILED: u32 = u32::MAX - 2;
const MATCHED: u32 = u32::MAX - 1;
const UNKNOWN: u32 = u32::MAX;

#[derive(Debug)]
pub(super) struct Automaton {
    nfa: NFA,
    dfa: Dfa,
    /// For each state of the NFA, the last round in which it was visited. Each computed transition is a round.
    visited: Vec<u32>,
    round: u32,
}

#[derive(Debug, Default)]
struct Dfa {
    /// By number: the NFA's states that wait for a byte, in ascending order.
    sets: Vec<Rc<[StateID]>>,
    numbers: BTreeMap<Rc<[StateID]>, u32>,
    /// By state and class of the byte: the transitions to a position at which no assertion holds.
    table: Vec<u32>,
    /// All other transitions.
    others: BTreeMap<Transition, u32>,
    bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Transition {
    /// The state and the byte that is read; `None` for the start of a string.
    from: Option<(u32, u8)>,
    /// The bits of the assertions that hold behind the byte.
    looks: u32,
}

impl Automaton {
    pub(super) fn new(nfa: NFA) -> Self {
        Self { visited: vec![0; nfa.states().len()], nfa, dfa: Dfa::default(), round: 0 }
    }

    pub(super) fn dfa_bytes(&self) -> usize {
        self.dfa.bytes
    }

    /// Whether the pattern matches anywhere in the string.
    pub(super) fn is_match(&mut self, string: &str, work: &mut Work) -> Result<bool, JsonError> {
        let inner_look_count = self.nfa.look_set_any().remove(Look::Start).remove(Look::End).len();
        work.spend((string.len() + 1) * (STEP_WORK_BYTES + inner_look_count * LOOK_WORK_BYTES))?;
        let mut state = self.follow(Transition { from: None, looks: self.looks_at(string, 0) }, work)?;
        for (behind, byte) in (1..).zip(string.bytes()) {
            if state >= FAILED {
                break;
            }
            let looks = if inner_look_count > 0 || behind == string.len() { self.looks_at(string, behind) } else { 0 };
            state = self.follow(Transition { from: Some((state, byte)), looks }, work)?;
        }
        Ok(state == MATCHED)
    }

    /// No assertion holds within a character.
    fn looks_at(&self, string: &str, at: usize) -> u32 {
        let holds =
            |look: &Look| string.is_char_boundary(at) && self.nfa.look_matcher().matches(*look, string.as_bytes(), at);
        self.nfa.look_set_any().iter().filter(holds).fold(LookSet::empty(), LookSet::insert).bits
    }

    #[inline]
    fn follow(&mut self, transition: Transition, work: &mut Work) -> Result<u32, JsonError> {
        let known = match self.place_in_table(transition) {
            Some(place) => self.dfa.table[place],
            None => self.dfa.others.get(&transition).copied().unwrap_or(UNKNOWN),
        };
        if known == UNKNOWN { self.learn(transition, work) } else { Ok(known) }
    }

    #[inline]
    fn place_in_table(&self, Transition { from, looks }: Transition) -> Option<usize> {
        let classes = self.nfa.byte_classes();
        let (state, byte) = from.filter(|_| looks == 0)?;
        Some(state as usize * classes.alphabet_len() + usize::from(classes.get(byte)))
    }

    #[cold]
    fn learn(&mut self, transition: Transition, work: &mut Work) -> Result<u32, JsonError> {
        let reached = self.reach(transition, work)?;
        let is_full = self.dfa.bytes > DFA_BYTES_MAX;
        if is_full {
            self.dfa = Dfa::default();
        }
        let next = reached.map_or(MATCHED, |set| self.dfa.number_of(set, self.nfa.byte_classes().alphabet_len()));
        match self.place_in_table(transition) {
            // The state that the transition comes from has been forgotten.
            _ if is_full => (),
            Some(place) => self.dfa.table[place] = next,
            None => {
                self.dfa.others.insert(transition, next);
                self.dfa.bytes += ENTRY_BYTES;
            }
        }
        Ok(next)
    }

    /// The NFA's states that wait for a byte after the transition; `None` if the pattern has matched.
    fn reach(&mut self, transition: Transition, work: &mut Work) -> Result<Option<Vec<StateID>>, JsonError> {
        work.spend(TRANSITION_WORK_BYTES)?;
        let mut open = match transition.from {
            Some((state, byte)) => {
                let set = &self.dfa.sets[state as usize];
                work.spend(set.len() * VISIT_WORK_BYTES)?;
                set.iter().filter_map(|id| read_byte(self.nfa.state(*id), byte)).collect()
            }
            None => vec![self.nfa.start_unanchored()],
        };
        let mut waiting = Vec::new();
        let looks = LookSet { bits: transition.looks };
        self.round += 1;
        while let Some(id) = open.pop() {
            work.spend(VISIT_WORK_BYTES)?;
            if std::mem::replace(&mut self.visited[id.as_usize()], self.round) == self.round {
                continue;
            }
            match self.nfa.state(id) {
                State::ByteRange { .. } | State::Sparse(_) | State::Dense(_) => waiting.push(id),
                State::Look { look, next } => open.extend(looks.contains(*look).then_some(*next)),
                State::Union { alternates } => open.extend_from_slice(alternates),
                State::BinaryUnion { alt1, alt2 } => open.extend([*alt1, *alt2]),
                State::Capture { next, .. } => open.push(*next),
                State::Fail => (),
                State::Match { .. } => return Ok(None),
            }
        }
        waiting.sort_unstable();
        Ok(Some(waiting))
    }
}

impl Dfa {
    /// Adds the state if it is new.
    fn number_of(&mut self, set: Vec<StateID>, class_count: usize) -> u32 {
        if set.is_empty() {
            return FAILED;
        }
        if let Some(number) = self.numbers.get(&set[..]) {
            return *number;
        }
        let number = self.sets.len() as u32;
        let set = Rc::<[StateID]>::from(set);
        self.bytes += 2 * ENTRY_BYTES + size_of::<u32>() * (set.len() + class_count);
        self.table.resize(self.table.len() + class_count, UNKNOWN);
        self.sets.push(set.clone());
        self.numbers.insert(set, number);
        number
    }
}

fn read_byte(state: &State, byte: u8) -> Option<StateID> {
    match state {
        State::ByteRange { trans } => trans.matches_byte(byte).then_some(trans.next),
        State::Sparse(transitions) => transitions.matches_byte(byte),
        State::Dense(transitions) => transitions.matches_byte(byte),
        _ => None,
    }
}
