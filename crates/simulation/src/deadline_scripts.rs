//! A script of memory shortages that outlast a request's deadline, beside backups and a standby.
//!
//! Writes run out of time, and the jobs of reads are revoked, by apply and at random. `scores/` checks the replies and
//! the backups, and `pair/` checks the standby. `limit_scripts.rs` has short shortages beside other faults.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_command::Job;
use kvorum_group::Group;

use crate::pair::{Order, Pair};
use crate::queue_calls::pick;
use crate::scenario::Scenario;
use crate::scores::{
    Backup, Board, CLIENT_COUNT, Call, Clients, Depth, Ending, Hold, Kind, Refusal, occupy_computing, take_memory,
};

/// One group follows two.
pub const LONG_SHORTAGES: Scenario = Scenario {
    name: "long-shortages",
    groups: Some(2),
    memory_limit: 256 << 20,
    standby_log_bytes: Some(512 << 20),
    disturb: |world| {
        Board::all(world).iter().try_for_each(|board| board.fill(world))?;
        Pair::run(world, 1, shortages)
    },
    ..Scenario::plain()
};

const OVERDUE_WRITE: &str = "write refused at its deadline";
const OVERDUE_TRANSACTION: &str = "transaction refused at its deadline";
const OVERDUE_SCRIPT: &str = "script refused at its deadline";
const OVERDUE_LOCAL: &str = "local call refused at its deadline";
const OVERDUE_FORWARDED: &str = "forwarded call refused at its deadline";
const REFUSED_READ: &str = "long read refused";
const REVOKED_AT_RANDOM: &str = "revocation at random";
const REVOKED_BY_APPLY: &str = "revocation by apply";
const WHOLE_BACKUP: &str = "whole backup";
const ABANDONED_BACKUP: &str = "abandoned backup";
/// § The shortages go on until all of this has happened, or the checks would prove nothing.
const REQUIRED: [&str; 10] = [
    OVERDUE_WRITE,
    OVERDUE_TRANSACTION,
    OVERDUE_SCRIPT,
    OVERDUE_LOCAL,
    OVERDUE_FORWARDED,
    REFUSED_READ,
    REVOKED_AT_RANDOM,
    REVOKED_BY_APPLY,
    WHOLE_BACKUP,
    ABANDONED_BACKUP,
];

/// The shortages take these depths by turns, and each is used at least once.
const DEPTHS: [Depth; 3] = [Depth::FreeMemory, Depth::MostOfReserve, Depth::Everything];
const SHORTAGE_COUNT_MAX: usize = 20;
/// A shortage outlasts the deadline of the first requests that meet it. Later ones get memory just before theirs.
const SHORTAGE_MS_MIN: u64 = 5200;
const SHORTAGE_MORE_MS_MAX: u64 = 2500;
const RECOVERY_MS: u64 = 1500;
/// The mean time between two revocations is one of these. Rare revocations leave the jobs to apply.
const REVOKING_MS_MEANS: [u64; 2] = [30, 3000];
const COMPUTING_MS_MEAN: u64 = 1500;
const COMPUTING_MS_MAX: u64 = 1500;
const BACKUP_PAUSE_MS_MEAN: u64 = 1500;
const BACKUP_STALLS_MS: [u64; 3] = [20, 700, 7000];
const CLIENT_PAUSE_MS_MEAN: u64 = 80;
const PIPELINE_CALLS_MAX: u64 = 5;
const ENDING_MS_MAX: u64 = 60_000;

const ANY_KINDS: [Kind; 8] = {
    use Kind::{Increment, LongRead, Script, ShortRead, Transaction, Trim};
    [Increment, Increment, Transaction, Script, Trim, ShortRead, LongRead, LongRead]
};
/// The other clients soon wait with a write, so the last two only read or only trim.
const READER: usize = CLIENT_COUNT - 2;
const TRIMMER: usize = CLIENT_COUNT - 1;

struct Scene<'a, 'b> {
    pair: &'a mut Pair<'b>,
    clients: Clients,
    witnesses: Vec<Witness>,
    backup: Option<Backup>,
    /// By node, with the time at which each ends.
    computations: Vec<(usize, u64, Hold)>,
    revoking_ms_mean: u64,
    happened: BTreeSet<&'static str>,
}

