//! Tables of whole aggregations over real indexes. Each runs with the keys spread over groups in several ways.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_protocol::{Protocol, Reply};

use super::aggregation::CursorOptions;
use super::{Aggregation, Table};
use crate::{Allowance, Budget, Content, Definition, FieldValue, Index, Part, Prepared, Row, SearchError, Shortage};

const SCHEMA: &str = "shop SCHEMA name TEXT kind TAG cost AS price NUMERIC \
    v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
/// A vector is the code of its one letter.
const HASHES: [(&str, &str); 5] = [
    ("a", "name=apple kind=fruit cost=3 v=A labels=red,sweet"),
    ("b", "name=beet kind=root cost=1.50 v=B labels=red"),
    ("c", "name=cherry kind=fruit cost=10 v=D"),
    ("d", "name=date kind=fruit cost=3 v=H"),
    ("e", "name=egg"),
];
const UNLIMITED: Budget<'static> = Budget { is_over: &|| false, memory: &crate::Unlimited };

struct Hash(&'static str);

impl Content for Hash {
    fn value(&self, identifier: &[u8]) -> Option<FieldValue> {
        self.shown(identifier, UNLIMITED.memory).unwrap().map(FieldValue::Bytes)
    }

    fn shown(&self, identifier: &[u8], _: &dyn Allowance) -> Result<Option<Bytes>, Shortage> {
        Ok(self.all().into_iter().find(|(name, _)| name == identifier).map(|(_, value)| value))
    }

    fn all(&self) -> Vec<(Bytes, Bytes)> {
        let pairs = self.0.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    }
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(|word| word.replace('·', " ")).collect()
}

fn definition(schema: &str) -> Arc<Definition> {
    let words = words(schema);
    Arc::new(Definition::parse(&words.iter().map(String::as_bytes).collect::<Vec<_>>()).expect("the schema is valid"))
}

/// Blanks separate the command's words, and `·` stands for a blank within a word.
fn parse(schema: &str, command: &str) -> Result<Aggregation, SearchError> {
    Aggregation::parse(&definition(schema), &words(command).iter().map(String::as_bytes).collect::<Vec<_>>())
}

fn run(command: &str, group_count: usize) -> Result<Table, SearchError> {
    let definition = definition(SCHEMA);
    let aggregation = parse(SCHEMA, command)?;
    let slots: SlotSet = Slot::all().collect();
    let mut parts = Vec::new();
    let mut folds = Vec::new();
    for group in (0..group_count).rev() {
        let mut index = Index::new(definition.clone());
        for (key, fields) in HASHES.into_iter().rev().skip(group).step_by(group_count) {
            index.put(Prepared::new(&definition, key.into(), Hash(fields)));
        }
        parts.push(index.search(aggregation.request(), &slots, &UNLIMITED)?);
        if aggregation.can_fold() {
            let fold = aggregation.fold((&index, &slots), usize::MAX, &UNLIMITED, &mut |_| ())?;
            folds.push(postcard::from_bytes(&postcard::to_vec(&fold).unwrap()).unwrap());
        }
    }
    let of_rows = aggregation.run(aggregation.request().merge(parts), &UNLIMITED);
    if !aggregation.can_fold() {
        return of_rows;
    }
    let of_folds = aggregation.merge(folds, &UNLIMITED);
    assert_eq!(format!("{of_folds:?}"), format!("{of_rows:?}"), "{command}");
    of_folds
}

fn wire(table: &mut Table, count_max: usize, protocol: Protocol) -> String {
    let mut reply = Reply::new(protocol);
    table.reply_next(count_max, &mut reply);
    String::from_utf8_lossy(&reply.take()).into_owned()
}

/// The total, and then each row's names and values in brackets.
fn shown(mut table: Table) -> String {
    fn element<'a>(lines: &mut impl Iterator<Item = &'a str>) -> String {
        match lines.next().expect("the reply is complete").split_at(1) {
            ("*", count) => {
                let count = count.parse().expect("an array has a length");
                format!("[{}]", (0..count).map(|_| element(lines)).collect::<Vec<_>>().join(" "))
            }
            ("$", "-1") => "nil".to_owned(),
            ("$", _) => lines.next().expect("the reply is complete").to_owned(),
            (_, text) => text.to_owned(),
        }
    }
    let text = element(&mut wire(&mut table, usize::MAX, Protocol::Resp2).lines());
    text[1..text.len() - 1].to_owned()
}

