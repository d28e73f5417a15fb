//! RDB's versions, and the type bytes that begin a value.

/// 10 is Redis 7.0's, 11 is Redis 7.2's and Valkey 8's, and 12 is Redis 7.4's. The two projects differ from there on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u16);

impl Version {
    /// The first version whose files end with a checksum.
    pub(crate) const CHECKSUMMED: Self = Self(5);
    pub const REDIS_2_6: Self = Self(6);
    pub const REDIS_4_0: Self = Self(8);
    pub const REDIS_5_0: Self = Self(9);
    pub const REDIS_7_0: Self = Self(10);
    pub const REDIS_7_2: Self = Self(11);
    pub const REDIS_7_4: Self = Self(12);
    pub const REDIS_8_8: Self = Self(14);
    pub(crate) const REDIS_8_10: Self = Self(15);
    pub const VALKEY_9: Self = Self(80);
    const PLAUSIBLE_MAX: Self = Self(199);

    /// Whether RESTORE takes the version at every feature level.
    pub fn is_known(self) -> bool {
        self.0 <= Self::REDIS_8_8.0 || self == Self::VALKEY_9
    }

    /// Whether a later Redis or Valkey may have written the version. Both add type bytes and never change one, so
    /// their data is read for as long as its types are known.
    pub fn is_later(self) -> bool {
        !self.is_known() && self <= Self::PLAUSIBLE_MAX
    }

    pub(crate) fn is_valkey(self) -> bool {
        self >= Self::VALKEY_9
    }

    /// The known version under which the values of this version are decoded.
    pub fn nearest_known(self) -> Self {
        if self.is_valkey() { Self::VALKEY_9 } else { self.min(Self::REDIS_8_8) }
    }

    /// Describes a type whose layout is not known, so that a reader cannot even pass over it. `None` for all others.
    pub fn unread_type(self, kind: u8) -> Option<String> {
        let name = match (kind, self.is_valkey()) {
            (STRING..=ZSET | MODULE | HASH_ZIPMAP..=STREAM_ACTIVE_TIMES, _)
            | (HASH_EXPIRING_VALKEY, true)
            | (HASH_EXPIRING..=ARRAY, false) => return None,
            (HASH_NAMES_LISTPACK..=HASH_TEMPLATE_STRINGS, false) if self >= Self::REDIS_8_10 => return None,
            (6, _) => "a module's value from a release candidate of Redis 4",
            (22 | 23, false) => "a hash from a release candidate of Redis 7.4",
            (23, true) => "a path hash",
            (33, false) if self > Self::REDIS_8_10 => "a roaring bitmap",
            (34 | 35, false) if self > Self::REDIS_8_10 => "a set whose members expire",
            (36, false) if self > Self::REDIS_8_10 => "a rate limiter",
            (_, _) => return Some(format!("{kind} of RDB version {}", self.0)),
        };
        Some(format!("{kind} ({name})"))
    }
}

pub const STRING: u8 = 0;
pub const LIST: u8 = 1;
pub const SET: u8 = 2;
pub const ZSET_TEXT_SCORES: u8 = 3;
pub const HASH: u8 = 4;
pub const ZSET: u8 = 5;
pub const MODULE: u8 = 7;
pub const HASH_ZIPMAP: u8 = 9;
pub const LIST_ZIPLIST: u8 = 10;
pub const SET_INTSET: u8 = 11;
pub const ZSET_ZIPLIST: u8 = 12;
pub const HASH_ZIPLIST: u8 = 13;
pub const LIST_OF_ZIPLISTS: u8 = 14;
pub const STREAM: u8 = 15;
pub const HASH_LISTPACK: u8 = 16;
pub const ZSET_LISTPACK: u8 = 17;
pub const LIST_OF_LISTPACKS: u8 = 18;
/// Each later stream type adds to the one before it.
pub const STREAM_COUNTERS: u8 = 19;
pub const SET_LISTPACK: u8 = 20;
pub const STREAM_ACTIVE_TIMES: u8 = 21;
/// In Valkey's versions only.
pub const HASH_EXPIRING_VALKEY: u8 = 22;
pub const HASH_EXPIRING: u8 = 24;
pub const HASH_EXPIRING_LISTPACK: u8 = 25;
pub const STREAM_PRODUCERS: u8 = 26;
pub const STREAM_RELEASED: u8 = 27;
pub const ARRAY: u8 = 28;
/// These four, and zipmaps, are read from files only; see `file/hashes.rs`.
pub const HASH_NAMES_LISTPACK: u8 = 29;
pub const HASH_TEMPLATE_LISTPACK: u8 = 30;
pub const HASH_NAMES_STRINGS: u8 = 31;
pub const HASH_TEMPLATE_STRINGS: u8 = 32;

/// The flags of an entry in a stream's listpack.
pub const ENTRY_DELETED: i64 = 1;
pub const ENTRY_HAS_NODE_NAMES: i64 = 2;
