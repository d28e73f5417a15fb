//! Steps two worlds together, gives them an operator's orders, and compares them. Side 0 is the first source.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_control::standby::{MissingSlots, Site, SourceFate};
use kvorum_topology::{GroupCount, LinkState, Login, PairStatus, Pairing};
use parking_lot::Mutex;

use super::load::{KEY_COUNT, Load};
use crate::client::take;
use crate::invariants::Seen;
use crate::scenario::Scenario;
use crate::world::World;

const WAIT_MS_MAX: u64 = 60_000;
const TRIES_MAX: usize = 150;
const RETRY_PAUSE_MS: u64 = 100;

pub struct Pair<'a> {
    pub worlds: [&'a mut World; 2],
    /// The side that should take writes.
    pub source: usize,
    load: Load,
    is_writing: bool,
    /// The standby has its role. Writers try both sides then, and only one side may take writes.
    is_paired: bool,
}

#[derive(Debug, Clone, Copy)]
pub enum Order {
    Follow,
    Discard,
    Promote,
    Cancel,
    Force,
    /// A forced promotion that leaves the source alone.
    Drill,
    AcceptMissing,
    SetGroups(u32),
    Status,
}

/// Empty until an order has ended.
type Outcome = Arc<Mutex<Option<Result<Option<PairStatus>, String>>>>;

