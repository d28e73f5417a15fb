//! Every fact about a command is in its row, so code outside `command/families/` never compares a command's name.

use std::collections::BTreeSet;

use super::source::{Source, assert_none, sources};

/// The modules that may compare names, each with its reason.
const EXCEPTIONS: [(&str, &str); 9] = [
    ("config", "its rows are settings, and it knows no command"),
    ("command/acl/commands", "ACL rules name commands"),
    ("command/introspection", "lists and prints the names"),
    ("control/bootstrap/early_answers", "answers before the node has a server"),
    ("server/sentinel", "the Sentinel port has a table of its own"),
    ("transfer/large", "tells apart the commands that it has built itself"),
    ("transfer/replay/json", "translates the dialects of the modules that Redis may run"),
    ("transfer/replay/share", "recognises commands of Redis that have no row"),
    ("simulation", "is no part of the product"),
];
/// Names of commands with keys that are also options, types or units.
const OTHER_WORDS: [&str; 6] = ["append", "digest", "move", "set", "ttl", "type"];
const COMPARISONS: [&str; 8] =
    ["==", "!=", "matches!(", "match ", ".starts_with(", ".ends_with(", ".contains(", ".eq_ignore_ascii_case("];

/// The commands that name keys, from the lines of the `commands!` blocks.
fn keyed_commands(sources: &[Source]) -> BTreeSet<&str> {
    let lines = sources.iter().filter(|source| source.is_in("command/families")).flat_map(Source::code);
    let declared = lines.filter_map(|(_, line)| line.strip_prefix("    \"")?.split_once('"'));
    let keyed = declared.filter(|(_, rest)| rest.contains(" [") && (rest.contains("key(") || rest.contains("keys(")));
    keyed.map(|(name, _)| name).filter(|name| !OTHER_WORDS.contains(name)).collect()
}

fn compares_a_name(line: &str, commands: &BTreeSet<&str>) -> bool {
    let is_compared = |subject: &str| {
        line.match_indices(subject).any(|(at, _)| {
            let before = line[..at].trim_end_matches(|letter: char| letter.is_alphanumeric() || "._".contains(letter));
            let after = line[at + subject.len()..].trim_start();
            COMPARISONS.iter().any(|comparison| before.ends_with(comparison) || after.starts_with(comparison))
        })
    };
    let of_first_word = line.contains("args.get(0)") && line.contains("eq_ignore_ascii_case(b\"");
    let patterns = line.split_once("=>").map_or("", |(patterns, _)| patterns);
    // A `match` compares the literals in its patterns, not those in its subject.
    let has_comparison = COMPARISONS.iter().any(|comparison| *comparison != "match " && line.contains(comparison));
    let compared = if has_comparison { line } else { patterns };
    let has_literal = compared.split('"').skip(1).step_by(2).any(|text| commands.contains(&*text.to_lowercase()));
    is_compared("row.name") || is_compared("args[0]") || of_first_word || has_literal
}

#[test]
fn only_the_families_compare_the_names_of_commands() {
    let sources = sources();
    let commands = keyed_commands(&sources);
    assert!(commands.len() > 200, "the declarations were not found");
    let mut offences = Vec::new();
    let mut used = BTreeSet::new();
    let is_test = |source: &Source| source.path.contains("test") || source.is_in("command/transcripts");
    for source in sources.iter().filter(|source| source.is_library() && !source.is_in("command/families")) {
        let product = source.code().take_while(|(_, line)| !is_test(source) && *line != "mod tests {");
        for (number, line) in product.filter(|(_, line)| compares_a_name(line, &commands)) {
            match EXCEPTIONS.iter().find(|(module, _)| source.is_in(module)) {
                Some((module, _)) => _ = used.insert(module),
                None => offences.push(format!("{}:{number}: {}", source.path, line.trim())),
            }
        }
    }
    assert_none("State the fact in the command's row (command/spec/facts.rs), and ask the row.", &offences);
    let idle = EXCEPTIONS.iter().filter(|(module, _)| !used.contains(module)).map(|(module, _)| (*module).to_owned());
    assert_none("An exception that nothing needs is removed.", &idle.collect::<Vec<_>>());
}

#[test]
fn the_check_finds_each_way_of_comparing_a_name() {
    let commands = BTreeSet::from(["lpop", "xadd"]);
    for (line, is_offence) in [
        ("if row.name == other {", true),
        ("match case.row.name {", true),
        ("matches!(target.row.name, A | B)", true),
        ("row.name.ends_with(suffix)", true),
        ("args[0].eq_ignore_ascii_case(wanted)", true),
        ("args.get(0).is_some_and(|name| name.eq_ignore_ascii_case(b\"client\"))", true),
        ("\"lpop\" | \"rpop\" => 1,", true),
        ("if name == \"XADD\" {", true),
        ("task::name_command(row.name);", false),
        ("Kind::Pop => \"lpop\",", false),
        ("client.call(&[b\"XADD\", key])", false),
        ("match client.call(&[b\"XADD\", key]) {", false),
    ] {
        assert_eq!(compares_a_name(line, &commands), is_offence, "{line}");
    }
}
