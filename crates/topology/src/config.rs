//! Cluster-wide parameters such as `maxmemory`, as the meta group stores them: a map from name to text. The names
//! are listed in `config/parameters.rs`.
//!
//! § The parameters exist from feature level 2 on. They are encoded after everything that release 0.1 reads, and only
//! if there are any, so a topology of level 1 has the same bytes as in 0.1. Release 0.1 ignores trailing bytes, so it
//! can still read a later topology far enough to say that its level is too new.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kvorum_config::EARLY_FILLS;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::feature::{FLOOR_LEVEL, Feature, Formerly};
use serde::{Deserialize, Serialize};

use super::{CodecError, MetaError, MetaOutcome, StoredIndexes, Topology, Zones};
use crate::group_count::GroupPolicy;
use crate::losses::Losses;
use crate::proxies::Proxies;

/// The limit on the total bytes of all names and values. The parameters are part of every copy of the topology.
pub(super) const CONFIG_BYTES_MAX: usize = 64 << 10;
/// How many of the latest requests are remembered to detect duplicates.
const REQUESTS_KEPT: usize = 256;

/// Parameter names and their values.
pub type ConfigValues = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterConfig {
    /// Rises with every change of the parameters, the function libraries, the search indexes or the ACL users.
    version: u64,
    /// The cluster has risen to level 2, and the meta leader has yet to contribute its values.
    awaits_leader: bool,
    /// A parameter that is missing has its default.
    values: ConfigValues,
    /// The ids of the latest [`ConfigSource::Command`] and [`ConfigSource::Restart`] changes, oldest first.
    requests: VecDeque<u64>,
}

/// A change of some parameters, which is applied completely or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChange {
    pub source: ConfigSource,
    pub values: ConfigValues,
    /// The client address of the node that the values come from, for the event.
    pub node: String,
}

/// Where a change comes from. New variants go to the end: postcard numbers them in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigSource {
    /// CONFIG SET. § The random `request` id keeps a late duplicate from undoing a later change.
    Command { request: u64 },
    /// A member was restarted with other flags.
    Restart { request: u64 },
    /// A founding node's flags. § They set only parameters that have no value yet, because they may be logged after a
    /// CONFIG SET.
    Founding,
    /// The meta leader's values after the rise to level 2. They also set only parameters that have no value
    /// yet.
    Upgrade,
}

impl ClusterConfig {
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn values(&self) -> &ConfigValues {
        &self.values
    }

    /// True if applying the change again would do nothing.
    pub fn includes(&self, change: &ConfigChange) -> bool {
        match change.source {
            ConfigSource::Command { request } | ConfigSource::Restart { request } => self.requests.contains(&request),
            ConfigSource::Founding => change.values.keys().all(|name| self.values.contains_key(name)),
            ConfigSource::Upgrade => !self.awaits_leader,
        }
    }

    /// The values as they are once the change has been applied.
    pub fn values_after(&self, change: &ConfigChange) -> ConfigValues {
        let (weaker, stronger) = match change.source {
            _ if self.includes(change) => return self.values.clone(),
            ConfigSource::Command { .. } | ConfigSource::Restart { .. } => (&self.values, &change.values),
            ConfigSource::Founding | ConfigSource::Upgrade => (&change.values, &self.values),
        };
        weaker.iter().chain(stronger).map(|(name, value)| (name.clone(), value.clone())).collect_tree()
    }

    pub(super) fn raise_version(&mut self) {
        self.version += 1;
    }

    pub(super) fn await_leader(&mut self) {
        self.awaits_leader = true;
    }
}

impl Topology {
    /// The cluster-wide parameters. `None` while every node still has its own: below level 2, and after the
    /// rise until the meta leader's values are logged.
    pub fn config(&self) -> Option<&ClusterConfig> {
        (!Formerly::NothingShared.holds_at(self.level) && !self.config.awaits_leader).then_some(&self.config)
    }

    /// Whether a node may serve by this topology: it has the floor level, and the cluster-wide parameters.
    pub fn has_risen(&self) -> bool {
        self.level >= FLOOR_LEVEL && self.config().is_some()
    }

    /// Whether early fills are on, perhaps only because `--cache` of release 0.8 has turned them on.
    pub fn has_unasked_fills(&self) -> bool {
        self.level < Feature::AskedEarlyFills.level()
            && self.config.values.get(EARLY_FILLS).is_some_and(|value| value == "yes")
    }

