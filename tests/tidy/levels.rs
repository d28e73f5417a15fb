//! The enums that a release stores or sends keep their variants, and every later variant states its feature level.
//!
//! postcard encodes a variant as its position, so a variant that moves changes its meaning, and a new one is damage to an
//! older node. `fixtures/release-*/enums.txt` has a line for each enum: its name, and its variants in order.

use super::source::{assert_none, identifiers_after, sources};

const EARLIER: &str = concat!(
    include_str!("../fixtures/release-0.2/enums.txt"),
    include_str!("../fixtures/release-0.3/enums.txt"),
    include_str!("../fixtures/release-0.4/enums.txt"),
    include_str!("../fixtures/release-0.5/enums.txt"),
    include_str!("../fixtures/release-0.6/enums.txt"),
    include_str!("../fixtures/release-0.7/enums.txt")
);
/// Every peer knows the variants of the last release.
const LAST: &str = include_str!("../fixtures/release-0.8/enums.txt");
/// The code that applies, sizes or decodes what is stored. § No other code may depend on a level below the floor.
const READERS_OF_OLD_DATA: [&str; 16] = [
    "runtime/feature",
    "keyspace/collection",
    "topology/changes",
    "topology/config",
    "topology/group_count",
    "topology/key",
    "topology/pairing",
    "topology/proxies",
    "command/op",
    "command/spec/write_view",
    "command/families",
    "command/earlier_tests",
    "raft/disk/node_file",
    "group/replica/extract",
    "group/state_machine",
    "control/standby/planner",
];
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
    let sources = sources();
    let mut offences = Vec::new();
    let earlier = RENAMED.iter().fold(EARLIER.to_owned(), |text, (old, new)| text.replace(old, new));
    for (released, is_last) in earlier.lines().map(|line| (line, false)).chain(LAST.lines().map(|line| (line, true))) {
        let declaration = format!("enum {}", released.split(' ').next().unwrap());
        let mut files = sources.iter().filter(|source| source.is_library() && source.text.contains(&declaration));
        match files.find_map(|source| Some((&source.path, without_level(&source.text, released)?))) {
            Some(_) if !is_last => (),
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
fn only_the_code_that_reads_old_data_asks_what_it_meant() {
    let sources = sources();
    let asking = sources.iter().filter(|source| source.code().any(|(_, line)| line.contains("Formerly::")));
    let others = asking.filter(|source| source.is_library() && !READERS_OF_OLD_DATA.iter().any(|at| source.is_in(at)));
    let offences: Vec<_> = others.map(|source| source.path.clone()).collect();
    assert_none("No node serves below the floor level, so serving code needs no `Formerly`.", &offences);
}

#[test]
fn the_check_finds_a_moved_variant_and_one_without_a_level() {
    let text = "enum E {\n    A,\n    B(u8),\n    C,\n}\nimpl E {\n    fn level() {\n        Self::C => 3,\n    }\n}";
    assert_eq!(without_level(text, "E A B"), Some(vec![]));
    assert_eq!(without_level(text, "E A"), Some(vec!["B"]));
    assert_eq!(without_level(text, "E B"), None);
}
