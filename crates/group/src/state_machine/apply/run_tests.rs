//! A read between the ops of an entry sees no later op, although those ops could form one run, or its bucket is locked.

use std::sync::Barrier;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_command::{Target, table};
use kvorum_keyspace::{HashSecret, Keyspace, Marking, SlotState};
use kvorum_protocol::OwnedArgs;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{ClockOffset, Moment};
use kvorum_topology::{Ballot, GroupId, LATEST_LEVEL, ReplicaId};
use tokio::sync::oneshot;

use super::*;
use crate::outcomes::{CallId, CallTicket, Finding, Floor, MarkedRead, MarkerKind};
use crate::proposal::{Chunk, ChunkOutcome, Submission};

const FACTS: EntryFacts =
    EntryFacts { stamp: Timestamp(1), offset: ClockOffset::NONE, seq: 1, level: LATEST_LEVEL, op_shift: 0 };
const PUSH: &str = "LPUSH list v";
const READ: &str = "LLEN list";

fn new_state() -> GroupState {
    let state = GroupState::new(GroupId(1), ReplicaId(1), 7, Keyspace::new(HashSecret([1; 4])), None);
    state.keyspace.set_state(KeySlot::of_key(b"list").slot(), SlotState::Owned);
    state
}

fn chunk_of(requests: &[&str]) -> Chunk {
    let mut chunk = Chunk::at_level(Protocol::Resp2, LATEST_LEVEL);
    for request in requests {
        let args = OwnedArgs::from_words(&request.split(' ').collect::<Vec<_>>());
        let row = table::resolve(&args.args()).expect("the command exists");
        let target = Target { row, key_slot: KeySlot::of_key(b"list"), is_joint: false };
        match target.code() {
            Some(_) => {
                chunk.push_write(target, &args.args(), Moment::at_wall(FACTS.stamp)).expect("the request is valid")
            }
            None => chunk.push_targeted_read(target, args, Marking::default()),
        }
    }
    chunk
}

#[test]
fn a_read_that_rides_along_sees_only_the_ops_ahead_of_it() {
    let state = new_state();
    let mut replied = BytesMut::new();
    let chunks = [&[PUSH, PUSH, READ, PUSH, PUSH][..], &[PUSH, PUSH], &[READ, PUSH]].map(chunk_of);
    let ops: Bytes = chunks.iter().flat_map(|chunk| chunk.ops.iter().copied()).collect();
    let mut run = EntryRun::new(&state, 1, FACTS, ops);
    for chunk in chunks {
        let (sender, mut outcome) = oneshot::channel();
        run.answer(Submission::new(chunk, sender)).unwrap();
        let Ok(ChunkOutcome::Replied { replies, .. }) = outcome.try_recv() else { panic!("no replies") };
        replied.extend_from_slice(replies.bytes());
    }
    assert_eq!(replied, ":1\r\n:2\r\n:2\r\n:3\r\n:4\r\n:5\r\n:6\r\n:6\r\n:7\r\n");
}

/// An empty reply would have the read sent again, behind the write.
#[test]
fn a_read_of_a_wide_entry_waits_for_a_lock_that_another_thread_holds() {
    let state = new_state();
    let chunk = chunk_of(&[READ, PUSH]);
    let is_locked = Barrier::new(2);
    let mut run = EntryRun::new(&state, 1, FACTS, Bytes::copy_from_slice(&chunk.ops));
    let (sender, mut outcome) = oneshot::channel();
    state.keyspace.set_in_wide_entry(true);
    std::thread::scope(|scope| {
        // The defragmenter and the spiller hold the lock like this. Nothing shows when the read has begun to wait.
        scope.spawn(|| {
            state.keyspace.apply(KeySlot::of_key(b"list"), Position { index: 0, op: 1 }, |_| {
                is_locked.wait();
                std::thread::sleep(Duration::from_millis(50));
            })
        });
        is_locked.wait();
        run.answer(Submission::new(chunk, sender)).unwrap();
    });
    let Ok(ChunkOutcome::Replied { replies, .. }) = outcome.try_recv() else { panic!("no replies") };
    assert_eq!(replies.bytes(), &b":0\r\n:1\r\n"[..]);
}

#[test]
fn a_read_of_a_marker_sees_only_the_ops_ahead_of_it() {
    let state = new_state();
    let call = CallId { origin: 1, cell: 0, number: 1 };
    let key_slot = KeySlot::of_key(b"list").get();
    let words = READ.split(' ').map(Bytes::from).collect();
    let reads = vec![MarkedRead { ops_before: 2, database: 0, key_slot, is_joint: false, words }];
    let kind = MarkerKind::Commands;
    let note = Some(Bytes::new());
    let mut run = EntryRun::new(&state, 1, FACTS, chunk_of(&[PUSH; 8]).ops.freeze());
    run.apply_marked(Marker { call, kind, first_op: 2, op_count: 4, is_resp3: false, reads, note }).unwrap();
    let ticket = CallTicket { id: call, group: GroupId(1), floor: Floor { ballot: Ballot::default(), index: 0 } };
    let Finding::Logged(outcome) = state.outcomes.find(&ticket) else { panic!("no outcome") };
    assert_eq!(outcome.replies, ":3\r\n:4\r\n:4\r\n:5\r\n:6\r\n");
}
