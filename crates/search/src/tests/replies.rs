//! The replies, byte for byte.

use super::*;
use crate::reply::distance_text;
use crate::{EncodedPart, IndexStats};

#[test]
fn a_search_has_the_shape_of_redis_in_both_protocols() {
    let schema = "i SCHEMA colour AS g TAG v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
    let index = index_of(schema, &[("k", "colour=red;v=c")]);
    for (query, options, resp2, results) in [
        ("*", "", "*3 :1 k *4 colour red v c", "*1 %3 +id k +extra_attributes %2 colour red v c +values *0"),
        ("*", "NOCONTENT", "*2 :1 k", "*1 %2 +id k +values *0"),
        ("*", "RETURN 0 WITHSCORES", "*3 :1 k 1", "*1 %3 +id k +score ,1 +values *0"),
        (
            "*",
            "NOCONTENT WITHSORTKEYS WITHSCORES SORTBY g",
            "*4 :1 k 1 $red",
            "*1 %4 +id k +score ,1 +sortkey $red +values *0",
        ),
        ("*", "NOCONTENT WITHSORTKEYS FORMAT STRING", "*3 :1 k $-1", "*1 %3 +id k +sortkey _ +values *0"),
        (
            "*=>[KNN 1 @v $v AS 'd']",
            "NOCONTENT SORTBY d WITHSORTKEYS",
            "*3 :1 k #4",
            "*1 %3 +id k +sortkey #4 +values *0",
        ),
        ("*", "LIMIT 0 0", "*1 :1", "*0"),
        ("*", "RETURN 2 absent @g", "*3 :1 k *0", "*1 %3 +id k +extra_attributes %0 +values *0"),
        (
            "*",
            "RETURN 5 g g colour AS c",
            "*3 :1 k *4 g red c red",
            "*1 %3 +id k +extra_attributes %2 g red c red +values *0",
        ),
        (
            "*=>[KNN 1 @v $v]",
            "",
            "*3 :1 k *6 __v_score 4 colour red v c",
            "*1 %3 +id k +extra_attributes %3 __v_score 4 colour red v c +values *0",
        ),
        (
            "*=>[KNN 1 @v $v AS d]",
            "RETURN 2 g d",
            "*3 :1 k *4 d 4 g red",
            "*1 %3 +id k +extra_attributes %2 d 4 g red +values *0",
        ),
        (
            "*=>[KNN 1 @v $v AS d]",
            "RETURN 1 g",
            "*3 :1 k *2 g red",
            "*1 %3 +id k +extra_attributes %1 g red +values *0",
        ),
    ] {
        let options = format!("{options} PARAMS 2 v a DIALECT 2");
        let request = request(&index, query, &options).unwrap();
        let part = search(&index, query, &options).unwrap();
        let encoded = postcard::to_vec(&part).unwrap();
        assert!((0..encoded.len()).all(|end| EncodedPart::read(&encoded[..end]).is_none()));
        let part = EncodedPart::read(&encoded).unwrap();
        assert_eq!(written(Protocol::Resp2, |reply| request.reply(&part, reply)), resp2);
        assert_eq!(
            written(Protocol::Resp3, |reply| request.reply(&part, reply)),
            format!("%5 +attributes *0 +format +STRING +results {results} +total_results :1 +warning *0")
        );
    }
}

