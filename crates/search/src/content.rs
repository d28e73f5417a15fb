//! What the engine needs to know of a key's value. The keyspace is a higher layer, so it implements [`Content`].

use std::ops::ControlFlow;

use bytes::Bytes;

use super::memory::{Allowance, Shortage};

/// One version of one key. The index keeps it, and it must never change: the index reads it again to sort, to confirm
/// phrases and to find the postings that a removal deletes.
pub trait Content: Send + Sync + 'static {
    /// A hash field, or the matches of a JSON path. `None` if there is no such field or no match.
    fn value(&self, identifier: &[u8]) -> Option<FieldValue>;

    /// Like [`Self::value`], and pays for the memory of the result.
    fn value_within(&self, identifier: &[u8], _memory: &dyn Allowance) -> Result<Option<FieldValue>, Shortage> {
        Ok(self.value(identifier))
    }

    /// Like [`Self::value_within`], but shows `visit` one match of a path at a time, until it breaks. Their memory is
    /// only reserved. Vectors are read this way, since a [`JsonValue`] takes ten times the size of a component.
    fn visit_matches(
        &self,
        identifier: &[u8],
        memory: &dyn Allowance,
        visit: &mut Visitor<'_>,
    ) -> Result<(), Shortage> {
        self.value_within(identifier, memory)?.map_or(Ok(()), |value| visit(value).map(drop))
    }

    /// Prefetches what reading a field will need.
    fn warm(&self) {}

    /// About the most memory that [`Self::all`] allocates.
    fn all_bytes(&self) -> usize {
        0
    }

    /// The value as RETURN and LOAD show it. A JSON string is bare, a boolean is 1 or 0, and the rest is JSON text.
    fn shown(&self, identifier: &[u8], memory: &dyn Allowance) -> Result<Option<Bytes>, Shortage>;

    /// A hash's fields, or the single pair of `$` and the JSON document.
    fn all(&self) -> Vec<(Bytes, Bytes)>;
}

pub type Visitor<'a> = dyn FnMut(FieldValue) -> Result<ControlFlow<()>, Shortage> + 'a;

#[derive(Debug, Clone, PartialEq)]
pub enum FieldValue {
    /// A hash field.
    Bytes(Bytes),
    /// The matches of a JSON path.
    Json(Vec<JsonValue>),
}

#[derive(Debug, Clone, PartialEq)]
pub enum JsonValue {
    Null,
    Bool(bool),
    Number(f64),
    String(Bytes),
    Array(Vec<JsonValue>),
    /// No field type indexes an object, so its members are not needed.
    Object,
}
