//! Applies ordinary and hostile requests of every write, and compares their allocations with their bounds. Each
//! runs alone, on a scratch keyspace as in a transaction or script, and while a snapshot or backup holds its keys.
//!
//! `KVORUM_ALLOCATION_SEED` selects other combinations of the arguments.

use std::collections::BTreeSet;

use bytes::BytesMut;
use kvorum_keyspace::rdb::{self, Version};
use kvorum_keyspace::{Dice, HashSecret, Keyspace, Lookup, Position, Scratch, SlotState, Time};
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_protocol::{OwnedArgs, Protocol, Reply};
use kvorum_runtime::clock::{Moment, Timestamp};
use kvorum_runtime::meter::PeakSpan;
use kvorum_topology::LATEST_LEVEL;

use super::requests::{REQUESTS, VALUES, choices, expand};
use crate::op::{self, Op};
use crate::spec::SLACK_BYTES;
use crate::{Copies, Forecast, Outline, Precision, Target, WorstCase, key_slot_of, table};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
/// An exact bound may be this many times the real peak, beside this allowance.
const LOOSENESS_MAX: u64 = 6;
const LOOSE_BYTES_MAX: u64 = 24 << 20;
/// What a capture takes to save a short key.
const SAVED_KEY_BYTES: u64 = 128;

struct Replica {
    keyspace: Keyspace,
    position: Position,
}

impl Replica {
    fn new() -> Self {
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
        keyspace.set_spare_bytes(0);
        Self { keyspace, position: Position { index: 1, op: 0 } }
    }

    fn plan(&self, words: &[String]) -> Op {
        let bytes_of = |word: &String| match word.strip_prefix('<').and_then(|word| word.strip_suffix('>')) {
            Some("compressed") => compressed_payload(),
            Some(key) => self.dump(key.as_bytes()),
            None => word.clone().into_bytes(),
        };
        let request = OwnedArgs::from_words(&words.iter().map(bytes_of).collect::<Vec<_>>());
        let args = request.args();
        let mut batch = BytesMut::new();
        let row = table::resolve(&args).expect("the template names a command");
        let key_slot = key_slot_of(row, &args).ok().flatten();
        let target = Target { row, key_slot: key_slot.unwrap_or(KeySlot::of_key(b"t")), is_joint: key_slot.is_none() };
        let code = target.code().expect("the command is a write");
        op::encode(&mut batch, code, target.key_slot, |op| target.plan(&args, Moment::at_wall(NOW), op))
            .expect("it is planned");
        op::decode(&mut batch.freeze()).ok().flatten().expect("it was just encoded")
    }

    /// Says whether the op has succeeded. Hardly any of its reply is built.
    fn apply(&mut self, op: &Op) -> bool {
        let mut reply = Reply::kept_up_to(Protocol::Resp2, 256);
        self.position.op += 1;
        let _ = op::apply(op, self.position, NOW, &self.keyspace, &mut reply);
        !reply.is_error_since(0)
    }

    fn dump(&self, key: &[u8]) -> Vec<u8> {
        let value = self.keyspace.read(KeySlot::of_key(key), |bucket| match bucket.peek(key, Time::new(NOW, NOW)) {
            Lookup::Hit(entry) => entry.any_value(),
            Lookup::Miss | Lookup::Due => panic!("the template dumps a missing key"),
        });
        let (body, version) = rdb::write_value(value, usize::MAX).expect("there is no limit");
        rdb::with_trailer(body, version)
    }
}

/// A string of 5 MB in 57 KB.
fn compressed_payload() -> Vec<u8> {
    const COPY_COUNT: u32 = 19_000;
    let compressed = [&[0, b'x'][..], &[0xE0, 255, 0].repeat(COPY_COUNT as usize)].concat();
    let lengths =
        [compressed.len() as u32, 1 + 264 * COPY_COUNT].map(|length| [&[0x80][..], &length.to_be_bytes()].concat());
    rdb::with_trailer([&[0, 0xC3][..], &lengths.concat(), &compressed].concat(), Version::REDIS_4_0)
}

