//! A set.

use crate::keyspace::collection::{Collection, CollectionType};
use crate::keyspace::shape::ValueType;

#[derive(Debug, Clone)]
pub struct Set(Collection);

impl CollectionType for Set {
    const TYPE: ValueType = ValueType::Set;
}

impl From<Collection> for Set {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<Set> for Collection {
    fn from(set: Set) -> Self {
        set.0
    }
}
