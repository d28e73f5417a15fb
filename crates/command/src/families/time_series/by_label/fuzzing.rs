//! The property that the fuzz target `label_filter` checks.

use super::filter::Filter;

/// The first line has the expressions, with blanks between them. Further lines are names and values of labels in turn.
/// The expressions are refused, or give one answer whatever the order of the labels.
pub fn check_label_filter(input: &[u8]) {
    let mut lines = input.split(|byte| *byte == b'\n');
    let words = lines.next().unwrap_or_default().split(|byte| *byte == b' ');
    let Ok(filter) = Filter::parse(words) else { return };
    let labels: Vec<_> = std::iter::from_fn(|| Some((lines.next()?, lines.next()?))).collect();
    assert_eq!(filter.matches(labels.iter().copied()), filter.matches(labels.iter().rev().copied()));
    assert!(!filter.matches(std::iter::empty()), "every filter asks for some label");
}
