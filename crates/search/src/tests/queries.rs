//! What queries match, how they rank, and which are refused.

use super::*;
use crate::Aggregation;

const SCHEMA: &str = "i SCHEMA t TEXT INDEXEMPTY u TEXT NOSTEM g TAG INDEXMISSING c TAG CASESENSITIVE INDEXEMPTY \
                      n NUMERIC s TAG SORTABLE NOINDEX p GEO v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
const DOCUMENTS: [(&str, &str); 5] = [
    ("a", "t=The quick brown fox;u=running;g=Red, dark blue;c=Up;n=1;s=b;p=13.40,52.52;v=aa"),
    ("b", "t=foxes are running;u=brown;g=red;c=up;n=-2.5;s=C;p=13.06 52.40;v=ab"),
    ("c", r"t=brown and very quick users\.42;g=a-b@c.d,x|y;c=;n=10;s=A;p=179.99,0;v=ac"),
    ("d", "t=run, Ärger!;n=inf;p=-179.99,0;v=ba"),
    ("e", "t=;g=green"),
];
const PARAMS: &str = "PARAMS 8 v aa two 2 word FOX tag a-b@c.d";

/// Compares the matches, in the order of their keys.
fn check(options: &str, cases: &[(&str, &str)]) {
    let index = index_of(SCHEMA, &DOCUMENTS);
    for (query, expected) in cases {
        assert_eq!(outcome(&index, query, &format!("{PARAMS} SCORER DOCSCORE {options}")), *expected, "{query}");
    }
}

#[test]
fn words_match_by_stem_pattern_and_position() {
    check(
        "DIALECT 2",
        &[
            ("fox", "a b"),
            ("$word", "a b"),
            ("\"fox\"", "a"),
            ("runs", "b d"),
            ("@u:run", ""),
            ("@t|u:running", "a b d"),
            ("äRGER", "d"),
            ("the", ""),
            ("the quick", "a c"),
            ("", ""),
            ("@t:\"\"", "e"),
            ("qui*", "a c"),
            ("*xes", "b"),
            ("*row*", "a b c"),
            ("w'f?x*s'", "b"),
            ("%quack%", "a c"),
            ("%qvack%", ""),
            ("%%qvack%%", "a c"),
            (r"@t:users\.42", "c"),
            (r"@t:users\.*", "c"),
            (r"@t:*\.42", "c"),
            ("users", ""),
            ("\"quick brown\"", "a"),
            ("'brown quick'", ""),
            ("\"brown very\"", "c"),
            ("\"fox running\"", ""),
            ("(brown quick)=>{$slop: 0}", "a"),
            ("(brown quick)=>{$slop: 1; $inorder: true}", "c"),
            ("(quick (fox | very))=>{$inorder: true}", "a"),
        ],
    );
    check("VERBATIM", &[("fox", "a")]);
    check("SLOP 0", &[("quick brown", "a"), ("quick fox", ""), ("quick @n:[0 10] brown", "a")]);
    check("INORDER", &[("brown quick", "c")]);
    check("INFIELDS 1 u", &[("brown", "b"), ("@t:brown", "")]);
}

#[test]
fn tags_numbers_and_places_match() {
    check(
        "DIALECT 2",
        &[
            ("@g:{RED}", "a b"),
            ("@g:{ dark   blue | green }", "a e"),
            (r"@g:{dark\ blue}", "a"),
            ("@g:{dark}", ""),
            (r"@g:{a\-b\@c\.d}", "c"),
            ("@g:{$tag}", "c"),
            ("@g:{\"x|y\"}", "c"),
            (r"@g:{x\|y}", "c"),
            ("@g:{gr*}", "e"),
            ("@g:{*ue}", "a"),
            ("@g:{*e*}", "a b e"),
            ("@c:{Up}", "a"),
            ("@c:{\"\"}", "c"),
            ("ismissing(@g)", "d"),
            ("-ismissing(@g)", "a b c e"),
            ("@s:{b}", ""),
            ("@n:[1 10]", "a c"),
            ("@n:[(1 +inf]", "c d"),
            ("@n:[-inf (1]", "b"),
            ("@n:[10]", "c"),
            ("@n:[5 1]", ""),
            ("@n:[-$two ($two]", "a"),
            ("@n>=10", "c d"),
            ("@n < $two", "a b"),
            ("@n!=1", "b c d e"),
            ("@n==-2.5", "b"),
            ("@p:[13.4 52.52 0 m]", "a"),
            ("@p:[13.4 52.52 26 km]", "a"),
            ("@p:[13.4 52.52 17 mi]", "a b"),
            ("@p:[180 0 $two km]", "c d"),
            ("@p:[0 85 30000 km]", "a b c d"),
        ],
    );
    check("FILTER n (1 inf GEOFILTER p 180 0 2 km INKEYS 3 a d z", &[("*", "d")]);
}

