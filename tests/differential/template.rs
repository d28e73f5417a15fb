//! Draws random requests from templates.
//!
//! A template is words separated by spaces. `$name` stands for one of the alternatives that `cases::POOLS` has under
//! that name, each of which is a template again. `$name?` is left out half of the time, and `$name*` stands up to three
//! times. A few requests are then spoiled, so that errors and their order are compared too.

use super::Request;
use super::cases::POOLS;
use crate::faults::random::Random;

/// One request in so many is spoiled.
const SPOILED_ONE_IN: usize = 12;

pub fn draw(templates: &[&str], random: &mut Random) -> Request {
    let mut request = Request::new();
    expand(pick(templates, random), random, &mut request);
    if random.below(SPOILED_ONE_IN) == 0 && request.len() > 1 {
        let at = 1 + random.below(request.len() - 1);
        // The new word has the keys' hash tag, in case it takes a key's place.
        match random.below(3) {
            0 => drop(request.pop()),
            1 => request.push(b"{t}junk".to_vec()),
            _ => request[at] = b"{t}junk".to_vec(),
        }
    }
    request
}

fn expand(template: &str, random: &mut Random, request: &mut Request) {
    for word in template.split(' ') {
        let Some(name) = word.strip_prefix('$') else {
            // One character is one byte, so that templates can hold any bytes.
            request.push(word.chars().map(|letter| u8::try_from(letter).expect("below U+0100")).collect());
            continue;
        };
        let (name, count) = match name.split_at(name.len() - 1) {
            (name, "?") => (name, random.below(2)),
            (name, "*") => (name, random.below(4)),
            _ => (name, 1),
        };
        let (_, pool) = POOLS.iter().find(|(other, _)| *other == name).unwrap_or_else(|| panic!("no pool {name}"));
        for _ in 0..count {
            expand(pick(pool, random), random, request);
        }
    }
}

fn pick<'a>(alternatives: &[&'a str], random: &mut Random) -> &'a str {
    alternatives[random.below(alternatives.len())]
}
