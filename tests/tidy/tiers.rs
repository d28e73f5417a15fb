//! Every test belongs to a tier that some command runs.
//!
//! | attribute | name | run by |
//! |---|---|---|
//! | none | | `cargo test` |
//! | `ignore = "ci"` | begins with `ci_` | `.ci/run` |
//! | `ignore = "long"` | | `.ci/gate` |
//! | `ignore = "timed"` | begins with `timed_` | `.ci/long timed` |
//!
//! Tests cannot be selected by the reason for which they are ignored, so `.ci/test` tells the slower tiers apart by the
//! name.

use super::source::{Source, assert_none, identifiers_after, sources};

fn is_named_after(reason: Option<&str>, name: &str) -> bool {
    match name.split('_').next() {
        Some("ci") => reason == Some("ci"),
        // Functions that are no tests may have such names too.
        Some("timed") => matches!(reason, None | Some("timed")),
        _ => matches!(reason, None | Some("long")),
    }
}

fn tier_offences(source: &Source) -> Vec<String> {
    let mut offences = Vec::new();
    let mut reason = None;
    for (number, line) in source.code().map(|(number, line)| (number, line.trim())) {
        if line.starts_with("#[ignore") || (line.starts_with("#[cfg_attr") && line.contains("ignore")) {
            reason = Some(line.trim_start_matches("#[ignore = \"").trim_end_matches("\"]"));
        } else if let Some((name, _)) = identifiers_after(line, "fn ").next()
            && !is_named_after(reason.take(), name)
        {
            offences.push(format!("{}:{number}: {name}", source.path));
        }
    }
    offences
}

#[test]
fn every_ignored_test_names_its_tier() {
    let offences: Vec<String> =
        sources().iter().filter(|source| source.path != "tests/tidy/tiers.rs").flat_map(tier_offences).collect();
    assert_none(
        "A test is ignored for the reason \"long\", or for \"ci\" or \"timed\" with a name that begins with that word.",
        &offences,
    );
}

#[test]
fn the_check_finds_a_test_outside_its_tier() {
    for (attribute, name, count) in [
        ("", "quick", 0),
        ("#[ignore = \"ci\"]", "ci_slower", 0),
        ("#[ignore = \"long\"]", "slow", 0),
        ("#[ignore = \"timed\"]", "timed_prompt", 0),
        ("#[ignore = \"timed\"]", "prompt", 1),
        ("#[ignore = \"long\"]", "timed_slow", 1),
        ("#[ignore]", "slow", 1),
        ("#[ignore = \"flaky\"]", "slow", 1),
        ("#[cfg_attr(unix, ignore)]", "slow", 1),
        ("#[ignore = \"ci\"]", "slower", 1),
        ("#[ignore = \"long\"]", "ci_slow", 1),
        ("", "ci_quick", 1),
    ] {
        let source =
            Source { path: String::new(), text: format!("#[test]\n{attribute}\nfn {name}() {{}}\nfn next() {{}}") };
        assert_eq!(tier_offences(&source).len(), count, "{attribute} {name}");
    }
}
