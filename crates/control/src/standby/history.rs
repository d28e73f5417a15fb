//! Checks, before a copy, that the source still has every write that the standby has.
//!
//! § A standby needs a copy if it is merely far behind. It also needs a copy if its source has gone back to an older
//! data directory and has purged its log since, but then the standby may hold the only copy of the later writes. So the
//! source must prove the standby's anchors (`group/replica/anchors.rs`) before any key or definition is replaced.

use kvorum_group::{Anchor, PairChange, PairState, SupplyError};
use kvorum_protocol::slot::SlotSet;
use kvorum_topology::GroupId;

use super::error::LinkError;
use super::source::Source;
use crate::plane::{Call, GroupCall, RequestTrailer};

const ADVICE: &str =
    "run `kvorum cluster promote --force` to keep them, or `kvorum cluster follow --discard` to copy the source again";

/// Why a link stops whose source has gone back.
pub(super) fn diverged_reason() -> String {
    format!("{}; {ADVICE}", SupplyError::Diverged)
}

/// Returns the change that stops the link for good, if the source has lost writes that the standby has.
pub(super) async fn check_history(source: &mut Source, state: &PairState) -> Result<Option<PairChange>, LinkError> {
    if state.provable_groups.is_empty() {
        return Ok(None);
    }
    let hello = source.call(Call::Hello).await?;
    // § A cluster's next group never falls, unless the cluster goes back. But one node's topology can be outdated, so
    // this stop is not logged, and the link asks again.
    if state.provable_groups.iter().any(|group| *group >= hello.next_group) {
        return Err(LinkError::Halted(diverged_reason()));
    }
    let groups = hello.groups.into_iter().filter(|group| state.provable_groups.contains(group));
    let anchors = groups.filter_map(|group| Some((group, state.anchor(group)?))).collect();
    let proofs = prove(source, anchors).await?;
    if proofs.iter().any(|(_, proof)| *proof == Err(SupplyError::Diverged)) {
        return Ok(Some(PairChange::Halt(diverged_reason())));
    }
    proofs.into_iter().try_for_each(|(_, proof)| proof)?;
    Ok(None)
}

/// Asks each group for the proof of its anchor. The groups must be in ascending order.
pub(super) async fn prove(
    source: &mut Source,
    anchors: Vec<(GroupId, Anchor)>,
) -> Result<Vec<(GroupId, Result<(), SupplyError>)>, LinkError> {
    let groups: Vec<_> = anchors.iter().map(|(group, _)| *group).collect();
    let calls = groups.iter().map(|group| (*group, GroupCall::Prove)).collect();
    let call = Call::Groups { calls, slots: SlotSet::default(), bytes_max: 0 };
    let pieces = source.call_with(call, RequestTrailer { anchors, lag_ms: None }).await?.pieces;
    if pieces.len() != groups.len() {
        return Err(LinkError::Damaged);
    }
    Ok(groups.into_iter().zip(pieces).map(|(group, piece)| (group, piece.map(drop))).collect())
}
