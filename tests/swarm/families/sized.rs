//! Families whose point is a size: many keys in one command, large values and replies, and data that fills a node.

use crate::harness::oracle::Version::{Redis, Valkey};
use crate::harness::random_commands::cases::{Cases, Contents, Family, Pool};
use crate::harness::random_commands::reply::{exact, shape, unordered_pairs};

/// Is part of each template that removes much from a hoard.
pub const CUT: &str = "$cut";

/// The commands that are split among groups, with up to hundreds of keys.
pub const WIDE: Family = Family { pools: WIDE_POOLS, is_disputed, ..Family::new("wide", WIDE_CASES) };

const WIDE_CASES: &[Cases] = &[
    Cases::new(&[
        "MSET $pairs",
        "MGET $keys",
        "DEL $keys",
        "UNLINK $keys",
        "EXISTS $keys",
        "TOUCH $keys",
        "MSETNX $pairs",
        "SET $key $value",
        "GET $key",
        "INCR $key",
    ]),
    Cases::new(&["MSETEX $counted_pairs $expiry?", "MSETEX $counted_pairs $condition $expiry?"])
        .since(&[Redis(8, 4), Valkey(9, 1)]),
    Cases::new(&["JSON.MSET $document{2..40}"]).since(&[]),
    Cases::new(&["JSON.MGET $document_key{2..40} $"]).since(&[]),
];

const WIDE_POOLS: &[Pool] = &[
    ("key", &["{t}k<0..40>", "{t}k<0..400>"]),
    ("keys", &["$key{2..4}", "$key{5..40}", "$key{100..300}"]),
    ("pair", &["$key $value", "$key <0..9999>", "$key <0..9999><v*700>"]),
    ("pairs", &["$pair{2..4}", "$pair{5..40}", "$pair{100..300}"]),
    ("counted_pairs", &["2 $pair{2..2}", "7 $pair{7..7}", "30 $pair{30..30}", "200 $pair{200..200}"]),
    ("condition", &["NX", "XX"]),
    ("expiry", &["EXAT $time", "PXAT $time_ms", "KEEPTTL"]),
    ("document_key", &["{t}j<0..40>"]),
    ("document", &["$document_key $ [<0..9999>]"]),
];

/// Each key holds a few values at most, so the data does not grow with the time.
const BULK_CASES: &[Cases] = &[
    Cases::new(&[
        "SET $key $blob",
        "GET $key",
        "GET $key",
        "MGET $key $key*",
        "GETSET $key $blob",
        "GETDEL $key",
        "GETRANGE $key <0..99> -<1..99>",
        "SETRANGE $key <0..9999> $blob",
        "INCR {t}count",
        "INCR {t}count",
        "GET {t}count",
        "LLEN {t}list ; RPUSH {t}list $blob{1..2} ; LTRIM {t}list -3 -1",
        "LRANGE {t}list 0 -1",
        "LPOP {t}list <1..2>",
        "DEL {t}many ; RPUSH {t}many $pieces",
        "LRANGE {t}many 0 -1",
        "LRANGE {t}many 0 -1",
        "LTRIM {t}many <0..9> -<1..9>",
        "COPY {t}many {t}list REPLACE",
        "HSET {t}hash f<0..2> $blob",
        "DEL {t}zset ; ZADD {t}zset $scored_pieces",
        "ZRANGE {t}zset 0 -1",
        "ZPOPMIN {t}zset <1..500>",
        "PEXPIREAT $key 410000000<1000..9999>",
    ]),
    Cases::new(&["HGETALL {t}hash"]).compared(unordered_pairs),
];

const HOARD_CONTENTS: &[Contents] = &[("any", "EXISTS $same", exact)];

/// Values, and collections of small pieces, have the sizes in `value_bytes`.
pub fn bulk(value_bytes: &[usize]) -> &'static Family {
    let of_each_size = |template: &dyn Fn(usize) -> String| value_bytes.iter().map(|bytes| template(*bytes)).collect();
    let repeated = |name: &str, bytes: usize| format!("${name}{{{0}..{0}}}", bytes.div_ceil(300));
    let pools = vec![
        ("key", &["{t}a", "{t}b"][..]),
        ("piece", &["<0..999999><p*294>"]),
        ("scored_piece", &["<0..999> $piece"]),
        pool("blob", of_each_size(&|bytes| format!("<0..999999><b*{bytes}><0..999>"))),
        pool("pieces", of_each_size(&|bytes| repeated("piece", bytes))),
        pool("scored_pieces", of_each_size(&|bytes| repeated("scored_piece", bytes))),
    ];
    Box::leak(Box::new(Family { pools: pools.leak(), ..Family::new("bulk", BULK_CASES) }))
}

