//! Streams and consumer groups. Ids are explicit, and times are removed from the replies.
//!
//! Trimming with `~` depends on Redis's nodes, so the transcript covers it.

use super::{CONTENTS, Cases, Contents, Family, Pool};
use crate::harness::oracle::Version::{Redis, Valkey};
use crate::harness::random_commands::reply::Reply;

pub const FAMILY: Family = Family { pools: POOLS, contents: STREAM_CONTENTS, ..Family::new("stream", CASES) };

const CASES: &[Cases] = &[
    Cases::new(&[
        "XADD $key $new_id $pair $pair?",
        "XADD $key <0..40>-* a $value",
        "XADD $key NOMKSTREAM $new_id $pair",
        "XADD $key $trim $trim? <0..40>-* $pair",
        "XADD $key <0..9>-* a 1 ; XADD $same 12-* a 2 ; XADD $same 20-* a 3 ; XADD $same 20-* b 4 ; XADD $same 30-* a 5",
        "XADD $key <30..40>-* $many_field_values",
        "XLEN $key",
        "XRANGE $key $stream_range $count_option?",
        "XREVRANGE $key $stream_bound $stream_bound $count_option?",
        "XRANGE $key $odd_id $odd_id",
        "XDEL $key $id $id*",
        "XTRIM $key $trim $trim?",
        "XGROUP CREATE $key $group $group_id MKSTREAM",
        "XGROUP CREATE $key $group 0",
        "XGROUP SETID $key $group $group_id",
        "XGROUP DESTROY $key $group",
        "XGROUP CREATECONSUMER $key $group $consumer",
        "XGROUP DELCONSUMER $key $group $consumer",
        "XACK $key $group $id $id*",
        "XPENDING $key $group",
    ]),
    Cases::new(&[
        "XREAD $count_option? STREAMS $key $read_id",
        "XREAD $count_option? $bad_option? STREAMS $key $key $read_id $read_id",
        "XREADGROUP GROUP $group $consumer $read_option* STREAMS $key >",
        "XREADGROUP GROUP $group $consumer COUNT <1..2> STREAMS $key >",
        "XREADGROUP $read_option* GROUP $group $consumer STREAMS $key $group_read_id",
        "XREADGROUP GROUP $group $consumer $count_option? STREAMS $key $key $group_read_id $group_read_id",
        "XCLAIM $key $group $consumer $idle $id $id* $claim_option*",
        "XAUTOCLAIM $key $group $consumer $idle $stream_bound $autoclaim_option*",
    ])
    .since(&[Redis(7, 4), Valkey(9, 0)]),
    // Redis 7.0 does not compare the id with the greatest deleted one.
    Cases::new(&["XSETID $key $id $figure*"]).since(&[Redis(7, 4), Valkey(9, 0)]),
    Cases::new(&["XPENDING $key $group $idle_option? $stream_range $count $consumer?"]).compared(without_idle_times),
    Cases::new(&["XINFO STREAM $key", "XINFO CONSUMERS $key $group"])
        .compared(described)
        .since(&[Redis(7, 2), Valkey(8, 0)]),
    Cases::new(&["XINFO GROUPS $key", "XINFO STREAM $key FULL $count_option?"])
        .compared(described_without_progress)
        .since(&[Redis(7, 2), Valkey(8, 0)]),
    // Valkey finds nothing for `+` when the last entry has been deleted.
    Cases::new(&["XREAD $count_option? STREAMS $key $key + $read_id"]).since(&[Redis(7, 4)]),
    // Each release counts a group's progress a little differently.
    Cases::new(&[
        "XINFO GROUPS $key",
        "XINFO STREAM $key FULL",
        "XGROUP CREATE $key $group $group_id ENTRIESREAD $entries_read",
        "XGROUP SETID $key $group $group_id ENTRIESREAD $entries_read",
        "DEL $key ; XADD $same 1 a 1 ; XADD $same 2 a 2 ; XGROUP CREATE $same $group $group_id ENTRIESREAD <1..2>",
    ])
    .compared(described)
    .since(&[Redis(7, 4)]),
];

const STREAM_CONTENTS: &[Contents] =
    &[CONTENTS[0], ("stream", "XINFO STREAM $same FULL COUNT 0", described_as_in_redis_7_0)];

