//! Which commands can be split by key, which words each part gets, and how the parts' replies are merged.

use std::ops::Range;

use kvorum_command::{Row, Run, WireError, msetex_is_unconditional, parse_integer};
use kvorum_protocol::Args;
use kvorum_protocol::slot::SlotSet;

use crate::clients::{ReplyLimits, Use};

/// Every part repeats the options of MSETEX. With longer ones it is not split.
const OPTIONS_BYTES_MAX: usize = 256;

/// How the replies of a command's parts are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merge {
    /// An array with one value for each key.
    Values,
    /// The same, for a command whose last word is a path, which every part gets.
    ValuesAtPath,
    /// An array with an integer or an error for each sample.
    Samples,
    Sum,
    Ok,
    /// The same reply from all parts, for MSETEX. A part begins with its number of keys, and ends with all options.
    Counted,
}

impl Merge {
    /// `None` for a command that is never split. The others can treat each key independently.
    pub fn of(row: &Row) -> Option<Self> {
        match row.name {
            "mget" => Some(Self::Values),
            "json.mget" => Some(Self::ValuesAtPath),
            "del" | "unlink" | "exists" | "touch" => Some(Self::Sum),
            "ts.madd" => Some(Self::Samples),
            "mset" => Some(Self::Ok),
            "msetex" => Some(Self::Counted),
            _ => None,
        }
    }

    /// § NX and XX make each key of an MSETEX depend on all the others, so it is not split with them.
    pub fn can_split(self, args: &Args<'_>) -> bool {
        let options = self.repeated_words(args);
        self != Self::Counted || (options.span() <= OPTIONS_BYTES_MAX && msetex_is_unconditional(&options))
    }

    /// The lowest feature level at which every leader knows how to answer a part.
    pub(crate) fn level(self) -> u16 {
        match self {
            Self::Values | Self::Sum | Self::Ok => 1,
            Self::ValuesAtPath | Self::Samples => 4,
            Self::Counted => 6,
        }
    }

    /// False if the last key lacks some of its words.
    pub fn has_whole_keys(self, args: &Args<'_>) -> bool {
        self.keyed_words(args).len().is_multiple_of(self.words_per_key())
    }

    /// The indexes of the keys among the command's words.
    pub fn key_places(self, args: &Args<'_>) -> impl ExactSizeIterator<Item = usize> + use<> {
        self.keyed_words(args).step_by(self.words_per_key())
    }

    /// The last words, which every part repeats.
    pub fn repeated_words<'a>(self, args: &Args<'a>) -> Args<'a> {
        args.behind(self.keyed_words(args).end)
    }

    /// Gives `build` the words of the same command with only the keys of these slots.
    pub fn part<T>(self, args: &Args<'_>, slots: &SlotSet, build: impl FnOnce(&[&[u8]]) -> T) -> T {
        self.with_keys(args, self.key_places(args).filter(|key| slots.contains_key(&args[*key])), build)
    }

    /// Gives `build` the words of the same command with only the keys at these places.
    pub fn with_keys<T>(
        self,
        args: &Args<'_>,
        key_places: impl Iterator<Item = usize>,
        build: impl FnOnce(&[&[u8]]) -> T,
    ) -> T {
        let (keyed, width, count) = (self.keyed_words(args), self.words_per_key(), &mut String::new());
        let places = (0..keyed.start).chain(key_places.flat_map(|key| key..key + width));
        let mut words: Vec<&[u8]> = places.filter_map(|place| args.get(place)).collect();
        if self == Self::Counted {
            *count = ((words.len() - keyed.start) / width).to_string();
            words[1] = count.as_bytes();
        }
        words.extend((keyed.end..args.len()).filter_map(|place| args.get(place)));
        build(&words)
    }

    /// Waits for memory for the parts of a command: a copy of its words, and the lists from which they are built.
    pub(crate) async fn admit_parts(row: &Row, args: &Args<'_>, limits: &ReplyLimits<'_>) -> Result<(), WireError> {
        let (purpose, copies) = if matches!(row.run, Run::Read(_)) { (Use::Other, 2) } else { (Use::Write, 3) };
        // The request's reservation is settled, so its call or op counts again. An op doubles, and leaves a copy
        // behind.
        limits.budget.admit_copies(copies * args.span() + 2 * size_of::<&[u8]>() * args.len(), purpose).await
    }

    /// The number of words that belong to each key, the key included.
    fn words_per_key(self) -> usize {
        match self {
            Self::Values | Self::ValuesAtPath | Self::Sum => 1,
            Self::Ok | Self::Counted => 2,
            Self::Samples => 3,
        }
    }

    /// The indexes of the keys and of the words that belong to them.
    fn keyed_words(self, args: &Args<'_>) -> Range<usize> {
        match self {
            Self::Values | Self::Samples | Self::Sum | Self::Ok => 1..args.len(),
            Self::ValuesAtPath => 1..args.len() - 1,
            Self::Counted => {
                let count = parse_integer(&args[1]).and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
                2..2 + 2 * count.min(args.len() / 2 - 1)
            }
        }
    }
}
