//! FT.CREATE and FT.ALTER, and which values fit a field.

use super::*;
use crate::{FieldValue, JsonValue};

#[test]
fn a_definition_survives_being_stored() {
    for text in [
        "i SCHEMA t TEXT",
        "i on json prefix 2 a: b: score 0.5 language German stopwords 2 B a schema $.t text weight 0.1 nostem $.g tag",
        "i STOPWORDS 0 NOHL NOHL SKIPINITIALSCAN SCHEMA g TAG SEPARATOR | CASESENSITIVE INDEXEMPTY g AS h TEXT",
        "i SCHEMA n NUMERIC INDEXMISSING SORTABLE UNF NOINDEX p GEO AS TAG WITHSUFFIXTRIE",
        "i SCHEMA v VECTOR HNSW 8 TYPE FLOAT16 DIM 3 DISTANCE_METRIC IP M 4 INDEXMISSING",
    ] {
        let definition = definition(text);
        let stored = definition.to_words();
        let stored: Vec<_> = stored.iter().map(|word| &word[..]).collect();
        assert_eq!(Definition::parse(&stored).as_ref(), Ok(&*definition), "{text}");
    }
}

#[test]
fn a_bad_definition_is_refused() {
    let many_fields: String = (0..1025).map(|field| format!(" f{field} TAG")).collect();
    for (text, expected) in [
        ("i ON HASH", "No schema found"),
        ("i SCHEMA", "Fields arguments are missing"),
        ("i ON LIST SCHEMA t TEXT", "Bad arguments for ON: Expected HASH or JSON"),
        ("i PREFIX 9 a SCHEMA t TEXT", "Bad arguments for PREFIX: Expected an argument, but none provided"),
        ("i SCORE nan SCHEMA t TEXT", "Bad arguments for SCORE: Expected a number from 0 to 1"),
        ("i LANGUAGE latin SCHEMA t TEXT", "Invalid language"),
        ("i LANGUAGE chinese SCHEMA t TEXT", "LANGUAGE chinese is not supported"),
        ("i FILTER @a>1 SCHEMA t TEXT", "FILTER is not supported"),
        ("i QUICK SCHEMA t TEXT", "Unknown argument `QUICK`"),
        ("i SCHEMA t", "Field `t` does not have a type"),
        ("i SCHEMA t WORDS", "Invalid field type for field `t`"),
        ("i SCHEMA t TEXT u AS t TAG", "Duplicate field in schema - t"),
        ("i SCHEMA t TEXT PHONETIC dm:en", "PHONETIC is not supported"),
        ("i SCHEMA t TEXT WEIGHT -1", "Bad arguments for WEIGHT: Value is outside acceptable bounds"),
        ("i SCHEMA g TAG SEPARATOR ab", "Bad arguments for SEPARATOR: Expected a single character"),
        (&format!("i SCHEMA{many_fields}"), "Limit exceeded: at most 1024 fields in an index"),
        (&format!("i PREFIX 129{}", " p".repeat(129)), "Limit exceeded: at most 128 prefixes in an index"),
        // The words fit, but the stored form names the field twice.
        (
            &format!("i SCHEMA {} TAG", "f".repeat(40_000)),
            "Limit exceeded: at most 65536 bytes in the definition of an index",
        ),
    ] {
        assert_eq!(Definition::parse(&words(text)).unwrap_err().to_string(), expected);
    }
}

#[test]
fn altering_adds_fields_and_keeps_the_rest() {
    let old = definition("i PREFIX 2 a: b: SCHEMA t TEXT");
    let new = old.with_fields(&words("SCHEMA ADD n AS m NUMERIC")).unwrap();
    assert_eq!(new, *definition("i PREFIX 2 a: b: SCHEMA t TEXT n AS m NUMERIC"));
    assert_eq!(new.identifiers().collect::<Vec<_>>(), words("t n"));
    assert!(new.covers(b"b:1") && !new.covers(b"c:1"));
    assert_eq!(old.with_fields(&words("SCHEMA ADD t TAG")), Err(SearchError::DuplicateField("t".into())));
}

#[test]
fn a_value_that_does_not_fit_removes_the_old_version() {
    let schema = "i SCHEMA g TAG n NUMERIC p GEO v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
    for bad in ["n=one", "n=", "n=nan", "p=1", "p=0,86", "v=abc"] {
        let index = index_of(schema, &[("a", "g=x;n=1;v=ab"), ("a", &format!("g=x;{bad}"))]);
        let stats = index.stats();
        assert_eq!((stats.documents, stats.records, stats.failures), (0, 0, 1), "{bad}");
    }
}

