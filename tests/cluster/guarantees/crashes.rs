//! Real nodes are killed before each step of a move, a join and a removal, and as a successor takes over, at which they are made to wait (`crates/raft/src/failpoints.rs`); and steps of older moves come late.
//!
//! Who is killed takes turns: of the three that take part each one, each two and all. `KVORUM_CRASH_ROUNDS=7` gives every step all seven.
#![cfg(debug_assertions)]

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;

use crate::harness::host::VIOLATION;
use crate::harness::length::ByLength;
use crate::harness::membership::{homes, operate, wait_even, wait_spread};
use crate::harness::moves::{check_each_once, place, start_move};
use crate::harness::writers::{Written, check_nothing_lost, write_at_ease};
use crate::harness::{Cluster, Node, Reply, eventually};

const LIMIT: Duration = Duration::from_secs(120);
const META: &str = "0";
/// Written once, and compared in the end. Their hash tags are keys that clients write all the time.
const KEPT_KEYS: usize = 160;

/// A cluster under load.
struct Trial {
    cluster: Cluster,
    stop: Stop,
    clients: Vec<JoinHandle<Written>>,
}

/// Ends the load after a failure too. Its clients would otherwise write to the next cluster at the same ports.
struct Stop(Arc<AtomicBool>);

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A slot that is to move.
struct Journey {
    key: String,
    slot: String,
    from: String,
    to: String,
}

fn rounds() -> usize {
    std::env::var("KVORUM_CRASH_ROUNDS").map_or(1, |text| text.parse().expect("a number"))
}

fn kept_keys() -> impl Iterator<Item = String> {
    (0..KEPT_KEYS).map(|number| format!("{{c{}:{}}}kept", number / 20, number % 20))
}

impl Trial {
    fn start(nodes: usize) -> Self {
        let mut trial = Self { cluster: Cluster::prepare(nodes, &[]), stop: Stop(Arc::default()), clients: Vec::new() };
        (0..nodes).for_each(|node| trial.start_node(node));
        trial.cluster.wait_ready();
        let mut client = trial.cluster.client();
        for key in kept_keys() {
            let set = || client.call(&["SET", &key, &key]).is_ok_and(|reply| reply.text() == "OK");
            eventually(LIMIT, || format!("{key} is written"), set);
        }
        let pause = Duration::from_millis(ByLength { short: 160, long: 40 }.get());
        trial.clients = write_at_ease(&trial.stop.0, &trial.cluster.ports(), pause);
        trial
    }

    fn start_node(&mut self, node: usize) {
        let halts = self.cluster.directory().display().to_string();
        self.cluster.nodes[node].set_environment("_KVORUM_HALTS", &halts);
        self.cluster.nodes[node].start();
    }

    fn file(&self, name: &str) -> PathBuf {
        self.cluster.directory().join(name)
    }

    fn halt(&self, step: &str) {
        let _ = std::fs::remove_file(self.file(&format!("{step}.reached")));
        std::fs::write(self.file(step), "").expect("writes");
    }

    fn release(&self, step: &str) {
        std::fs::remove_file(self.file(step)).expect("it was halted");
    }

    /// The group that waits before the step.
    fn reached(&self, step: &str) -> Option<String> {
        std::fs::read_to_string(self.file(&format!("{step}.reached"))).ok().filter(|group| !group.is_empty())
    }

    fn status(&self, node: usize) -> Value {
        serde_json::from_str(&self.cluster.nodes[node].ask(&["CLUSTER", "KVORUM", "STATUS"]).text()).unwrap_or_default()
    }

    fn wait<T>(&self, what: &str, mut find: impl FnMut() -> Option<T>) -> T {
        let logs = || self.cluster.nodes.iter().map(Node::log).collect::<Vec<_>>().join("\n----\n");
        let mut found = None;
        eventually(
            LIMIT,
            || format!("{what}\n{}\n{}", self.status(0), logs()),
            || {
                found = find();
                found.is_some()
            },
        );
        found.expect("it was waited for")
    }

    fn order(&self, words: &[&str]) {
        let words = [&["CLUSTER", "KVORUM"], words].concat();
        self.wait(&words.join(" "), || (self.cluster.nodes[0].ask(&words).text() == "OK").then_some(()));
    }

    fn leader(&self, group: &str) -> usize {
        self.wait(&format!("group {group} is led"), || self.leader_in(&self.status(0), group))
    }

