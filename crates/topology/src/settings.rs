//! The settings that are fixed when a cluster is founded and must be equal on all its nodes, and the check that refuses
//! a node with other settings. Node-local settings (ports, fsync mode) do not belong here.

use std::fmt;

use kvorum_config::{GROUPS_AUTO, Storage};
use kvorum_protocol::slot::Spread;
use serde::{Deserialize, Serialize};

/// The cluster's own settings, part of the topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Settings {
    /// The number of data groups at founding; `Topology::group_count` has the current setting. `None` means one group
    /// for each node, created and dissolved as nodes join and leave. [`GROUPS_AUTO`] says that this was asked for.
    pub groups: Option<u32>,
    /// The number of replicas that each group should have. A group has fewer while the cluster has too few nodes.
    pub replicas: u32,
    /// Release 0.1 stored its ahash of a test vector here, and refuses to start or to admit a node with another value.
    /// Later releases accept any value, and found a cluster with the value that [`Settings::hash_check_for`] gives for
    /// its storage. With `--spread`, it is a mark of the storage and the checksum of the prefixes.
    pub hash_check: u64,
}

/// The settings that one node was started with. `None` means that the operator set no value, so the cluster's value
/// applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WantedSettings {
    pub groups: Option<u32>,
    pub replicas: Option<u32>,
    pub hash_check: u64,
}

/// A node wants settings that are not the cluster's. The text names both values of everything that differs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub struct SettingsMismatch {
    pub cluster: Settings,
    pub node: WantedSettings,
}

impl Settings {
    /// Marks a cluster with `--storage disk`.
    pub const HASH_CHECK: u64 = 0xd2fa_8a91_29a6_3894;
    /// Marks a cluster with `--storage memory`.
    const MEMORY_CHECK: u64 = u64::from_be_bytes(*b"KVMEMORY");

    /// The upper half of `hash_check` with `--spread`.
    const SPREAD_ON_DISK: u32 = u32::from_be_bytes(*b"KVSD");
    const SPREAD_IN_MEMORY: u32 = u32::from_be_bytes(*b"KVSM");

    /// § Founding nodes compare this value, so they agree on the prefixes.
    pub fn hash_check_with(storage: Storage, spread: &Spread) -> u64 {
        let mark = if storage == Storage::Disk { Self::SPREAD_ON_DISK } else { Self::SPREAD_IN_MEMORY };
        if spread.is_empty() {
            Self::hash_check_for(storage)
        } else {
            u64::from(mark) << 32 | u64::from(spread.checksum())
        }
    }

    pub fn hash_check_for(storage: Storage) -> u64 {
        match storage {
            Storage::Disk => Self::HASH_CHECK,
            Storage::Memory => Self::MEMORY_CHECK,
        }
    }

    /// `groups`, if that is a number of groups.
    pub(super) fn fixed_groups(&self) -> Option<u32> {
        self.groups.filter(|count| *count != GROUPS_AUTO)
    }

    pub fn storage(&self) -> Storage {
        WantedSettings::from(*self).storage()
    }

    /// Refuses a node that was started with another `--storage`.
    pub fn check_storage(&self, wanted: Option<Storage>) -> Result<(), String> {
        match wanted.filter(|wanted| *wanted != self.storage()) {
            Some(Storage::Disk) => Err("storage is disk here and memory in the cluster, where it was fixed at founding. \
                 appendonly yes, appendfsync, save points and a redis.conf without save \"\" all ask for disk. For persistence, \
                 start with a new data directory on every node, and copy any keys with `kvorum import`. To stay in memory, \
                 give appendonly no and save \"\""
                .to_owned()),
            Some(Storage::Memory) => Err("storage is memory here and disk in the cluster, where it was fixed at founding; \
                 to change it, import the keys into a new cluster. If this node has --cache, give --memory-limit instead"
                .to_owned()),
            None => Ok(()),
        }
    }
}

