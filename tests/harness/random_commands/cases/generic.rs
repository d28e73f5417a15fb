//! Commands for keys of any type.

use super::{Cases, Family};
use crate::harness::random_commands::reply::{shape, unordered};

pub const FAMILY: Family = Family { pools: &[("replace", &["REPLACE"])], ..Family::new("generic", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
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
    ]),
    Cases::new(&["KEYS {t}[a-c]"]).compared(unordered),
    Cases::new(&["EXPIRE $key 1000 $expire_condition? ; TTL $same ; PERSIST $same"]).compared(shape),
    // These make the keys.
    Cases::new(&["MSET $key $value $key $value", "SET $key $long", "SETRANGE $key 300000 $value"]),
];
