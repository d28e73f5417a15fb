//! The source's own rules, checked on its text: sizes, words, dependencies and metrics here; layers and
//! facades in `tidy/layers.rs`; the tiers of tests in `tidy/tiers.rs`; commands' names in `tidy/commands.rs`.
//!
//! It reads lines as rustfmt writes them, not Rust: enough to catch drift, cheap enough to run each time.

// The explicit paths let this file compile alone too, without the library: `rustc --test --edition 2024 tests/tidy.rs`,
// with CARGO_MANIFEST_DIR set to the repository.
#[path = "tidy/bindings.rs"]
mod bindings;
#[path = "tidy/commands.rs"]
mod commands;
#[path = "tidy/imports.rs"]
mod imports;
#[path = "tidy/layers.rs"]
mod layers;
#[path = "tidy/levels.rs"]
mod levels;
#[path = "tidy/source.rs"]
mod source;
#[path = "tidy/tiers.rs"]
mod tiers;

use std::fs;
use std::path::Path;

use source::{Source, assert_none, identifiers_after, manifests, root, sources};

const FILE_LINES_MAX: usize = 800;
const FUNCTION_LINES_MAX: usize = 100;
/// The `max_width` of rustfmt.toml, which rustfmt does not apply to comments.
const COMMENT_COLUMNS_MAX: usize = 120;

/// Parts of a defined name that say nothing, or that the glossary replaces.
const BANNED_NAME_PARTS: &[&str] =
    &["util", "utils", "common", "helper", "helpers", "manager", "partition", "region", "shard", "slave"];
/// Names that the wire protocol prints or the standard library uses, and that functions may therefore have.
const WIRE_NAMES: &[&str] = &[
    "myshardid",
    "shard_id",
    "my_shard_id",
    "shards",
    "cluster_shard",
    "cluster_shards",
    "partition_point",
    "shard_route",
    "route_shard_command",
];
const BANNED_NAME_STARTS: &[&str] = &["process_", "handle_"];
/// Text with a better alternative, anywhere in the source. Split so that this file does not find itself.
const BANNED_TEXT: &[(&str, &str)] = &[
    (concat!("unbounded_", "channel"), "every queue has a limit"),
    (concat!("mpsc::", "channel()"), "every queue has a limit"),
    (concat!("#[should_", "panic"), "assert on the error instead"),
    (concat!("todo", "!("), "finish it or leave it out"),
    (concat!("FIX", "ME"), "fix it"),
    (concat!("XX", "X"), "say what is wrong"),
];

#[test]
fn the_http_port_reads_the_status_and_the_events_only_without_names() {
    let reads = |source: &Source| source.text.contains("reports.status()") || source.text.contains(".events()");
    let others = sources().into_iter().filter(|source| source.path.starts_with("src/web/") && reads(source));
    let others: Vec<_> = others.map(|source| source.path).filter(|path| path != "src/web/public.rs").collect();
    assert_none("The HTTP port needs no login, so use `web/public.rs`.", &others);
}

#[test]
fn every_file_opens_with_what_it_is_for() {
    let bare = sources().into_iter().filter(|source| !source.text.starts_with("//!"));
    assert_none("Every file opens with `//!`.", &bare.map(|source| source.path).collect::<Vec<_>>());
}

#[test]
fn files_and_functions_stay_small() {
    let mut offences = Vec::new();
    for source in sources() {
        let lines = source.text.lines().count();
        if lines > FILE_LINES_MAX {
            offences.push(format!("{}: {lines} lines, at most {FILE_LINES_MAX}", source.path));
        }
        // rustfmt puts a function's closing brace at the indentation of its first line.
        let mut open: Option<(String, usize, usize)> = None;
        for (number, line) in source.code() {
            match &mut open {
                Some((close, start, count)) => {
                    *count += 1;
                    let indentation = close.trim_end_matches('}');
                    let is_declaration = line.ends_with(';') && line.starts_with(&format!("{indentation})"));
                    if is_declaration {
                        open = None;
                    } else if line == close.as_str() {
                        if *count > FUNCTION_LINES_MAX + 2 {
                            offences.push(format!("{}:{start}: a function of {count} lines", source.path));
                        }
                        open = None;
                    }
                }
                None if starts_function(line) && !line.ends_with('}') && !line.ends_with(';') => {
                    let indentation = &line[..line.len() - line.trim_start().len()];
                    open = Some((format!("{indentation}}}"), number, 1));
                }
                None => {}
            }
        }
    }
    assert_none("Files and functions stay small.", &offences);
}

