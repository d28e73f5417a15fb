//! Compares filters with the multiset of the items that they were given.

use super::*;
use crate::types::pages::PAGE_BYTES;
use crate::{Collection, Dice, HashSecret, MemberHasher, ValueType};

fn filter_of(dimensions: Dimensions) -> CuckooFilter {
    let mut filter = CuckooFilter::from(Collection::new(ValueType::Cuckoo, MemberHasher::new(HashSecret([1; 4]))));
    filter.create(Header::new(dimensions)).expect("the dimensions are sound");
    filter
}

fn bytes_of(filter: &CuckooFilter) -> Vec<u8> {
    let header = filter.header();
    let pieces = (0..header.layer_count).flat_map(|index| filter.read_layer(index, 0..header.layer_bytes(index)));
    pieces.collect::<Vec<_>>().concat()
}

fn fingerprint(item: usize) -> Fingerprint {
    Fingerprint::of(&item.to_le_bytes())
}

#[test]
#[ignore = "ci"]
fn ci_no_item_is_lost_by_displacement_growth_deletion_or_compaction() {
    let mut has_shrunk = false;
    let mut has_refused = false;
    for seed in 0..16 {
        let mut dice = Dice::new(seed);
        // Buckets of 3 and 255 places cross the borders of pages.
        let bucket_size = [1, 2, 3, 255][dice.below(4)];
        let bucket_count = if bucket_size == 255 { 2 } else { 32 << dice.below(4) };
        // With other expansions, two items can look alike in one layer only, and a deletion may take the wrong one.
        let displacement_count = 1 + dice.below(30) as u16;
        let expansion = dice.below(2) as u16;
        let mut filter = filter_of(Dimensions { bucket_count, bucket_size, displacement_count, expansion });
        let mut items = Vec::new();
        for step in 0..1600 {
            let before = filter.clone();
            let pages_max = filter.compacted_pages_max();
            if items.is_empty() || dice.below(10) < if step < 1000 { 9 } else { 1 } {
                let item = dice.below(2000);
                if filter.insert(fingerprint(item), &mut 0) == Insertion::Inserted {
                    items.push(item);
                } else {
                    has_refused = true;
                    assert!(bytes_of(&filter) == bytes_of(&before), "seed {seed}: a refusal changed the filter");
                }
                assert!(filter.stored_page_count() <= before.stored_page_count() + 1, "seed {seed}");
                continue;
            }
            match dice.below(50) {
                0 => filter.compact(),
                _ => assert!(filter.remove(fingerprint(items.swap_remove(dice.below(items.len())))), "seed {seed}"),
            }
            has_shrunk |= filter.header().layer_count < before.header().layer_count;
            assert!(filter.stored_page_count() <= before.stored_page_count() + pages_max, "seed {seed}");
        }
        assert_eq!(filter.header().item_count, items.len() as u64, "seed {seed}");
        assert_eq!(bytes_of(&filter).iter().filter(|byte| **byte != 0).count(), items.len(), "seed {seed}");
        for copies in items.chunk_by(|left, right| left == right) {
            assert!(filter.count(fingerprint(copies[0])) >= copies.len(), "seed {seed}");
        }
    }
    assert!(has_shrunk && has_refused);
}

#[test]
fn a_compaction_that_runs_out_of_probes_keeps_every_item() {
    let mut filter = filter_of(Dimensions { bucket_count: 256, bucket_size: 2, displacement_count: 5, expansion: 2 });
    assert!((0..700).all(|item| filter.insert(fingerprint(item), &mut 0) == Insertion::Inserted));
    // An empty first layer has the capacity for all that the second one holds.
    filter.write_layer(0, 0, &[0; 512]);
    let kept: Vec<_> = (0..700).filter(|item| filter.contains(fingerprint(*item))).collect();
    let before = bytes_of(&filter);
    filter.compact_from(PROBE_COUNT_MAX - 20);
    assert_eq!(filter.header().layer_count, 2);
    assert_eq!(bytes_of(&filter).iter().zip(before).filter(|(new, old)| *new != old).count(), 2 * 10);
    assert!(kept.iter().all(|item| filter.contains(fingerprint(*item))));
}

#[test]
#[ignore = "ci"]
fn ci_a_filter_stops_growing_at_its_limits() {
    let few = (1 << 29, 2, 2);
    let many = (4, 1, LAYER_COUNT_MAX);
    for (bucket_count, expansion, layer_count) in [few, many] {
        let mut filter = filter_of(Dimensions { bucket_count, bucket_size: 1, displacement_count: 1, expansion });
        let refusal = std::iter::repeat_with(|| filter.insert(fingerprint(1), &mut 0))
            .find(|insertion| *insertion != Insertion::Inserted);
        assert_eq!((refusal, filter.header().layer_count), (Some(Insertion::TooLarge), layer_count));
        assert!(Collection::from(filter).memory_bytes() < 100 * PAGE_BYTES);
    }
}
