//! Adds figures up by key prefix, in bounded memory. Pure.
//!
//! A prefix ends with a separator. Which prefixes matter is not known in advance: `user:42:` may be one of millions, or
//! a tenant that fills the cache. So a key counts for its longest prefix, and a prefix with a small share of every
//! figure is *folded* into the next shorter one. What is left are the hierarchical heavy hitters of Cormode and others.
//!
//! § Folding keeps the totals. Each key counts in exactly one row, at worst in that of the empty prefix.

use std::collections::BTreeMap;

use kvorum_keyspace::Activity;
use serde::{Deserialize, Serialize};

const SEPARATORS: &[u8] = b":/|#.";
const PREFIX_BYTES_MAX: usize = 126;
const SEGMENT_COUNT_MAX: usize = 6;
/// With so many prefixes, three quarters of them are folded.
const PREFIX_COUNT_MAX: usize = 4096;
const FIGURE_COUNT: usize = 2 + Activity::ALL.len();
/// A figure with a lower total is taken to have this one, so that a handful of events makes no prefix stand out.
const TOTAL_MIN: u64 = 1000;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Figure {
    Keys,
    Bytes,
    Events(Activity),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sums([u64; FIGURE_COUNT]);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Prefixes(BTreeMap<Vec<u8>, Sums>);

impl Figure {
    fn index(self) -> usize {
        match self {
            Self::Keys => 0,
            Self::Bytes => 1,
            Self::Events(activity) => 2 + activity as usize,
        }
    }
}

impl Sums {
    pub fn get(&self, figure: Figure) -> u64 {
        self.0[figure.index()]
    }

    fn add(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, more)| *sum = sum.saturating_add(more));
    }

    /// The largest share that one of the figures has of its total.
    fn share_of(&self, totals: &Self) -> f64 {
        let shares = self.0.iter().zip(totals.0).map(|(sum, total)| *sum as f64 / total.max(TOTAL_MIN) as f64);
        shares.fold(0.0, f64::max)
    }
}

impl Prefixes {
    /// The most memory that they take. Derived: a row's name, its sums and its place in a half-empty tree node.
    pub const BYTES_MAX: usize = PREFIX_COUNT_MAX * (PREFIX_BYTES_MAX + 2 * size_of::<(Vec<u8>, Sums)>());

    /// The longest prefix of a key.
    pub fn of_key(key: &[u8]) -> &[u8] {
        let ends = key.iter().take(PREFIX_BYTES_MAX).enumerate().filter(|(_, byte)| SEPARATORS.contains(byte));
        &key[..ends.take(SEGMENT_COUNT_MAX).last().map_or(0, |(at, _)| at + 1)]
    }

    pub fn add(&mut self, key: &[u8], figures: &[(Figure, u64)]) {
        let mut sums = Sums::default();
        figures.iter().for_each(|(figure, amount)| sums.0[figure.index()] = *amount);
        self.add_sums(Self::of_key(key), sums);
    }

    /// Adds `other`, whose figures are multiplied by `factor`.
    pub fn merge(&mut self, other: Self, factor: f64) {
        for (prefix, sums) in other.0 {
            self.add_sums(&prefix, Sums(sums.0.map(|sum| (sum as f64 * factor).round() as u64)));
        }
    }

    /// Folds prefixes until at most `count_max` are left, and all of them have at least `share_min` of some figure.
    /// The empty prefix is never folded, and comes on top.
    pub fn fold(&mut self, count_max: usize, mut share_min: f64) {
        let totals = self.totals();
        loop {
            // A longer prefix sorts behind its shorter ones, so a prefix has got all it will get when its turn comes.
            let mut kept = BTreeMap::new();
            while let Some((prefix, sums)) = self.0.pop_last() {
                match prefix.split_last() {
                    Some((_, start)) if sums.share_of(&totals) < share_min => {
                        self.0.entry(Self::of_key(start).to_vec()).or_default().add(sums);
                    }
                    Some(_) | None => drop(kept.insert(prefix, sums)),
                }
            }
            self.0 = kept;
            if self.0.keys().filter(|prefix| !prefix.is_empty()).count() <= count_max {
                return;
            }
            share_min *= 1.5;
        }
    }

    /// The rows with the largest share of any figure come first.
    pub fn ranked(self) -> Vec<(Vec<u8>, Sums)> {
        let totals = self.totals();
        let mut rows: Vec<_> = self.0.into_iter().collect();
        rows.sort_by(|a, b| b.1.share_of(&totals).total_cmp(&a.1.share_of(&totals)));
        rows
    }

    fn add_sums(&mut self, prefix: &[u8], sums: Sums) {
        if let Some(known) = self.0.get_mut(prefix) {
            return known.add(sums);
        }
        self.0.insert(prefix.to_vec(), sums);
        if self.0.len() >= PREFIX_COUNT_MAX {
            self.fold(PREFIX_COUNT_MAX / 4, 2.0 / PREFIX_COUNT_MAX as f64);
        }
    }

    fn totals(&self) -> Sums {
        let mut totals = Sums::default();
        self.0.values().for_each(|sums| totals.add(*sums));
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_at_the_last_separator_within_the_limits() {
        let long = [&b"a:"[..], &[b'x'; 200], b":b"].concat();
        for (key, prefix) in [
            (&b"plain"[..], &b""[..]),
            (b"user:42:name", b"user:42:"),
            (b":1:views.cache/x", b":1:views.cache/"),
            (b"a:b:c:d:e:f:g:h", b"a:b:c:d:e:f:"),
            (&long, b"a:"),
        ] {
            assert_eq!(Prefixes::of_key(key), prefix);
        }
    }

    #[test]
    fn heavy_prefixes_stay_at_any_depth_and_the_totals_are_kept() {
        let mut prefixes = Prefixes::default();
        let misses = Figure::Events(Activity::Miss);
        for number in 0..40_000 {
            let key = match number % 8 {
                0..4 => format!("app:user:{number}:name"),
                4 | 5 => format!("app:user:7:cart:{number}"),
                6 => format!("{number}:x"),
                _ => format!("page/{number}/{number}/body"),
            };
            prefixes.add(key.as_bytes(), &[(Figure::Keys, 1)]);
            assert!(prefixes.0.len() < PREFIX_COUNT_MAX);
        }
        prefixes.add(b"gone:1", &[(misses, 5000)]);
        prefixes.fold(20, 0.01);
        let rows = prefixes.ranked();
        let shown = |(prefix, sums): &(Vec<u8>, Sums)| {
            format!("{} {} {}", prefix.escape_ascii(), sums.get(Figure::Keys), sums.get(misses))
        };
        let expected = ["gone: 0 5000", "app:user: 20000 0", "app:user:7:cart: 10000 0", " 5000 0", "page/ 5000 0"];
        assert_eq!(rows.iter().map(shown).collect::<Vec<_>>(), expected);
    }
}