fn starts_function(line: &str) -> bool {
    let before = line.trim_start().split("fn ").next().unwrap_or_default();
    let only_qualifiers = before.split_whitespace().all(|word| {
        word.starts_with("pub") || word.ends_with(')') || ["const", "async", "unsafe", "extern"].contains(&word)
    });
    line.contains("fn ") && only_qualifiers
}

#[test]
fn comments_are_no_wider_than_code() {
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library()) {
        for (index, line) in source.text.lines().enumerate() {
            if is_wide_comment(line) {
                offences.push(format!("{}:{}: {} columns", source.path, index + 1, line.chars().count()));
            }
        }
    }
    assert_none("Comments in the product fit in 120 columns.", &offences);
}

fn is_wide_comment(line: &str) -> bool {
    line.trim_start().starts_with("//") && line.chars().count() > COMMENT_COLUMNS_MAX
}

#[test]
fn names_follow_the_glossary() {
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library()) {
        for (number, line) in source.code() {
            let line = line.trim_start();
            for keyword in ["fn ", "struct ", "enum ", "trait ", "mod "] {
                for (name, _) in identifiers_after(line, keyword).filter(|_| is_definition(line, keyword)) {
                    if is_banned(name) {
                        offences.push(format!("{}:{number}: {name}", source.path));
                    }
                }
            }
        }
    }
    assert_none("Names say what a thing is, in the glossary's words.", &offences);
}

fn is_definition(line: &str, keyword: &str) -> bool {
    let before = line.split(keyword).next().unwrap_or_default();
    before
        .split_whitespace()
        .all(|word| word.starts_with("pub") || word.ends_with(')') || ["const", "async", "unsafe"].contains(&word))
}

fn is_banned(name: &str) -> bool {
    let snake = snake_case(name);
    let has_banned_part = snake.split('_').any(|part| BANNED_NAME_PARTS.contains(&part));
    let starts_badly = BANNED_NAME_STARTS.iter().any(|start| snake.starts_with(start));
    (has_banned_part || starts_badly) && !WIRE_NAMES.contains(&snake.as_str())
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

#[test]
fn banned_text_does_not_appear() {
    let mut offences = Vec::new();
    for source in sources() {
        for (index, line) in source.text.lines().enumerate() {
            for (text, reason) in BANNED_TEXT.iter().filter(|(text, _)| line.contains(text)) {
                offences.push(format!("{}:{}: {text}: {reason}", source.path, index + 1));
            }
        }
    }
    assert_none("Text with a better alternative.", &offences);
}

#[test]
fn every_dependency_says_why_it_is_there() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let mut offences = Vec::new();
    let mut in_dependencies = false;
    let mut explained = false;
    for line in manifest.lines() {
        if line.starts_with('[') {
            in_dependencies = line == "[workspace.dependencies]";
            explained = false;
        } else if line.starts_with('#') {
            explained = true;
        } else if in_dependencies && line.contains(" = ") && !explained {
            offences.push(line.to_string());
        } else if line.trim().is_empty() {
            explained = false;
        }
    }
    // A crate that named a version itself would escape the check above.
    for path in manifests() {
        let text = fs::read_to_string(&path).unwrap();
        let tables = text.split("\n[").filter(|table| !table.starts_with("workspace"));
        let lines = tables.filter_map(|table| table.split_once("dependencies]\n")).flat_map(|(_, rest)| rest.lines());
        let own = lines.filter(|line| line.contains(" = ") && !line.contains("workspace = true"));
        offences.extend(own.map(|line| format!("{}: {line}", path.display())));
    }
    assert_none("Each dependency has a sentence in the workspace's Cargo.toml on why it is there.", &offences);
}

