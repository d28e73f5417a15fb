//! FT.HYBRID: its scores, its rows and its errors.

use std::time::Duration;

use kvorum_protocol::slot::Slot;

use super::*;
use crate::Hybrid;

const SCHEMA: &str = "i SCHEMA t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
/// With DISMAX, `dog` ranks them a (3), b (2), c (1). From the vector `a`, they rank d (0), c (1), e (4), a (9).
const DOCUMENTS: [(&str, &str); 5] = [
    ("a", "t=dog dog dog;g=x;n=1;v=d"),
    ("b", "t=dog dog;g=x;n=2"),
    ("c", "t=dog;g=y;n=3;v=b"),
    ("d", "t=cat;g=y;n=4;v=a;text=own"),
    ("e", "g=x;n=5;v=c"),
];

/// The reply of so many groups, which share the slots of one index. `TEXT` stands for the usual text side.
fn reply_of(index: &Index<Fields>, text: &str, protocol: Protocol, group_count: usize) -> Result<String, SearchError> {
    let text = format!("{} PARAMS 2 v a", text.replace("TEXT", "SEARCH dog SCORER DISMAX"));
    let hybrid = Hybrid::parse(&index.definition, &words(&text))?;
    let mut answers = Vec::new();
    for group in 0..group_count {
        let slots = Slot::all().filter(|slot| slot.index() % group_count == group).collect();
        let search =
            |bytes, side: &Request| Ok(index.search_within(bytes, side, &slots, &UNLIMITED, &mut |_| ())?.into());
        answers.push(hybrid.answer(usize::MAX, search)?);
    }
    let table = hybrid.merge(&answers, &UNLIMITED)?;
    Ok(written(protocol, |reply| table.reply_hybrid(Duration::from_micros(1500), reply)))
}

/// The total and the rows, each behind a `|`.
fn rows_of(index: &Index<Fields>, text: &str, group_count: usize) -> String {
    let reply = reply_of(index, text, Protocol::Resp3, group_count).unwrap_or_else(|error| panic!("{text}: {error}"));
    let words: Vec<_> = reply.split(' ').map(|word| if word.starts_with('%') { "|" } else { word }).collect();
    [&words[2..3], &words[5..words.len() - 4]].concat().join(" ")
}

#[test]
fn the_reply_has_the_shape_of_redis_in_both_protocols() {
    let index = index_of(SCHEMA, &DOCUMENTS);
    let text = "2 TEXT VSIM @v $v LIMIT 0 1";
    let row = "__key a __score 0.032018442623";
    let expected = |map: &str, row_map: &str, time: &str| {
        format!("{map} +total_results :5 +results *1 {row_map} {row} +warnings *0 +execution_time {time}")
    };
    assert_eq!(reply_of(&index, text, Protocol::Resp2, 1), Ok(expected("*8", "*4", "1.5")));
    assert_eq!(reply_of(&index, text, Protocol::Resp3, 1), Ok(expected("%4", "%2", ",1.5")));
}

#[test]
fn the_sides_are_fused_alike_in_any_number_of_groups() {
    let index = index_of(SCHEMA, &DOCUMENTS);
    for (text, expected) in [
        ("TEXT VSIM @v $v LOAD 1 @__key", ":5 | __key a | __key c | __key d | __key b | __key e"),
        (
            "TEXT VSIM @v $v COMBINE RRF 4 CONSTANT 0 WINDOW 2",
            ":4 | __key a __score 1 | __key d __score 1 | __key b __score 0.5 | __key c __score 0.5",
        ),
        (
            "TEXT YIELD_SCORE_AS text VSIM @v $v KNN 2 K 2 YIELD_SCORE_AS near \
             COMBINE LINEAR 6 ALPHA 1 BETA 4 YIELD_SCORE_AS sum",
            ":4 | __key d sum 4 near 1 | __key a sum 3 text 3 | __key c sum 3 text 1 near 0.5 | __key b sum 2 text 2",
        ),
        ("TEXT VSIM @v $v COMBINE LINEAR 2 WINDOW 1", ":2 | __key a __score 0.9 | __key d __score 0.7"),
        ("SEARCH none VSIM @v $v RANGE 4 RADIUS 4 EPSILON 0.1 LOAD 1 n", ":3 | n 4 | n 3 | n 5"),
        ("SEARCH none VSIM @v $v RANGE 2 RADIUS 4 COMBINE RRF 2 WINDOW 2 LOAD 1 n", ":2 | n 4 | n 3"),
        ("SEARCH cat VSIM @v $v KNN 2 K 1 FILTER @g:{x} LOAD 1 n", ":2 | n 4 | n 5"),
        ("SEARCH cat VSIM @v $v KNN 2 K 1 FILTER 5 @g:{x} POLICY ADHOC BATCH_SIZE 5 LOAD 1 n", ":2 | n 4 | n 5"),
        ("TEXT VSIM @v $v COMBINE RRF 2 CONSTANT 1 LOAD 3 @__score AS s LIMIT 2 1", ":5 | s 0.5"),
        ("TEXT VSIM @v $v LOAD 1 n APPLY @n*2 AS m FILTER @m>6 SORTBY 2 @n DESC", ":2 | n 5 m 10 | n 4 m 8"),
        ("TEXT VSIM @v $v GROUPBY 1 @g REDUCE COUNT 0 AS c SORTBY 1 @g", ":2 | g x c 3 | g y c 2"),
        ("SEARCH none YIELD_SCORE_AS text VSIM @v $v KNN 2 K 1 LOAD *", ":1 | t cat g y n 4 v a"),
        ("TEXT VSIM @v $v LIMIT 0 0", ":5"),
    ] {
        for group_count in [1, 3, 7] {
            assert_eq!(rows_of(&index, text, group_count), expected, "{text}");
        }
    }
}

