//! Reads hashes and JSON documents for the search engine, which knows neither the keyspace nor JSON paths.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::command::errors::WireError;
use crate::command::families::IndexedPath;
use crate::keyspace::types::hash::Hash;
use crate::keyspace::types::json::Document;
use crate::keyspace::{Collection, ValueType};
use crate::search::{Definition, FieldValue, KeyType};

/// Reads the values of one index's keys. Each method is one of `search::Content`, for a collection of
/// [`Self::value_type`].
#[derive(Debug)]
pub(crate) enum ContentReader {
    Hash,
    /// The schema's paths, parsed once.
    Json(BTreeMap<Vec<u8>, IndexedPath>),
}

/// Checks that the identifier of a field is a JSON path.
pub(crate) fn check_index_path(identifier: &[u8]) -> Result<(), WireError> {
    Ok(IndexedPath::parse(identifier).map(drop)?)
}

impl ContentReader {
    pub fn new(definition: &Definition) -> Self {
        let parsed = |identifier: &[u8]| Some((identifier.to_vec(), IndexedPath::parse(identifier).ok()?));
        match definition.key_type {
            KeyType::Hash => Self::Hash,
            KeyType::Json => Self::Json(definition.identifiers().filter_map(parsed).collect()),
        }
    }

    pub fn value_type(&self) -> ValueType {
        match self {
            Self::Hash => ValueType::Hash,
            Self::Json(_) => ValueType::Json,
        }
    }

    pub fn value(&self, collection: Collection, identifier: &[u8]) -> Option<FieldValue> {
        match self {
            Self::Hash => self.shown(collection, identifier).map(FieldValue::Bytes),
            Self::Json(paths) => {
                let values = with_path(paths, identifier, |path| path.values(Document::from(collection).root()))?;
                (!values.is_empty()).then_some(FieldValue::Json(values))
            }
        }
    }

    pub fn shown(&self, collection: Collection, identifier: &[u8]) -> Option<Bytes> {
        match self {
            Self::Hash => Hash::from(collection).get(identifier).map(|field| Bytes::copy_from_slice(field.value)),
            Self::Json(paths) => with_path(paths, identifier, |path| path.shown(Document::from(collection).root()))?,
        }
    }

    pub fn all(&self, collection: Collection) -> Vec<(Bytes, Bytes)> {
        let copy = Bytes::copy_from_slice;
        match self {
            Self::Hash => Hash::from(collection).iter().map(|field| (copy(field.name), copy(field.value))).collect(),
            Self::Json(_) => vec![(Bytes::from_static(b"$"), Document::from(collection).root().to_text().into())],
        }
    }
}

/// Outside the schema, only an identifier that starts with `$` is a path.
fn with_path<R>(
    paths: &BTreeMap<Vec<u8>, IndexedPath>,
    identifier: &[u8],
    read: impl FnOnce(&IndexedPath) -> R,
) -> Option<R> {
    match paths.get(identifier) {
        Some(path) => Some(read(path)),
        None if identifier.starts_with(b"$") => IndexedPath::parse(identifier).ok().map(|path| read(&path)),
        None => None,
    }
}
