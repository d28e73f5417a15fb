//! `--list-prefixes`: the largest key prefixes of a source, from which an operator chooses the value of `--spread`.
//!
//! A key counts towards each of its beginnings that ends in a separator. Memory is bounded as in the Space-Saving
//! algorithm, so a prefix may lack up to 0.025 % of the source's bytes.

use std::cmp::Reverse;
use std::collections::HashMap;

use indicatif::{HumanBytes, HumanCount};
use kvorum_keyspace::rdb::file::{Record, shown_key};

use super::dump::Dump;
use super::error::TransferError;

const SEPARATORS: &[u8] = b":-_./|#";
const LEVEL_COUNT_MAX: usize = 8;
const PREFIX_BYTES_MAX: usize = 80;
const TRACKED_COUNT_MAX: usize = 1 << 16;
const ROW_COUNT_MAX: usize = 30;
const LEGEND: &str = "\nA prefix includes the longer ones that begin with it. BYTES counts names and values, which \
    take more in memory.\nEXPIRING is the share of keys with an expiry. Give only prefixes of caches to --spread.\n";

#[derive(Default)]
struct Census {
    all: Figures,
    prefixes: HashMap<Vec<u8>, Figures>,
    /// No prefix that was forgotten had more bytes.
    forgotten_bytes_max: u64,
}

#[derive(Default)]
struct Figures {
    keys: u64,
    bytes: u64,
    expiring_keys: u64,
    /// The most bytes that the prefix may have had before it was tracked.
    missed_bytes_max: u64,
}

/// Returns the text to print. Keys that are due count too, so that an old dump still shows its cache.
pub(super) fn list_prefixes(dumps: &[Dump]) -> Result<String, TransferError> {
    let mut census = Census::default();
    for dump in dumps {
        dump.read("counting", |record| {
            if let Record::Key(key) = record {
                census.add(&key.name, key.expanded_bytes, key.expire_at.is_some());
            }
            Ok(())
        })?;
    }
    let rows = census.largest().into_iter().map(|(prefix, figures)| census.row(&shown_key(prefix), figures));
    let all = census.row("all keys", &census.all);
    let rows = rows.collect::<String>();
    Ok(format!("{:>13}  {:>11}  {:>6}  EXPIRING  PREFIX\n{all}{rows}{LEGEND}", "KEYS", "BYTES", "SHARE"))
}

impl Census {
    fn add(&mut self, key: &[u8], value_bytes: u64, has_expiry: bool) {
        let count = |figures: &mut Figures| {
            figures.keys += 1;
            figures.bytes = figures.bytes.saturating_add(value_bytes).saturating_add(key.len() as u64);
            figures.expiring_keys += u64::from(has_expiry);
        };
        count(&mut self.all);
        // A leading separator ends no prefix, and a doubled separator ends only one.
        let is_end = |at: &usize| SEPARATORS.contains(&key[*at]) && key.get(at + 1) != Some(&key[*at]);
        for end in (1..key.len().min(PREFIX_BYTES_MAX)).filter(is_end).take(LEVEL_COUNT_MAX) {
            let new = Figures { missed_bytes_max: self.forgotten_bytes_max, ..Figures::default() };
            count(self.prefixes.entry(key[..=end].to_vec()).or_insert(new));
        }
        if self.prefixes.len() >= TRACKED_COUNT_MAX {
            let bound_of = |figures: &Figures| figures.bytes.saturating_add(figures.missed_bytes_max);
            let mut bounds: Vec<u64> = self.prefixes.values().map(bound_of).collect();
            bounds.sort_unstable();
            let median = bounds[bounds.len() / 2];
            self.prefixes.retain(|_, figures| bound_of(figures) > median);
            self.forgotten_bytes_max = median;
        }
    }

    /// The prefixes with at least a thousandth of the keys or of the bytes, the largest first.
    ///
    /// Separators other than the colon also occur inside names and ids. A prefix that ends in such a separator is left
    /// out if it has a single key, or the same keys as a longer prefix.
    fn largest(&self) -> Vec<(&[u8], &Figures)> {
        let mut rows: Vec<_> = self.prefixes.iter().map(|(prefix, figures)| (&prefix[..], figures)).collect();
        rows.retain(|(_, figures)| figures.bytes > self.all.bytes / 1000 || figures.keys > self.all.keys / 1000);
        rows.sort_unstable_by_key(|&(prefix, figures)| (Reverse(figures.bytes), prefix));
        let has_longer = |prefix: &[u8], keys: u64| {
            rows.iter().any(|&(other, figures)| figures.keys == keys && other != prefix && other.starts_with(prefix))
        };
        let shown = rows.iter().copied().filter(|&(prefix, figures)| {
            prefix.ends_with(b":") || (figures.keys > 1 && !has_longer(prefix, figures.keys))
        });
        shown.take(ROW_COUNT_MAX).collect()
    }

    fn row(&self, name: &str, figures: &Figures) -> String {
        let percent = |part: u64, whole: u64| 100.0 * part as f64 / whole.max(1) as f64;
        let keys = HumanCount(figures.keys).to_string();
        let bytes = HumanBytes(figures.bytes).to_string();
        let share = percent(figures.bytes, self.all.bytes);
        let expiring = percent(figures.expiring_keys, figures.keys);
        format!("{keys:>13}  {bytes:>11}  {share:>5.1}%  {expiring:>7.1}%  {name}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefixes_of_popular_libraries_are_listed_without_their_ids() {
        for (patterns, expected) in [
            ("cache:N plainN", "cache:"),
            (":1:keyN site:1:keyN", "site: site:1: :1:"),
            ("bull:queue:N bull:queue:N:logs", "bull: bull:queue:"),
            ("celery-task-meta-N-4f1c-9a7e", "celery-task-meta-"),
            ("keyv::keyv:N", "keyv:: keyv::keyv:"),
            ("app:cache:N app:queue:N", "app: app:cache: app:queue:"),
        ] {
            let mut census = Census::default();
            for number in 0..2000 {
                for key in patterns.replace('N', &number.to_string()).split(' ') {
                    census.add(key.as_bytes(), 100, false);
                }
            }
            let listed: Vec<_> = census.largest().iter().map(|(prefix, _)| prefix.escape_ascii().to_string()).collect();
            assert_eq!(listed.join(" "), expected);
        }
    }

    #[test]
    fn a_late_prefix_is_found_among_more_prefixes_than_are_tracked() {
        let mut census = Census::default();
        for number in 0..160_000 {
            let key =
                if number >= 80_000 && number % 2 == 0 { "cache:xy".to_owned() } else { format!("{number:06}:x") };
            census.add(key.as_bytes(), 120, number % 4 == 0);
            assert!(census.prefixes.len() < TRACKED_COUNT_MAX);
        }
        let rows: Vec<_> =
            census.largest().iter().map(|(prefix, figures)| census.row(&shown_key(prefix), figures)).collect();
        assert_eq!(rows, ["       40,000     4.88 MiB   25.0%     50.0%  \"cache:\"\n"]);
    }
}