    /// Like `raise_level`. § If the rise passes level 9, it turns early fills off.
    pub(super) fn raise_level_without_fills(&mut self, level: u16) -> MetaOutcome {
        if self.has_unasked_fills() && level >= Feature::AskedEarlyFills.level() {
            self.config.values.insert(EARLY_FILLS.to_owned(), "no".to_owned());
            self.config.raise_version();
        }
        self.raise_level(level)
    }

    /// Encodes the part of the topology that its `Serialize` form lacks. § Code that stores or sends a topology must
    /// append this at the very end. Empty below level 2.
    pub fn encode_trailer(&self) -> Vec<u8> {
        const ENCODES: &str = "numbers and texts encode";
        let Self { config, libraries, group_policy, key_rollout, users, losses, proxies, zones, .. } = self;
        let uses_level_5 = self.followed.version > 0 || self.pairing.version > 0 || self.pairing.reset_count > 0;
        let uses_level_4 = uses_level_5 || *self.indexes != StoredIndexes::default();
        let uses_level_3 =
            uses_level_4 || *proxies != Proxies::default() || self.last_backup.is_some() || *zones != Zones::default();
        if *config == ClusterConfig::default()
            && *group_policy == GroupPolicy::default()
            && *losses == Losses::default()
            && !uses_level_3
        {
            return Vec::new();
        }
        let mut bytes =
            postcard::to_vec(&(config, &**libraries, group_policy, key_rollout, &**users, losses)).expect(ENCODES);
        if uses_level_3 {
            postcard::to_extend(&(proxies, self.last_backup, zones), &mut bytes).expect(ENCODES);
        }
        if uses_level_4 {
            postcard::to_extend(&*self.indexes, &mut bytes).expect(ENCODES);
        }
        if uses_level_5 {
            postcard::to_extend(&(&*self.followed, &*self.pairing), &mut bytes).expect(ENCODES);
        }
        if !self.source_settings.is_empty() || !self.old_sources.is_empty() {
            postcard::to_extend(&*self.source_settings, &mut bytes).expect(ENCODES);
        }
        if !self.old_sources.is_empty() {
            postcard::to_extend(&*self.old_sources, &mut bytes).expect(ENCODES);
        }
        bytes
    }

    /// Restores what [`Self::encode_trailer`] wrote. Ignores further bytes, which a later release may append.
    pub fn decode_trailer(&mut self, bytes: &[u8]) -> Result<(), CodecError> {
        if !bytes.is_empty() {
            let ((config, libraries, group_policy, key_rollout, users, losses), mut rest) =
                postcard::take_from_bytes(bytes)?;
            if !rest.is_empty() {
                ((self.proxies, self.last_backup, self.zones), rest) = postcard::take_from_bytes(rest)?;
            }
            if !rest.is_empty() {
                (*Arc::make_mut(&mut self.indexes), rest) = postcard::take_from_bytes(rest)?;
            }
            if !rest.is_empty() {
                ((*Arc::make_mut(&mut self.followed), *Arc::make_mut(&mut self.pairing)), rest) =
                    postcard::take_from_bytes(rest)?;
            }
            if !rest.is_empty() {
                (*Arc::make_mut(&mut self.source_settings), rest) = postcard::take_from_bytes(rest)?;
            }
            if !rest.is_empty() {
                self.old_sources = Arc::new(postcard::from_bytes(rest)?);
            }
            self.key_rollout = key_rollout;
            self.losses = losses;
            (self.config, self.libraries, self.group_policy) = (config, Arc::new(libraries), group_policy);
            self.users = Arc::new(users);
        }
        Ok(())
    }

    pub(super) fn configure(&mut self, change: &ConfigChange) -> Result<MetaOutcome, MetaError> {
        let config = &mut self.config;
        if config.includes(change) {
            return Ok(MetaOutcome::Unchanged);
        }
        let values = config.values_after(change);
        if values.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > CONFIG_BYTES_MAX {
            return Err(MetaError::ConfigSize);
        }
        config.values = values;
        config.version += 1;
        match change.source {
            ConfigSource::Command { request } | ConfigSource::Restart { request } => config.requests.push_back(request),
            ConfigSource::Founding => (),
            ConfigSource::Upgrade => config.awaits_leader = false,
        }
        if config.requests.len() > REQUESTS_KEPT {
            config.requests.pop_front();
        }
        Ok(MetaOutcome::Changed)
    }

