//! Every link between the repository's pages, and every page that another file names, must exist with its anchor.

use std::path::{Path, PathBuf};

use super::pages::{files, read, root};

const CHECKED: [&str; 9] = ["README.md", "CHANGELOG.md", "Dockerfile", ".ci", "bench", "conf", "docs", "src", "tests"];

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// The text outside fenced code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The anchors of the headings, as GitHub forms them.
fn anchors(page: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "")
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The targets of links and images, without URLs.
fn links(page: &str) -> Vec<String> {
    let text: String = prose(page).split('`').step_by(2).collect();
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).map(str::to_owned).collect()
}

/// The paths into the manual that a message or comment names.
fn named_pages(text: &str) -> Vec<String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"/.-_#".contains(letter));
    let paths = words.map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'));
    paths.filter(|path| path.starts_with("docs/")).map(str::to_owned).collect()
}

/// Whether `target`, as a link in the page `from`, leads to a file and to a heading in it.
fn resolves(from: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() { from.to_owned() } else { from.with_file_name(file) };
    path.exists() && (anchor.is_empty() || anchors(&read(path)).iter().any(|known| known == anchor))
}

#[test]
fn no_link_or_named_page_is_missing() {
    let top = root().join("README.md");
    let mut broken = Vec::new();
    for path in CHECKED.iter().flat_map(files) {
        let text = read(&path);
        let mut targets: Vec<_> = named_pages(&text).into_iter().filter(|target| !resolves(&top, target)).collect();
        if is_page(&path) {
            targets.extend(links(&text).into_iter().filter(|target| !resolves(&path, target)));
        }
        broken.extend(targets.iter().map(|target| format!("{}: {target}", path.display())));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_index_lists_every_page() {
    let index = root().join("docs/README.md");
    let listed: Vec<PathBuf> = links(&read(&index)).iter().map(|target| index.with_file_name(target)).collect();
    let mut missing = files("docs");
    missing.retain(|path| is_page(path) && *path != index && !listed.contains(path));
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn the_checks_see_what_they_look_for() {
    let page = "# With `--a`, it's B\n[`x`](x.md#y) [u](https://example.com) `[c](d)`\n```\n# [e](f)\n```\n![i](i.png)";
    assert_eq!(anchors(page), ["with---a-its-b"]);
    assert_eq!(links(page), ["x.md#y", "i.png"]);
    assert_eq!(named_pages("See docs/README.md. Not https://example.com/docs/a"), ["docs/README.md"]);
    let top = root().join("README.md");
    assert!(resolves(&top, "#kvorum") && resolves(&top, "CHANGELOG.md#changelog"));
    assert!(!resolves(&top, "CHANGELOG.md#kvorum") && !resolves(&top, "missing.md"));
}
