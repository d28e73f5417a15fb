//! Computes the time up to which a standby's group has all of the source's writes. Pure.
//!
//! § A leader of the source reports its commit index under a confirmed leadership. Once that entry is applied, the
//! standby has every write that the source's group had acknowledged when the standby requested the report. No clocks
//! are compared.

use std::collections::VecDeque;

use kvorum_group::PairState;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::GroupId;

/// When a group has this many reports, every second report is dropped.
const REPORTS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Freshness(SortedMap<GroupId, VecDeque<(u64, Timestamp)>>);

impl Freshness {
    pub fn note(&mut self, group: GroupId, commit_index: u64, asked_at: Timestamp) {
        let reports = self.0.entry(group).or_default();
        if reports.len() >= REPORTS_MAX {
            *reports = reports.iter().copied().step_by(2).collect();
        }
        reports.push_back((commit_index, asked_at));
    }

    /// The time up to which all of the source's writes are in `state`. `None` while slots need a copy, the link is
    /// halted, or some track has not reached any commit index that its group has reported.
    pub fn complete_at(&mut self, state: &PairState) -> Option<Timestamp> {
        let times = state.tracks.iter().map(|(group, track)| {
            let reports = self.0.get_mut(group)?;
            reports.drain(..reports.iter().rposition(|(index, _)| *index <= track.place.index)?);
            Some(reports.front()?.1)
        });
        times.min().flatten().filter(|_| state.wanted_slots().is_empty() && state.halt.is_none())
    }
}
