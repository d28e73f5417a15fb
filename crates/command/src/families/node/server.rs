//! Commands that inspect, configure and stop a node.

use crate::spec::ConfigCommand::{Get, Resetstat, Rewrite, Set};
use crate::spec::MemoryCommand::{Doctor, MallocStats, Purge, Stats};
use crate::spec::commands;

commands! { []
    "info"     -1 [Loading Stale] acl(Dangerous) tips(Varies ToAllLeaders SpecialMerge) node(Info);
    "role"      1 [Noscript Loading Stale Fast] acl(Admin Dangerous) node(Role);
    "time"      1 [Loading Stale Fast] tips(Varies) node(Time);
    "lastsave"  1 [Loading Stale Fast] acl(Admin Dangerous) tips(Varies) node(Lastsave);
    "lolwut"   -1 [Readonly Fast] node(Lolwut);
    "debug"    -2 [Admin Noscript Loading Stale] node(Debug);
    "shutdown" -1 [Admin Noscript Loading Stale NoMulti AllowBusy] node(Shutdown);

    "save"      1 [Admin Noscript NoAsyncLoading NoMulti] node(Save);
    "bgsave"   -1 [Admin Noscript NoAsyncLoading] node(Bgsave);
    "sync"      1 [Admin Noscript NoAsyncLoading NoMulti] node(Sync);
    "replconf" -1 [Admin Noscript Loading Stale AllowBusy] node(Replconf);

    "bgrewriteaof" 1 [Admin Noscript NoAsyncLoading] node(Bgrewriteaof);

    "replicaof" -3 [Admin Noscript Stale NoAsyncLoading] node(Replicaof);
    "slaveof"   -3 [Admin Noscript Stale NoAsyncLoading] node(Replicaof);
    "standby"   -2 [Admin Noscript Stale NoMulti SkipSlowlog] node(Standby);
    "failover"  -1 [Admin Noscript Stale] node(Failover);

    "module"        -2 [];
    "module|list"    2 [Admin Noscript] tips(Unordered) node(ModuleList);
    "module|load"   -3 [Admin Noscript NoAsyncLoading] node(ModuleChange);
    "module|loadex" -3 [Admin Noscript NoAsyncLoading] node(ModuleChange);
    "module|unload"  3 [Admin Noscript NoAsyncLoading] node(ModuleChange);
    "module|help"    2 [Loading Stale] node(Help);

    "config"           -2 [];
    "config|get"       -3 [Admin Noscript Loading Stale] node(Config(Get));
    "config|set"       -4 [Admin Noscript Loading Stale] tips(ToAllNodes AllOk) node(Config(Set));
    "config|resetstat"  2 [Admin Noscript Loading Stale] tips(ToAllNodes AllOk) node(Config(Resetstat));
    "config|rewrite"    2 [Admin Noscript Loading Stale] tips(ToAllNodes AllOk) node(Config(Rewrite));
    "config|help"       2 [Loading Stale] node(Help);

    // MEMORY USAGE reads a key, so it is in `generic/object.rs`.
    "memory"              -2 [];
    "memory|stats"         2 [] tips(Varies ToAllLeaders SpecialMerge) node(Memory(Stats));
    "memory|doctor"        2 [] tips(Varies ToAllLeaders SpecialMerge) node(Memory(Doctor));
    "memory|purge"         2 [] tips(ToAllLeaders AllOk) node(Memory(Purge));
    "memory|malloc-stats"  2 [] tips(Varies ToAllLeaders SpecialMerge) node(Memory(MallocStats));
    "memory|help"          2 [Loading Stale] node(Help);
}
