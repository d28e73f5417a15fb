//! Scripted sequences of precisely timed faults, which random faults would hardly ever produce. When a step needs the
//! cluster in a certain state, the script waits for that state.

use kvorum_config::ReadMode;
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::Fsync;
use kvorum_runtime::clock::simulated;
use kvorum_topology::GroupId;

use crate::scenario::Scenario;
use crate::world::{Later, World};

pub const FIRST: GroupId = GroupId(1);
pub const LEADER_WAIT_MS_MAX: u64 = 20_000;
/// A request waits so long.
pub const PARK_MS_MAX: u64 = 1_600;
/// Longer than a group is led elsewhere before its preferred leader gets it back.
const PREFERENCE_MS: u64 = 14_000;
/// A connection that is silent for 2 s is dropped.
const CUT_NOTICED_MS_MAX: u64 = 4_000;
const CUT_NAMED_MS_MAX: u64 = PARK_MS_MAX;
/// Longer than any node is doubted for.
const OUTAGE_MS: u64 = 12_000;
/// Longer than any lease.
const PAUSE_MS: u64 = 1_000;
/// A sync begins a second after the first write that it is for, or when the disk has time for it.
const LOST_MS_MAX: u64 = 1_500;

/// A node loses all it has, and nothing else happens.
pub const WIPE: Scenario = Scenario { name: "wipe", disturb: wipe, ..Scenario::drawn() };
/// A voter restarts and forgets the leader's lease, while the third node asks for its vote. The timeouts are long
/// compared with connecting, so the third node has time to be elected within that lease.
pub const LOST_LEASE: Scenario =
    Scenario { name: "lost-lease", disturb: lost_lease, election_ms_max: 2000, ..Scenario::drawn() };
/// A leader is cut off from all others, and clients go on writing to it.
pub const LONE_LEADER: Scenario = Scenario { name: "lone-leader", disturb: lone_leader, ..Scenario::drawn() };
/// Every read asks a quorum. A leader is suspended while answers wait in its sockets and another leader is elected.
pub const READ_INDEX: Scenario =
    Scenario { name: "read-index", disturb: read_index, read_mode: ReadMode::ReadIndex, ..Scenario::drawn() };
/// A leader hands over and hears nothing of its successor.
pub const DEAF_TRANSFERS: Scenario = Scenario { name: "deaf-transfers", disturb: deaf_transfers, ..Scenario::drawn() };
/// Raft's figure 8: a truncated entry survives elsewhere, and comes back.
pub const FIGURE_EIGHT: Scenario = Scenario {
    name: "figure-eight",
    disturb: figure_eight,
    nodes: 5,
    replicas: 5,
    groups: Some(1),
    ..Scenario::drawn()
};
/// Nodes are back before anybody has missed them.
pub const QUICK_RESTARTS: Scenario = Scenario { name: "quick-restarts", disturb: quick_restarts, ..Scenario::drawn() };
/// Leaders restart before another replica can be elected, and get writes before they have applied their logs.
pub const LASTING_LEADERS: Scenario =
    Scenario { name: "lasting-leaders", disturb: lasting_leaders, ..Scenario::drawn() };
/// A leader whose clock is slow is cut off: its lease lasts longer than it thinks.
pub const SLOW_CLOCK: Scenario =
    Scenario { name: "slow-clock", disturb: slow_clock, slow_ms: 450, ..Scenario::drawn() };
/// A leader that is cut off stands still between a look at its lease and a read.
pub const PAUSED_READS: Scenario = Scenario { name: "paused-reads", disturb: paused_reads, ..Scenario::drawn() };
/// Quick restarts where each group has one voter, which asks nobody for its lease.
pub const SOLE_VOTERS: Scenario =
    Scenario { name: "sole-voters", disturb: quick_restarts, replicas: 1, ..Scenario::drawn() };
/// Nodes are about to stop, and take their time.
pub const DEPARTURES: Scenario = Scenario { name: "departures", disturb: departures, ..Scenario::drawn() };
/// One link is cut, and nothing else.
pub const CUT_LINK: Scenario = Scenario { name: "cut-link", disturb: cut_link, ..Scenario::drawn() };
/// Two of three nodes are gone, and nothing else happens for a while.
pub const LOST_QUORUM: Scenario = Scenario { name: "lost-quorum", disturb: lost_quorum, ..Scenario::drawn() };
/// All nodes hear of an election, but no voter does.
pub const LOST_CANDIDATE: Scenario = Scenario { name: "lost-candidate", disturb: lost_candidate, ..Scenario::drawn() };
/// All nodes lose power, and with it what they had acknowledged; the operator accepts that.
pub const LOSS_OF_ALL: Scenario =
    Scenario { name: "loss-of-all", disturb: loss_of_all, fsync: Fsync::No, ..Scenario::drawn() };
