//! Compares ops that are applied in runs with the same ops applied one by one.

use bytes::{Bytes, BytesMut};
use kvorum_keyspace::{Change, Dice, HashSecret, SlotState};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{OwnedArgs, Protocol};
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};
use kvorum_topology::LATEST_LEVEL;

use super::*;
use crate::op;

/// All that can be observed of an applied entry.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    replies: Vec<BytesMut>,
    changes: Vec<Change>,
    position: Position,
    key_count: u64,
}

/// All keys of the tests have this hash tag.
fn key_slot() -> KeySlot {
    KeySlot::of_key(b"t")
}

fn empty() -> Keyspace {
    let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
    keyspace.set_state(key_slot().slot(), SlotState::Owned);
    keyspace
}

/// Each request comes with its database.
fn batch_of(requests: &[(u8, String)]) -> Bytes {
    let mut batch = BytesMut::new();
    for (database, request) in requests {
        let request = OwnedArgs::from_words(&request.split(' ').collect::<Vec<_>>());
        let (code, plan) = table::resolve(&request.args()).ok().and_then(|row| row.run.plan()).expect("it is a write");
        let planned = op::encode(&mut batch, code, key_slot(), |op| {
            op.set_database(*database);
            plan(&request.args(), Moment::at_wall(Timestamp(0)), op)
        });
        planned.expect("the request is valid");
    }
    batch.freeze()
}

/// Applies an entry whose stamp is its index. Also returns how many ops were in runs.
fn apply(keyspace: &Keyspace, index: u64, mut ops: Bytes, run_end: u32, new_reply: fn() -> Reply) -> (Outcome, usize) {
    let entry = EntryFacts {
        stamp: Timestamp(index as i64),
        offset: ClockOffset::NONE,
        seq: index,
        level: LATEST_LEVEL,
        op_shift: 0,
    };
    let mut runs = OpRuns::default();
    let mut replies = Vec::new();
    let mut changes = Vec::new();
    let mut in_runs = 0;
    let _listening = keyspace.listen();
    runs.allow_until(run_end);
    while let Some(op) = op::decode(&mut ops).expect("the batch is sound") {
        let position = Position { index, op: replies.len() as u32 };
        let mut reply = new_reply();
        if runs.apply(&op, &ops, position, entry, keyspace, &mut reply) {
            in_runs += 1;
        } else {
            let _ = op::apply(&op, position, entry.stamp, keyspace, &mut reply);
        }
        replies.push(reply.take());
        keyspace.take_changes(&mut changes);
    }
    let position = keyspace.read(key_slot(), Bucket::position);
    (Outcome { replies, changes, position, key_count: keyspace.counters().keys }, in_runs)
}

fn resp2() -> Reply {
    Reply::new(Protocol::Resp2)
}

/// Up to 40 requests of one command, nearly all for the same key.
fn draw_pipeline(dice: &mut Dice, now: u64, name_count: usize, value_bytes_max: usize) -> Vec<(u8, String)> {
    let kind = dice.below(40);
    let is_wrong_type = dice.below(20) == 0;
    let draw = |_| {
        let name = dice.below(name_count);
        let value = "v".repeat(dice.below(value_bytes_max + 1));
        let name = if value_bytes_max == 0 { name.to_string() } else { format!("{}{name}", "n".repeat(name % 12)) };
        let key = ["list", "hash", "set"][dice.below(3)];
        let other = ["", "2"][usize::from(dice.below(30) == 0)];
        let key_of = |usual: &str| format!("{{t}}{}{other}", if is_wrong_type { key } else { usual });
        let more = if dice.below(30) == 0 { [" a", " a b"][dice.below(2)] } else { "" };
        let request = match kind {
            0..5 => format!("LPUSH {} {value}{name}{more}", key_of("list")),
            5..10 => format!("RPUSH {} {value}{name}{more}", key_of("list")),
            10..24 => format!("HSET {} {name} {value}{more}", key_of("hash")),
            24..34 => format!("SADD {} {name}{more}", key_of("set")),
            34 => format!("LPOP {}", key_of("list")),
            35..39 => format!("HPEXPIREAT {} {} FIELDS 1 {name}", key_of("hash"), now + 1 + dice.below(4) as u64),
            _ => format!("PEXPIREAT {{t}}{key}{other} {}", now + 2),
        };
        (u8::from(dice.below(40) == 0), request)
    };
    let mut requests: Vec<_> = (0..40).map(draw).collect();
    requests.truncate(if kind == 39 { 1 } else { 1 + dice.below(40) });
    requests
}

