//! Values that differ between a source and its follower although both got the same writes.

use kvorum_keyspace::rdb::file::payload_of;
use kvorum_keyspace::types::t_digest::Summary;
use kvorum_keyspace::{Collection, CollectionType, Dice, HashSecret, MemberHasher};

use super::*;

fn digest_of<T: CollectionType>(fill: impl FnOnce(&mut T)) -> (Option<u64>, Vec<u8>) {
    let mut value = T::from(Collection::new(T::TYPE, MemberHasher::new(HashSecret([1; 4]))));
    fill(&mut value);
    let payload = payload_of(AnyValue::Collection(value.into()));
    (digest(&payload, Timestamp(0)), payload)
}

#[test]
fn top_k_sketches_are_compared_without_what_chance_decides() {
    let [first, second, wider] = [(1, 4), (2, 4), (1, 5)].map(|(seed, width)| {
        digest_of(|sketch: &mut TopK| {
            let mut dice = Dice::new(seed);
            sketch.create(Dimensions { k: 3, width, depth: 2, decay: 0.9 }, &[]);
            (0..200).for_each(|number| sketch.add(&[number % 17], 3, &mut dice, |_| ()));
        })
    });
    assert!(first.1 != second.1 && first.0 == second.0 && first.0 != wider.0);
}

#[test]
fn t_digests_are_compared_whenever_their_buffers_were_merged() {
    let [unread, read, shorter] = [(500, 500), (500, 7), (499, 500)].map(|(count, between_reads)| {
        digest_of(|digest: &mut TDigest| {
            digest.assign(&Summary::new(10));
            for values in
                (0..count).map(|number| f64::from(number * 37 % 101)).collect::<Vec<_>>().chunks(between_reads)
            {
                digest.add(values);
                digest.assign(&digest.summary().compressed());
            }
        })
    });
    assert!(unread.1 != read.1 && unread.0 == read.0 && unread.0 != shorter.0);
}

#[test]
fn only_a_time_at_which_its_key_expires_passes_for_a_rate_limiter() {
    let payload = b"\x00\x131700000250000000123\x0c\x00checksum";
    assert!(is_limiter_state(payload, Timestamp(1_700_000_250_001)));
    assert!(!is_limiter_state(payload, Timestamp(1_700_000_350_000)));
    assert!(!is_limiter_state(b"\x00\x02hi\x0c\x00checksum", Timestamp(1_700_000_250_001)));
}
