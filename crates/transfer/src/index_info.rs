//! Rebuilds the arguments of FT.CREATE from Redis's reply to FT.INFO, in RESP2.
//!
//! § A word that is not understood leaves the whole index out, since an index that lacks an option could give other
//! results. Options that Kvorum does not have, such as FILTER, are passed on for the cluster to refuse.

use bytes::Bytes;
use kvorum_protocol::Frame;

/// Each name in an index's definition, its option, and the value that Redis shows if the option was not given.
const SETTINGS: [(&str, &str, &str); 8] = [
    ("key_type", "ON", ""),
    ("default_score", "SCORE", ""),
    ("default_language", "LANGUAGE", ""),
    ("filter", "FILTER", ""),
    ("language_field", "LANGUAGE_FIELD", "__language"),
    ("score_field", "SCORE_FIELD", "__score"),
    ("payload_field", "PAYLOAD_FIELD", "__payload"),
    ("indexes_all", "INDEXALL", "false"),
];
/// Each name in a vector field's description, and its option.
const VECTOR_SETTINGS: [(&str, &str); 13] = [
    ("data_type", "TYPE"),
    ("dim", "DIM"),
    ("distance_metric", "DISTANCE_METRIC"),
    ("M", "M"),
    ("ef_construction", "EF_CONSTRUCTION"),
    ("ef_runtime", "EF_RUNTIME"),
    ("epsilon", "EPSILON"),
    ("graph_max_degree", "GRAPH_MAX_DEGREE"),
    ("construction_window_size", "CONSTRUCTION_WINDOW_SIZE"),
    ("search_window_size", "SEARCH_WINDOW_SIZE"),
    ("compression", "COMPRESSION"),
    ("training_threshold", "TRAINING_THRESHOLD"),
    ("reduced_dim", "REDUCE"),
];
const FLAGS: [&str; 8] =
    ["CASESENSITIVE", "SORTABLE", "UNF", "NOSTEM", "NOINDEX", "WITHSUFFIXTRIE", "INDEXEMPTY", "INDEXMISSING"];

/// The error is the reason for the report.
pub(super) fn words_of_info(name: &[u8], info: &Frame) -> Result<Vec<Bytes>, String> {
    rebuild(name, info).ok_or_else(|| "its FT.INFO has a form or an option that Kvorum does not know".to_owned())
}

fn rebuild(name: &[u8], info: &Frame) -> Option<Vec<Bytes>> {
    let pairs = items(info)?.as_chunks::<2>().0;
    let part = |wanted: &str| pairs.iter().find(|[name, _]| word(name).is_some_and(|name| name == wanted));
    let mut words = vec![Bytes::copy_from_slice(name)];
    for [name, value] in items(&part("index_definition")?[1])?.as_chunks::<2>().0 {
        let name = word(name)?;
        if name == "prefixes" {
            words.extend(with_count("PREFIX".into(), all_words(value)?));
            continue;
        }
        let (_, option, default) = SETTINGS.into_iter().find(|(known, ..)| name == known)?;
        let value = word(value)?;
        if value != default {
            words.extend([option.into(), value]);
        }
    }
    if let Some([_, options]) = part("index_options") {
        words.extend(all_words(options)?);
    }
    if let Some([_, stop_words]) = part("stopwords_list") {
        words.extend(with_count("STOPWORDS".into(), all_words(stop_words)?));
    }
    words.push("SCHEMA".into());
    for attribute in items(&part("attributes")?[1])? {
        words.extend(field(&all_words(attribute)?)?);
    }
    Some(words)
}

fn field(attribute: &[Bytes]) -> Option<Vec<Bytes>> {
    let ([first, identifier, second, name, third, kind], rest) = attribute.split_first_chunk()?;
    (first == "identifier" && second == "attribute" && third == "type").then_some(())?;
    let mut rest = rest.iter().cloned();
    let mut algorithm = None;
    let mut vector = Vec::new();
    let mut options = Vec::new();
    while let Some(word) = rest.next() {
        if FLAGS.iter().any(|flag| word == flag) {
            options.push(word);
        } else if word == "WEIGHT" || word == "SEPARATOR" {
            // A tag of a JSON document has no separator by default, which shows as an empty one.
            let value = rest.next()?;
            options.extend((!value.is_empty()).then_some([word, value]).into_iter().flatten());
        } else if word == "algorithm" {
            algorithm = rest.next();
        } else {
            let (_, option) = VECTOR_SETTINGS.into_iter().find(|(known, _)| word == known)?;
            let value = rest.next()?;
            if value != "NO_COMPRESSION" {
                vector.extend([option.into(), value]);
            }
        }
    }
    let vector = if kind == "VECTOR" { with_count(algorithm?, vector) } else { Vec::new() };
    Some([vec![identifier.clone(), "AS".into(), name.clone(), kind.clone()], vector, options].concat())
}

