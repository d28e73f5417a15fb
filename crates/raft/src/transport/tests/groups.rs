//! Real Raft groups over the transport.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures_util::FutureExt;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::task;
use kvorum_topology::{GroupId, ReplicaId};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::storage::RaftLogStorage;
use openraft::{Config, Raft, SnapshotPolicy};
use tokio::sync::watch;

use super::nodes::*;
use super::store::{MemoryLog, MemoryMachine};
use crate::election::RoleChanges;
use crate::lease::Acks;
use crate::membership;
use crate::types::{Batch, Member, TypeConfig, Vote};

const GROUP: GroupId = GroupId(3);

struct Replica {
    id: u64,
    raft: Raft<TypeConfig, MemoryMachine>,
    log: MemoryLog,
    acks: Arc<Acks>,
    machine: MemoryMachine,
    directory: tempfile::TempDir,
}

fn raft_config() -> Config {
    Config {
        heartbeat_interval: 60,
        election_timeout_min: 300,
        election_timeout_max: 600,
        heartbeat_min_interval: Some(60),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}

async fn replica(node: &Node, id: u64, log: MemoryLog, config: Config) -> Replica {
    let directory = tempfile::tempdir().unwrap();
    let machine = MemoryMachine::default();
    machine.0.lock().directory = directory.path().to_owned();
    let acks = Arc::new(Acks::default());
    let network = node.transport.network(GROUP, Arc::clone(&acks), watch::channel(0).1);
    let config = Arc::new(config.validate().unwrap());
    let raft = Raft::new(id, config, network, log.clone(), machine.clone()).await.unwrap();
    node.transport.register(GROUP, ReplicaId(id), raft.clone(), place(directory.path()));
    Replica { id, raft, log, acks, machine, directory }
}

async fn group(nodes: &[Node], voters: usize) -> Vec<Replica> {
    group_with(nodes, voters, |_| MemoryLog::default()).await
}

async fn group_with(nodes: &[Node], voters: usize, log_of: impl Fn(usize) -> MemoryLog) -> Vec<Replica> {
    let mut replicas = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        replicas.push(replica(node, 101 + index as u64, log_of(index), raft_config()).await);
    }
    let members: BTreeMap<u64, Member> =
        replicas.iter().zip(nodes).take(voters).map(|(replica, node)| (replica.id, Member { node: node.id })).collect();
    replicas[0].raft.initialize(members).await.unwrap();
    replicas
}

/// Being elected is not enough: openraft refuses writes until a quorum has acknowledged the leader.
fn leads(replica: &Replica) -> bool {
    replica.raft.as_leader().is_ok_and(|leader| leader.last_quorum_acked().is_some())
}

/// Waits until the leader has applied an entry of its own. Before that, openraft refuses changes of the membership.
async fn leader(replicas: &[Replica]) -> &Replica {
    let is_established = |replica: &Replica| {
        let metrics = replica.raft.metrics().borrow_watched().clone();
        leads(replica) && metrics.last_applied.is_some_and(|applied| applied.leader_id == metrics.vote.leader_id)
    };
    until("a leader is elected", || replicas.iter().any(is_established)).await;
    replicas.iter().find(|replica| leads(replica)).unwrap()
}

