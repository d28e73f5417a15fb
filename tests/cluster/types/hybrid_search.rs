//! What agent libraries send, on real nodes: FT.HYBRID, SVS-VAMANA, documents of chunks, and long filters.

use crate::harness::Cluster;
use crate::harness::flags::PLAIN;
use crate::harness::proxies::start_proxy;
use crate::harness::requests::{check, connect, say};

const VECTOR: &str = "TYPE UINT8 DIM 1 DISTANCE_METRIC L2";

fn without_time(reply: &str) -> &str {
    reply.split_once(" execution_time ").map_or(reply, |(start, _)| start)
}

#[test]
#[ignore = "ci"]
fn ci_a_hybrid_query_ranks_alike_in_one_group_and_in_three() {
    let clusters = [Cluster::start(1, PLAIN), Cluster::start(3, &[PLAIN, &["--groups", "3"]].concat())];
    for cluster in &clusters {
        let client = &mut connect(&cluster.nodes[0]);
        check(client, &[(&format!("FT.CREATE i SCHEMA t TEXT n NUMERIC v VECTOR SVS-VAMANA 6 {VECTOR}"), "OK")]);
        for number in 0..60_u8 {
            let text = "dog,".repeat(usize::from(number % 7));
            let vector = char::from(b'a' + number % 23);
            check(client, &[(&format!("HSET d:{number} t {text}cat n {number} v {vector}"), "3")]);
        }
    }
    let proxy = start_proxy(&clusters[1], &[]);
    // This scorer uses no statistics of a group, so the text scores agree.
    let sides = "FT.HYBRID i SEARCH dog SCORER DISMAX YIELD_SCORE_AS text VSIM @v $v";
    for (rest, first) in [
        ("KNN 2 K 15 YIELD_SCORE_AS near LIMIT 0 50", "__key d:48 "),
        ("RANGE 2 RADIUS 9 FILTER @n:[10,50] COMBINE LINEAR 4 ALPHA 0.1 BETA 1 LOAD 1 @n", "n 23 n 46 text 5 n 47 "),
        ("COMBINE RRF 2 WINDOW 5 GROUPBY 0 REDUCE COUNT 0 AS count", "count 10 "),
    ] {
        let query = format!("{sides} {rest} PARAMS 2 v a");
        let expected = say(&mut connect(&clusters[0].nodes[0]), &query);
        assert!(expected.contains(&format!(" results {first}")), "{expected}");
        for node in clusters[1].nodes.iter().chain([&proxy]) {
            assert_eq!(without_time(&say(&mut connect(node), &query)), without_time(&expected), "{rest}");
        }
        let queued = say(&mut connect(&proxy), &format!("MULTI ; {query} ; EXEC"));
        assert_eq!(without_time(&queued), format!("OK ; QUEUED ; {}", without_time(&expected)));
    }
}

#[test]
fn a_scores_name_may_stand_among_the_counted_words_or_behind_them() {
    let cluster = Cluster::start(1, &[PLAIN, &["--groups", "3"]].concat());
    let client = &mut connect(&cluster.nodes[0]);
    check(
        client,
        &[
            (&format!("FT.CREATE i SCHEMA t TEXT v VECTOR FLAT 6 {VECTOR}"), "OK"),
            ("HSET a t dog v c ; HSET b t dog,dog v b ; HSET c t cat v a", "2 ; 2 ; 2"),
        ],
    );
    for forms in [
        ["COMBINE RRF 2 YIELD_SCORE_AS named", "COMBINE RRF 0 YIELD_SCORE_AS named"],
        ["COMBINE RRF 4 YIELD_SCORE_AS named CONSTANT 1", "COMBINE RRF 2 CONSTANT 1 yield_score_as named"],
        [
            "COMBINE LINEAR 6 ALPHA 1 BETA 4 YIELD_SCORE_AS named SORTBY 2 @named ASC",
            "COMBINE LINEAR 4 ALPHA 1 BETA 4 YIELD_SCORE_AS named SORTBY 2 @named ASC",
        ],
        ["KNN 4 K 2 YIELD_SCORE_AS named", "KNN 2 K 2 YIELD_SCORE_AS named"],
        ["RANGE 4 RADIUS 1 YIELD_SCORE_AS named", "RANGE 2 RADIUS 1 YIELD_SCORE_AS named"],
    ] {
        let [among, behind] =
            forms.map(|form| say(client, &format!("FT.HYBRID i SEARCH dog VSIM @v $v {form} PARAMS 2 v a")));
        assert!(among.contains(" named ") && behind.contains(" named "), "{forms:?}: {among}, {behind}");
        assert_eq!(without_time(&among), without_time(&behind), "{forms:?}");
    }
}