fn with_count(option: Bytes, values: Vec<Bytes>) -> Vec<Bytes> {
    [vec![option, values.len().to_string().into()], values].concat()
}

fn items(frame: &Frame) -> Option<&[Frame]> {
    if let Frame::Array(items) = frame { Some(items) } else { None }
}

fn all_words(frame: &Frame) -> Option<Vec<Bytes>> {
    items(frame)?.iter().map(word).collect()
}

fn word(frame: &Frame) -> Option<Bytes> {
    match frame {
        Frame::Simple(word) | Frame::Bulk(word) => Some(Bytes::copy_from_slice(word)),
        Frame::Integer(number) => Some(number.to_string().into()),
        Frame::Error(_) | Frame::Null | Frame::Array(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::{Reply, decode_frame};
    use kvorum_search::{Definition, IndexStats};

    use super::*;

    fn list(words: &str) -> Vec<Frame> {
        words.split(' ').map(|word| word.parse().map_or(Frame::Simple(word.into()), Frame::Integer)).collect()
    }

    fn rebuilt(definition: &str, attribute: &str) -> Option<String> {
        let definition = [list(definition), list("prefixes"), vec![Frame::Array(list("a: b:"))]].concat();
        let parts = [
            ("index_options", list("NOFREQS")),
            ("index_definition", definition),
            ("attributes", vec![Frame::Array(list(&format!("identifier $.x attribute x type {attribute}")))]),
            ("stopwords_list", Vec::new()),
        ];
        let info = parts.into_iter().flat_map(|(name, items)| [Frame::Simple(name.into()), Frame::Array(items)]);
        Some(String::from_utf8(rebuild(b"i", &Frame::Array(info.collect()))?.join(&b' ')).unwrap())
    }

    #[test]
    fn a_definition_is_read_back_from_its_own_description() {
        let given = "i ON JSON PREFIX 1 a: STOPWORDS 1 x SCORE 0.5 LANGUAGE german SCHEMA $.t AS t TAG CASESENSITIVE \
                     $.w AS w TEXT WEIGHT 2 NOSTEM $.n AS n NUMERIC SORTABLE UNF $.v VECTOR HNSW 8 TYPE FLOAT16 DIM 3 \
                     DISTANCE_METRIC IP M 8 $.s VECTOR SVS-VAMANA 6 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2 \
                     $.l VECTOR SVS-VAMANA 12 TYPE FLOAT32 DIM 8 DISTANCE_METRIC L2 GRAPH_MAX_DEGREE 41 \
                     COMPRESSION LeanVec4x8 REDUCE 3";
        let definition = Definition::parse(&given.split(' ').map(str::as_bytes).collect::<Vec<_>>()).unwrap();
        let mut reply = Reply::default();
        definition.reply_info(&IndexStats::default(), Some(1.0), &mut reply);
        let words = rebuild(b"i", &decode_frame(reply.buffer()).unwrap().unwrap().0).unwrap();
        assert_eq!(Definition::parse(&words.iter().map(|word| &word[..]).collect::<Vec<_>>()), Ok(definition));
    }

    #[test]
    fn a_definition_is_rebuilt_whole_or_not_at_all() {
        let plain = "key_type JSON score_field __score indexes_all false";
        for (attribute, expected) in [
            ("TEXT WEIGHT 2 SORTABLE UNF", Some("TEXT WEIGHT 2 SORTABLE UNF")),
            ("TAG SEPARATOR  CASESENSITIVE", Some("TAG CASESENSITIVE")),
            ("VECTOR algorithm HNSW dim 3 M 16 INDEXMISSING", Some("VECTOR HNSW 4 DIM 3 M 16 INDEXMISSING")),
            ("VECTOR", None),
            ("TEXT WEIGHT", None),
            ("GEOSHAPE coord_system FLAT", None),
        ] {
            let start = "i ON JSON PREFIX 2 a: b: NOFREQS STOPWORDS 0 SCHEMA $.x AS x";
            assert_eq!(rebuilt(plain, attribute), expected.map(|field| format!("{start} {field}")));
        }
        assert!(rebuilt("filter @x>1", "NUMERIC").unwrap().starts_with("i FILTER @x>1 "));
        assert_eq!(rebuilt("novelty 1", "NUMERIC"), None);
    }
}