#[test]
fn by_default_ten_rows_come_from_a_window_of_twenty_and_ten_neighbours() {
    let mut index = index_of(SCHEMA, &[]);
    for number in 0..30 {
        put(&mut index, &format!("text{number}"), Fields::hash("t=dog"));
        put(&mut index, &format!("vector{number}"), Fields::hash("v=a"));
    }
    for (option, count) in [("", 10), ("NOSORT", 30), ("LIMIT 5 100", 25)] {
        let rows = rows_of(&index, &format!("TEXT VSIM @v $v {option}"), 3);
        assert_eq!((&rows[..4], rows.matches('|').count()), (":30 ", count), "{option}");
    }
}

#[test]
fn a_nearer_vector_is_more_similar_in_every_metric() {
    for (metric, similarities) in [("IP", ["4753.5", "4705"]), ("COSINE", ["1", "1"])] {
        let schema = format!("i SCHEMA t TEXT v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC {metric}");
        let index = index_of(&schema, &[("x", "v=b"), ("y", "v=a")]);
        let [x, y] = similarities;
        let rows = rows_of(&index, "TEXT VSIM @v $v YIELD_SCORE_AS s LOAD 0", 1);
        assert_eq!(rows, format!(":2 | s {x} | s {y}"), "{metric}");
    }
}

#[test]
fn a_malformed_query_is_refused_with_its_reason() {
    let index = index_of(SCHEMA, &DOCUMENTS);
    for (text, reason) in [
        ("3 TEXT VSIM @v $v", "Expected SEARCH and then VSIM"),
        ("TEXT", "Unknown argument `PARAMS`"),
        ("TEXT VSIM v $v", "Expected @field"),
        ("TEXT VSIM @v a", "Expected $parameter"),
        ("TEXT VSIM @n $v", "not an indexed VECTOR field"),
        ("TEXT VSIM @v $w", "No such parameter `w`"),
        ("TEXT VSIM @v $w PARAMS 2 w ab", "does not match index's expected size"),
        ("TEXT VSIM @v $v KNN 2 K 0", "Invalid value (0) for `K`"),
        ("TEXT VSIM @v $v KNN 2 EF_RUNTIME 5", "Expected K"),
        ("TEXT VSIM @v $v KNN 1 K", "Expected pairs"),
        ("TEXT VSIM @v $v KNN 2 RADIUS 1", "Unknown argument `RADIUS`"),
        ("TEXT VSIM @v $v RANGE 2 RADIUS -1", "for `RADIUS`"),
        ("TEXT VSIM @v $v RANGE 0", "Expected RADIUS"),
        ("TEXT VSIM @v $v FILTER 3 * POLICY FAST", "Expected ADHOC or BATCHES"),
        ("TEXT VSIM @v $v FILTER *=>[KNN,1,@v,$v]", "cannot have vector clauses"),
        ("SEARCH @v:[VECTOR_RANGE,1,$v] VSIM @v $v", "cannot have vector clauses"),
        ("TEXT VSIM @v $v COMBINE SUM 0", "Expected RRF or LINEAR"),
        ("TEXT VSIM @v $v COMBINE LINEAR 2 ALPHA 1", "both ALPHA and BETA"),
        ("TEXT VSIM @v $v COMBINE LINEAR 4 ALPHA inf BETA 1", "for `ALPHA`"),
        ("TEXT VSIM @v $v COMBINE RRF 2 CONSTANT -1", "for `CONSTANT`"),
        ("TEXT VSIM @v $v COMBINE RRF 2 WINDOW 1000001", "at most 1000000 rows in a WINDOW"),
        ("TEXT VSIM @v $v COMBINE RRF 0 COMBINE RRF 0", "only once"),
        ("TEXT VSIM @v $v COMBINE RRF 2 YIELD_SCORE_AS a YIELD_SCORE_AS b", "only once in a clause"),
        ("TEXT VSIM @v $v KNN 4 K 1 YIELD_SCORE_AS a YIELD_SCORE_AS b", "only once in a clause"),
        ("TEXT YIELD_SCORE_AS s VSIM @v $v COMBINE RRF 0 YIELD_SCORE_AS s", "`s` specified more than once"),
        ("TEXT YIELD_SCORE_AS s VSIM @v $v YIELD_SCORE_AS s", "`s` specified more than once"),
        ("TEXT YIELD_SCORE_AS __key VSIM @v $v", "`__key` specified more than once"),
        ("TEXT VSIM @v $v NOSORT SORTBY 1 @n", "not allowed with SORTBY"),
        ("TEXT VSIM @v $v SORTBY 1 @none", "not loaded nor in schema"),
        ("TEXT VSIM @v $v DIALECT 2", "DIALECT in FT.HYBRID is not supported"),
        ("TEXT VSIM @v $v WITHCURSOR", "WITHCURSOR in FT.HYBRID is not supported"),
    ] {
        let error = reply_of(&index, text, Protocol::Resp2, 1).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}