#[test]
#[ignore = "long"]
fn runs_leave_the_same_data_positions_replies_and_events_as_single_ops() {
    let cases = [(20, 10), (1500, 0), (100_000, 64), (300, 66), (3000, 2500)];
    for (seed, (name_count, value_bytes_max)) in (0..).zip(cases) {
        let [single, leader, follower] = [empty(), empty(), empty()];
        let mut dice = Dice::new(seed);
        let mut in_runs = 0;
        for index in 1..=60 {
            let pipelines = (0..3).flat_map(|_| draw_pipeline(&mut dice, index, name_count, value_bytes_max));
            let requests: Vec<_> = pipelines.collect();
            let ops = batch_of(&requests);
            let count = requests.len();
            // A snapshot makes the runs copy what they change.
            let _snapshot = (index % 3 == 0).then(|| leader.export(key_slot()));
            let (expected, _) = apply(&single, index, ops.clone(), 0, resp2);
            let (found, run_op_count) = apply(&leader, index, ops.clone(), count as u32, resp2);
            assert_eq!(found, expected, "seed {seed}, entry {index}");
            in_runs += run_op_count;
            // Without replies, `Watch` checks what each run allocates.
            apply(&follower, index, ops, dice.below(count) as u32, Reply::discard);
            if index % 10 == 0 {
                assert_eq!([leader.digest(), follower.digest()], [single.digest(); 2], "seed {seed}, entry {index}");
            }
        }
        assert!(in_runs > 1000, "seed {seed}: only {in_runs} ops were in runs");
    }
}

fn pushes(count: usize) -> Bytes {
    batch_of(&(0..count).map(|number| (0, format!("LPUSH {{t}}list {number}"))).collect::<Vec<_>>())
}

#[test]
fn replay_skips_exactly_the_ops_of_a_run_that_a_snapshot_holds() {
    let whole = empty();
    let (expected, _) = apply(&whole, 1, pushes(6), 0, resp2);
    for held in 0..=6 {
        let restored = empty();
        apply(&restored, 1, pushes(held), held as u32, resp2);
        let (found, _) = apply(&restored, 1, pushes(6), 6, resp2);
        assert!(found.replies[..held].iter().all(BytesMut::is_empty), "{held}");
        assert_eq!(found.replies[held..], expected.replies[held..], "{held}");
        assert_eq!((found.position, restored.digest()), (expected.position, whole.digest()), "{held}");
    }
}

#[test]
fn a_run_does_nothing_if_the_slot_has_left_the_group() {
    let (found, in_runs) = apply(&Keyspace::new(HashSecret([1; 4])), 1, pushes(3), 3, resp2);
    assert!(found.replies.iter().all(BytesMut::is_empty));
    assert_eq!((in_runs, found.position, found.key_count), (0, Position::default(), 0));
}

#[test]
fn a_run_ends_at_the_callers_limit_and_leaves_out_long_ops() {
    let in_runs = |ops, end| apply(&empty(), 1, ops, end, resp2).1;
    assert_eq!([0, 1, 2, 17, 20].map(|end| in_runs(pushes(20), end)), [0, 0, 2, 16, 20]);
    let long = (0, format!("LPUSH {{t}}list {}", "v".repeat(BODY_BYTES_MAX)));
    assert_eq!(in_runs(batch_of(&[long.clone(), long]), 2), 0);
}