#[test]
fn info_gives_the_schema_back_in_the_order_that_libraries_read() {
    let definition = definition(
        "i ON JSON PREFIX 1 p: STOPWORDS 1 x SCHEMA $.t AS t TEXT NOSTEM SORTABLE $.g AS g TAG SEPARATOR | \
         $.v AS v VECTOR HNSW 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC COSINE",
    );
    let stats =
        IndexStats { documents: 2, failures: 1, bytes: 3 << 20, vector_bytes: 1 << 20, ..IndexStats::default() };
    let vector = "identifier $.v attribute v type VECTOR algorithm HNSW data_type FLOAT32 dim :3 \
                  distance_metric COSINE M :16 ef_construction :200";
    assert_eq!(
        written(Protocol::Resp2, |reply| definition.reply_info(&stats, Some(0.5), reply)),
        format!(
            "*72 +index_name i +index_options *0 +index_definition *6 +key_type JSON +prefixes *1 p: +default_score 1 \
             +attributes *3 *11 identifier $.t attribute t type TEXT WEIGHT 1 SORTABLE UNF NOSTEM \
             *8 identifier $.g attribute g type TAG SEPARATOR | *18 {vector} +num_docs :2 +max_doc_id :2 \
             +num_terms :0 +num_records :0 +inverted_sz_mb 2 +vector_index_sz_mb 1 +total_inverted_index_blocks :0 \
             +offset_vectors_sz_mb 0 +doc_table_size_mb 0 +sortable_values_size_mb 0 +key_table_size_mb 0 \
             +tag_overhead_sz_mb 0 +text_overhead_sz_mb 0 +total_index_memory_sz_mb 3 +geoshapes_sz_mb 0 \
             +records_per_doc_avg 0 +bytes_per_record_avg 0 +offsets_per_term_avg 0 +offset_bits_per_record_avg 0 \
             +hash_indexing_failures :1 +total_indexing_time 0 +indexing :1 +percent_indexed 0.5 +number_of_uses :0 \
             +cleaning :0 +gc_stats *14 +bytes_collected 0 +total_ms_run 0 +total_cycles 0 +average_cycle_time_ms 0 \
             +last_run_time_ms 0 +gc_numeric_trees_missed 0 +gc_blocks_denied 0 +cursor_stats *8 +global_idle :0 \
             +global_total :0 +index_capacity :0 +index_total :0 +stopwords_list *1 x +dialect_stats *8 +dialect_1 :0 \
             +dialect_2 :0 +dialect_3 :0 +dialect_4 :0 +Index Errors *8 +indexing failures :1 +last indexing error N/A \
             +last indexing error key N/A +background indexing status OK +field statistics *0 +unlinked_vectors :0"
        )
    );
    let resp3 = written(Protocol::Resp3, |reply| definition.reply_info(&stats, Some(1.0), reply));
    assert!(resp3.starts_with("%36 +index_name i +index_options *0 +index_definition %3 +key_type JSON"), "{resp3}");
    assert!(
        resp3.contains("%5 +identifier $.t +attribute t +type TEXT +WEIGHT ,1 +flags *3 SORTABLE UNF NOSTEM"),
        "{resp3}"
    );
    assert!(resp3.contains("+indexing :0 +percent_indexed ,1"), "{resp3}");
}

fn info_of(index: &Index<Fields>) -> String {
    written(Protocol::Resp2, |reply| index.definition.reply_info(&index.stats(), Some(1.0), reply))
}

#[test]
fn info_shows_implied_flags_and_the_attributes_of_vamana() {
    let vamana =
        |count: usize, more: &str| format!("VECTOR SVS-VAMANA {count} TYPE FLOAT32 DIM 8 DISTANCE_METRIC L2 {more}");
    for (field, expected) in [
        ("NUMERIC SORTABLE".to_owned(), "NUMERIC SORTABLE UNF"),
        ("NUMERIC".to_owned(), "NUMERIC"),
        ("TAG CASESENSITIVE SORTABLE".to_owned(), "CASESENSITIVE SORTABLE UNF"),
        ("TAG SORTABLE".to_owned(), ", SORTABLE"),
        (vamana(6, ""), "L2 graph_max_degree :32 construction_window_size :200 compression NO_COMPRESSION"),
        (vamana(8, "COMPRESSION lvq8"), "compression LVQ8 training_threshold :10240"),
        (
            vamana(10, "GRAPH_MAX_DEGREE 41 COMPRESSION LeanVec4x8"),
            ":41 construction_window_size :200 compression LeanVec4x8 training_threshold :10240 reduced_dim :4",
        ),
    ] {
        let info = info_of(&index_of(&format!("i SCHEMA f {field}"), &[]));
        assert!(info.contains(&format!("{expected} +num_docs")), "{field}: {info}");
    }
}

#[test]
fn info_names_the_last_key_that_was_kept_out_and_the_reason() {
    let mut index = index_of("i SCHEMA n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2", &[]);
    for (key, fields, reason) in [
        ("a".to_owned(), "v=abc", "Invalid vector length: expected 2 bytes, got 3 in field `v`"),
        ("b".repeat(5000), "n=one", "Invalid value: expected a number in field `n`"),
    ] {
        put(&mut index, &key, Fields::hash(fields));
        put(&mut index, "good", Fields::hash("v=ab"));
        let expected = format!("error {reason} +last indexing error key {} +", &key[..key.len().min(1024)]);
        assert!(info_of(&index).contains(&expected), "{}", info_of(&index));
    }
}

#[test]
fn a_distance_has_twelve_significant_digits() {
    for (distance, expected) in [
        (-0.0, "0"),
        (100.0, "100"),
        (-0.125, "-0.125"),
        (0.1, "0.10000000149"),
        (f32::EPSILON, "1.19209289551e-07"),
        (1e20, "1.00000002004e+20"),
        (f32::INFINITY, "inf"),
    ] {
        assert_eq!(distance_text(distance), expected);
    }
}
