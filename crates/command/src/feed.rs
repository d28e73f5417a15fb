//! What an op that is not applied yet is expected to give to blocked clients.
//!
//! This is an estimate, which lets a push and its pops share an entry. Too much costs attempts that find nothing, and
//! too little delays clients by one entry.

use std::sync::LazyLock;

use kvorum_keyspace::ValueType;

use crate::outline::Outline;
use crate::spec::OpCode;
use crate::table;

/// The commands that add their arguments to their only key, with the words that make one element.
static PUSHES: LazyLock<[(OpCode, ValueType, usize); 4]> = LazyLock::new(|| {
    let code = |name: &str| table::lookup(name.as_bytes()).and_then(|row| row.run.plan()).expect("it is a write").0;
    [
        (code("lpush"), ValueType::List, 1),
        (code("rpush"), ValueType::List, 1),
        (code("zadd"), ValueType::SortedSet, 2),
        (code("xadd"), ValueType::Stream, usize::MAX),
    ]
});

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
        let Some(&(_, value_type, words)) = PUSHES.iter().find(|(code, ..)| *code == op.header.code) else {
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
