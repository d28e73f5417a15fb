//! The enums that a release stores or sends keep their variants, and every later variant states its feature level.
//!
//! postcard encodes a variant as its position, so a variant that moves changes its meaning, and a new one is damage to an
//! older node. `fixtures/release-*/enums.txt` has a line for each enum: its name, and its variants in order.

use super::source::{assert_none, identifiers_after, sources};

const RELEASED: &str = concat!(
    include_str!("../fixtures/release-0.2/enums.txt"),
    include_str!("../fixtures/release-0.3/enums.txt"),
    include_str!("../fixtures/release-0.4/enums.txt"),
    include_str!("../fixtures/release-0.5/enums.txt"),
    include_str!("../fixtures/release-0.6/enums.txt"),
    include_str!("../fixtures/release-0.7/enums.txt")
);
/// Only a variant's place is sent or stored, so its name may change.
const RENAMED: [(&str, &str); 1] = [("NeedsRoom", "NeedsMemory")];

/// The lines from the one that declares `keyword name` to the end of its block.
fn block<'a>(text: &'a str, keyword: &str, name: &str) -> Vec<&'a str> {
    let declares = |line: &str| line.ends_with('{') && identifiers_after(line, keyword).any(|(found, _)| found == name);
    text.lines().skip_while(|line| !declares(line)).take_while(|line| *line != "}").collect()
}

/// The new variants that the enum's `level` function does not name. `None` unless `text` has the released enum.
fn without_level<'a>(text: &'a str, released: &str) -> Option<Vec<&'a str>> {
    let words: Vec<_> = released.split(' ').collect();
    let firsts = block(text, "enum ", words[0]).into_iter().filter_map(|line| identifiers_after(line, "    ").next());
    let variants: Vec<_> = firsts.map(|(word, _)| word).filter(|word| word.starts_with(char::is_uppercase)).collect();
    let level = block(text, "impl ", words[0]).into_iter().skip_while(|line| !line.contains("fn level("));
    let arms = level.take_while(|line| *line != "    }").flat_map(|line| identifiers_after(line, "Self::"));
    let named: Vec<_> = arms.map(|(name, _)| name).collect();
    let (old, new) = variants.split_at_checked(words.len() - 1)?;
    (*old == words[1..]).then(|| new.iter().copied().filter(|variant| !named.contains(variant)).collect())
}

#[test]
fn released_variants_keep_their_places_and_new_ones_state_their_level() {
    let (sources, mut offences) = (sources(), Vec::new());
    let under_present_names = RENAMED.iter().fold(RELEASED.to_owned(), |text, (old, new)| text.replace(old, new));
    for released in under_present_names.lines() {
        let declaration = format!("enum {}", released.split(' ').next().unwrap());
        let mut files = sources.iter().filter(|source| source.is_library() && source.text.contains(&declaration));
        match files.find_map(|source| Some((&source.path, without_level(&source.text, released)?))) {
            Some((path, variants)) => {
                offences.extend(variants.iter().map(|name| format!("{path}: {name} has no level")))
            }
            None => offences.push(format!("no enum begins like this any more: {released}")),
        }
    }
    assert_none(
        "Add a variant at the end, name it in the enum's `fn level`, and check that before sending.",
        &offences,
    );
}

#[test]
fn the_check_finds_a_moved_variant_and_one_without_a_level() {
    let text = "enum E {\n    A,\n    B(u8),\n    C,\n}\nimpl E {\n    fn level() {\n        Self::C => 3,\n    }\n}";
    assert_eq!(without_level(text, "E A B"), Some(vec![]));
    assert_eq!(without_level(text, "E A"), Some(vec!["B"]));
    assert_eq!(without_level(text, "E B"), None);
}