/// Many strings or one collection, with elements of `element_bytes`. The first template adds data.
pub fn hoard(shape: &str, element_bytes: usize, filled_bytes: usize, reply_bytes: &[usize]) -> &'static Family {
    let count = |bytes: usize| bytes.div_ceil(element_bytes);
    let repeated = |name: &str| vec![format!("${name}{{{0}..{0}}}", count(40_000))];
    let key = if shape == "string" { format!("{{t}}k<0..{}>", count(3 * filled_bytes)) } else { "{t}all".to_owned() };
    let pools = vec![
        pool("key", vec![key]),
        pool("element", vec![format!("<0..999999999><e*{element_bytes}>")]),
        ("scored", &["<0..999999> $element"]),
        ("field", &["<0..999999999> $element"]),
        pool("elements", repeated("element")),
        pool("scored_elements", repeated("scored")),
        pool("fields", repeated("field")),
        pool("keys", repeated("key")),
        pool("span", reply_bytes.iter().map(|bytes| count(*bytes).to_string()).collect()),
        pool("cut", [1, 100_000, 1 << 20, filled_bytes / 20].map(|bytes| count(bytes).to_string()).into()),
        ("cut_keys", &["$keys"]),
        ("far", &["410000000<1000..9999>"]),
    ];
    // Each server pops other members of a set, so its replies are not compared.
    let contents = if shape == "set" { &[] } else { HOARD_CONTENTS };
    let cases = [hoard_cases(shape), const { &[Cases::new(&["PEXPIREAT $key $far", "PERSIST $key"])] }].concat();
    Box::leak(Box::new(Family { pools: pools.leak(), contents, ..Family::new("hoard", cases.leak()) }))
}

fn hoard_cases(name: &str) -> &'static [Cases] {
    const STRING: &[Cases] =
        &[Cases::new(&["SET $key $element", "SET $key $element PXAT $far", "GET $key", "MGET $keys", "DEL $cut_keys"])];
    const ZSET: &[Cases] = &[Cases::new(&[
        "ZADD $key $scored_elements",
        "ZRANGE $key 0 $span",
        "ZREVRANGE $key 0 $span WITHSCORES",
        "ZREMRANGEBYRANK $key 0 $cut",
        "ZPOPMIN $key $cut",
    ])];
    const LIST: &[Cases] = &[Cases::new(&[
        "RPUSH $key $elements",
        "LRANGE $key 0 $span",
        "LTRIM $key $cut -1",
        "LPOP $key $cut",
        "LSET $key <0..999> $element",
    ])];
    const HASH: &[Cases] = &[
        Cases::new(&["HSET $key $fields", "HLEN $key", "HSET $key f<0..99> $element", "HDEL $key f<0..99>"]),
        Cases::new(&["HRANDFIELD $key $span WITHVALUES"]).compared(shape),
    ];
    const SET: &[Cases] =
        &[Cases::new(&["SADD $key $elements", "SCARD $key", "SRANDMEMBER $key $span", "SPOP $key $cut"])];
    const STREAM: &[Cases] = &[Cases::new(&[
        "XADD $key 1-* $fields",
        "XRANGE $key - + COUNT <1..30>",
        "XREVRANGE $key + - COUNT <1..30>",
        "XTRIM $key MAXLEN <500..3000>",
    ])];
    let all = [("string", STRING), ("zset", ZSET), ("list", LIST), ("hash", HASH), ("set", SET), ("stream", STREAM)];
    all.into_iter().find(|(known, _)| *known == name).unwrap_or_else(|| panic!("no hoard is named {name}")).1
}

fn pool(name: &'static str, alternatives: Vec<String>) -> Pool {
    (name, alternatives.into_iter().map(|alternative| &*alternative.leak()).collect::<Vec<_>>().leak())
}

/// The oracles word the errors of a wrong count differently.
fn is_disputed(request: &[&[u8]]) -> bool {
    let [b"MSETEX", count, rest @ ..] = request else { return false };
    !String::from_utf8_lossy(count).parse().is_ok_and(|count: usize| 2 * count <= rest.len())
}
