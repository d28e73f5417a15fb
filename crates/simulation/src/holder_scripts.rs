//! A script of logged writes that wait for memory, step by step. Most are trims that cannot copy a value which
//! something else holds (`state_machine/copies.rs`). `deadline_scripts.rs` has such waits at random.

use kvorum_keyspace::{Collection, Lookup, Time};
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_runtime::clock::Timestamp;

use crate::scenario::Scenario;
use crate::scores::{Board, Call, Clients, Depth, Kind, occupy_computing, take_memory};
use crate::shortage_scripts::{LIMIT_BYTES, take_all};
use crate::world::World;

pub const HELD_VALUES: Scenario =
    Scenario { name: "held-values", groups: Some(1), memory_limit: LIMIT_BYTES, disturb: holders, ..Scenario::plain() };

/// Enough for a request to reach its wait, and for a replica to learn of a shortage.
const SETTLING_MS: u64 = 1000;
/// A trim waits for reads for half a second. It must not end much sooner, nor wait as it does for transfers.
const READ_WAIT_MS_MIN: u64 = 450;
const READ_WAIT_MS_MAX: u64 = 2000;
/// A value is held for one of these times. The longer one outlasts every deadline.
const HELD_MS: [u64; 2] = [10_000, 35_000];
const ANSWER_MS_MAX: u64 = 5000;
/// After a request's deadline, and before a replica that waits for its holders hands over.
const PAST_DEADLINE_MS: u64 = 5500;

/// Client `n` is at node `n`, and so is client `n + 3`.
struct Scene<'a> {
    world: &'a mut World,
    clients: Clients,
    board: Board,
    leader: usize,
}

fn holders(world: &mut World) -> Result<(), String> {
    let board = Board::all(world).remove(0);
    board.fill(world)?;
    let mut scene = Scene { world, clients: Clients::new(vec![board.clone()]), board, leader: 0 };
    for step in [revoke_reads, outlast_deadline_in_log, keep_clone_at_leader, keep_clone_at_follower] {
        scene.world.until_well()?;
        scene.pass(SETTLING_MS)?;
        scene.leader = scene.world.leader(scene.board.group).ok_or("the group is not led")?;
        step(&mut scene)?;
    }
    Ok(())
}

/// Three jobs hold the board: a local read, a forwarded read, and a read that a later write has passed.
fn revoke_reads(scene: &mut Scene<'_>) -> Result<(), String> {
    let leader = scene.leader;
    let follower = (scene.leader + 1) % 3;
    let computing = occupy_computing(&scene.world.machines[leader]);
    scene.send(leader, &[Kind::Increment, Kind::LongRead, Kind::Increment]);
    scene.pass(SETTLING_MS)?;
    scene.send(leader + 3, &[Kind::Increment, Kind::LongRead, Kind::ShortRead]);
    scene.pass(SETTLING_MS)?;
    scene.send(follower, &[Kind::LongRead, Kind::ShortRead]);
    scene.send(follower + 3, &[Kind::Increment]);
    scene.pass(SETTLING_MS)?;
    let memory = take_memory(&scene.world.machines[leader], Depth::MostOfReserve);
    scene.pass(SETTLING_MS)?;
    let trimmer = leader + 6;
    scene.send(trimmer, &[Kind::Trim]);
    if scene.pass_until(READ_WAIT_MS_MIN, |scene| scene.clients.is_idle(trimmer))? {
        return Err("apply has gone on without memory, and without revoking the reads".to_owned());
    }
    scene.expect(READ_WAIT_MS_MAX, "a trim waits for reads", |scene| scene.clients.is_idle(trimmer))?;
    drop((memory, computing));
    scene.expect(ANSWER_MS_MAX, "a revoked read is not answered", |scene| scene.clients.are_idle())?;
    scene.world.count("revocation by apply");
    match scene.clients.refusals[..] {
        [refusal] if refusal.kind == Kind::LongRead && !refusal.is_forwarded => Ok(()),
        ref refusals => Err(format!("only the read ahead of a write has to get OOM: {refusals:?}")),
    }
}

