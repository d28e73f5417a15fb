//! Sets.

use super::hash::scanned;
use super::{Cases, Family, Pool};
use crate::harness::random_commands::reply::{shape, unordered};

pub const FAMILY: Family = Family { pools: POOLS, ..Family::new("set", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
        "SADD $key $member $member*",
        "SADD $key $member $member*",
        "SADD $key $integer $number*",
        "SADD $key $many_members",
        "SADD $key $many_members",
        "SREM $key $member $member*",
        "SREM $key $many_members",
        "SMOVE $key $key $member",
        "SCARD $key",
        "SISMEMBER $key $member",
        "SMISMEMBER $key $member $number*",
        "SINTERSTORE $key $key $key*",
        "SUNIONSTORE $key $key $key*",
        "SDIFFSTORE $key $key $key*",
        "SINTERCARD 1 $key $limit?",
        "SINTERCARD 2 $key $key $limit*",
    ]),
    Cases::new(&["SMEMBERS $key", "SINTER $key $key*", "SUNION $key $key*", "SDIFF $key $key*"]).compared(unordered),
    Cases::new(&["SRANDMEMBER $key $count?", "SPOP $key $count? ; DEL $same"]).compared(shape),
    Cases::new(&["SSCAN $key 0 COUNT 100000 $match?"]).compared(scanned),
];

const POOLS: &[Pool] = &[("limit", &["LIMIT $count"]), ("match", &["MATCH *", "match m1*", "MATCH ?", "MATCH *[0-3]"])];