    fn leader_in(&self, status: &Value, group: &str) -> Option<usize> {
        let group = status["groups"].as_array()?.iter().find(|known| known["id"].as_u64() == group.parse().ok())?;
        let leader = status["nodes"].as_array()?.iter().find(|node| node["id"] == group["leader"])?;
        self.cluster.nodes.iter().position(|node| leader["address"] == node.address().to_string().as_str())
    }

    /// Kills those of `parts` whose turn it is, lets the others take the steps, and starts them again.
    fn crash(&mut self, parts: [usize; 3], turn: usize, steps: &[String]) {
        let chosen = (0..3).filter(|part| (turn % 7 + 1) & 1 << part != 0);
        let victims: BTreeSet<usize> = chosen.map(|part| parts[part]).collect();
        println!("before {steps:?}: of nodes {parts:?} {victims:?} are killed");
        victims.iter().for_each(|node| self.cluster.nodes[*node].kill());
        steps.iter().for_each(|step| self.release(step));
        victims.iter().for_each(|node| self.cluster.nodes[*node].start());
    }

    /// Between groups that two nodes lead, while a third leads the meta group.
    fn journey(&self) -> Journey {
        self.wait("three nodes lead", || {
            let meta = self.leader(META);
            let groups = (1..=self.cluster.nodes.len()).map(|group| group.to_string());
            let mut others = groups.filter(|group| self.leader(group) != meta);
            let from = others.next()?;
            let to = others.find(|group| self.leader(group) != self.leader(&from))?;
            let mut placed = kept_keys().filter_map(|key| Some((place(&self.cluster, 0, &key)?, key)));
            let ((slot, owner), key) = placed.find(|((_, owner), _)| [&from, &to].contains(&owner))?;
            let to = if owner == to { from } else { to };
            Some(Journey { key, slot, from: owner, to })
        })
    }

    /// No move is left, all name `owner`, one node serves the key as it was, and the others send there.
    fn wait_over(&self, key: &str, owner: &str) {
        self.wait(&format!("{VIOLATION}group {owner} alone serves {key}"), || {
            let knows = |node: usize| {
                place(&self.cluster, node, key).is_some_and(|(_, group)| group == owner)
                    && self.status(node)["moves"].as_array().is_some_and(Vec::is_empty)
            };
            (0..self.cluster.nodes.len()).all(knows).then_some(())?;
            let replies = self.cluster.nodes.iter().map(|node| node.ask(&["GET", key]).text());
            replies.filter(|reply| !reply.starts_with("MOVED")).eq([key]).then_some(())
        });
    }

    /// In whatever order they come. `node` joins or leaves.
    fn crash_at_each(&mut self, steps: &[&str], node: usize, round: usize) {
        let mut left: Vec<(usize, &str)> = steps.iter().copied().enumerate().collect();
        while !left.is_empty() {
            let reached = || (0..left.len()).find_map(|at| Some((at, self.reached(left[at].1)?)));
            let (at, group) = self.wait(&format!("one of {left:?} is reached"), reached);
            let (turn, step) = left.remove(at);
            // A removal may dissolve any data group, also the one that has reached the step.
            let leader = self.wait(&format!("group {group}, or else a data group, is led"), || {
                let status = self.status(0);
                let ids = status["groups"].as_array()?.iter().map(|known| known["id"].to_string());
                self.leader_in(&status, &ids.filter(|id| id != META).min_by_key(|id| *id != group)?)
            });
            self.crash([leader, node, self.leader(META)], round + turn, &[step.to_owned()]);
        }
    }

    fn wait_settled(&self) {
        let nodes: Vec<&Node> = self.cluster.nodes.iter().collect();
        wait_even(nodes[0], nodes.len());
        wait_spread(nodes[0], &nodes, &vec![3; nodes.len()]);
    }

    fn finish(self) {
        drop(self.stop);
        let written: Vec<Written> = self.clients.into_iter().map(|client| client.join().expect("no panic")).collect();
        self.cluster.wait_ready();
        check_nothing_lost(&self.cluster, &written);
        let mut client = self.cluster.client();
        let mut get = |key: &str| client.call(&["GET", key]).expect("answers");
        kept_keys().for_each(|key| assert_eq!(get(&key).text(), key, "{VIOLATION}a key that nobody touched"));
        let keys = written.iter().flat_map(|written| written.keys.keys()).filter(|key| get(key) != Reply::Null);
        check_each_once(&self.cluster, KEPT_KEYS + keys.count());
    }
}