async fn stop(nodes: Vec<Node>, replicas: Vec<Replica>) {
    for replica in replicas {
        replica.raft.shutdown().await.unwrap();
    }
    for node in nodes {
        node.transport.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "timed"]
async fn timed_three_replicas_elect_replicate_and_transfer_leadership() {
    let nodes = connected_nodes(3).await;
    let replicas = group(&nodes, 3).await;
    let first = leader(&replicas).await;

    // Concurrent writers make the appends pipelined. The sizes straddle the thresholds of the codec and the frames.
    let sizes = [1, 100, 5_000, 20_000, 300_000, 3_000_000];
    let writes = (0..300).map(|number| {
        let raft = first.raft.clone();
        let size = if number < 12 { sizes[number % 6] } else { 64 };
        task::spawn(async move { raft.client_write(Batch(vec![number as u8; size].into())).await.unwrap() })
    });
    for write in writes.collect::<Vec<_>>() {
        write.await.unwrap();
    }
    let expected = first.machine.0.lock().text.clone();
    for replica in &replicas {
        until("all replicas applied the same", || replica.machine.0.lock().text == expected).await;
    }

    let next = replicas.iter().find(|replica| replica.id != first.id).unwrap();
    let start = Instant::now();
    first.raft.trigger().transfer_leader(next.id).await.unwrap();
    until("the other leads", || leads(next)).await;
    assert!(start.elapsed() < Duration::from_millis(250), "transferred, not elected: {:?}", start.elapsed());
    next.raft.client_write(Batch(Bytes::from_static(b"after"))).await.unwrap();
    stop(nodes, replicas).await;
}

async fn purge_behind_snapshot(leader: &Replica) {
    let last = leader.machine.0.lock().applied.unwrap().index;
    leader.raft.trigger().snapshot().await.unwrap();
    leader.raft.wait(Some(DEADLINE)).metrics(|m| m.snapshot.is_some_and(|s| s.index >= last), "built").await.unwrap();
    leader.raft.trigger().purge_log(last).await.unwrap();
    leader.raft.wait(Some(DEADLINE)).metrics(|m| m.purged.is_some_and(|p| p.index >= last), "purged").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_fell_behind_gets_the_snapshot() {
    let nodes = connected_nodes(2).await;
    let replicas = group(&nodes, 1).await;
    let leader = leader(&replicas).await;
    // 5 MB: more chunks than may be in flight.
    for number in 0..50 {
        leader.raft.client_write(Batch(vec![number; 100_000].into())).await.unwrap();
    }
    purge_behind_snapshot(leader).await;

    let learner = &replicas[1];
    leader.raft.add_learner(learner.id, Member { node: nodes[1].id }, true).await.unwrap();
    let expected = leader.machine.0.lock().text.clone();
    until("the learner has it all", || learner.machine.0.lock().text == expected).await;
    let left: Vec<_> =
        std::fs::read_dir(learner.directory.path()).unwrap().map(|file| file.unwrap().file_name()).collect();
    assert_eq!(left, ["snapshot"], "no temporary file stays");

    leader.raft.change_membership(BTreeSet::from([leader.id, learner.id]), false).await.unwrap();
    leader.raft.client_write(Batch(Bytes::from_static(b"both"))).await.unwrap();
    stop(nodes, replicas).await;
}

/// § Otherwise the damaged snapshot would stop every healthy replica that received it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_is_damaged_on_the_leaders_disk_is_refused_and_made_anew() {
    let nodes = connected_nodes(2).await;
    let replicas = group(&nodes, 1).await;
    let leader = leader(&replicas).await;
    leader.raft.client_write(Batch(vec![7; 100_000].into())).await.unwrap();
    purge_behind_snapshot(leader).await;
    let path = leader.directory.path().join("snapshot");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[50_000] ^= 1;
    std::fs::write(&path, bytes).unwrap();

    let learner = &replicas[1];
    leader.raft.add_learner(learner.id, Member { node: nodes[1].id }, false).await.unwrap();
    let expected = leader.machine.0.lock().text.clone();
    until("the learner has it all", || learner.machine.0.lock().text == expected).await;
    leader.raft.client_write(Batch(Bytes::from_static(b"after"))).await.unwrap();
    until("it goes on", || learner.machine.0.lock().text.ends_with(b"after")).await;
    stop(nodes, replicas).await;
}

/// `plane/moves/new_replicas.rs` relies on this behaviour of openraft.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_gets_the_snapshot_when_no_more_than_the_first_entry_is_purged() {
    let nodes = connected_nodes(2).await;
    let replicas = group(&nodes, 1).await;
    let leader = leader(&replicas).await;
    for number in 0..100 {
        leader.raft.client_write(Batch(vec![number; 100].into())).await.unwrap();
        if number == 50 {
            leader.raft.trigger().snapshot().await.unwrap();
            leader.raft.wait(Some(DEADLINE)).metrics(|m| m.snapshot.is_some(), "built").await.unwrap();
        }
    }
    leader.raft.trigger().purge_log(0).await.unwrap();
    let learner = &replicas[1];
    leader.raft.add_learner(learner.id, Member { node: nodes[1].id }, true).await.unwrap();
    let expected = leader.machine.0.lock().text.clone();
    until("the learner has it all", || learner.machine.0.lock().text == expected).await;
    assert!(learner.directory.path().join("snapshot").exists(), "it was sent the whole log");
    leader.raft.wait(Some(DEADLINE)).metrics(|m| m.purged.is_some_and(|p| p.index == 0), "purged").await.unwrap();
    stop(nodes, replicas).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_value_does_not_cost_the_leader_its_place() {
    let nodes = connected_nodes(3).await;
    let replicas = group(&nodes, 3).await;
    let first = leader(&replicas).await;
    let term = first.raft.as_leader().unwrap().leader_id().term;
    let large = Batch(vec![5; 24 * 1024 * 1024].into());
    first.raft.client_write(large).await.unwrap();
    first.raft.client_write(Batch(Bytes::from_static(b"small"))).await.unwrap();
    assert_eq!(first.raft.as_leader().unwrap().leader_id().term, term);
    stop(nodes, replicas).await;
}

fn ids(replicas: &[Replica]) -> BTreeSet<ReplicaId> {
    replicas.iter().map(|replica| ReplicaId(replica.id)).collect()
}

/// Starts a write that need not be committed.
async fn propose(leader: &Replica) {
    leader.raft.client_write_ff(Batch(Bytes::from_static(b"write")), None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_prolongs_the_lease_but_does_not_count_as_answering() {
    let nodes = connected_nodes(2).await;
    let replicas = group(&nodes, 1).await;
    let leader = leader(&replicas).await;
    let follower = &replicas[1];
    leader.raft.add_learner(follower.id, Member { node: nodes[1].id }, true).await.unwrap();
    membership::change_voters(&leader.raft, &ids(&replicas), false).await.unwrap();
    follower.log.hang();
    propose(leader).await;
    until("the entry waits for the disk", || follower.log.has_unwritten()).await;
    let hung = Boottime::now();
    let leadership = leader.raft.as_leader().unwrap().to_committed_leader_id();
    let members = leader.machine.0.lock().membership.clone();
    let is_confirmed = || leader.acks.confirm(leadership, ReplicaId(leader.id), &members, hung);
    until("a later heartbeat is answered", is_confirmed).await;
    let has_answered =
        || Boottime::now().saturating_since(hung) > leader.acks.ages(leadership)[&ReplicaId(follower.id)];
    assert!(!has_answered(), "that was only a promise");
    follower.log.recover();
    until("it answers again", has_answered).await;
    stop(nodes, replicas).await;
}

/// `lease/restart_vote_delay.rs` relies on this behaviour of openraft.
#[tokio::test(start_paused = true)]
async fn a_restarted_follower_refuses_votes_for_one_election_timeout() {
    let node = start(1);
    let mut log = MemoryLog::default();
    log.save_vote(&Vote::new_committed(3, 102)).await.unwrap();
    let started = tokio::time::Instant::now();
    let follower = replica(&node, 101, log, raft_config()).await;
    let timeout = Duration::from_millis(raft_config().election_timeout_max);
    for (at, is_granted) in [(Duration::ZERO, false), (timeout.mul_f32(0.99), false), (timeout.mul_f32(1.1), true)] {
        tokio::time::sleep_until(started + at).await;
        let answer = follower.raft.vote(VoteRequest::new(Vote::new(4, 103), None)).await.unwrap();
        assert_eq!(answer.vote_granted, is_granted, "{at:?}");
    }
    stop(vec![node], vec![follower]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_transfer_to_a_stopped_replica_the_group_is_led_in_a_later_term() {
    let nodes = connected_nodes(3).await;
    let replicas = group(&nodes, 3).await;
    let first = leader(&replicas).await;
    first.raft.client_write(Batch(Bytes::from_static(b"before"))).await.unwrap();
    let term = first.raft.as_leader().unwrap().leader_id().term;
    // Only the old leader may stand.
    replicas.iter().for_each(|replica| replica.raft.runtime_config().elect(replica.id == first.id));
    let target = replicas.iter().find(|replica| replica.id != first.id).unwrap();
    target.raft.shutdown().await.unwrap();
    first.raft.trigger().transfer_leader(target.id).await.unwrap();
    let leads_again = || leads(first) && first.raft.as_leader().is_ok_and(|leader| leader.leader_id().term > term);
    until("it leads again", leads_again).await;
    first.raft.client_write(Batch(Bytes::from_static(b"after"))).await.unwrap();
    stop(nodes, replicas).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_purged_when_a_stuck_follower_has_been_removed() {
    let nodes = connected_nodes(2).await;
    let replicas = group(&nodes, 1).await;
    let leader = leader(&replicas).await;
    let stuck = &replicas[1];
    leader.raft.add_learner(stuck.id, Member { node: nodes[1].id }, true).await.unwrap();
    stuck.log.hang();
    // More than the window takes.
    for number in 0..100 {
        leader.raft.client_write(Batch(vec![number; 100_000].into())).await.unwrap();
    }
    membership::remove_learners(&leader.raft, &ids(&replicas[1..])).await.unwrap();
    purge_behind_snapshot(leader).await;
    leader.raft.client_write(Batch(Bytes::from_static(b"after"))).await.unwrap();
    stop(nodes, replicas).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_a_new_leader_refuses_succeeds_when_it_is_repeated() {
    let nodes = connected_nodes(3).await;
    let hangs_at_second = |index| {
        let log = MemoryLog::default();
        if index == 1 {
            log.hang();
        }
        log
    };
    let replicas = group_with(&nodes, 2, hangs_at_second).await;
    let first = &replicas[0];
    replicas[1].raft.runtime_config().elect(false);
    until("the leader's first entry waits for the disk", || replicas[1].log.has_unwritten()).await;
    let add = || membership::add_learner(&first.raft, ReplicaId(replicas[2].id), nodes[2].id);
    add().await.unwrap_err();
    assert_eq!(first.log.voter_set_counts(), [1], "nothing is logged");
    replicas[1].log.recover();
    until("the first entry is applied", || leads(first) && first.machine.0.lock().applied.is_some()).await;
    add().await.unwrap();
    stop(nodes, replicas).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_more_voter_takes_a_joint_step_which_must_be_applied_before_the_final_step() {
    let nodes = connected_nodes(2).await;
    let replicas = group(&nodes, 1).await;
    let leader = leader(&replicas).await;
    let voters = ids(&replicas);
    leader.raft.add_learner(replicas[1].id, Member { node: nodes[1].id }, true).await.unwrap();
    let turn = Arc::clone(&leader.machine.0.lock().turn);
    let applies_wait = turn.lock().await;
    let is_joint_committed =
        || leader.raft.metrics().borrow_watched().committed_membership_config.get_joint_config().len() == 2;
    tokio::select! {
        changed = membership::change_voters(&leader.raft, &voters, false) => panic!("nothing is applied: {changed:?}"),
        () = until("the joint step is committed", is_joint_committed) => (),
    }
    membership::change_voters(&leader.raft, &voters, false).await.unwrap_err();
    assert_eq!(leader.log.voter_set_counts(), [1, 1, 2]);
    drop(applies_wait);
    until("the joint step is applied", || leader.machine.0.lock().membership.get_joint_config().len() == 2).await;
    membership::change_voters(&leader.raft, &voters, false).await.unwrap();
    assert_eq!(leader.log.voter_set_counts(), [1, 1, 2, 1]);

    membership::change_voters(&leader.raft, &ids(&replicas[..1]), false).await.unwrap();
    assert_eq!(leader.log.voter_set_counts(), [1, 1, 2, 1, 2, 1]);
    assert_eq!(leader.machine.0.lock().membership.nodes().count(), 1, "the former voter has left");
    stop(nodes, replicas).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_are_no_change_of_a_followers_role() {
    let nodes = connected_nodes(2).await;
    let replicas = group(&nodes, 1).await;
    let leader = leader(&replicas).await;
    let follower = &replicas[1];
    leader.raft.add_learner(follower.id, Member { node: nodes[1].id }, true).await.unwrap();
    let replicate = async |text: &'static [u8]| {
        leader.raft.client_write(Batch(Bytes::from_static(text))).await.unwrap();
        until("the follower has applied the write", || follower.machine.0.lock().text.ends_with(text)).await;
    };
    replicate(b"one").await;
    replicate(b"two").await;
    let mut changes = RoleChanges::new(&follower.raft);
    replicate(b"three").await;
    assert!(changes.next().now_or_never().is_none());
    membership::change_voters(&leader.raft, &ids(&replicas), false).await.unwrap();
    assert!(changes.next().await);
    stop(nodes, replicas).await;
}