/// Memory runs short between a write's logging and its apply, which then waits for a capture until after the write's
/// deadline. The write must not be refused.
fn outlast_deadline_in_log(scene: &mut Scene<'_>) -> Result<(), String> {
    let leader = scene.leader;
    let group = scene.board.replica_at(scene.leader, scene.world);
    let capture = group.keyspace().begin_capture_of_keys(SlotSet::ALL);
    let logged = group.log.last_log_id();
    scene.send(leader, &[Kind::Increment]);
    scene.expect(ANSWER_MS_MAX, "a write is not logged", |_| group.log.last_log_id() > logged)?;
    // Both take effect at once, because the commit may come before the node next tells its keyspaces of the memory.
    let memory = take_all(scene.world, leader);
    group.keyspace().set_spare_bytes(0);
    scene.pass(PAST_DEADLINE_MS)?;
    let has_outlasted = !scene.clients.is_idle(leader);
    drop((capture, memory));
    scene.expect(ANSWER_MS_MAX, "a logged write is not answered", |scene| scene.clients.are_idle())?;
    scene.pass(SETTLING_MS)?;
    scene.send(leader, &[Kind::ShortRead]);
    scene.expect(ANSWER_MS_MAX, "a read is not answered", |scene| scene.clients.are_idle())?;
    has_outlasted.then_some(()).ok_or_else(|| "no write has outlasted its deadline in the log".to_owned())
}

fn keep_clone_at_leader(scene: &mut Scene<'_>) -> Result<(), String> {
    keep_clone(scene, scene.leader)
}

fn keep_clone_at_follower(scene: &mut Scene<'_>) -> Result<(), String> {
    keep_clone(scene, (scene.leader + 1) % 3)
}

/// A clone that nothing can revoke holds the board at `node`.
fn keep_clone(scene: &mut Scene<'_>, node: usize) -> Result<(), String> {
    let other = (scene.leader + 2) % 3;
    let waiting = scene.board.replica_at(node, scene.world);
    let free = scene.board.replica_at(other, scene.world);
    let clone = scene.clone_board(node).ok_or("the board is missing")?;
    let _memory = take_memory(&scene.world.machines[node], Depth::MostOfReserve);
    scene.pass(SETTLING_MS)?;
    let applied_before = waiting.applied_index();
    if node == scene.leader {
        // A lasting wait for memory counts as an outage of that replica, which closes the trim's connection in the end.
        scene.clients.outage_until_ms = scene.world.now_ms + 1;
    }
    scene.send(scene.leader, &[Kind::Trim]);
    let held_ms = HELD_MS[scene.world.chance.below(HELD_MS.len() as u64) as usize];
    if scene.pass_until(held_ms, |_| waiting.applied_index() > applied_before)? {
        return Err("apply has gone on without memory".to_owned());
    }
    let readiness = scene.world.machines[node].readiness();
    if !readiness.as_ref().is_err_and(|why| why.contains(" MiB")) {
        return Err(format!("a replica that waits for memory names no limit: {readiness:?}"));
    }
    if scene.world.leader(scene.board.group).is_none_or(|leader| leader == node) {
        return Err("a leader that waits for memory has not handed over".to_owned());
    }
    if free.applied_index() == applied_before {
        return Err("a replica that waits for memory stops its group".to_owned());
    }
    drop(clone);
    scene.expect(READ_WAIT_MS_MAX, "apply waits for a holder that has let go", |_| {
        waiting.applied_index() > applied_before
    })?;
    scene.expect(ANSWER_MS_MAX, "a trim is not answered", |scene| scene.clients.are_idle())?;
    scene.world.count("holder that cannot be revoked");
    Ok(())
}

impl Scene<'_> {
    fn send(&mut self, client: usize, kinds: &[Kind]) {
        let pipeline: Vec<Call> = kinds.iter().map(|kind| Call { kind: *kind, board: 0 }).collect();
        self.clients.send(client, &pipeline, self.world);
    }

    fn clone_board(&self, node: usize) -> Option<Collection> {
        let key = self.board.key.as_bytes();
        self.board.replica_at(node, self.world).keyspace().read(KeySlot::of_key(key), |bucket| {
            let Lookup::Hit(entry) = bucket.peek(key, Time::new(Timestamp(0), Timestamp(0))) else { return None };
            entry.collection()
        })
    }

    fn pass(&mut self, ms: u64) -> Result<(), String> {
        self.pass_until(ms, |_| false).map(drop)
    }

    /// False if `condition` does not hold within `ms_max`.
    fn pass_until(&mut self, ms_max: u64, condition: impl Fn(&Self) -> bool) -> Result<bool, String> {
        for _ in 0..ms_max {
            if condition(self) {
                return Ok(true);
            }
            self.world.step(false)?;
            self.clients.poll(self.world)?;
        }
        Ok(condition(self))
    }

    fn expect(&mut self, ms_max: u64, failure: &str, condition: impl Fn(&Self) -> bool) -> Result<(), String> {
        self.pass_until(ms_max, condition)?.then_some(()).ok_or_else(|| failure.to_owned())
    }
}