/// Adds to `faults` what is wrong with the bounds of the template's requests. Says whether they all succeeded.
fn check(template: &str, values: &[Op], faults: &mut Vec<String>) -> bool {
    let mut replica = Replica::new();
    let mut has_succeeded = true;
    assert!(values.iter().all(|op| replica.apply(op)), "a value was not stored");
    let requests = expand(template);
    // A payload is dumped when its request has its turn, so such a request is bounded only then.
    let ops: Vec<Op> =
        requests.iter().take_while(|words| words[0] != "RESTORE").map(|words| replica.plan(words)).collect();
    let mut forecast = Forecast::new(LATEST_LEVEL, []);
    let foreseen: Vec<WorstCase> = ops.iter().map(|op| forecast.add(Outline::of(op), &replica.keyspace)).collect();
    let mut ahead = WorstCase::default();
    let whole = PeakSpan::begin();
    for (index, words) in requests.iter().enumerate() {
        let op = ops.get(index).cloned().unwrap_or_else(|| replica.plan(words));
        let [quick, exact] = [Precision::Quick, Precision::Exact { bytes_max: 1 << 30 }]
            .map(|precision| Forecast::new(LATEST_LEVEL, []).add_next(Outline::of(&op), &replica.keyspace, precision));
        let kept_ahead = whole.net_bytes();
        let measurement = PeakSpan::begin();
        has_succeeded &= replica.apply(&op);
        let peak_bytes = measurement.peak_bytes();
        let kept_bytes = measurement.net_bytes();
        for (name, bound) in [("quick", quick), ("exact", exact)] {
            if peak_bytes > bound.bytes() || kept_bytes > bound.kept_bytes + bound.shared_bytes + SLACK_BYTES {
                faults.push(format!("{template}: peak {peak_bytes} and kept {kept_bytes} exceed the {name} {bound:?}"));
            }
        }
        if exact.bytes() > LOOSENESS_MAX * peak_bytes + LOOSE_BYTES_MAX {
            faults.push(format!("{template}: peak {peak_bytes} is far below the exact {exact:?}"));
        }
        if let Some(next) = foreseen.get(index) {
            ahead = ahead.then(*next);
            if kept_ahead + peak_bytes > ahead.bytes() {
                faults.push(format!("{template}: {kept_ahead} and peak {peak_bytes} exceed the foreseen {ahead:?}"));
            }
        }
    }
    has_succeeded
}

/// Like [`check`], while others hold the values. The requests run on a scratch keyspace, and then beside a capture.
fn check_shared(template: &str, values: &[Op], faults: &mut Vec<String>) {
    let mut replica = Replica::new();
    assert!(values.iter().all(|op| replica.apply(op)), "a value was not stored");
    let mut scratch = Scratch::new(&replica.keyspace);
    let _capture = replica.keyspace.begin_snapshot_of_now();
    for words in expand(template) {
        let op = replica.plan(&words);
        let outline = Outline::of(&op);
        replica.position.op += 1;
        scratch.clear(&replica.keyspace);
        scratch.load_key_slot(&replica.keyspace, op.key_slot).expect("all slots are owned");
        for (form, keyspace) in [("on a scratch keyspace", scratch.keyspace()), ("beside a capture", &replica.keyspace)]
        {
            let precision = Precision::Exact { bytes_max: 1 << 30 };
            let worst_case = Forecast::new(LATEST_LEVEL, []).add_next(outline, keyspace, precision);
            let copied_bytes = Copies::of([outline], keyspace, NOW, precision).bytes();
            let table_bytes = keyspace.copied_table_bytes();
            let span = PeakSpan::begin();
            let _ = op::apply(&op, replica.position, NOW, keyspace, &mut Reply::discard());
            // The holders of sub-tables and of saved records pay for those.
            let saved_bytes = outline.possible_keys().count() as u64 * SAVED_KEY_BYTES;
            let held_bytes = 2 * (keyspace.copied_table_bytes() - table_bytes) + saved_bytes;
            let bytes = span.peak_bytes();
            if bytes > worst_case.bytes() + copied_bytes + held_bytes && !outline.concerns_all_keys() {
                faults.push(format!(
                    "{template}: peak {bytes} {form} exceeds {copied_bytes} for copies and {worst_case:?}"
                ));
            }
        }
    }
}

#[test]
fn a_search_around_a_member_that_is_being_added_is_bounded_by_that_members_neighbours() {
    let mut replica = Replica::new();
    let fill = replica.plan(&expand("GEOADD @g *30000(13.# 38.# p#)")[0]);
    assert!(replica.apply(&fill));
    // Not the kept bytes, which depend on the longest element that any test of this process has stored.
    let working_bytes = |place: &str| {
        let template = format!("GEOADD @g {place} new ; GEOSEARCHSTORE @new @g FROMMEMBER new BYRADIUS 200 km");
        let mut forecast = Forecast::new(LATEST_LEVEL, []);
        let requests = expand(&template);
        let ops: Vec<Op> = requests.iter().map(|words| replica.plan(words)).collect();
        ops.iter().map(|op| forecast.add(Outline::of(op), &replica.keyspace).working_bytes).sum::<u64>()
    };
    let remote_bytes = working_bytes("-70 -30");
    let crowded_bytes = working_bytes("13 38");
    assert!(remote_bytes + 30_000 * 64 < crowded_bytes, "{remote_bytes} and {crowded_bytes}");
}

