//! The parts of a node that limit the size of replies, and how many are built at a time.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use tokio::sync::Semaphore;

use crate::clients::budget::Budget;
use crate::local_node::LocalNode;

#[derive(Debug, Clone, Copy)]
pub struct ReplyLimits<'a> {
    pub(crate) local: &'a LocalNode,
    pub(crate) budget: &'a Budget,
    /// Reply bytes that wait for clients to read them.
    pub(crate) output_bytes: &'a AtomicUsize,
    /// Permits for long computations.
    pub(crate) computing: &'a Arc<Semaphore>,
}
