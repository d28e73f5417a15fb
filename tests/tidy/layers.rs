//! Who may import what: the order of the layers, at the top level and inside folders, and the facades.

use std::fs;

use super::imports::{imports, test_only_paths};
use super::source::{Source, assert_none, root, sources};

/// Every top-level module and its layer. A file may use `crate::x` only of lower layers and of its own module.
const LAYERS: &[(&str, u32)] = &[
    ("slot", 0),
    ("clock", 0),
    ("random", 0),
    ("collections", 0),
    ("exact_sum", 0),
    ("hash_secret", 0),
    ("planted", 0),
    ("platform", 0),
    ("config", 0),
    ("metrics", 0),
    ("workers", 0),
    ("task", 1),
    ("protocol", 1),
    ("keyspace", 1),
    ("cluster", 1),
    ("ledger", 1),
    ("tls", 1),
    ("rdb", 2),
    ("search", 2),
    ("spill", 2),
    ("command", 3),
    ("script", 3),
    ("acl", 4),
    ("raft", 4),
    ("daemon", 4),
    ("group", 5),
    ("offline", 6),
    ("bootstrap", 6),
    ("replication", 7),
    ("rebalance", 8),
    ("files", 8),
    ("standby", 9),
    ("client", 10),
    ("server", 10),
    ("web", 11),
    ("transfer", 11),
    ("node", 12),
    ("admin", 13),
    ("simulation", 13),
    ("fuzzing", 13),
    ("main", 14),
    ("lib", 14),
];
/// The layers inside a folder, from lowest to highest: its sub-folders and its loose files, without `.rs`. Each may
/// import only from those before it. Test and fuzzing code may import from all of them and needs no entry.
const INNER_LAYERS: &[(&str, &[&str])] = &[
    (
        "raft",
        &[
            "failpoints",
            "blocking",
            "watch",
            "runtime",
            "types",
            "level",
            "batch",
            "disk",
            "lease",
            "log",
            "snapshot",
            "transport",
            "election",
            "membership",
            "released",
        ],
    ),
    ("group", &["outcomes", "credit", "proposal", "indexing", "state_machine", "memory", "proposer", "replica"]),
    (
        "replication",
        &[
            "failure",
            "polling",
            "long_messages",
            "replicas",
            "routes",
            "peers",
            "meta",
            "settings",
            "supply",
            "reports",
            "moves",
            "members",
            "proxy",
            "readiness",
            "parts",
            "gauges",
            "answers",
            "coordinator",
            "proxy_router",
            "released",
        ],
    ),
    (
        "command",
        &[
            "errors",
            "parse",
            "spec",
            "families",
            "table",
            "names",
            "modules",
            "introspection",
            "outline",
            "cold_keys",
            "feed",
            "request",
            "index_content",
            "index_peak",
            "forecast",
            // Test builds check the bound of each op that is applied.
            "allocation_tests",
            "op",
            "op_run",
            "growth",
            "listing",
        ],
    ),
    (
        "server",
        &[
            "stats",
            "state",
            "client",
            "leader",
            "pubsub",
            "per_group",
            "backup",
            "commands",
            "evaluate",
            "dispatch",
            "batch",
            "blocking",
            "pipeline",
            "remote",
            "net",
            "sentinel",
        ],
    ),
];
/// Layers 0 to 3 know neither tasks nor sockets nor files; these crates would bring them in.
const PURE_LAYER_MAX: u32 = 3;
const IMPURE: &[&str] = &["tokio::", "std::fs", "std::net::Tcp", "std::net::Udp", "hyper::"];
/// This file only keeps released paths alive, and is the one place where a layer names higher ones.
const RELEASED_PATHS: &str = "src/raft/released.rs";
const DATA_LAYERS: &[&str] = &["keyspace", "rdb", "search", "command", "script"];
const IMPURE_EXCEPTIONS: &[&str] = &["ledger", "platform", "spill", "task", "tls", "workers"];

fn layer(module: &str) -> Option<u32> {
    LAYERS.iter().find(|(name, _)| *name == module).map(|(_, layer)| *layer)
}

#[test]
fn files_use_lower_layers_only() {
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library() && source.path != RELEASED_PATHS) {
        let own = source.module();
        let Some(own_layer) = layer(own) else {
            offences.push(format!("{}: module '{own}' has no layer in tests/tidy/layers.rs", source.path));
            continue;
        };
        for import in imports(source).iter().filter(|import| !import.is_external) {
            let used = import.path[0].as_str();
            if used != own && layer(used).is_some_and(|used_layer| used_layer >= own_layer) {
                offences.push(format!("{}:{}: {own} (layer {own_layer}) uses {used}", source.path, import.line));
            }
        }
    }
    assert_none("A file imports only from lower layers, never sideways or up.", &offences);
}

