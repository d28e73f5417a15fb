//! A list.

use crate::keyspace::collection::{Collection, CollectionType};
use crate::keyspace::shape::ValueType;

#[derive(Debug, Clone)]
pub struct List(Collection);

impl CollectionType for List {
    const TYPE: ValueType = ValueType::List;
}

impl From<Collection> for List {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<List> for Collection {
    fn from(list: List) -> Self {
        list.0
    }
}
