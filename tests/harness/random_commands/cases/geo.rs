//! Geo commands.

use super::{Cases, Family, Pool};
use crate::harness::oracle::Version::Valkey;
use crate::harness::random_commands::reply::{Reply, exact};

pub const FAMILY: Family = Family {
    pools: POOLS,
    is_disputed,
    contents: &[("string", "GET $same", exact), ("zset", "ZRANGE $same 0 -1 WITHSCORES", rounded)],
    ..Family::new("geo", CASES)
};

const CASES: &[Cases] = &[
    Cases::new(&[
        "GEOADD $key $add_option* $place $place*",
        "GEOADD $key $place{20..200}",
        "GEOADD {t}edge $edge $name ; GEOPOS {t}edge $name{5..5} ; GEOHASH {t}edge $name{5..5} ; ZRANGE {t}edge 0 -1 WITHSCORES",
        "GEOPOS $key $name*",
        "GEOHASH $key $name*",
        "GEODIST $key $name $name $unit?",
    ]),
    Cases::new(&[
        "GEOSEARCH $key FROMLONLAT $point $shape $option*",
        "GEOSEARCH $key $shape $option* FROMMEMBER $name",
        "GEOSEARCH $key $clause{2..3}",
        "GEORADIUS $key $point $length $option*",
        "GEORADIUS_RO $key $point $length $option* $store?",
        "GEORADIUSBYMEMBER $key $name $length $option*",
        "GEORADIUSBYMEMBER_RO $key $name $length $option*",
        "GEOSEARCHSTORE $key $key FROMLONLAT $point $shape $option?",
        "GEORADIUS $key $point $length $option? $store $store?",
        "GEORADIUSBYMEMBER $key $name $length $store $option?",
    ])
    .compared(without_disputed_errors),
    Cases::new(&[
        "GEOSEARCHSTORE {t}far $key FROMLONLAT $point $shape STOREDIST ; ZRANGE {t}far 0 -1 WITHSCORES ; DEL {t}far",
        "GEORADIUS $key $point $length $store? STOREDIST {t}far ; ZRANGE {t}far 0 -1 WITHSCORES ; DEL {t}far",
    ])
    .compared(rounded),
    Cases::new(&["GEOSEARCH $key $polygon ASC $polygon_option*", "GEOSEARCHSTORE $key $key $polygon $polygon_option?"])
        .compared(without_disputed_errors)
        .since(&[Valkey(9, 0)]),
];

/// Points are all different, because Redis leaves the order of places at one distance open. They avoid the poles, where
/// Redis misses some places.
const POOLS: &[Pool] = &[
    ("name", &["p<0..9>", "p<0..9>", "p<0..300>", "store"]),
    ("place", &["$point $name"]),
    (
        "point",
        &[
            "13.<0..999999> 52.<0..999999>",
            "13.40<0..99999> 52.50<0..99999>",
            "<-179..179>.<0..999999> <-55..55>.<0..999999>",
            "179.<0..999999> -0.<0..999999>",
            "-179.<0..999999> 0.<0..999999>",
        ],
    ),
    ("edge", &["180 85.05112878", "-180 -85.05112878", "0 0", "180.1 0", "0 -86", "inf 1e20", "nan 0", "$point"]),
    ("add_option", &["NX", "xx", "CH"]),
    ("unit", &["m", "KM", "km", "ft", "mi"]),
    ("length", &["<0..1500> $unit", "<0..60>.5 km", "<-1..1> m", "50000 km"]),
    ("shape", &["BYRADIUS $length", "bybox <0..900> <0..900> $unit", "BYBOX <-1..90> <0..90> km"]),
    ("option", &["WITHDIST", "WITHCOORD", "withhash", "ASC", "desc", "COUNT <0..5>", "COUNT <1..5> ANY", "ANY"]),
    ("clause", &["FROMMEMBER $name", "FROMLONLAT $point", "$shape", "$shape", "COUNT 2"]),
    ("polygon", &["BYPOLYGON 3 $vertex{3..3}", "bypolygon 7 $vertex{7..7}", "BYPOLYGON <2..5> $vertex{4..4}"]),
    ("vertex", &["13.<0..999999> 52.<0..999999>", "<5..20>.<0..999> <45..55>.<0..999>"]),
    ("polygon_option", &["WITHDIST", "WITHCOORD", "DESC", "COUNT <1..5>", "$clause"]),
    ("store", &["STORE $key"]),
];

/// Redis's searches miss a place at longitude 180, so such a place goes only into the key that is never searched.
fn is_disputed(request: &[&[u8]]) -> bool {
    request.contains(&&b"180"[..]) && request.contains(&&b"85.05112878"[..]) && request.get(1) != Some(&&b"{t}edge"[..])
}

/// Valkey words these errors in its own way. The transcripts have Redis's.
fn without_disputed_errors(reply: &mut Reply) {
    let starts: [&[u8]; 3] = [b"ERR could not decode", b"ERR member ", b"ERR exactly one of BY"];
    if starts.iter().any(|start| reply.text.starts_with(start)) {
        reply.text.clear();
    }
}

/// The last digits of a stored distance depend on the oracle's C library. Positions are integers, and stay exact.
fn rounded(reply: &mut Reply) {
    if let Ok(distance) = String::from_utf8_lossy(&reply.text).parse::<f64>()
        && distance.fract() != 0.0
    {
        reply.text = format!("{distance:.6e}").into_bytes();
    }
    reply.items.iter_mut().for_each(rounded);
}
