//! The attributes of an expression, `=>{$name: value; ..}`, and those of KNN.

use bytes::Bytes;

use super::parser::{Parsed, Parser};
use super::tree::{Node, VectorClause};
use crate::arguments::{keyword, parse, parse_number};
use crate::error::{SearchError, check_limit, echo};
use crate::tokens::unescape;

/// Every row repeats the name.
const DISTANCE_NAME_BYTES_MAX: usize = 1024;

/// A name and a value.
type Attribute<'a> = (&'a [u8], &'a [u8]);

impl<'a> Parser<'a> {
    /// The list behind `=>{`.
    pub(super) fn attributes(&mut self) -> Result<Vec<Attribute<'a>>, SearchError> {
        let mut attributes = Vec::new();
        while !self.scanner.accept("}") {
            self.count_node()?;
            self.scanner.expect("$")?;
            let name = self.scanner.name()?;
            self.scanner.expect(":")?;
            let value = self.scanner.until(b";}").trim_ascii();
            attributes.push((name, self.value(value)?));
            self.scanner.accept(";");
        }
        Ok(attributes)
    }

    pub(super) fn with_attributes(&mut self, node: Option<Node>) -> Parsed {
        let attributes = self.attributes()?;
        let Some(node) = node else { return Ok(None) };
        // Repeated lists must not deepen the tree, since the limit on nesting does not count them.
        let (mut node, mut weight) =
            if let Node::Weighted(node, weight) = node { (*node, weight) } else { (node, 1.0) };
        for (name, value) in attributes {
            let invalid = |name| SearchError::InvalidValue { name, value: echo(value) };
            match (keyword(name).as_str(), &mut node) {
                ("WEIGHT", _) => {
                    let is_valid = |weight: &f64| (0.0..=f64::from(f32::MAX)).contains(weight);
                    weight = parse_number(value).filter(is_valid).ok_or_else(|| invalid("weight"))?;
                }
                ("SLOP", node) => {
                    let slop = parse::<i32>(value).filter(|slop| *slop >= -1).ok_or_else(|| invalid("slop"))?;
                    if let Node::And(_, proximity) = node {
                        proximity.slop = u32::try_from(slop).ok().or(self.options.proximity.slop);
                    }
                }
                ("INORDER", node) => {
                    let is_in_order = parse_truth(value).ok_or_else(|| invalid("inorder"))?;
                    if let Node::And(_, proximity) = node {
                        proximity.is_in_order = is_in_order || self.options.proximity.is_in_order;
                    }
                }
                ("PHONETIC", _) if parse_truth(value) == Some(false) => {}
                ("PHONETIC", _) => return Err(SearchError::Unsupported("PHONETIC".to_owned())),
                ("YIELD_DISTANCE_AS", Node::VectorRange(range)) => self.ranges[*range].clause.name_distance(value)?,
                ("EPSILON", Node::VectorRange(range)) => {
                    let epsilon = parse_number(value).filter(|epsilon| *epsilon > 0.0 && epsilon.is_finite());
                    self.ranges[*range].clause.epsilon = Some(epsilon.ok_or_else(|| invalid("EPSILON"))?);
                }
                ("SEARCH_WINDOW_SIZE" | "SEARCH_BUFFER_CAPACITY" | "USE_SEARCH_HISTORY", Node::VectorRange(_)) => {
                    check_vamana_hint(name, value)?;
                }
                _ => return Err(SearchError::UnknownAttribute(echo(name))),
            }
        }
        Ok(Some(if weight == 1.0 { node } else { Node::Weighted(Box::new(node), weight) }))
    }
}

impl VectorClause {
    pub(crate) fn set_knn_attribute(&mut self, (name, value): Attribute<'_>) -> Result<(), SearchError> {
        let invalid = |name| SearchError::InvalidValue { name, value: echo(value) };
        let count = |name| parse::<usize>(value).filter(|count| *count > 0).ok_or_else(|| invalid(name));
        match keyword(name).as_str() {
            "AS" | "YIELD_DISTANCE_AS" => self.name_distance(value)?,
            "EF_RUNTIME" => self.ef_runtime = Some(count("EF_RUNTIME")?),
            "SEARCH_WINDOW_SIZE" => self.ef_runtime = Some(count("SEARCH_WINDOW_SIZE")?),
            "SEARCH_BUFFER_CAPACITY" | "USE_SEARCH_HISTORY" => check_vamana_hint(name, value)?,
            // The graph walk skips what the filter excludes, so there are no batches to size.
            "BATCH_SIZE" => _ = count("BATCH_SIZE")?,
            // Neighbours are ranked by distance, and every group finds all k of them.
            "WEIGHT" => _ = parse_number(value).ok_or_else(|| invalid("weight"))?,
            "SHARD_K_RATIO" => _ = parse_number(value).ok_or_else(|| invalid("SHARD_K_RATIO"))?,
            "HYBRID_POLICY" if value.eq_ignore_ascii_case(b"BATCHES") => self.is_exact = false,
            "HYBRID_POLICY" if value.eq_ignore_ascii_case(b"ADHOC_BF") => self.is_exact = true,
            "HYBRID_POLICY" => return Err(invalid("HYBRID_POLICY")),
            _ => return Err(SearchError::UnknownAttribute(echo(name))),
        }
        Ok(())
    }

    fn name_distance(&mut self, name: &[u8]) -> Result<(), SearchError> {
        check_limit(name.len(), DISTANCE_NAME_BYTES_MAX, "bytes in the name of a distance")?;
        self.distance_name = Some(Bytes::from(unescape(name).into_owned()));
        Ok(())
    }
}

/// Checks an attribute that tunes the search of SVS-VAMANA in Redis, and has no effect here.
fn check_vamana_hint(name: &[u8], value: &[u8]) -> Result<(), SearchError> {
    let is_valid = match keyword(name).as_str() {
        "USE_SEARCH_HISTORY" => matches!(keyword(value).as_str(), "ON" | "OFF" | "AUTO"),
        _ => parse::<usize>(value).is_some_and(|count| count > 0),
    };
    if is_valid { Ok(()) } else { Err(SearchError::InvalidValue { name: "SVS-VAMANA", value: echo(value) }) }
}

fn parse_truth(value: &[u8]) -> Option<bool> {
    match keyword(value).as_str() {
        "TRUE" | "1" => Some(true),
        "FALSE" | "0" => Some(false),
        _ => None,
    }
}
