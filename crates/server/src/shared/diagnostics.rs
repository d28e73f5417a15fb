//! The parts of a node that an operator asks about across the cluster: clients, traffic, keys and slow commands.

use std::sync::Arc;

use kvorum_keyspace::KeySampler;
use tokio::sync::Semaphore;

use crate::clients::Clients;
use crate::local_node::LocalNode;
use crate::search::Searches;
use crate::stats::{HotKeys, SlowLog, Stats};

#[derive(Debug, Clone, Copy)]
pub struct Diagnostics<'a> {
    pub local: &'a LocalNode,
    pub(crate) clients: &'a Clients,
    pub(crate) stats: &'a Stats,
    pub(crate) slowlog: &'a SlowLog,
    pub(crate) searches: &'a Arc<Searches>,
    pub(crate) hot_keys: &'a Arc<HotKeys>,
    /// One permit, for the search for the largest keys.
    pub(crate) scanning_sizes: &'a Arc<Semaphore>,
    pub(crate) key_sampler: &'a Arc<KeySampler>,
    /// One permit, for the use of `key_sampler`.
    pub(crate) sampling_keys: &'a Arc<Semaphore>,
}
