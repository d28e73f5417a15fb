//! The manual's written pages stay short enough to read. `tests/docs/` checks its links and its generated pages.

use std::fs;
use std::path::Path;

use super::source::root;

/// Counted as by `wc -w`, so tables and examples count too.
const WORD_COUNT_MAX: usize = 52_000;
/// These pages grow with the commands, flags and metrics that they list.
const GENERATED: [&str; 3] = ["reference/commands.md", "reference/command-line.md", "reference/metrics.md"];

/// The words of the written page at `path`, or of all such pages below it.
fn word_count(path: &Path) -> usize {
    let is_page = path.extension().is_some_and(|extension| extension == "md");
    if path.is_dir() {
        fs::read_dir(path).expect("it is a folder").flatten().map(|entry| word_count(&entry.path())).sum()
    } else if is_page && !GENERATED.iter().any(|page| path.ends_with(page)) {
        fs::read_to_string(path).expect("a page is text").split_whitespace().count()
    } else {
        0
    }
}

#[test]
fn the_written_pages_stay_short() {
    let count = word_count(&root().join("docs"));
    assert!(
        count <= WORD_COUNT_MAX,
        "The manual has {count} written words, at most {WORD_COUNT_MAX}. Say each thing once and link to it, and \
         move rare cases into comments beside their code."
    );
}

#[test]
fn the_count_covers_written_pages_in_folders_and_no_generated_ones() {
    let reference = root().join("docs/reference");
    let one_page = word_count(&reference.join("errors.md"));
    assert!(0 < one_page && one_page < word_count(&reference));
    assert_eq!(word_count(&reference.join("commands.md")), 0);
    assert_eq!(word_count(&reference.join("status-page.png")), 0);
}
