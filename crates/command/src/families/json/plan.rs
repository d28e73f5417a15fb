//! How writes change documents. Hot path.
//!
//! § A write that fails changes nothing. It first collects its changes in a [`Plan`], which checks every limit, and
//! then makes them in place. A write whose steps depend on each other works on a clone, its *draft*, instead.

use std::ops::Range;
use std::rc::Rc;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::json::{Change, DEPTH_MAX, DOCUMENT_BYTES_MAX, Document, Node, Text, TextError};
use smallvec::SmallVec;

use super::path::Path;
use super::select::{Location, Match, select};
use super::work::{Work, prepare};
use crate::errors::{JsonError, WireError};
use crate::spec::{DbMut, WORK_PER_BODY_BYTE};

/// What making a change costs beside its bytes.
const CHANGE_WORK_BYTES: usize = 256;

pub struct Plan<'w> {
    pub work: &'w mut Work,
    /// What the document may still grow by. What the plan removes is not given back, because matches may overlap.
    available_bytes: usize,
    pub changes: Changes,
}

/// Each location refers to the document as it was before any of the changes. Equal changes in a row share their text.
#[derive(Debug, Default)]
pub struct Changes(SmallVec<(Location, Rc<Change>), 1>);

impl<'w> Plan<'w> {
    pub fn new(document: &Document, work: &'w mut Work) -> Self {
        Self { work, available_bytes: DOCUMENT_BYTES_MAX.saturating_sub(document.bytes()), changes: Changes::default() }
    }

    pub fn replace(&mut self, target: &Match<'_>, value: &Text) -> Result<(), JsonError> {
        let old_bytes = self.work.measure(target.node)?;
        self.admit(target.location.len(), value, old_bytes)?;
        self.push(target.location.clone(), Change::Replace(value.bytes.clone()))
    }

    /// `children` are separated by commas, and have labels if `parent` is an object.
    pub fn insert(&mut self, parent: &Match<'_>, index: usize, children: &Text) -> Result<(), JsonError> {
        self.admit(parent.location.len() + 1, children, 0)?;
        self.push(parent.location_of(index), Change::Insert(children.bytes.clone()))
    }

    /// `target` must not be the root.
    pub fn remove(&mut self, target: &Match<'_>) -> Result<(), JsonError> {
        self.work.measure(target.node)?;
        self.push(target.location.clone(), Change::Remove(1))
    }

    pub fn remove_children(&mut self, parent: &Match<'_>, indexes: Range<usize>) -> Result<(), JsonError> {
        if indexes.is_empty() {
            return Ok(());
        }
        for child in parent.node.children().skip(indexes.start).take(indexes.len()) {
            self.work.spend(child.label.len() + 1).and_then(|()| self.work.measure(child.node))?;
        }
        self.push(parent.location_of(indexes.start), Change::Remove(indexes.len()))
    }

    fn admit(&mut self, depth: usize, text: &Text, replaced_bytes: usize) -> Result<(), JsonError> {
        if depth + text.depth > DEPTH_MAX {
            return Err(JsonError::TooDeep);
        }
        let added_bytes = (text.bytes.len() + 1).saturating_sub(replaced_bytes);
        self.available_bytes = self.available_bytes.checked_sub(added_bytes).ok_or(TextError::TooLarge)?;
        self.work.spend(text.bytes.len())
    }

    fn push(&mut self, location: Location, change: Change) -> Result<(), JsonError> {
        self.work.spend(CHANGE_WORK_BYTES)?;
        let same = self.changes.0.last().map(|(_, last)| last).filter(|last| ***last == change).cloned();
        self.changes.0.push((location, same.unwrap_or_else(|| Rc::new(change))));
        Ok(())
    }
}

impl Changes {
    /// § Later siblings go first, and children before their parents, so that no change moves the location of another.
    /// A value that was matched twice is changed once.
    pub fn make(mut self, document: &mut Document) {
        self.0.sort_by(|(left, _), (right, _)| right.cmp(left));
        self.0.dedup_by(|(left, _), (right, _)| left == right);
        self.0.iter().for_each(|(location, change)| document.change(location, change));
    }
}

pub fn stored(db: &mut DbMut<'_, '_>, key: &[u8]) -> Result<Option<Document>, JsonError> {
    db.get(key).map_err(|_| JsonError::KeyType)
}

pub fn parse_value(db: &mut DbMut<'_, '_>, json: &[u8]) -> Result<Text, JsonError> {
    Ok(db.compute(json.len() * WORK_PER_BODY_BYTE, || Text::parse(json))?)
}

/// Lets `decide` plan changes, given the root of the key's document, and makes them.
pub fn change<T>(
    db: &mut DbMut<'_, '_>,
    key: &[u8],
    event: Event,
    decide: impl Fn(Node<'_>, &mut Plan<'_>) -> Result<T, JsonError>,
) -> Result<T, WireError> {
    let document = stored(db, key)?.ok_or(JsonError::NoKey)?;
    let ((result, changes), work_bytes) = prepare(db, move |work| {
        let mut plan = Plan::new(&document, work);
        Ok((decide(document.root(), &mut plan)?, plan.changes))
    })?;
    if !changes.0.is_empty() {
        commit(db, key, work_bytes, |document| changes.make(document))?;
        db.notify(event, key);
    }
    Ok(result)
}

/// Like [`change`], for each match of a path. The result is `None` for a match that the command does not apply to.
pub fn change_each<T>(
    db: &mut DbMut<'_, '_>,
    (key, path): (&[u8], &Path),
    event: Event,
    decide: impl Fn(&Match<'_>, &mut Plan<'_>) -> Result<Option<T>, JsonError>,
) -> Result<Vec<Option<T>>, WireError> {
    change(db, key, event, |root, plan| {
        let found = select(&path.steps, root, plan.work)?;
        found.iter().map(|target| plan.work.visit(target.node).and_then(|()| decide(target, plan))).collect()
    })
}

/// Runs `edit` on the key's document. `work_bytes` is what preparing the edit took.
pub fn commit(
    db: &mut DbMut<'_, '_>,
    key: &[u8],
    work_bytes: usize,
    edit: impl FnOnce(&mut Document),
) -> Result<(), WireError> {
    let edit = |document: &mut Document| {
        edit(document);
        Ok(())
    };
    db.update_long(key, |_| work_bytes * WORK_PER_BODY_BYTE, edit)
}
