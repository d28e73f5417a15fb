//! Strings and counters.

use super::{Cases, Family, Pool};
use crate::harness::oracle::Version::{Redis, Valkey};

pub const FAMILY: Family = Family { pools: POOLS, is_disputed, ..Family::new("string", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
        "GET $key",
        "MGET $key $key*",
        "STRLEN $key",
        "GETRANGE $key $index $index",
        "GETDEL $key",
        "SET $key $value",
        "SET $key $value $condition? $get? $expiry?",
        "SETNX $key $value",
        "GETSET $key $value",
        "GETEX $key $getex_expiry?",
        "MSET $pair $pair*",
        "MSETNX $pair $pair*",
        "APPEND $key $value",
        "SETRANGE $key $byte_offset $value",
        "INCR $key",
        "DECR $key",
        "INCRBY $key $integer",
        "DECRBY $key $integer",
    ]),
    Cases::new(&["SET $key $value IFEQ $value $get? $expiry?"]).since(&[Redis(8, 4), Valkey(8, 1)]),
    Cases::new(&["SET $key $value $condition IFEQ $value"]).since(&[Redis(8, 4), Valkey(8, 1)]),
    Cases::new(&["DELIFEQ $key $value"]).since(&[Valkey(9, 0)]),
    Cases::new(&["MSETEX 1 $pair $condition? $expiry?", "MSETEX 2 $pair $pair $expiry? $condition?"])
        .since(&[Redis(8, 4), Valkey(9, 1)]),
];

const POOLS: &[Pool] = &[
    ("pair", &["$key $value"]),
    // The large offsets lie around the end of a value's first piece, and beyond what is read under a bucket's lock.
    ("byte_offset", &["0", "1", "5", "40", "-1", "4090", "131070", "300000"]),
    ("condition", &["NX", "xx"]),
    ("get", &["GET"]),
    ("expiry", &["EXAT $time", "pxat $time_ms", "KEEPTTL", "EX 0"]),
    ("getex_expiry", &["EXAT $time", "PXAT $time_ms", "PERSIST"]),
];

fn is_disputed(request: &[&[u8]]) -> bool {
    match *request {
        // Valkey refuses an invalid time even if the key is missing.
        [b"GETEX", _, _, time] => matches!(time, b"0" | b"-1" | b"{t}junk"),
        // They word the errors of a wrong count differently.
        [b"MSETEX", count, ref rest @ ..] => !matches!((count, rest.len()), (b"1", 2..) | (b"2", 4..)),
        _ => false,
    }
}