const POOLS: &[Pool] = &[
    ("pair", &["a $value", "a $value", "$field $member"]),
    ("id", &["<0..9>", "12-<0..2>", "20-<0..3>", "20-<0..3>", "30-<0..2>", "$stream_id"]),
    ("new_id", &["<0..40>-<0..2>", "<0..40>-*", "<0..40>", "$odd_id"]),
    (
        "odd_id",
        &[
            "0-0",
            "0-*",
            "1-",
            "-1",
            "007-+1",
            "1-2-3",
            "1-2-*",
            "(",
            "(-",
            "(0-0",
            "(18446744073709551615-18446744073709551615",
            "-",
            "+",
            "",
            "$max_id",
        ],
    ),
    ("max_id", &["18446744073709551615", "18446744073709551615-18446744073709551615", "18446744073709551616"]),
    ("trim", &["MAXLEN <0..8>", "maxlen = <-1..8>", "MINID $id", "MINID = $id", "LIMIT <-1..1>", "MAXLEN 20"]),
    ("figure", &["ENTRIESADDED <-1..30>", "MAXDELETEDID $id"]),
    ("count_option", &["COUNT $count"]),
    ("group", &["g", "g", "g", "g", "streams"]),
    ("consumer", &["alice", "alice", "bob", "", "STREAMS"]),
    ("group_id", &["0", "0", "$", "$id", "-"]),
    // Redis 7.4 keeps a count above the entries that were added. `option_orders.txt` compares those with Redis 8.8.
    ("entries_read", &["<-2..0>"]),
    ("read_id", &["0", "$id", "$id", "$", ">"]),
    ("group_read_id", &[">", ">", "0", "0", "$id", "$", "+"]),
    ("read_option", &["$count_option", "$count_option", "NOACK"]),
    ("bad_option", &["COUNT 1", "COUNT 2", "NOACK", "GROUP g c", "BLOCK -1", "BLOCK 0.5"]),
    // No entry has been idle for this long, and every entry for 0 ms.
    ("idle", &["0", "0", "0", "-1", "9000000000000"]),
    ("idle_option", &["IDLE $idle"]),
    (
        "claim_option",
        &["FORCE", "FORCE", "JUSTID", "IDLE $integer", "TIME $integer", "RETRYCOUNT <-1..5>", "LASTID $id"],
    ),
    ("autoclaim_option", &["JUSTID", "COUNT <0..3>", "COUNT $integer"]),
];

fn without_idle_times(reply: &mut Reply) {
    reply.items.iter_mut().filter_map(|pending| pending.items.get_mut(2)).for_each(|idle| idle.text.clear());
}

fn described(reply: &mut Reply) {
    blank(reply, &[]);
}

pub fn described_without_progress(reply: &mut Reply) {
    blank(reply, &[b"entries-read", b"lag"]);
}

/// Redis 7.0 shows no active time.
fn described_as_in_redis_7_0(reply: &mut Reply) {
    described_without_progress(reply);
    let groups = reply.items.last_mut().into_iter().flat_map(|groups| &mut groups.items);
    for consumer in groups.filter_map(|group| group.items.last_mut()).flat_map(|consumers| &mut consumers.items) {
        consumer.text.clear();
        if let Some(at) = consumer.items.iter().position(|item| item.text == b"active-time") {
            consumer.items.drain(at..at + 2);
        }
    }
}

/// Blanks the times and the sizes of Redis's radix tree in a reply of XINFO, and the fields with these `names`.
fn blank(reply: &mut Reply, names: &[&[u8]]) {
    reply.items.iter_mut().for_each(|item| blank(item, names));
    for [name, value] in reply.items.as_chunks_mut().0 {
        match &name.text[..] {
            b"radix-tree-keys" | b"radix-tree-nodes" => value.text.clear(),
            // -1 stands for never.
            b"idle" | b"inactive" | b"seen-time" | b"active-time" => value.text.retain(|byte| *byte == b'-'),
            b"pending" => {
                let times = value.items.iter_mut().filter_map(|pending| pending.items.iter_mut().nth_back(1));
                times.for_each(|time| time.text.clear());
            }
            name if names.contains(&name) => (value.kind, value.text) = (b'_', Vec::new()),
            _ => (),
        }
    }
}