#[test]
fn the_dialects_differ_in_precedence() {
    let index = index_of(SCHEMA, &DOCUMENTS);
    for (query, in_one, in_two) in [
        ("-fox brown", "c d e", "c"),
        ("-fox -brown", "d e", "d e"),
        ("@u:brown foxes", "", "b"),
        ("@g:{green} | @g:{red} @n:[1 1]", "a", "a e"),
        ("quick fox | run", "a b d", "a b d"),
        ("(-(@g:{red})) ((@n:[10 10])| (@g:{green}))", "c e", "c e"),
        ("~fox @g:{green}", "a b c d e", "e"),
        ("@x:{a}", "", "Unknown field at offset 0 near x"),
        ("@t:{a}", "", "Syntax error: field `t` is not an indexed TAG field"),
        ("*=>[KNN 1 @v $v]", "Syntax error: vector queries need DIALECT 2", "a"),
    ] {
        assert_eq!(outcome(&index, query, &format!("{PARAMS} SCORER DOCSCORE")), in_one, "{query}");
        assert_eq!(outcome(&index, query, &format!("{PARAMS} SCORER DOCSCORE DIALECT 2")), in_two, "{query}");
    }
}

#[test]
fn single_quotes_are_ignored_in_dialect_1() {
    check(
        "",
        &[
            ("@t:'brown quick'", "a c"),
            ("(-@t:'brown quick')", "b d e"),
            ("@t:'*row*'", "a c"),
            ("@t:'foxes'", "a b"),
            ("'%quack%' %'brawn'%", "a c"),
            ("'brown quick'=>{$slop: 0}", "a"),
            ("w'fox'", ""),
            ("@g:{'gr*' | 'dark blue'}", "a e"),
            ("@g:{'red|green'}", "a b e"),
            ("@n:['1' '10']", "a c"),
        ],
    );
}

#[test]
fn a_lone_apostrophe_separates_words() {
    let index = index_of(SCHEMA, &[("a", "t=José's '90s hits;u=Zoé's w's;g=90s,o'neil"), ("b", "t=José")]);
    for query in ["José's", "'90s", "hits'", "hits ' 90s", "w's", "@t:(José's) @u:(Zoé's)", "@g:{'90s}", "@g:{o'neil}"]
    {
        for dialect in ["DIALECT 1", "DIALECT 2"] {
            assert_eq!(outcome(&index, query, dialect), "a", "{query} {dialect}");
        }
    }
}

#[test]
fn operators_reach_as_far_in_dialect_1_as_in_redis() {
    check(
        "",
        &[
            ("@u:brown fox*", "b"),
            ("@u:bro* foxes", "b"),
            ("@u:brown the foxes", "b"),
            ("\"quick\" very | run", "c"),
            ("-fox \"brown\"", "c"),
            ("~fox -brown", "a b c d e"),
            ("(brown quick fo*)=>{$inorder: true}", ""),
        ],
    );
}

