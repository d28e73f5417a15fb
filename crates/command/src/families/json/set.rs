//! JSON.SET and JSON.MSET. Hot path.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_keyspace::types::json::{Document, Kind, Node, Text};
use kvorum_keyspace::{AnyValue, Event, ValueType};
use kvorum_protocol::Reply;

use super::path::{Dialect, Path, Selector};
use super::plan::{Plan, change, commit, parse_value, stored};
use super::select::{Location, Match, select};
use super::work::{VISIT_BYTES, Work, prepare};
use super::worst_case;
use crate::errors::{JsonError, WireError};
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, Expiry, WORK_PER_BODY_BYTE, commands};

commands! { [Json]
    "json.set"  -4 [Write DenyOom] key(1, Edit) path_write(315, json_set) by_keys(worst_case::of_set) indexed(Texts);
    "json.mset" -4 [Write DenyOom] keys(1, -1, 3, Edit) path_write(301, json_mset) by_keys(worst_case::of_mset)
        split_by_key_slot() indexed(Texts);
}

#[derive(Debug, Default)]
struct Options {
    /// `Some(true)` for XX, and `Some(false)` for NX.
    must_exist: Option<bool>,
    /// The largest number of the type that FPHA names.
    float_max: Option<f64>,
}

/// The roots of a document before a JSON.MSET, and after the changes that the command has made so far.
#[derive(Clone, Copy)]
struct Versions<'a> {
    original: Node<'a>,
    draft: Node<'a>,
}

fn json_set(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let path = Path::of_write(args.word()?, db)?;
    let json = args.word()?;
    let options = Options::parse(args)?;
    let value = parse_value(db, json)?;
    if let Some(float_max) = options.float_max {
        prepare(db, |work| check_floats(value.node(), float_max, work))?;
    }
    let exists = match db.entry(key).map(|entry| entry.value_type()) {
        Some(other) if other != ValueType::Json => return Err(JsonError::KeyType.into()),
        found => found.is_some(),
    };
    let is_set = if exists && !path.steps.is_empty() {
        change(db, key, Event::JsonSet, |root, plan| plan_set(&path, &value, &options, root, plan))?
    } else if options.must_exist == Some(!exists) {
        false
    } else {
        store_root(db, (key, &path), &value, Event::JsonSet).map(|()| true)?
    };
    if is_set {
        reply.ok()
    } else {
        reply.null()
    }
    Ok(())
}

/// § As in Redis, all paths are resolved in the documents as they were before the command.
fn json_mset(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    if !args.len().is_multiple_of(3) {
        return Err(WireError::WrongArity("json.mset"));
    }
    let mut documents = BTreeMap::new();
    let mut writes = Vec::new();
    let empty = db.empty::<Document>();
    while let Some(key) = args.next() {
        documents.extend(stored(db, key)?.map(|document| (key, document)));
        writes.push((key, args.word()?, parse_value(db, args.word()?)?));
    }
    let dialect = Dialect::of(db);
    let ((mut drafts, changed_keys), work_bytes) = prepare(db, move |work| {
        let mut drafts = documents.clone();
        let mut changed_keys = Vec::new();
        let mut seen_keys = BTreeSet::new();
        for (key, word, value) in &writes {
            let path = Path::parse_in(dialect, word)?;
            let is_first = seen_keys.insert(*key);
            work.spend(VISIT_BYTES * word.len())?;
            if path.steps.is_empty() {
                work.spend(value.bytes.len())?;
                drafts.entry(*key).or_insert_with(|| empty.clone()).set_root(&value.bytes);
                changed_keys.push(*key);
                continue;
            }
            let draft = drafts.get_mut(key).ok_or(JsonError::NotRoot)?;
            let mut plan = Plan::new(draft, work);
            let is_set = if is_first || dialect == Dialect::Level3 {
                plan_set(&path, value, &Options::default(), draft.root(), &mut plan)?
            } else {
                let original = documents.get(key).ok_or(JsonError::NotRoot)?.root();
                Versions { original, draft: draft.root() }.plan_set(&path, value, &mut plan)?
            };
            changed_keys.extend(is_set.then_some(*key));
            plan.changes.make(draft);
        }
        Ok((drafts, changed_keys))
    })?;
    for key in changed_keys {
        if let Some(draft) = drafts.remove(key) {
            commit(db, key, work_bytes, |document| *document = draft)?;
        }
        db.notify(Event::JsonMset, key);
    }
    reply.ok();
    Ok(())
}

/// Makes `value` the key's whole document. The key keeps its expiry.
pub fn store_root(
    db: &mut DbMut<'_, '_>,
    (key, path): (&[u8], &Path),
    value: &Text,
    event: Event,
) -> Result<(), JsonError> {
    if !path.steps.is_empty() {
        return Err(JsonError::NotRoot);
    }
    let mut document: Document = db.empty();
    db.compute(value.bytes.len() * WORK_PER_BODY_BYTE, || document.set_root(&value.bytes));
    db.set_any(key, AnyValue::Collection(document.into()), Expiry::Keep);
    db.notify(event, key);
    Ok(())
}

/// Adds the member that a path without a match names. False if there is no object to add it to.
pub fn plan_new_member(path: &Path, value: &Text, root: Node<'_>, plan: &mut Plan<'_>) -> Result<bool, JsonError> {
    let Some((parent, label)) = place_of_new_member(path, root, plan.work)? else { return Ok(false) };
    plan_append(&parent, label, value, plan)
}

