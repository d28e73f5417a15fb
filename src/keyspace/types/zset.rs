//! A sorted set.

use crate::keyspace::collection::{Collection, CollectionType};
use crate::keyspace::shape::ValueType;

#[derive(Debug, Clone)]
pub struct SortedSet(Collection);

impl CollectionType for SortedSet {
    const TYPE: ValueType = ValueType::SortedSet;
}

impl From<Collection> for SortedSet {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<SortedSet> for Collection {
    fn from(zset: SortedSet) -> Self {
        zset.0
    }
}
