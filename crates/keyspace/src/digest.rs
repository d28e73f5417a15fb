//! A number that is the same for two keyspaces with the same keys, values and expiries, whatever their order in memory.
//!
//! For telling replicas that have diverged, not for defence: who chooses the data can make two keyspaces look alike.

use crate::collection::MemberHasher;
use crate::dice::mix;
use crate::storage::Record;
use crate::store::Keyspace;
use crate::terms::{SlotState, Value};
use crate::transfer::SnapshotCapture;

impl Keyspace {
    /// A digest of the owned data, computed bucket by bucket outside the locks. It takes about as long as a snapshot,
    /// and describes a single state only if nothing is applied meanwhile.
    pub fn digest(&self) -> u64 {
        self.begin_snapshot().digest()
    }
}

impl SnapshotCapture<'_> {
    /// § A digest reads a capture. One bucket may hold all keys, and an export of it would make writers copy them all.
    pub fn digest(self) -> u64 {
        self.filter(|export| export.state() == SlotState::Owned).fold(0, |sum, export| {
            let digests =
                export.records().map(|(database, record)| digest_of(record, database, export.member_hasher()));
            digests.fold(sum, u64::wrapping_add)
        })
    }
}

/// A checksum alone is linear: two keys that swapped their values would cancel each other out.
fn digest_of(record: &Record, database: u8, hasher: MemberHasher) -> u64 {
    let traits = record.traits();
    let mut key = crc32fast::Hasher::new();
    key.update(&traits.expire_at.map_or(i64::MIN, |at| at.0).to_le_bytes());
    key.update(&[u8::from(traits.edited) | traits.shape.flags()]);
    key.update(traits.shape.further_number().as_slice());
    key.update(record.key());
    let mut value = crc32fast::Hasher::new();
    match (record.collection(hasher), record.place()) {
        (None, Some(place)) => value = crc32fast::Hasher::new_with_initial(place.crc32),
        (None, None) => match record.value() {
            Value::Slice(bytes) => value.update(bytes),
            Value::Shared(shared) => shared.slices(0..shared.len()).for_each(|slice| value.update(slice)),
        },
        (Some(collection), _) => {
            for (part, tree) in (0u64..).zip(collection.parts()) {
                for element in tree.iter() {
                    value.update(&(part << 56 | element.len() as u64).to_le_bytes());
                    value.update(element);
                }
            }
        }
    }
    mix((u64::from(key.finalize()) << 32 | u64::from(value.finalize())) ^ mix(database.into()))
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::slot::KeySlot;
    use kvorum_runtime::clock::Timestamp;

    use crate::{Applied, HashSecret, Keyspace, Position, SlotState, Value};

    fn digest(secret: u64, records: &[(&str, &[u8], Option<i64>)]) -> u64 {
        let keyspace = Keyspace::new(HashSecret([secret; 4]));
        for (index, (key, value, expire_at)) in records.iter().enumerate() {
            let key_slot = KeySlot::of_key(key.as_bytes());
            keyspace.set_state(key_slot.slot(), SlotState::Owned);
            let applied = keyspace.apply(key_slot, Position { index: index as u64 + 1, op: 0 }, |bucket| {
                bucket.insert(key.as_bytes(), Value::Slice(value), expire_at.map(Timestamp));
            });
            assert!(matches!(applied, Applied::Done(())));
        }
        keyspace.digest()
    }

    #[test]
    fn the_digest_is_that_of_keys_values_and_expiries_in_any_order() {
        let large = vec![7; 100_000];
        let [a, b, c]: [(&str, &[u8], Option<i64>); 3] =
            [("{t}a", b"1", None), ("{t}b", b"2", Some(9)), ("c", &large, None)];
        let same = digest(1, &[a, b, c]);
        assert_eq!(digest(2, &[c, b, a]), same, "another order, in memory too");
        assert_eq!(digest(1, &[("{t}a", b"0", None), a, b, c]), same, "overwritten");
        let mut damaged = large.clone();
        damaged[50_000] ^= 1;
        let others: [&[_]; 6] = [
            &[a, b],
            &[a, b, ("c", &damaged, None)],
            &[a, b, c, ("d", b"", None)],
            &[("{t}a", b"2", None), ("{t}b", b"1", Some(9)), c],
            &[a, ("{t}b", b"2", Some(10)), c],
            &[a, ("{t}b", b"2", None), c],
        ];
        others.iter().for_each(|other| assert_ne!(digest(1, other), same, "{:?}", other.len()));
        assert_eq!(digest(1, &[]), 0);
    }

    #[test]
    fn a_bucket_that_is_read_in_steps_has_the_sum_of_its_keys_digests() {
        let keys: Vec<_> = (0..5).map(|number| format!("{{t}}{number}")).collect();
        let value = vec![7; 200_000];
        let records: Vec<_> = keys.iter().map(|key| (key.as_str(), &value[..], None)).collect();
        let sum = records.iter().map(|record| digest(1, &[*record])).fold(0, u64::wrapping_add);
        assert_eq!(digest(2, &records), sum);
    }
}
