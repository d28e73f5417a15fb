//! `kvorum cluster reset-groups`. The asked node decides which groups are lost (`rebalance/lost_groups.rs`).

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use kvorum_config::HostPort;
use kvorum_control::rebalance::LostGroups;
use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{ClusterStatus, GroupId, GroupStatus, NodeState, NodeStatus};
use kvorum_transfer::client::{Access, ClientError, Connection, say};

use crate::admin::operate::{LOOK_INTERVAL, Members};

/// Long enough for an election, or for the meta leader to log that a node is away.
const VERDICT_WAIT_MAX: Duration = Duration::from_secs(20);
const RESET_WAIT_MAX: Duration = Duration::from_secs(60);
const PROBE_WAIT_MAX: Duration = Duration::from_secs(3);
const NONE_LOST: &str = "No group has lost its quorum, so there is nothing to reset.";

/// Says what [`reset`] would do.
pub fn preview(mut members: Members) -> Result<String, String> {
    let (status, lost) = find(&mut members)?;
    if lost.is_empty() {
        return Ok(format!("{NONE_LOST}\n"));
    }
    check_stopped(&status, &lost, members.access())?;
    Ok(preview_text(&status, &lost))
}

fn preview_text(status: &ClusterStatus, lost: &[GroupStatus]) -> String {
    format!(
        "{}\nNothing was changed. A reset deletes all keys of these slots, also on the nodes that are up.\n\
         First save them from those nodes' data directories:\n  kvorum backup FILE --data-dir DIR --slots {}\n\
         Then make sure that the missing nodes are stopped for good, and run this again with --yes --groups {}\n",
        describe(status, lost),
        ranges(lost),
        lost.iter().map(|group| group.id.to_string()).collect::<Vec<_>>().join(",")
    )
}

/// Resets the lost groups, and waits until their slots are served again.
///
/// § `confirmed` must name just the lost groups. A group that was lost after the preview has not had its keys saved.
/// Group numbers are never reused, so an old command line cannot confirm a later loss. Scripts for release 0.3 name no
/// groups, and reset all that are lost.
pub fn reset(mut members: Members, confirmed: &[u32]) -> Result<String, String> {
    let (status, lost) = find(&mut members)?;
    if lost.is_empty() {
        return Err(NONE_LOST.to_owned());
    }
    check_stopped(&status, &lost, members.access())?;
    let names_just_the_lost = confirmed.iter().all(|id| lost.iter().any(|group| group.id == *id))
        && lost.iter().all(|group| confirmed.contains(&group.id));
    if !confirmed.is_empty() && !names_just_the_lost {
        let preview = preview_text(&status, &lost);
        return Err(format!("--groups must name just the groups that are lost now.\n{}", preview.trim_end()));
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
    let missing: BTreeSet<&str> = lost.iter().flat_map(|group| homes(&status, group).missing).collect_tree();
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

/// § Fails if a missing node of these groups still runs. It is then only cut off from the asked node's side, and may be
/// acknowledging writes that a reset would lose.
fn check_stopped(status: &ClusterStatus, lost: &[GroupStatus], access: &Access) -> Result<(), String> {
    let missing: BTreeSet<&str> = lost.iter().flat_map(|group| homes(status, group).missing).collect_tree();
    let running: Vec<&str> = std::thread::scope(|scope| {
        let nodes = status.nodes.iter().filter(|node| missing.contains(node.address.as_str()));
        let probes: Vec<_> =
            nodes.map(|node| scope.spawn(move || may_run(node, access).then_some(&*node.address))).collect();
        probes.into_iter().filter_map(|probe| probe.join().expect("a probe does not panic")).collect()
    });
    if running.is_empty() {
        return Ok(());
    }
    Err(format!(
        "no group is reset while one of its missing nodes can be reached from here: {}. Such a node may still \
         acknowledge writes. Repair the network between the nodes, or stop those nodes for good.\n{}",
        running.join(", "),
        describe(status, lost)
    ))
}

/// False if nothing listens at the node's address, or if what listens there is not that node.
fn may_run(node: &NodeStatus, access: &Access) -> bool {
    let Ok(address) = node.address.parse::<HostPort>() else { return false };
    let connection = Connection::open(&address, access, PROBE_WAIT_MAX);
    match connection.and_then(|mut connection| connection.request(&["CLUSTER", "KVORUM", "MYID"])) {
        Ok(id) => id == node.id,
        // Other servers do not know the command. The node itself may refuse the user, or may be starting.
        Err(ClientError::Refused { message, .. }) => !message.starts_with("ERR"),
        // A process that is paused or overloaded accepts connections without answering, and may go on at any time.
        Err(ClientError::Io { source, .. }) => {
            let accepts = |socket| TcpStream::connect_timeout(&socket, PROBE_WAIT_MAX).is_ok();
            matches!(source.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock)
                && (address.host.as_str(), address.port).to_socket_addrs().is_ok_and(|mut sockets| sockets.any(accepts))
        }
        Err(
            ClientError::Unresolved(_)
            | ClientError::Closed { .. }
            | ClientError::Malformed { .. }
            | ClientError::NotKvorum(_),
        ) => false,
    }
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
        let is_home = status.spread.as_ref().is_some_and(|spread| spread.home_group == group.id);
        let home = if is_home { ", with all keys that are not spread" } else { "" };
        format!("Group {} has lost its quorum. Slots: {slots}{home}. Up: {up}. Missing: {missing}.", group.id)
    };
    lost.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// The slots of these groups, as `--slots` takes them.
fn ranges(groups: &[GroupStatus]) -> String {
    let slots = groups.iter().flat_map(|group| &group.slot_ranges).flat_map(|(first, last)| *first..=*last);
    slots.filter_map(Slot::new).collect::<SlotSet>().to_string()
}
