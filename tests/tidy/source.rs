//! The repository's Rust files as text, and how the checks report what they find.

use std::fs;
use std::path::{Path, PathBuf};

/// The name of the crate in `src/`. The others go by their folders in `crates/`.
pub const ROOT_CRATE: &str = "kvorum";

pub struct Source {
    /// Relative to the repository, with forward slashes.
    pub path: String,
    pub text: String,
}

impl Source {
    pub fn is_library(&self) -> bool {
        !self.module().is_empty()
    }

    /// The crate and the modules down to this file, as in `["raft", "log", "writer"]`. Empty outside a crate's `src/`.
    pub fn module(&self) -> Vec<&str> {
        let parts: Vec<&str> = self.path.trim_end_matches(".rs").split('/').collect();
        let (name, inner) = match &parts[..] {
            ["src", inner @ ..] => (ROOT_CRATE, inner),
            ["crates", name, "src", inner @ ..] => (*name, inner),
            _ => return Vec::new(),
        };
        [name].into_iter().chain(inner.iter().copied().filter(|part| !["lib", "mod"].contains(part))).collect()
    }

    /// Whether the file belongs to a crate or module such as `raft` or `raft/log`.
    pub fn is_in(&self, module: &str) -> bool {
        self.module().starts_with(&module.split('/').collect::<Vec<_>>())
    }

    /// Numbered lines without comments and without blank ones.
    pub fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let numbered = self.text.lines().enumerate().map(|(index, line)| (index + 1, line));
        numbered.filter(|(_, line)| !line.trim().is_empty() && !line.trim_start().starts_with("//"))
    }
}

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The folder of a module, relative to the repository and with a slash at its end.
pub fn folder_of(module: &[&str]) -> String {
    let top = if module[0] == ROOT_CRATE { "src/".to_string() } else { format!("crates/{}/src/", module[0]) };
    module[1..].iter().fold(top, |folder, name| format!("{folder}{name}/"))
}

/// The root's manifest and those in `crates/`.
pub fn manifests() -> Vec<PathBuf> {
    let crates = fs::read_dir(root().join("crates")).expect("it is a folder").flatten().map(|entry| entry.path());
    crates.chain([root().to_path_buf()]).map(|folder| folder.join("Cargo.toml")).collect()
}

pub fn sources() -> Vec<Source> {
    let mut found = Vec::new();
    for folder in ["src", "crates", "tests", "bench"] {
        collect(&root().join(folder), &mut found);
    }
    assert!(found.len() > 10, "the source was not found");
    found
}

fn collect(folder: &Path, found: &mut Vec<Source>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("the folder is readable").path()).collect();
    paths.sort();
    for path in paths {
        if path.is_dir() && !path.ends_with("target") {
            collect(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let name =
                path.strip_prefix(root()).expect("it was found under the root").to_string_lossy().replace('\\', "/");
            found.push(Source { path: name, text: fs::read_to_string(&path).expect("sources are UTF-8") });
        }
    }
}

pub fn assert_none(rule: &str, offences: &[String]) {
    assert!(offences.is_empty(), "{rule}\n  {}\n", offences.join("\n  "));
}

/// The identifiers that follow `prefix` in the line.
pub fn identifiers_after<'a>(line: &'a str, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    line.match_indices(prefix).map(move |(at, _)| {
        let rest = &line[at + prefix.len()..];
        let end = rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(rest.len());
        rest.split_at(end)
    })
}
