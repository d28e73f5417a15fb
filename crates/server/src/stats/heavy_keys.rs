//! Finds the keys with the most load in a stream of requests, in bounded memory. Pure.
//!
//! This is the weighted summary of Misra and Gries. When the table is full, the lighter half of its keys is dropped. A
//! key that enters later is credited with the most that it can have lost that way, so it competes fairly with the keys
//! that have stayed.
//!
//! § A key's load is never too high. Its weight is too low by at most `2 / KEY_COUNT_MAX` of the stream's weight, so
//! every key that is heavier than that is in the table.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::AddAssign;

use bytes::Bytes;
use kvorum_command::acl::{DatabaseSet, Permissions};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const KEY_COUNT_MAX: usize = 1024;
/// Of a longer name only the beginning is kept.
const NAME_BYTES_MAX: usize = 512;

/// What keys are ranked by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Metric {
    Cpu,
    Net,
    Requests,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    pub requests: u64,
    pub cpu_ns: u64,
    /// Of requests and replies.
    pub net_bytes: u64,
}

/// A key's name, in bounded space. A long name is cut, and stays distinct from others with the same beginning:
///
/// ```text
/// the first NAME_BYTES_MAX bytes | number of further bytes, u64 | XXH3 of those bytes, u64
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyName(Bytes);

#[derive(Debug, Clone)]
pub(super) struct HeavyKeys {
    metric: Metric,
    /// By the bytes of a [`KeyName`].
    counters: HashMap<Bytes, Counter>,
    /// The most weight that a key outside the table can have.
    dropped_weight_max: u64,
}

#[derive(Debug, Clone, Copy)]
struct Counter {
    /// Since the key has last entered the table.
    load: Load,
    /// The most weight that the key can have had before that.
    credit: u64,
}

impl Metric {
    pub fn weight(self, load: Load) -> u64 {
        match self {
            Self::Cpu => load.cpu_ns,
            Self::Net => load.net_bytes,
            Self::Requests => load.requests,
        }
    }

    /// Adds up the loads of equal keys, and sorts the keys with the heaviest first.
    pub fn rank(self, loads: impl Iterator<Item = (KeyName, Load)>) -> Vec<(KeyName, Load)> {
        let mut sums = HashMap::<KeyName, Load>::new();
        loads.for_each(|(name, load)| *sums.entry(name).or_default() += load);
        let mut ranked: Vec<_> = sums.into_iter().collect();
        ranked.sort_unstable_by(|a, b| self.weight(b.1).cmp(&self.weight(a.1)).then_with(|| a.0.cmp(&b.0)));
        ranked
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.cpu_ns = self.cpu_ns.saturating_add(other.cpu_ns);
        self.net_bytes = self.net_bytes.saturating_add(other.net_bytes);
    }
}

impl KeyName {
    pub fn new(key: &[u8]) -> Self {
        Self(stored_name(key).into_owned().into())
    }

    /// The name, or the beginning of a long one.
    pub fn start(&self) -> &[u8] {
        &self.0[..self.0.len().min(NAME_BYTES_MAX)]
    }

    /// How many bytes of the name follow [`Self::start`].
    pub fn cut_bytes(&self) -> u64 {
        self.0[self.start().len()..].first_chunk().map_or(0, |count| u64::from_le_bytes(*count))
    }

    /// § The rest of a cut name is not known, so the user must be allowed every key with its beginning.
    pub(crate) fn is_readable(&self, permissions: &Permissions, databases: DatabaseSet) -> bool {
        if self.cut_bytes() == 0 {
            permissions.reads_key(databases, self.start())
        } else {
            permissions.reads_prefix(databases, self.start())
        }
    }
}

impl HeavyKeys {
    pub fn new(metric: Metric) -> Self {
        Self { metric, counters: HashMap::new(), dropped_weight_max: 0 }
    }

    pub fn add(&mut self, key: &[u8], load: Load) {
        if self.metric.weight(load) == 0 {
            return;
        }
        let name = stored_name(key);
        if let Some(counter) = self.counters.get_mut(&*name) {
            counter.load += load;
            return;
        }
        if self.counters.len() == KEY_COUNT_MAX {
            self.drop_lighter_half();
        }
        self.counters.insert(Bytes::copy_from_slice(&name), Counter { load, credit: self.dropped_weight_max });
    }

