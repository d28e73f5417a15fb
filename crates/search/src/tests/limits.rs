//! The bounds on a query's size, time and cost, and on an index's memory.

use std::cell::Cell;

use bytes::Bytes;
use kvorum_runtime::random::simulated::Chance;

use super::*;
use crate::{Allowance, FieldValue, Shortage, check_query};

const SCHEMA: &str = "i SCHEMA t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";

fn numbered(count: usize) -> Index<Fields> {
    let mut index = index_of(SCHEMA, &[]);
    for number in 0..count {
        put(&mut index, &number.to_string(), Fields::hash(&format!("t=one one w{number};g=all,g{number};n={number}")));
    }
    index
}

#[test]
fn an_oversized_query_is_refused() {
    let index = index_of(SCHEMA, &[("a", "t=x")]);
    for (query, options, expected) in [
        ("(".repeat(100_000), "", "300 levels of nesting in a query"),
        ("-".repeat(100_000), "", "300 levels of nesting in a query"),
        ("x ".repeat(20_000), "", "16384 terms and operators in a query"),
        (format!("@g:{{{}x}}", "x|".repeat(70_000)), "", "65536 tags in a query"),
        ("x".repeat(5 << 20), "", "4194304 bytes in a query and its parameters"),
        (format!("%{}%", "x".repeat(300)), "", "256 bytes in a fuzzy word, an infix or a wildcard pattern"),
        ("@v:[VECTOR_RANGE 1 $v] ".repeat(17), "", "16 vector ranges in a query"),
        ("*=>[KNN 1000001 @v $v]".to_owned(), "", "1000000 neighbours in a KNN query"),
        ("*".to_owned(), "LIMIT 1 1000000", "1000000 results in LIMIT, including the offset"),
    ] {
        let options = format!("{options} PARAMS 2 v a DIALECT 2");
        assert_eq!(outcome(&index, &query, &options), format!("Limit exceeded: at most {expected}"));
    }
}

#[test]
fn a_word_adds_the_weight_of_its_field_to_the_length() {
    let documents = [("a", "t=dog;heavy=x"), ("b", "t=dog x y;light=z"), ("c", "t=dog x")];
    let index = index_of("i SCHEMA t TEXT heavy TEXT WEIGHT 3.9 light TEXT WEIGHT 0.1", &documents);
    let rows = search(&index, "dog", "WITHSCORES").unwrap().rows;
    assert!(rows[0].key == "c" && rows[0].score > rows[1].score && rows[1].score == rows[2].score, "{rows:?}");
}

#[test]
#[ignore = "long"]
fn too_many_expansions_or_result_bytes_are_an_error_and_not_a_partial_answer() {
    let mut index = numbered(1001);
    let expansions = "Limit exceeded: at most 100000 words and tags that a query expands to";
    assert_eq!(outcome(&index, &"w* ".repeat(100), ""), expansions);
    let large = Fields(vec![("x".into(), FieldValue::Bytes(Bytes::from(vec![0; 1 << 20])))]);
    (0..128).for_each(|number| put(&mut index, &format!("large{number}"), large.clone()));
    let bytes = "Limit exceeded: at most 134217728 bytes in the results of one group";
    assert_eq!(outcome(&index, "-@g:{all}", "LIMIT 0 128"), bytes);
    assert_eq!(search(&index, "-@g:{all}", "LIMIT 0 127").unwrap().rows.len(), 127);
}

#[test]
fn only_a_query_with_many_matches_takes_enough_steps_to_time_out() {
    let index = numbered(5000);
    for (query, is_long) in [
        ("@g:{g7}", false),
        ("@n:[0 inf] @g:{all} one @g:{g7}", false),
        ("*", true),
        ("@n:[0 inf]", true),
        ("*zz", true),
        ("\"one one one\"", true),
    ] {
        let was_asked = Cell::new(false);
        let budget = Budget { is_over: &|| !was_asked.replace(true), memory: &crate::Unlimited };
        let outcome = index.search(&request(&index, query, "").unwrap(), &SlotSet::ALL, &budget);
        assert_eq!(outcome.map(|part| part.total), if is_long { Err(SearchError::Timeout) } else { Ok(1) }, "{query}");
    }
}

#[test]
fn removals_return_the_memory() {
    let empty_bytes = numbered(0).bytes();
    let mut index = numbered(2000);
    let full_bytes = index.bytes();
    put(&mut index, "7", Fields::hash("t=one one w7;g=all,g7;n=7;other=1"));
    assert_eq!(index.bytes(), full_bytes);
    (0..2000).filter(|number| number % 10 != 9).for_each(|number| index.remove(number.to_string().as_bytes()));
    assert!(index.bytes() < full_bytes / 7, "{} of {full_bytes}", index.bytes());
    (0..2000).for_each(|number| index.remove(number.to_string().as_bytes()));
    assert_eq!(index.bytes(), empty_bytes);
}