#[test]
fn parameters_and_quotations_are_unescaped() {
    let index = index_of(SCHEMA, &[("a", r"t=x\-yz;g=a-b,C:\dir,two words;n=-5"), ("b", "t=x y")]);
    for (query, value) in [
        ("@g:{$p}", r"a\-b"),
        ("@g:{$p*}", r"a\-"),
        ("@g:{$p}", r"C:\dir"),
        ("@g:{$p}", r"C\:\\dir"),
        (r#"@g:{"C:\dir"}"#, "-"),
        ("@g:{two $p}", "words"),
        ("$p", r"x\-yz"),
        ("%$p%", r"x\-yy"),
        ("\"x-y\"*", "-"),
        ("*'-y'*", "-"),
        ("w\"$p\"", "x?y?"),
        ("@n:[+$p]", "-5"),
        ("@n:[-$p ( - 4]", "+inf"),
    ] {
        assert_eq!(outcome(&index, query, &format!("DIALECT 2 PARAMS 2 p {value}")), "a", "{query} {value}");
    }
}

#[test]
fn only_bare_stop_words_are_dropped_from_a_filter() {
    check(
        "DIALECT 2 PARAMS 2 stop the",
        &[
            ("(~@t:(it | is))=>[KNN 2 @v $v]", "a b"),
            ("(-the)=>[KNN 2 @v $v]=>{$weight: 2}", "a b"),
            ("(@t:\"the\")=>[KNN 2 @v $v]", ""),
            ("(@t:$stop)=>[KNN 2 @v $v]", ""),
            ("the IsMissing(@g)", "d"),
        ],
    );
}

#[test]
fn vectors_are_found_by_rank_and_by_radius() {
    check(
        "DIALECT 2",
        &[
            ("*=>[KNN 9 @v $v]", "a b d c"),
            ("(*)=>[KNN $two @v $v AS x]", "a b"),
            ("*=>[KNN 0 @v $v]", ""),
            ("(-@g:{red})=>[KNN 1 @v $v EF_RUNTIME $two HYBRID_POLICY ADHOC_BF]=>{$YIELD_DISTANCE_AS: x}", "d"),
            ("@v:[VECTOR_RANGE 1 $v]", "a b d"),
            ("@v:[VECTOR_RANGE 0 $v] | @g:{green}", "a e"),
            ("(@v:[VECTOR_RANGE $two $v]=>{$YIELD_DISTANCE_AS: x; $EPSILON: 0.1} @g:{red})", "a b"),
        ],
    );
    check("DIALECT 2 SORTBY n DESC", &[("*=>[KNN 3 @v $v]", "d a b")]);
    check("DIALECT 2 SORTBY x DESC", &[("@v:[VECTOR_RANGE 9 $v]=>{$yield_distance_as: x}", "c b d a")]);
}

#[test]
fn rows_are_sorted_with_missing_values_last_and_ties_by_key() {
    for (options, expected) in [
        ("SORTBY n", "b a c d e"),
        ("SORTBY n DESC", "d c a b e"),
        ("SORTBY s", "c a b d e"),
        ("SORTBY c ASC", "c a b d e"),
        ("SORTBY n LIMIT 1 2", "a c"),
        ("LIMIT 4 9", "e"),
        ("LIMIT 9 9", ""),
    ] {
        check(options, &[("*", expected)]);
    }
}

#[test]
fn scores_follow_their_formulas() {
    let index =
        index_of("i SCHEMA t TEXT u TEXT WEIGHT 3", &[("a", "t=cat cat dog"), ("b", "t=dog"), ("c", "u=owl;t=dog")]);
    let bm25 = (1.0f64 + 2.5 / 1.5).ln() * 2.0 * 2.2 / (2.0 + 1.2 * (0.25 + 0.75 * 3.0 / (8.0 / 3.0)));
    for (query, scorer, expected) in [
        ("cat", "BM25STD", bm25),
        ("cat=>{$weight: 2}", "BM25STD", 2.0 * bm25),
        ("* ~cat -owl", "BM25STD", bm25),
        ("cat", "BM25STD.TANH", (bm25 / 4.0).tanh()),
        ("cat", "BM25", 2.0 * 2.0 / (2.0 + 1.2 * (0.5 + 0.5 * 8.0 / 3.0))),
        ("cat dog", "TFIDF", 2.0 + 0.5),
        ("cat", "TFIDF.DOCNORM", 2.0 * 2.0 / 3.0),
        ("cat | dog", "DISMAX", 2.0),
        ("owl dog", "DISMAX", 4.0),
    ] {
        let score = search(&index, query, &format!("SCORER {scorer} DIALECT 2")).unwrap().rows[0].score;
        assert!((score - expected).abs() < 1e-9, "{query} {scorer}: {score}");
    }
    assert_eq!(outcome(&index, "dog", ""), "b a c");
}

#[test]
fn an_aggregate_gets_every_match_with_distances_and_loaded_fields() {
    let index = index_of(SCHEMA, &DOCUMENTS);
    let query = &b"@v:[VECTOR_RANGE 0 $v]=>{$yield_distance_as: x} | @g:{green}"[..];
    let words = [vec![query], words("PARAMS 2 v aa DIALECT 2 LOAD 2 n x")].concat();
    let aggregation = Aggregation::parse(&index.definition, &words).unwrap();
    let part = index.search(aggregation.request(), &SlotSet::ALL, &UNLIMITED).unwrap();
    assert_eq!(keys(&part), ["a", "e"]);
    assert_eq!(part.rows[0].fields, [("x".into(), "0".into()), ("n".into(), "1".into())]);
    let some = index.search(&Request::for_keys(&index.definition, 2), &SlotSet::ALL, &UNLIMITED).unwrap();
    assert_eq!((some.total, some.rows.len()), (5, 2));
}

#[test]
fn a_bad_query_or_option_is_refused() {
    check(
        "DIALECT 2",
        &[
            ("(fox", "Syntax error at offset 4 near (fox"),
            ("fox)", "Syntax error at offset 3 near )"),
            ("fox |", "Syntax error at offset 5 near fox |"),
            ("\"fox", "Syntax error at offset 0 near \"fox"),
            ("@g:{}", "Syntax error at offset 4 near }"),
            ("@g:{a*b}", "Syntax error at offset 6 near b}"),
            ("@t:*", "Syntax error at offset 4 near @t:*"),
            ("@n:[1 2 3]", "Syntax error at offset 4 near 1 2 3]"),
            ("@n:[a 2]", "Syntax error: the bound of a range is not a number"),
            ("@p:[0 0 1 yd]", "Syntax error: expected a longitude, a latitude, a radius and m, km, mi or ft"),
            ("$none", "No such parameter `none`"),
            ("ismissing(@n)", "'ismissing' requires field 'n' to be defined with 'INDEXMISSING'"),
            ("@g:{''}", "Use `INDEXEMPTY` in field creation in order to index and query for empty strings"),
            ("fox=>{$colour: red}", "Invalid attribute colour"),
            ("fox=>{$weight: -1}", "Invalid value (-1) for `weight`"),
            ("*=>[KNN -1 @v $v]", "Invalid value (-1) for `K`"),
            ("*=>[KNN 1 @v $v AS n]", "Property `n` already exists in schema"),
            ("*=>[KNN 1 @v $v] fox", "Syntax error at offset 17 near fox"),
            ("@v:[VECTOR_RANGE -1 $v]", "Invalid value (-1) for `radius`"),
        ],
    );
    for (options, expected) in [
        ("DIALECT 3", "DIALECT 3 is not supported"),
        ("HIGHLIGHT", "HIGHLIGHT is not supported"),
        ("SCORER HAMMING", "SCORER HAMMING is not supported"),
        ("SORTBY x", "Property `x` not loaded nor in schema"),
        ("LIMIT -1 1", "Bad arguments for LIMIT: Could not convert argument to expected type"),
        ("PARAMS 2 v 1", "Duplicate parameter `v`"),
        ("RETURN 2 a", "Bad arguments for RETURN: Expected an argument, but none provided"),
        ("FAST", "Unknown argument `FAST`"),
    ] {
        check(options, &[("*", expected)]);
    }
}
