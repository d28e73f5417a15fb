//! The values at a path, as a search index takes them and as a search shows them.

use bytes::Bytes;

use super::path::Path;
use super::select::select;
use super::work::{VISIT_BYTES, Work};
use crate::command::errors::JsonError;
use crate::keyspace::types::json::{Kind, Node};
use crate::search::JsonValue;

/// Limit on the work of one path in one document. It also bounds the memory of the values.
const WORK_BYTES_MAX: usize = 256 << 20;
/// No field takes more deeply nested arrays than an array of vectors.
const ARRAY_DEPTH_MAX: usize = 2;

#[derive(Debug)]
pub struct IndexedPath(Path);

impl IndexedPath {
    pub fn parse(word: &[u8]) -> Result<Self, JsonError> {
        Path::parse(word).map(Self)
    }

    /// The path's matches. If finding them is too much work, the result is an object, which fits no field.
    pub fn values(&self, root: Node<'_>) -> Vec<JsonValue> {
        let mut work = Work::new(WORK_BYTES_MAX);
        let values = select(&self.0.steps, root, &mut work)
            .and_then(|found| found.iter().map(|found| value_of(found.node, 0, &mut work)).collect());
        values.unwrap_or_else(|_| vec![JsonValue::Object])
    }

    /// The first match. As in Redis, a string is bare, a boolean is 1 or 0, and null is left out.
    pub fn shown(&self, root: Node<'_>) -> Option<Bytes> {
        let node = select(&self.0.steps, root, &mut Work::new(WORK_BYTES_MAX)).ok()?.first()?.node;
        match node.kind() {
            Kind::Null => None,
            Kind::Boolean => Some(Bytes::from_static(if node.is_true() { b"1" } else { b"0" })),
            Kind::String => node.string().map(|string| string.into_owned().into()),
            Kind::Number | Kind::Array | Kind::Object => Some(node.to_text().into()),
        }
    }
}

fn value_of(node: Node<'_>, depth: usize, work: &mut Work) -> Result<JsonValue, JsonError> {
    work.spend(VISIT_BYTES + node.scanned_bytes())?;
    Ok(match node.kind() {
        Kind::Null => JsonValue::Null,
        Kind::Boolean => JsonValue::Bool(node.is_true()),
        Kind::Number => node.number().map_or(JsonValue::Null, |number| JsonValue::Number(number.as_f64())),
        Kind::String => JsonValue::String(node.string().unwrap_or_default().into_owned().into()),
        Kind::Array if depth < ARRAY_DEPTH_MAX => {
            let elements = node.children().map(|child| value_of(child.node, depth + 1, work));
            JsonValue::Array(elements.collect::<Result<_, _>>()?)
        }
        Kind::Array | Kind::Object => JsonValue::Object,
    })
}
