//! Finds the paths into its own crate that a file names, in `use` lists and in code, and makes them absolute.

use super::source::Source;

/// The attributes of a module that is not part of the product.
const TEST_ONLY: [&str; 3] = ["#[cfg(test)]", "#[cfg(fuzzing)]", "#[cfg(debug_assertions)]"];

pub struct Import {
    /// Where the path, or the `use` list that contains it, starts.
    pub line: usize,
    /// Begins with the crate: `["raft", "log", "Disk"]`.
    pub path: Vec<String>,
    /// Inside an inline test module.
    pub is_in_tests: bool,
}

/// Every path that starts with `crate::` or `super::`. The compiler checks the paths into other crates.
pub fn imports(source: &Source) -> Vec<Import> {
    let lines: Vec<(usize, &str)> = source.code().collect();
    let mut module: Vec<String> = source.module().into_iter().map(str::to_string).collect();
    // For each open inline module: the line that closes it, and whether it is for tests only.
    let mut open: Vec<(String, bool)> = Vec::new();
    let mut found = Vec::new();
    for (index, (number, line)) in lines.iter().enumerate() {
        if let Some(name) = declared_module(line, " {") {
            let indentation = &line[..line.len() - line.trim_start().len()];
            open.push((format!("{indentation}}}"), index > 0 && TEST_ONLY.contains(&lines[index - 1].1.trim())));
            module.push(name.to_string());
        } else if open.pop_if(|(close, _)| close == line).is_some() {
            module.pop();
        }
        for (at, _) in ["crate::", "super::"].iter().flat_map(|start| line.match_indices(start)) {
            let is_in_string = line[..at].matches('"').count() % 2 == 1;
            let is_visibility = line[..at].ends_with("pub(in ");
            if is_in_string || is_visibility || line[..at].ends_with(|letter| is_name(letter) || letter == ':') {
                continue;
            }
            let following = lines[index + 1..].iter().map(|(_, line)| *line);
            let mut text = line[at..].to_string();
            if line.ends_with("::{") {
                text.extend(following.take_while(|line| line.trim() != "};"));
            }
            for written in expand(&text) {
                let path = resolve(&module, written);
                let is_in_tests = open.iter().any(|(_, is_test)| *is_test);
                found.push(Import { line: *number, path, is_in_tests });
            }
        }
    }
    found
}

/// The files and folders that `source` declares as modules for tests or fuzzing only, as prefixes of `Source::path`.
pub fn test_only_paths(source: &Source) -> Vec<String> {
    let (folder, _) = source.path.rsplit_once('/').unwrap_or_default();
    let own = source.path.trim_end_matches(".rs").trim_end_matches("/mod").trim_end_matches("/lib");
    let mut lines = source.code().map(|(_, line)| line.trim());
    let mut paths = Vec::new();
    while lines.any(|line| TEST_ONLY.contains(&line)) {
        let next = lines.next().unwrap_or_default();
        if let Some(file) = next.strip_prefix("#[path = \"") {
            paths.push(format!("{folder}/{}", file.trim_end_matches("\"]")));
        } else if let Some(name) = declared_module(next, ";") {
            paths.extend([format!("{own}/{name}.rs"), format!("{own}/{name}/")]);
        }
    }
    paths
}

/// The name in `mod name` followed by `end`, whatever its visibility.
fn declared_module<'a>(line: &'a str, end: &str) -> Option<&'a str> {
    let (visibility, name) = line.trim_start().strip_suffix(end)?.split_once("mod ")?;
    (visibility.is_empty() || visibility.starts_with("pub")).then_some(name)
}

fn is_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The paths at the start of `text`, one for each leaf of its braces: `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn expand(text: &str) -> Vec<Vec<&str>> {
    let end = text.find(|letter| !is_name(letter) && letter != ':' && letter != '*').unwrap_or(text.len());
    let prefix: Vec<&str> = text[..end].trim_end_matches(':').split("::").collect();
    let Some(list) = text[end..].strip_prefix('{').filter(|_| text[..end].ends_with("::")) else {
        return vec![prefix];
    };
    let mut starts = vec![0];
    let mut depth = 0;
    for (at, letter) in list.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => starts.push(at + 1),
            _ => (),
        }
    }
    let leaves = starts.into_iter().flat_map(|start| expand(list[start..].trim_start()));
    leaves.filter(|leaf| leaf != &[""]).map(|leaf| [prefix.clone(), leaf].concat()).collect()
}

/// The absolute form of a path that is written inside `module`.
fn resolve(module: &[String], written: Vec<&str>) -> Vec<String> {
    let mut path = module.to_vec();
    for (index, segment) in written.into_iter().enumerate() {
        match segment {
            "crate" if index == 0 => path.truncate(1),
            "super" => drop(path.pop()),
            "self" => (),
            name => path.push(name.to_string()),
        }
    }
    path
}

#[test]
fn imports_are_expanded_and_made_absolute() {
    let text = "use crate::a::{\n    self, B as C,\n    d::{E, F},\n};\nuse super::G;\n// crate::no\n\
                mod inner {\n    use super::*;\n}\nlet h = super::super::h::<u8>(\"crate::no\");";
    let source = Source { path: "crates/x/src/y/z.rs".to_string(), text: text.to_string() };
    let found: Vec<String> = imports(&source).iter().map(|import| import.path.join("::")).collect();
    assert_eq!(found, ["x::a", "x::a::B", "x::a::d::E", "x::a::d::F", "x::y::G", "x::y::z::*", "x::h"]);
}
