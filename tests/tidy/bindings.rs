//! One `let` binds one thing. A tuple of values that is taken apart at once hides several statements in one.

use super::source::{assert_none, sources};

/// The text inside the bracket that `text` begins with, its number of commas at the top level, and the text behind it.
fn bracketed(text: &str) -> Option<(&str, usize, &str)> {
    let mut depth = 0;
    let mut comma_count = 0;
    for (at, letter) in text.char_indices() {
        match letter {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth == 1 => return Some((&text[1..at], comma_count, &text[at + 1..])),
            ')' | ']' | '}' => depth -= 1,
            ',' if depth == 1 => comma_count += 1,
            _ if depth == 0 => return None,
            _ => (),
        }
    }
    None
}

/// Whether the statement that `text` begins with packs a tuple only to unpack it. That is allowed if the values use a
/// name that the statement binds anew, as a swap does.
fn is_folded(text: &str) -> bool {
    let Some((names, _, rest)) = text.strip_prefix("let ").and_then(bracketed) else { return false };
    let rest = rest.strip_prefix(": ").and_then(bracketed).map_or(rest, |(_, _, rest)| rest);
    let Some((values, 1.., rest)) =
        rest.strip_prefix(" =").map(str::trim_start).filter(|rest| rest.starts_with('(')).and_then(bracketed)
    else {
        return false;
    };
    let words = |text| str::split(text, |letter: char| !letter.is_alphanumeric() && !"_.:".contains(letter));
    let roots: Vec<&str> =
        words(values).filter_map(|word| word.trim_start_matches("..").split(['.', ':']).next()).collect();
    let is_shadowed = |name: &str| !["", "mut"].contains(&name) && roots.contains(&name);
    rest.starts_with(';') && !words(names).any(is_shadowed)
}

#[test]
fn one_let_binds_one_thing() {
    let mut offences = Vec::new();
    for source in sources() {
        let starts = source.text.match_indices("  let (").map(|(at, _)| at + 2);
        for at in starts.filter(|at| is_folded(&source.text[*at..])) {
            offences.push(format!("{}:{}", source.path, source.text[..at].lines().count()));
        }
    }
    assert_none("Write one `let` for each value.", &offences);
}

#[test]
fn the_check_finds_a_folded_statement_and_spares_a_swap() {
    for (statement, expected) in [
        ("let (now, all) = (Boottime::now(), self.all.lock());", true),
        ("let (mut a, b): (u8, u8) =\n    (f(1, 2), 3);", true),
        ("let (a, b) = (b, a);", false),
        ("let (a, b) = pair;", false),
        ("let (a, b) = (x + y).split(1, 2);", false),
        ("let (Some(a), Some(b)) = (x, y) else { return };", false),
    ] {
        assert_eq!(is_folded(statement), expected, "{statement}");
    }
}