#[test]
fn json_arrays_booleans_and_nulls_are_indexed() {
    let mut index =
        index_of("i ON JSON SCHEMA g TAG t TEXT n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2", &[]);
    let string = |text: &'static str| JsonValue::String(text.into());
    for (key, name, value) in [
        ("tags", "g", JsonValue::Array(vec![string("a,b"), JsonValue::Null, JsonValue::Bool(true)])),
        ("texts", "t", JsonValue::Array(vec![string("one two"), string("three")])),
        ("numbers", "n", JsonValue::Array(vec![JsonValue::Number(1.0), JsonValue::Number(9.0)])),
        ("vector", "v", JsonValue::Array(vec![JsonValue::Number(0.5)])),
        ("null", "v", JsonValue::Null),
        ("bad1", "n", string("1")),
        ("bad2", "t", JsonValue::Bool(true)),
        ("bad3", "g", JsonValue::Object),
    ] {
        put(&mut index, key, Fields(vec![(name.into(), FieldValue::Json(vec![value]))]));
    }
    for (query, expected) in [
        ("*", "null numbers tags texts vector"),
        (r"@g:{a\,b} @g:{true}", "tags"),
        ("@g:{a}", ""),
        ("two three", "texts"),
        ("\"two three\"", ""),
        ("@n:[8 10]", "numbers"),
        ("@n:[2 8]", ""),
        ("*=>[KNN 9 @v $v]", "vector"),
    ] {
        assert_eq!(outcome(&index, query, "PARAMS 2 v 0000 DIALECT 2"), expected, "{query}");
    }
}

#[test]
fn a_document_with_several_vectors_is_found_once_at_its_nearest() {
    let schema = "i ON JSON SCHEMA $.chunks[*].v AS v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2 INDEXMISSING";
    let mut index = index_of(schema, &[]);
    let vector = |byte: u8| JsonValue::Array(vec![JsonValue::Number(byte.into())]);
    let chunks = |matches: Vec<JsonValue>| Fields(vec![("$.chunks[*].v".into(), FieldValue::Json(matches))]);
    put(&mut index, "x", chunks(vec![vector(b'z'), vector(b'b'), JsonValue::Null, vector(b'c')]));
    put(&mut index, "y", chunks(vec![vector(b'd')]));
    put(&mut index, "z", chunks(vec![vector(b'e'), vector(b'e')]));
    let found = |index: &Index<Fields>, query: &str| outcome(index, query, "PARAMS 2 v a DIALECT 2");
    let nearest = search(&index, "*=>[KNN 2 @v $v]", "PARAMS 2 v a DIALECT 2").unwrap();
    assert_eq!(nearest.rows.iter().map(|row| row.distance).collect::<Vec<_>>(), [Some(1.0), Some(9.0)]);
    assert_eq!(found(&index, "@v:[VECTOR_RANGE 9 $v]"), "x y");

    put(&mut index, "x", chunks(vec![vector(b'z'), vector(b'y')]));
    assert_eq!(found(&index, "*=>[KNN 2 @v $v]"), "y z");
    put(&mut index, "x", Fields(Vec::new()));
    assert_eq!([found(&index, "*=>[KNN 9 @v $v]"), found(&index, "ismissing(@v)")], ["y z", "x"]);

    for (matches, reason) in [
        (vec![vector(1), JsonValue::Array(Vec::new())], "expected 1 components, got 0"),
        (vec![vector(1), JsonValue::Number(1.0)], "expected an array of numbers"),
        (vec![vector(1); 4097], "at most 4096 vectors of a document"),
    ] {
        put(&mut index, "y", chunks(matches));
        assert!(index.stats().last_failure.unwrap().reason.contains(reason), "{reason}");
        assert_eq!(found(&index, "*"), "x z");
    }
    let field = &index.definition.fields[0];
    let ten = FieldValue::Json(vec![vector(1); 10]);
    let bytes = index.definition.entry_bytes(field, &ten, UNLIMITED.memory).unwrap();
    assert!(bytes >= 10 * 72 && bytes <= index.definition.entry_bytes_max(field, 10 * "[1],".len()));
}
