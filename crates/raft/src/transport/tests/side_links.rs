//! Tests of the links of busy workers: when they are made, what moves to them, and how they end.

use futures_util::StreamExt;
use kvorum_runtime::workers::Workers;
use openraft::network::RaftNetworkV2;
use tokio::sync::Semaphore;

use super::fakes::{FakeReplica, REPLICA, append, client, option};
use super::nodes::*;
use crate::transport::Channel;
use crate::transport::side_links::BUSY_USE_COUNT;

/// Runs `test` on worker 3 of node 1, whose peer has only two workers.
async fn on_worker<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(Node, Node) -> F) {
    let workers = [4, 2].map(|count| Workers::start(count).expect("threads start"));
    let [origin, peer] = [1, 2].map(|number| {
        let workers = workers[usize::from(number) - 1].handles().to_vec();
        start_with(TransportConfig { workers, ..config(number) }, Seen::default())
    });
    introduce(&origin, &peer);
    introduce(&peer, &origin);
    until("they are linked", || origin.transport.is_connected(peer.id) && peer.transport.is_connected(origin.id)).await;
    kvorum_runtime::task::spawn_on(&workers[0].handles()[3], test(origin, peer)).await.expect("the test passes");
    workers.into_iter().for_each(Workers::stop);
}

/// Uses `channel` until this worker has a link of its own.
async fn become_busy(origin: &Node, peer: &Node, channel: &Channel) {
    for _ in 0..BUSY_USE_COUNT {
        origin.transport.has_better_link(peer.id, channel);
    }
    until("the worker has a link", || origin.transport.has_better_link(peer.id, channel)).await;
}

#[tokio::test]
async fn a_busy_worker_opens_channels_on_a_link_that_retires_and_ends_with_the_main_link() {
    on_worker(async |origin, peer| {
        let mut first = origin.transport.open_channel(peer.id).unwrap();
        let first_end = peer.transport.accept_channel().await;
        become_busy(&origin, &peer, &first).await;
        first.pin();
        assert!(!origin.transport.has_better_link(peer.id, &first));

        let mut second = origin.transport.open_channel(peer.id).unwrap();
        let mut second_end = peer.transport.accept_channel().await;
        assert_eq!([&first, &first_end, &second, &second_end].map(Channel::worker), [None, None, Some(3), Some(1)]);
        assert!(first.number() < second.number());

        assert!(second.sender().send("call".into()));
        peer.transport.retire_channels().await;
        assert!(!second.sender().send("late".into()) && origin.transport.open_channel(peer.id).is_none());
        assert_eq!([second_end.receive().await, second_end.receive().await], [Some("call".into()), None]);

        assert!(second_end.sender().send("response".into()));
        assert_eq!(second.receive().await, Some("response".into()));
        peer.transport.remove_peer(origin.id);
        assert_eq!(second.receive().await, None);
    })
    .await;
}

#[tokio::test]
async fn appends_move_to_a_side_link_only_when_none_is_in_flight() {
    on_worker(async |origin, peer| {
        let fake = FakeReplica::register(&peer);
        fake.gate.forget_permits(Semaphore::MAX_PERMITS);
        let (requests, mut queued) = tokio::sync::mpsc::channel(4);
        let mut network = client(&origin, &peer, REPLICA.0).await;
        let input = futures_util::stream::poll_fn(move |context| queued.poll_recv(context));
        let mut answers = network.stream_append(input, option()).await.unwrap();
        let channel = origin.transport.open_channel(peer.id).unwrap();
        // The receiver opens one stream of appends for each link.
        let send = async |index: u64| {
            requests.send(append(index, 10)).await.unwrap();
            until("the append has arrived", || fake.count() as u64 == index).await;
            *fake.stream_count.lock()
        };
        let while_in_flight = async {
            assert_eq!(send(1).await, 1);
            become_busy(&origin, &peer, &channel).await;
            assert_eq!(send(2).await, 1);
            fake.gate.add_permits(3);
        };
        tokio::join!(while_in_flight, answers.by_ref().take(2).for_each(async |answer| assert!(answer.is_ok())));
        let (stream_count, answer) = tokio::join!(send(3), answers.next());
        assert_eq!((stream_count, answer.unwrap().unwrap().unwrap().unwrap().index), (2, 3));
    })
    .await;
}
