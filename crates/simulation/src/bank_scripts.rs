//! Scripts in which clients run the workloads of `bank/` while faults are drawn and snapshots are built in steps.
//!
//! The usual clients stay idle.

use std::cell::RefCell;
use std::rc::Rc;

use kvorum_command::{ReadOutcome, Target, key_slot_of, table};
use kvorum_group::set_probe;
use kvorum_keyspace::{Keyspace, Time};
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_protocol::{OwnedArgs, Protocol, Reply};
use kvorum_raft::set_interleaving;
use kvorum_topology::GroupId;

use crate::bank::{Bank, CLIENT_ROLES, ClientKind, Role, view_of};
use crate::bank_clients::{BankClient, answers_of};
use crate::faults::{self, FAULT_MS_MAX};
use crate::scenario::{ByLength, Scenario};
use crate::scripts::{LEADER_WAIT_MS_MAX, others};
use crate::world::World;

/// A single group, so that a transaction may use keys of several slots.
pub const JOINT_BANK: Scenario =
    Scenario { name: "joint-bank", disturb: |world| run(world, ""), groups: Some(1), ..Scenario::drawn() };
/// Several groups, between which the slot of one hash tag keeps moving.
pub const MOVING_BANK: Scenario =
    Scenario { name: "moving-bank", disturb: |world| run(world, TAG), ..Scenario::drawn() };
/// The same two with plain clients at all nodes.
pub const PLAIN_JOINT_BANK: Scenario = Scenario { name: "plain-joint-bank", clients: ClientKind::Plain, ..JOINT_BANK };
pub const PLAIN_MOVING_BANK: Scenario =
    Scenario { name: "plain-moving-bank", disturb: MOVING_BANK.disturb, ..Scenario::plain() };
/// Between WATCH and EXEC the leadership or the slot leaves, other clients write, and it comes back.
pub const RETURNING_WATCH: Scenario =
    Scenario { name: "returning-watch", disturb: returning_watch, ..Scenario::drawn() };

pub const TAG: &str = "{bank}";
const FAULTS_MS: ByLength = ByLength { short: 8_000, long: 20_000 };
const FAULT_GAP_MS_MAX: u64 = 3000;
const MOVE_GAP_MS: u64 = 400;
/// The mean pause between a client's requests.
const PAUSE_MS: u64 = 5;
const SETTLE_MS_MAX: u64 = 300_000;
/// Enough for two accounts to be changed almost certainly.
const TRANSFERS_MEANWHILE: usize = 20;
/// For the others to elect a leader, or for a node that is back to hear of that leader.
pub const ELECTION_MS: u64 = 3000;
const RETRY_PAUSE_MS: u64 = 50;

/// What a reader on another thread would have met between the ops of the leader's entries.
#[derive(Default)]
struct Probed {
    turned_away: u64,
    violation: Option<String>,
}

/// How the keys leave the replica that holds a watch.
#[derive(Debug, Clone, Copy)]
enum Absence {
    HandOver,
    Isolation,
    SlotMove,
}

pub fn run(world: &mut World, tag: &'static str) -> Result<(), String> {
    let mut bank = Bank::new(tag, world.scenario.clients);
    let probed = Rc::new(RefCell::new(Probed::default()));
    let read = OwnedArgs::from_words(&bank.read_command().split(' ').collect::<Vec<_>>());
    let shared = probed.clone();
    set_probe(Some(Box::new(move |keyspace: &Keyspace, time: Time| shared.borrow_mut().read(&read, keyspace, time))));
    set_interleaving(true);
    let loaded = load(world, &mut bank);
    set_interleaving(false);
    set_probe(None);
    loaded?;
    let Probed { turned_away, violation } = probed.take();
    if let Some(violation) = violation {
        return Err(format!("a read between two ops: {violation}"));
    }
    if world.snapshots() == 0 || turned_away == 0 {
        return Err(format!(
            "too little has happened: {} snapshots, {turned_away} reads turned away",
            world.snapshots()
        ));
    }
    BankClient::audit(&mut bank, world)
}

/// Returns when the faults are over, every workload has succeeded since, and all requests have ended.
fn load(world: &mut World, bank: &mut Bank) -> Result<(), String> {
    let nodes = (0..world.scenario.nodes).cycle();
    let mut clients: Vec<_> = CLIENT_ROLES.into_iter().zip(nodes.map(BankClient::at)).collect();
    let mut step = |world: &mut World, bank: &mut Bank| {
        world.step(false)?;
        for (role, client) in &mut clients {
            client.poll(bank, world)?;
            if client.is_idle() && world.chance.below(PAUSE_MS) == 0 {
                client.begin(*role, bank, world);
            }
        }
        Ok::<(), String>(())
    };
    let until_ms = world.now_ms + FAULTS_MS.get();
    let mut next_fault_ms = world.now_ms + 1000;
    let mut last_fault_ms = 0;
    while world.now_ms < until_ms {
        if world.now_ms == next_fault_ms {
            faults::begin(world);
            last_fault_ms = world.now_ms;
            next_fault_ms += 300 + world.chance.below(FAULT_GAP_MS_MAX);
        }
        if world.scenario.groups != Some(1) && world.chance.below(MOVE_GAP_MS) == 0 {
            let [node, group] = [(); 2].map(|()| world.chance.below(world.scenario.nodes as u64));
            world.begin_move(node as usize, slot(), GroupId(group as u32 + 1));
            world.count("move");
        }
        step(world, bank)?;
    }
    bank.forget_successes();
    while world.now_ms < last_fault_ms + FAULT_MS_MAX || !bank.lacking().is_empty() {
        if world.now_ms > until_ms + SETTLE_MS_MAX {
            return Err(format!("after the last fault these do not succeed: {:?}", bank.lacking()));
        }
        step(world, bank)?;
    }
    clients.iter_mut().try_for_each(|(_, client)| client.finish(bank, world).map(drop))
}

