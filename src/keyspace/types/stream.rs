//! A stream.

use crate::keyspace::collection::{Collection, CollectionType};
use crate::keyspace::shape::ValueType;

#[derive(Debug, Clone)]
pub struct Stream(Collection);

impl CollectionType for Stream {
    const TYPE: ValueType = ValueType::Stream;
}

impl From<Collection> for Stream {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<Stream> for Collection {
    fn from(stream: Stream) -> Self {
        stream.0
    }
}
