//! Loops over the command table, and checks that a request and its logged op are split as the row says.

use bytes::BytesMut;
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_runtime::clock::{Moment, Timestamp};

use crate::spec::{Row, encode, key_slots_of};
use crate::{Outline, Target, table};

/// A request of each command that can be split, and its part for the key slots of `a` and `c`.
const SPLIT: [(&str, &str); 13] = [
    ("mget a b c a", "mget a c a"),
    ("exists b a c", "exists a c"),
    ("touch a c b", "touch a c"),
    ("del a b c", "del a c"),
    ("unlink c b a", "unlink c a"),
    ("mset a b b a c 3", "mset a b c 3"),
    ("msetex 3 a 1 b 2 c 3", "msetex 2 a 1 c 3"),
    ("msetex 4 b 0 a NX c XX a 1 EX 9", "msetex 3 a NX c XX a 1 EX 9"),
    ("msetex 3 a 1 b 2 c 3 KEEPTTL", "msetex 2 a 1 c 3 KEEPTTL"),
    // Each part fails as the whole does.
    ("msetex 3 a 1 c 2 b 3 a 4", "msetex 2 a 1 c 2 a 4"),
    ("json.mget a b c b", "json.mget a c b"),
    ("json.mset a $ 1 b $ 2 c $ 3 a $.x 4", "json.mset a $ 1 c $ 3 a $.x 4"),
    ("ts.madd a 1 2 b 3 4 c 5 6", "ts.madd a 1 2 c 5 6"),
];
/// The options of these requests make their keys depend on each other.
const CONDITIONAL: [&str; 3] =
    ["msetex 3 a 1 b 2 c 3 NX", "msetex 3 a 1 b 2 c 3 xx KEEPTTL", "msetex 3 a 1 b 2 c 3 PXAT 9 nx"];

#[test]
fn each_row_splits_its_requests_and_divides_its_ops_as_it_says() {
    let key_slots = key_slots_of_part();
    for row in table::rows_and_subcommands() {
        let examples: Vec<_> = SPLIT.iter().filter(|(whole, _)| whole.split(' ').next() == Some(row.name)).collect();
        assert_eq!(row.split.is_some(), !examples.is_empty(), "{}", row.name);
        for (whole, expected) in examples {
            let split = row.split.unwrap();
            let request = request(whole);
            let args = request.args();
            assert!(split.allows(&args) && split.has_whole_keys(&args), "{whole}");
            let places = split.key_places_by(&args, |key_slot| key_slots.contains(&key_slot)).remove(&true).unwrap();
            let part = split.with_keys(&args, places.into_iter(), |words| words.join(&b' '));
            assert_eq!(String::from_utf8_lossy(&part), *expected);
            if row.run.plan().is_some() {
                let expected_op = row.is_divisible.then(|| joint_op(row, &self::request(expected).args()));
                assert_eq!(divided(&joint_op(row, &args)), expected_op, "{whole}");
            }
        }
    }
}

#[test]
fn the_op_of_a_write_that_needs_all_its_keys_is_never_divided() {
    let others = ["msetnx a 1 b 2 c 3", "json.mset a $ 1 b $ 2 c $ 3", "sunionstore a b c", "pfmerge a b c"];
    for line in CONDITIONAL.into_iter().chain(others) {
        let request = request(line);
        let row = table::resolve(&request.args()).unwrap();
        assert_eq!(divided(&joint_op(row, &request.args())), None, "{line}");
    }
}

#[test]
fn a_request_with_a_condition_or_with_long_options_is_not_split() {
    let long = format!("msetex 2 a 1 b 2{}", " KEEPTTL".repeat(40));
    for line in CONDITIONAL.into_iter().chain([long.as_str()]) {
        let request = request(line);
        assert!(!table::resolve(&request.args()).unwrap().split.unwrap().allows(&request.args()), "{line}");
    }
}

fn request(line: &str) -> OwnedArgs {
    OwnedArgs::from_words(&line.split(' ').collect::<Vec<_>>())
}

fn key_slots_of_part() -> [KeySlot; 2] {
    let mut key_slots = [KeySlot::of_key(b"a"), KeySlot::of_key(b"c")];
    key_slots.sort_unstable();
    key_slots
}

fn joint_op(row: &'static Row, args: &Args<'_>) -> BytesMut {
    let target = Target { row, key_slot: key_slots_of(row, args).unwrap()[0], is_joint: true };
    let mut op = BytesMut::new();
    let encoded = encode(&mut op, target.code().unwrap(), target.key_slot, |writer| {
        writer.set_database(3);
        target.plan(args, Moment::at_wall(Timestamp(1)), writer)
    });
    encoded.map(|()| op).unwrap()
}

fn divided(op: &[u8]) -> Option<BytesMut> {
    Outline::all(op).next().unwrap().part(&key_slots_of_part())
}