fn returning_watch(world: &mut World) -> Result<(), String> {
    let mut bank = Bank::new(TAG, world.scenario.clients);
    // A watch on a missing key would be broken by the key's creation alone.
    transfer_some(world, &mut bank, 0)?;
    for absence in [Absence::HandOver, Absence::Isolation, Absence::SlotMove] {
        let mut watcher = BankClient::at(0);
        until(world, "a client watches", |world| {
            watcher.begin(Role::Watcher, &mut bank, world);
            watcher.finish(&mut bank, world).map(|_| watcher.is_watching())
        })?;
        let group = world.owner(slot()).expect("a node is up");
        let home = world.leader(group).ok_or("the group has lost its leader without a fault")?;
        match absence {
            Absence::HandOver => hand_over(world, group, others(world, &[home])[0])?,
            Absence::Isolation => {
                world.isolate(home);
                world.idle(ELECTION_MS)?;
            }
            Absence::SlotMove => move_to(world, GroupId(group.0 % 3 + 1))?,
        }
        transfer_some(world, &mut bank, 0)?;
        world.network.mend();
        world.idle(ELECTION_MS)?;
        move_to(world, group)?;
        hand_over(world, group, home)?;
        watcher.begin(Role::Watcher, &mut bank, world);
        let answers = watcher.finish(&mut bank, world).map_err(|error| format!("after {absence:?}: {error}"))?;
        if answers.last() != Some(&Ok(Vec::new())) {
            return Err(format!("after {absence:?}, EXEC does not answer nil: {answers:?}"));
        }
        world.count("watch across an absence");
    }
    BankClient::audit(&mut bank, world)
}

pub fn transfer_some(world: &mut World, bank: &mut Bank, node: usize) -> Result<(), String> {
    let mut client = BankClient::at(node);
    let mut count = 0;
    until(world, "transfers succeed", |world| {
        let is_transfer = client.is_watching();
        client.begin(Role::Watcher, bank, world);
        let answers = client.finish(bank, world)?;
        count += usize::from(is_transfer && matches!(answers.last(), Some(Ok(words)) if !words.is_empty()));
        Ok(count == TRANSFERS_MEANWHILE)
    })
}

pub fn hand_over(world: &mut World, group: GroupId, to: usize) -> Result<(), String> {
    until(world, "the leadership is handed over", |world| {
        let replica = |node: usize| world.machines[node].shared()?.local.control.replicas.group(group);
        let Some(leader) = world.leader(group) else { return Ok(false) };
        if leader != to
            && let (Some(from), Some(target)) = (replica(leader), replica(to))
        {
            let target = target.replica();
            world.machines[leader].spawn(async move {
                // A refusal is followed by another try.
                let _ = from.transfer(target).await;
            });
        }
        world.idle(RETRY_PAUSE_MS * 4)?;
        Ok(leader == to && world.leader(group) == Some(to))
    })
}

pub fn move_to(world: &mut World, group: GroupId) -> Result<(), String> {
    until(world, "the slot moves", |world| {
        let has_arrived = world.owner(slot()) == Some(group);
        if !has_arrived {
            world.begin_move(0, slot(), group);
            world.idle(RETRY_PAUSE_MS)?;
        }
        Ok(has_arrived && world.moves() == 0)
    })
}

/// Repeats an attempt until it returns true.
pub fn until(
    world: &mut World,
    what: &str,
    mut attempt: impl FnMut(&mut World) -> Result<bool, String>,
) -> Result<(), String> {
    let until_ms = world.now_ms + 2 * LEADER_WAIT_MS_MAX;
    while !attempt(world)? {
        if world.now_ms > until_ms {
            return Err(format!("at {} ms: it does not happen that {what}", world.now_ms));
        }
        world.step(false)?;
    }
    Ok(())
}

pub fn slot() -> Slot {
    KeySlot::of_key(TAG.as_bytes()).slot()
}

impl Probed {
    /// Reads the accounts as a connection does under the lease.
    fn read(&mut self, args: &OwnedArgs, keyspace: &Keyspace, time: Time) {
        let args = args.args();
        let mut reply = Reply::new(Protocol::Resp2);
        let row = table::resolve(&args).expect("MGET is a command");
        let target = Target { row, key_slot: KeySlot::of_key(&args[1]), is_joint: key_slot_of(row, &args).is_err() };
        let Some(outcome) = target.read(&args, keyspace, 0, time, &mut reply) else {
            self.turned_away += 1;
            return;
        };
        if let ReadOutcome::Compute(job) = outcome {
            job.run(&mut reply);
        }
        if self.violation.is_none() {
            self.violation = answers_of(reply.buffer(), 1).and_then(|mut answers| view_of(&answers.remove(0)?)).err();
        }
    }
}
