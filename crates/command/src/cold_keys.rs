//! Which stored strings an op reads. Any other op is *blind*, and works on a stub as it is.
//!
//! A wrong answer here changes no result, since a record reads its own string if need be. That would stall a worker,
//! which the transcripts on cold strings detect.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kvorum_keyspace::{Keyspace, Picked};

use crate::families::{SET_IF, SET_IF_EQUAL, set_returns_old_value};
use crate::outline::Outline;
use crate::spec::{Category, Mark, OpCode, Row};
use crate::table;

static READS_STRINGS: LazyLock<[bool; OpCode::COUNT]> =
    LazyLock::new(|| std::array::from_fn(|code| table::row_of(OpCode(code as u16)).is_some_and(reads_strings)));

/// Collects stubs, each once.
pub struct NeededStubs<'a> {
    keyspace: &'a Keyspace,
    keys: BTreeSet<Vec<u8>>,
    pub stubs: Vec<Picked>,
    /// The length of their strings.
    pub bytes: usize,
}

impl<'a> NeededStubs<'a> {
    pub fn new(keyspace: &'a Keyspace) -> Self {
        Self { keyspace, keys: BTreeSet::new(), stubs: Vec::new(), bytes: 0 }
    }

    pub fn add_op(&mut self, op: Outline<'_>) {
        read_keys(op).for_each(|key| self.add(key));
    }

    /// § In all databases, since an op ahead may move the key or swap its database.
    pub fn add(&mut self, key: &[u8]) {
        let before = self.stubs.len();
        if !self.keys.contains(key) {
            self.keyspace.pick_stubs(key, &mut self.stubs);
        }
        if self.stubs.len() > before {
            self.keys.insert(key.to_vec());
            self.bytes += self.stubs[before..].iter().map(Picked::value_len).sum::<usize>();
        }
    }
}

/// The words that may be keys whose strings the op reads. SORT fetches what its patterns find by itself.
pub fn read_keys(op: Outline<'_>) -> impl Iterator<Item = &[u8]> {
    let count = match op.header.code {
        OpCode::SET => usize::from(set_returns_old_value(op.body)),
        SET_IF | SET_IF_EQUAL => 1,
        code if READS_STRINGS.get(usize::from(code.0)) == Some(&true) => usize::MAX,
        _ => 0,
    };
    op.possible_keys().take(count)
}

fn reads_strings(row: &Row) -> bool {
    let is_of_strings =
        [Category::String, Category::Bitmap, Category::HyperLogLog].iter().any(|own| row.categories.contains(own));
    row.is(Mark::ReadsStrings) || (is_of_strings && !row.is(Mark::IgnoresStrings))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kvorum_keyspace::{HashSecret, Position, SlotState, Value};
    use kvorum_protocol::OwnedArgs;
    use kvorum_protocol::slot::KeySlot;
    use kvorum_runtime::clock::{Moment, Timestamp};
    use kvorum_runtime::planted::{Bug, plant};
    use kvorum_topology::LATEST_LEVEL;

    use super::*;
    use crate::{Forecast, WorstCase, op};

    /// The worst case of an entry on a leader that has the megabyte at `k` in memory, in whole megabytes.
    fn peak_megabytes(requests: &[&str]) -> u64 {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let key_slot = KeySlot::of_key(b"k");
        let mut ops = BytesMut::new();
        keyspace.set_state(key_slot.slot(), SlotState::Owned);
        keyspace.set_any_replica_spills(true);
        let position = Position { index: 1, op: 0 };
        let value = vec![1; 1 << 20];
        let _ = keyspace.apply(key_slot, position, |bucket| bucket.insert(b"k", Value::Slice(&value), None));
        for request in requests {
            let args = OwnedArgs::from_words(&request.split(' ').collect::<Vec<_>>());
            let (code, plan) = table::resolve(&args.args()).ok().and_then(|row| row.run.plan()).expect("a write");
            op::encode(&mut ops, code, key_slot, |op| plan(&args.args(), Moment::at_wall(Timestamp(1)), op))
                .expect("it is valid");
        }
        let mut forecast = Forecast::new(LATEST_LEVEL, []);
        Outline::all(&ops).map(|op| forecast.add(op, &keyspace)).fold(WorstCase::default(), WorstCase::then).bytes()
            >> 20
    }

    #[test]
    fn a_peak_includes_once_each_string_that_a_follower_may_have_to_fetch() {
        let reading = ["APPEND k x", "SET k v GET", "SET k v IFEQ w", "GETDEL k", "RENAME k {k}2", "INCR k"];
        assert_eq!(reading.map(|request| peak_megabytes(&[request])), [1; 6]);
        assert_eq!(peak_megabytes(&reading), 1);
        assert_eq!(peak_megabytes(&["SET k v NX", "MSET k v", "DEL k", "EXPIRE k 1", "LPUSH k v"]), 0);
        plant(Some(Bug::BoundWithoutFetch));
        assert_eq!(peak_megabytes(&reading), 0);
        plant(None);
    }
}
