//! The view of a time series, and all of it but the samples. That is in part 0, by rank and little-endian:
//!
//! ```text
//! 0       retention u64 | chunk size u64 | ignored time u64 | ignored difference f64 | policy u8 | compressed u8
//! 1       has a source u8 | the source's key
//! 2       (length u32 | name | length u32 | value) ...
//! 3 ...   a rule (`rules.rs`) | its destination's key
//! ```
//! A *link* is a rule in the source together with the source's key in the destination. § A link counts only while both
//! halves exist, which its users check. So deletion, expiry and eviction leave the other key alone. For links between
//! key slots, see `keyspace/links.rs`.

use bytes::{Buf, BufMut};

use crate::collection::{Collection, CollectionType};
use crate::entry::Entry;
use crate::shape::ValueType;
use crate::tree::Tree;
use crate::types::time_series::rules::{RULE_BYTES, Rule};
use crate::types::time_series::run::stored_bits;

pub const RULE_COUNT_MAX: usize = 64;
pub const LABEL_COUNT_MAX: usize = 1024;
/// Of all names and values of one series.
pub const LABEL_BYTES_MAX: usize = 1 << 20;
/// Of the key of a source or a destination.
pub const LINKED_KEY_BYTES_MAX: usize = 1024;

const SETTINGS: usize = 0;
const SOURCE: usize = 1;
const LABELS: usize = 2;
const FIRST_RULE: usize = 3;

#[derive(Debug, Clone)]
pub struct TimeSeries(pub(super) Collection);

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Settings {
    /// 0 keeps all samples.
    pub retention_ms: u64,
    /// This and `is_compressed` are only reported and exported. Runs have one size, and are always compressed.
    pub chunk_bytes: u64,
    pub is_compressed: bool,
    pub duplicate_policy: DuplicatePolicy,
    /// Under the policy `Last`, a sample is ignored if it is at most this close to the last one in time and in value.
    pub ignored_ms: u64,
    pub ignored_difference: f64,
}

/// What becomes of a sample whose time is taken. The numbers are Redis's, and are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DuplicatePolicy {
    Block = 1,
    Last,
    First,
    Min,
    Max,
    Sum,
}

impl Settings {
    /// § Redis's defaults. They are not configurable, because replicas must agree on them.
    pub const DEFAULT: Self = Self {
        retention_ms: 0,
        chunk_bytes: 4096,
        is_compressed: true,
        duplicate_policy: DuplicatePolicy::Block,
        ignored_ms: 0,
        ignored_difference: 0.0,
    };
}

impl DuplicatePolicy {
    const ALL: [Self; 6] = [Self::Block, Self::Last, Self::First, Self::Min, Self::Max, Self::Sum];

    pub(crate) fn of_number(number: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| *policy as u64 == number)
    }

    pub fn of_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| name.eq_ignore_ascii_case(policy.name().as_bytes()))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::Last => "last",
            Self::First => "first",
            Self::Min => "min",
            Self::Max => "max",
            Self::Sum => "sum",
        }
    }

    /// The value to keep; `None` if the new one is refused. A number wins over NaN, but cannot be combined with it.
    pub(super) fn merge(self, old: f64, new: f64) -> Option<f64> {
        match self {
            Self::Block => None,
            Self::Min | Self::Max | Self::Sum if old.is_nan() != new.is_nan() => None,
            Self::Last => Some(if new.is_nan() { old } else { new }),
            Self::First => Some(if old.is_nan() { new } else { old }),
            Self::Min => Some(if old < new { old } else { new }),
            Self::Max => Some(if old > new { old } else { new }),
            Self::Sum => Some(old + new),
        }
    }
}

impl TimeSeries {
    /// Whether series under these two keys can be linked, wherever they lie.
    pub fn can_link(key: &[u8], other: &[u8]) -> bool {
        key != other && key.len().max(other.len()) <= LINKED_KEY_BYTES_MAX
    }

    /// A clone of the entry's value, if that is a series.
    pub fn of_entry(entry: Entry<'_>) -> Option<Self> {
        (entry.value_type() == Self::TYPE).then(|| entry.collection().map(Self)).flatten()
    }

    pub fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    pub fn settings(&self) -> Settings {
        let mut fields = self.element(SETTINGS);
        Settings {
            retention_ms: fields.get_u64_le(),
            chunk_bytes: fields.get_u64_le(),
            ignored_ms: fields.get_u64_le(),
            ignored_difference: fields.get_f64_le(),
            duplicate_policy: DuplicatePolicy::of_number(fields.get_u8().into()).expect("a known policy was stored"),
            is_compressed: fields.get_u8() != 0,
        }
    }

