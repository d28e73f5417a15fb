//! T-digests compared with sorted lists of their observations.

use super::*;
use crate::{Collection, Dice, HashSecret, MemberHasher, ValueType};

const SEED: u64 = 73;

fn digest_of(compression: u32, values: &[f64]) -> TDigest {
    let mut digest = TDigest::from(Collection::new(ValueType::TDigest, MemberHasher::new(HashSecret([1; 4]))));
    digest.assign(&Summary::new(compression));
    values.chunks(37).for_each(|values| digest.add(values));
    digest
}

#[test]
fn estimates_are_near_the_true_ranks_also_after_a_merge() {
    let mut dice = Dice::new(SEED);
    let shapes: [fn(f64) -> f64; 3] = [|x| x, |x| (x * 20.0).exp(), |x| (x - 0.5).powi(3)];
    for shape in shapes {
        let mut values: Vec<f64> = (0..20_000).map(|_| shape(dice.roll() as f64 / u64::MAX as f64)).collect();
        let whole = digest_of(100, &values).summary();
        let mut merged = Summary::new(100);
        values.chunks(1500).for_each(|part| merged.absorb(digest_of(200, part).summary()));
        values.sort_by(f64::total_cmp);
        for distribution in [whole, merged].map(Distribution::of) {
            assert_eq!([distribution.min, distribution.max, distribution.total], [values[0], values[19_999], 20_000.0]);
            for rank in [0, 1, 20, 200, 2000, 10_000, 18_000, 19_800, 19_980, 19_999] {
                let fraction = (rank as f64 + 0.5) / 20_000.0;
                let error_max = 0.3 * fraction * (1.0 - fraction) + 0.0001;
                let estimate = distribution.quantile(fraction);
                let true_fraction = values.partition_point(|value| *value < estimate) as f64 / 20_000.0;
                assert!((true_fraction - fraction).abs() < error_max, "seed {SEED}: {true_fraction} at {rank}");
                let found = distribution.fraction_below(values[rank]);
                assert!((found - fraction).abs() < error_max, "seed {SEED}: {found} at {rank}");
            }
            let mean = values.iter().sum::<f64>() / 20_000.0;
            assert!((distribution.trimmed_mean([0.0, 1.0]) - mean).abs() < 1e-9 * mean.abs().max(1.0));
        }
    }
}

#[test]
fn extreme_values_and_weights_leave_few_sorted_and_finite_centroids() {
    let mut dice = Dice::new(SEED);
    let choices = [f64::MIN, -1e300, -0.0, 0.0, 5e-324, 1.0, 1e300, f64::MAX];
    for compression in [1, 2, 3, 10, 100] {
        let mut values = || (0..300).map(|_| choices[dice.below(choices.len())]).collect::<Vec<_>>();
        let mut summary = digest_of(compression, &values()).summary();
        while summary.figures.weight() < WEIGHT_MAX / 2 {
            summary.absorb(summary.clone());
            summary.absorb(digest_of(compression, &values()).summary());
            let Summary { figures, centroids } = summary.clone().compressed();
            assert!(centroids.len() < figures.capacity(), "{} at {compression}", centroids.len());
            assert!(centroids.is_sorted_by_key(|centroid| centroid.mean));
            assert!(centroids.iter().all(|centroid| centroid.mean.is_finite()));
            assert_eq!(centroids.iter().map(|centroid| centroid.weight).sum::<u64>(), figures.weight());
            let distribution = Distribution::of(summary.clone());
            assert!([0.0, 0.001, 0.3, 0.5, 0.999, 1.0].map(|fraction| distribution.quantile(fraction)).is_sorted());
            assert!(choices.iter().all(|value| (0.0..=1.0).contains(&distribution.fraction_below(*value))));
        }
    }
}

#[test]
fn centroids_that_the_compression_would_keep_apart_still_fit_the_capacity() {
    let weights = (0..7).chain((0..7).rev()).map(|power| 1 << (10 * power)).chain([1; 2]);
    let weights = [1].into_iter().chain(weights);
    let centroids: Vec<_> = weights.zip(0..).map(|(weight, mean)| Centroid { mean: mean.into(), weight }).collect();
    let buffered_weight = centroids.iter().map(|centroid| centroid.weight).sum();
    let summary = Summary { figures: Figures { buffered_weight, ..Figures::new(1) }, centroids }.compressed();
    assert!(!summary.figures.is_full_at(summary.centroids.len()), "{}", summary.centroids.len());
}
