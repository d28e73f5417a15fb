//! What happens to a cluster beside its clients, one event at a time. Only pauses and kills are faults.

use std::time::{Duration, Instant};

use super::operations::{add_and_remove_node, change_setting, pause_clients, send_crowd, set_groups};
use super::plan::Event;
use super::shared::Shared;
use super::site::{Site, back_up};
use crate::harness::Node;
use crate::harness::host::VIOLATION;
use crate::harness::last_write::tear;
use crate::harness::membership::applied_indexes;
use crate::harness::metrics::check_bounds;
use crate::harness::moves::place;
use crate::harness::queries::say;
use crate::harness::random::Random;

/// The longer outages outlast an election.
const OUTAGES_MS: [u64; 4] = [0, 300, 3000, 6000];

pub fn run_event(event: Event, site: &mut Site<'_>, shared: &Shared<'_>, random: &mut Random) {
    let node = random.below(site.cluster.nodes.len());
    shared.tally.lock().events += 1;
    match event {
        Event::Backup => {
            // A full node abandons a backup that holds memory which a write needs. A cluster that is loading has none.
            let may_fail = site.plan.memory.limit_mib.is_some() || site.follows();
            if let Err(error) = back_up(&site.cluster) {
                assert!(may_fail, "{VIOLATION}a backup has failed: {error}");
            }
        }
        Event::SlotMove => {
            let key = {
                let keys = shared.keys.lock();
                keys[random.below(keys.len())].clone()
            };
            let target = 1 + random.below(site.plan.cluster.groups);
            if let Some((slot, _)) = place(&site.cluster, node, &key) {
                say(&site.cluster.nodes[node], &format!("CLUSTER KVORUM MOVE {slot} {target}"));
            }
        }
        Event::HandOver => drop(say(&site.cluster.nodes[node], "CLUSTER FAILOVER")),
        Event::Pause => with_fault(site, shared, random, |node| node.signal("STOP"), |node| node.signal("CONT")),
        Event::Kill => with_fault(site, shared, random, Node::kill, Node::start),
        Event::TornWrite => with_fault(site, shared, random, kill_and_tear, Node::start),
        Event::SetGroups => set_groups(site, random),
        Event::Visitor => add_and_remove_node(site, shared, random),
        Event::Setting => change_setting(site, node, random),
        Event::ClientPause => pause_clients(site, node, shared, random),
        Event::Diagnosis => {
            let asked = site.proxy.as_ref().filter(|_| node == 0).unwrap_or(&site.cluster.nodes[node]);
            for (line, part) in [("CLUSTER KVORUM PREFIXES", "keys_scanned"), ("INFO stats", "keyspace_hits")] {
                let reply = say(asked, line);
                assert!(reply.contains(part) || reply.starts_with("OOM"), "{VIOLATION}{line}: {reply}");
            }
            let slow = say(asked, "SLOWLOG GET -1");
            assert!(!slow.contains("CLUSTER PEER"), "{VIOLATION}the slow log lists a node's call: {slow}");
        }
        Event::Crowd => send_crowd(shared.proxy.filter(|_| node == 0).unwrap_or(shared.nodes[node]), shared, random),
    }
}

fn kill_and_tear(node: &mut Node) {
    node.kill();
    // A proxy has no log.
    if node.directory.join("log").exists() {
        tear(node);
    }
}

/// Waits, and checks meanwhile that all processes live.
pub fn let_pass(time: Duration, site: &mut Site<'_>, shared: &Shared<'_>) {
    let began = Instant::now();
    site.wait("the time passes", |_| began.elapsed() >= time || shared.has_failed());
}

/// Takes one of the processes away for a while. The fault has ended when all nodes have caught up.
fn with_fault(site: &mut Site<'_>, shared: &Shared<'_>, random: &mut Random, begin: fn(&mut Node), end: fn(&mut Node)) {
    // A standby in memory would come back without its keys.
    let has_standby = site.standby.is_some() && site.plan.cluster.is_on_disk;
    let count = site.cluster.nodes.len() + usize::from(site.proxy.is_some()) + usize::from(has_standby);
    let number = random.below(count);
    site.wait_ready();
    shared.note_fault_edge();
    shared.evictions.note_fault();

    let process = site.processes().nth(number).expect("the process exists");
    check_bounds(process);
    begin(process);
    site.killed = Some(process.port);
    let_pass(Duration::from_millis(random.pick(&OUTAGES_MS)), site, shared);
    // A start takes many syncs, one after the other.
    site.speed_disk_up();
    let process = site.processes().nth(number).expect("the process exists");
    end(process);
    drop(process.connect());
    shared.closings.note_restart(process.address());
    site.killed = None;

    // A node that was paused says that it is ready before it learns how far it is behind.
    let goals: Vec<_> = site.cluster.nodes.iter().flat_map(applied_indexes).collect();
    site.wait("all have caught up", |site| {
        let mut states = site.cluster.nodes.iter().map(applied_indexes);
        states.all(|applied| goals.iter().all(|(group, goal)| applied.get(group) >= Some(goal)))
    });
    site.wait_ready();
    shared.note_fault_edge();
    site.slow_disk_down();
}
