//! The properties that the `json` fuzz target checks.

use kvorum_keyspace::types::json::{Document, Text};
use kvorum_keyspace::{Collection, HashSecret, MemberHasher, ValueType};

use super::merge::merged;
use super::path::Path;
use super::plan::Plan;
use super::select::select;
use super::work::Work;

/// The input is a path, a line break and JSON, and either may be refused. Canonical text means the same as its source.
/// The path finds the same values in that text as in a spread document, which stays sound when they are changed.
pub fn check_json(input: &[u8]) -> Option<()> {
    let (path, json) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
    let path = Path::parse(path).ok()?;
    let value = Text::parse(json).ok()?;
    let meaning = |json| serde_json::from_slice::<serde_json::Value>(json).expect("it was parsed before");
    assert_eq!(meaning(&value.bytes), meaning(json));

    let text = Text::parse(&[b"{\"a\":", json, b",\"padding\":\"", &[b'x'; 4096], b"\"}"].concat()).ok()?;
    let mut document = empty_document();
    let work = &mut Work::new(1 << 20);
    document.set_root(&text.bytes);
    let found = select(&path.steps, document.root(), work).ok()?;
    let expected = select(&path.steps, text.node(), work).ok()?;
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.iter().zip(&expected) {
        assert_eq!((&found.location, found.node.to_text()), (&expected.location, expected.node.to_text()));
    }

    let mut plan = Plan::new(&document, work);
    let mut shrunk = document.clone();
    found.iter().filter(|found| !found.location.is_empty()).try_for_each(|found| plan.remove(found)).ok()?;
    plan.changes.make(&mut shrunk);
    for changed in merged(&document, &path, &value, work).unwrap_or(None).into_iter().chain([shrunk]) {
        let text = changed.root().to_text();
        assert!(changed.bytes() >= text.len());
        assert_eq!(Text::parse(&text).expect("a document is valid JSON").bytes, text);
    }
    Some(())
}

fn empty_document() -> Document {
    Collection::new(ValueType::Json, MemberHasher::new(HashSecret([1; 4]))).into()
}

#[test]
#[ignore = "ci"]
fn ci_paths_and_documents_with_any_byte_left_out_are_read_or_refused() {
    let input = include_bytes!("../../../../../tests/fuzz/corpus/json/filter");
    assert_eq!(check_json(input), Some(()));
    let read = (0..input.len()).filter_map(|at| check_json(&[&input[..at], &input[at + 1..]].concat()));
    assert!((1..input.len()).contains(&read.count()));
}
