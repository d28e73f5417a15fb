//! The types of values and their encodings.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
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

/// By number; new shapes go to the end.
const SHAPES: [(ValueType, Encoding); 12] = [
    (ValueType::String, Encoding::Raw),
    (ValueType::List, Encoding::Listpack),
    (ValueType::List, Encoding::Quicklist),
    (ValueType::Set, Encoding::Intset),
    (ValueType::Set, Encoding::Listpack),
    (ValueType::Set, Encoding::Hashtable),
    (ValueType::SortedSet, Encoding::Listpack),
    (ValueType::SortedSet, Encoding::Skiplist),
    (ValueType::Hash, Encoding::Listpack),
    (ValueType::Hash, Encoding::ListpackEx),
    (ValueType::Hash, Encoding::Hashtable),
    (ValueType::Stream, Encoding::Stream),
];

impl Shape {
    pub const STRING: Self = Self(0);

    /// Panics if the type has no such encoding.
    pub fn new(value_type: ValueType, encoding: Encoding) -> Self {
        let number = SHAPES.iter().position(|shape| *shape == (value_type, encoding));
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
