//! Reads a JSON value, whether it is text or spread over a document's trees. Hot path.

use std::borrow::Cow;
use std::convert::Infallible;

use crate::collection::Collection;
use crate::tree::Elements;
use crate::types::json::layout::{CHILDREN, NAMES, NUMBER_BYTES, Spread};
use crate::types::json::number::Number;
use crate::types::json::scan::child_at;
use crate::types::json::text::unquote;

#[derive(Debug, Clone, Copy)]
pub struct Node<'a> {
    pub(super) value: &'a [u8],
    pub(super) trees: Option<&'a Collection>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

#[derive(Debug, Clone, Copy)]
pub struct Child<'a> {
    /// `"name":` in an object, and empty in an array.
    pub label: &'a [u8],
    pub node: Node<'a>,
}

/// In a spread container, `nth` takes O(log n).
#[derive(Debug)]
pub enum Children<'a> {
    Text { container: &'a [u8], start: usize },
    Spread { container: Spread, trees: &'a Collection, elements: Elements<'a> },
}

impl<'a> Node<'a> {
    /// `text` must be canonical.
    pub fn of_text(text: &'a [u8]) -> Self {
        Self { value: text, trees: None }
    }

    pub fn kind(self) -> Kind {
        match self.value[0] {
            b'n' => Kind::Null,
            b't' | b'f' => Kind::Boolean,
            b'"' => Kind::String,
            b'[' => Kind::Array,
            b'{' => Kind::Object,
            _ => Kind::Number,
        }
    }

    pub fn is_container(self) -> bool {
        matches!(self.kind(), Kind::Array | Kind::Object)
    }

    pub fn is_true(self) -> bool {
        self.value == b"true"
    }

    pub fn number(self) -> Option<Number> {
        Number::read(self.value)
    }

    pub fn string(self) -> Option<Cow<'a, str>> {
        (self.kind() == Kind::String).then(|| unquote(self.value))
    }

    /// The most bytes that are scanned to read a scalar or to find a child.
    pub fn scanned_bytes(self) -> usize {
        self.value.len()
    }

    /// Whether the value's children are elements of trees, rather than text.
    pub fn is_spread(self) -> bool {
        self.spread().is_some()
    }

    pub fn child_count(self) -> usize {
        match self.spread() {
            Some((container, trees)) => container.ranks(trees.part(CHILDREN)).len(),
            None => self.children().count(),
        }
    }

    /// A scalar has none.
    pub fn children(self) -> Children<'a> {
        match self.spread() {
            Some((container, trees)) => {
                let children = trees.part(CHILDREN);
                Children::Spread { container, trees, elements: children.range(container.ranks(children)) }
            }
            None => Children::Text { container: if self.is_container() { self.value } else { b"" }, start: 1 },
        }
    }

    /// The index and the value of the object's member with this label.
    pub fn member(self, label: &[u8]) -> Option<(usize, Self)> {
        let Some((container, trees)) = self.spread() else {
            let found = self.children().enumerate().find(|(_, child)| child.label == label);
            return found.map(|(index, child)| (index, child.node));
        };
        let serial = trees.part(NAMES).locate(&container.key(label)).1?.last_chunk::<NUMBER_BYTES>()?;
        let (rank, element) = trees.part(CHILDREN).find(&container.key(serial)).expect("every name has its member");
        Some((rank - container.start(trees.part(CHILDREN)), Self { value: container.split(element).1, ..self }))
    }

    /// Hands the value's canonical text to `sink` in pieces, until that fails.
    pub fn write<E>(self, sink: &mut impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let Some((container, _)) = self.spread() else { return sink(self.value) };
        sink(&[container.bracket])?;
        for (index, child) in self.children().enumerate() {
            if index > 0 {
                sink(b",")?;
            }
            sink(child.label)?;
            child.node.write(sink)?;
        }
        sink(if container.is_object() { b"}" } else { b"]" })
    }

    pub fn to_text(self) -> Vec<u8> {
        let mut text = Vec::new();
        let Ok(()) = self.write::<Infallible>(&mut |piece| {
            text.extend_from_slice(piece);
            Ok(())
        });
        text
    }

    /// The length of the value's text; `None` as soon as it is known to exceed `bytes_max`.
    pub fn text_len(self, bytes_max: usize) -> Option<usize> {
        let mut len = 0;
        let counted = self.write(&mut |piece| {
            len += piece.len();
            if len <= bytes_max { Ok(()) } else { Err(()) }
        });
        counted.ok().map(|()| len)
    }

    fn spread(self) -> Option<(Spread, &'a Collection)> {
        Spread::of(self.value).zip(self.trees)
    }
}

impl<'a> Child<'a> {
    /// Panics unless the child is a member of an object.
    pub fn name(self) -> Cow<'a, str> {
        unquote(&self.label[..self.label.len() - 1])
    }
}

impl<'a> Iterator for Children<'a> {
    type Item = Child<'a>;

    fn next(&mut self) -> Option<Child<'a>> {
        match self {
            Self::Text { container, start } => {
                let [label, value] = child_at(container, *start)?;
                *start = value.end + 1;
                Some(Child { label: &container[label], node: Node::of_text(&container[value]) })
            }
            Self::Spread { container, trees, elements } => {
                let (label, value) = container.split(elements.next()?);
                Some(Child { label, node: Node { value, trees: Some(trees) } })
            }
        }
    }

    fn nth(&mut self, skipped: usize) -> Option<Child<'a>> {
        match self {
            Self::Spread { elements, .. } if skipped > 0 => elements.nth(skipped - 1).map(drop)?,
            Self::Spread { .. } | Self::Text { .. } => (0..skipped).try_for_each(|_| self.next().map(drop))?,
        }
        self.next()
    }
}
