//! The parts of a node that an operator asks about across the cluster: clients, traffic, and hot and large keys.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::clients::client::Clients;
use crate::local_node::LocalNode;
use crate::stats::{HotKeys, Stats};

#[derive(Debug, Clone, Copy)]
pub struct Diagnostics<'a> {
    pub(crate) local: &'a LocalNode,
    pub(crate) clients: &'a Clients,
    pub(crate) stats: &'a Stats,
    pub(crate) hot_keys: &'a Arc<HotKeys>,
    /// One permit, for the search for the largest keys.
    pub(crate) scanning_sizes: &'a Arc<Semaphore>,
}