/// With a sync every second, killing all nodes loses nothing, and a power loss of all nodes loses only the writes
/// acknowledged in the last moments.
pub const EVERY_SECOND: Scenario =
    Scenario { name: "every-second", disturb: every_second, fsync: Fsync::EverySec, ..Scenario::drawn() };
/// A node that has just been sent a snapshot is left alone with one that has lost the last moments.
pub const LOST_SENDER: Scenario =
    Scenario { name: "lost-sender", disturb: lost_sender, fsync: Fsync::EverySec, ..Scenario::drawn() };
/// All disks are full at once.
pub const FULL_DISKS: Scenario = Scenario { name: "full-disks", disturb: full_disks, ..Scenario::drawn() };

fn wipe(world: &mut World) -> Result<(), String> {
    world.pass(2000)?;
    world.wipe(0);
    world.later(50, 500, Later::Start(0));
    world.count("wiped node");
    world.pass(6000)
}

/// The nodes but these.
pub fn others(world: &World, known: &[usize]) -> Vec<usize> {
    (0..world.machines.len()).filter(|node| !known.contains(node)).collect()
}

pub fn await_leader(world: &mut World) -> Result<usize, String> {
    match world.pass_until(LEADER_WAIT_MS_MAX, |world| world.leader(FIRST).is_some())? {
        true => Ok(world.leader(FIRST).expect("it was there")),
        false => {
            let all = world.seen();
            let replicas = all.iter().flat_map(|seen| seen.groups.iter().filter(|group| group.id() == FIRST));
            let replicas: Vec<String> = replicas.map(|group| group.metrics()).collect();
            Err(format!("no leader within {LEADER_WAIT_MS_MAX} ms: {}", replicas.join("; ")))
        }
    }
}

/// Somebody else is elected while `old` is away.
fn await_heir(world: &mut World, old: usize) -> Result<(), String> {
    let term = world.term(old, FIRST);
    let rest = others(world, &[old]);
    let has_heir = |world: &World| rest.iter().any(|node| world.elected(*node, FIRST) > term);
    match world.pass_until(LEADER_WAIT_MS_MAX, has_heir)? {
        true => Ok(()),
        false => Err("a majority elects no leader".into()),
    }
}

fn lone_leader(world: &mut World) -> Result<(), String> {
    for _ in 0..6 {
        world.pass(1000)?;
        let leader = await_leader(world)?;
        world.isolate(leader);
        world.count("lone leader");
        await_heir(world, leader)?;
        world.pass(500)?;
        world.network.mend();
        world.pass(2000)?;
    }
    Ok(())
}

fn lost_lease(world: &mut World) -> Result<(), String> {
    for _ in 0..3 {
        world.pass(1000)?;
        let leader = await_leader(world)?;
        let [third, voter] = others(world, &[leader])[..] else { unreachable!("there are three") };
        // Nobody votes for a third that lacks entries.
        world.rest()?;
        world.cut_both_ways(leader, third);
        // Wait until the cut-off node has given up on the leader and asks for votes. The voter refuses for as long as
        // it hears the leader.
        world.idle(3500)?;
        for _ in 0..4 {
            world.kill(voter);
            world.cut_both_ways(leader, voter);
            let back = world.now_ms + 5;
            world.at(back, Later::Start(voter));
            world.count("restart beside a lone leader");
            world.idle(900)?;
            world.heal_both_ways(leader, voter);
            world.idle(500)?;
        }
        world.network.mend();
        world.idle(5000)?;
    }
    Ok(())
}

