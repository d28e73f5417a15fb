//! Compiles the regular expressions of filters, in the syntax of the regex crate. `automaton.rs` runs them. Hot path.
//!
//! § Compiling cannot be interrupted, so each step is paid for before it starts. The crates are pinned, because their
//! Unicode tables and the shape of their NFAs decide what a write does.

use std::collections::BTreeMap;

use regex_automata::nfa::thompson::{NFA, WhichCaptures};
use regex_syntax::hir::Hir;

use super::automaton::{Automaton, DFA_BYTES_MAX};
use super::work::Work;
use crate::errors::JsonError;

const PATTERN_BYTES_MAX: usize = 1024;
/// How deeply groups, repetitions, alternatives and sequences may nest. The compiler recurses that far.
const NESTING_MAX: u32 = 100;
/// The regex crate's default, and so the limit in Redis.
const NFA_BYTES_MAX: usize = 10 << 20;
/// An NFA's size is known only afterwards. So these limits are tried in turn.
const NFA_BYTES: [usize; 5] = [4 << 10, 32 << 10, 256 << 10, 2 << 20, NFA_BYTES_MAX];
/// Patterns can come from the document, so there may be many. Beyond this size all are forgotten.
const CACHED_BYTES_MAX: usize = 16 << 20;
const _: () = assert!(NFA_BYTES_MAX + DFA_BYTES_MAX < CACHED_BYTES_MAX, "a single pattern is compiled only once");

const WORK_PER_PATTERN_BYTE: usize = 256;
const WORK_PER_NFA_BYTE: usize = 4;
/// The work of looking up a class such as `\w` or `\p{L}`.
const CLASS_WORK_BYTES: usize = 16 << 10;
/// Ignoring case in a class may take a look at each code point.
const FOLDED_CLASS_WORK_BYTES: usize = 4 << 20;

/// The compiled patterns of one command.
#[derive(Debug, Default)]
pub(super) struct Patterns {
    automata: BTreeMap<String, Automaton>,
    bytes: usize,
}

impl Patterns {
    pub(super) fn is_match(&mut self, pattern: &str, string: &str, work: &mut Work) -> Result<bool, JsonError> {
        let automaton = match self.automata.get_mut(pattern) {
            Some(automaton) => automaton,
            None => {
                let (nfa, nfa_bytes) = compile(&parse(pattern, work)?, work)?;
                self.bytes += nfa_bytes;
                self.automata.entry(pattern.to_owned()).or_insert(Automaton::new(nfa))
            }
        };
        self.bytes -= automaton.dfa_bytes();
        let is_match = automaton.is_match(string, work);
        self.bytes += automaton.dfa_bytes();
        if self.bytes > CACHED_BYTES_MAX {
            *self = Self::default();
        }
        is_match
    }
}

pub(super) fn check_length(pattern: &str) -> Result<(), JsonError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(JsonError::PathLimit(PATTERN_BYTES_MAX, "bytes in a regular expression"));
    }
    Ok(())
}

fn parse(pattern: &str, work: &mut Work) -> Result<Hir, JsonError> {
    check_length(pattern)?;
    // These counts may be too high, as for an escaped bracket, but never too low.
    let count = |marks: &[&str]| marks.iter().map(|mark| pattern.matches(mark).count()).sum::<usize>();
    let has_flag = |group: &str| group.split([':', ')']).next().is_some_and(|flags| flags.contains(['i', 'x']));
    // Behind the flag `x`, a flag `i` can stand apart from its parenthesis.
    let may_ignore_case = pattern.split("(?").skip(1).any(has_flag);
    let folded_count = if may_ignore_case { count(&["[", r"\p", r"\P", "&&", "--", "~~"]) } else { 0 };
    let class_count = count(&[r"\p", r"\P", r"\w", r"\W"]);
    work.spend(WORK_PER_PATTERN_BYTE * pattern.len())?;
    work.spend(CLASS_WORK_BYTES * class_count + FOLDED_CLASS_WORK_BYTES * folded_count)?;
    regex_syntax::ParserBuilder::new().nest_limit(NESTING_MAX).build().parse(pattern).map_err(|error| {
        JsonError::Pattern(match error {
            regex_syntax::Error::Parse(error) => error.kind().to_string(),
            regex_syntax::Error::Translate(error) => error.kind().to_string(),
            _ => "syntax error".to_owned(),
        })
    })
}