fn check(table: &[(&str, &str)]) {
    for (command, expected) in table {
        for group_count in [1, 2, 5] {
            let outcome = run(command, group_count).map_or_else(|error| error.to_string(), shown);
            assert_eq!(outcome, *expected, "{command} in {group_count} groups");
        }
    }
}

#[test]
fn fields_are_loaded_by_request_or_when_a_stage_names_them() {
    check(&[
        ("@kind:{root}", "1 []"),
        ("@kind:{none} LOAD *", "0"),
        ("@kind:{root} LOAD 4 __key @price labels absent", "1 [__key b price 1.5 labels red]"),
        ("@kind:{root} load 4 @name as n name", "1 [n beet name beet]"),
        ("@kind:{root} LOAD *", "1 [name beet kind root cost 1.50 v B labels red]"),
        ("@kind:{root} LOAD * APPLY upper(@labels) AS v", "1 [labels red v RED name beet kind root cost 1.50]"),
        ("@kind:{root} APPLY @price*2 AS price APPLY @price+1", "1 [price 3 @price+1 4]"),
        ("* FILTER !exists(@price) APPLY @__key AS k", "1 [__key e k e]"),
        ("apples VERBATIM", "0"),
        ("apples ADDSCORES SCORER DOCSCORE APPLY @__score*2 AS s TIMEOUT 100", "1 [__score 1 s 2]"),
    ]);
}

#[test]
fn distances_are_numeric_properties() {
    check(&[
        ("*=>[KNN·2·@v·$q] LOAD 1 __key PARAMS 2 q D DIALECT 2", "2 [__v_score 0 __key c] [__v_score 4 __key b]"),
        ("*=>[KNN·4·@v·$q·AS·d] LOAD 1 d SORTBY 2 @d DESC PARAMS 2 q D DIALECT 2", "4 [d 16] [d 9] [d 4] [d 0]"),
        (
            "@v:[VECTOR_RANGE·9·$q]=>{$YIELD_DISTANCE_AS:·d} SCORER TFIDF DIALECT 2 GROUPBY 1 @kind \
             REDUCE AVG 1 d AS d FILTER @d<=5 SORTBY 1 @d MAX 1 PARAMS 2 q D",
            "2 [kind root d 4]",
        ),
    ]);
}

#[test]
fn sorting_is_by_value_then_by_key_with_absent_values_last() {
    check(&[
        ("* LOAD 1 __key SORTBY 1 @price MAX 3", "5 [__key b price 1.5] [__key a price 3] [__key d price 3]"),
        ("* SORTBY 2 @price DESC", "5 [price 10] [price 3] [price 3] [price 1.5] []"),
        ("* SORTBY 3 @price @name DESC LIMIT 1 2", "5 [price 3 name date] [price 3 name apple]"),
        ("* LIMIT 0 1 SORTBY 2 @name DESC", "5 [name egg]"),
        ("* LOAD 1 __key LIMIT 3 18446744073709551615", "5 [__key d] [__key e]"),
        ("* LIMIT 9 1", "5"),
        ("* LIMIT 0 0", "5"),
        ("* LIMIT 0 2 GROUPBY 0 REDUCE COUNT 0 AS n LIMIT 0 5", "1 [n 2]"),
        ("* APPLY split('a,b,c,d,e,f,g,h,i,j,k') AS x GROUPBY 1 @x SORTBY 1 @x FILTER @x>'h'", "3 [x i] [x j]"),
    ]);
}

