//! Draws random requests from templates. A template is words separated by spaces.
//!
//! | notation | stands for |
//! |---|---|
//! | `$name` | one alternative of the pool with that name, which is a template again |
//! | `$name?`, `$name*`, `$name{5..9}` | none or one, up to three, five to nine of them |
//! | `<-3..3>` inside a word | an integer within these bounds |
//! | `<x*70>` inside a word | 70 times `x` |
//! | ` ; ` | the start of another request, as in `SPOP $key ; DEL $same`, which undoes a random choice |
//! | `$same` | the first argument of the first request |
//!
//! Now and then the first request is spoiled, so that errors and their order are compared too.

use super::cases::{FAMILIES, POOLS, Pool};
use super::reply::{SHOWN_ITEMS_MAX, show};
use crate::harness::random::Random;

/// One request in so many is spoiled.
const SPOILED_ONE_IN: usize = 12;
/// Has the keys' hash tag, in case it takes a key's place.
const JUNK: &[u8] = b"{t}junk";

pub struct Templates {
    /// The family's own pools.
    pub pools: &'static [Pool],
    pub random: Random,
}

impl Templates {
    pub fn draw(&mut self, template: &str) -> Vec<Request> {
        let mut parts = template.split(" ; ");
        let mut first = self.expand(parts.next().expect("a split has a part"), JUNK);
        if self.random.below(SPOILED_ONE_IN) == 0 && first.len() > 1 {
            let at = 1 + self.random.below(first.len() - 1);
            match self.random.below(3) {
                0 => drop(first.pop()),
                1 => first.push(JUNK.to_vec()),
                _ => first[at] = JUNK.to_vec(),
            }
        }
        let same = first.get(1).map_or(JUNK, Vec::as_slice).to_vec();
        std::iter::once(first).chain(parts.map(|part| self.expand(part, &same))).collect()
    }

    /// One request, never spoiled.
    pub fn expand(&mut self, template: &str, same: &[u8]) -> Request {
        let mut request = Request::new();
        for word in template.split(' ') {
            match word.strip_prefix('$') {
                None | Some("") => request.push(self.literal(word)),
                Some("same") => request.push(same.to_vec()),
                Some(placeholder) => {
                    let (name, suffix) =
                        placeholder.split_at(placeholder.find(['?', '*', '{']).unwrap_or(placeholder.len()));
                    let count = match suffix {
                        "" => 1,
                        "?" => self.between("0..1"),
                        "*" => self.between("0..3"),
                        bounds => self.between(bounds.trim_matches(['{', '}'])),
                    };
                    let found = self.pools.iter().chain(POOLS).find(|(other, _)| *other == name);
                    let (_, pool) = found.unwrap_or_else(|| panic!("no pool {name}"));
                    for _ in 0..count {
                        let alternative = pool[self.random.below(pool.len())];
                        request.extend(self.expand(alternative, same));
                    }
                }
            }
        }
        request
    }

    fn literal(&mut self, word: &str) -> Vec<u8> {
        // One character is one byte, so that templates can hold any bytes.
        let bytes = |text: &str| -> Vec<u8> {
            text.chars().map(|letter| u8::try_from(letter).expect("below U+0100")).collect()
        };
        let Some((before, rest)) = word.split_once('<') else { return bytes(word) };
        let (inside, after) = rest.split_once('>').unwrap_or_else(|| panic!("{word} lacks a >"));
        let middle = match inside.split_once('*') {
            Some((text, count)) => bytes(text).repeat(count.parse().expect("a count")),
            None => self.between(inside).to_string().into_bytes(),
        };
        [bytes(before), middle, self.literal(after)].concat()
    }

    /// Both bounds are included.
    fn between(&mut self, bounds: &str) -> i64 {
        let (low, high) = bounds.split_once("..").unwrap_or_else(|| panic!("{bounds} is not a range"));
        let [low, high] = [low, high].map(|bound| bound.parse::<i64>().expect("a bound"));
        low + self.random.below((high - low + 1) as usize) as i64
    }
}

pub type Request = Vec<Vec<u8>>;

pub fn show_request(request: &Request) -> String {
    let shown: Vec<_> = request.iter().take(SHOWN_ITEMS_MAX).map(|word| show(word)).collect();
    let rest = if request.len() > shown.len() { format!(" ..({} words)", request.len()) } else { String::new() };
    shown.join(" ") + &rest
}

#[test]
fn the_notation_expands_as_documented() {
    let mut templates = Templates { pools: &[("key", &["k<7..7>"])], random: Random::new(1) };
    let request = templates.expand("X $key{2..2} <ab*2>-<-1..-1> $same $ >", b"s");
    assert_eq!(request.join(&b' '), b"X k7 k7 abab--1 s $ >");
}

#[test]
fn no_pool_leaves_a_placeholder_unexpanded() {
    for family in FAMILIES {
        let mut templates = Templates { pools: family.pools, random: Random::new(1) };
        for alternative in family.pools.iter().chain(POOLS).flat_map(|(_, pool)| *pool) {
            let words = templates.expand(alternative, JUNK);
            assert!(words.iter().all(|word| word.len() < 2 || !word.contains(&b'$')), "{}: {alternative}", family.name);
        }
    }
}