/// Returns the NFA and the limit that it has kept.
fn compile(hir: &Hir, work: &mut Work) -> Result<(NFA, usize), JsonError> {
    for bytes in NFA_BYTES {
        work.spend(WORK_PER_NFA_BYTE * bytes)?;
        let config = NFA::config().which_captures(WhichCaptures::None).nfa_size_limit(Some(bytes));
        if let Ok(nfa) = NFA::compiler().configure(config).build_from_hir(hir) {
            return Ok((nfa, bytes));
        }
    }
    Err(JsonError::PathLimit(NFA_BYTES_MAX, "bytes in a compiled regular expression"))
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::Dice;

    use super::*;

    const ALL: usize = 512 << 20;

    fn search(pattern: &str, string: &str, work_bytes: usize) -> Result<bool, JsonError> {
        Patterns::default().is_match(pattern, string, &mut Work::new(work_bytes))
    }

    fn random_text(dice: &mut Dice, pieces: &[&str], count: usize) -> String {
        (0..count).map(|_| pieces[dice.below(pieces.len())]).collect()
    }

    fn random_pattern(dice: &mut Dice, depth: usize) -> String {
        let atoms = ["a", "b", " ", ".", "[^a]", "(?i:A)", "^", "$", r"\b", r"\B", "(?m:^)", "(?m:$)", ""];
        let [left, right] = match depth {
            0 => return random_text(dice, &atoms, 1),
            _ => [(); 2].map(|()| random_pattern(dice, depth - 1)),
        };
        match dice.below(4) {
            0 => format!("({left}|{right})"),
            1 => format!("({left}){}", random_text(dice, &["*", "+", "?", "{2}", "{1,3}?"], 1)),
            _ => left + &right,
        }
    }

    #[test]
    fn random_patterns_match_the_same_ascii_strings_as_in_another_engine() {
        let dice = &mut Dice::new(1);
        let mut patterns = Patterns::default();
        for _ in 0..300 {
            let pattern = random_pattern(dice, 3);
            let other = regex_lite::Regex::new(&pattern).unwrap();
            for length in 0..30 {
                let string = random_text(dice, &["a", "b", " ", "\n"], length / 3);
                let found = patterns.is_match(&pattern, &string, &mut Work::new(ALL));
                assert_eq!(found, Ok(other.is_match(&string)), "{pattern} in {string:?}");
            }
        }
    }

    #[test]
    fn classes_case_and_boundaries_are_those_of_unicode() {
        for (pattern, matched, other) in [
            ("(?i)иван", "ИВАН", "ivan"),
            (r"^\p{L}+$", "Köln", "K0ln"),
            (r"^\w\d\s$", "é٣\u{a0}", "é٣_"),
            (r"\bкот\b", "мой кот.", "который"),
            ("^.{1,1000}$", &"é".repeat(1000), &"é".repeat(1001)),
            (r"(?-u:\B)", "aa", "aéa"),
        ] {
            assert_eq!([matched, other].map(|string| search(pattern, string, ALL)), [Ok(true), Ok(false)], "{pattern}");
        }
    }

    #[test]
    fn a_pattern_that_cannot_be_compiled_is_an_error() {
        for (pattern, expected) in [
            ("(a", "unclosed group"),
            ("a(?=b)", "look-around"),
            (r"\p{Nothing}", "property not found"),
            ("((a{100}){100}){100}", "10485760 bytes in a compiled"),
            (&"a".repeat(1025), "1024 bytes"),
            (&("(".repeat(101) + &")".repeat(101)), "nested"),
            (&format!("(?i){}", r"\p{Any}".repeat(140)), "too much work"),
        ] {
            let error = search(pattern, "a", ALL).unwrap_err().to_string();
            assert!(error.contains(expected), "{pattern}: {error}");
        }
    }

    #[test]
    fn ordinary_patterns_cost_little_more_than_a_look_up_for_each_byte() {
        let text = "the needy need a noodle, ".repeat(8000);
        assert_eq!(search(".{0,40}needle", &text, 2 * text.len() + (4 << 20)), Ok(false));
        let mut patterns = Patterns::default();
        let work = &mut Work::new(16 << 20);
        for number in 0..12_000 {
            let address = format!("zoë.{number}@example.org");
            assert_eq!(patterns.is_match(r"^[\w.+-]{1,64}@[\w-]+\.[a-z]{2,}$", &address, work), Ok(true));
        }
    }

    /// Nearly every byte leads to a new state of this pattern's DFA.
    #[test]
    #[ignore = "ci"]
    fn ci_a_dfa_that_outgrows_its_limit_is_built_again_until_the_work_runs_out() {
        let pattern = "a[ab]{24}c";
        let text = random_text(&mut Dice::new(2), &["a", "b"], 50_000);
        for (first, expected) in [("a", true), ("b", false)] {
            let mut patterns = Patterns::default();
            let string = format!("{text}{first}{}c", &text[..24]);
            assert_eq!(patterns.is_match(pattern, &string, &mut Work::new(ALL)), Ok(expected));
            assert!(patterns.bytes < DFA_BYTES_MAX + (64 << 10));
        }
        assert_eq!(search(pattern, &text, 1 << 20), Err(JsonError::TooMuchWork));
    }

    /// § If this fails after an upgrade of the crates, the new versions need a new feature level.
    #[test]
    fn the_work_of_a_search_is_fixed() {
        let mut work = Work::new(ALL);
        assert_eq!(Patterns::default().is_match(r"(?i)\b[\w.]{2,9}@é", "to Zoë.K@É", &mut work), Ok(true));
        assert_eq!([work.spend(ALL - 5_416_218), work.spend(1)], [Ok(()), Err(JsonError::TooMuchWork)]);
        // The limits go by the size of the crate's states in memory, which must be the same in every build.
        let limit_of = |pattern| compile(&parse(pattern, &mut Work::new(ALL))?, &mut Work::new(ALL)).map(|it| it.1);
        assert_eq!(["a{115}", "a{130}"].map(limit_of), [Ok(NFA_BYTES[0]), Ok(NFA_BYTES[1])]);
    }
}
