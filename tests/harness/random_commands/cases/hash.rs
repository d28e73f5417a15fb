//! Hashes, and the expiry of their fields.

use super::{Cases, Family, Pool};
use crate::harness::oracle::Version::{Redis, Valkey};
use crate::harness::random_commands::reply::{Reply, shape, unordered, unordered_pairs};

pub const FAMILY: Family = Family { pools: POOLS, is_disputed, ..Family::new("hash", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
        "HSET $key $pair $pair*",
        "HSET $key $pair $pair*",
        "HSET $key $many_field_values",
        "HMSET $key $pair $pair*",
        "HSETNX $key $pair",
        "HDEL $key $field $field*",
        "HDEL $key $many_members",
        "HINCRBY $key $field $integer",
        "HINCRBYFLOAT $key $float_field $float",
        "HGET $key $field",
        "HMGET $key $field $field*",
        "HEXISTS $key $field",
        "HSTRLEN $key $field",
        "HLEN $key",
    ]),
    Cases::new(&["HKEYS $key", "HVALS $key"]).compared(unordered),
    Cases::new(&["HGETALL $key"]).compared(unordered_pairs),
    Cases::new(&["HRANDFIELD $key $count?", "HRANDFIELD $key $count withvalues"]).compared(shape),
    Cases::new(&["HSCAN $key 0 COUNT 100000 $match?"]).compared(scanned_pairs),
    Cases::new(&["HSCAN $key 0 NOVALUES $match? COUNT 100000"]).compared(scanned).since(&[Redis(7, 4), Valkey(8, 0)]),
    Cases::new(&[
        "HEXPIREAT $key $time $expire_condition? FIELDS $fields",
        "HPEXPIREAT $key $field_time_ms $expire_condition? FIELDS $fields",
        "HEXPIRE $key 0 $expire_condition? FIELDS $fields",
        "HPEXPIRE $key 0 FIELDS $fields",
        "HPERSIST $key FIELDS $fields",
        "HPEXPIRETIME $key FIELDS $fields",
        "HPEXPIRETIME $key FIELDS 100 $numbered{100..100}",
    ])
    .since(&[Redis(7, 4), Valkey(9, 0)]),
    Cases::new(&["HTTL $key FIELDS $fields", "HPTTL $key FIELDS $fields"])
        .compared(any_time_left)
        .since(&[Redis(7, 4), Valkey(9, 0)]),
    // Valkey rounds to the nearest second.
    Cases::new(&["HEXPIRETIME $key FIELDS $fields"]).since(&[Redis(7, 4)]),
    Cases::new(&[
        "HGETEX $key $getex_expiry? FIELDS $fields",
        "HSETEX $key $field_condition? $setex_expiry? FIELDS $pairs",
    ])
    .since(&[Redis(8, 0), Valkey(9, 0)]),
    Cases::new(&["HSETEX $key $key_condition{1..2} $field_condition? $setex_expiry? FIELDS $pairs"])
        .since(&[Valkey(9, 1)]),
    Cases::new(&["HGETDEL $key FIELDS $fields"]).since(&[Redis(8, 0), Valkey(9, 1)]),
];

const POOLS: &[Pool] = &[
    ("pair", &["$field $value", "$field $value", "$field $member"]),
    ("match", &["MATCH *", "match m1*", "MATCH ?", "MATCH *[0-3]"]),
    // Sums of these are exact in the `long double` of any oracle's platform.
    ("float_field", &["float<0..1>"]),
    ("float", &["1", "-2.5", "0.125", "1e3", "nan"]),
    ("fields", &["1 $field", "2 $field $field", "3 a b c", "100 $numbered{100..100}"]),
    ("pairs", &["1 $pair", "2 $pair $pair", "100 $field_value{100..100}"]),
    ("field_time_ms", &["4000000000000", "4100000000499", "4100000000500", "1"]),
    ("key_condition", &["NX", "xx"]),
    ("field_condition", &["FNX", "fxx"]),
    ("getex_expiry", &["EXAT $time", "pxat $field_time_ms", "PERSIST"]),
    ("setex_expiry", &["EXAT $time", "pxat $field_time_ms", "KEEPTTL"]),
];

/// For a scan that is complete after one step.
pub fn scanned(reply: &mut Reply) {
    reply.items.iter_mut().for_each(unordered);
}

fn scanned_pairs(reply: &mut Reply) {
    reply.items.iter_mut().for_each(unordered_pairs);
}

fn any_time_left(reply: &mut Reply) {
    reply.items.iter_mut().filter(|item| !item.text.starts_with(b"-")).for_each(shape);
}

/// Redis 7.4, Redis 8 and Valkey each word the errors of commands with a list of fields in their own way.
fn is_disputed(request: &[&[u8]]) -> bool {
    let words_per_field = match request[0] {
        b"HSETEX" => 2,
        b"HGETEX" | b"HGETDEL" | b"HPERSIST" | b"HTTL" | b"HPTTL" => 1,
        name if name.starts_with(b"HEXPIRE") || name.starts_with(b"HPEXPIRE") => 1,
        _ => return false,
    };
    let mut parts = request.splitn(2, |word| *word == b"FIELDS");
    let (Some(options), Some([count, words @ ..])) = (parts.next(), parts.next()) else { return true };
    let count = String::from_utf8_lossy(count).parse::<usize>();
    options.contains(&&b"{t}junk"[..]) || count.map(|count| count * words_per_field) != Ok(words.len())
}
