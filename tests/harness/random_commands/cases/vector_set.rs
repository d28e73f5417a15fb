//! Vector sets. Redis orders elements of equal score otherwise, and the last bits of its scores depend on the
//! processor. So searches ask for all elements here, and the transcript compares orders and scores.

use super::{Cases, Contents, Family, Pool};
use crate::harness::oracle::Version::{self, Redis};
use crate::harness::random_commands::reply::{Reply, exact, shape, unordered};

pub const FAMILY: Family = Family { pools: POOLS, contents: CONTENTS, is_disputed, ..Family::new("vector-set", CASES) };

const SINCE: &[Version] = &[Redis(8, 8)];
const CONTENTS: &[Contents] = &[("string", "GET $same", exact), ("vectorset", "VRANGE $same - +", exact)];

const CASES: &[Cases] = &[
    Cases::new(&[
        "VADD $set $vector $element $add_option*",
        "VADD {t}q $vector $element SETATTR $attributes",
        "VADD {t}f $vector $element NOQUANT SETATTR $attributes",
        "VADD {t}bits $vector $element BIN",
        "VADD {t}r REDUCE <1..3> $vector $element",
        "VREM $set $element",
        "VSETATTR $set $element $attributes",
        "VSETATTR $set $element $nothing",
        "VGETATTR $set $element",
        "VCARD $set",
        "VDIM $set",
        "VISMEMBER $set $element",
        "VRANGE $set $bound $bound $count?",
        "VRANGE $set - + $count",
    ])
    .since(SINCE),
    Cases::new(&[
        "VSIM $set $query TRUTH $search_option*",
        "VSIM {t}q $query TRUTH FILTER $filter",
        "VSIM {t}f $query TRUTH FILTER $filter WITHATTRIBS",
    ])
    .compared(unordered)
    .since(SINCE),
    Cases::new(&["VEMB $set $element $raw?"]).compared(with_shortest_digits).since(SINCE),
    Cases::new(&["VRANDMEMBER $set $count?"]).compared(shape).since(SINCE),
    Cases::new(&["VINFO $set"]).compared(without_graph).since(SINCE),
];

const POOLS: &[Pool] = &[
    ("set", &["{t}q", "{t}f", "{t}bits", "{t}r", "$key"]),
    ("element", &["e<0..7>", "e<0..7>", "e"]),
    ("nothing", &[""]),
    ("component", &["<-9..9>", "<-9..9>.<0..99>", "0"]),
    ("vector", &["VALUES 5 $component{5..5}", "values 5 $component{5..5}", "FP32 <B*16>bc<0..9>A", "VALUES 2 1 2"]),
    ("add_option", &["NOQUANT", "Q8", "bin", "CAS", "EF <0..2>", "M <3..4>", "M 16", "SETATTR $attributes"]),
    ("raw", &["RAW"]),
    ("bound", &["-", "+", "[e<0..7>", "(e<0..7>", "[e", "[", "e"]),
    ("query", &["$vector", "ELE $element"]),
    (
        "search_option",
        &["WITHATTRIBS", "COUNT 0", "COUNT 50", "EF <0..50>", "FILTER-EF <0..1>", "EPSILON 0", "NOTHREAD"],
    ),
    (
        "attributes",
        &[
            r#"{"n":<-3..3>,"s":"ab<0..2>","l":[<0..3>,"ab<0..2>"],"b":true}"#,
            r#"{"o":{"n":[1]},"n":<0..3>.5,"s":"<0..3>","z":null,"b":false}"#,
            r#"{"n":"<0..3>","s":"","l":[],"z":<0..1>}"#,
            r#"{"n":<0..3>,"s":"#,
            "[1]",
        ],
    ),
    (
        "filter",
        &[
            ".n><-3..3>",
            ".n*2+1==<0..5>||!.b",
            "(.n)-1>=<0..2>%2&&.s!='ab1'",
            "2**.n**2/2>=<0..9>",
            ".s\tin\t.l\tor\t.n\tin\t[1,'2',-3]",
            "'b<0..2>'in.s",
            ".s==<0..3>",
            "not\t.s",
            ".z==null",
            ".o",
            ".l",
            "(.n>1",
            ".n>@",
        ],
    ),
];

/// Redis sometimes prints a double with one more digit than it needs.
pub fn with_shortest_digits(reply: &mut Reply) {
    for item in &mut reply.items {
        if let Ok(number) = String::from_utf8_lossy(&item.text).parse::<f64>() {
            item.text = number.to_string().into();
        }
    }
}

/// Kvorum refuses such a vector, and Redis takes it (docs/use/vector-sets.md). A key's name that stands in for the
/// vector can be one.
fn has_no_finite_norm(blob: &[u8]) -> bool {
    !blob.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes).powi(2)).sum::<f32>().is_finite()
}

/// Redis spells these commands in capitals when it reports a wrong arity, and Kvorum's table spells none so. Redis
/// cannot copy a vector set, and its `attributes-count` misses the attributes of an element that was added with CAS.
fn is_disputed(request: &[&[u8]]) -> bool {
    let has = |option: &[u8]| request.contains(&option);
    match request[0] {
        _ if request.windows(2).any(|pair| pair[0] == b"FP32" && has_no_finite_norm(pair[1])) => true,
        b"COPY" => true,
        b"VCARD" | b"VDIM" | b"VINFO" => request.len() != 2,
        b"VREM" | b"VGETATTR" | b"VISMEMBER" => request.len() != 3,
        b"VSETATTR" => request.len() != 4,
        b"VRANDMEMBER" => request.len() < 2,
        b"VEMB" => request.len() < 3,
        b"VSIM" | b"VRANGE" => request.len() < 4,
        b"VADD" => request.len() < 5 || (has(b"CAS") && has(b"SETATTR")),
        _ => false,
    }
}

/// Clears the figures that describe Redis's own graph.
fn without_graph(reply: &mut Reply) {
    for pair in reply.items.as_chunks_mut::<2>().0 {
        if [&b"max-level"[..], b"vset-uid", b"hnsw-max-node-uid"].contains(&&pair[0].text[..]) {
            pair[1].text.clear();
        }
    }
}
