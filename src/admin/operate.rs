//! `kvorum cluster add-node`, `remove-node`, `replace-node`, `rebalance`, `pause-rebalance`, `resume-rebalance`,
//! `set-groups` and `events`.
//!
//! Any member can be asked. The cluster records the request and then carries it out by itself. These commands only
//! watch, so stopping a command, or losing its node, changes nothing.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use kvorum_config::HostPort;
use kvorum_control::rebalance::{Plan, REST_MAX};
use kvorum_runtime::clock::utc;
use kvorum_topology::{Address, ClusterStatus, Event, GroupCount, NodeState, NodeStatus};
use kvorum_transfer::client::{Access, ClientError, Connection, progress, say};

use crate::web::{PAUSED, group_count_text, held, hindrance};

/// A proposal may have to wait for an election.
const REPLY_TIME_MAX: Duration = Duration::from_secs(15);
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Without any change for so long, the operator is told where to look.
const STALL: Duration = Duration::from_secs(30);
/// No member answers for so long: nothing can be watched any more.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Longer than the scheduler's rest between two batches of slots. Once it has begun, the scheduler balances more
/// closely than a new plan would require.
const SETTLED_AFTER: Duration = REST_MAX.saturating_add(Duration::from_secs(1));
const JOIN_TIME_MAX: Duration = Duration::from_secs(60);
/// For all members together to learn of a change that one of them knows.
const SPREAD_TIME_MAX: Duration = Duration::from_secs(5);
const STALLED: &str =
    "Nothing has changed for a while: `kvorum cluster status` and `kvorum cluster events` may say why.";
const ONLY_WATCHING: &str = "The cluster does this by itself; this command only watches, and may be stopped.";

/// Asks one member, and if that is gone another that it has told of.
pub struct Members {
    addresses: Vec<HostPort>,
    access: Access,
}

impl Members {
    pub fn new(node: HostPort, access: Access) -> Self {
        Self { addresses: vec![node], access }
    }

    /// The node that the operator has named.
    pub(super) fn first(&self) -> &HostPort {
        &self.addresses[0]
    }

    pub(super) fn access(&self) -> &Access {
        &self.access
    }

    /// `CLUSTER KVORUM` with these words, of the node that was named.
    fn ask(&self, words: &[&str]) -> Result<String, ClientError> {
        ask_at(&self.addresses[0], &self.access, words)
    }

    pub(super) fn order(&self, words: &[&str]) -> Result<String, String> {
        self.ask(words).map_err(|error| match error {
            ClientError::Refused { message, .. } => message.strip_prefix("ERR ").unwrap_or(&message).to_owned(),
            other => other.to_string(),
        })
    }

    /// From whoever answers first.
    pub(super) fn status(&mut self) -> Result<ClusterStatus, String> {
        self.status_without(None)
    }

