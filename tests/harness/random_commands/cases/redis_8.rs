//! What Redis 8 adds to strings, bitmaps and sorted sets. Their own families stay with the oracles that Kvorum follows.

use super::{Cases, Family, Pool};
use crate::harness::oracle::Version::Redis;

pub const FAMILY: Family = Family { pools: POOLS, is_disputed, ..Family::new("redis-8", CASES) };

const CASES: &[Cases] = &[Cases::new(&["SET $key $text",
"SETRANGE $key 270000 a ; DIGEST $same ; BITOP $operation {t}large $key $same $key ; DIGEST {t}large ; DEL $same {t}large",
"DIGEST $key",
"SET $key $text $comparison $set_option*",
"DELEX $key $comparison?",
"INCREX $key $integer_option*",
"INCREX $key BYINT $amount $integer_option*",
"INCREX $key BYFLOAT $float $float_option*",
"BITOP $operation $key $key $key*",
"ZADD $zset <-3..3> m<0..5> inf m<0..5>",
"ZUNION 2 $zset $zset $weights? AGGREGATE COUNT WITHSCORES",
"ZINTER 2 $zset $zset AGGREGATE count $weights? WITHSCORES",
"ZUNIONSTORE $zset 2 $zset $zset $weights? AGGREGATE COUNT",
"ZINTERSTORE $zset 2 $zset $zset $weights? AGGREGATE COUNT",
]).since(&[Redis(8, 8)])];

const POOLS: &[Pool] = &[
    ("text", &["abc", "abc", "$value", "$amount", "$amount", "$float"]),
    // The first two are the digest of "abc".
    ("digest", &["78af5f94892f3950", "78AF5F94892F3950", "<0*16>", "<z*16>", "78af"]),
    ("comparison", &["IFEQ $text", "ifne $text", "IFDEQ $digest", "IFDNE $digest"]),
    ("set_option", &["GET", "GET", "KEEPTTL", "EXAT 4000000000", "EX 0", "$comparison", "NX", "xx"]),
    ("amount", &["<-9..9>", "<-9..9>", "$integer", "-9223372036854775808"]),
    ("float", &["<-9..9>.<0..99>", "<-9..9>", "1e20", "-0", "inf", "-inf", "1e-4940"]),
    ("lifetime", &["EXAT $time", "PXAT $time_ms", "EXAT $time ENX", "PERSIST", "ENX"]),
    ("integer_option", &["LBOUND $amount", "ubound $amount", "SATURATE", "$lifetime"]),
    ("float_option", &["LBOUND $float", "UBOUND $float", "saturate", "$lifetime"]),
    ("operation", &["DIFF", "diff1", "ANDOR", "ONE"]),
    ("zset", &["{t}y", "{t}z", "{t}z", "$key"]),
    ("weights", &["WEIGHTS <1..5> <1..5>.5", "WEIGHTS inf -inf"]),
];

/// Redis sends two replies to a SET with GET and a digest of the wrong length.
fn is_disputed(request: &[&[u8]]) -> bool {
    request.contains(&&b"GET"[..]) && request.windows(2).any(|pair| pair[0].starts_with(b"IFD") && pair[1].len() != 16)
}
