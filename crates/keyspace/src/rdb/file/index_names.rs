//! Finds the names of the search indexes in a file that Redis wrote, so that an import can say which it leaves out.
//!
//! ```text
//! state   moment | count | index...                                 items as in `modules/items.rs`
//! index   name | flags | field count | field... | rule | ...        a name ends in a zero byte
//! field   name | 1 if a path follows, else 0 | ...
//! ```
//! The rest differs between releases of the module and carries no sizes. An index is therefore recognised by how it
//! begins, and the count tells whether all were found.

use std::collections::VecDeque;
use std::io::Read;

use super::cursor::{Cursor, Part};
use super::format::{FileError, shown_key};

/// The name under which Redis saves its search indexes.
pub const SEARCH_MODULE: &str = "ft_index0";
/// Further indexes are only counted.
const NAMES_MAX: usize = 1024;
/// The number of items by which the start of an index is recognised.
const START_ITEM_COUNT: usize = 5;

#[derive(Debug, Clone, Default)]
pub struct IndexNames {
    /// As `shown_key` prints them.
    pub names: Vec<String>,
    pub unnamed_count: u64,
}

enum Item {
    Number(u64),
    /// A string that ends in a zero byte, as `shown_key` prints it.
    Name(String),
    Other,
}

impl IndexNames {
    /// Reads the items behind the module's id.
    pub fn read(cursor: &mut Cursor<impl Read>) -> Result<Self, FileError> {
        let mut last = VecDeque::new();
        let mut names = Vec::new();
        let mut count = None;
        while let Some(item) = Item::read(cursor)? {
            if last.len() == START_ITEM_COUNT {
                last.pop_front();
            }
            last.push_back(item);
            match &*last.make_contiguous() {
                [Item::Number(_), Item::Number(stated)] => count = Some(*stated),
                // The same kinds of items occur in a rule and before aliases, with 0 or 1 in place of the flags.
                [Item::Name(name), Item::Number(2..), Item::Number(1..), Item::Name(_), Item::Number(0 | 1)]
                    if names.len() < NAMES_MAX =>
                {
                    names.push(name.clone());
                }
                _ => (),
            }
        }
        Ok(Self { unnamed_count: count.unwrap_or(0).saturating_sub(names.len() as u64), names })
    }
}

impl Item {
    /// `None` at the end of the module's state.
    fn read(cursor: &mut Cursor<impl Read>) -> Result<Option<Self>, FileError> {
        Ok(Some(match cursor.length()? {
            0 => return Ok(None),
            1 | 2 => Self::Number(cursor.length()?),
            3 => cursor.pass(&[Part::Raw(4)]).map(|()| Self::Other)?,
            4 => cursor.pass(&[Part::Raw(8)]).map(|()| Self::Other)?,
            5 => cursor.string()?.strip_suffix(&[0]).map_or(Self::Other, |name| Self::Name(shown_key(name))),
            _ => return Err(cursor.damaged()),
        }))
    }
}
