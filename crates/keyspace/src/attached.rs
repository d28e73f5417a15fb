//! State that a higher layer derives from one keyspace, and that its reads find by way of their bucket.
//!
//! § It is local to a replica, so no write may read it. The copy on which a transaction runs has none.

use std::any::Any;
use std::sync::Arc;

use crate::storage::Bucket;
use crate::store::Keyspace;

impl Keyspace {
    /// Panics if something is attached already.
    pub fn attach(&self, state: Arc<dyn Any + Send + Sync>) {
        assert!(self.context.attached.set(state).is_ok(), "a keyspace has one attachment");
    }
}

impl Bucket {
    /// What is attached to the bucket's keyspace, and the bucket's database.
    pub fn attached<T: Any>(&self) -> Option<(&T, u8)> {
        Some((self.context.attached.get()?.downcast_ref()?, self.database))
    }
}
