//! What the transcripts cannot show about fields that expire: the difference between the clock and the log's stamp.

use bytes::BytesMut;
use kvorum_keyspace::{Applied, Bucket, HashSecret, Keyspace, Position, SlotState, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{OwnedArgs, Protocol, Reply};
use kvorum_runtime::clock::{Moment, Timestamp};

use crate::spec::{OpCode, ReadOutcome, Run};
use crate::{op, plan_expire_due, table};

const KEY: &[u8] = b"h";

/// A small and a large hash, each with a field that expires at 100 and one that expires at 200.
fn keyspaces() -> [Keyspace; 2] {
    ["1".to_owned(), "1".repeat(100)].map(|value| {
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        keyspace.set_state(KeySlot::of_key(KEY).slot(), SlotState::Owned);
        write(&keyspace, &format!("HSETEX h PXAT 100 FIELDS 1 early {value}"), 1);
        write(&keyspace, "HSETEX h PXAT 200 FIELDS 1 late 2", 1);
        keyspace
    })
}

fn words(request: &str) -> OwnedArgs {
    OwnedArgs::from_words(&request.split(' ').collect::<Vec<_>>())
}

fn apply(keyspace: &Keyspace, batch: BytesMut, stamp: i64) {
    let op = op::decode(&mut batch.freeze()).unwrap().unwrap();
    let position = Position { index: keyspace.read(op.key_slot, Bucket::position).index + 1, op: 0 };
    assert_eq!(op::apply(&op, position, Timestamp(stamp), keyspace, &mut Reply::discard()), Applied::Done(()));
}

fn write(keyspace: &Keyspace, request: &str, stamp: i64) {
    let request = words(request);
    let mut batch = BytesMut::new();
    let (code, plan) = table::resolve(&request.args()).unwrap().run.plan().unwrap();
    op::encode(&mut batch, code, KeySlot::of_key(KEY), |op| {
        plan(&request.args(), Moment::at_wall(Timestamp(stamp)), op)
    })
    .unwrap();
    apply(keyspace, batch, stamp);
}

/// The reply, or what happens instead of one.
fn read(keyspace: &Keyspace, request: &str, stamp: i64, clock: i64) -> String {
    let request = words(request);
    let mut reply = Reply::new(Protocol::Resp2);
    let Run::Read(read) = table::resolve(&request.args()).unwrap().run else { panic!("{request:?} reads") };
    let time = Time::new(Timestamp(stamp), Timestamp(clock));
    match keyspace.read(KeySlot::of_key(KEY), |bucket| read(&request.args(), bucket, time, &mut reply)) {
        ReadOutcome::Done => String::from_utf8_lossy(reply.buffer()).trim_end().to_owned(),
        ReadOutcome::Due => "due".to_owned(),
        ReadOutcome::Compute(_) => "job".to_owned(),
    }
}

#[test]
fn a_field_is_never_answered_expired_from_a_clock_alone() {
    for keyspace in keyspaces() {
        assert_eq!(read(&keyspace, "HPTTL h FIELDS 1 early", 1, 99), "*1\r\n:1");
        for request in ["HGET h early", "HLEN h", "HGETALL h", "HTTL h FIELDS 1 early", "HSCAN h 0", "HRANDFIELD h"] {
            assert_eq!(read(&keyspace, request, 99, 100), "due", "{request}");
        }
        assert_eq!(read(&keyspace, "HKEYS h", 100, 100), "*1\r\n$4\r\nlate");
        assert_eq!(read(&keyspace, "HKEYS h", 100, 200), "due");
        assert_eq!(read(&keyspace, "HLEN h", 200, 200), ":0");
    }
}

#[test]
fn a_key_is_gone_when_its_last_field_has_expired() {
    for keyspace in keyspaces() {
        assert_eq!(read(&keyspace, "EXISTS h", 100, 100), ":1");
        assert_eq!(read(&keyspace, "EXISTS h", 100, 200), "due");
        assert_eq!(read(&keyspace, "EXISTS h", 200, 200), ":0");
        assert_eq!(read(&keyspace, "TYPE h", 200, 200), "+none");
        assert_eq!(read(&keyspace, "GET h", 200, 200), "$-1");
    }
}

#[test]
fn active_expiry_finds_a_due_field_and_removes_it_by_the_stamp() {
    let key_slot = KeySlot::of_key(KEY);
    for keyspace in keyspaces() {
        let due_keys = |clock| {
            let mut search = kvorum_keyspace::DueSearch::new(Timestamp(clock), 10, key_slot);
            while keyspace.search_due(&mut search) {}
            search.found.into_iter().map(|due| due.key).collect::<Vec<_>>()
        };
        let expire_due = |stamp| {
            let mut batch = BytesMut::new();
            let encoded = op::encode(&mut batch, OpCode::EXPIRE_DUE, key_slot, |op| {
                plan_expire_due([KEY], op);
                Ok(())
            });
            assert_eq!(encoded, Ok(()));
            apply(&keyspace, batch, stamp);
            // At time 1 nothing is due, so only a removal changes the length.
            read(&keyspace, "HLEN h", 1, 1)
        };
        assert!(due_keys(99).is_empty() && due_keys(100) == [KEY]);
        assert_eq!([expire_due(99), expire_due(100)], [":2", ":1"]);
        assert!(due_keys(199).is_empty() && due_keys(200) == [KEY]);
        assert_eq!((expire_due(200).as_str(), keyspace.counters().keys), (":0", 0));
    }
}

#[test]
fn a_long_reply_is_built_after_the_lock_is_released() {
    let [keyspace, _] = keyspaces();
    write(&keyspace, &format!("HSET h large {}", "v".repeat(300_000)), 1);
    for request in ["HGET h large", "HVALS h", "HSCAN h 0", "HRANDFIELD h -10000"] {
        assert_eq!(read(&keyspace, request, 1, 1), "job", "{request}");
    }
    assert_eq!(read(&keyspace, "HSTRLEN h large", 1, 1), ":300000");
}