#[test]
fn random_sequences_of_query_pieces_never_panic() {
    let pieces: Vec<&str> =
        r#"( ) { } [ ] | - ~ * % " ' \ : ; , . $ @ => @t: @g:{ @n:[ @n> @v:[VECTOR_RANGE =>[KNN @v $v
        $x =>{$weight: =>{$slop: ismissing(@g) w' dog the é 1 -1.5 inf"#
            .split_whitespace()
            .chain([" ", " ", "\n"])
            .collect();
    let mut chance = Chance(72);
    for _ in 0..1500 {
        let query: String = (0..chance.below(9)).map(|_| pieces[chance.below(pieces.len() as u64) as usize]).collect();
        check_query(query.as_bytes());
    }
}

#[test]
fn upkeep_links_every_vector_field_and_an_unchanged_vector_stays_linked() {
    let vector = "VECTOR HNSW 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
    let documents = [("a", "v=a;w=b"), ("b", "v=b;w=a"), ("c", "v=c")];
    let mut index = index_of(&format!("i SCHEMA v {vector} w {vector} n NUMERIC"), &documents);
    assert_eq!(index.stats().unlinked_vectors, 5);
    while let Some(upkeep) = index.plan_upkeep() {
        index.apply_upkeep(upkeep);
    }
    put(&mut index, "a", Fields::hash("v=a;w=b;n=1"));
    assert_eq!(index.stats().unlinked_vectors, 0);
    assert_eq!(outcome(&index, "*=>[KNN 3 @w $v]", "PARAMS 2 v a DIALECT 2"), "b a");
}

/// Refuses every request after so many.
struct Requests(Cell<usize>);

impl Allowance for Requests {
    fn reserve(&self, bytes: usize) -> Result<(), Shortage> {
        self.0.get().checked_sub(1).map(|left| self.0.set(left)).ok_or(Shortage(bytes))
    }

    fn spend(&self, bytes: usize) -> Result<(), Shortage> {
        self.reserve(bytes)
    }
}

#[test]
fn a_put_that_is_refused_at_any_step_leaves_no_posting() {
    for padding in [String::new(), " ".repeat(70_000)] {
        let is_put = |count: usize| {
            let mut index = index_of(SCHEMA, &[("a", "t=old dogs;g=x,y;n=1;v=a")]);
            let fields = Fields::hash(&format!("t=new dogs dogs{padding};g=y,{padding}z;n=2;v=b"));
            let outcome = index.try_put(Prepared::new(&index.definition, "a".into(), fields), &Requests(count.into()));
            assert_eq!((index.stats().documents, index.stats().records), if outcome.is_ok() { (1, 6) } else { (0, 0) });
            outcome.is_ok()
        };
        assert!((0..20).position(is_put) >= Some(6));
    }
}

#[test]
fn a_long_text_scores_like_a_short_one_with_the_same_words() {
    let long = format!("t=dog cat the dog{}Dog", " ".repeat(70_000));
    let mut index = index_of(SCHEMA, &[("a", "t=dog cat the dog Dog"), ("b", &long), ("c", &long)]);
    put(&mut index, "c", Fields::hash(&format!("{long};n=1")));
    for scorer in ["BM25STD", "TFIDF", "DISMAX"] {
        let rows = search(&index, "dog cat", &format!("WITHSCORES SCORER {scorer}")).unwrap().rows;
        assert_eq!([rows[1].score, rows[2].score], [rows[0].score; 2], "{scorer}");
    }
}

#[test]
fn the_estimate_of_a_text_is_near_what_it_adds() {
    let text: String = (0..20_000).map(|number| format!("w{number}dogs ")).collect();
    let mut index = index_of(SCHEMA, &[]);
    put(&mut index, "a", Fields::hash(&format!("t={text}")));
    let definition = &index.definition;
    let bytes = index.bytes() as usize;
    assert!(definition.entry_bytes_max(&definition.fields[0], text.len()) > bytes);
    let estimate = definition.entry_bytes(&definition.fields[0], &FieldValue::Bytes(text.into()), UNLIMITED.memory);
    assert!(estimate.unwrap().abs_diff(bytes) < bytes / 20, "{estimate:?} for {bytes}");
}

/// Refuses every request above this size.
struct Blocks(usize);

impl Allowance for Blocks {
    fn reserve(&self, bytes: usize) -> Result<(), Shortage> {
        if bytes <= self.0 { Ok(()) } else { Err(Shortage(bytes)) }
    }

    fn spend(&self, bytes: usize) -> Result<(), Shortage> {
        self.reserve(bytes)
    }
}

#[test]
fn a_list_of_all_matches_needs_memory_however_short_the_page_is() {
    let index = numbered(2000);
    let budget = Budget { memory: &Blocks(4000), ..UNLIMITED };
    for (query, is_refused) in [("one", true), ("@n:[0 inf]", true), ("one w7", false), ("@g:{all}", false)] {
        let found = index.search(&request(&index, query, "LIMIT 0 1").unwrap(), &SlotSet::ALL, &budget);
        assert_eq!(matches!(found, Err(SearchError::NoMemory)), is_refused, "{query}");
    }
}