    /// Creates the series if it does not exist.
    pub fn set_settings(&mut self, settings: Settings) {
        let Settings { retention_ms, chunk_bytes, ignored_ms, ignored_difference, .. } = settings;
        let numbers = [retention_ms, chunk_bytes, ignored_ms, stored_bits(ignored_difference)].map(u64::to_le_bytes);
        let choices = [settings.duplicate_policy as u8, settings.is_compressed.into()];
        let element = [numbers.as_flattened(), &choices].concat();
        if self.exists() {
            self.tree_mut().replace(SETTINGS, &element);
        } else {
            [&element[..], &[0], &[]].into_iter().for_each(|element| self.tree_mut().push(element));
        }
    }

    /// Names and values, in the order in which they were given.
    pub fn labels(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        let mut rest = self.element(LABELS);
        let mut next_text = move || {
            let length = rest.try_get_u32_le().ok()?;
            rest.split_off(..length as usize)
        };
        std::iter::from_fn(move || Some((next_text()?, next_text()?)))
    }

    pub fn set_labels<'a>(&mut self, labels: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
        let mut element = Vec::new();
        for text in labels.flat_map(|(name, value)| [name, value]) {
            element.put_u32_le(text.len() as u32);
            element.put_slice(text);
        }
        self.tree_mut().replace(LABELS, &element);
    }

    pub fn source(&self) -> Option<&[u8]> {
        self.element(SOURCE).strip_prefix(&[1])
    }

    pub fn set_source(&mut self, key: Option<&[u8]>) {
        self.tree_mut().replace(SOURCE, &[&[u8::from(key.is_some())], key.unwrap_or_default()].concat());
    }

    /// Each rule with its destination's key, oldest first.
    pub fn rules(&self) -> impl ExactSizeIterator<Item = (&[u8], Rule)> {
        (0..self.rule_count()).map(|index| self.rule(index))
    }

    pub fn rule_for(&self, destination: &[u8]) -> Option<Rule> {
        self.index_of_rule(destination).map(|index| self.rule(index).1)
    }

    pub fn push_rule(&mut self, destination: &[u8], rule: Rule) {
        self.tree_mut().push(&[&rule.encode(), destination].concat());
    }

    pub fn remove_rule(&mut self, destination: &[u8]) {
        if let Some(index) = self.index_of_rule(destination) {
            self.tree_mut().remove(FIRST_RULE + index..FIRST_RULE + index + 1);
        }
    }

    /// Follows the renaming of a destination. A rule for the key that it has replaced is dropped.
    pub fn redirect_rule(&mut self, destination: &[u8], new_key: &[u8]) {
        self.remove_rule(new_key);
        if let Some(index) = self.index_of_rule(destination) {
            let element = [&self.element(FIRST_RULE + index)[..RULE_BYTES], new_key].concat();
            self.tree_mut().replace(FIRST_RULE + index, &element);
        }
    }

    /// The keys of the source and of all destinations.
    pub fn linked_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.source().into_iter().chain(self.destinations())
    }

    /// Drops the source and all rules.
    pub fn unlink(&mut self) {
        self.set_source(None);
        let rules = FIRST_RULE..FIRST_RULE + self.rule_count();
        self.tree_mut().remove(rules);
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    pub fn rule_count(&self) -> usize {
        self.0.part(0).len().saturating_sub(FIRST_RULE)
    }

    pub(super) fn rule(&self, index: usize) -> (&[u8], Rule) {
        let (rule, destination) = self.element(FIRST_RULE + index).split_at(RULE_BYTES);
        (destination, Rule::decode(rule))
    }

    pub(super) fn set_rule(&mut self, index: usize, rule: Rule) {
        let tree = self.tree_mut();
        let encoded = rule.encode();
        tree.overwrite_at(&tree.path_to(FIRST_RULE + index), |old| old[..RULE_BYTES].copy_from_slice(&encoded));
    }

    fn destinations(&self) -> impl Iterator<Item = &[u8]> {
        self.0.part(0).range(FIRST_RULE..FIRST_RULE + self.rule_count()).map(|element| &element[RULE_BYTES..])
    }

    fn index_of_rule(&self, destination: &[u8]) -> Option<usize> {
        self.destinations().position(|key| key == destination)
    }

    fn element(&self, rank: usize) -> &[u8] {
        self.0.part(0).get(rank).expect("the series exists, and has this element")
    }

    fn tree_mut(&mut self) -> &mut Tree {
        self.0.part_mut(0)
    }
}

impl From<Collection> for TimeSeries {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<TimeSeries> for Collection {
    fn from(series: TimeSeries) -> Self {
        series.0
    }
}

impl CollectionType for TimeSeries {
    const TYPE: ValueType = ValueType::TimeSeries;
}
