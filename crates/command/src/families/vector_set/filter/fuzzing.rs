//! The property that the fuzz target and the mutation test check.

use super::evaluate::Filter;

/// The first line is refused, or is a filter that gives an answer for the attributes in the other lines. Its negation
/// never holds together with it.
pub fn check_vector_filter(input: &[u8]) {
    let (text, attributes) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
    let Ok(filter) = Filter::parse(text) else { return };
    let matches = filter.matches(attributes);
    let negated = [b"!(", text, b")"].concat();
    assert!(!(matches && Filter::parse(&negated).is_ok_and(|negation| negation.matches(attributes))));
}
