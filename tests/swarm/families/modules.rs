//! The types of Redis's modules. No oracle that can be installed has them, so they are compared with a lone node.
//!
//! A word that begins with `$` names a pool, so a JSON path is written as `<$*1>`.

use crate::harness::random_commands::cases::{Cases, Contents, Family, Pool};
use crate::harness::random_commands::reply::{Reply, exact, shape};

pub const FAMILIES: &[Family] = &[
    Family { pools: JSON_POOLS, contents: &[("ReJSON-RL", "JSON.GET $same", exact)], ..Family::new("json", JSON) },
    Family { pools: SKETCH_POOLS, contents: FILTER_CONTENTS, ..Family::new("filter", FILTERS) },
    Family { pools: SKETCH_POOLS, contents: SKETCH_CONTENTS, ..Family::new("sketch", SKETCHES) },
    Family {
        pools: SERIES_POOLS,
        is_disputed: takes_time_from_clock,
        contents: &[("TSDB-TYPE", "TS.RANGE $same - +", exact)],
        ..Family::new("series", SERIES)
    },
];

const JSON: &[Cases] = &[
    Cases::new(&[
        "JSON.SET $key $ $document",
        "JSON.SET $key $ $document",
        "JSON.SET $key $path $json $condition?",
        "JSON.MERGE $key $path $json",
        "JSON.GET $key $path*",
        "JSON.MGET $key $key* $path",
        "JSON.RESP $key $path?",
        "JSON.DEL $key $path",
        "JSON.FORGET $key $path",
        "JSON.CLEAR $key $path",
        "JSON.NUMINCRBY $key $path <-9..9>",
        "JSON.NUMMULTBY $key $path <-2..2>.5",
        "JSON.NUMPOWBY $key $path <0..2>",
        "JSON.TOGGLE $key $path",
        "JSON.STRAPPEND $key $path \"<0..99>\"",
        "JSON.ARRAPPEND $key $path $json $json*",
        "JSON.ARRINSERT $key $path <-2..2> $json",
        "JSON.ARRPOP $key $path <-2..2>",
        "JSON.ARRTRIM $key $path <-2..2> <-2..4>",
        "JSON.ARRINDEX $key $path $json",
        "JSON.ARRLEN $key $path?",
        "JSON.OBJLEN $key $path?",
        "JSON.OBJKEYS $key $path?",
        "JSON.STRLEN $key $path?",
        "JSON.TYPE $key $path?",
        "JSON.DEBUG MEMORY $key $path?",
    ])
    .since(&[]),
    Cases::new(&["JSON.MSET $key $ $document $key $ $document", "JSON.MSET $key $path $json $key $path $json"])
        .since(&[]),
];