#[test]
#[ignore = "long"]
fn a_move_is_finished_or_undone_whoever_is_killed_at_whichever_step() {
    let mut trial = Trial::start(5);
    // The steps that wait, and the one at which the move is cancelled before.
    let moments: [(&[&str], Option<&str>); 11] = [
        (&["begin"], None),
        (&["stage"], None),
        (&["freeze"], None),
        (&["adopt"], None),
        (&["commit"], None),
        (&["tell", "settle"], None),
        (&["tell", "settle-FROM", "finish-TO"], None),
        (&["tell", "settle-TO", "finish-FROM"], None),
        (&["finish"], None),
        (&["commit", "settle"], Some("commit")),
        (&["commit", "finish"], Some("commit")),
    ];
    for (turn, (steps, cancelled)) in (0..rounds()).flat_map(|round| (round..).zip(moments)) {
        let Journey { key, slot, from, to } = trial.journey();
        let steps: Vec<String> = steps.iter().map(|step| step.replace("FROM", &from).replace("TO", &to)).collect();
        // An attempt that takes too long is undone by the last steps, so they must stay open until one has got through.
        let gate = if ["tell", "finish"].contains(&&*steps[0]) { "commit" } else { &steps[0] };
        trial.halt(gate);
        start_move(&trial.cluster, &slot, &to);
        trial.wait(gate, || trial.reached(gate));
        steps.iter().filter(|step| *step != gate).for_each(|step| trial.halt(step));
        if gate != steps[0] {
            trial.release(gate);
        }
        for step in &steps {
            trial.wait(step, || trial.reached(step));
            if cancelled == Some(step) {
                trial.order(&["MOVE", &slot]);
            }
        }
        trial.crash([&from, &to, META].map(|group| trial.leader(group)), turn, &steps);
        trial.wait_over(&key, if cancelled.is_some() { &from } else { &to });
    }
    trial.finish();
}

#[test]
#[ignore = "long"]
fn a_freeze_after_the_abort_and_a_discard_after_the_slot_came_back_do_nothing() {
    let trial = Trial::start(3);
    let Journey { key, slot, from, to } = trial.journey();
    let logged = |text: &str| trial.cluster.nodes.iter().any(|node| node.log().contains(text)).then_some(());

    trial.halt("freeze");
    start_move(&trial.cluster, &slot, &to);
    trial.wait("the freeze", || trial.reached("freeze"));
    trial.order(&["MOVE", &slot]);
    trial.wait_over(&key, &from);
    trial.release("freeze");
    trial.wait("the late freeze is logged", || logged("is Some(Owned) here, which does not fit move"));
    trial.wait_over(&key, &from);

    // Both groups hear of the outcome by the topology, and once more from the source when the slot is back.
    let tell = format!("tell-{from}");
    trial.halt(&tell);
    for group in [&to, &from] {
        start_move(&trial.cluster, &slot, group);
        trial.wait_over(&key, group);
    }
    trial.release(&tell);
    trial.wait("the late discard is logged", || logged(&format!("moved a slot slot={slot} from={from}")));
    trial.wait_over(&key, &from);
    trial.finish();
}

#[test]
#[ignore = "long"]
fn a_move_is_cancelled_also_at_a_node_that_has_not_heard_of_it_yet() {
    let trial = Trial::start(3);
    let Journey { key, slot, from, to } = trial.journey();
    trial.halt("begin");
    // Which of its connections it reads first is chance.
    for _ in 0..5 {
        let meta = trial.leader(META);
        let leader = &trial.cluster.nodes[meta];
        let late = &trial.cluster.nodes[(meta + 1) % 3];
        let mut operator = late.connect();
        late.signal("STOP");
        late.wait_stopped();
        let start = || leader.ask(&["CLUSTER", "KVORUM", "MOVE", &slot, &to]).text() == "OK";
        eventually(LIMIT, || "the move starts".to_owned(), start);
        operator.send(&["CLUSTER", "KVORUM", "MOVE", &slot]).expect("sends");
        late.signal("CONT");
        if operator.receive().expect("answers").text() != "OK" {
            trial.order(&["MOVE", &slot]);
        }
        trial.wait_over(&key, &from);
    }
    trial.finish();
}

