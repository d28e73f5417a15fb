//! The types of values and their encodings.

/// The log stores a type by its position (`raft/outcomes/marker.rs`), so new types go to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ValueType {
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
    Json,
    Bloom,
}

/// What OBJECT ENCODING shows. The names are Redis's, because tools look for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    Int,
    Embstr,
    Raw,
    Listpack,
    /// A small hash with expiring fields.
    ListpackEx,
    Quicklist,
    Intset,
    Hashtable,
    Skiplist,
    Stream,
}

/// A value's type and, for a collection, its encoding. § The encoding decides the order of the elements, so it is
/// replicated state. The number is stored in snapshots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Shape(u8);

/// By number, each with the feature level that introduced it. New shapes go to the end. Number 15 is kept as an
/// escape to further shapes.
const SHAPES: [(ValueType, Encoding, u16); 14] = [
    (ValueType::String, Encoding::Raw, 1),
    (ValueType::List, Encoding::Listpack, 2),
    (ValueType::List, Encoding::Quicklist, 2),
    (ValueType::Set, Encoding::Intset, 2),
    (ValueType::Set, Encoding::Listpack, 2),
    (ValueType::Set, Encoding::Hashtable, 2),
    (ValueType::SortedSet, Encoding::Listpack, 2),
    (ValueType::SortedSet, Encoding::Skiplist, 2),
    (ValueType::Hash, Encoding::Listpack, 2),
    (ValueType::Hash, Encoding::ListpackEx, 2),
    (ValueType::Hash, Encoding::Hashtable, 2),
    (ValueType::Stream, Encoding::Stream, 2),
    (ValueType::Json, Encoding::Raw, 3),
    (ValueType::Bloom, Encoding::Raw, 3),
];

impl Shape {
    pub const STRING: Self = Self(0);

    /// Panics if the type has no such encoding.
    pub fn new(value_type: ValueType, encoding: Encoding) -> Self {
        let number = SHAPES.iter().position(|shape| (shape.0, shape.1) == (value_type, encoding));
        Self(number.expect("the type has this encoding") as u8)
    }

    /// The shape of a new value of this type.
    pub fn first_of(value_type: ValueType) -> Self {
        Self(SHAPES.iter().position(|shape| shape.0 == value_type).expect("every type has a shape") as u8)
    }

    /// The shape in the upper four bits of a record's flags. See [`Self::is_known`].
    pub fn of_flags(flags: u8) -> Self {
        Self(flags >> 4)
    }

    pub fn flags(self) -> u8 {
        self.0 << 4
    }

    pub fn is_known(self) -> bool {
        usize::from(self.0) < SHAPES.len()
    }

    pub fn value_type(self) -> ValueType {
        SHAPES[usize::from(self.0)].0
    }

    pub fn encoding(self) -> Encoding {
        SHAPES[usize::from(self.0)].1
    }

    pub(crate) fn level(self) -> u16 {
        SHAPES[usize::from(self.0)].2
    }
}

impl ValueType {
    /// As TYPE prints it.
    pub fn text(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Hash => "hash",
            Self::Stream => "stream",
            Self::Json => "ReJSON-RL",
            Self::Bloom => "MBbloom--",
        }
    }
}

impl Encoding {
    pub fn text(self) -> &'static str {
        match self {
            Self::Int => "int",
            Self::Embstr => "embstr",
            Self::Raw => "raw",
            Self::Listpack => "listpack",
            Self::ListpackEx => "listpackex",
            Self::Quicklist => "quicklist",
            Self::Intset => "intset",
            Self::Hashtable => "hashtable",
            Self::Skiplist => "skiplist",
            Self::Stream => "stream",
        }
    }
}