#[test]
fn the_tests_of_each_crate_share_their_dependencies() {
    let read = |path: &Path| fs::read_to_string(root().join(path)).unwrap();
    let workspace = read(Path::new("Cargo.toml"));
    let shared = read(Path::new("tests/features/Cargo.toml"));
    let table = workspace.split("\n[").find(|table| table.starts_with("workspace.dependencies]")).unwrap();
    let names = table.lines().filter_map(|line| line.split_once(" = ")).map(|(name, _)| name);
    let is_shared = |name: &str| shared.lines().any(|line| line.split(['.', ' ']).next() == Some(name));
    let missing = names.filter(|name| !name.starts_with("kvorum") && !is_shared(name));
    let mut offences: Vec<String> = missing.map(|name| format!("tests/features lacks {name}")).collect();
    let apart = manifests().into_iter().filter(|path| !read(path).contains("kvorum-test-features.workspace"));
    offences.extend(apart.map(|path| format!("{} lacks kvorum-test-features", path.display())));
    assert_none("`cargo test -p NAME` uses what `cargo test` has compiled; see tests/features/lib.rs.", &offences);
}

#[test]
fn every_metric_is_counted_somewhere() {
    let all = sources();
    let outside = |source: &&Source| source.is_library() && !source.is_in("runtime/metrics");
    // Without blanks, as a call may stand on its own line.
    let code: String =
        all.iter().filter(outside).flat_map(Source::code).flat_map(|(_, line)| line.split_whitespace()).collect();
    let calls = ["set", "record", "increment", "decrement", "absolute"];
    let is_called = |handle: &str| calls.iter().any(|call| code.contains(&format!(".{handle}.{call}(")));
    let handles = fs::read_to_string(root().join("crates/runtime/src/metrics/handles.rs")).unwrap();
    let fields = handles.lines().filter_map(|line| line.trim().strip_prefix("pub ")?.split_once(": "));
    let handles = fields.filter(|(_, kind)| ["Gauge,", "Counter,", "Histogram,"].contains(kind));
    let mut idle: Vec<String> = handles.map(|(name, _)| name.to_string()).filter(|name| !is_called(name)).collect();
    // Those without a handle there are made where they are counted.
    let names = fs::read_to_string(root().join("crates/runtime/src/metrics/names.rs")).unwrap();
    let own = names.lines().filter_map(|line| line.trim().strip_prefix("(\"")?.split_once('"'));
    idle.extend(own.map(|(name, _)| name.to_string()).filter(|name| !code.contains(&format!("!(\"{name}\""))));
    assert_none("A metric that is described is counted: nobody can tell one that is always 0 from good news.", &idle);
}

#[test]
fn every_metric_is_described_in_one_place() {
    let described = fs::read_to_string(root().join("crates/runtime/src/metrics/names.rs")).unwrap();
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library() && !source.is_in("runtime/metrics")) {
        for (number, line) in source.code() {
            for (rest, after) in identifiers_after(line, "\"kvorum_").filter(|(_, after)| after.starts_with('"')) {
                let is_macro = ["counter!(", "gauge!(", "histogram!("].iter().any(|name| line.contains(name));
                if is_macro && !described.contains(&format!("\"kvorum_{rest}{}", &after[..1])) {
                    offences.push(format!("{}:{number}: kvorum_{rest}", source.path));
                }
            }
        }
    }
    assert_none("Every metric's name and description is in crates/runtime/src/metrics/names.rs.", &offences);
}

#[test]
fn the_checks_see_what_they_look_for() {
    assert!(starts_function("    pub(crate) async fn run() {"));
    assert!(!starts_function("    let f: fn (u8) = g;"));
    assert!(is_wide_comment(&format!("    // {}", "a".repeat(114))));
    assert!(!is_wide_comment(&format!("    // {}", "§".repeat(113))));
    assert!(is_banned("LogManager") && is_banned("handle_request") && is_banned("shard_of"));
    assert!(!is_banned("cluster_shards") && !is_banned("regional"));
    let uses: Vec<_> = identifiers_after("use crate::raft::{A}; crate::slot::B", "crate::").collect();
    assert_eq!(uses, [("raft", "::{A}; crate::slot::B"), ("slot", "::B")]);
}
