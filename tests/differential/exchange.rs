//! DUMP on one server and RESTORE on the other, both ways, for every type and every encoding that the oracle writes.

use crate::harness::length::ByLength;
use crate::harness::oracle::Oracle;
use crate::harness::oracle::Version::{self, Redis, Valkey};
use crate::harness::random::Random;
use crate::harness::random_commands::cases::{Pool, with_shortest_digits, without_idle_times, without_unused_fields};
use crate::harness::random_commands::reply::{Compare, Reply, exact, unordered, unordered_pairs};
use crate::harness::random_commands::template::Templates;
use crate::harness::{Cluster, Connection, skip};

const ROUNDS: ByLength<usize> = ByLength { short: 2, long: 8 };
const ALL: &[Version] = &[Redis(7, 0), Valkey(7, 2)];

/// A value in the key `k`.
struct Sample {
    /// Templates of the requests that make it. A leading `9x` repeats a request nine times.
    writes: &'static [&'static str],
    read: &'static str,
    compare: Compare,
    /// The oracles that can make it, and those that can restore what Kvorum dumps.
    makers: &'static [Version],
    readers: &'static [Version],
}

const OWN_POOLS: &[Pool] = &[
    // Every width of an integer, and lengths at which a header grows.
    ("item", &["$member", "$wide", "<w*63>", "<w*126>", "<w*4095>", "<w*4096>", "<w*16377>", "<w*16379>", "<w*16384>"]),
    ("wide", &["$integer", "<-5000..5000>", "<-40000..40000>", "<-9000000..9000000>", "<-3000000000..3000000000>"]),
    ("pair", &["$item $item"]),
    ("short_pair", &["f<0..99> $wide"]),
    ("short_scored", &["$wide m<0..99>", "<0..9>.25 $wide", "-inf a", "inf b", "1e-300 c"]),
];

const STREAM: &str = "XINFO STREAM k FULL COUNT 0";
const ENTRIES: &str = "150x XADD k 7-* a $wide ; XADD k 8-* $pair $pair? ; XADD k 99999999999999999-* a $item";
const RELEASES: &[&str] = &[
    "20x XADD k 7-* a 1",
    "XGROUP CREATE k g 0",
    "XREADGROUP GROUP g c STREAMS k >",
    "9x XNACK k g FAIL IDS 1 7-<0..19>",
];

const SAMPLES: &[Sample] = &[
    Sample::new(&["SET k $item"], "GET k", exact),
    Sample::new(&["SET k $wide"], "GET k", exact),
    Sample::new(&["RPUSH k $item{1..60}"], "LRANGE k 0 -1", exact),
    Sample::new(&["SADD k $wide{1..9}"], "SMEMBERS k", unordered),
    Sample::new(&["SADD k a $wide{1..9}"], "SMEMBERS k", unordered),
    Sample::new(&["SADD k $many_members $item"], "SMEMBERS k", unordered),
    Sample::new(&["ZADD k $short_scored{1..20}"], "ZRANGE k 0 -1 WITHSCORES", as_numbers),
    Sample::new(&["ZADD k $many_scored 0.1 $item"], "ZRANGE k 0 -1 WITHSCORES", as_numbers),
    Sample::new(&["HSET k $short_pair{1..20}"], "HGETALL k", unordered_pairs),
    Sample::new(&["HSET k $many_field_values $pair"], "HGETALL k", unordered_pairs),
    Sample {
        makers: &[Redis(7, 4), Valkey(9, 0)],
        readers: &[Redis(7, 4)],
        ..Sample::new(
            &[
                "HSET k a 1 b 2 c 3 $pair?",
                "HPEXPIREAT k 40000000<10000..99999> FIELDS 1 a",
                "HPEXPIREAT k 4100000000000 FIELDS 1 c",
            ],
            "HPEXPIRETIME k FIELDS 4 a b c d",
            exact,
        )
    },
    // Releases disagree about the size that follows an item of this length in a listpack.
    Sample { readers: &[Redis(8, 8)], ..Sample::new(&["XADD k 1 a <w*16378> b 1"], STREAM, as_in_every_release) },
    Sample::new(&["XADD k MAXLEN 0 5-5 a 1", "XGROUP CREATE k g $"], STREAM, as_in_every_release),
    Sample::new(
        &[
            ENTRIES,
            "XGROUP CREATE k g 0",
            "XREADGROUP GROUP g c<1..2> COUNT <1..200> STREAMS k >",
            "9x XDEL k 7-<0..149>",
        ],
        STREAM,
        as_in_every_release,
    ),
    Sample {
        readers: &[Redis(7, 2), Valkey(7, 2)],
        ..Sample::new(
            &[
                ENTRIES,
                "XGROUP CREATE k g 7-9",
                "XGROUP CREATECONSUMER k g idle",
                "9x XCLAIM k g c<1..3> 0 7-<0..149> FORCE",
            ],
            STREAM,
            as_in_every_release,
        )
    },
    Sample {
        makers: &[Redis(8, 8)],
        readers: &[Redis(8, 8)],
        ..Sample::new(
            &["XADD k 9000000000000 a 1", "XCFGSET k IDMP-MAXSIZE <2..9>", "30x XADD k IDMP p<1..3> <1..9> * a 1"],
            STREAM,
            as_in_every_release,
        )
    },
    Sample { makers: &[Redis(8, 8)], readers: &[Redis(8, 8)], ..Sample::new(RELEASES, STREAM, as_in_every_release) },
    Sample {
        makers: &[Redis(8, 8)],
        readers: &[Redis(8, 8)],
        ..Sample::new(RELEASES, "XREADGROUP GROUP g d CLAIM 1000000000 STREAMS k >", without_idle_times)
    },
    Sample {
        makers: &[Redis(8, 8)],
        readers: &[Redis(8, 8)],
        ..Sample::new(
            &["VADD k REDUCE 2 VALUES 3 1 <-9..9> 0.1 a SETATTR $item ; 9x VADD k REDUCE 2 VALUES 3 <-9..9> 2 3 $item"],
            "VEMB k a RAW",
            with_shortest_digits,
        )
    },
    // Redis walks the graph that Kvorum has made, and must reach every element.
    Sample {
        makers: &[Redis(8, 8)],
        readers: &[Redis(8, 8)],
        ..Sample::new(
            &["200x VADD k VALUES 3 <-99..99> <-99..99> <-99..99> $numbered NOQUANT M 4"],
            "VSIM k VALUES 3 1 2 3 COUNT 200",
            unordered,
        )
    },
];

