//! Tests of the engine as a whole, and what they share.

mod definitions;
mod hybrid;
mod limits;
mod model;
mod queries;
mod replies;

use std::sync::Arc;

use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Protocol, Reply};

use super::fuzzing::Fields;
use super::{Budget, Definition, Index, Part, Prepared, Request, SearchError};

const UNLIMITED: Budget<'static> = Budget { is_over: &|| false, memory: &crate::Unlimited };

fn words(text: &str) -> Vec<&[u8]> {
    text.split_whitespace().map(str::as_bytes).collect()
}

fn definition(text: &str) -> Arc<Definition> {
    Arc::new(Definition::parse(&words(text)).expect("the definition is valid"))
}

/// An index of hashes, which are written as [`Fields::hash`] reads them.
fn index_of(schema: &str, documents: &[(&str, &str)]) -> Index<Fields> {
    let mut index = Index::new(definition(schema));
    documents.iter().for_each(|(key, fields)| put(&mut index, key, Fields::hash(fields)));
    index
}

fn put(index: &mut Index<Fields>, key: &str, fields: Fields) {
    index.put(Prepared::new(&index.definition, key.to_owned().into(), fields));
}

fn request(index: &Index<Fields>, query: &str, options: &str) -> Result<Request, SearchError> {
    Request::parse(&index.definition, &[vec![query.as_bytes()], words(options)].concat())
}

fn search(index: &Index<Fields>, query: &str, options: &str) -> Result<Part, SearchError> {
    let request = request(index, query, options)?;
    Ok(request.merge(vec![index.search(&request, &SlotSet::ALL, &UNLIMITED)?]))
}

fn keys(part: &Part) -> Vec<String> {
    part.rows.iter().map(|row| row.key.escape_ascii().to_string()).collect()
}

/// The keys in the reply's order, separated by blanks, or the error.
fn outcome(index: &Index<Fields>, query: &str, options: &str) -> String {
    search(index, query, options).map_or_else(|error| error.to_string(), |part| keys(&part).join(" "))
}

/// The reply with blanks for its line ends, and without the lengths of its bulk strings.
fn written(protocol: Protocol, write: impl FnOnce(&mut Reply)) -> String {
    let mut reply = Reply::new(protocol);
    write(&mut reply);
    let text = String::from_utf8_lossy(&reply.take()).into_owned();
    let is_length = |line: &str| line.strip_prefix('$').is_some_and(|length| length.parse::<usize>().is_ok());
    text.lines().filter(|line| !is_length(line)).collect::<Vec<_>>().join(" ")
}
