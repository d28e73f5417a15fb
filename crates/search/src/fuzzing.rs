//! The fuzz target of the query parser, and the content that it shares with the engine's tests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Protocol, Reply};

use super::{
    Allowance, Budget, Content, Definition, EncodedPart, FieldValue, Hybrid, Index, Prepared, Request, Shortage,
};

const SCHEMA: &str = "index SCHEMA t TEXT INDEXEMPTY u TEXT NOSTEM WEIGHT 2 g TAG INDEXMISSING n NUMERIC p GEO \
                      v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
const DOCUMENTS: [(&str, &str); 3] = [
    ("a", "t=running dogs of the street;u=dog;g=red,dark blue;n=1;p=13.4,52.5;v=ab"),
    ("b", "t=a dog runs;g=red;n=-2.5;v=ba"),
    ("c", "t=;u=street dogs;p=-179.9,0"),
];

/// A key's values by identifier.
#[derive(Debug, Clone)]
pub(super) struct Fields(pub Vec<(Bytes, FieldValue)>);

impl Fields {
    /// Reads a hash that is written as `name=value;name=value`.
    pub(super) fn hash(text: &str) -> Self {
        let pairs = text.split(';').filter_map(|pair| pair.split_once('='));
        Self(pairs.map(|(name, value)| (name.to_owned().into(), FieldValue::Bytes(value.to_owned().into()))).collect())
    }
}

impl Content for Fields {
    fn value(&self, identifier: &[u8]) -> Option<FieldValue> {
        self.0.iter().find(|(name, _)| name == identifier).map(|(_, value)| value.clone())
    }

    fn shown(&self, identifier: &[u8], _: &dyn Allowance) -> Result<Option<Bytes>, Shortage> {
        Ok(self.value(identifier).map(|value| match value {
            FieldValue::Bytes(bytes) => bytes,
            FieldValue::Json(matches) => format!("{matches:?}").into(),
        }))
    }

    fn all(&self) -> Vec<(Bytes, Bytes)> {
        self.0.iter().filter_map(|(name, _)| Some((name.clone(), self.shown(name, &super::Unlimited).ok()??))).collect()
    }
}

/// Takes the input's lines as the words of FT.CREATE, and as a query and its options in both dialects. A definition is
/// refused or survives being stored. A query is refused or runs, with no more rows than matches and no score of NaN.
pub fn check_query(input: &[u8]) {
    let words: Vec<&[u8]> = input.split(|&byte| byte == b'\n').collect();
    if let Ok(definition) = Definition::parse(&words) {
        let stored = definition.to_words();
        assert_eq!(Definition::parse(&stored.iter().map(|word| &word[..]).collect::<Vec<_>>()), Ok(definition));
    }
    let schema: Vec<_> = SCHEMA.split(' ').map(str::as_bytes).collect();
    let definition = Arc::new(Definition::parse(&schema).expect("the schema is valid"));
    let mut index = Index::new(definition.clone());
    for (key, fields) in DOCUMENTS {
        index.put(Prepared::new(&definition, key.into(), Fields::hash(fields)));
    }
    check_hybrid(&index, &words);
    for (dialect, protocol) in [("1", Protocol::Resp2), ("2", Protocol::Resp3)] {
        let options = ["DIALECT", dialect, "PARAMS", "4", "v", "aa", "x", "2"].map(str::as_bytes);
        let Ok(request) = Request::parse(&definition, &[&words[..1], &options, &words[1..]].concat()) else { continue };
        let Ok(part) = index.search(&request, &SlotSet::ALL, &Budget { is_over: &|| false, memory: &crate::Unlimited })
        else {
            continue;
        };
        assert!(part.rows.len() as u64 <= part.total && part.total <= DOCUMENTS.len() as u64);
        assert!(part.rows.iter().all(|row| !row.score.is_nan()));
        let encoded = postcard::to_vec(&part).expect("plain data encodes");
        let part = EncodedPart::read(&encoded).expect("it was just encoded");
        request.reply(&request.merge(vec![part]), &mut Reply::new(protocol));
    }
}

/// Takes the first word as the text query of FT.HYBRID, and the others as what follows its vector.
fn check_hybrid(index: &Index<Fields>, words: &[&[u8]]) {
    let sides = [b"SEARCH", words[0], b"VSIM", b"@v", b"$v"];
    let words = [&sides, &words[1..], &["PARAMS", "2", "v", "aa"].map(str::as_bytes)].concat();
    let Ok(hybrid) = Hybrid::parse(&index.definition, &words) else { return };
    let budget = &Budget { is_over: &|| false, memory: &crate::Unlimited };
    let search =
        |bytes, side: &Request| Ok(index.search_within(bytes, side, &SlotSet::ALL, budget, &mut |_| ())?.into());
    let Ok(answer) = hybrid.answer(usize::MAX, search) else { return };
    if let Ok(table) = hybrid.merge(&[answer], budget) {
        table.reply_hybrid(Duration::ZERO, &mut Reply::default());
    }
}
