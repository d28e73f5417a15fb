//! Who may import what inside a crate: the order of its layers, and the facades. The compiler holds the order of the
//! crates themselves.

use std::fs;

use super::imports::{imports, test_only_paths};
use super::source::{ROOT_CRATE, Source, assert_none, folder_of, root, sources};

/// Stands for all parts of a folder that its row does not name, and for its facade.
const REST: &str = "*";
/// The layers inside a crate or folder, from lowest to highest: its sub-folders and its loose files, without `.rs`.
/// Each may import only from those before it. Test and fuzzing code may import from all of them and needs no entry.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "runtime",
        &[
            "clock",
            "random",
            "collections",
            "evict_only",
            "exact_sum",
            "feature",
            "hash_secret",
            "planted",
            "platform",
            "metrics",
            "queueing",
            "workers",
            "task",
            "meter",
            "ledger",
        ],
    ),
    ("config", &[REST, "tls", "daemon"]),
    ("keyspace", &[REST, "rdb", "spill"]),
    ("control", &["resp_client", "bootstrap", "plane", "files", "rebalance", "standby"]),
    ("transfer", &["client", REST]),
    (ROOT_CRATE, &["web", "node", "admin", "main"]),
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
        ],
    ),
    (
        "group",
        &["outcomes", "credit", "proposal", "indexing", "state_machine", "memory", "proposer", "replica", "offline"],
    ),
    (
        "control/plane",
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
            "earlier",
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
            "index_worst_case",
            "copies",
            "forecast",
            // Tests check the bound of each op that is applied.
            "bound_check",
            "op",
            "op_run",
            "growth",
            "listing",
            "acl",
        ],
    ),
    (
        "server",
        &[
            "local_node",
            "stats",
            "clients",
            "pubsub",
            "access",
            "session",
            "scripts",
            "search",
            "resharding",
            "forward",
            "per_group",
            "backup",
            "shared",
            "commands",
            "execute",
            "remote",
            "connection",
            "sentinel",
            "tasks",
        ],
    ),
    ("server/execute", &["evaluate", "accounting", "dispatch", "batch", "blocking", "pipeline"]),
];
/// These modules know neither tasks nor sockets nor files.
const PURE: &[&str] = &["protocol", "config", "topology", "keyspace", "search", "script", "command"];
const IMPURE_EXCEPTIONS: &[&str] =
    &["config/daemon", "config/text_file", "config/tls", "keyspace/spill", "command/acl/file"];
const IMPURE: &[&str] = &["tokio::", "std::fs", "std::net::Tcp", "std::net::Udp"];

#[test]
fn files_use_lower_layers_only() {
    let sources = sources();
    let test_only: Vec<String> = sources.iter().flat_map(test_only_paths).collect();
    let mut offences = Vec::new();
    for (module, order) in LAYERS {
        for name in order.iter().filter(|name| **name != REST) {
            let path = root().join(folder_of(&module.split('/').collect::<Vec<_>>())).join(name);
            if !path.is_dir() && !path.with_extension("rs").exists() {
                offences.push(format!("tests/tidy/layers.rs: {module}/{name} does not exist"));
            }
        }
        for source in sources.iter().filter(|source| !test_only.iter().any(|path| source.path.starts_with(path))) {
            offences.extend(layer_offences(source, module, order));
        }
    }
    assert_none("A file imports only from lower layers.", &offences);
}

fn layer_offences(source: &Source, module: &str, order: &[&str]) -> Vec<String> {
    let folder: Vec<&str> = module.split('/').collect();
    let Some(own) = source.module().strip_prefix(&folder[..]).and_then(|inner| inner.first().copied()) else {
        return Vec::new();
    };
    let position = |name: &str| order.iter().position(|layer| *layer == name);
    let rank = |name: &str| position(name).or(position(REST));
    let Some(own_rank) = rank(own) else {
        return vec![format!("{}: {module}/{own} has no layer in tests/tidy/layers.rs", source.path)];
    };
    let mut offences = Vec::new();
    for import in imports(source).iter().filter(|import| !import.is_in_tests) {
        let path: Vec<&str> = import.path.iter().map(String::as_str).collect();
        let Some(used) = path.strip_prefix(&folder[..]).map(|inner| *inner.first().unwrap_or(&"self")) else {
            continue;
        };
        let offence = match rank(used) {
            Some(used_rank) if used_rank <= own_rank => continue,
            Some(_) => format!("{own} uses {used}, which is above it"),
            None if own_rank + 1 == order.len() => continue,
            // Below the top layer, the folder's own facade would hide which layer an item comes from.
            None => format!("{used} comes from the facade of {module}; import it from the layer that defines it"),
        };
        offences.push(format!("{}:{}: {offence}", source.path, import.line));
    }
    offences
}