    /// In no order.
    pub fn loads(&self) -> impl Iterator<Item = (KeyName, Load)> {
        self.counters.iter().map(|(name, counter)| (KeyName(name.clone()), counter.load))
    }

    fn drop_lighter_half(&mut self) {
        let metric = self.metric;
        let weight_max = |counter: &Counter| counter.credit.saturating_add(metric.weight(counter.load));
        let mut weights: Vec<u64> = self.counters.values().map(weight_max).collect();
        let median = *weights.select_nth_unstable(KEY_COUNT_MAX / 2).1;
        self.counters.retain(|_, counter| weight_max(counter) > median);
        self.dropped_weight_max = median;
    }
}

/// § Backslashes, bytes that are not UTF-8, and characters that are invisible or turn text around are escaped, so a
/// name cannot pass for another one or disturb what is shown beside it.
pub fn shown_text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += &chunk.valid().escape_debug().to_string().replace("\\\"", "\"").replace("\\'", "'");
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}

fn stored_name(key: &[u8]) -> Cow<'_, [u8]> {
    match key.split_at_checked(NAME_BYTES_MAX) {
        None | Some((_, [])) => key.into(),
        Some((start, rest)) => {
            [start, &(rest.len() as u64).to_le_bytes(), &xxh3_64(rest).to_le_bytes()].concat().into()
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::Dice;

    use super::*;

    fn bytes(net_bytes: u64) -> Load {
        Load { requests: 1, cpu_ns: 0, net_bytes }
    }

    #[test]
    fn a_name_is_shown_as_it_is_unless_it_could_mislead() {
        for (name, expected) in [
            ("<b>\"größe\" 'キー'".as_bytes(), "<b>\"größe\" 'キー'"),
            (b"a\xff\0\n\\xff\\\"", r#"a\xff\0\n\\xff\\""#),
            ("a\u{202e}b\u{200b}".as_bytes(), r"a\u{202e}b\u{200b}"),
        ] {
            assert_eq!(shown_text(name), expected);
        }
    }

    #[test]
    fn weights_are_within_the_error_bound_of_an_exact_count() {
        for seed in 0..4 {
            let mut dice = Dice::new(seed);
            let mut summary = HeavyKeys::new(Metric::Net);
            let mut exact = HashMap::<KeyName, u64>::new();
            for step in 0..30_000 {
                // Most keys are rare, and other keys become hot every 10,000 steps.
                let key = match dice.below(4) {
                    0 => format!("hot:{}:{}", step / 10_000, dice.below(8)),
                    _ => format!("rare:{}", dice.below(1 << (11 + 3 * seed))),
                };
                let weight = 1 + dice.below(1 << (4 * seed)) as u64;
                summary.add(key.as_bytes(), bytes(weight));
                *exact.entry(KeyName::new(key.as_bytes())).or_default() += weight;
                assert!(summary.counters.len() <= KEY_COUNT_MAX, "seed {seed}");
            }
            let error_max = 2 * exact.values().sum::<u64>() / KEY_COUNT_MAX as u64;
            let counted: HashMap<_, _> = summary.loads().collect();
            for (name, weight) in &exact {
                let found = counted.get(name).map_or(0, |load| load.net_bytes);
                assert!(found <= *weight && weight - found <= error_max, "seed {seed}: {name:?}, {found} of {weight}");
            }
            let ranked = Metric::Net.rank(summary.loads());
            assert!(ranked[..24].iter().all(|(name, _)| name.start().starts_with(b"hot:")), "seed {seed}");
        }
    }

    #[test]
    fn long_names_take_bounded_space_and_stay_apart() {
        let mut summary = HeavyKeys::new(Metric::Requests);
        let start = [b'k'; NAME_BYTES_MAX];
        for rest in [&b""[..], b"a", b"a", b"a", &[b'b'; 100_000], &[b'b'; 100_000], b"c"] {
            summary.add(&[&start[..], rest].concat(), bytes(1));
        }
        let ranked = Metric::Requests.rank(summary.loads());
        let figures: Vec<_> = ranked.iter().map(|(name, load)| (name.cut_bytes(), load.requests)).collect();
        assert_eq!(figures, [(1, 3), (100_000, 2), (0, 1), (1, 1)]);
        assert!(ranked.iter().all(|(name, _)| name.start() == start && name.0.len() <= NAME_BYTES_MAX + 16));
    }
}