/// A job that holds nothing, and shows when a replica of the source has revoked its jobs.
struct Witness {
    group: Arc<Group>,
    job: Job,
}

fn shortages(pair: &mut Pair<'_>) -> Result<(), String> {
    let mut scene = Scene::new(pair);
    let first = scene.pair.worlds[0].chance.below(DEPTHS.len() as u64) as usize;
    for count in 0.. {
        let missing: Vec<_> = REQUIRED.iter().filter(|event| !scene.happened.contains(*event)).collect();
        if missing.is_empty() && count >= DEPTHS.len() {
            break;
        } else if count == SHORTAGE_COUNT_MAX {
            return Err(format!("after {count} shortages, these have never happened: {missing:?}"));
        }
        scene.run_shortage(DEPTHS[(first + count) % DEPTHS.len()])?;
    }
    scene.end()?;
    let copied_slots = pair.catch_up()?;
    pair.check(copied_slots)
}

impl<'a, 'b> Scene<'a, 'b> {
    fn new(pair: &'a mut Pair<'b>) -> Self {
        Self {
            clients: Clients::new(Board::all(pair.worlds[0])),
            witnesses: pair.worlds[0].seen().into_iter().flat_map(|seen| seen.groups).map(Witness::new).collect(),
            pair,
            backup: None,
            computations: Vec::new(),
            revoking_ms_mean: REVOKING_MS_MEANS[0],
            happened: BTreeSet::new(),
        }
    }

    /// Each node of the source is short with a chance of two in three, and each node of the standby of one in three.
    fn run_shortage(&mut self, depth: Depth) -> Result<(), String> {
        self.revoking_ms_mean = REVOKING_MS_MEANS[0];
        self.pass(RECOVERY_MS)?;
        if self.pair.worlds[1].chance.below(2) == 0 {
            // The standby's next copy meets the shortage, unless the order is refused.
            self.pair.begin_order(1, 0, Order::Discard);
        }
        let world = &mut *self.pair.worlds[0];
        let lead_ms = world.chance.below(500);
        let ms = SHORTAGE_MS_MIN + world.chance.below(SHORTAGE_MORE_MS_MAX);
        self.revoking_ms_mean = pick(&REVOKING_MS_MEANS, &mut world.chance);
        if depth != Depth::FreeMemory {
            self.clients.outage_until_ms = world.now_ms + lead_ms + ms;
        }
        world.count("long shortage of memory");
        self.pass(lead_ms)?;
        let mut holds = Vec::new();
        for (world, thirds) in self.pair.worlds.iter_mut().zip([2, 1]) {
            let short = world.machines.iter().filter(|_| world.chance.below(3) < thirds);
            holds.extend(short.map(|machine| take_memory(machine, depth)));
        }
        self.pass(ms)
    }

    /// Lets all requests end, and checks every counter in a last backup of each group.
    fn end(mut self) -> Result<(), String> {
        self.computations.clear();
        let end_ms = self.pair.worlds[0].now_ms + ENDING_MS_MAX;
        while !self.clients.are_idle() || self.backup.is_some() {
            if self.pair.worlds[0].now_ms >= end_ms {
                return Err("a backup or a request does not end although memory is free".to_owned());
            }
            self.step()?;
        }
        (0..self.clients.boards.len()).try_for_each(|board| self.back_up(board))
    }

    fn back_up(&mut self, board: usize) -> Result<(), String> {
        for _ in 0..ENDING_MS_MAX {
            if self.backup.is_none() {
                self.backup = Backup::begin(board, Duration::ZERO, &self.clients, self.pair.worlds[0]);
            }
            if self.step()? == Some(Ending::Whole) {
                return Ok(());
            }
        }
        Err("no backup succeeds although memory is free".to_owned())
    }

    fn pass(&mut self, ms: u64) -> Result<(), String> {
        for _ in 0..ms {
            self.send_pipelines();
            self.disturb();
            self.step()?;
        }
        Ok(())
    }