    /// What a change did and why, for its event. `None` if every value stayed as it was.
    pub(super) fn configured(&self, before: &Self, change: &ConfigChange) -> Option<(String, String)> {
        let changed = self.config.values.iter().filter(|(name, value)| before.config.values.get(*name) != Some(value));
        let changed: Vec<String> = changed.map(|(name, value)| format!("{name} is set to {value}")).collect();
        let node = &change.node;
        let why = match change.source {
            ConfigSource::Command { .. } => format!("CONFIG SET on {node}"),
            ConfigSource::Restart { .. } => format!("{node} was restarted with this setting"),
            ConfigSource::Founding => format!("{node} founded the cluster with this setting"),
            ConfigSource::Upgrade => format!("the meta leader {node} had this setting when the feature level rose"),
        };
        (!changed.is_empty()).then(|| (changed.join(", "), why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FIRST_LEVEL, MetaOp, fixture_topology};

    fn at_level(level: u16) -> Topology {
        Topology { level, ..fixture_topology(3, 3, 3) }
    }

    fn op(source: ConfigSource, values: &[(&str, &str)]) -> MetaOp {
        let values = values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        MetaOp::Configure(ConfigChange { source, values, node: "a:1".to_owned() })
    }

    fn values(topology: &Topology) -> Option<String> {
        let pairs = topology.config()?.values().iter().map(|(name, value)| format!("{name}={value}"));
        Some(pairs.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn neither_a_late_duplicate_nor_a_late_founder_undoes_a_change() {
        let mut topology = at_level(FLOOR_LEVEL);
        let first = op(ConfigSource::Command { request: 7 }, &[("a", "1")]);
        let founder = op(ConfigSource::Founding, &[("a", "3"), ("b", "3")]);
        for op in [&first, &op(ConfigSource::Restart { request: 8 }, &[("a", "2")]), &founder] {
            assert_eq!(topology.apply(op), Ok(MetaOutcome::Changed));
        }
        for op in [&first, &founder] {
            assert_eq!(topology.apply(op), Ok(MetaOutcome::Unchanged));
        }
        assert_eq!(values(&topology).unwrap(), "a=2 b=3");
    }

    #[test]
    fn after_the_rise_only_the_first_leaders_values_count() {
        let mut topology = at_level(FIRST_LEVEL);
        let leader = op(ConfigSource::Upgrade, &[("a", "1"), ("b", "1")]);
        topology.apply(&MetaOp::RaiseLevel { level: FLOOR_LEVEL }).unwrap();
        topology.apply(&op(ConfigSource::Command { request: 1 }, &[("b", "2")])).unwrap();
        assert_eq!(values(&topology), None);
        topology.apply(&leader).unwrap();
        topology.apply(&op(ConfigSource::Upgrade, &[("c", "3")])).unwrap();
        topology.apply(&MetaOp::RaiseLevel { level: FLOOR_LEVEL + 1 }).unwrap();
        assert_eq!(values(&topology).unwrap(), "a=1 b=2");
    }

    #[test]
    fn the_parameters_are_encoded_behind_what_release_0_1_reads() {
        let first = at_level(FIRST_LEVEL);
        assert_eq!(first.encode(), postcard::to_vec(&first).unwrap());
        let mut topology = at_level(FLOOR_LEVEL);
        topology.apply(&op(ConfigSource::Founding, &[("a", "1")])).unwrap();
        assert_eq!(Topology::decode(&topology.encode()).unwrap(), topology);
        assert_eq!(postcard::from_bytes::<Topology>(&topology.encode()).unwrap().level(), FLOOR_LEVEL);
    }

    #[test]
    fn values_and_remembered_requests_are_bounded() {
        let mut topology = at_level(FLOOR_LEVEL);
        let large = op(ConfigSource::Founding, &[("a", "1"), ("b", &"x".repeat(CONFIG_BYTES_MAX))]);
        assert_eq!(topology.apply(&large), Err(MetaError::ConfigSize));
        for request in 0..2 * REQUESTS_KEPT as u64 {
            topology.apply(&op(ConfigSource::Command { request }, &[])).unwrap();
        }
        assert_eq!((values(&topology).unwrap().as_str(), topology.config.requests.len()), ("", REQUESTS_KEPT));
    }
}
