//! Bitmaps and bit fields.

use super::{Cases, Family, Pool};
use crate::harness::oracle::Version::{Redis, Valkey};

pub const FAMILY: Family = Family { pools: POOLS, is_disputed, ..Family::new("bitmap", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
        "SETBIT $key $bit_offset $bit",
        "GETBIT $key $bit_offset",
        "BITOP $operation $key $key $key*",
        "BITOP NOT $key $key",
        "BITFIELD $key $field_step $field_step*",
        "BITFIELD $key $overflow $field_step*",
        "BITFIELD_RO $key $field_get*",
    ]),
    // Older servers check the arguments only if the key exists.
    Cases::new(&[
        "BITCOUNT $key",
        "BITCOUNT $key $index $index $unit?",
        "BITPOS $key $bit $index?",
        "BITPOS $key $bit $index $index $unit?",
    ])
    .since(&[Redis(7, 4), Valkey(8, 0)]),
    // A bitmap is a string.
    Cases::new(&["SET $key $value", "APPEND $key $value", "INCR $key"]),
];

const POOLS: &[Pool] = &[
    // The large offsets lie around the end of a value's first piece, and beyond what is read under a bucket's lock.
    ("bit_offset", &["0", "1", "7", "8", "13", "61", "200", "-1", "32765", "1048570", "1048576", "2400003"]),
    ("bit", &["0", "1", "0", "1", "0", "1", "2"]),
    ("unit", &["BIT", "bit", "BYTE"]),
    ("operation", &["AND", "or", "XOR", "NOT"]),
    ("field", &["$field_type $bit_offset", "$field_type #0", "$field_type #3"]),
    ("field_type", &["u1", "i1", "u4", "i5", "u8", "i8", "i16", "u31", "u63", "i63", "i64"]),
    ("field_get", &["GET $field"]),
    ("field_step", &["$field_get", "SET $field $integer", "incrby $field $integer", "$overflow"]),
    ("overflow", &["OVERFLOW WRAP", "OVERFLOW sat", "OVERFLOW FAIL"]),
];

fn is_disputed(request: &[&[u8]]) -> bool {
    // Valkey takes a start without an end.
    matches!(request, [b"BITCOUNT", _, _])
}