#[test]
#[ignore = "long"]
fn a_migration_is_cancelled_also_at_a_target_that_has_not_heard_of_it_yet() {
    let trial = Trial::start(3);
    trial.halt("begin");
    let Journey { key, slot, from, to } = trial.journey();
    for _ in 0..5 {
        let meta = trial.leader(META);
        let target = trial.leader(&to);
        let source = &trial.cluster.nodes[(target + 1) % 3];
        let late = &trial.cluster.nodes[target];
        let mut operator = late.connect();
        late.signal("STOP");
        late.wait_stopped();
        let start = || source.ask(&["CLUSTER", "KVORUM", "MOVE", &slot, &to]).text() == "OK";
        eventually(LIMIT, || "the move starts".to_owned(), start);
        operator.send(&["CLUSTER", "MIGRATION", "CANCEL", "ALL"]).expect("sends");
        late.signal("CONT");
        let count = operator.receive().expect("answers").text();
        // Not where it stood still for so long that others lead.
        let is_same = (meta, target) == (trial.leader(META), trial.leader(&to));
        assert!(count != "0" || !is_same, "it found none");
        trial.order(&["MOVE", &slot]);
        trial.wait_over(&key, &from);
    }
    trial.finish();
}

#[test]
#[ignore = "long"]
fn a_plan_that_is_shown_goes_by_what_slots_weigh_also_while_one_changes_hands() {
    let trial = Trial::start(3);
    trial.order(&["PAUSE"]);
    let Journey { slot, to, .. } = trial.journey();
    let mut client = trial.cluster.client();
    let large = kept_keys().find(|key| place(&trial.cluster, 0, key).is_some_and(|(own, _)| own != slot));
    client.call(&["SETRANGE", &(large.expect("some other slot") + "large"), "20000000", "x"]).expect("answers");
    ["tell", &format!("settle-{to}")].iter().for_each(|step| trial.halt(step));
    start_move(&trial.cluster, &slot, &to);
    trial.wait("nobody has the slot", || trial.reached(&format!("settle-{to}")));
    for node in &trial.cluster.nodes {
        let plan = node.ask(&["CLUSTER", "KVORUM", "PLAN"]).text();
        assert!(plan.contains("of its share"), "the large value is not weighed: {plan}");
        let shown = operate(node, &["rebalance", "--dry-run"]).expect("answers");
        assert!(shown.contains("Not all slots could be weighed"), "the one that nobody has was not: {shown}");
    }
    trial.stop.0.store(true, Ordering::Relaxed);
}

#[test]
#[ignore = "long"]
fn a_node_that_is_away_as_it_joins_is_not_passed_over_for_a_later_one() {
    let mut trial = Trial::start(3);
    trial.order(&["PAUSE"]);
    trial.halt("meta-learner");
    let join = trial.cluster.nodes[0].address().to_string();
    for count in 4..=6 {
        let index = trial.cluster.add(&["--join", &join]);
        trial.start_node(index);
        trial.wait("it serves", || trial.cluster.nodes[index].log().contains("serving clients").then_some(()));
        trial.wait("it is a member", || (trial.status(0)["nodes"].as_array()?.len() == count).then_some(()));
    }
    trial.cluster.nodes[4].kill();
    trial.release("meta-learner");
    let is_up = |node: usize| {
        let status = trial.status(0);
        let address = trial.cluster.nodes[node].address().to_string();
        let known = status["nodes"].as_array()?.iter().find(|known| known["address"] == address.as_str())?;
        (known["state"] == "up").then_some(())
    };
    trial.wait("the later one is in the meta group", || is_up(5));
    trial.start_node(4);
    trial.wait("all are in the meta group", || (homes(&trial.cluster.nodes[0], 0, true).len() == 5).then_some(()));
    let learners = || homes(&trial.cluster.nodes[0], 0, false) == [trial.cluster.nodes[5].address().to_string()];
    trial.wait("the last one has no vote", || learners().then_some(()));
    trial.finish();
}

#[test]
#[ignore = "ci"]
fn ci_requests_for_a_slot_that_moves_wait_however_large_they_are() {
    let cluster = Cluster::prepare(3, &["--park-bytes-max", "64kb"]);
    let mut trial = Trial { cluster, stop: Stop(Arc::default()), clients: Vec::new() };
    (0..3).for_each(|node| trial.start_node(node));
    trial.cluster.wait_ready();
    let Journey { key, slot, from, to } = trial.journey();
    let source = &trial.cluster.nodes[trial.leader(&from)];
    trial.halt("commit");
    trial.order(&["MOVE", &slot, &to]);
    trial.wait("the slot is frozen", || trial.reached("commit"));
    let mut clients = [source.connect(), source.connect()];
    let value = "v".repeat(100_000);
    clients.iter_mut().for_each(|client| client.send(&["SET", &key, &value]).expect("sends"));
    trial.wait("both wait", || source.ask(&["INFO", "everything"]).text().contains("parked_requests:2").then_some(()));
    trial.release("commit");
    for client in &mut clients {
        let reply = client.receive().expect("answers").text();
        assert!(reply.starts_with("MOVED "), "{reply}");
    }
}

