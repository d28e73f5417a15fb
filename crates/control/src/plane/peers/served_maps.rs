//! Remembers which masters were in the last slot map that each client address has got from this node.
//!
//! Some clients do not reload their map after an error. They read the map on connections of their own, and at any node.
//! So only the newest map that any node has served to an address tells whether such a client still lacks a master.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Beyond this many addresses, the one that has asked longest ago is forgotten.
const ADDRESS_COUNT_MAX: usize = 4096;

type Masters = Arc<BTreeSet<NodeId>>;

#[derive(Default)]
pub(super) struct ServedMaps(Mutex<SortedMap<IpAddr, (Instant, Masters)>>);

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::plane) struct ServedMap {
    pub(super) age: Duration,
    pub(super) masters: BTreeSet<NodeId>,
}

impl ServedMaps {
    pub fn note(&self, client: IpAddr, masters: Masters) {
        let mut maps = self.0.lock();
        maps.insert(client, (Instant::now(), masters));
        if maps.len() > ADDRESS_COUNT_MAX
            && let Some((&oldest, _)) = maps.iter().min_by_key(|(_, (served, _))| *served)
        {
            maps.remove(&oldest);
        }
    }

    pub fn last_of(&self, client: IpAddr) -> Option<ServedMap> {
        let (served, masters) = self.0.lock().get(&client)?.clone();
        Some(ServedMap { age: served.elapsed(), masters: Arc::unwrap_or_clone(masters) })
    }
}
