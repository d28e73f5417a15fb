//! The values at a path, as a search index takes them and as a search shows them.

use bytes::Bytes;
use kvorum_keyspace::types::json::{Kind, Node};
use kvorum_search::{Allowance, FieldValue, JsonValue, Passing, Shortage, Visitor};

use super::path::Path;
use super::select::{Matches, select};
use super::work::{VISIT_BYTES, Work};
use crate::errors::JsonError;

/// Limit on the work of one path in one document.
const WORK_BYTES_MAX: usize = 256 << 20;
/// No field takes more deeply nested arrays than an array of vectors.
const ARRAY_DEPTH_MAX: usize = 2;

/// The first limit on a path's lists of matches. It doubles for as long as they need more and there is memory.
const LISTED_BYTES_FIRST: usize = 16 << 10;
/// A list that grows holds its old and its new block for a moment.
const LIST_COPIES: usize = 3;

enum Failure {
    Work,
    Memory(Shortage),
}

#[derive(Debug)]
pub struct IndexedPath(Path);

impl IndexedPath {
    pub fn parse(word: &[u8]) -> Result<Self, JsonError> {
        Path::parse(word).map(Self)
    }

    /// The path's matches. If finding them is too much work, the result is an object, which fits no field.
    pub fn values(&self, root: Node<'_>, memory: &dyn Allowance) -> Result<Vec<JsonValue>, Shortage> {
        let Some((found, mut work)) = self.matches(root, memory)? else { return Ok(vec![JsonValue::Object]) };
        match values_of(&mut found.iter().map(|found| found.node), found.len(), 0, &mut work, memory) {
            Ok(values) => Ok(values),
            Err(Failure::Work) => Ok(vec![JsonValue::Object]),
            Err(Failure::Memory(shortage)) => Err(shortage),
        }
    }

    /// Like [`Self::values`], for one match at a time. See `Content::visit_matches`.
    pub fn visit(&self, root: Node<'_>, memory: &dyn Allowance, visit: &mut Visitor<'_>) -> Result<(), Shortage> {
        let Some((found, mut work)) = self.matches(root, memory)? else {
            return visit(FieldValue::Json(vec![JsonValue::Object])).map(drop);
        };
        for found in found.iter() {
            let value = match value_of(found.node, 0, &mut work, &Passing::new(memory)) {
                Ok(value) => value,
                Err(Failure::Work) => JsonValue::Object,
                Err(Failure::Memory(shortage)) => return Err(shortage),
            };
            if visit(FieldValue::Json(vec![value]))?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// The first match. As in Redis, a string is bare, a boolean is 1 or 0, and null is left out.
    pub fn shown(&self, root: Node<'_>, memory: &dyn Allowance) -> Result<Option<Bytes>, Shortage> {
        let Some(node) = self.matches(root, memory)?.and_then(|(found, _)| Some(found.first()?.node)) else {
            return Ok(None);
        };
        memory.reserve(LIST_COPIES * node.text_len(usize::MAX).unwrap_or(0))?;
        Ok(match node.kind() {
            Kind::Null => None,
            Kind::Boolean => Some(Bytes::from_static(if node.is_true() { b"1" } else { b"0" })),
            Kind::String => node.string().map(|string| string.into_owned().into()),
            Kind::Number | Kind::Array | Kind::Object => Some(node.to_text().into()),
        })
    }

    /// `None` if finding the matches is too much work.
    fn matches<'a>(&self, root: Node<'a>, memory: &dyn Allowance) -> Result<Option<(Matches<'a>, Work)>, Shortage> {
        let mut listed_bytes = LISTED_BYTES_FIRST;
        loop {
            let mut work = Work::listing_at_most(listed_bytes as u64).with_bytes_max(WORK_BYTES_MAX);
            let found = select(&self.0.steps, root, &mut work);
            if work.listed_bytes() <= listed_bytes {
                memory.spend(work.listed_bytes())?;
                return Ok(found.ok().map(|found| (found, work)));
            }
            listed_bytes *= 2;
            memory.reserve(LIST_COPIES * listed_bytes)?;
        }
    }
}

fn values_of(
    nodes: &mut dyn Iterator<Item = Node<'_>>,
    count: usize,
    depth: usize,
    work: &mut Work,
    memory: &dyn Allowance,
) -> Result<Vec<JsonValue>, Failure> {
    if count * VISIT_BYTES > WORK_BYTES_MAX {
        return Err(Failure::Work);
    }
    memory.spend(count * size_of::<JsonValue>()).map_err(Failure::Memory)?;
    // Filled at once, so that the node's charge shows the block before more memory is asked for.
    let mut values = vec![JsonValue::Null; count];
    for (value, node) in values.iter_mut().zip(nodes) {
        *value = value_of(node, depth, work, memory)?;
    }
    Ok(values)
}

fn value_of(node: Node<'_>, depth: usize, work: &mut Work, memory: &dyn Allowance) -> Result<JsonValue, Failure> {
    work.spend(VISIT_BYTES + node.scanned_bytes()).map_err(|_| Failure::Work)?;
    Ok(match node.kind() {
        Kind::Null => JsonValue::Null,
        Kind::Boolean => JsonValue::Bool(node.is_true()),
        Kind::Number => node.number().map_or(JsonValue::Null, |number| JsonValue::Number(number.as_f64())),
        Kind::String => {
            // A string with escapes is copied twice.
            memory.spend(2 * node.scanned_bytes()).map_err(Failure::Memory)?;
            JsonValue::String(node.string().unwrap_or_default().into_owned().into())
        }
        Kind::Array if depth < ARRAY_DEPTH_MAX => {
            let mut elements = node.children().map(|child| child.node);
            JsonValue::Array(values_of(&mut elements, node.child_count(), depth + 1, work, memory)?)
        }
        Kind::Array | Kind::Object => JsonValue::Object,
    })
}