/// The parent and the label of the member that a path without a match names; `None` if the parent is missing too.
fn place_of_new_member<'a, 'p>(
    path: &'p Path,
    root: Node<'a>,
    work: &mut Work,
) -> Result<Option<(Match<'a>, &'p [u8])>, JsonError> {
    let is_definite = path.steps.iter().all(|step| step.definite().is_some());
    let (last, steps) = path.steps.split_last().filter(|_| is_definite).ok_or(JsonError::NotDefinite)?;
    match (select(steps, root, work)?.pop(), last.definite()) {
        (parent, Some(Selector::Member(label))) => Ok(parent.map(|parent| (parent, &label[..]))),
        (None, _) if path.dialect == Dialect::Level3 => Ok(None),
        (_, _) => Err(JsonError::SetIndex),
    }
}

/// False unless `parent` is an object. It must not have the member yet.
fn plan_append(parent: &Match<'_>, label: &[u8], value: &Text, plan: &mut Plan<'_>) -> Result<bool, JsonError> {
    if parent.node.kind() != Kind::Object {
        return Ok(false);
    }
    let member = Text { bytes: [label, &value.bytes].concat(), depth: value.depth };
    plan.insert(parent, parent.node.child_count(), &member).map(|()| true)
}

/// Says whether anything is set.
fn plan_set(
    path: &Path,
    value: &Text,
    options: &Options,
    root: Node<'_>,
    plan: &mut Plan<'_>,
) -> Result<bool, JsonError> {
    let found = select(&path.steps, root, plan.work)?;
    if options.must_exist == Some(found.is_empty()) {
        Ok(false)
    } else if found.is_empty() {
        plan_new_member(path, value, root, plan)
    } else {
        found.iter().try_for_each(|target| plan.replace(target, value)).map(|()| true)
    }
}

/// Redis rounds arrays of numbers to the type that FPHA names. Kvorum refuses what does not fit, and rounds nothing.
fn check_floats(node: Node<'_>, float_max: f64, work: &mut Work) -> Result<(), JsonError> {
    work.visit(node)?;
    let largest =
        node.children().try_fold(0.0, |largest, child| Some(child.node.number()?.as_f64().abs().max(largest)));
    match largest {
        Some(largest) if node.kind() == Kind::Array && largest > float_max => Err(JsonError::FloatRange),
        Some(_) => Ok(()),
        None => node.children().try_for_each(|child| check_floats(child.node, float_max, work)),
    }
}

impl<'a> Versions<'a> {
    /// Resolves the path in the original, and plans the changes to the draft. As in Redis, a match that the draft has
    /// lost is skipped, and so is a new member that the draft has gained. Says whether anything is set.
    fn plan_set(self, path: &Path, value: &Text, plan: &mut Plan<'_>) -> Result<bool, JsonError> {
        let found = select(&path.steps, self.original, plan.work)?;
        let mut is_set = false;
        if found.is_empty()
            && let Some((parent, label)) = place_of_new_member(path, self.original, plan.work)?
            && let Some(parent) = self.find_in_draft(&parent, plan.work)?
        {
            plan.work.visit(parent.node)?;
            return Ok(parent.node.member(label).is_none() && plan_append(&parent, label, value, plan)?);
        }
        for target in &found {
            if let Some(target) = self.find_in_draft(target, plan.work)? {
                plan.replace(&target, value)?;
                is_set = true;
            }
        }
        Ok(is_set)
    }

    /// Follows the names and indexes of a match in the original. As in Redis, an index and a name of the same digits
    /// stand for each other.
    fn find_in_draft(self, target: &Match<'_>, work: &mut Work) -> Result<Option<Match<'a>>, JsonError> {
        let mut original = self.original;
        let mut found = Match { location: Location::new(), node: self.draft };
        for index in target.location.iter().map(|index| *index as usize) {
            let child = original.children().nth(index).expect("the match is in the original");
            work.spend(child.label.len()).and_then(|()| work.visit(original)).and_then(|()| work.visit(found.node))?;
            let element = |index| Some((index, found.node.children().nth(index)?.node));
            let next = match (original.kind(), found.node.kind()) {
                (Kind::Object, Kind::Object) => found.node.member(child.label),
                (Kind::Array, Kind::Array) => element(index),
                (Kind::Object, Kind::Array) => child.name().parse().ok().and_then(element),
                (Kind::Array, Kind::Object) => found.node.member(format!("\"{index}\":").as_bytes()),
                (_, _) => None,
            };
            let Some((index, node)) = next else { return Ok(None) };
            (original, found) = (child.node, found.child(index, node));
        }
        Ok(Some(found))
    }
}

impl Options {
    fn parse(mut args: Argv<'_>) -> Result<Self, WireError> {
        let mut options = Self::default();
        while let Some(keyword) = args.keyword() {
            let mut value = || args.next().map(Keyword::new).ok_or(WireError::WrongArity("json.set"));
            match keyword.as_bytes() {
                word @ (b"nx" | b"xx") if options.must_exist.is_none() => options.must_exist = Some(word == b"xx"),
                b"format" => match value()?.as_bytes() {
                    b"json" | b"string" => (),
                    _ => return Err(JsonError::InputFormat.into()),
                },
                b"fpha" => {
                    options.float_max = Some(match value()?.as_bytes() {
                        b"fp16" => 65504.0,
                        b"bf16" | b"fp32" => f32::MAX.into(),
                        b"fp64" => f64::MAX,
                        _ => return Err(JsonError::FloatType.into()),
                    });
                }
                _ => return Err(WireError::Syntax),
            }
        }
        Ok(options)
    }
}
