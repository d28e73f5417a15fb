//! Builds and changes a document. Hot path. No change can fail: the commands check the limits first.
//!
//! A *location* is the index of a child at each level, from the root down. The members of objects have indexes too.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ops::Range;

use crate::collection::{Collection, CollectionType};
use crate::shape::ValueType;
use crate::tree::Tree;
use crate::types::json::layout::{CHILDREN, FIGURES, NAMES, NUMBER_BYTES, ROOT, Spread, decode, encode};
use crate::types::json::node::Node;
use crate::types::json::scan;

/// § A longer array or object is spread, and stays so. These limits shape the stored trees, so they are constants.
const ROOT_TEXT_BYTES_MAX: usize = 3072;
pub const CHILD_TEXT_BYTES_MAX: usize = 512;
const ROOT_PIECE_BYTES: usize = 1024;

#[derive(Debug, Clone)]
pub struct Document {
    trees: Collection,
    /// The root's pieces in one run, once they have been read.
    joined_root: OnceCell<Vec<u8>>,
}

/// What happens at a location. All text is canonical.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    Replace(Vec<u8>),
    /// Removes this many children, from the location on.
    Remove(usize),
    /// Inserts children, which are separated by commas. An object takes only new names, and only at its end.
    Insert(Vec<u8>),
}

/// The trees of a spread document during one change, with its figures.
struct Editor<'a> {
    trees: &'a mut Collection,
    next_id: usize,
    bytes: usize,
}

impl Document {
    /// Panics if no root has been set.
    pub fn root(&self) -> Node<'_> {
        let pieces = self.trees.part(ROOT);
        let value = match pieces.len() {
            ..=1 => pieces.first().expect("the document has a root"),
            _ => self.joined_root.get_or_init(|| pieces.iter().collect::<Vec<_>>().concat()),
        };
        Node { value, trees: Some(&self.trees) }
    }

    /// The length of the document's text, plus a few bytes for each spread container.
    pub fn bytes(&self) -> usize {
        self.trees.part(ROOT).iter().map(<[u8]>::len).sum::<usize>() + figures(&self.trees).1
    }

    pub fn set_root(&mut self, mut text: &[u8]) {
        *self = Collection::new(Self::TYPE, self.trees.hasher()).into();
        *self.trees.part_mut(ROOT) = if text.len() <= ROOT_TEXT_BYTES_MAX {
            text.chunks(ROOT_PIECE_BYTES).collect()
        } else {
            Tree::from_iter([self.edit(|editor| editor.take_value(&mut text))])
        };
    }

    /// Panics if the location does not exist. For an insertion it may be just behind the last child.
    pub fn change(&mut self, location: &[u32], change: &Change) {
        match (Spread::of(self.root().value), location, change) {
            (_, [], Change::Replace(text)) => self.set_root(text),
            (None, _, _) => self.set_root(&changed_text(self.root().value, location, change)),
            (Some(root), _, _) => self.edit(|editor| editor.change(root, location, change)),
        }
    }

    fn edit<R>(&mut self, edit: impl FnOnce(&mut Editor<'_>) -> R) -> R {
        let (next_id, bytes) = figures(&self.trees);
        let mut editor = Editor { trees: &mut self.trees, next_id, bytes };
        let result = edit(&mut editor);
        if (editor.next_id, editor.bytes) != (next_id, bytes) {
            let figures = [editor.next_id, editor.bytes].map(encode);
            *self.trees.part_mut(FIGURES) = Tree::from_iter([figures.as_flattened()]);
        }
        result
    }
}

