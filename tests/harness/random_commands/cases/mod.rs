//! What the differential test sends: one file per family of commands, and here what the families share. `template.rs`
//! explains the notation.
//!
//! All keys share one hash tag. Expire times are absolute, and long past or far ahead, so no reply depends on a clock.

mod bitmap;
mod dump;
mod generic;
mod geo;
mod hash;
mod hyperloglog;
mod list;
mod redis_8;
mod redis_8_stream;
mod set;
mod sort;
mod stream;
mod string;
mod vector_set;
mod zset;

pub use self::redis_8_stream::{without_idle_times, without_unused_fields};
pub use self::vector_set::with_shortest_digits;
use super::reply::{Compare, exact, unordered, unordered_pairs};
use crate::harness::oracle::Version;

pub const FAMILIES: &[Family] = &[
    // One line per family.
    bitmap::FAMILY,
    dump::FAMILY,
    generic::FAMILY,
    geo::FAMILY,
    hash::FAMILY,
    hyperloglog::FAMILY,
    list::FAMILY,
    redis_8::FAMILY,
    redis_8_stream::FAMILY,
    set::FAMILY,
    stream::FAMILY,
    sort::FAMILY,
    string::FAMILY,
    vector_set::FAMILY,
    zset::FAMILY,
];

/// Mixed into every family's commands, so that its keys are also deleted, copied and replaced by strings.
pub const BACKGROUND: Cases = Cases::new(&[
    "DEL $key",
    "DEL $key $key",
    "SET $key $value",
    "RENAME $key $key",
    "COPY $key $key REPLACE",
    "PEXPIREAT $key $time_ms",
]);

pub const POOLS: &[Pool] = &[
    ("key", &["{t}a", "{t}b", "{t}c", "{t}d"]),
    (
        "value",
        &[
            "",
            "a",
            "1",
            "-7",
            "9223372036854775807",
            "\u{ff}\u{ff}\u{ff}",
            "\0\u{80}\0\u{1}",
            "twenty-six-bytes-of-a-text",
        ],
    ),
    ("integer", &["0", "1", "-1", "100", "-129", "65536", "9223372036854775807", "-4611686018427387904"]),
    ("index", &["0", "0", "1", "2", "7", "13", "100", "131071", "1048580", "-1", "-1", "-2", "-9", "-200", "-400000"]),
    ("time", &["4000000000", "4100000000", "4200000000", "1", "0"]),
    ("time_ms", &["4000000000000", "4100000000499", "4100000000500", "1", "-1"]),
    ("expire_condition", &["NX", "XX", "gt", "LT"]),
    // Few enough that requests meet the same ones again.
    ("member", &["a", "b", "c", "<0..3>", "<-2..2>", "$value", "$numbered", "$numbered", "$odd_member"]),
    ("odd_member", &["007", "+1", "-0", "1.5", "-9223372036854775808", "9223372036854775808", "aa", "B", "$long"]),
    ("field", &["$member"]),
    ("numbered", &["m<0..999>"]),
    ("number", &["<-500..1500>"]),
    // At and beyond the 64 bytes of a packed element, and larger than a tree's leaf.
    ("long", &["<x*64>", "<x*65>", "<y*300><0..3>", "<z*9000><0..1>"]),
    // Enough to pass the 128 or 512 elements of a packed collection.
    ("many_members", &["$numbered{20..140}", "$numbered{400..900}", "$number{20..140}", "$number{400..900}"]),
    ("many_field_values", &["$field_value{20..140}", "$field_value{400..900}"]),
    ("field_value", &["$numbered $value"]),
    ("many_scored", &["$scored{20..140}", "$scored{400..900}"]),
    ("scored", &["<-20..20> $numbered", "<0..99>.5 $numbered"]),
    ("rank", &["0", "0", "-1", "-1", "<-4..4>", "<-4..4>", "<-150..150>", "<-1000..1000>", "$integer"]),
    ("count", &["0", "1", "2", "3", "10", "200", "5000", "-1", "-3"]),
    ("score", &["0", "1", "<-20..20>", "<-20..20>", "1.5", "-0.25", "1e3", "inf", "-inf", "nan"]),
    ("score_bound", &["$score", "(<-20..20>", "(1.5", "-inf", "+inf"]),
    ("score_range", &["-inf +inf", "$score_bound $score_bound", "$score_bound +inf", "-inf $score_bound"]),
    ("lex_bound", &["-", "+", "[a", "(a", "[c", "[", "[m<0..999>", "(m<0..999>", "a"]),
    ("lex_range", &["- +", "$lex_bound $lex_bound", "$lex_bound +", "- $lex_bound"]),
    ("stream_id", &["<0..30>-<0..2>", "<0..30>", "<0..2000>-<0..2>", "0-0", "0-1"]),
    ("stream_bound", &["-", "+", "$stream_id", "(<0..30>-<0..2>"]),
    ("stream_range", &["- +", "$stream_bound $stream_bound", "$stream_bound +", "- $stream_bound"]),
];

/// For each answer of TYPE, the requests that read all of a key. `$same` stands for the key.
const CONTENTS: &[Contents] = &[
    ("string", "GET $same", exact),
    ("hash", "HGETALL $same", unordered_pairs),
    ("list", "LRANGE $same 0 -1", exact),
    ("set", "SMEMBERS $same", unordered),
    ("zset", "ZRANGE $same 0 -1 WITHSCORES", exact),
    ("stream", "XRANGE $same - +", exact),
];

/// A placeholder's name and its alternatives.
pub type Pool = (&'static str, &'static [&'static str]);
/// A type, a template and how its replies are compared.
pub type Contents = (&'static str, &'static str, Compare);

pub struct Family {
    pub name: &'static str,
    pub cases: &'static [Cases],
    /// Searched before [`POOLS`].
    pub pools: &'static [Pool],
    /// How keys are compared after each pipeline.
    pub contents: &'static [Contents],
    /// Whether Redis and Valkey disagree with each other about a request. It is then not sent, and the transcripts fix
    /// Kvorum's answer.
    pub is_disputed: fn(&[&[u8]]) -> bool,
}

/// Templates that are compared in the same way and need the same of an oracle. Every template of a family is equally
/// likely.
#[derive(Clone, Copy)]
pub struct Cases {
    pub templates: &'static [&'static str],
    pub compare: Compare,
    pub since: &'static [Version],
}

impl Family {
    pub const fn new(name: &'static str, cases: &'static [Cases]) -> Self {
        Self { name, cases, pools: &[], contents: CONTENTS, is_disputed: |_| false }
    }
}

impl Cases {
    /// Compared exactly, with any oracle.
    pub const fn new(templates: &'static [&'static str]) -> Self {
        Self { templates, compare: exact, since: &[Version::Redis(7, 0), Version::Valkey(7, 2)] }
    }

    pub const fn compared(self, compare: Compare) -> Self {
        Self { compare, ..self }
    }

    /// The oldest oracles that answer as Kvorum must. A server that is not listed never does.
    pub const fn since(self, since: &'static [Version]) -> Self {
        Self { since, ..self }
    }
}

/// The templates that this oracle can answer.
pub fn known_templates(family: &Family, oracle: Version) -> Vec<(&'static str, Compare)> {
    let known = family.cases.iter().filter(|cases| oracle.is_at_least_one_of(cases.since));
    known.flat_map(|cases| cases.templates.iter().map(|template| (*template, cases.compare))).collect()
}
