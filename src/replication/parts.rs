//! Builds the [`Replication`] of a node without replicas. A proxy uses it as it is, and a server adds its own parts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use crate::cluster::{Hints, NodeId, NodeInfo, RouteTable, Topology};
use crate::config::{ConfigTable, Storage};
use crate::raft::{MemoryAccounts, MetaState, Space, Transport};
use crate::replication::coordinator::all_groups;
use crate::replication::first_readiness::FirstReadiness;
use crate::replication::handle::Replication;
use crate::replication::recovery::Recovery;
use crate::tls::Tls;

/// What servers and proxies both have.
pub(super) struct Parts {
    pub node: NodeId,
    pub announced: NodeInfo,
    pub meta: Arc<MetaState>,
    pub topology: Arc<Topology>,
    pub transport: Transport,
    pub tls: Tls,
    pub parameters: Arc<ConfigTable>,
    pub level: Arc<AtomicU16>,
    pub election_timeout: Duration,
}

impl Replication {
    pub(super) fn without_replicas(parts: Parts) -> Self {
        let Parts { node, announced, meta, topology, transport, tls, parameters, level, election_timeout } = parts;
        Self {
            routes: ArcSwap::from_pointee(RouteTable::new(&topology, &Hints::default(), node, &BTreeSet::new())),
            leaderless: ArcSwap::from_pointee(all_groups(&topology).map(|group| (group, Instant::now())).collect()),
            first_readiness: FirstReadiness::new(&topology),
            topology: ArcSwap::new(topology),
            space: Arc::new(Space::new(Arc::default())),
            memory: Arc::new(MemoryAccounts::new(parameters.clone(), level.clone())),
            recovery: Recovery::new(Storage::Disk, false),
            node,
            announced,
            meta,
            transport,
            tls,
            parameters,
            level,
            election_timeout,
            meta_group: None,
            log_bytes_max: 0,
            config: Default::default(),
            proposal_parts: Default::default(),
            server_questions: Default::default(),
            hints: Default::default(),
            groups: Default::default(),
            lost: Default::default(),
            leaving: Default::default(),
            leaves: Default::default(),
            late: Default::default(),
            page_parts: Default::default(),
            changes: Default::default(),
            removed: Default::default(),
            hearsay: Default::default(),
            walls: Default::default(),
            leaderships: Default::default(),
            observer: Default::default(),
            levels: Default::default(),
            connected: Default::default(),
            slot_requests: Default::default(),
            served: Default::default(),
            progress: Default::default(),
            rollback: Default::default(),
            relays: Default::default(),
            topology_copies: Default::default(),
        }
    }
}