fn check_all(name: &str) {
    let seed = std::env::var("KVORUM_ALLOCATION_SEED").map_or(1, |seed| seed.parse().expect("the seed is a number"));
    let templates =
        |table: &[(&str, &'static [&'static str])]| table.iter().find(|(of, _)| *of == name).expect("known").1;
    let mut dice = Dice::new(seed);
    let empty = Replica::new();
    let values: Vec<Op> =
        templates(VALUES).iter().flat_map(|one| expand(one)).map(|words| empty.plan(&words)).collect();
    let mut faults = Vec::new();
    for template in templates(REQUESTS) {
        let chosen = choices(template, &mut dice);
        chosen.iter().for_each(|chosen| check_shared(chosen, &values, &mut faults));
        if chosen.iter().filter(|chosen| check(chosen, &values, &mut faults)).count() == 0 {
            faults.push(format!("{template}: only errors, which prove nothing"));
        }
    }
    assert!(faults.is_empty(), "with KVORUM_ALLOCATION_SEED={seed}:\n{}", faults.join("\n"));
}

#[test]
fn the_copies_of_a_moved_value_are_those_of_the_ops_that_follow_it() {
    let mut replica = Replica::new();
    let plan =
        |replica: &Replica, request: &str| replica.plan(&request.split(' ').map(str::to_owned).collect::<Vec<_>>());
    let members: Vec<_> = (0..20_000).map(|number| format!("{number} {number:0100}")).collect();
    assert!(replica.apply(&plan(&replica, &format!("ZADD a {}", members.join(" ")))));
    // The last request goes to `database`.
    let copied_bytes = |requests: &str, database: u8| {
        let mut ops: Vec<_> = requests.split("; ").map(|request| plan(&replica, request)).collect();
        ops.last_mut().expect("there is a request").database = database;
        Copies::of(ops.iter().map(Outline::of), &replica.keyspace, NOW, Precision::Quick).bytes()
    };
    let whole_bytes = copied_bytes("ZREMRANGEBYRANK a 0 5000", 0);
    assert!(whole_bytes > 2 << 20);
    for (moves, name, database) in [
        ("RENAME a b", "b", 0),
        ("RENAME a b; RENAMENX b c", "c", 0),
        ("COPY a b", "b", 0),
        ("COPY a b DB 1", "b", 1),
        ("MOVE a 1", "a", 1),
        ("SWAPDB 0 1", "a", 1),
    ] {
        assert!(copied_bytes(&format!("{moves}; SET other 1"), 0) < whole_bytes / 4, "{moves}");
        assert!(copied_bytes(&format!("{moves}; EXPIRE {name} 9"), database) < whole_bytes / 4, "{moves}");
        assert!(copied_bytes(&format!("{moves}; ZREMRANGEBYRANK {name} 0 5000"), database) >= whole_bytes, "{moves}");
    }
}

#[test]
fn every_write_of_the_table_is_driven() {
    let templates = REQUESTS.iter().flat_map(|(_, templates)| templates.iter());
    let chosen = templates.flat_map(|template| choices(template, &mut Dice::new(1)));
    let mut driven = BTreeSet::new();
    for template in chosen {
        for words in template.split("; ").map(|request| request.split(' ').collect::<Vec<_>>()) {
            driven.extend([words[0].to_lowercase(), words[..2].join("|").to_lowercase()]);
        }
    }
    let writes = table::rows_and_subcommands().filter(|row| row.run.plan().is_some());
    let missing: Vec<_> = writes.map(|row| row.name).filter(|name| !driven.contains(*name)).collect();
    assert!(missing.is_empty(), "add requests for {missing:?}");
}

#[test]
#[ignore = "long"]
fn writes_of_strings_stay_within_their_bounds() {
    check_all("string");
}

#[test]
#[ignore = "long"]
fn writes_of_lists_stay_within_their_bounds() {
    check_all("list");
}

#[test]
#[ignore = "long"]
fn writes_of_hashes_stay_within_their_bounds() {
    check_all("hash");
}

#[test]
#[ignore = "long"]
fn writes_of_sets_stay_within_their_bounds() {
    check_all("set");
}

#[test]
#[ignore = "long"]
fn writes_of_sorted_sets_stay_within_their_bounds() {
    check_all("zset");
}

#[test]
#[ignore = "long"]
fn writes_of_places_stay_within_their_bounds() {
    check_all("geo");
}

#[test]
#[ignore = "long"]
fn writes_of_streams_stay_within_their_bounds() {
    check_all("stream");
}

#[test]
#[ignore = "long"]
fn writes_of_top_k_sketches_and_t_digests_stay_within_their_bounds() {
    check_all("top-k");
    check_all("t-digest");
}

#[test]
#[ignore = "long"]
fn writes_of_bloom_filters_stay_within_their_bounds() {
    check_all("bloom");
}

#[test]
#[ignore = "long"]
fn writes_of_cuckoo_filters_stay_within_their_bounds() {
    check_all("cuckoo");
}

#[test]
#[ignore = "long"]
fn writes_of_count_min_sketches_stay_within_their_bounds() {
    check_all("count-min");
}

#[test]
#[ignore = "long"]
fn writes_of_vector_sets_stay_within_their_bounds() {
    check_all("vector_set");
}

#[test]
#[ignore = "long"]
fn writes_of_time_series_stay_within_their_bounds() {
    check_all("series");
}

#[test]
#[ignore = "long"]
fn writes_of_documents_stay_within_their_bounds() {
    check_all("json");
}
