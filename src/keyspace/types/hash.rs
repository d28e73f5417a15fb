//! A hash.

use crate::keyspace::collection::{Collection, CollectionType};
use crate::keyspace::shape::ValueType;

#[derive(Debug, Clone)]
pub struct Hash(Collection);

impl CollectionType for Hash {
    const TYPE: ValueType = ValueType::Hash;
}

impl From<Collection> for Hash {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<Hash> for Collection {
    fn from(hash: Hash) -> Self {
        hash.0
    }
}