#[test]
fn released_paths_are_for_other_programs_only() {
    let sources = sources();
    let released = sources.iter().find(|source| source.path == RELEASED_PATHS).map(imports).unwrap_or_default();
    let names: Vec<&String> = released.iter().filter_map(|import| import.path.last()).collect();
    assert!(!names.is_empty(), "{RELEASED_PATHS} is missing");
    let mut offences = Vec::new();
    for source in sources.iter().filter(|source| source.is_library()) {
        for import in imports(source).iter().filter(|import| import.path[0] == "raft") {
            if import.path.get(1).is_some_and(|name| names.contains(&name)) {
                offences.push(format!("{}:{}: {}", source.path, import.line, import.path.join("::")));
            }
        }
    }
    assert_none("Import these from the layer that defines them, not through raft.", &offences);
}

#[test]
fn files_use_lower_layers_of_their_own_folder_only() {
    let sources = sources();
    let test_only: Vec<String> = sources.iter().flat_map(test_only_paths).collect();
    let mut offences = Vec::new();
    for (folder, order) in INNER_LAYERS {
        for name in *order {
            let path = root().join("src").join(folder).join(name);
            if !path.is_dir() && !path.with_extension("rs").exists() {
                offences.push(format!("tests/tidy/layers.rs: {folder}/{name} does not exist"));
            }
        }
        for source in sources.iter().filter(|source| !test_only.iter().any(|path| source.path.starts_with(path))) {
            offences.extend(inner_layer_offences(source, folder, order));
        }
    }
    assert_none("Inside a folder too, a file imports only from lower layers.", &offences);
}

fn inner_layer_offences(source: &Source, folder: &str, order: &[&str]) -> Vec<String> {
    let Some(inner) = source.path.strip_prefix(&format!("src/{folder}/")).filter(|inner| *inner != "mod.rs") else {
        return Vec::new();
    };
    let rank = |name: &str| order.iter().position(|layer| *layer == name);
    let own = inner.split(['/', '.']).next().unwrap_or(inner);
    let Some(own_rank) = rank(own) else {
        return vec![format!("{}: {folder}/{own} has no layer in tests/tidy/layers.rs", source.path)];
    };
    let mut offences = Vec::new();
    for import in imports(source).iter().filter(|import| import.path[0] == folder && !import.is_in_tests) {
        let used = import.path.get(1).map_or("self", String::as_str);
        let offence = match rank(used) {
            Some(used_rank) if used_rank <= own_rank => continue,
            Some(_) => format!("{own} uses {used}, which is above it"),
            // The folder's own facade would hide which layer an item comes from.
            None => format!("{used} comes from {folder}/mod.rs; import it from the layer that defines it"),
        };
        offences.push(format!("{}:{}: {offence}", source.path, import.line));
    }
    offences
}

#[test]
fn folders_are_used_through_their_facade() {
    let offences: Vec<String> = sources().iter().flat_map(facade_offences).collect();
    assert_none("From outside a folder use crate::folder::Item, never crate::folder::file::Item.", &offences);
}

/// A facade may offer a whole file with `pub mod`. In a nested folder, an item that the facade also re-exports must
/// still be imported from the facade.
fn facade_offences(source: &Source) -> Vec<String> {
    let mut offences = Vec::new();
    for import in imports(source) {
        for depth in 1..import.path.len().saturating_sub(1) {
            let folder = format!("src/{}/", import.path[..depth].join("/"));
            let (file, item) = (&import.path[depth], &import.path[depth + 1]);
            let inner = root().join(&folder).join(file);
            if source.path.starts_with(&folder) || !(inner.is_dir() || inner.with_extension("rs").exists()) {
                continue;
            }
            let Ok(facade) = fs::read_to_string(root().join(&folder).join("mod.rs")) else { continue };
            let is_offered = ["pub", "pub(crate)"].iter().any(|scope| facade.contains(&format!("{scope} mod {file};")));
            if !is_offered || (depth > 1 && re_exports(&facade, file, item)) {
                offences.push(format!("{}:{}: {}", source.path, import.line, import.path.join("::")));
            }
        }
    }
    offences
}

fn re_exports(facade: &str, file: &str, item: &str) -> bool {
    let prefix = format!(" use {file}::");
    let mut lists = facade.split(&prefix).skip(1).filter_map(|rest| rest.split(';').next());
    lists.any(|list| list.split(['{', ',', '}']).any(|name| name.trim() == item))
}