fn read_index(world: &mut World) -> Result<(), String> {
    let is_of_first = |world: &World, key: &String| world.owner(KeySlot::of_key(key.as_bytes()).slot()) == Some(FIRST);
    for round in 0..10_u64 {
        world.pass(1000)?;
        let old = await_leader(world)?;
        let key =
            (0..).map(|number| format!("mark-{number}")).find(|key| is_of_first(world, key)).expect("one of many");
        world.ask(&[b"SET", key.as_bytes(), b"before"])?;
        let ms = world.chance.below(60);
        world.pass(ms)?;
        world.pause(old);
        // What is on the way arrives.
        world.pass(20)?;
        world.isolate(old);
        world.count("pause with answers in its sockets");
        await_heir(world, old)?;
        world.ask(&[b"SET", key.as_bytes(), b"after"])?;
        let answer = world.send(old, &[b"GET", key.as_bytes()]);
        world.resume(old);
        world.pass(PARK_MS_MAX)?;
        let replies = answer.lock().take().flatten();
        if replies.as_ref().is_some_and(|replies| replies.ends_with(b"before\r\n")) {
            return Err(format!(
                "{key}: stale: node {old} was cut off in round {round}, and read what was overwritten"
            ));
        }
        world.network.mend();
        world.pass(2000)?;
    }
    Ok(())
}

fn deaf_transfers(world: &mut World) -> Result<(), String> {
    for _ in 0..12 {
        let leader = await_leader(world)?;
        world.transfer(leader);
        world.count("transfer");
        let ms = world.chance.below(25);
        world.pass(ms)?;
        others(world, &[leader]).iter().for_each(|other| world.network.cut(*other, leader));
        world.pass(400)?;
        world.network.mend();
        world.pass(300)?;
    }
    Ok(())
}

fn figure_eight(world: &mut World) -> Result<(), String> {
    for _ in 0..3 {
        world.rest()?;
        let old = await_leader(world)?;
        let keeper = others(world, &[old])[world.chance.below(4) as usize];
        let rest = others(world, &[old, keeper]);
        for node in &rest {
            world.cut_both_ways(old, *node);
            world.cut_both_ways(keeper, *node);
        }
        world.count("figure 8");
        // Two of five nodes have an entry. The others then elect a leader, whose first entry reaches only the old
        // leader.
        let term = world.term(old, FIRST);
        let newer = |world: &World| rest.iter().copied().find(|node| world.elected(*node, FIRST) > term);
        if !world.pass_until(5000, |world| newer(world).is_some())? {
            return Err("a majority elects no leader".to_owned());
        }
        let new = newer(world).expect("it was there");
        world.isolate(new);
        world.heal_both_ways(old, new);
        let term = world.elected(new, FIRST);
        world.pass_until(2000, |world| world.term(old, FIRST) >= term)?;
        world.pass(200)?;
        // The new leader dies, and the keeper of the old one's entry is elected and commits it. Their link stays cut:
        // what the new leader sent is still under way, and would replace the entry.
        world.kill(new);
        world.isolate(old);
        rest.iter().filter(|node| **node != new).for_each(|node| world.heal_both_ways(keeper, *node));
        world.pass_until(5000, |world| world.elected(keeper, FIRST) > term)?;
        world.pass(300)?;
        world.network.mend();
        world.start(new);
        world.pass(3000)?;
    }
    Ok(())
}

fn quick_restarts(world: &mut World) -> Result<(), String> {
    for _ in 0..10 {
        world.pass(600)?;
        let node = world.chance.below(world.machines.len() as u64) as usize;
        world.kill(node);
        world.later(1, 10, Later::Start(node));
        world.count("quick restart");
        world.pass(900)?;
    }
    Ok(())
}

/// Each once: after a second restart in one term wrong answers end the node before the history is checked.
fn lasting_leaders(world: &mut World) -> Result<(), String> {
    for node in 0..world.machines.len() {
        world.pass(4000)?;
        // § Nothing is sent that the leader has yet to write.
        world.rest()?;
        let [one, other] = others(world, &[node])[..] else { unreachable!("there are three") };
        world.cut_both_ways(one, other);
        world.network.set_delay_max(30);
        world.kill(node);
        let back = world.now_ms + 1;
        world.at(back, Later::Start(node));
        world.count("restart of a leader without heirs");
        world.pass(1500)?;
        world.network.mend();
    }
    Ok(())
}

fn slow_clock(world: &mut World) -> Result<(), String> {
    for _ in 0..10 {
        for _ in 0..40 {
            if world.leads_any(0) {
                break;
            }
            others(world, &[0]).into_iter().for_each(|node| world.transfer(node));
            world.pass(500)?;
        }
        world.pass(300)?;
        world.isolate(0);
        world.count("slow clock, cut off");
        world.pass(1000)?;
        world.network.mend();
        world.pass(500)?;
    }
    Ok(())
}

