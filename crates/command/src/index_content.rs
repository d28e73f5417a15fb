//! Reads hashes and JSON documents for the search engine, which knows neither the keyspace nor JSON paths.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_keyspace::types::hash::Hash;
use kvorum_keyspace::types::json::Document;
use kvorum_keyspace::{Collection, ValueType};
use kvorum_runtime::collections::CollectTree;
use kvorum_search::{Allowance, Definition, FieldValue, KeyType, Shortage, Visitor};

use crate::errors::WireError;
use crate::families::IndexedPath;

/// A longer value of a hash is shared instead of copied.
const COPIED_BYTES_MAX: usize = 64 << 10;

/// Reads the values of one index's keys. Each method is one of `search::Content`, for a collection of
/// [`Self::value_type`].
#[derive(Debug)]
pub enum ContentReader {
    Hash,
    /// The schema's paths, parsed once.
    Json(BTreeMap<Vec<u8>, IndexedPath>),
}

/// A field that the hash has.
struct SharedField(Hash, Vec<u8>);

/// Checks that the identifier of a field is a JSON path.
pub fn check_index_path(identifier: &[u8]) -> Result<(), WireError> {
    Ok(IndexedPath::parse(identifier).map(drop)?)
}

impl ContentReader {
    pub fn new(definition: &Definition) -> Self {
        let parsed = |identifier: &[u8]| Some((identifier.to_vec(), IndexedPath::parse(identifier).ok()?));
        match definition.key_type {
            KeyType::Hash => Self::Hash,
            KeyType::Json => Self::Json(definition.identifiers().filter_map(parsed).collect_tree()),
        }
    }

    pub fn value_type(&self) -> ValueType {
        match self {
            Self::Hash => ValueType::Hash,
            Self::Json(_) => ValueType::Json,
        }
    }

    pub fn value(
        &self,
        collection: Collection,
        identifier: &[u8],
        memory: &dyn Allowance,
    ) -> Result<Option<FieldValue>, Shortage> {
        match self {
            Self::Hash => {
                let value = self.shown(collection, identifier, memory)?;
                memory.spend(value.as_ref().map_or(0, |value| value.len().min(COPIED_BYTES_MAX)))?;
                Ok(value.map(FieldValue::Bytes))
            }
            Self::Json(paths) => {
                let values =
                    with_path(paths, identifier, |path| path.values(Document::from(collection).root(), memory));
                Ok(values.transpose()?.filter(|values| !values.is_empty()).map(FieldValue::Json))
            }
        }
    }

    pub fn visit_matches(
        &self,
        collection: Collection,
        identifier: &[u8],
        memory: &dyn Allowance,
        visit: &mut Visitor<'_>,
    ) -> Result<(), Shortage> {
        match self {
            Self::Hash => self.value(collection, identifier, memory)?.map_or(Ok(()), |value| visit(value).map(drop)),
            Self::Json(paths) => {
                with_path(paths, identifier, |path| path.visit(Document::from(collection).root(), memory, visit))
                    .unwrap_or(Ok(()))
            }
        }
    }

    pub fn shown(
        &self,
        collection: Collection,
        identifier: &[u8],
        memory: &dyn Allowance,
    ) -> Result<Option<Bytes>, Shortage> {
        match self {
            Self::Hash => {
                let hash = Hash::from(collection);
                let Some(value) = hash.get(identifier).map(|field| field.value) else { return Ok(None) };
                if value.len() <= COPIED_BYTES_MAX {
                    return Ok(Some(Bytes::copy_from_slice(value)));
                }
                Ok(Some(Bytes::from_owner(SharedField(hash, identifier.to_vec()))))
            }
            Self::Json(paths) => {
                with_path(paths, identifier, |path| path.shown(Document::from(collection).root(), memory))
                    .unwrap_or(Ok(None))
            }
        }
    }

    /// What the list of [`Self::all`] takes beside its names and values, while it grows.
    pub fn listing_bytes(&self, collection: Collection) -> usize {
        match self {
            Self::Hash => 3 * size_of::<(Bytes, Bytes)>() * Hash::from(collection).len(),
            Self::Json(_) => 0,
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

impl AsRef<[u8]> for SharedField {
    fn as_ref(&self) -> &[u8] {
        self.0.get(&self.1).expect("a clone of a hash never changes").value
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