#[test]
fn folders_are_used_through_their_facade() {
    let offences: Vec<String> =
        sources().iter().filter(|source| source.is_library()).flat_map(facade_offences).collect();
    assert_none("From outside a folder use crate::folder::Item, never crate::folder::file::Item.", &offences);
}

/// A facade may offer a whole file with `pub mod`. An item that the facade also re-exports must still be imported from
/// the facade.
fn facade_offences(source: &Source) -> Vec<String> {
    let mut offences = Vec::new();
    for import in imports(source) {
        let path: Vec<&str> = import.path.iter().map(String::as_str).collect();
        for depth in 2..path.len().saturating_sub(1) {
            let folder = folder_of(&path[..depth]);
            let file = path[depth];
            let item = path[depth + 1];
            let inner = root().join(&folder).join(file);
            if source.path.starts_with(&folder) || !(inner.is_dir() || inner.with_extension("rs").exists()) {
                continue;
            }
            let Ok(facade) = fs::read_to_string(root().join(&folder).join("mod.rs")) else { continue };
            let is_offered = ["pub", "pub(crate)"].iter().any(|scope| facade.contains(&format!("{scope} mod {file};")));
            if !is_offered || re_exports(&facade, file, item) {
                offences.push(format!("{}:{}: {}", source.path, import.line, path.join("::")));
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
    let facades = sources()
        .into_iter()
        .filter(|source| source.is_library() && ["/mod.rs", "/lib.rs"].iter().any(|name| source.path.ends_with(name)));
    let logic = facades.flat_map(|source| {
        let lines: Vec<_> = source.code().filter(|(_, line)| is_logic(line)).map(|(number, _)| number).collect();
        lines.into_iter().map(move |number| format!("{}:{number}", source.path))
    });
    assert_none("A mod.rs or lib.rs is docs, mod and pub use.", &logic.collect::<Vec<_>>());
}

#[test]
fn the_pure_layers_know_no_tasks_sockets_or_files() {
    let is_in = |source: &Source, modules: &[&str]| modules.iter().any(|module| source.is_in(module));
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| is_in(source, PURE) && !is_in(source, IMPURE_EXCEPTIONS)) {
        for (number, line) in source.code() {
            for word in IMPURE.iter().filter(|word| line.contains(**word)) {
                offences.push(format!("{}:{number}: {word}", source.path));
            }
        }
    }
    assert_none("The pure layers have no async, no sockets and no files.", &offences);
}

#[test]
fn the_control_plane_only_holds_its_parts() {
    let mut offences = Vec::new();
    for source in sources().iter().filter(|source| source.is_library()) {
        let is_allowed = source.is_in("control/plane/parts");
        let blocks = source.code().filter(|(_, line)| !is_allowed && line.starts_with("impl ControlPlane "));
        offences.extend(blocks.map(|(number, _)| format!("{}:{number}", source.path)));
    }
    assert_none("A method belongs to one of the parts of ControlPlane.", &offences);
}

#[test]
fn the_layer_checks_find_each_kind_of_offence() {
    let file = |path: &str, text: &str| Source { path: format!("crates/group/src/{path}"), text: text.to_string() };
    let listed = ["low", "middle", "high"];
    let with_rest = ["low", REST, "high"];
    for (order, path, text, count) in [
        (listed, "middle/a.rs", "use crate::{low::A, middle::b::B};\nuse super::c::C;", 0),
        (listed, "middle/a.rs", "use crate::{low::A, high::B};", 1),
        (listed, "middle/a.rs", "use super::super::high::B;", 1),
        (listed, "middle/mod.rs", "pub use super::high::B;", 1),
        (listed, "low.rs", "let b = super::middle::b();", 1),
        (listed, "middle/a.rs", "use crate::Item;", 1),
        (listed, "high/a.rs", "use crate::Item;", 0),
        (listed, "unlisted.rs", "", 1),
        (listed, "low.rs", "#[cfg(test)]\nmod tests {\n    use crate::high::B;\n}", 0),
        (with_rest, "unlisted.rs", "use crate::{Item, low::A, other::B};", 0),
        (with_rest, "unlisted.rs", "use crate::high::B;", 1),
        (with_rest, "low.rs", "use crate::Item;", 1),
    ] {
        assert_eq!(layer_offences(&file(path, text), "group", &order).len(), count, "{path}: {text}");
    }
    for (path, text, count) in [
        ("replica/a.rs", "use crate::replica::handle::Group;", 0),
        ("other/a.rs", "use crate::replica::{Group, meta, meta::propose};", 0),
        ("other/a.rs", "use crate::replica::{handle::Group};", 1),
        ("other/a.rs", "use super::super::replica::handle::Group;", 1),
        ("other/a.rs", "use crate::replica::meta::ProposeError;", 1),
    ] {
        assert_eq!(facade_offences(&file(path, text)).len(), count, "{path}: {text}");
    }
}