fn paused_reads(world: &mut World) -> Result<(), String> {
    let is_of_first = |world: &World, key: &String| world.owner(KeySlot::of_key(key.as_bytes()).slot()) == Some(FIRST);
    world.pass(1000)?;
    let key = (0..).map(|number| format!("mark-{number}")).find(|key| is_of_first(world, key)).expect("one of many");
    world.ask(&[b"SET", key.as_bytes(), b"before"])?;
    let leader = await_leader(world)?;
    world.isolate(leader);
    world.count("pause behind a look at the lease");
    let answer = world.send(leader, &[b"GET", key.as_bytes()]);
    simulated::pause_behind_leases(PAUSE_MS);
    let stepped = world.step(false);
    simulated::pause_behind_leases(0);
    stepped?;
    let replies = answer.lock().take().flatten();
    if replies.is_some_and(|replies| replies.ends_with(b"before\r\n")) {
        return Err(format!("{key}: stale: node {leader} read behind the end of its lease"));
    }
    world.network.mend();
    Ok(())
}

/// The topology prefers each node for one group: whoever leads meanwhile would give that back after a while.
fn departures(world: &mut World) -> Result<(), String> {
    world.pass(1000)?;
    let node = await_leader(world)?;
    world.depart(node);
    world.count("departure");
    world.pass(1000)?;
    if world.pass_until(PREFERENCE_MS, |world| world.leads_any(node))? {
        return Err(format!("node {node}, which is about to stop, was handed a leadership"));
    }
    // The next one has but one heir.
    let second = await_leader(world)?;
    world.depart(second);
    world.count("departure");
    world.pass(1000)?;
    if let Some(heir) = [node, second].into_iter().find(|node| world.leads_any(*node)) {
        return Err(format!("node {heir}, which is about to stop, leads"));
    }
    for node in [node, second] {
        world.kill(node);
        world.start(node);
    }
    Ok(())
}

/// The leader lives, and the node that is cut off from it hears so from the third.
fn cut_link(world: &mut World) -> Result<(), String> {
    world.pass(1000)?;
    let leader = await_leader(world)?;
    let other = others(world, &[leader])[0];
    world.cut_both_ways(leader, other);
    world.count("cut link");
    if !world.pass_until(CUT_NOTICED_MS_MAX, |world| !world.names(other, FIRST, leader))? {
        return Err(format!("node {other} has not noticed that its link is cut"));
    }
    if !world.pass_until(CUT_NAMED_MS_MAX, |world| world.names(other, FIRST, leader))? {
        return Err(format!("node {other} sends nobody to the leader, node {leader}, which lives"));
    }
    world.network.mend();
    Ok(())
}

fn lost_quorum(world: &mut World) -> Result<(), String> {
    world.pass(1000)?;
    let leader = await_leader(world)?;
    let others = others(world, &[leader]);
    // The one that is left leads, then follows.
    for left in [leader, others[0]] {
        let all: Vec<usize> = (0..world.machines.len()).collect();
        let gone: Vec<usize> = all.iter().copied().filter(|node| *node != left).collect();
        gone.iter().for_each(|node| world.kill(*node));
        world.count("lost quorum");
        world.pass(OUTAGE_MS)?;
        let shared = world.machines[left].shared().expect("it runs");
        let groups: Vec<GroupId> = shared.local.control.replicas.topology().groups_in_use().collect();
        for group in groups {
            if shared.local.control.routes.is_led(group) || gone.iter().any(|node| world.names(left, group, *node)) {
                return Err(format!("node {left}, which is alone, takes group {group} for led"));
            }
        }
        if world.machines[left].readiness().is_ok() {
            return Err(format!("node {left}, which is alone, is ready"));
        }
        gone.iter().for_each(|node| world.start(*node));
        let all_ready = |world: &World| all.iter().all(|node| world.machines[*node].readiness().is_ok());
        if !world.pass_until(LEADER_WAIT_MS_MAX, all_ready)? {
            return Err("nodes that are back are not ready".to_owned());
        }
    }
    Ok(())
}