    fn send_pipelines(&mut self) {
        let world = &mut *self.pair.worlds[0];
        let board_count = self.clients.boards.len() as u64;
        for client in 0..CLIENT_COUNT {
            if !self.clients.is_idle(client) || world.chance.below(CLIENT_PAUSE_MS_MEAN) > 0 {
                continue;
            }
            let kinds: &[Kind] = match client {
                READER => &[Kind::ShortRead, Kind::LongRead],
                TRIMMER => &[Kind::Trim],
                _ => &ANY_KINDS,
            };
            let mut pipeline = Vec::new();
            let mut board = 0;
            for position in 0..=world.chance.below(PIPELINE_CALLS_MAX) {
                if position == 0 || world.chance.below(4) == 0 {
                    board = world.chance.below(board_count) as usize;
                }
                pipeline.push(Call { kind: pick(kinds, &mut world.chance), board });
            }
            self.clients.send(client, &pipeline, world);
        }
    }

    /// Begins and ends computations, begins backups, and revokes jobs.
    fn disturb(&mut self) {
        let world = &mut *self.pair.worlds[0];
        self.computations.retain(|(_, end_ms, _)| *end_ms > world.now_ms);
        for machine in &world.machines {
            let is_computing = self.computations.iter().any(|(node, ..)| *node == machine.index);
            if !is_computing && world.chance.below(COMPUTING_MS_MEAN) == 0 {
                let end_ms = world.now_ms + world.chance.below(COMPUTING_MS_MAX);
                self.computations.push((machine.index, end_ms, occupy_computing(machine)));
            }
        }
        if self.backup.is_none() && world.chance.below(BACKUP_PAUSE_MS_MEAN) == 0 {
            let board = world.chance.below(self.clients.boards.len() as u64) as usize;
            let stall = Duration::from_millis(pick(&BACKUP_STALLS_MS, &mut world.chance));
            self.backup = Backup::begin(board, stall, &self.clients, world);
        }
        if world.chance.below(self.revoking_ms_mean) == 0 {
            let index = world.chance.below(self.witnesses.len() as u64) as usize;
            let group = self.witnesses[index].group.clone();
            let stopped_count = group.state().revoke_jobs().iter().filter(|job| job.has_stopped()).count();
            self.witnesses[index] = Witness::new(group);
            // One of the stopped jobs is the witness.
            (1..stopped_count).for_each(|_| self.note(REVOKED_AT_RANDOM));
        }
    }

    /// Returns how the backup has ended, if it has ended in this step.
    fn step(&mut self) -> Result<Option<Ending>, String> {
        self.pair.pass(1)?;
        self.clients.poll(self.pair.worlds[0])?;
        for refusal in std::mem::take(&mut self.clients.refusals) {
            self.note_refusal(refusal);
        }
        for index in 0..self.witnesses.len() {
            if self.witnesses[index].job.revocation().has_stopped() {
                self.witnesses[index] = Witness::new(self.witnesses[index].group.clone());
                self.note(REVOKED_BY_APPLY);
            }
        }
        let Some(backup) = &mut self.backup else { return Ok(None) };
        let Some(ending) = backup.poll(&self.clients)? else { return Ok(None) };
        self.backup = None;
        self.note(match ending {
            Ending::Whole => WHOLE_BACKUP,
            Ending::Abandoned => ABANDONED_BACKUP,
            Ending::NotBegun => "backup without a leader",
        });
        Ok(Some(ending))
    }

    fn note_refusal(&mut self, Refusal { kind, is_forwarded, is_overdue }: Refusal) {
        if is_overdue {
            self.note(if is_forwarded { OVERDUE_FORWARDED } else { OVERDUE_LOCAL });
        }
        self.note(match kind {
            Kind::Increment if is_overdue => OVERDUE_WRITE,
            Kind::Transaction if is_overdue => OVERDUE_TRANSACTION,
            Kind::Script if is_overdue => OVERDUE_SCRIPT,
            Kind::LongRead => REFUSED_READ,
            Kind::Increment | Kind::Transaction | Kind::Script | Kind::Trim | Kind::ShortRead => "other call refused",
        });
    }

    fn note(&mut self, event: &'static str) {
        self.happened.insert(event);
        self.pair.worlds[0].count(event);
    }
}

impl Witness {
    fn new(group: Arc<Group>) -> Self {
        let job = Job::new(|_| ());
        group.state().register_job(&job);
        Self { group, job }
    }
}