#[test]
#[ignore = "long"]
fn values_survive_dump_and_restore_between_kvorum_and_the_oracle() {
    let oracles = Oracle::start_all();
    if oracles.is_empty() {
        return skip("Valkey 9.1, or a server in KVORUM_ORACLE");
    }
    let cluster = Cluster::start(1, &["--appendfsync", "no"]);
    let [mut ours, mut also_ours] = [cluster.nodes[0].connect(), cluster.nodes[0].connect()];
    let mut templates = Templates { pools: OWN_POOLS, random: Random::new(1) };
    for sample in SAMPLES {
        let connect = |since, verb| {
            Oracle::first_since(&oracles, since, &format!("{verb} {:?}", sample.writes)).map(Oracle::connect)
        };
        let mut maker = connect(sample.makers, "dumping");
        let mut reader = connect(sample.readers, "restoring");
        for _ in 0..ROUNDS.get() {
            sample.check(&mut templates, &mut ours, &mut also_ours);
            if let Some(maker) = &mut maker {
                sample.check(&mut templates, maker, &mut ours);
            }
            if let Some(reader) = &mut reader {
                sample.check(&mut templates, &mut ours, reader);
            }
        }
    }
}

impl Sample {
    const fn new(writes: &'static [&'static str], read: &'static str, compare: Compare) -> Self {
        Self { writes, read, compare, makers: ALL, readers: ALL }
    }

    fn check(&self, templates: &mut Templates, source: &mut Connection, target: &mut Connection) {
        call(source, &["DEL", "k"]);
        for template in self.writes.iter().flat_map(|writes| writes.split(" ; ")) {
            let repeated = template.split_once("x ").and_then(|(count, rest)| Some((count.parse().ok()?, rest)));
            let (count, template) = repeated.unwrap_or((1, template));
            (0..count).for_each(|_| drop(call(source, &templates.expand(template, b""))));
        }
        let read = templates.expand(self.read, b"");
        let payload = call(source, &["DUMP", "k"]).text;
        let mut expected = call(source, &read);
        call(target, &[&b"RESTORE"[..], b"k", b"0", &payload, b"REPLACE"]);
        let mut found = call(target, &read);
        [&mut expected, &mut found].into_iter().for_each(self.compare);
        assert!(expected == found, "{:?}: first at {}", self.writes, expected.first_difference(&found));
    }
}

fn call(connection: &mut Connection, request: &[impl AsRef<[u8]>]) -> Reply {
    connection.send(request).expect("sends");
    let reply = Reply::read(connection.reader());
    assert_ne!(reply.kind, b'-', "{}: {reply}", String::from_utf8_lossy(request[0].as_ref()));
    reply
}

/// Redis 7.0 prints scores with 17 digits.
fn as_numbers(reply: &mut Reply) {
    for score in reply.items.iter_mut().skip(1).step_by(2) {
        score.text = String::from_utf8_lossy(&score.text).parse::<f64>().expect("a score").to_string().into();
    }
}

/// Keeps the fields of XINFO that every release has and computes alike.
fn as_in_every_release(reply: &mut Reply) {
    without_unused_fields(reply);
    reply.items.iter_mut().for_each(as_in_every_release);
    if reply.items.first().is_some_and(|first| matches!(&first.text[..], b"length" | b"name")) {
        let prefixes = ["radix-", "lag", "active-time"];
        let is_kept = |pair: &&[Reply]| !prefixes.iter().any(|prefix| pair[0].text.starts_with(prefix.as_bytes()));
        reply.items = reply.items.chunks(2).filter(is_kept).flatten().cloned().collect();
        reply.text = Vec::new();
    }
}