const JSON_POOLS: &[Pool] = &[
    (
        "document",
        &[
            r#"{"n":<0..9>,"s":"a","b":true,"l":[1,2,{"n":3}],"o":{"n":1.5,"l":[]}}"#,
            r#"{"n":1,"s":"<x*9000>","l":[<0,*3000>1]}"#,
        ],
    ),
    ("json", &["<-9..9>", "\"text\"", "null", "false", "[1,[2]]", r#"{"n":<0..9>}"#, "\"<y*3000>\"", "{"]),
    (
        "path",
        &[
            "<$*1>.n",
            "<$*1>.s",
            "<$*1>.b",
            "<$*1>.l",
            "<$*1>..n",
            "<$*1>..l",
            "<$*1>.o.*",
            "<$*1>.l[?(@>1)]",
            ".l",
            ".n",
        ],
    ),
    ("condition", &["NX", "XX"]),
];

const FILTERS: &[Cases] = &[Cases::new(&[
    "BF.MADD $bloom $item{1..300}",
    "BF.RESERVE $bloom 0.01 <10..50000> EXPANSION <1..3>",
    "BF.ADD $bloom $item",
    "BF.INSERT $bloom CAPACITY <10..1000> ITEMS $item $item*",
    "BF.EXISTS $bloom $item",
    "BF.MEXISTS $bloom $item{1..50}",
    "BF.CARD $bloom",
    "BF.INFO $bloom",
    "BF.DEBUG $bloom",
    "BF.SCANDUMP $bloom <0..1>",
    "BF.LOADCHUNK $bloom <1..2> $long",
    "CF.RESERVE $cuckoo <2000..50000> EXPANSION <1..2>",
    "CF.ADD $cuckoo $item",
    "CF.ADDNX $cuckoo $item",
    "CF.INSERT $cuckoo ITEMS $item $item*",
    "CF.INSERTNX $cuckoo CAPACITY 5000 ITEMS $item{1..100}",
    "CF.DEL $cuckoo $item",
    "CF.COMPACT $cuckoo",
    "CF.EXISTS $cuckoo $item",
    "CF.MEXISTS $cuckoo $item{1..50}",
    "CF.COUNT $cuckoo $item",
    "CF.INFO $cuckoo",
    "CF.DEBUG $cuckoo",
    "CF.SCANDUMP $cuckoo <0..1>",
    "CF.LOADCHUNK $cuckoo <1..2> $long",
])
.since(&[])];

const FILTER_CONTENTS: &[Contents] = &[("MBbloom--", "BF.INFO $same", exact), ("MBbloomCF", "CF.INFO $same", exact)];

const SKETCHES: &[Cases] = &[
    Cases::new(&[
        "CMS.INITBYDIM $counts 200 3 ; CMS.INCRBY $same $increment{1..20}",
        "CMS.INITBYPROB $counts 0.001 0.01",
        "CMS.INCRBY $counts $increment{1..200}",
        "CMS.QUERY $counts $item{1..20}",
        "CMS.MERGE $counts 2 $counts $counts WEIGHTS 1 <0..1>",
        "CMS.INFO $counts",
        "TOPK.RESERVE $top <1..20> 100 4 0.9",
        "TOPK.INFO $top",
        "TDIGEST.CREATE $digest COMPRESSION <10..200>",
        "TDIGEST.RESET $digest",
        "TDIGEST.ADD $digest $number{1..400}",
        "TDIGEST.MERGE $digest 1 $digest OVERRIDE",
        "TDIGEST.MIN $digest",
        "TDIGEST.MAX $digest",
        "TDIGEST.QUANTILE $digest 0.<0..99> 0.5",
        "TDIGEST.CDF $digest $number",
        "TDIGEST.TRIMMED_MEAN $digest 0.1 0.9",
        "TDIGEST.RANK $digest $number",
        "TDIGEST.REVRANK $digest $number",
        "TDIGEST.BYRANK $digest <0..500>",
        "TDIGEST.BYREVRANK $digest <0..500>",
        "TDIGEST.INFO $digest",
    ])
    .since(&[]),
    // Top-k counts with random numbers, and each server builds a graph of its own.
    Cases::new(&[
        "TOPK.ADD $top $item{1..100}",
        "TOPK.INCRBY $top $increment{1..20}",
        "TOPK.QUERY $top $item",
        "TOPK.COUNT $top $item",
        "TOPK.LIST $top WITHCOUNT",
        "VADD {t}vectors VALUES 2 <1..9> <-9..9> e<0..30> ; VLINKS $same e<0..30>",
    ])
    .compared(only_errors)
    .since(&[]),
];

const SKETCH_CONTENTS: &[Contents] =
    &[("CMSk-TYPE", "CMS.INFO $same", exact), ("TDIS-TYPE", "TDIGEST.INFO $same", exact)];

const SKETCH_POOLS: &[Pool] = &[
    ("bloom", &["{t}a", "{t}a", "{t}b"]),
    ("cuckoo", &["{t}c", "{t}c", "{t}d"]),
    ("counts", &["{t}a", "{t}b"]),
    ("top", &["{t}top", "{t}top", "{t}c"]),
    ("digest", &["{t}c", "{t}d"]),
    ("item", &["i<0..3000>"]),
    ("increment", &["$item <1..9>"]),
];

const SERIES: &[Cases] = &[
    Cases::new(&[
        "TS.ADD $key $time <-99..99>.5 ON_DUPLICATE $policy LABELS owner {t}label",
        "TS.CREATE $key DUPLICATE_POLICY $policy $retention? LABELS owner {t}label",
        "TS.ALTER $key DUPLICATE_POLICY $policy $retention?",
        "TS.MADD $sample{1..200}",
        "TS.MADD $sample $sample",
        "TS.INCRBY $key <1..9> TIMESTAMP <5000..9000> LABELS owner {t}label",
        "TS.DECRBY $key <1..9> TIMESTAMP <5000..9000> LABELS owner {t}label",
        "TS.DEL $key $time $time",
        "TS.CREATERULE $key $key AGGREGATION $aggregator <1..500>",
        "TS.DELETERULE $key $key",
        "TS.GET $key LATEST",
        "TS.RANGE $key - $time $aggregation?",
        "TS.REVRANGE $key $time + COUNT <1..99> $aggregation?",
        "TS.QUERYINDEX owner={t}label",
        "TS.MGET FILTER owner={t}label",
        "TS.MRANGE - + $aggregation? FILTER owner={t}label",
    ])
    .since(&[]),
    Cases::new(&["TS.INFO $key"]).compared(shape).since(&[]),
];

const SERIES_POOLS: &[Pool] = &[
    ("time", &["<0..6000>"]),
    ("sample", &["$key $time <-99..99>"]),
    ("policy", &["LAST", "LAST", "SUM", "MAX", "BLOCK"]),
    ("retention", &["RETENTION <0..9000>"]),
    ("aggregator", &["avg", "sum", "max", "count", "twa"]),
    ("aggregation", &["AGGREGATION $aggregator <1..500>"]),
];

/// Time series skip unknown words, so a spoiled increment can lack its TIMESTAMP.
fn takes_time_from_clock(request: &[&[u8]]) -> bool {
    matches!(request[0], b"TS.INCRBY" | b"TS.DECRBY") && request[3] != b"TIMESTAMP"
}

fn only_errors(reply: &mut Reply) {
    if reply.kind != b'-' {
        *reply = Reply { kind: b'+', text: Vec::new(), items: Vec::new() };
    }
}
