//! What can happen to a key, under the names and classes of Redis's keyspace notifications.

/// The groups of events that `notify-keyspace-events` switches on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventClass {
    Generic,
    String,
    List,
    Set,
    Hash,
    SortedSet,
    Stream,
    Expired,
    Evicted,
    New,
    KeyMiss,
    Module,
}

macro_rules! events {
    ($($class:ident: $($event:ident $name:literal),+;)+) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Event {
            $($($event,)+)+
            /// A change for which Redis publishes no notification, such as XACK. WATCH and tracking still see it.
            Silent,
            /// Keys have come or gone without events, as in a new copy from a source. It names no key.
            Replaced,
        }

        impl Event {
            /// The class and the name of the event's notification, if it has one.
            pub fn notification(self) -> Option<(EventClass, &'static str)> {
                match self {
                    $($(Self::$event => Some((EventClass::$class, $name)),)+)+
                    Self::Silent | Self::Replaced => None,
                }
            }
        }
    };
}

events! {
    Generic: Del "del", Expire "expire", Persist "persist", RenameFrom "rename_from", RenameTo "rename_to",
        MoveFrom "move_from", MoveTo "move_to", CopyTo "copy_to", Restore "restore",
        TsIncrby "ts.incrby", TsDecrby "ts.decrby";
    String: Set "set", Setrange "setrange", Append "append", Incrby "incrby", Incrbyfloat "incrbyfloat",
        Setbit "setbit", Pfadd "pfadd";
    List: Lpush "lpush", Rpush "rpush", Lpop "lpop", Rpop "rpop", Linsert "linsert", Lset "lset", Lrem "lrem",
        Ltrim "ltrim", Sortstore "sortstore";
    Set: Sadd "sadd", Srem "srem", Spop "spop", Sinterstore "sinterstore", Sunionstore "sunionstore",
        Sdiffstore "sdiffstore";
    Hash: Hset "hset", Hincrby "hincrby", Hincrbyfloat "hincrbyfloat", Hdel "hdel", Hexpire "hexpire",
        Hpersist "hpersist", Hexpired "hexpired";
    SortedSet: Zadd "zadd", Zincr "zincr", Zrem "zrem", Zremrangebyrank "zremrangebyrank",
        Zremrangebyscore "zremrangebyscore", Zremrangebylex "zremrangebylex", Zpopmin "zpopmin", Zpopmax "zpopmax",
        Zinterstore "zinterstore", Zunionstore "zunionstore", Zdiffstore "zdiffstore", Zrangestore "zrangestore",
        Geosearchstore "geosearchstore", Georadiusstore "georadiusstore";
    Stream: Xadd "xadd", Xtrim "xtrim", Xdel "xdel", Xsetid "xsetid", XgroupCreate "xgroup-create",
        XgroupDestroy "xgroup-destroy", XgroupSetid "xgroup-setid", XgroupCreateconsumer "xgroup-createconsumer",
        XgroupDelconsumer "xgroup-delconsumer";
    Module: JsonSet "json.set", JsonMset "json.mset", JsonMerge "json.merge", JsonDel "json.del",
        JsonClear "json.clear", JsonNumincrby "json.numincrby", JsonNummultby "json.nummultby",
        JsonNumpowby "json.numpowby", JsonToggle "json.toggle", JsonStrappend "json.strappend",
        JsonArrappend "json.arrappend", JsonArrinsert "json.arrinsert", JsonArrpop "json.arrpop",
        JsonArrtrim "json.arrtrim";
    Module: TsCreate "ts.create", TsAlter "ts.alter", TsAdd "ts.add", TsAddDest "ts.add:dest", TsDel "ts.del",
        TsCreateruleSrc "ts.createrule:src", TsCreateruleDest "ts.createrule:dest",
        TsDeleteruleSrc "ts.deleterule:src", TsDeleteruleDest "ts.deleterule:dest";
    Expired: Expired "expired";
    Evicted: Evicted "evicted";
    New: New "new";
    KeyMiss: KeyMiss "keymiss";
}

impl Event {
    /// Whether WATCH and tracking react to the event. `New` is always followed by the event of the write itself.
    pub fn is_modification(self) -> bool {
        !matches!(self, Self::New | Self::KeyMiss | Self::Replaced)
    }
}