impl WantedSettings {
    pub fn storage(&self) -> Storage {
        let is_memory =
            self.hash_check == Settings::MEMORY_CHECK || self.hash_check >> 32 == u64::from(Settings::SPREAD_IN_MEMORY);
        if is_memory { Storage::Memory } else { Storage::Disk }
    }

    pub(super) fn has_spread(&self) -> bool {
        [Settings::SPREAD_ON_DISK, Settings::SPREAD_IN_MEMORY].map(u64::from).contains(&(self.hash_check >> 32))
    }

    /// The same settings with the cluster's `hash_check`.
    pub fn with_hash_check_of(self, cluster: Settings) -> Self {
        Self { hash_check: cluster.hash_check, ..self }
    }

    /// Fails if a wanted value differs from the cluster's, and names every such value. § This check decides a join when
    /// the entry is applied, so it must compare `hash_check` as replicas of release 0.1 do.
    pub fn check(self, cluster: Settings) -> Result<(), SettingsMismatch> {
        let fits = self.groups.is_none_or(|groups| cluster.groups == Some(groups))
            && self.replicas.is_none_or(|replicas| replicas == cluster.replicas)
            && self.hash_check == cluster.hash_check;
        if fits { Ok(()) } else { Err(SettingsMismatch { cluster, node: self }) }
    }
}

impl From<Settings> for WantedSettings {
    fn from(settings: Settings) -> Self {
        let Settings { groups, replicas, hash_check } = settings;
        Self { groups, replicas: Some(replicas), hash_check }
    }
}

impl fmt::Display for SettingsMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, node } = self;
        f.write_str("settings differ from the cluster's:")?;
        let mut separator = " ";
        let groups = cluster.fixed_groups().map_or("one per node".to_owned(), |groups| groups.to_string());
        let differ = [
            ("groups", groups, node.groups.filter(|groups| cluster.groups != Some(*groups))),
            ("replicas", cluster.replicas.to_string(), node.replicas.filter(|replicas| *replicas != cluster.replicas)),
        ];
        for (name, cluster, node) in differ {
            if let Some(node) = node {
                write!(f, "{separator}{name} {node} here, {cluster} in the cluster")?;
                separator = "; ";
            }
        }
        if node.hash_check != cluster.hash_check {
            let node = node.hash_check;
            let cluster = cluster.hash_check;
            write!(f, "{separator}hash check {node:016x} here, {cluster:016x} in the cluster")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: Settings = Settings { groups: Some(3), replicas: 3, hash_check: 7 };

    #[test]
    fn a_mismatch_prints_both_values_of_what_differs_and_nothing_else() {
        let wanted = WantedSettings { groups: Some(4), replicas: Some(3), hash_check: 8 };
        let text = wanted.check(CLUSTER).unwrap_err().to_string();
        assert_eq!(
            text,
            "settings differ from the cluster's: groups 4 here, 3 in the cluster; \
             hash check 0000000000000008 here, 0000000000000007 in the cluster"
        );
    }

    #[test]
    fn a_number_of_groups_is_not_what_a_cluster_has_that_follows_its_nodes() {
        let cluster = Settings { groups: None, ..CLUSTER };
        assert_eq!(WantedSettings { groups: None, replicas: None, hash_check: 7 }.check(cluster), Ok(()));
        let wanted = WantedSettings { groups: Some(3), replicas: None, hash_check: 7 };
        let text = wanted.check(cluster).unwrap_err().to_string();
        assert_eq!(text, "settings differ from the cluster's: groups 3 here, one per node in the cluster");
    }

    #[test]
    fn unset_settings_take_the_clusters() {
        assert_eq!(WantedSettings { groups: None, replicas: None, hash_check: 7 }.check(CLUSTER), Ok(()));
        assert_eq!(WantedSettings::from(CLUSTER).check(CLUSTER), Ok(()));
    }
}
