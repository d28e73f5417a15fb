//! How a command whose keys are independent is split into the same command on fewer keys.
//!
//! § A command's row is the only place that says whether it can be split. Plain mode (`server/commands/across/`), split
//! transactions, the link from Redis (`transfer/replay/share.rs`) and a standby (`outline.rs`) all ask the row, so what
//! one of them has accepted cannot surprise another. Whether a *logged* op may be divided is a separate fact of the
//! row: see `Row::is_divisible`.

use std::collections::BTreeMap;
use std::ops::Range;

use kvorum_protocol::Args;
use kvorum_protocol::slot::{KeySlot, SlotSet};

use crate::parse::parse_integer;
use crate::spec::keys::{KeyBegin, KeyFind, KeySpec};

/// Every part repeats the options. A command with longer ones is not split.
const OPTIONS_BYTES_MAX: usize = 256;

/// A row's rule for splitting. Each part has the command's name, some keys with their words, and all words behind the
/// last key's.
#[derive(Debug, Clone, Copy)]
pub struct Split {
    pub parts: Parts,
    /// The number of words that belong to each key, the key included.
    pub(crate) words_per_key: usize,
    pub(crate) layout: Layout,
    /// Set if some options make the keys depend on each other.
    pub(crate) are_independent: Option<OptionsFn>,
}

/// Which keys share a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parts {
    /// Those of one group. The part of a write is logged as one joint op.
    PerGroup(Merge),
    /// Those of one key slot, so that no joint op is logged. Each part answers OK, or fails as a whole.
    PerKeySlot,
}

/// How the replies of the groups' parts are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merge {
    /// An array with one element for each key.
    Array,
    Sum,
    /// All parts give the same reply.
    Same,
}

/// Where the keys lie among the arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// From the first argument on, up to so many last words.
    Leading { repeated_count: usize },
    /// The first argument is the number of keys, which follow it.
    Counted,
}

/// Judges the words behind the last key's.
pub(crate) type OptionsFn = fn(&mut dyn Iterator<Item = &[u8]>) -> bool;

impl Split {
    /// `None` unless the command's keys are one run that begins with its first argument.
    pub(crate) fn new(key_specs: &[KeySpec], parts: Parts) -> Option<Self> {
        let [KeySpec { begin: KeyBegin::Index(1), find, .. }] = key_specs else { return None };
        let (layout, step) = match *find {
            KeyFind::Range { last: last @ ..0, step, limit: 0 } => {
                (Layout::Leading { repeated_count: usize::from(last.unsigned_abs()) - 1 }, step)
            }
            KeyFind::Range { .. } => return None,
            KeyFind::Counted { step } => (Layout::Counted, step),
        };
        Some(Self { parts, words_per_key: usize::try_from(step).ok()?, layout, are_independent: None })
    }

    /// Whether the options of this request let it be split.
    pub fn allows(self, args: &Args<'_>) -> bool {
        let Some(are_independent) = self.are_independent else { return true };
        let options = self.repeated_words(args);
        options.span() <= OPTIONS_BYTES_MAX && are_independent(&mut options.iter())
    }

    /// False if the last key lacks some of its words.
    pub fn has_whole_keys(self, args: &Args<'_>) -> bool {
        self.keyed_words(args).len().is_multiple_of(self.words_per_key)
    }

    /// The indexes of the keys among the command's words.
    pub fn key_places(self, args: &Args<'_>) -> impl ExactSizeIterator<Item = usize> + use<> {
        self.keyed_words(args).step_by(self.words_per_key)
    }

    /// The indexes of the keys, by the part that `part_of` names for their key slots. Each part keeps its keys' order.
    pub fn key_places_by<P: Ord>(self, args: &Args<'_>, part_of: impl Fn(KeySlot) -> P) -> BTreeMap<P, Vec<usize>> {
        let mut parts = BTreeMap::<P, Vec<usize>>::new();
        for place in self.key_places(args) {
            parts.entry(part_of(KeySlot::of_key(&args[place]))).or_default().push(place);
        }
        parts
    }

    /// The last words, which every part repeats.
    pub fn repeated_words<'a>(self, args: &Args<'a>) -> Args<'a> {
        args.behind(self.keyed_words(args).end)
    }

    /// Gives `build` the words of the same command with only the keys of these slots.
    pub fn with_slots<T>(self, args: &Args<'_>, slots: &SlotSet, build: impl FnOnce(&[&[u8]]) -> T) -> T {
        self.with_keys(args, self.key_places(args).filter(|key| slots.contains_key(&args[*key])), build)
    }

    /// Gives `build` the words of the same command with only the keys at these places.
    pub fn with_keys<T>(
        self,
        args: &Args<'_>,
        key_places: impl Iterator<Item = usize>,
        build: impl FnOnce(&[&[u8]]) -> T,
    ) -> T {
        let keyed = self.keyed_words(args);
        let places = (0..keyed.start).chain(key_places.flat_map(|key| key..key + self.words_per_key));
        let key_count;
        let mut words: Vec<&[u8]> = places.filter_map(|place| args.get(place)).collect();
        if self.layout == Layout::Counted {
            key_count = ((words.len() - keyed.start) / self.words_per_key).to_string();
            words[1] = key_count.as_bytes();
        }
        words.extend(self.repeated_words(args).iter());
        build(&words)
    }

    /// The indexes of the keys and of the words that belong to them, among the `word_count` words of a request.
    pub(crate) fn keyed_words_of(self, word_count: usize, first_argument: &[u8]) -> Range<usize> {
        match self.layout {
            Layout::Leading { repeated_count } => 1..word_count.saturating_sub(repeated_count).max(1),
            Layout::Counted => {
                let count = parse_integer(first_argument).and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
                2..2 + self.words_per_key * count.min(word_count.saturating_sub(2) / self.words_per_key)
            }
        }
    }

    fn keyed_words(self, args: &Args<'_>) -> Range<usize> {
        self.keyed_words_of(args.len(), &args[1])
    }
}
