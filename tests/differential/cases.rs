//! What the differential test sends; `template.rs` explains the notation.
//!
//! All keys share one hash tag. Expire times are absolute, and long past or far ahead, so no reply depends on a clock.

use super::Request;
use crate::cluster::harness::Connection;

/// Templates that need the same of an oracle.
struct Cases {
    /// A request, and how its reply begins from an oracle that is new enough.
    needs: (&'static str, &'static str),
    templates: &'static [&'static str],
}

const ANY_ORACLE: (&str, &str) = ("PING", "PONG");

const CASES: &[Cases] = &[
    Cases {
        needs: ANY_ORACLE,
        templates: &[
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
        ],
    },
    Cases {
        needs: ANY_ORACLE,
        templates: &[
            "DEL $key $key*",
            "UNLINK $key",
            "EXISTS $key $key*",
            "TOUCH $key $key*",
            "TYPE $key",
            "RENAME $key $key",
            "RENAMENX $key $key",
            "COPY $key $key $replace?",
            "EXPIREAT $key $time $expire_condition*",
            "PEXPIREAT $key $time_ms $expire_condition*",
            "PERSIST $key",
            "EXPIRETIME $key",
            "PEXPIRETIME $key",
        ],
    },
    Cases {
        needs: ANY_ORACLE,
        templates: &[
            "SETBIT $key $bit_offset $bit",
            "GETBIT $key $bit_offset",
            "BITOP $operation $key $key $key*",
            "BITOP NOT $key $key",
            "BITFIELD $key $field_step $field_step*",
            "BITFIELD $key $overflow $field_step*",
            "BITFIELD_RO $key $field_get*",
        ],
    },
    // Before Redis 7.4 these check their arguments only if the key exists.
    Cases {
        needs: ("BITCOUNT missing x y", "ERR value is not"),
        templates: &[
            "BITCOUNT $key",
            "BITCOUNT $key $index $index $unit?",
            "BITPOS $key $bit $index?",
            "BITPOS $key $bit $index $index $unit?",
        ],
    },
    Cases { needs: ("SET missing x IFEQ y", "(nil)"), templates: &["SET $key $value IFEQ $value $get? $expiry?"] },
    Cases { needs: ("DELIFEQ missing x", "0"), templates: &["DELIFEQ $key $value"] },
    Cases {
        needs: ("MSETEX 1 missing x XX", "0"),
        templates: &["MSETEX 1 $pair $condition? $expiry?", "MSETEX 2 $pair $pair $expiry? $condition?"],
    },
];

pub const POOLS: &[(&str, &[&str])] = &[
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
    ("pair", &["$key $value"]),
    ("integer", &["0", "1", "-1", "100", "-129", "65536", "9223372036854775807", "-4611686018427387904"]),
    ("index", &["0", "0", "1", "2", "7", "13", "100", "131071", "1048580", "-1", "-1", "-2", "-9", "-200", "-400000"]),
    // The large offsets lie around the end of a value's first piece, and beyond what is read under a bucket's lock.
    ("byte_offset", &["0", "1", "5", "40", "-1", "4090", "131070", "300000"]),
    ("bit_offset", &["0", "1", "7", "8", "13", "61", "200", "-1", "32765", "1048570", "1048576", "2400003"]),
    ("bit", &["0", "1", "0", "1", "0", "1", "2"]),
    ("unit", &["BIT", "bit", "BYTE"]),
    ("operation", &["AND", "or", "XOR", "NOT"]),
    ("field", &["$field_type $bit_offset", "$field_type #0", "$field_type #3"]),
    ("field_type", &["u1", "i1", "u4", "i5", "u8", "i8", "i16", "u31", "u63", "i63", "i64"]),
    ("field_get", &["GET $field"]),
    ("field_step", &["$field_get", "SET $field $integer", "incrby $field $integer", "$overflow"]),
    ("overflow", &["OVERFLOW WRAP", "OVERFLOW sat", "OVERFLOW FAIL"]),
    ("condition", &["NX", "xx"]),
    ("get", &["GET"]),
    ("replace", &["REPLACE"]),
    ("time", &["4000000000", "4100000000", "4200000000", "1", "0"]),
    ("time_ms", &["4000000000000", "4100000000499", "4100000000500", "1", "-1"]),
    ("expiry", &["EXAT $time", "pxat $time_ms", "KEEPTTL", "EX 0"]),
    ("getex_expiry", &["EXAT $time", "PXAT $time_ms", "PERSIST"]),
    ("expire_condition", &["NX", "XX", "gt", "LT"]),
];

/// The templates that this oracle can answer. Says which it cannot.
pub fn known_to(oracle: &mut Connection) -> Vec<&'static str> {
    let mut known = Vec::new();
    for Cases { needs: (request, expected), templates } in CASES {
        let reply = oracle.call(&request.split(' ').collect::<Vec<_>>()).expect("answers");
        if reply.text().starts_with(expected) {
            known.extend(*templates);
        } else {
            println!("SKIPPED: this oracle cannot answer {templates:?}; Valkey 9.1 answers all");
        }
    }
    known
}

/// Whether Redis and Valkey disagree with each other about the request. The transcripts fix Kvorum's answers to these.
pub fn is_disputed(request: &Request) -> bool {
    let words: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
    match words[..] {
        // Valkey takes a start without an end.
        [b"BITCOUNT", _, _] => true,
        // Valkey refuses an invalid time even if the key is missing.
        [b"GETEX", _, _, time] => matches!(time, b"0" | b"-1" | b"{t}junk"),
        // They word the errors of a wrong count differently.
        [b"MSETEX", count, ref rest @ ..] => !matches!((count, rest.len()), (b"1", 2..) | (b"2", 4..)),
        _ => false,
    }
}
