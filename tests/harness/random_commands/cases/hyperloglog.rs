//! HyperLogLog. Keys are compared by their estimate, because Redis's PFCOUNT writes a cache into the string.

use super::{Cases, Contents, Family, Pool};
use crate::harness::random_commands::reply::exact;

pub const FAMILY: Family = Family { pools: POOLS, contents: CONTENTS, ..Family::new("hyperloglog", CASES) };

const CASES: &[Cases] = &[Cases::new(&[
    "PFADD $key $member*",
    "PFADD $key $element{1..32}",
    "PFADD $key $element{33..1200}",
    "DEL $key ; PFADD $same $element*",
    "PFCOUNT $key",
    "PFCOUNT $key $key*",
    "PFMERGE $key $key*",
    "DEL {t}new ; PFADD {t}new $element{0..60} ; PFDEBUG $form {t}new ; PFADD {t}new $element* ; PFCOUNT {t}new",
    "PFDEBUG $form {t}missing",
])];

const POOLS: &[Pool] = &[
    ("element", &["<0..999999>", "user:<0..999999>", "<x*17><0..999999>"]),
    ("form", &["ENCODING", "decode", "decode", "TODENSE", "TODENSE", "unknown", "GETREG"]),
];

const CONTENTS: &[Contents] = &[("string", "PFCOUNT $same", exact)];