impl Editor<'_> {
    fn change(&mut self, container: Spread, location: &[u32], change: &Change) {
        let rank = container.start(self.trees.part(CHILDREN)) + location[0] as usize;
        let below = &location[1..];
        match (below, change) {
            ([], Change::Replace(text)) => self.replace(container, rank, text),
            ([], Change::Remove(count)) => self.remove(container, rank..rank + count),
            ([], Change::Insert(children)) => self.insert(container, rank, &mut &children[..]),
            ([_, ..], _) => {
                let (_, value) = container.split(self.element(rank));
                match Spread::of(value) {
                    Some(inner) => self.change(inner, below, change),
                    None => self.replace(container, rank, &changed_text(value, below, change)),
                }
            }
        }
    }

    fn replace(&mut self, container: Spread, rank: usize, mut text: &[u8]) {
        let new = self.take_value(&mut text);
        let element = self.element(rank);
        let (_, old) = container.split(element);
        let element = [&element[..element.len() - old.len()], &new].concat();
        let replaced = Spread::of(old);
        self.bytes = self.bytes + new.len() - old.len();
        self.trees.part_mut(CHILDREN).replace(rank, &element);
        if let Some(replaced) = replaced {
            self.free(replaced);
        }
    }

    /// Takes children off `text`, up to its end or a closing bracket, and inserts them at `rank`.
    fn insert(&mut self, container: Spread, mut rank: usize, text: &mut &[u8]) {
        let id = encode(container.id);
        let previous = rank.checked_sub(1).and_then(|rank| self.element(rank).strip_prefix(&id));
        let mut serial = previous.filter(|_| container.is_object()).map_or(0, |previous| decode(previous) + 1);
        while !matches!(text, [] | [b']' | b'}', ..]) {
            let label;
            (label, *text) = text.split_at(scan::label_len(container.bracket, text));
            let value = self.take_value(text);
            let element = if container.is_object() {
                self.trees.part_mut(NAMES).insert_sorted(&[&id[..], label, &encode(serial)].concat());
                [&id[..], &encode(serial), label, &value].concat()
            } else {
                container.key(&value)
            };
            self.trees.part_mut(CHILDREN).insert(rank, &element);
            self.bytes += label.len() + value.len() + 1;
            (rank, serial, *text) = (rank + 1, serial + 1, text.strip_prefix(b",").unwrap_or(text));
        }
    }

    /// Takes one value off `text`, and returns its stored form. A long container is spread on the way.
    fn take_value<'t>(&mut self, text: &mut &'t [u8]) -> Cow<'t, [u8]> {
        if let Some(value) = scan::value_len(text, CHILD_TEXT_BYTES_MAX).and_then(|len| text.split_off(..len)) {
            return value.into();
        }
        let container = Spread { bracket: text[0], id: self.next_id };
        self.next_id += 1;
        *text = &text[1..];
        self.insert(container, self.trees.part(CHILDREN).len(), text);
        *text = &text[1..];
        container.value().into()
    }

    fn remove(&mut self, container: Spread, ranks: Range<usize>) {
        let mut names = std::mem::take(self.trees.part_mut(NAMES));
        let mut nested = Vec::new();
        for (label, value) in self.trees.part(CHILDREN).range(ranks.clone()).map(|element| container.split(element)) {
            self.bytes -= label.len() + value.len() + 1;
            nested.extend(Spread::of(value));
            if container.is_object() {
                names.remove_at(&names.locate(&container.key(label)).0);
            }
        }
        *self.trees.part_mut(NAMES) = names;
        self.trees.part_mut(CHILDREN).remove(ranks);
        nested.into_iter().for_each(|container| self.free(container));
    }

    fn free(&mut self, container: Spread) {
        self.remove(container, container.ranks(self.trees.part(CHILDREN)));
    }

    fn element(&self, rank: usize) -> &[u8] {
        self.trees.part(CHILDREN).get(rank).expect("the location exists")
    }
}

/// The next id, and the bytes of all children.
fn figures(trees: &Collection) -> (usize, usize) {
    trees.part(FIGURES).first().map_or((0, 0), |figures| (decode(figures), decode(&figures[NUMBER_BYTES..])))
}

fn changed_text(text: &[u8], location: &[u32], change: &Change) -> Vec<u8> {
    let replace = |range: Range<usize>, new: &[u8]| [&text[..range.start], new, &text[range.end..]].concat();
    let (removed_count, children) = match change {
        Change::Replace(new) => return replace(scan::find(text, location), new),
        Change::Remove(count) => (*count, &[][..]),
        Change::Insert(children) => (0, &children[..]),
    };
    let (index, parent) = location.split_last().expect("the root has no siblings");
    let index = *index as usize;
    let container = scan::find(text, parent);
    replace(container.clone(), &scan::splice(&text[container], index..index + removed_count, children))
}

impl From<Collection> for Document {
    fn from(trees: Collection) -> Self {
        Self { trees, joined_root: OnceCell::new() }
    }
}

impl From<Document> for Collection {
    fn from(document: Document) -> Self {
        document.trees
    }
}

impl CollectionType for Document {
    const TYPE: ValueType = ValueType::Json;
}