    /// The same, but not from the node of this id: one that has left goes by what it knew last.
    fn status_without(&mut self, leaving: Option<&str>) -> Result<ClusterStatus, String> {
        let mut last = String::new();
        for address in self.addresses.clone() {
            let answer = ask_at(&address, &self.access, &["STATUS"]).map_err(|error| error.to_string());
            let status = answer.and_then(|text| parse::<ClusterStatus>(&address, &text));
            match status {
                Ok(status) if leaving == Some(&status.asked) => last = "only the leaving node answers".to_owned(),
                Ok(status) => {
                    let known = status.nodes.iter().filter_map(|node| node.address.parse().ok());
                    self.addresses.truncate(1);
                    self.addresses.extend(known);
                    return Ok(status);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Waits a short time for every member that answers to reach this epoch.
    fn wait_for_epoch(&self, epoch: u64) {
        let began = Instant::now();
        let is_behind = |address: &HostPort| {
            let client = Connection::open(address, &self.access, SPREAD_TIME_MAX);
            let text = client.and_then(|mut client| client.request(&["CLUSTER", "KVORUM", "STATUS"]));
            text.is_ok_and(|text| parse::<ClusterStatus>(address, &text).is_ok_and(|status| status.epoch < epoch))
        };
        for address in &self.addresses {
            while began.elapsed() < SPREAD_TIME_MAX && is_behind(address) {
                std::thread::sleep(LOOK_INTERVAL);
            }
        }
    }
}

fn ask_at(address: &HostPort, access: &Access, words: &[&str]) -> Result<String, ClientError> {
    let mut client = Connection::open(address, access, REPLY_TIME_MAX)?;
    client.request(&[&["CLUSTER", "KVORUM"], words].concat())
}

pub(super) fn parse<T: serde::de::DeserializeOwned>(node: &HostPort, text: &str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("{node} is not a Kvorum of this version: {error}"))
}

pub fn events(members: &Members, json: bool) -> Result<String, String> {
    let text = members.ask(&["EVENTS"]).map_err(|error| error.to_string())?;
    let events: Vec<Event> = parse(&members.addresses[0], &text)?;
    if json {
        return Ok(serde_json::to_string_pretty(&events).expect("events have only string keys"));
    }
    if events.is_empty() {
        return Ok("Nothing was decided yet.\n".to_owned());
    }
    let line = |event: &Event| {
        let why = if event.why.is_empty() { String::new() } else { format!(", because {}", event.why) };
        format!("{}  {}{why}\n", utc(event.at), event.what)
    };
    Ok(events.iter().map(line).collect())
}

pub fn pause(members: &Members) -> Result<String, String> {
    members.order(&["PAUSE"])?;
    Ok("Paused: what moves now is finished, nothing else begins. `kvorum cluster resume-rebalance` ends it.\n"
        .to_owned())
}

pub fn resume(members: &Members) -> Result<String, String> {
    members.order(&["RESUME"])?;
    Ok("Rebalancing goes on by itself; `kvorum cluster rebalance --dry-run` shows what is to be done.\n".to_owned())
}

/// Shows the plan; then, unless that was all, watches it being carried out.
pub fn rebalance(members: &Members, dry_run: bool) -> Result<String, String> {
    // Asked before: it also lets go of what was placed by hand.
    if !dry_run && plan(members)?.paused {
        return Err(PAUSED.to_owned());
    }
    if !dry_run {
        members.order(&["EVEN"])?;
    }
    let plan = plan(members)?;
    let mut text = plan_text(&plan);
    if plan.paused {
        text.push_str(&format!("{PAUSED}\n"));
    }
    if let Some(held) = held(plan.held_slots, &plan.held_empty).filter(|_| dry_run) {
        text.push_str(&format!("{held}; this plan is what that does.\n"));
    }
    if dry_run || (plan.steps.is_empty() && !plan.is_under_way()) {
        return Ok(text);
    }
    if plan.paused {
        return Err(text);
    }
    say(&format!("{text}{ONLY_WATCHING}"));
    watch_plan(members, plan.epoch)
}

/// Sets the number of groups, and watches until they exist and their slots are even.
pub fn set_groups(mut members: Members, count: GroupCount) -> Result<String, String> {
    members.order(&["SET-GROUPS", &count.to_string()])?;
    say(&format!("The number of groups is set to {count}. {ONLY_WATCHING}"));
    let mut progress = Progress::default();
    let mut epoch = None;
    let status = loop {
        match members.status() {
            Ok(status) => {
                let known = &status.group_count;
                // Another member may answer with an older topology.
                if known.setting != count && epoch.is_some_and(|epoch| status.epoch > epoch) {
                    return Err(format!("somebody has set the number of groups to {} since", known.setting));
                }
                if known.setting == count {
                    epoch = epoch.max(Some(status.epoch));
                    if status.groups.iter().filter(|group| group.id != 0).count() == known.target {
                        break status;
                    }
                    let paused = if status.paused { format!("; {PAUSED}") } else { String::new() };
                    progress.tell(&format!("{}{paused}", group_count_text(&status, known)));
                }
            }
            Err(error) => progress.silent(&error)?,
        }
        std::thread::sleep(LOOK_INTERVAL);
    };
    drop(progress);
    let known = &status.group_count;
    if known.target > 1 {
        watch_plan(&members, status.epoch)?;
    }
    members.wait_for_epoch(status.epoch);
    Ok(format!("Done: {}.\n", group_count_text(&status, known)))
}

/// Shows how many steps are left, until there are none. `epoch` is the topology's at the start.
fn watch_plan(members: &Members, mut epoch: u64) -> Result<String, String> {
    let mut progress = Progress::default();
    let mut changed = Instant::now();
    loop {
        std::thread::sleep(LOOK_INTERVAL);
        match plan(members) {
            Ok(plan) if plan.steps.is_empty() && !plan.is_under_way() => {
                if plan.epoch != epoch {
                    epoch = plan.epoch;
                    changed = Instant::now();
                } else if changed.elapsed() >= SETTLED_AFTER {
                    return Ok(if plan.unweighed { plan_text(&plan) } else { "Done.\n".to_owned() });
                }
            }
            Ok(plan) => progress.tell(&format!("{} step(s) left{}", plan.steps.len(), under_way(&plan))),
            Err(error) => progress.silent(&error)?,
        }
    }
}

/// From the first member that answers.
fn plan(members: &Members) -> Result<Plan, String> {
    let mut last = String::new();
    for address in &members.addresses {
        match ask_at(address, &members.access, &["PLAN"]) {
            Ok(text) => return parse(address, &text),
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}

fn plan_text(plan: &Plan) -> String {
    let numbered = plan.steps.iter().zip(1..);
    let mut text: String =
        numbered.map(|(step, number)| format!("{number:>4}. {}, because {}\n", step.what, step.why)).collect();
    if plan.steps.is_empty() {
        let more = if plan.is_under_way() { "Nothing more" } else { "Nothing" };
        text.push_str(&format!("{more} is to be moved{}.\n", under_way(plan)));
    } else if plan.is_under_way() || !plan.absent.is_empty() {
        text.push_str(&format!("{} step(s) to come{}.\n", plan.steps.len(), under_way(plan)));
    }
    if plan.unweighed {
        text.push_str(
            "Not all slots could be weighed, as a group's leader does not answer or they change hands: this plan may change.\n",
        );
    }
    text
}

fn under_way(plan: &Plan) -> String {
    let moving = match (plan.moving_slots, plan.moving_groups) {
        (0, 0) => String::new(),
        (slots, 0) => format!("; {slots} slot(s) are on their way"),
        (0, groups) => format!("; {groups} group(s) have a replica on its way"),
        (slots, groups) => format!("; {slots} slot(s) and replicas of {groups} group(s) are on their way"),
    };
    if plan.absent.is_empty() {
        return moving;
    }
    format!(
        "{moving}; steps may wait for {} (not connected): start it, or try replace-node or remove-node --force",
        plan.absent.join(", ")
    )
}

/// Takes in a node that is alone and empty.
pub fn add_node(mut members: Members, address: &HostPort) -> Result<String, String> {
    let before = members.status()?;
    let id = members.order(&["ADD", &address.to_string()])?;
    let is_it = |node: &NodeStatus| {
        (node.id == id || node.address == address.to_string()) && matches!(node.state, NodeState::Up | NodeState::Full)
    };
    if let Some(node) = before.nodes.into_iter().find(is_it) {
        return Ok(format!("{address} is a member already, node {}.\n", node.id));
    }
    let asked = Instant::now();
    say(&format!("{address} is asked to join; it starts again as a member."));
    loop {
        if members.status().is_ok_and(|status| status.nodes.iter().any(is_it)) {
            return Ok(format!(
                "{address} is a member. Replicas and leaderships move to it by themselves: see `kvorum cluster events`.\n"
            ));
        }
        if asked.elapsed() > JOIN_TIME_MAX {
            return Err(format!("{address} has not joined within {} s: its log says why", JOIN_TIME_MAX.as_secs()));
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}

pub fn remove_node(mut members: Members, node: &str, force: bool) -> Result<String, String> {
    let status = members.status()?;
    let words: &[&str] = if force { &["REMOVE", node, "force"] } else { &["REMOVE", node] };
    members.order(words)?;
    watch_leaving(members, &status, node)
}

/// Takes back that the node is to leave.
pub fn keep_node(members: Members, node: &str) -> Result<String, String> {
    members.order(&["REMOVE", node, "cancel"])?;
    Ok(format!("{node} stays. What it has given up comes back to it by itself: see `kvorum cluster events`.\n"))
}

pub fn replace_node(mut members: Members, old: &str, new: &str) -> Result<String, String> {
    let status = members.status()?;
    if named(&status, old).is_some_and(|node| named(&status, new).is_some_and(|other| other.id == node.id)) {
        return Err(format!("{old} cannot take its own place: name the node to go, then one that has just joined"));
    }
    members.order(&["REPLACE", old, new])?;
    watch_leaving(members, &status, old)
}

/// As `Members::member_named` finds it: an address may be spelt in more than one way.
fn named<'a>(status: &'a ClusterStatus, name: &str) -> Option<&'a NodeStatus> {
    let address = Address::parse(name).map(|address| address.to_string());
    status.nodes.iter().find(|node| address.as_ref() == Some(&node.address) || node.id.starts_with(name))
}

/// `node` names one of the nodes of `before`, as the cluster has understood it.
fn watch_leaving(mut members: Members, before: &ClusterStatus, node: &str) -> Result<String, String> {
    let Some(leaving) = named(before, node) else {
        return Ok("It has left the cluster already.\n".to_owned());
    };
    let id = leaving.id.clone();
    let address = leaving.address.clone();
    say(&format!("{address} leaves by itself from here on; this command only watches, and may be stopped."));
    let mut progress = Progress::default();
    let mut stays = Stays::default();
    loop {
        match members.status_without(Some(&id)) {
            Ok(status) if status.nodes.iter().all(|node| node.id != id) => {
                return Ok(format!(
                    "{address} has left the cluster; its process ends by itself, now or when it comes back.\n"
                ));
            }
            Ok(status) if stays.heard(leaves(&status, &id), status.epoch) => {
                return Err(format!("{address} is to stay after all: somebody has taken it back"));
            }
            Ok(status) => progress.tell(&leaving_text(&status, &id, &address)),
            Err(error) => progress.silent(&error)?,
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}

/// As the asked node knows.
fn leaves(status: &ClusterStatus, id: &str) -> bool {
    status.nodes.iter().any(|node| node.id == id && node.leaves)
}

fn leaving_text(status: &ClusterStatus, id: &str, address: &str) -> String {
    let data = || status.groups.iter().filter(|group| group.id != 0);
    let leads = data().filter(|group| group.leader.as_deref() == Some(id)).count();
    let held = || data().filter(|group| group.replicas.iter().any(|replica| replica.node == id));
    // The last replica may be of a group that is dissolved, slot by slot.
    let replicas = held().count();
    let slots = held().map(|group| u64::from(group.slot_count)).sum::<u64>();
    let waits = hindrance(status, id).map(|hindrance| format!("; {hindrance}")).unwrap_or_default();
    format!("{address}: {replicas} replica(s) left with {slots} slot(s), leads {leads} group(s){waits}")
}

/// Whether a removal was taken back: in a later epoch than that in which the node was last seen to leave.
#[derive(Default)]
struct Stays(Option<u64>);

impl Stays {
    fn heard(&mut self, leaves: bool, epoch: u64) -> bool {
        if leaves {
            self.0 = self.0.max(Some(epoch));
        }
        !leaves && self.0.is_some_and(|left| epoch > left)
    }
}

/// A spinner with the latest state of a change. It also notices a change that stalls, and a cluster that falls silent.
struct Progress {
    bar: ProgressBar,
    changed: Instant,
    heard: Instant,
}

impl Default for Progress {
    fn default() -> Self {
        Self { bar: progress::bar(None), changed: Instant::now(), heard: Instant::now() }
    }
}

impl Progress {
    fn tell(&mut self, text: &str) {
        self.heard = Instant::now();
        if progress::report(&self.bar, text) {
            self.changed = self.heard;
        } else if self.changed.elapsed() > STALL {
            self.bar.suspend(|| say(STALLED));
            self.changed = self.heard;
        }
    }

    /// Err when that has lasted for too long.
    fn silent(&mut self, why: &str) -> Result<(), String> {
        if self.heard.elapsed() < SILENCE_MAX {
            return Ok(());
        }
        Err(format!("nobody has answered for {} s ({why}); what was begun goes on by itself", SILENCE_MAX.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_control::rebalance::PlannedStep;

    use super::*;
    use crate::web::example;

    #[test]
    fn what_is_left_to_move_is_counted() {
        let status = example();
        let id = status.nodes[0].id.clone();
        let waits = "it waits for a leader of group 2";
        assert_eq!(
            leaving_text(&status, &id, "a:1"),
            format!("a:1: 2 replica(s) left with 1024 slot(s), leads 1 group(s); {waits}")
        );
    }

    #[test]
    fn a_plan_is_a_numbered_list_with_reasons() {
        let step = PlannedStep { what: "a replica moves".to_owned(), why: "it is dark".to_owned() };
        let steps = vec![step.clone(), step];
        let plan = Plan { steps, ..Plan::default() };
        assert_eq!(plan_text(&plan).lines().last(), Some("   2. a replica moves, because it is dark"));
        let held_up = Plan { absent: vec!["a:1".to_owned()], ..plan.clone() };
        assert!(plan_text(&held_up).contains("2 step(s) to come; steps may wait for a:1 (not connected): start it"));
        for steps in [plan.steps.clone(), vec![]] {
            assert!(plan_text(&Plan { unweighed: true, steps, ..Plan::default() }).contains("Not all slots could be"));
        }
        let late = Plan { moving_slots: 7, ..plan.clone() };
        assert_eq!(plan_text(&late).lines().last(), Some("2 step(s) to come; 7 slot(s) are on their way."));
        let late = Plan { steps: vec![], moving_slots: 7, moving_groups: 1, ..plan };
        let expected = "Nothing more is to be moved; 7 slot(s) and replicas of 1 group(s) are on their way.\n";
        assert_eq!(plan_text(&late), expected);
        let nothing = Plan { moving_slots: 0, moving_groups: 0, ..late };
        assert_eq!(plan_text(&nothing), "Nothing is to be moved.\n");
    }

    #[test]
    fn a_removal_was_taken_back_when_a_later_topology_knows_of_none() {
        let told = |looks: &[(bool, u64)]| {
            let mut stays = Stays::default();
            looks.iter().any(|(leaves, epoch)| stays.heard(*leaves, *epoch))
        };
        assert!(!told(&[(false, 7), (false, 8)]), "it is not known yet");
        assert!(!told(&[(false, 7), (true, 8), (false, 7), (true, 9)]), "a node that is behind");
        assert!(told(&[(true, 8), (false, 7), (false, 9)]));
    }
}
