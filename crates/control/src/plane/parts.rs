//! [`ControlPlane`], which only holds the parts, and the order in which they are built.

use std::sync::Arc;

use kvorum_config::Storage;
use kvorum_group::{MetaGroup, ReplicaSeed};

use crate::plane::members::{Members, Recovery};
use crate::plane::meta::Meta;
use crate::plane::moves::Moves;
use crate::plane::peers::{Contact, Peers};
use crate::plane::proxy::Proxy;
use crate::plane::readiness::Readiness;
use crate::plane::replicas::{Basis, Replicas};
use crate::plane::reports::Reports;
use crate::plane::routes::Routes;
use crate::plane::settings::ClusterSettings;
use crate::plane::supply::Supply;

/// Everything that a node knows of its cluster, and can do in it. Each part uses only the parts before it.
pub struct ControlPlane {
    pub replicas: Arc<Replicas>,
    pub routes: Arc<Routes>,
    pub peers: Arc<Peers>,
    pub meta: Arc<Meta>,
    pub settings: Arc<ClusterSettings>,
    pub supply: Arc<Supply>,
    pub reports: Arc<Reports>,
    pub moves: Arc<Moves>,
    pub members: Arc<Members>,
    pub proxy: Arc<Proxy>,
    pub readiness: Arc<Readiness>,
}

/// What a server has, and a proxy lacks.
pub(super) struct ServerBasis<'a> {
    pub seed: &'a ReplicaSeed,
    pub meta: MetaGroup,
    /// An earlier process has run as this member.
    pub is_restart: bool,
}

impl std::fmt::Debug for ControlPlane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ControlPlane({:?})", self.replicas.node())
    }
}

impl ControlPlane {
    pub(super) fn new(basis: Basis, contact: Contact, server: Option<ServerBasis<'_>>) -> Arc<Self> {
        assert_eq!(server.is_none(), basis.node.is_proxy(), "a node's id tells whether it is a proxy");
        let seed = server.as_ref().map(|server| server.seed);
        let is_restart = server.as_ref().is_some_and(|server| server.is_restart);
        let recovery = Recovery::new(seed.map_or(Storage::Disk, |seed| seed.storage), is_restart);
        let replicas = Arc::new(Replicas::new(basis, seed));
        let routes = Arc::new(Routes::new(&replicas, seed));
        let peers = Arc::new(Peers::new(&replicas, &routes, contact));
        let meta = Arc::new(Meta::new(&replicas, &routes, &peers, server.map(|server| server.meta)));
        let settings = Arc::new(ClusterSettings::new(&replicas, &routes, &peers, &meta));
        let supply = Arc::new(Supply::new(&replicas, &routes, &peers, &settings));
        let reports = Arc::new(Reports::new(&replicas, &routes, &peers, &meta, &settings));
        let moves = Arc::new(Moves::new(&replicas, &routes, &peers, &meta, seed.map_or(0, |seed| seed.log_bytes_max)));
        let members =
            Arc::new(Members::new(&replicas, &routes, &peers, &meta, &settings, &reports, (recovery, is_restart)));
        let proxy = Arc::new(Proxy::new(&replicas, &peers, &meta));
        let readiness = Arc::new(Readiness::new(&replicas, &routes, &peers, &meta, &settings, &reports, &members));
        Arc::new(Self { replicas, routes, peers, meta, settings, supply, reports, moves, members, proxy, readiness })
    }
}
