//! How a cluster describes its part in a pair of a source and its standby.

use serde::{Deserialize, Serialize};

use super::following::LinkState;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairStatus {
    pub role: RoleName,
    pub era: u64,
    /// The cluster keeps log for a standby.
    pub has_standby: bool,
    /// Every group has a leader that answers, and has logged the role.
    pub is_settled: bool,
    /// Only a standby has this.
    pub link: Option<StandbyStatus>,
    pub promotion: Option<PromotionStep>,
    /// Why a promotion waits or was cancelled, or why definitions are not copied.
    pub trouble: Option<String>,
    /// On a source: the standby may lack the writes of this long. It keeps rising while no standby reports.
    pub standby_lag_ms: Option<u64>,
    /// The slots that the last promotion left without keys, because they were missing. In ranges such as `0-3,7`.
    pub emptied_slots: String,
    /// On a standby: the cluster-wide settings that its source had otherwise, when it last answered.
    pub differing_settings: Vec<SettingDifference>,
    /// After a forced promotion: the sources whose writes this cluster still tries to stop. Release 0.8 sends no list.
    #[serde(default)]
    pub old_sources: Vec<OldSourceStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSourceStatus {
    /// The source's addresses.
    pub source: String,
    /// Why the last attempt has failed.
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingDifference {
    pub name: String,
    pub here: String,
    pub at_source: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoleName {
    Primary,
    Sealed,
    Standby,
    Superseded,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PromotionStep {
    /// The standby waits for the source's last writes.
    Sealing,
    /// The source has yet to hear that it may take writes again.
    Cancelling,
    /// This cluster is the primary, and the old source has yet to hear of that.
    TurningSource,
}

/// The worst of the groups' links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyStatus {
    /// The source's addresses.
    pub source: String,
    pub state: LinkState,
    /// The standby has every write that the source had acknowledged this long ago. Before the first copy is complete,
    /// this counts from the founding.
    pub lag_ms: u64,
    /// Every slot has a whole copy, however old.
    pub is_whole: bool,
    /// The slots that have no whole copy, in ranges such as `0-3,7`.
    pub missing_slots: String,
    /// How many slots have been copied since the cluster became a standby. The first copy has 1024.
    pub copied_slots: u64,
    /// 0 while the link does not know them.
    pub source_groups: usize,
    pub trouble: Option<String>,
}