#[test]
fn a_filter_behind_the_vector_scores_name_restricts_the_vector_side_unless_it_is_a_stage() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    check(
        client,
        &[
            (&format!("FT.CREATE i SCHEMA t TEXT v VECTOR FLAT 6 {VECTOR}"), "OK"),
            ("HSET a t dog v c ; HSET b t bird v b ; HSET c t cat v a", "2 ; 2 ; 2"),
        ],
    );
    for forms in [
        ["YIELD_SCORE_AS near FILTER 1 bird", "FILTER 1 bird YIELD_SCORE_AS near"],
        ["YIELD_SCORE_AS near FILTER 3 bird POLICY ADHOC", "FILTER 3 bird POLICY ADHOC YIELD_SCORE_AS near"],
        ["YIELD_SCORE_AS near FILTER bird COMBINE RRF 0", "FILTER bird YIELD_SCORE_AS near COMBINE RRF 0"],
        ["YIELD_SCORE_AS near FILTER exists(@near)", "YIELD_SCORE_AS near COMBINE RRF 0 FILTER exists(@near)"],
    ] {
        let [behind, usual] =
            forms.map(|form| say(client, &format!("FT.HYBRID i SEARCH dog VSIM @v $v KNN 2 K 1 {form} PARAMS 2 v a")));
        assert!(behind.contains(" near "), "{forms:?}: {behind}");
        assert_eq!(without_time(&behind), without_time(&usual), "{forms:?}");
    }
}

#[test]
fn a_document_of_chunks_is_found_once_also_after_a_restart() {
    let mut cluster = Cluster::start(1, PLAIN);
    let create = format!("FT.CREATE i ON JSON SCHEMA $.g AS g TAG $.chunks[*].v AS v VECTOR SVS-VAMANA 6 {VECTOR}");
    check(
        &mut connect(&cluster.nodes[0]),
        &[
            (&create, "OK"),
            (r#"JSON.SET a $ {"g":"x","chunks":[{"v":[120]},{"v":[99]}]}"#, "OK"),
            (r#"JSON.SET b $ {"g":"x","chunks":[{"v":[100]}]} ; JSON.ARRAPPEND b $.chunks {"v":[98]}"#, "OK ; 2"),
            (r#"JSON.SET c $ {"g":"x","chunks":[{"v":[97]},{"v":[1,2]}]}"#, "OK"),
        ],
    );
    for _ in 0..2 {
        let client = &mut connect(&cluster.nodes[0]);
        let nearest = "FT.SEARCH i @g:{x}=>[KNN,5,@v,$v,AS,d,SEARCH_WINDOW_SIZE,20] RETURN 1 d PARAMS 2 v a DIALECT 2";
        assert_eq!(say(client, nearest), "2 b d 1 a d 4");
        let error = "Invalid vector length: expected 1 components, got 2 in field `v` last indexing error key c ";
        let info = say(client, "FT.INFO i");
        assert!(info.contains(error) && info.contains("algorithm SVS-VAMANA"), "{info}");
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        cluster.wait_ready();
    }
}

#[test]
fn the_most_deeply_nested_queries_fit_into_the_stack() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    check(client, &[("FT.CREATE i SCHEMA t TEXT g TAG ; HSET a t x g x", "OK ; 2")]);
    let alternatives = format!("{}@g:{{x}}{}", "(".repeat(256), "|@t:(y))".repeat(256));
    let deepest = format!("{}x{}", "(y|x(x)".repeat(298), ")=>{$weight:2}".repeat(298));
    for query in [alternatives, deepest, format!("{}x", "@t:".repeat(299)), format!("{}x", "~".repeat(299))] {
        for options in ["DIALECT 1", "DIALECT 2", "DIALECT 2 SCORER DISMAX"] {
            assert_eq!(say(client, &format!("FT.SEARCH i {query} NOCONTENT TIMEOUT 30000 {options}")), "1 a");
        }
    }
}