#[test]
fn a_node_that_is_forgotten_as_it_was_to_get_a_vote_gets_none() {
    let mut cluster = Cluster::prepare(1, &["--replicas", "1"]);
    let join = cluster.nodes[0].address().to_string();
    let joiner = cluster.add(&["--join", &join]);
    let mut trial = Trial { cluster, stop: Stop(Arc::default()), clients: Vec::new() };
    trial.halt("meta-learner");
    (0..2).for_each(|node| trial.start_node(node));
    let late = &trial.cluster.nodes[joiner];
    let is_connected = || !trial.cluster.nodes[0].ask(&["CLUSTER", "LINKS"]).items().is_empty();
    trial.wait("it is to be a learner", || trial.reached("meta-learner").filter(|_| is_connected()));
    trial.release("meta-learner");
    let log = || trial.cluster.nodes[0].log();
    eventually(LIMIT, log, || log().contains("AddLearner"));
    // It has the log by then, and the driver looks next in a tenth of a second.
    std::thread::sleep(Duration::from_millis(40));
    late.signal("STOP");
    // The node stands still while the driver looks, and then while its removal arrives.
    std::thread::sleep(Duration::from_millis(300));
    let mut operator = trial.cluster.nodes[0].connect();
    operator.send(&["CLUSTER", "KVORUM", "REMOVE", &late.address().to_string(), "force"]).expect("sends");
    std::thread::sleep(Duration::from_secs(1));
    late.signal("CONT");
    assert_eq!(trial.cluster.nodes[joiner].wait(LIMIT), Some(0), "{:?}", operator.receive());
    trial.order(&["PAUSE"]);
}

#[test]
#[ignore = "long"]
fn a_node_joins_and_leaves_whoever_is_killed_at_whichever_step() {
    let of_replica = ["place", "learner", "voters", "joint", "departed", "slots"];
    let mut trial = Trial::start(3);
    let members: Vec<String> = trial.cluster.nodes.iter().map(|node| node.address().to_string()).collect();
    for round in 0..rounds() {
        let steps = [&["meta-learner", "group"], &of_replica[..]].concat();
        steps.iter().for_each(|step| trial.halt(step));
        let node = trial.cluster.add(&["--join", &members.join(",")]);
        trial.start_node(node);
        trial.crash_at_each(&steps, node, round);
        trial.wait_settled();

        let steps = [&of_replica[..], &["dissolve", "forget", "meta-members"]].concat();
        steps.iter().for_each(|step| trial.halt(step));
        trial.order(&["REMOVE", &trial.cluster.nodes[node].address().to_string()]);
        trial.crash_at_each(&steps, node, round);
        trial.cluster.nodes.remove(node).wait(LIMIT);
        trial.wait_settled();
    }
    trial.finish();
}

/// The group has four voters then.
#[test]
#[ignore = "long"]
fn a_node_is_replaced_whoever_is_killed_as_it_is_to_hand_over_to_its_successor() {
    let mut trial = Trial::start(3);
    let address = |trial: &Trial, node: usize| trial.cluster.nodes[node].address().to_string();
    for round in 0..rounds() {
        let leaders = || BTreeSet::from(["1", "2", "3"].map(|group| trial.leader(group)));
        trial.wait("each node leads a group", || (leaders().len() == 3).then_some(()));
        // Or the successor might get a replica, or a group, of its own first.
        ["place", "heir"].iter().for_each(|step| trial.halt(step));
        let new = trial.cluster.add(&["--join", &address(&trial, 0)]);
        trial.start_node(new);
        trial.order(&["REPLACE", &address(&trial, 1), &address(&trial, new)]);
        trial.release("place");
        let group = trial.wait("the hand-over", || trial.reached("heir"));
        let voters = |status: Value| {
            let group = status["groups"].as_array()?.iter().find(|known| known["id"].as_u64() == group.parse().ok())?;
            Some(group["replicas"].as_array()?.iter().filter(|replica| replica["voter"] == true).count())
        };
        trial.wait("four vote", || voters(trial.status(0)).filter(|count| *count == 4));
        // Both of them first: the two others are no quorum.
        trial.crash([1, new, trial.leader(META)], round + 2, &["heir".to_owned()]);
        trial.cluster.nodes.remove(1).wait(LIMIT);
        trial.wait_settled();
    }
    trial.finish();
}
