//! `kvorum cluster reset-groups`. The asked node decides which groups are lost (`rebalance/lost_groups.rs`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::admin::operate::{LOOK_INTERVAL, Members};
use crate::client::say;
use crate::cluster::{ClusterStatus, GroupId, GroupStatus, NodeState};
use crate::rebalance::LostGroups;
use crate::slot::{Slot, SlotSet};

/// Long enough for an election, or for the meta leader to log that a node is away.
const VERDICT_WAIT_MAX: Duration = Duration::from_secs(20);
const RESET_WAIT_MAX: Duration = Duration::from_secs(60);
const NONE_LOST: &str = "No group has lost its quorum, so there is nothing to reset.";

/// Says what [`reset`] would do.
pub fn preview(mut members: Members) -> Result<String, String> {
    let (status, lost) = find(&mut members)?;
    if lost.is_empty() {
        return Ok(format!("{NONE_LOST}\n"));
    }
    Ok(format!(
        "{}\nNothing was changed. A reset deletes all keys of these slots, also on the nodes that are up.\n\
         First save them from those nodes' data directories:\n  kvorum backup FILE --data-dir DIR --slots {}\n\
         Then make sure that the missing nodes are stopped for good, and run this again with --yes.\n",
        describe(&status, &lost),
        ranges(&lost)
    ))
}

/// Resets the lost groups, and waits until their slots are served again.
pub fn reset(mut members: Members) -> Result<String, String> {
    let (status, lost) = find(&mut members)?;
    if lost.is_empty() {
        return Err(NONE_LOST.to_owned());
    }
    say(&describe(&status, &lost));
    let ids: Vec<String> = lost.iter().map(|group| group.id.to_string()).collect();
    members.order(&std::iter::once("RESET-GROUPS").chain(ids.iter().map(String::as_str)).collect::<Vec<_>>())?;
    let is_awaited = |group: &GroupStatus| {
        let is_among = |groups: &[GroupStatus]| groups.iter().any(|other| other.id == group.id);
        is_among(&lost) || !is_among(&status.groups) && (group.leader.is_none() || group.keys.is_none())
    };
    let began = Instant::now();
    while !members.status().is_ok_and(|now| !now.groups.iter().any(is_awaited)) {
        if began.elapsed() > RESET_WAIT_MAX {
            return Err("the reset is logged but not finished; if another node has failed, run this again".to_owned());
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
    let asked = members.first();
    let missing: BTreeSet<&str> = lost.iter().flat_map(|group| homes(&status, group).missing).collect();
    let removals: Vec<_> =
        missing.iter().map(|node| format!("  kvorum cluster remove-node {node} --force --node {asked}\n")).collect();
    Ok(format!(
        "Done: slots {} are empty and served again. Import the saved keys, and remove any node that stays missing:\n  \
         kvorum import FILE --keep-existing --node {asked}\n{}",
        ranges(&lost),
        removals.concat()
    ))
}

/// The cluster's status, and its groups that are lost. Waits a while for groups whose fate is open.
fn find(members: &mut Members) -> Result<(ClusterStatus, Vec<GroupStatus>), String> {
    let began = Instant::now();
    let found = loop {
        let found: LostGroups =
            serde_json::from_str(&members.order(&["LOST-GROUPS"])?).map_err(|error| error.to_string())?;
        if found.undecided.is_empty() || began.elapsed() > VERDICT_WAIT_MAX {
            break found;
        }
        std::thread::sleep(LOOK_INTERVAL);
    };
    for group in &found.undecided {
        say(&format!("Group {group} has no leader but may still elect one, so it is left alone."));
    }
    let status = members.status()?;
    let lost = status.groups.iter().filter(|group| found.lost.contains(&GroupId(group.id))).cloned().collect();
    Ok((status, lost))
}

/// The addresses of a group's nodes.
#[derive(Default)]
struct Homes<'a> {
    up: Vec<&'a str>,
    missing: Vec<&'a str>,
}

fn homes<'a>(status: &'a ClusterStatus, group: &GroupStatus) -> Homes<'a> {
    let mut homes = Homes::default();
    for node in group.replicas.iter().filter_map(|replica| status.nodes.iter().find(|node| node.id == replica.node)) {
        let is_missing = matches!(node.state, NodeState::Down | NodeState::Lost);
        if is_missing { &mut homes.missing } else { &mut homes.up }.push(&node.address);
    }
    homes
}

fn describe(status: &ClusterStatus, lost: &[GroupStatus]) -> String {
    let line = |group: &GroupStatus| {
        let Homes { up, missing } = homes(status, group);
        let [slots, up, missing] = [ranges(std::slice::from_ref(group)), up.join(", "), missing.join(", ")]
            .map(|list| if list.is_empty() { "none".to_owned() } else { list });
        format!("Group {} has lost its quorum. Slots: {slots}. Up: {up}. Missing: {missing}.", group.id)
    };
    lost.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// The slots of these groups, as `--slots` takes them.
fn ranges(groups: &[GroupStatus]) -> String {
    let slots = groups.iter().flat_map(|group| &group.slot_ranges).flat_map(|(first, last)| *first..=*last);
    slots.filter_map(Slot::new).collect::<SlotSet>().to_string()
}