fn lost_candidate(world: &mut World) -> Result<(), String> {
    world.pass(1000)?;
    for group in [FIRST, GroupId::META] {
        let leader = await_leader(world)?;
        let candidate = others(world, &[leader])[0];
        world.machines[candidate].shared().expect("it runs").local.control.peers.announce_election(group);
        world.count("lost candidate");
        let is_led = |world: &World| {
            world
                .machines
                .iter()
                .all(|machine| machine.shared().is_some_and(|it| it.local.control.routes.is_led(group)))
        };
        if !world.pass_until(PAUSE_MS, |world| !is_led(world))? {
            return Err(format!("nobody has heard of the election in group {group}"));
        }
        if !world.pass_until(CUT_NOTICED_MS_MAX, is_led)? {
            return Err(format!("group {group} is taken for leaderless, and its leader lives"));
        }
    }
    Ok(())
}

fn loss_of_all(world: &mut World) -> Result<(), String> {
    for _ in 0..6 {
        for _ in 0..20 {
            world.move_slot();
            world.pass(100)?;
        }
        // Just when there is another snapshot, which may hold more than a log that is not synced.
        let before = world.snapshots();
        world.pass_until(5000, |world| world.snapshots() > before)?;
        // § Owned by one group afterwards, whatever else is lost.
        world.move_slot();
        let ms = world.chance.below(60);
        world.pass(ms)?;
        for node in 0..world.machines.len() {
            world.lose_power(node);
            // As few as make a quorum; the other joins anew.
            world.machines[node].accept_loss = node < 2;
            world.later(50, 500, Later::Start(node));
        }
        world.count("loss of all");
        world.forget();
        world.pass_until(LEADER_WAIT_MS_MAX, World::can_spare_one)?;
    }
    Ok(())
}

fn lost_sender(world: &mut World) -> Result<(), String> {
    for _ in 0..4 {
        let leader = await_leader(world)?;
        let [away, other] = others(world, &[leader])[..] else { return Err("three nodes are wanted".to_owned()) };
        world.isolate(away);
        // By then the others have let go of what it needs.
        world.pass(4000)?;
        let made = world.snapshots();
        let sent = world.installs();
        world.pass_until(5000, |world| world.snapshots() > made)?;
        world.network.mend();
        world.pass_until(5000, |world| world.installs() > sent)?;
        for node in [leader, other] {
            world.lose_power(node);
        }
        world.machines[other].accept_loss = true;
        world.later(50, 500, Later::Start(other));
        world.later(8000, 500, Later::Start(leader));
        world.count("loss of who has sent a snapshot");
        world.forget();
        world.pass(8500)?;
        world.pass_until(LEADER_WAIT_MS_MAX, World::can_spare_one)?;
    }
    Ok(())
}

fn every_second(world: &mut World) -> Result<(), String> {
    for round in 0..6 {
        world.pass(1000)?;
        world.rest()?;
        // Few, since a segment that is full is synced as well.
        let mut written = vec![(0, 0)];
        let until = world.now_ms + 2500 + world.chance.below(2000);
        while world.now_ms < until {
            let mark = world.now_ms;
            world.ask(&[b"SET", b"mark", mark.to_string().as_bytes()])?;
            written.push((world.now_ms, mark));
            world.idle(20)?;
        }
        let ended_ms = world.now_ms;
        let power = round % 2 == 0;
        for node in 0..world.machines.len() {
            if power {
                world.lose_power(node);
                world.machines[node].accept_loss = node < 2;
            } else {
                world.kill(node);
            }
            world.later(50, 500, Later::Start(node));
        }
        world.count(if power { "power loss of all, synced every second" } else { "kill of all, synced every second" });
        if power {
            world.forget();
        }
        world.pass_until(LEADER_WAIT_MS_MAX, World::can_spare_one)?;
        let lost_ms_max = if power { LOST_MS_MAX } else { 0 };
        let kept = written.iter().rev().find(|(acknowledged_ms, _)| acknowledged_ms + lost_ms_max <= ended_ms);
        let (acknowledged_ms, mark) = *kept.expect("the first is none");
        let found = world.ask(&[b"GET", b"mark"])?.parse().unwrap_or(0);
        if found < mark {
            return Err(format!(
                "the mark is {found}: {mark} is gone, acknowledged at {acknowledged_ms} of {ended_ms} ms"
            ));
        }
    }
    Ok(())
}

fn full_disks(world: &mut World) -> Result<(), String> {
    for _ in 0..5 {
        world.pass(1000)?;
        for node in 0..world.machines.len() {
            world.fill_disk(node, 1000, 4000);
        }
        world.count("full disks");
        world.pass(6000)?;
    }
    Ok(())
}
