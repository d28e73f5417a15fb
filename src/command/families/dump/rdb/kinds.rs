//! RDB's versions, and the type bytes that begin a value. Zipmaps (before Redis 2.6), module types and Redis 8's arrays
//! are not read.

/// 10 is Redis 7.0's, 11 is Redis 7.2's and Valkey 8's, and 12 is Redis 7.4's. The two projects differ from there on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u16);

impl Version {
    pub const REDIS_2_6: Self = Self(6);
    pub const REDIS_4_0: Self = Self(8);
    pub const REDIS_5_0: Self = Self(9);
    pub const REDIS_7_0: Self = Self(10);
    pub const REDIS_7_2: Self = Self(11);
    pub const REDIS_7_4: Self = Self(12);
    pub const REDIS_8_8: Self = Self(14);
    pub const VALKEY_9: Self = Self(80);

    pub fn is_known(self) -> bool {
        self.0 <= Self::REDIS_8_8.0 || self == Self::VALKEY_9
    }
}

pub const STRING: u8 = 0;
pub const LIST: u8 = 1;
pub const SET: u8 = 2;
pub const ZSET_TEXT_SCORES: u8 = 3;
pub const HASH: u8 = 4;
pub const ZSET: u8 = 5;
pub const MODULE: u8 = 7;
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

/// The flags of an entry in a stream's listpack.
pub const ENTRY_DELETED: i64 = 1;
pub const ENTRY_HAS_NODE_NAMES: i64 = 2;