#[test]
fn facades_hold_no_logic() {
    let is_logic = |line: &str| {
        let line = line.trim_start();
        ["fn ", "pub fn ", "impl ", "impl<", "pub(crate) fn ", "async fn "].iter().any(|start| line.starts_with(start))
    };
    let facades = sources().into_iter().filter(|source| source.is_library() && source.path.ends_with("/mod.rs"));
    let logic = facades.flat_map(|source| {
        let lines: Vec<_> = source.code().filter(|(_, line)| is_logic(line)).map(|(number, _)| number).collect();
        lines.into_iter().map(move |number| format!("{}:{number}", source.path))
    });
    assert_none("mod.rs is docs, mod and pub use.", &logic.collect::<Vec<_>>());
}

#[test]
fn the_lower_layers_know_no_tasks_sockets_or_files() {
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library()) {
        let module = source.module();
        let is_pure =
            layer(module).is_some_and(|layer| layer <= PURE_LAYER_MAX) && !IMPURE_EXCEPTIONS.contains(&module);
        for (number, line) in source.code().filter(|_| is_pure) {
            for word in IMPURE.iter().filter(|word| line.contains(**word)) {
                offences.push(format!("{}:{number}: {word}", source.path));
            }
        }
    }
    assert_none("Layers 0 to 3 have no async, no sockets and no files.", &offences);
}

#[test]
fn openraft_appears_in_three_folders_alone() {
    let may_name_it = |source: &Source| ["raft", "group", "offline"].contains(&source.module());
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library() && !may_name_it(source)) {
        let lines = source.code().filter(|(_, line)| line.contains("openraft::"));
        offences.extend(lines.map(|(number, _)| format!("{}:{number}", source.path)));
    }
    assert_none("openraft stays behind src/raft, src/group and src/offline.", &offences);
}

#[test]
fn raft_imports_nothing_of_the_data() {
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library() && source.module() == "raft") {
        for import in imports(source).iter().filter(|import| DATA_LAYERS.contains(&import.path[0].as_str())) {
            offences.push(format!("{}:{}: {}", source.path, import.line, import.path.join("::")));
        }
    }
    assert_none(
        "Entries and snapshots are bytes to src/raft. What knows their meaning belongs in src/group.",
        &offences,
    );
}

#[test]
fn replication_only_holds_its_parts() {
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library()) {
        let is_allowed = ["src/replication/parts.rs", "src/replication/released.rs"].contains(&source.path.as_str());
        let blocks = source.code().filter(|(_, line)| !is_allowed && line.starts_with("impl Replication "));
        offences.extend(blocks.map(|(number, _)| format!("{}:{number}", source.path)));
    }
    assert_none("A method belongs to one of the parts of Replication.", &offences);
}

#[test]
fn the_layer_checks_find_each_kind_of_offence() {
    let file = |path: &str, text: &str| Source { path: path.to_string(), text: text.to_string() };
    let order = ["low", "middle", "high"];
    for (path, text, count) in [
        ("src/raft/middle/a.rs", "use crate::raft::{low::A, middle::b::B};\nuse super::c::C;", 0),
        ("src/raft/middle/a.rs", "use crate::raft::{low::A, high::B};", 1),
        ("src/raft/middle/a.rs", "use super::super::high::B;", 1),
        ("src/raft/middle/mod.rs", "pub use super::high::B;", 1),
        ("src/raft/low.rs", "let b = super::middle::b();", 1),
        ("src/raft/high/a.rs", "use crate::raft::Item;", 1),
        ("src/raft/unlisted.rs", "", 1),
        ("src/raft/low.rs", "#[cfg(test)]\nmod tests {\n    use crate::raft::high::B;\n}", 0),
    ] {
        assert_eq!(inner_layer_offences(&file(path, text), "raft", &order).len(), count, "{path}: {text}");
    }
    for (path, text, count) in [
        ("src/group/replica/a.rs", "use crate::group::replica::handle::Group;", 0),
        ("src/group/other/a.rs", "use crate::group::replica::{Group, meta, meta::propose};", 0),
        ("src/group/other/a.rs", "use crate::group::replica::{handle::Group};", 1),
        ("src/group/other/a.rs", "use super::super::replica::handle::Group;", 1),
        ("src/group/other/a.rs", "use crate::group::replica::meta::ProposeError;", 1),
        ("src/node.rs", "use crate::group::replica::Group;", 1),
        ("bench/a.rs", "use kvorum::group::replica::Group;", 1),
    ] {
        assert_eq!(facade_offences(&file(path, text)).len(), count, "{path}: {text}");
    }
}
