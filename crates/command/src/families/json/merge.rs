//! JSON.MERGE, which applies a merge patch (RFC 7396).

use std::collections::BTreeSet;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::json::{Child, Document, Kind, Node, Text};
use kvorum_protocol::Reply;
use kvorum_runtime::collections::CollectTree;

use super::path::Path;
use super::plan::{Plan, commit, parse_value, stored};
use super::select::{Match, select};
use super::set::{plan_new_member, store_root};
use super::work::{Work, prepare};
use super::worst_case;
use crate::errors::{JsonError, WireError};
use crate::parse::Argv;
use crate::spec::{DbMut, commands};

commands! { [Json]
    "json.merge" 4 [Write DenyOom] key(1, Edit) path_write(302, json_merge) by_keys(worst_case::of_merge)
        indexed(Texts);
}

fn json_merge(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let path = Path::of_write(args.word()?, db)?;
    let patch = parse_value(db, args.word()?)?;
    let Some(document) = stored(db, key)? else {
        return Ok(store_root(db, (key, &path), &patch, Event::JsonMerge).map(|()| reply.ok())?);
    };
    match prepare(db, move |work| merged(&document, &path, &patch, work))? {
        (Some(draft), work_bytes) => {
            commit(db, key, work_bytes, |document| *document = draft)?;
            db.notify(Event::JsonMerge, key);
            reply.ok();
        }
        (None, _) => reply.null(),
    }
    Ok(())
}

/// `None` if the path leads nowhere. One match may lie within another, so they are patched in turn, innermost first.
pub fn merged(document: &Document, path: &Path, patch: &Text, work: &mut Work) -> Result<Option<Document>, JsonError> {
    let found = select(&path.steps, document.root(), work)?;
    let mut draft = document.clone();
    if found.is_empty() {
        let mut plan = Plan::new(document, work);
        let is_added = plan_new_member(path, patch, document.root(), &mut plan)?;
        plan.changes.make(&mut draft);
        return Ok(is_added.then_some(draft));
    }
    for location in found.into_iter().map(|found| found.location).collect_tree::<BTreeSet<_>>().into_iter().rev() {
        let node = location.iter().fold(draft.root(), |parent, index| {
            parent.children().nth(*index as usize).expect("only later and deeper values have changed").node
        });
        let mut plan = Plan::new(&draft, work);
        plan_patch(&Match { location, node }, patch.node(), patch.depth, &mut plan)?;
        plan.changes.make(&mut draft);
    }
    Ok(Some(draft))
}

/// The patch nests at most `depth` deep.
fn plan_patch(target: &Match<'_>, patch: Node<'_>, depth: usize, plan: &mut Plan<'_>) -> Result<(), JsonError> {
    let mut bytes = Vec::new();
    if patch.kind() != Kind::Object || target.node.kind() != Kind::Object {
        write_without_nulls(patch, plan.work, &mut bytes)?;
        return plan.replace(target, &Text { bytes, depth });
    }
    plan.work.visit(patch)?;
    for member in patch.children() {
        plan.work.visit(target.node)?;
        match target.node.member(member.label).map(|(index, node)| target.child(index, node)) {
            Some(old) if member.node.kind() == Kind::Null => plan.remove(&old)?,
            Some(old) => plan_patch(&old, member.node, depth - 1, plan)?,
            None => write_member(member, plan.work, &mut bytes)?,
        }
    }
    match bytes.pop() {
        Some(_comma) => plan.insert(target, target.node.child_count(), &Text { bytes, depth: depth - 1 }),
        None => Ok(()),
    }
}

/// Writes what the patch makes of a value that is not an object.
fn write_without_nulls(patch: Node<'_>, work: &mut Work, out: &mut Vec<u8>) -> Result<(), JsonError> {
    if patch.kind() != Kind::Object {
        return patch.write(&mut |piece| work.append(piece, out));
    }
    work.visit(patch)?;
    out.push(b'{');
    patch.children().try_for_each(|member| write_member(member, work, out))?;
    out.pop_if(|last| *last == b',');
    out.push(b'}');
    Ok(())
}

/// Writes the member and a comma, unless its value is null.
fn write_member(member: Child<'_>, work: &mut Work, out: &mut Vec<u8>) -> Result<(), JsonError> {
    if member.node.kind() != Kind::Null {
        out.extend_from_slice(member.label);
        write_without_nulls(member.node, work, out)?;
        out.push(b',');
    }
    Ok(())
}
