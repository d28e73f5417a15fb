//! Tests of appends and votes: which replica they reach, in what order, and when they are refused.

use futures_util::StreamExt;
use openraft::EntryPayload;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::VoteRequest;
use tokio::sync::{Semaphore, mpsc, watch};

use super::fakes::{FakeReplica, GROUP, REPLICA, append, client, option, vote};
use super::nodes::*;
use crate::log::Room;
use crate::transport::ReplicaPlace;
use crate::transport::codec::AppendRequest;
use crate::types::{LogId, Member, Vote};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frame_for_another_replica_id_never_arrives() {
    let nodes = connected_nodes(2).await;
    let fake = FakeReplica::register(&nodes[1]);
    let mut wrong = client(&nodes[0], &nodes[1], REPLICA.0 - 1).await;
    let error = wrong.vote(VoteRequest::new(vote(), None), option()).await.unwrap_err();
    assert!(error.to_string().contains("no such replica"), "{error}");
    assert!(wrong.append_entries(append(1, 10), option()).await.is_err());
    assert_eq!(fake.count(), 0);

    let mut right = client(&nodes[0], &nodes[1], REPLICA.0).await;
    assert!(right.vote(VoteRequest::new(vote(), None), option()).await.unwrap().vote_granted);
    assert!(!right.pre_vote(VoteRequest::new(vote(), None), option()).await.unwrap().vote_granted);
    nodes[1].transport.deregister(GROUP, REPLICA);
    assert!(right.vote(VoteRequest::new(vote(), None), option()).await.is_err());
    assert_eq!(fake.calls.lock().as_slice(), ["vote", "pre-vote"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_overtakes_a_bulk_of_50_mb() {
    let nodes = connected_nodes(2).await;
    let fake = FakeReplica::register(&nodes[1]);
    let mut bulk = client(&nodes[0], &nodes[1], REPLICA.0).await;
    let mut control = bulk.clone();
    let (appended, voted) = tokio::join!(bulk.append_entries(append(1, 50 << 20), option()), async {
        until("the bulk is queued", || nodes[0].transport.peers()[0].requests_pending > 0).await;
        control.vote(VoteRequest::new(vote(), None), option()).await
    });
    appended.unwrap().unwrap();
    voted.unwrap();
    assert_eq!(fake.calls.lock().as_slice(), ["vote", "append"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixty_four_appends_are_in_flight_and_answers_keep_their_order() {
    let nodes = connected_nodes(2).await;
    let fake = FakeReplica::register(&nodes[1]);
    fake.gate.forget_permits(Semaphore::MAX_PERMITS);
    let mut network = client(&nodes[0], &nodes[1], REPLICA.0).await;
    let input = futures_util::stream::iter((1..=200).map(|index| append(index, 100)));
    let mut answers = network.stream_append(input, option()).await.unwrap();
    let gate = async {
        until("64 have arrived without an answer", || fake.count() == 64).await;
        fake.gate.add_permits(200);
    };
    let (first, ()) = tokio::join!(answers.next(), gate);
    let rest: Vec<_> = answers.collect().await;
    let indexes = first.into_iter().chain(rest).map(|answer| answer.unwrap().unwrap().unwrap().index);
    assert_eq!(indexes.collect::<Vec<_>>(), (1..=200).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_stuck_below_the_floor_is_given_up_and_one_above_it_is_not() {
    let nodes = connected_nodes(2).await;
    let fake = FakeReplica::register(&nodes[1]);
    fake.gate.forget_permits(Semaphore::MAX_PERMITS);
    let (floor, floor_seen) = watch::channel(0);
    let mut factory = nodes[0].transport.network(GROUP, Arc::default(), floor_seen);
    let mut clients = Vec::new();
    for _ in 0..3 {
        clients.push(factory.new_client(REPLICA.0, &Member { node: nodes[1].id }).await);
    }
    let [waiting, full, above] = &mut clients[..] else { panic!("three") };
    let mut waiting = waiting.stream_append(futures_util::stream::iter([append(5, 100)]), option()).await.unwrap();
    // The second append finds the window full.
    let large = futures_util::stream::iter([append(4, 40 << 20), append(5, 100)]);
    let mut full = full.stream_append(large, option()).await.unwrap();
    let give_up = async {
        until("the replica has the small one and gives no answer", || fake.count() >= 1).await;
        floor.send_replace(6);
    };
    let (waiting, full, ()) = tokio::join!(waiting.next(), full.next(), give_up);
    assert!(waiting.unwrap().is_err() && full.unwrap().is_err());
    fake.gate.add_permits(10);
    let mut above = above.stream_append(futures_util::stream::iter([append(6, 100)]), option()).await.unwrap();
    assert_eq!(above.next().await.unwrap().unwrap().unwrap().map(|log_id| log_id.index), Some(6));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_without_an_answer_ends_at_its_timeout() {
    let nodes = connected_nodes(2).await;
    FakeReplica::register(&nodes[1]).gate.forget_permits(Semaphore::MAX_PERMITS);
    let mut factory = nodes[0].transport.network(GROUP, Arc::default(), watch::channel(0).1);
    let mut network = factory.new_heartbeat_client(REPLICA.0, &Member { node: nodes[1].id }).await;
    let heartbeat = futures_util::stream::iter([AppendRequest { entries: Vec::new(), ..append(1, 0) }]);
    let mut answers = network.stream_append(heartbeat, RPCOption::new(Duration::from_millis(20))).await.unwrap();
    assert!(tokio::time::timeout(DEADLINE, answers.next()).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_answer_to_a_heartbeat_counts_from_the_heartbeats_sending() {
    let patient = |number| TransportConfig { election_timeout: DEADLINE, ..config(number) };
    let nodes = [1, 2].map(|number| start_with(patient(number), Seen::default()));
    introduce(&nodes[0], &nodes[1]);
    introduce(&nodes[1], &nodes[0]);
    until("the nodes are connected", || nodes[0].transport.is_connected(nodes[1].id)).await;
    let fake = FakeReplica::register(&nodes[1]);
    fake.gate.forget_permits(Semaphore::MAX_PERMITS);
    let acks = Arc::new(crate::lease::Acks::default());
    let interval = Duration::from_millis(20);
    let mut factory = nodes[0].transport.network(GROUP, acks.clone(), watch::channel(0).1);
    let mut network = factory.new_heartbeat_client(REPLICA.0, &Member { node: nodes[1].id }).await;
    let heartbeat = futures_util::stream::iter([AppendRequest { entries: Vec::new(), ..append(1, 0) }]);
    let mut answers = network.stream_append(heartbeat, RPCOption::new(interval)).await.unwrap();
    assert!(tokio::time::timeout(5 * interval, answers.next()).await.is_err(), "it still waits");
    fake.gate.add_permits(1);
    assert_eq!(answers.next().await.unwrap().unwrap(), Ok(None));
    assert!(acks.ages(vote().leader_id)[&REPLICA] >= 4 * interval);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_leader_takes_a_heartbeats_answer_that_it_finds_after_the_timeout() {
    let nodes = connected_nodes(2).await;
    let fake = FakeReplica::register(&nodes[1]);
    fake.gate.forget_permits(Semaphore::MAX_PERMITS);
    let mut factory = nodes[0].transport.network(GROUP, Arc::default(), watch::channel(0).1);
    let mut network = factory.new_heartbeat_client(REPLICA.0, &Member { node: nodes[1].id }).await;
    let heartbeat = futures_util::stream::iter([AppendRequest { entries: Vec::new(), ..append(1, 0) }]);
    let timeout = config(1).election_timeout;
    let mut answers = network.stream_append(heartbeat, option()).await.unwrap();
    assert!(futures_util::poll!(answers.next()).is_pending());
    let sent = Instant::now();
    fake.gate.add_permits(1);
    let is_answered = || nodes[0].transport.peers()[0].requests_pending == 0;
    until("the answer has come and the timeout is over", || is_answered() && sent.elapsed() > 2 * timeout).await;
    assert_eq!(answers.next().await.unwrap().unwrap(), Ok(None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_of_the_log_is_completed_although_the_follower_is_stuck() {
    let nodes = connected_nodes(2).await;
    let fake = FakeReplica::register(&nodes[1]);
    fake.gate.forget_permits(Semaphore::MAX_PERMITS);
    let mut network = client(&nodes[0], &nodes[1], REPLICA.0).await;
    // The commit index takes the last place in flight, while the request after it is being read.
    let commit = AppendRequest { entries: Vec::new(), ..append(1, 0) };
    let watched = fake.clone();
    let (read, is_read) = tokio::sync::oneshot::channel();
    let slow_read = futures_util::stream::once(async move {
        until("64 have arrived without an answer", || watched.count() == 64).await;
        read.send(()).unwrap();
        append(64, 100)
    });
    let input = futures_util::stream::iter((1..64).map(|index| append(index, 100)).chain([commit])).chain(slow_read);
    let mut answers = network.stream_append(input.boxed(), option()).await.unwrap();
    tokio::select! {
        answer = answers.next() => panic!("the follower is stuck: {answer:?}"),
        read = tokio::time::timeout(DEADLINE, is_read) => read.unwrap().unwrap(),
    }
    fake.gate.add_permits(65);
    let last = answers.collect::<Vec<_>>().await.pop().unwrap();
    assert_eq!(last.unwrap().unwrap().map(|log_id| log_id.index), Some(64));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_space_takes_no_ops_but_heartbeats_votes_and_what_elects_a_leader() {
    let nodes = [config(1), TransportConfig { room: Arc::new(Room::spent()), ..config(2) }]
        .map(|config| start_with(config, Seen::default()));
    introduce(&nodes[0], &nodes[1]);
    introduce(&nodes[1], &nodes[0]);
    until("they are connected", || nodes[0].transport.is_connected(nodes[1].id)).await;
    let fake = FakeReplica::register(&nodes[1]);
    let mut network = client(&nodes[0], &nodes[1], REPLICA.0).await;
    let error = network.append_entries(append(2, 10), option()).await.unwrap_err();
    assert!(error.to_string().contains("no space"), "{error}");
    assert_eq!(fake.count(), 0);
    // This entry is already in the log, so it is accepted.
    network.append_entries(append(1, 10), option()).await.unwrap().unwrap();
    let mut elects = append(2, 0);
    elects.entries[0].payload = EntryPayload::Blank;
    network.append_entries(elects, option()).await.unwrap().unwrap();
    network.append_entries(AppendRequest { entries: Vec::new(), ..append(1, 0) }, option()).await.unwrap().unwrap();
    network.vote(VoteRequest::new(vote(), None), option()).await.unwrap();
    assert_eq!(fake.calls.lock().as_slice(), ["append", "append", "heartbeat", "vote"]);
}

/// § Committed entries are never replaced, unless an operator has accepted their loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_has_others_in_place_of_applied_entries_is_not_followed() {
    let nodes = connected_nodes(2).await;
    let directory = tempfile::tempdir().unwrap();
    let fake = FakeReplica::with_permits(100);
    let (failed, mut failures) = mpsc::channel(1);
    let snapshots = ReplicaPlace { failed, ..place(directory.path()) };
    nodes[1].transport.register_port(GROUP, REPLICA, Arc::new(fake.clone()), snapshots);
    let mut network = client(&nodes[0], &nodes[1], REPLICA.0).await;
    let newer = |index| LogId { leader_id: LeaderId { term: 5, node_id: 1 }, index };
    let with = |index| {
        let mut append = append(index, 10);
        append.entries[0].log_id = newer(index);
        append
    };
    let heartbeat = |previous| AppendRequest { entries: Vec::new(), prev_log_id: Some(previous), ..append(1, 0) };
    // Entry 5 is applied, and of term 4.
    let deposed =
        AppendRequest { vote: Vote { leader_id: LeaderId { term: 3, node_id: 1 }, committed: true }, ..with(5) };
    for follows in [append(5, 10), with(6), heartbeat(newer(6)), deposed] {
        network.append_entries(follows, option()).await.unwrap().unwrap();
    }
    assert!(failures.try_recv().is_err());
    for replaces in [with(5), with(2), heartbeat(newer(5))] {
        let error = network.append_entries(replaces, option()).await.unwrap_err();
        assert!(error.to_string().contains("stopped"), "{error}");
        assert!(failures.try_recv().unwrap().contains("This copy cannot be used"));
    }
    assert_eq!(fake.count(), 4);
}
