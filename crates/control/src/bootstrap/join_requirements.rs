//! A cluster's requirements for a joining node. The node checks them before it asks to be registered. Otherwise it
//! could become a member that never starts or never connects, and the scheduler would wait for it.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_config::Storage;
use kvorum_protocol::slot::Spread;
use kvorum_raft::{check_running_level, lease_objection};
use kvorum_topology::{MetaError, Settings, Topology, WantedSettings, WantedSpread};
use serde::{Deserialize, Serialize};

/// The request for the terms, which any member answers at its client port.
pub const ASK_TERMS: [&[u8]; 1] = [b"TERMS"];

/// Later versions may only append fields, because the nodes that most need to read this are those that are too old.
#[derive(Debug, Serialize, Deserialize)]
pub struct Terms {
    pub level: u16,
    pub settings: Settings,
    /// The maximum election timeout of each running member, in milliseconds.
    pub election_timeouts: BTreeSet<u32>,
    /// An operator has set the number of groups, so `--groups` is ignored.
    pub is_group_count_set: bool,
}

impl Terms {
    pub(crate) fn encode_with(&self, topology: &Topology, is_store: bool) -> Vec<u8> {
        let refuses_plain_mode = topology.check_one_address().is_err();
        postcard::to_vec(&(self, topology.spread(), refuses_plain_mode, is_store)).expect("numbers and texts encode")
    }
}

/// Returns the settings to request in the join. `Err` says why a node of this version, with these settings and this
/// maximum election timeout, cannot be a member of the cluster that sent `terms`.
pub fn check_terms(
    terms: &[u8],
    wanted: WantedSettings,
    storage: Option<Storage>,
    election_timeout: Duration,
) -> Result<WantedSettings, String> {
    let terms = postcard::from_bytes::<Terms>(terms).map_err(|error| format!("its terms do not decode: {error}"))?;
    check_running_level(terms.level)?;
    terms.settings.check_storage(storage)?;
    let groups = wanted.groups.filter(|_| !terms.is_group_count_set);
    let wanted = WantedSettings { groups, ..wanted.with_hash_check_of(terms.settings) };
    wanted.check(terms.settings).map_err(|mismatch| mismatch.to_string())?;
    let own = u32::try_from(election_timeout.as_millis()).unwrap_or(u32::MAX);
    terms.election_timeouts.iter().find_map(|theirs| lease_objection(own, *theirs)).map_or(Ok(wanted), Err)
}

/// Like [`check_terms`], for what follows the terms: the prefixes, whether the cluster refuses plain mode, and whether
/// it is a store.
pub(crate) fn check_spread(terms: &[u8], wanted: &WantedSpread) -> Result<(), String> {
    let Ok((_, spread, refuses_plain_mode, is_store)) = postcard::from_bytes::<(Terms, Spread, bool, bool)>(terms)
    else {
        // A cluster below the floor sends less, and `check_terms` refuses it for its level.
        return Ok(());
    };
    if refuses_plain_mode && wanted.cluster_enabled == Some(false) {
        return Err(MetaError::UnaskedGroups.to_string());
    }
    if is_store && wanted.expects_cache {
        return Err(kvorum_config::NOT_A_CACHE.to_owned());
    }
    wanted.check(&spread, "the cluster")
}
