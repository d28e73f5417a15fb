//! Steps the world together with the writers and with one subscriber at each node. A subscriber that is closed is
//! replaced by a new one.

use std::collections::BTreeSet;

use kvorum_topology::GroupId;

use crate::events::subscriber::Subscriber;
use crate::events::writers::{EVENT_NAMES, Writers, draw_slot, marker_of};
use crate::invariants::{HeardEvents, KeyEvent};
use crate::world::World;

/// Longer than a hole may last before it is a gap, and than any key lives.
const GAP_MS: u64 = 5500;
const WAIT_MS_MAX: u64 = 60_000;
/// How often the nodes without a subscriber get one.
const RECONNECT_MS: u64 = 50;

#[derive(Default)]
pub struct Audience {
    pub heard_events: HeardEvents,
    /// The nodes that have closed a confirmed subscriber or have ended with one, since the script last cleared this.
    pub closed_nodes: BTreeSet<usize>,
    subscribers: Vec<Subscriber>,
    writers: Writers,
    heard_names: BTreeSet<String>,
}

impl Audience {
    /// The writers go on until every member has a confirmed subscriber. The first subscribers come amid writes.
    pub fn gather(&mut self, world: &mut World) -> Result<(), String> {
        self.pass(RECONNECT_MS, world)?;
        self.pass_until("every node has a subscriber", world, |audience, world| {
            let confirmed = audience.subscribers.iter().filter(|subscriber| subscriber.hearing.is_some());
            confirmed.count() == world.members().len()
        })
    }

    pub fn pass(&mut self, ms: u64, world: &mut World) -> Result<(), String> {
        for _ in 0..ms {
            self.writers.send(world);
            self.step(world)?;
        }
        Ok(())
    }

    pub fn pass_until(
        &mut self,
        what: &str,
        world: &mut World,
        condition: impl Fn(&Self, &World) -> bool,
    ) -> Result<(), String> {
        let until_ms = world.now_ms + WAIT_MS_MAX;
        while !condition(self, world) {
            if world.now_ms > until_ms {
                return Err(format!("at {} ms: it does not happen that {what}", world.now_ms));
            }
            self.pass(10, world)?;
        }
        Ok(())
    }

    /// Waits without writes until every hole has been filled or has become a gap.
    pub fn outlast_holes(&mut self, world: &mut World) -> Result<(), String> {
        (0..GAP_MS).try_for_each(|_| self.step(world))
    }

    /// Begins to move a slot that the writers use.
    pub fn move_slot(world: &mut World) {
        let slot = draw_slot(&mut world.chance);
        let to = GroupId(1 + world.chance.below(world.scenario.groups.map_or(1, u64::from)) as u32);
        let node = world.chance.below(world.scenario.nodes as u64) as usize;
        world.begin_move(node, slot, to);
        world.count("move");
    }

    /// Every gap that a node counts closes its subscriber. So a node whose
    /// subscriber is still open has counted none.
    pub fn expect_open(&self, nodes: &[usize]) -> Result<(), String> {
        match nodes.iter().find(|node| self.closed_nodes.contains(node)) {
            Some(node) => Err(format!("node {node} has closed its subscriber, although a replica had every event")),
            None => Ok(()),
        }
    }

    /// Call this when all faults have ended. Checks that the subscribers that are still open have heard everything.
    pub fn end(&mut self, world: &mut World) -> Result<(), String> {
        self.pass_until("every node serves", world, |_, world| {
            world.members().into_iter().all(|node| world.machines[node].readiness().is_ok())
        })?;
        self.gather(world)?;
        self.pass(300, world)?;
        self.outlast_holes(world)?;
        if !self.writers.are_idle() {
            return Err("a pipeline is not answered".to_owned());
        }
        for Subscriber { node, hearing, first_pipeline, .. } in &self.subscribers {
            let Some(hearing) = hearing else { continue };
            self.heard_events.check_whole(hearing).map_err(|error| format!("the subscriber at node {node} {error}"))?;
            // This check does not rely on the replicas' reports.
            let later = self.writers.acknowledged.iter().filter(|number| *number >= first_pipeline);
            let mut markers = later.map(|number| KeyEvent { name: "set".to_owned(), key: marker_of(*number) });
            if let Some(missed) = markers.find(|marker| !hearing.has_heard(marker)) {
                return Err(format!("the subscriber at node {node} has missed the acknowledged {missed}"));
            }
            world.count("subscriber that has heard all events");
        }
        match EVENT_NAMES.into_iter().find(|name| !self.heard_names.contains(*name)) {
            Some(name) => Err(format!("too little has happened: nobody has heard {name}")),
            None => Ok(()),
        }
    }

    fn step(&mut self, world: &mut World) -> Result<(), String> {
        world.step(false)?;
        self.writers.take_replies();
        self.listen(world).map_err(|error| format!("at {} ms: {error}", world.now_ms))?;
        for closed in self.subscribers.extract_if(.., |subscriber| !subscriber.is_open()) {
            if closed.hearing.is_some() {
                self.closed_nodes.insert(closed.node);
                world.count("closed subscriber");
            }
        }
        if world.now_ms.is_multiple_of(RECONNECT_MS) {
            for machine in &world.machines {
                if self.subscribers.iter().all(|subscriber| subscriber.node != machine.index) {
                    self.subscribers.extend(Subscriber::open(machine));
                }
            }
        }
        Ok(())
    }

    fn listen(&mut self, world: &World) -> Result<(), String> {
        for machine in &world.machines {
            self.heard_events.look(machine.index, &machine.event_reports)?;
        }
        world.seen().iter().for_each(|seen| self.heard_events.note_applied(seen));
        for subscriber in &mut self.subscribers {
            let Some(events) = subscriber.take_events() else { continue };
            let hearing = subscriber.hearing.get_or_insert_with(|| {
                subscriber.first_pipeline = self.writers.pipeline_count;
                self.heard_events.begin_hearing()
            });
            for event in events {
                self.heard_names.insert(event.name.clone());
                let heard = self.heard_events.hear(hearing, event);
                heard.map_err(|error| format!("the subscriber at node {} {error}", subscriber.node))?;
            }
        }
        Ok(())
    }
}
