//! Changing arrays. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::json::{Kind, Node, Text};
use kvorum_protocol::Reply;

use super::path::{LEGACY_ROOT, Path};
use super::plan::{change_each, parse_value};
use super::render::{Format, reply_count, reply_optional, reply_results};
use super::select::Match;
use super::worst_case;
use crate::errors::{JsonError, WireError};
use crate::parse::{Argv, integer_argument, rank_of};
use crate::spec::{DbMut, commands};

commands! { [Json]
    "json.arrappend" -4 [Write DenyOom] key(1, Update) path_write(311, json_arrappend) by_keys(worst_case::of_insertion)
        indexed(Elements(2));
    "json.arrinsert" -5 [Write DenyOom] key(1, Update) path_write(312, json_arrinsert) by_keys(worst_case::of_insertion)
        indexed(Elements(3));
    "json.arrpop"    -2 [Write]         key(1, Take)   path_write(313, json_arrpop) by_keys(worst_case::of_arrpop);
    "json.arrtrim"    5 [Write]         key(1, Shrink) path_write(314, json_arrtrim) by_keys(worst_case::of_removal);
}

const NO_ARRAY: &str = "not an array";

fn json_arrappend(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    insert((args.word()?, &Path::of_write(args.word()?, db)?), None, args, db, reply)
}

fn json_arrinsert(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    insert((args.word()?, &Path::of_write(args.word()?, db)?), Some(args.integer()?), args, db, reply)
}

/// § Redis refuses FORMAT in RESP2. Here it is taken, because only one replica knows the client's protocol.
fn json_arrpop(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let has_format = args.len() > 1 && args.clone().word()?.eq_ignore_ascii_case(b"format");
    let format = if has_format { Format::parse(args.nth(1).unwrap_or_default())? } else { Format::Strings };
    let path = Path::of_write(args.next().unwrap_or(if has_format { b"$" } else { LEGACY_ROOT }), db)?;
    if format == Format::String || (has_format && path.is_legacy) {
        return Err(JsonError::ReplyFormat.into());
    }
    let index = args.next().map_or(Ok(-1), integer_argument)?;
    if !args.is_empty() {
        return Err(WireError::WrongArity("json.arrpop"));
    }
    let results = change_each(db, (key, &path), Event::JsonArrpop, |array, plan| {
        let Some(len) = len_of(array) else { return Ok(None) };
        let index = rank_of(index, len).unwrap_or(0).min(len.saturating_sub(1));
        let Some(element) = array.node.children().nth(index) else { return Ok(Some(None)) };
        plan.remove(&array.child(index, element.node)).map(|()| Some(Some(element.node.to_text())))
    })?;
    Ok(reply_results(&path, results, NO_ARRAY, reply, |popped, reply| {
        reply_optional(popped, reply, |text, reply| format.reply(Node::of_text(&text), reply));
    })?)
}

fn json_arrtrim(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let path = Path::of_write(args.word()?, db)?;
    let bounds = [args.integer()?, args.integer()?];
    let results = change_each(db, (key, &path), Event::JsonArrtrim, |array, plan| {
        let Some(len) = len_of(array) else { return Ok(None) };
        // Unlike in LTRIM, a stop before the start of the array keeps the first element.
        let [start, stop] = bounds.map(|index| rank_of(index, len).unwrap_or(0).min(len));
        let kept = start..(stop + 1).clamp(start, len);
        plan.remove_children(array, 0..kept.start)?;
        plan.remove_children(array, kept.end..len).map(|()| Some(kept.len()))
    })?;
    Ok(reply_results(&path, results, NO_ARRAY, reply, reply_count)?)
}

/// Appends if there is no index.
fn insert(
    (key, path): (&[u8], &Path),
    index: Option<i64>,
    values: Argv<'_>,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let count = values.len();
    let mut elements = Text { bytes: Vec::new(), depth: 0 };
    for json in values {
        let value = parse_value(db, json)?;
        elements.depth = elements.depth.max(value.depth);
        elements.bytes.extend(value.bytes);
        elements.bytes.push(b',');
    }
    elements.bytes.pop();
    let event = if index.is_some() { Event::JsonArrinsert } else { Event::JsonArrappend };
    let results = change_each(db, (key, path), event, |array, plan| {
        let Some(len) = len_of(array) else { return Ok(None) };
        let index = index.map_or(Some(len), |index| rank_of(index, len)).filter(|index| *index <= len);
        plan.insert(array, index.ok_or(JsonError::InsertIndex)?, &elements).map(|()| Some(len + count))
    })?;
    Ok(reply_results(path, results, NO_ARRAY, reply, reply_count)?)
}

fn len_of(array: &Match<'_>) -> Option<usize> {
    (array.node.kind() == Kind::Array).then(|| array.node.child_count())
}
