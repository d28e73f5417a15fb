//! RESTORE's options and errors. Two servers write different payloads for one value, so
//! `differential/exchange.rs` compares those.

use super::{Cases, Family, Pool};
use crate::harness::random_commands::reply::Reply;

pub const FAMILY: Family = Family { pools: POOLS, ..Family::new("dump", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
        "RESTORE $key 0 $payload $option*",
        "RESTORE $key $time_ms $payload ABSTTL $option* ABSTTL",
        "DEL $key",
    ]),
    Cases::new(&["DUMP $key"]).compared(without_payload),
];

const POOLS: &[Pool] = &[
    ("option", &["REPLACE", "replace", "ABSTTL", "IDLETIME <-1..5>", "FREQ <-1..1>", "FREQ <254..256>"]),
    (
        "payload",
        &[
            // A string and a list.
            "\x00\x01\x76\x06\x00\x07\u{e5}\u{a6}\x32\u{ec}\x6d\u{b6}\x5d",
            "\x01\x02\x01\x61\u{c0}\x05\x06\x00\u{d1}\x4e\x1f\x09\x05\u{9a}\u{87}\x04",
            // An empty list, a wrong checksum, an unknown version, and no trailer.
            "\x01\x00\x06\x00\u{cd}\x15\x4d\x4c\u{99}\x42\x7f\u{c5}",
            "\x00\x01\x76\x06\x00\x07\u{e5}\u{a6}\x32\u{ec}\x6d\u{b6}\x00",
            "\x00\x01\x76\u{e7}\x03\u{f0}\u{8d}\x0d\u{c4}\u{e5}\u{fe}\x71\u{c7}",
            "short",
        ],
    ),
];

fn without_payload(reply: &mut Reply) {
    if reply.kind == b'$' && reply.text != b"-1" {
        reply.text.clear();
    }
}
