//! Lists.

use super::{Cases, Family, Pool};
use crate::harness::oracle::Version::{Redis, Valkey};

pub const FAMILY: Family = Family { pools: POOLS, ..Family::new("list", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
        "LPUSH $key $element $element*",
        "RPUSH $key $element $element*",
        "LPUSH $key $element{20..60}",
        "RPUSH $key $many_members",
        "LPUSHX $key $element $element*",
        "RPUSHX $key $element $element*",
        // Redis 7.4 cuts the index of LSET to 32 bits, so this one is never huge.
        "LSET $key $index $element",
        "LINSERT $key $side $element $element",
        "LREM $key $rank $element",
        "LTRIM $key $rank $rank",
        "LPOP $key $count?",
        "RPOP $key $count?",
        "LMPOP $keys $end $pop_count?",
        "LMOVE $key $key $end $end",
        "RPOPLPUSH $key $key",
        "LLEN $key",
        "LINDEX $key $rank",
        "LRANGE $key $rank $rank",
        "LPOS $key $element $search*",
        "LPOS $key $element COUNT 0 $search?",
    ]),
    // The blocking commands must find something at once, so the last key that they look at is never missing.
    // DEL comes first because only the first request can be spoiled.
    Cases::new(&[
        "DEL {t}full ; LPUSH {t}full a b ; BLPOP $key* {t}full $timeout ; LLEN {t}full",
        "DEL {t}full ; LPUSH {t}full a b ; BRPOP $key* {t}full $timeout ; LLEN {t}full",
        "DEL {t}full ; LPUSH {t}full a b c ; BLMPOP $timeout 2 $key {t}full $end $pop_count? ; LLEN {t}full",
        "DEL {t}full ; LPUSH {t}full a b ; BLMOVE {t}full $key $end $end $timeout ; LLEN {t}full",
        "DEL {t}full ; LPUSH {t}full a b ; BRPOPLPUSH {t}full $key $timeout ; LLEN {t}full",
    ])
    .since(&[Redis(7, 2), Valkey(7, 2)]),
];

const POOLS: &[Pool] = &[
    ("element", &["a", "a", "b", "10", "$member", "$integer", "\u{c0}", "\u{c1}\n"]),
    ("side", &["BEFORE", "after"]),
    ("end", &["LEFT", "right"]),
    ("keys", &["1 $key", "2 $key $key", "3 $key $key $key", "<-1..3> $key"]),
    ("pop_count", &["COUNT $count", "count 2", "COUNT 1 COUNT 1"]),
    ("search", &["RANK <-3..3>", "RANK $rank", "COUNT $count", "MAXLEN $count"]),
    ("timeout", &["0", "1", "0.01", "0x1", "-1", "soon", "1e30"]),
];
