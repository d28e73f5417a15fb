//! SORT and SORT_RO.
//!
//! Redis leaves two orders open, which no request here may show: that of a large set when sorting is skipped, and that
//! of elements with equal weights under BY with ALPHA. So those requests have keys of their own.

use super::{Cases, Family, Pool};
use crate::harness::oracle::Version::{Redis, Valkey};

pub const FAMILY: Family = Family { pools: POOLS, is_disputed, ..Family::new("sort", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
        "DEL $key ; RPUSH $same $element{1..12}",
        "DEL $key ; RPUSH $same $number{100..600}",
        "DEL $key ; SADD $same $element{1..12}",
        "DEL $key ; SADD $same $number{100..700}",
        "DEL $key ; ZADD $same $scored_element{1..200}",
        "RPUSH $key $odd_number",
        "SET {t}w_<0..9> $weight",
        "HSET {t}h_<0..9> f $weight",
        "SORT $key $option*",
        "SORT $key $option* STORE $key $option?",
        "SORT_RO $key $option*",
        "SORT $key BY nosort $option* STORE $key",
        "DEL {t}l ; RPUSH {t}l $element{1..9} ; $sort {t}l BY nosort $option*",
        "DEL {t}l ; ZADD {t}l $scored_element{1..9} ; $sort {t}l $option* BY #",
    ]),
    // Older servers in cluster mode refuse all patterns.
    Cases::new(&[
        "$sort_key BY $pattern $numeric_option* $get*",
        "$sort_key $option* $get $get*",
        // This can store empty strings, which Redis sorts as 0 and Valkey refuses.
        "SORT $key BY $pattern $numeric_option* $get* STORE {t}o ; LRANGE {t}o 0 -1",
        "DEL {t}l ; RPUSH {t}l $element{1..9} ; $sort {t}l BY {t}w_* ALPHA GET {t}w_* $numeric_option*",
        "DEL {t}l ; RPUSH {t}l $element{1..9} ; $sort {t}l BY nosort BY $pattern $get* $option*",
    ])
    .since(&[Redis(7, 4), Valkey(8, 1)]),
];

const POOLS: &[Pool] = &[
    ("sort", &["SORT", "SORT_RO"]),
    ("sort_key", &["$sort $key"]),
    ("element", &["<0..9>", "<0..9>", "<0..9>", "<-20..20>", "<0..9>.5", "<0..9>.0"]),
    ("scored_element", &["<0..5> $element", "<0..5> $number"]),
    // The transcript has the numbers on which Redis and Valkey disagree, and those out of range: after such a number,
    // Redis also refuses valid ones later in the pipeline.
    ("odd_number", &["-0", "+1", "1e3", "inf", "-inf", "nan", "1x", "abc"]),
    ("weight", &["$element", "$element", "$element", "$element", "$element", "$element", "$odd_number"]),
    ("numeric_option", &["ASC", "desc", "LIMIT $rank $rank", "LIMIT <0..5> <0..5>"]),
    ("option", &["$numeric_option", "$numeric_option", "ALPHA"]),
    ("pattern", &["{t}w_*", "{t}w_*", "{t}h_*->f", "{t}h_*->f", "{t}h_*", "{t}w_*->f", "{t}h_*->", "{t}h_*->g"]),
    ("get", &["GET $pattern", "GET #", "GET {t}constant"]),
];

/// Only `{t}o`, which is never sorted, may get the empty strings of a GET that finds nothing. A spoiled request could
/// store them under the key that other spoiled requests sort.
fn is_disputed(words: &[&[u8]]) -> bool {
    words.contains(&&b"GET"[..]) && words.windows(2).any(|pair| matches!(pair, [b"STORE", b"{t}junk"]))
}
