//! What an op that is not applied yet is expected to give to blocked clients.
//!
//! This is an estimate, which lets a push and its pops share an entry. Too much costs attempts that find nothing, and
//! too little delays clients by one entry.

use kvorum_keyspace::ValueType;

use crate::outline::Outline;
use crate::table;

#[derive(Debug, Clone, Copy)]
pub enum Feed {
    Push {
        database: u8,
        value_type: ValueType,
        elements: usize,
    },
    /// An op such as LMOVE or RENAME, whose arguments do not show what it brings.
    Other,
}

impl Feed {
    /// For an op that may feed, and has `key` among its words. `None` if that word is only an element.
    pub fn of(op: Outline<'_>, key: &[u8]) -> Option<Self> {
        let Some((value_type, words)) = table::row_of(op.header.code).and_then(|row| row.facts.pushes) else {
            return Some(Self::Other);
        };
        let mut rest = op.words();
        let database = op.header.database;
        (rest.next()? == key).then(|| Self::Push { database, value_type, elements: (rest.count() / words).max(1) })
    }

    pub fn elements_for(self, awaited_database: u8, awaited_type: ValueType) -> usize {
        match self {
            Self::Push { database, value_type, elements }
                if (database, value_type) == (awaited_database, awaited_type) =>
            {
                elements
            }
            Self::Push { .. } => 0,
            // A wrong guess costs one attempt, but at a stream one for each consumer group and reader.
            Self::Other => usize::from(awaited_type != ValueType::Stream),
        }
    }
}
