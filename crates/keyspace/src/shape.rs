//! The types of values and their encodings.

/// The log stores a type by its position (`group/outcomes/marker.rs`), so new types go to the end.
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
    Cuckoo,
    CountMin,
    TopK,
    TDigest,
    TimeSeries,
    VectorSet,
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

/// By number. New shapes go to the end.
const SHAPES: [(ValueType, Encoding); 20] = [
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
    (ValueType::Json, Encoding::Raw),
    (ValueType::Bloom, Encoding::Raw),
    (ValueType::Cuckoo, Encoding::Raw),
    (ValueType::CountMin, Encoding::Raw),
    (ValueType::TopK, Encoding::Raw),
    (ValueType::TDigest, Encoding::Raw),
    (ValueType::TimeSeries, Encoding::Raw),
    (ValueType::VectorSet, Encoding::Raw),
];
/// The four bits of a record's flags tell this many shapes apart. The next number is free, for a type with many small
/// keys. All later shapes are *further shapes*, whose flags hold [`ESCAPE`].
const FLAGGED_COUNT: u8 = 14;
/// In snapshots and moves, these flags are followed by one byte with the shape's number.
const ESCAPE: u8 = 15;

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

    /// The shape in the upper four bits of a flat record's flags, which is never a further shape.
    pub fn of_flags(flags: u8) -> Self {
        Self(flags >> 4)
    }

    /// The shape of a stored record. `next_byte` reads the byte behind the flags. `None` if the shape is unknown.
    pub(super) fn of_stored<E>(flags: u8, next_byte: impl FnOnce() -> Result<u8, E>) -> Result<Option<Self>, E> {
        let shape = Self(if flags >> 4 == ESCAPE { next_byte()? } else { flags >> 4 });
        Ok((usize::from(shape.0) < SHAPES.len() && shape.flags() == flags & 0xF0).then_some(shape))
    }

    pub fn flags(self) -> u8 {
        if self.0 < FLAGGED_COUNT { self.0 << 4 } else { ESCAPE << 4 }
    }

    /// The number of a further shape. § The flags cannot hold it, so such a value is never stored inside its record.
    pub(super) fn further_number(self) -> Option<u8> {
        (self.0 >= FLAGGED_COUNT).then_some(self.0)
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
            Self::Json => "ReJSON-RL",
            Self::Bloom => "MBbloom--",
            Self::Cuckoo => "MBbloomCF",
            Self::CountMin => "CMSk-TYPE",
            Self::TopK => "TopK-TYPE",
            Self::TDigest => "TDIS-TYPE",
            Self::TimeSeries => "TSDB-TYPE",
            Self::VectorSet => "vectorset",
        }
    }

    /// Whether Redis has the type in a module.
    pub fn is_of_module(self) -> bool {
        !matches!(self, Self::String | Self::List | Self::Set | Self::SortedSet | Self::Hash | Self::Stream)
    }

    /// The feature level that introduced the type.
    pub fn level(self) -> u16 {
        match self {
            Self::String => 1,
            Self::List | Self::Set | Self::SortedSet | Self::Hash | Self::Stream => 2,
            Self::Json | Self::Bloom => 3,
            Self::Cuckoo | Self::CountMin | Self::TopK | Self::TDigest | Self::TimeSeries | Self::VectorSet => 4,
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