#[test]
fn reducers_compute_one_value_for_each_group() {
    let fruit = |reducer: &str, value: &str| {
        check(&[(&format!("@kind:{{fruit}} GROUPBY 0 REDUCE {reducer} AS r"), &format!("1 [r {value}]"))]);
    };
    fruit("COUNT_DISTINCT 1 @price", "2");
    fruit("count_distinctish 1 name", "3");
    fruit("SUM 1 @price", "16");
    fruit("SUM 1 @name", "0");
    fruit("MIN 1 @price", "3");
    fruit("MAX 1 @price", "10");
    fruit("AVG 1 @price", "5.33333333333");
    fruit("STDDEV 1 @price", "4.04145188433");
    check(&[("@kind:{fruit} APPLY @price*1e200 AS p GROUPBY 0 REDUCE STDDEV 1 @p AS r", "1 [r inf]")]);
    fruit("QUANTILE 2 @price 0", "3");
    fruit("QUANTILE 2 @price 0.5", "3");
    fruit("QUANTILE 2 @price 0.7", "10");
    fruit("TOLIST 1 @price", "[3 10]");
    fruit("FIRST_VALUE 1 @name", "apple");
    fruit("FIRST_VALUE 3 @name BY @price", "apple");
    fruit("FIRST_VALUE 4 @name by @price desc", "cherry");
    check(&[
        ("* GROUPBY 1 @kind REDUCE COUNT 0 AS n", "3 [kind nil n 1] [kind fruit n 3] [kind root n 1]"),
        ("* GROUPBY 0 REDUCE MAX 1 @price", "1 [__generated_aliasmaxprice 10]"),
        ("* GROUPBY 2 @kind @price GROUPBY 0 REDUCE COUNT 0 AS n APPLY @n+1 AS m", "1 [n 4 m 5]"),
        ("egg GROUPBY 0 REDUCE AVG 1 @price AS a REDUCE FIRST_VALUE 1 @price AS f", "1 [a nan f nil]"),
        ("@kind:{none} GROUPBY 0 REDUCE COUNT 0", "0"),
        (
            "* LOAD 1 labels FILTER exists(@labels) APPLY split(@labels) AS l GROUPBY 1 @l REDUCE TOLIST 1 @name AS n",
            "2 [l red n [apple beet]] [l sweet n [apple]]",
        ),
    ]);
}

#[test]
fn malformed_and_unsupported_clauses_are_refused() {
    check(&[
        ("* NONSENSE", "Unknown argument `NONSENSE`"),
        ("* NOCONTENT", "NOCONTENT in FT.AGGREGATE is not supported"),
        ("* WITHSCHEMA", "WITHSCHEMA in FT.AGGREGATE is not supported"),
        ("* LOAD 2 name", "Bad arguments for LOAD: Expected an argument, but none provided"),
        ("* LIMIT 0 -1", "Bad arguments for LIMIT: Could not convert argument to expected type"),
        ("* PARAMS 1 a", "Bad arguments for PARAMS: Expected pairs of name and value"),
        ("* SORTBY 1 price", "Bad arguments for SORTBY: expected @property, ASC or DESC"),
        ("* SORTBY 0", "Bad arguments for SORTBY: expected a property"),
        (
            "* LIMIT 0 1 APPLY 1 AS x SORTBY 1 @x",
            "Bad arguments for SORTBY: expected no LIMIT before the APPLY of a sort key",
        ),
        (
            "* SORTBY 1 @name SORTBY 1 @kind",
            "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step",
        ),
        ("* FILTER @labels", "Property `labels` not loaded nor in schema"),
        ("* SORTBY 1 @__score", "Property `__score` not loaded nor in schema"),
        ("* GROUPBY 1 @kind FILTER @name", "Property `name` not loaded nor in pipeline"),
        ("* GROUPBY 1 @kind REDUCE COUNT 0 AS kind", "Property `kind` specified more than once"),
        ("* GROUPBY 1 @kind LOAD 1 name", "LOAD cannot follow GROUPBY"),
        ("* GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @name 1", "Unknown or unsupported reducer `RANDOM_SAMPLE`"),
        ("* GROUPBY 0 REDUCE SUM 0", "Bad arguments for REDUCE: expected one property"),
        (
            "* GROUPBY 0 REDUCE QUANTILE 2 @price 2",
            "Bad arguments for REDUCE: expected a property and a quantile from 0 to 1",
        ),
        ("* APPLY @price+1 AS p", "Property `price` has no value in some row; test for it with exists()"),
    ]);
}

#[test]
fn stages_properties_groups_and_time_are_bounded() {
    let lists = format!("APPLY split('{}') AS x APPLY @x AS y", "a,".repeat(1001));
    let long_filter = format!(" FILTER 1{}", "+1".repeat(20_000));
    check(&[
        (&format!("*{}", " FILTER 1".repeat(65)), "Limit exceeded: at most 64 stages in an aggregation"),
        (&format!("*{}", long_filter.repeat(2)), "Limit exceeded: at most 65536 bytes of expressions"),
        (&format!("* LOAD 1025{}", " name".repeat(1025)), "Limit exceeded: at most 1024 properties in a row"),
        (&format!("* SORTBY 9{}", " @name".repeat(9)), "Limit exceeded: at most 8 properties in SORTBY"),
        (&format!("* {lists} GROUPBY 2 @x @y"), "Limit exceeded: at most 1000000 groups in GROUPBY"),
    ]);
    let part = Part { total: 5000, best_score: 0.0, rows: vec![Row::default(); 5000] };
    let outcome = parse(SCHEMA, "*").unwrap().run(part, &Budget { is_over: &|| true, memory: &crate::Unlimited });
    assert_eq!(outcome.unwrap_err(), SearchError::Timeout);
}