impl Pair<'_> {
    /// Founds a standby with `groups` beside `first`, and starts `script` as the first copy begins. The script must end
    /// with the standby caught up, which is then promoted in a drill, so that both worlds take writes.
    pub fn run(first: &mut World, groups: u32, script: fn(&mut Pair<'_>) -> Result<(), String>) -> Result<(), String> {
        Load::fill_sets(first)?;
        let scenario = Scenario { groups: Some(groups), eviction: None, ..first.scenario };
        let mut second = World::new(first.chance.draw(), scenario);
        second.now_ms = first.now_ms;
        let hash_secret = first.seen().first().map(|seen| seen.control.replicas.topology().hash_secret());
        second.machines.iter_mut().for_each(|machine| machine.hash_secret = hash_secret);
        (0..scenario.nodes).for_each(|node| second.start(node));
        let mut pair =
            Pair { worlds: [first, &mut second], source: 0, load: Load::default(), is_writing: true, is_paired: false };
        pair.live(script).map_err(|error| format!("{error}\n{}", pair.describe()))?;
        pair.worlds[1].replicas_agree()
    }

    fn live(&mut self, script: fn(&mut Pair<'_>) -> Result<(), String>) -> Result<(), String> {
        self.until("the founding", |pair| pair.is_ready(1))?;
        self.order(1, Order::Follow)?;
        script(self)?;
        self.is_writing = false;
        self.is_paired = false;
        self.order(1 - self.source, Order::Drill)?;
        self.until("the forced promotion", |pair| pair.is_writable(1 - pair.source))
    }

    fn step(&mut self) -> Result<(), String> {
        let [first, second] = &mut self.worlds;
        first.machines.iter().for_each(|machine| machine.gateway.carry_to(second));
        second.machines.iter().for_each(|machine| machine.gateway.carry_to(first));
        for (side, world) in self.worlds.iter_mut().enumerate() {
            if self.is_writing && (self.is_paired || side == self.source) {
                self.load.write(side, world);
            }
            world.step(false).map_err(|error| format!("side {side}: {error}"))?;
        }
        self.load.count_replies();
        if self.is_paired && self.is_writable(1 - self.source) && self.is_writable(self.source) {
            return Err("both clusters take writes".to_owned());
        }
        Ok(())
    }

    pub fn pass(&mut self, ms: u64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step())
    }

    pub fn until(&mut self, awaited: &str, condition: impl Fn(&Self) -> bool) -> Result<(), String> {
        self.repeat_until(awaited, |_| (), condition)
    }

    /// Repeats an attempt, which the cluster may refuse, until `condition` holds.
    pub fn repeat_until(
        &mut self,
        awaited: &str,
        attempt: impl Fn(&mut Self),
        condition: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        for ms in 0..WAIT_MS_MAX {
            if condition(self) {
                return Ok(());
            } else if ms.is_multiple_of(RETRY_PAUSE_MS) {
                attempt(self);
            }
            self.step()?;
        }
        Err(format!("waited {WAIT_MS_MAX} ms for {awaited}"))
    }

    /// Cuts these nodes of the standby off from the source, and connects the others.
    pub fn cut_lines(&self, is_cut: impl Fn(usize) -> bool) {
        for machine in &self.worlds[1 - self.source].machines {
            machine.gateway.is_cut.store(is_cut(machine.index), Ordering::Relaxed);
        }
    }

    /// Cuts the standby off and stops the writers, ahead of a forced promotion.
    pub fn lose_source(&mut self) {
        self.cut_lines(|_| true);
        self.is_writing = false;
        self.is_paired = false;
    }

    /// The nodes whose record of the pair `holds`.
    pub fn count_nodes(&self, side: usize, holds: impl Fn(&Pairing) -> bool) -> usize {
        let all = self.worlds[side].seen();
        all.iter().filter(|seen| holds(seen.control.replicas.newest_topology().pairing())).count()
    }

    /// Whether any group takes writes.
    pub fn is_writable(&self, side: usize) -> bool {
        let world = &*self.worlds[side];
        world.seen().iter().any(|seen| {
            world.machines[seen.node].set_clocks(world.now_ms);
            seen.groups.iter().any(|group| group.leads() && !group.is_following() && group.lease().is_some())
        })
    }

    fn is_ready(&self, side: usize) -> bool {
        self.worlds[side].machines.iter().all(|machine| machine.readiness().is_ok())
    }

    pub fn begin_order(&self, side: usize, node: usize, order: Order) -> Outcome {
        let machine = &self.worlds[side].machines[node];
        let outcome = Outcome::default();
        let Some(shared) = machine.shared() else { return outcome };
        let site = Site::new(shared.local.control.clone(), &shared.config, machine.gateway.clone().dial());
        // Both clusters have the same addresses, and a gateway leads only to the other cluster.
        let addresses = machine.cluster_addresses().into_iter().collect();
        let login = Login { addresses, user: None, password: None, has_tls: false };
        let slot = outcome.clone();
        machine.spawn(async move {
            let done = match order {
                Order::Follow => site.begin_once(login).await,
                Order::Discard => site.follow_anew(login).await,
                Order::Promote => site.promote(Some(login)).await,
                Order::Cancel => site.cancel_promotion().await,
                Order::Force => site.promote_by_force(MissingSlots::Refused, SourceFate::Stopped).await,
                Order::Drill => site.promote_by_force(MissingSlots::Refused, SourceFate::LeftAlone).await,
                Order::AcceptMissing => site.promote_by_force(MissingSlots::Emptied, SourceFate::Stopped).await,
                Order::SetGroups(count) => {
                    shared.local.control.members.set_groups(GroupCount::Fixed(count)).await.map_err(Into::into)
                }
                Order::Status => Ok(()),
            };
            let status = shared.local.control.settings.pair_status().await;
            *slot.lock() = Some(done.map(|()| status).map_err(|error| error.to_string()));
        });
        outcome
    }

    /// Repeats the order at the first node, which must be up, until it succeeds. Returns the status after it.
    pub fn order(&mut self, side: usize, order: Order) -> Result<Option<PairStatus>, String> {
        let mut last = None;
        for _ in 0..TRIES_MAX {
            let outcome = self.begin_order(side, 0, order);
            self.until("the end of an order", |_| outcome.lock().is_some())?;
            last = outcome.lock().take();
            if let Some(Ok(status)) = last {
                return Ok(status);
            }
            self.pass(RETRY_PAUSE_MS)?;
        }
        Err(format!("side {side} refuses {order:?}: {last:?}"))
    }

    /// Holds the writers back until the two sides are equal. Returns how many slots the standby has copied.
    pub fn catch_up(&mut self) -> Result<u64, String> {
        self.is_writing = false;
        self.until("all nodes to serve", |pair| pair.load.is_idle() && pair.is_ready(0) && pair.is_ready(1))?;
        for _ in 0..TRIES_MAX {
            self.pass(RETRY_PAUSE_MS)?;
            let link = self.order(1 - self.source, Order::Status)?.and_then(|status| status.link);
            if let Some(link) = link.filter(|link| link.is_whole && link.state == LinkState::Connected)
                && self.digest(0) == self.digest(1)
            {
                self.is_writing = true;
                self.is_paired = true;
                return Ok(link.copied_slots);
            }
        }
        let mut differing = Vec::new();
        for key in Load::keys() {
            let read = if key.starts_with("set") { "DUMP" } else { "GET" };
            let first = self.read(0, read, &key)?;
            let second = self.read(1, read, &key)?;
            if first != second {
                let first = format!("{first:?}");
                let second = format!("{second:?}");
                differing.push(format!("{key}: {first:.40} and {second:.40}"));
            }
        }
        let count = differing.len();
        let shown = differing[..differing.len().min(12)].join("; ");
        let verdict = if count > 0 { "the standby differs" } else { "the link is down, or only the digests differ" };
        Err(format!("{verdict}: {count} keys: {shown}"))
    }

    /// Catches up, and checks the counters and the number of copied slots.
    pub fn check(&mut self, copied_slots: u64) -> Result<(), String> {
        let found = self.catch_up()?;
        if found != copied_slots {
            return Err(format!("{found} slots were copied, not {copied_slots}"));
        }
        self.is_writing = false;
        for number in 0..KEY_COUNT {
            let acknowledged = self.load.acknowledged[number];
            let unknown = self.load.unknown[number];
            let value = self.read(1 - self.source, "GET", &format!("counter{number}"))?;
            if !(acknowledged..=acknowledged + unknown).contains(&value.parse::<u64>().unwrap_or(0)) {
                return Err(format!("counter{number} is {value:?}: {acknowledged} acknowledged, {unknown} unknown"));
            }
        }
        self.is_writing = true;
        Ok(())
    }

    /// The text of the reply, which may be an error.
    pub fn read(&mut self, side: usize, command: &str, key: &str) -> Result<String, String> {
        let answer = self.worlds[side].send(0, &[command.as_bytes(), key.as_bytes()]);
        self.until("a reply", |_| answer.lock().is_some())?;
        let replies = answer.lock().take().flatten().ok_or("a reader's connection was closed")?;
        Ok(take(&mut &replies[..]).unwrap_or_else(|error| format!("-{error}")))
    }

    fn digest(&self, side: usize) -> u64 {
        let led = self.worlds[side].seen().into_iter().flat_map(|seen| seen.groups).filter(|group| group.leads());
        led.map(|group| group.keyspace().digest()).fold(0, u64::wrapping_add)
    }

    fn describe(&self) -> String {
        let mut lines = vec![format!("at {} ms, with side {} as the source:", self.worlds[0].now_ms, self.source)];
        for (side, world) in self.worlds.iter().enumerate() {
            for Seen { node, control, .. } in world.seen() {
                let topology = control.replicas.newest_topology();
                let link = control.settings.standby_status_here();
                let readiness = world.machines[node].readiness();
                let notes = control.settings.link_notes.lock().clone();
                let troubles: Vec<_> = notes.values().filter_map(|note| note.trouble.clone()).collect();
                lines.push(format!(
                    "side {side} node {node}: {readiness:?} {link:?} {troubles:?} {:?}",
                    topology.pairing()
                ));
            }
        }
        lines.join("\n")
    }
}
