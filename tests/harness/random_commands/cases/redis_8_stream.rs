//! What Redis 8 adds to streams. The ids of idempotent entries lie far ahead, so they do not depend on a clock.

use super::stream::described_without_progress;
use super::{CONTENTS, Cases, Family, Pool};
use crate::harness::oracle::Version::Redis;
use crate::harness::random_commands::reply::Reply;

pub const FAMILY: Family = Family {
    pools: POOLS,
    is_disputed,
    contents: &[CONTENTS[0], ("stream", "XINFO STREAM $same FULL COUNT 0", described)],
    ..Family::new("redis-8-stream", CASES)
};

const CASES: &[Cases] = &[Cases::new(&["DEL $key ; XGROUP CREATE $same g 0 MKSTREAM ; XADD $same 1 a 1 ; XADD $same 2 a 2 ; XADD $same 3 a 3 ; XADD $same 4 b 4 ; XADD $same 5 a 5 ; XREADGROUP GROUP g alice COUNT <1..5> STREAMS $same >",
"XADD $key $references? $trim? <5..8>-* a $value",
"XTRIM $key $references? $trim $references?",
"XGROUP CREATE $key $group $id",
"XGROUP SETID $key $group $id",
"XGROUP DESTROY $key h",
"XGROUP DELCONSUMER $key $group $consumer",
"XREADGROUP GROUP $group $consumer $read_option* STREAMS $key >",
"XACK $key $group $id $id",
"XDELEX $key $references? $ids $references?",
"XACKDEL $key $group $references? $ids",
"XNACK $key $group $mode $ids",
"XNACK $key $group $mode $nack_option? $ids $nack_option*",
"XCLAIM $key $group $consumer $long_idle $id $id",
"XAUTOCLAIM $key $group $consumer $long_idle 0 COUNT 1",
"XPENDING $key $group",
"XPENDING $key $group IDLE $long_idle - + 10",
"XADD $key 9000000000000-* a 1 ; XADD $same $producer * $fields ; XADD $same $producer $trim? * $fields",
"XADD {t}p 9000000000000-* a 1 ; XADD $same $producer $producer? MAXLEN 3 * $fields",
"XADD $key $producer 5-* a 1",
"XCFGSET $key $setting*",
"XIDMPRECORD $key recorder<0..1> r 9000000000000-<0..2>",
]).since(&[Redis(8, 8)]),
Cases::new(&["XREADGROUP GROUP $group $consumer CLAIM $long_idle $read_option* STREAMS $key >",
"XREADGROUP GROUP $group $consumer $read_option* CLAIM $long_idle STREAMS $key $key > <0..2>",
"XREAD CLAIM 0 STREAMS $key 0",
]).compared(without_idle_times).since(&[Redis(8, 8)]),
// The order of deliveries within one millisecond is not compared.
Cases::new(&["XREADGROUP GROUP $group $consumer CLAIM <-1..0> STREAMS $key >"]).compared(in_any_order).since(&[Redis(8, 8)]),
];

const POOLS: &[Pool] = &[
    ("id", &["<1..7>"]),
    ("ids", &["IDS 1 $id", "ids 2 $id $id", "IDS 3 $id $id $id", "IDS <0..2> $id"]),
    ("references", &["KEEPREF", "delref", "ACKED", "ACKED"]),
    ("trim", &["MAXLEN <0..6>", "MINID $id"]),
    ("group", &["g", "g", "g", "h"]),
    ("consumer", &["alice", "", "bob"]),
    ("read_option", &["COUNT <0..3>", "COUNT 1", "NOACK"]),
    ("mode", &["SILENT", "fail", "FATAL"]),
    ("nack_option", &["FORCE", "RETRYCOUNT <-1..5>"]),
    // Only released entries have been idle for this long.
    ("long_idle", &["1000000000"]),
    ("producer", &["IDMP p<0..1> $request", "IDMPAUTO p<0..1>", "idmpauto $request"]),
    ("request", &["r<0..3>", "", "r<0..3>", "r<0..3>"]),
    ("fields", &["a <1..2>", "a 1 b 2", "b 2 a 1", "a 1 a 1", "b 2 b 2"]),
    ("setting", &["IDMP-DURATION <86399..86401>", "idmp-maxsize <0..3>"]),
];

/// After a spoiled first request, the next one's id would come from the clock.
fn is_disputed(request: &[&[u8]]) -> bool {
    matches!(request, [b"XADD", _, b"{t}junk", b"a", b"1"])
        || (request.contains(&&b"9000000000000-*"[..]) && request.len() != 5)
}

fn is_claimed_entry(reply: &Reply) -> bool {
    reply.items.len() == 4 && reply.items[2].kind == b':'
}

pub fn without_idle_times(reply: &mut Reply) {
    if is_claimed_entry(reply) {
        reply.items[2].text.clear();
    }
    reply.items.iter_mut().for_each(without_idle_times);
}

fn in_any_order(reply: &mut Reply) {
    without_idle_times(reply);
    if reply.items.iter().all(is_claimed_entry) {
        reply.items.sort();
    }
    reply.items.iter_mut().for_each(in_any_order);
}

fn described(reply: &mut Reply) {
    described_without_progress(reply);
    without_unused_fields(reply);
}

/// Kvorum leaves Redis 8's fields out of XINFO until their feature is used.
pub fn without_unused_fields(reply: &mut Reply) {
    reply.items.iter_mut().for_each(without_unused_fields);
    if reply.items.first().is_some_and(|first| matches!(&first.text[..], b"length" | b"name")) {
        let defaults = [("idmp-", "100"), ("pids-", "0"), ("iids-", "0"), ("nacked-", "0")];
        let is_used = |pair: &&[Reply]| {
            !defaults
                .iter()
                .any(|(name, value)| pair[0].text.starts_with(name.as_bytes()) && pair[1].text == value.as_bytes())
        };
        reply.items = reply.items.chunks(2).filter(is_used).flatten().cloned().collect();
        reply.text = Vec::new();
    }
}