#[test]
fn a_result_counts_shared_values_each_time() {
    let row = Row { fields: vec![("name".into(), vec![b'a'; 1 << 20].into())], ..Row::default() };
    let outcome = |command| {
        parse(SCHEMA, command)?.run(Part { total: 200, best_score: 0.0, rows: vec![row.clone(); 200] }, &UNLIMITED)
    };
    assert!(outcome("* LOAD 1 name").unwrap().bytes() > 200 << 20);
    for command in ["* APPLY @name AS again", "* SORTBY 2 @name @name MAX 200"] {
        assert!(matches!(outcome(command), Err(SearchError::Limit { max: 0x1000_0000, .. })), "{command}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_group_keeps_only_what_the_result_needs() {
    let definition = definition(SCHEMA);
    let slots = Slot::all().collect();
    let mut index = Index::new(definition.clone());
    (0..20_000).for_each(|n| index.put(Prepared::new(&definition, format!("{n:05}").into(), Hash(HASHES[n % 4].1))));
    let within = |available_bytes, command| {
        let aggregation = parse(SCHEMA, command).unwrap();
        let fold = aggregation.fold((&index, &slots), available_bytes, &UNLIMITED, &mut |_| ())?;
        aggregation.merge(vec![fold], &UNLIMITED).map(shown)
    };
    let sums = "* APPLY @price/10 AS p GROUPBY 1 @kind REDUCE SUM 1 @p AS s REDUCE STDDEV 1 @p AS d";
    assert_eq!(within(2000, sums).unwrap(), "2 [kind fruit s 8000 d 0.329994164543] [kind root s 750 d 0]");
    let best = "* LOAD 1 __key SORTBY 2 @price DESC LIMIT 1 2";
    assert_eq!(within(100_000, best).unwrap(), "20000 [__key 00006 price 10] [__key 00010 price 10]");
    assert!(matches!(within(100_000, "* LOAD 1 __key"), Err(SearchError::NeedsMemory(1_000_000..))));
}

#[test]
fn json_numbers_outside_the_schema_sort_as_numbers() {
    let row = |text: &'static str| Row { fields: vec![("$.n".into(), text.into())], ..Row::default() };
    let part = Part { total: 4, best_score: 0.0, rows: ["10", "007", "9.50", "true"].map(row).into() };
    let aggregation = parse("shop ON JSON SCHEMA $.name AS name TAG", "* LOAD 3 $.n AS n SORTBY 1 @n").unwrap();
    assert_eq!(shown(aggregation.run(part, &UNLIMITED).unwrap()), "4 [n 9.50] [n 10] [n 007] [n true]");
}

#[test]
fn a_cursor_takes_the_rows_in_pages_in_either_protocol() {
    for (options, count, idle_ms_max) in
        [("", 1000, 300_000), (" MAXIDLE 1500.0 COUNT 2", 2, 1500), (" COUNT 0 MAXIDLE 999999", 1000, 300_000)]
    {
        let aggregation = parse(SCHEMA, &format!("* WITHCURSOR{options} LOAD 1 __key")).unwrap();
        assert_eq!(aggregation.cursor(), Some(CursorOptions { count, idle_ms_max }));
    }
    let mut table = run("@price:[3·3] LOAD 1 __key", 2).unwrap();
    assert_eq!(wire(&mut table, 1, Protocol::Resp2), "*2\r\n:2\r\n*2\r\n$5\r\n__key\r\n$1\r\na\r\n");
    assert!(!table.is_empty());
    assert_eq!(
        wire(&mut table, 2, Protocol::Resp3).replace("\r\n", " "),
        "%5 +attributes *0 +format +STRING +results *1 %2 +extra_attributes %1 $5 __key $1 d +values *0 \
         +total_results :2 +warning *0 "
    );
    assert!(table.is_empty());
}
