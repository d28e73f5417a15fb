//! Which replica waits for which, and for how long.

use std::cell::Cell;

use futures_util::{FutureExt, poll};
use kvorum_config::Config;
use kvorum_keyspace::{Applied, HashSecret, Keyspace, Position, SlotState, Value};
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::{LeaderId, LogId};
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::{GroupId, ReplicaId};

use super::*;

const COMMITTED: u64 = 1000;

struct Replica {
    state: Arc<GroupState>,
    gate: GrowthGate,
}

fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 1, node_id: 1 }, index)
}

fn replicas<const COUNT: usize>(maxmemory: &str) -> [Replica; COUNT] {
    let parameters = ConfigTable::new(&Config::default());
    parameters.set(&[("maxmemory", maxmemory)]).expect("a size");
    let node = Arc::new(CatchUp::new(Arc::new(parameters)));
    std::array::from_fn(|number| {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        keyspace.set_state(KeySlot::of_key(b"key").slot(), SlotState::Owned);
        let state = Arc::new(GroupState::new(GroupId(number as u32 + 1), ReplicaId(1), 7, keyspace, None));
        *state.heard_commit.lock() = Some(log_id(COMMITTED));
        Replica { gate: node.join(&state), state }
    })
}

impl Replica {
    /// Applies an entry whose stamp is its index, and after which the replica holds `mebibytes`.
    fn apply(&self, index: u64, mebibytes: usize) {
        let value = vec![1; mebibytes << 20];
        let applied = self.state.keyspace.apply(KeySlot::of_key(b"key"), Position { index, op: 0 }, |bucket| {
            bucket.insert(b"key", Value::Slice(&value), None);
        });
        assert_eq!(applied, Applied::Done(()));
        self.state.advance_stamp(index, Timestamp(index as i64));
        self.state.update_applied(|applied| applied.log_id = Some(log_id(index)));
    }

    fn passes(&mut self) -> bool {
        self.gate.pass(&self.state, || true).now_or_never().is_some()
    }
}

#[tokio::test]
async fn only_a_replica_that_has_grown_ahead_of_one_that_is_catching_up_waits() {
    // The limit, the other replica's index, and this one's index and size.
    for (what, maxmemory, other_index, index, mebibytes, passes) in [
        ("it has grown ahead", "4mb", 10, 20, 2, false),
        ("it has not grown", "4mb", 10, 20, 0, true),
        ("it is the oldest", "4mb", 30, 20, 8, true),
        ("both have one stamp", "4mb", 20, 20, 8, true),
        ("there is no limit", "0", 10, 20, 8, true),
        ("the other has caught up", "4mb", COMMITTED - 1, COMMITTED, 8, true),
        ("it has caught up, and there is room", "4mb", 10, COMMITTED, 2, true),
        ("it has caught up, and there is no room", "4mb", 10, COMMITTED, 8, false),
    ] {
        let [other, mut own] = replicas(maxmemory);
        other.apply(other_index, 0);
        own.apply(index, mebibytes);
        assert_eq!(own.passes(), passes, "{what}");
    }
}

#[tokio::test]
async fn growth_counts_from_the_least_size() {
    let [other, mut own] = replicas("16mb");
    other.apply(10, 0);
    for (index, mebibytes, passes) in [(5, 6, true), (20, 6, true), (21, 2, true), (22, 4, false)] {
        own.apply(index, mebibytes);
        assert_eq!(own.passes(), passes, "entry {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_lasts_while_the_other_replica_advances_and_ends_with_a_candidacy() {
    let [other, mut own] = replicas("4mb");
    own.apply(100, 2);
    let is_follower = Cell::new(true);
    let mut passing = std::pin::pin!(own.gate.pass(&own.state, || is_follower.get()));
    for index in 1..50 {
        other.apply(index, 0);
        assert!(poll!(&mut passing).is_pending());
        tokio::time::sleep(STALL_MAX / 2).await;
    }
    is_follower.set(false);
    assert!(poll!(&mut passing).is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_stands_still_is_awaited_once() {
    for (mebibytes, stall_max) in [(2, STALL_MAX), (8, OVERFULL_STALL_MAX)] {
        let [_stalled, mut own] = replicas("6mb");
        let began = Instant::now();
        own.apply(20, mebibytes);
        own.gate.pass(&own.state, || true).await;
        assert!((stall_max..stall_max + 2 * POLL).contains(&began.elapsed()));
        own.apply(21, mebibytes + 2);
        assert!(own.passes());
    }
}

#[tokio::test]
async fn a_replica_that_is_gone_is_not_awaited() {
    let [other, mut own] = replicas("4mb");
    own.apply(20, 8);
    assert!(!own.passes());
    drop(other);
    assert!(own.passes());
}
