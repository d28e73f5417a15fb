//! CLUSTER and its subcommands.

use crate::spec::ClusterChange::*;
use crate::spec::ClusterCommand::*;
use crate::spec::ClusterMigration::*;
use crate::spec::ClusterSlots::*;
use crate::spec::commands;

commands! { []
    "cluster"                       -2 [];
    "cluster|info"                   2 [Stale] tips(Varies) node(Cluster(Info));
    "cluster|nodes"                  2 [Stale] tips(Varies) node(Cluster(Nodes));
    "cluster|slots"                  2 [Stale] tips(Varies) node(Cluster(Slots));
    "cluster|shards"                 2 [Stale] tips(Varies) node(Cluster(Shards));
    "cluster|myid"                   2 [Stale] node(Cluster(Myid));
    "cluster|myshardid"              2 [Stale] tips(Varies) node(Cluster(Myshardid));
    "cluster|keyslot"                3 [Stale] node(Cluster(Keyslot));
    "cluster|countkeysinslot"        3 [Stale] node(Cluster(Countkeysinslot));
    "cluster|getkeysinslot"          4 [Stale] tips(Varies) node(Cluster(Getkeysinslot));
    "cluster|slot-stats"            -4 [Stale] tips(Varies ToAllLeaders) node(Cluster(SlotStats));
    "cluster|replicas"               3 [Admin Stale] tips(Varies) node(Cluster(Replicas));
    "cluster|slaves"                 3 [Admin Stale] tips(Varies) node(Cluster(Replicas));
    "cluster|links"                  2 [Stale] tips(Varies) node(Cluster(Links));
    "cluster|count-failure-reports"  3 [Admin Stale] tips(Varies) node(Cluster(CountFailureReports));
    "cluster|failover"              -2 [Admin Stale NoAsyncLoading] node(Cluster(Failover));
    "cluster|hashslot"               3 [Stale] node(Cluster(Hashslot));
    "cluster|kvorum"                -3 [Stale] node(Cluster(Kvorum));
    "cluster|peer"                   4 [Noscript Stale NoAuth SkipMonitor SkipSlowlog] node(Cluster(Peer));
    "cluster|meet"                  -4 [Admin Stale NoAsyncLoading] node(Cluster(Change(Meet)));
    "cluster|forget"                 3 [Admin Stale NoAsyncLoading] node(Cluster(Change(Forget)));
    "cluster|reset"                 -2 [Admin Noscript Stale] node(Cluster(Change(Reset)));
    "cluster|replicate"              3 [Admin Stale NoAsyncLoading] node(Cluster(Change(Replicate)));
    "cluster|set-config-epoch"       3 [Admin Stale NoAsyncLoading] node(Cluster(Change(SetConfigEpoch)));
    "cluster|bumpepoch"              2 [Admin Stale NoAsyncLoading] tips(Varies) node(Cluster(Change(Bumpepoch)));
    "cluster|saveconfig"             2 [Admin Stale NoAsyncLoading] node(Cluster(Change(Saveconfig)));
    "cluster|migrateslots"          -4 [Admin Stale NoAsyncLoading] node(Cluster(Migrate(Migrateslots)));
    "cluster|getslotmigrations"      2 [Admin Stale NoAsyncLoading] tips(Varies) node(Cluster(Migrate(Getslotmigrations)));
    "cluster|cancelslotmigrations"   2 [Admin Stale NoAsyncLoading] node(Cluster(Migrate(Cancelslotmigrations)));
    "cluster|migration"             -4 [Admin Stale NoAsyncLoading] tips(Varies) node(Cluster(Migrate(Migration)));
    "cluster|setslot"               -4 [Admin Stale NoAsyncLoading] node(Cluster(Assign(Setslot)));
    "cluster|addslots"              -3 [Admin Stale NoAsyncLoading] node(Cluster(Assign(Addslots)));
    "cluster|addslotsrange"         -4 [Admin Stale NoAsyncLoading] node(Cluster(Assign(Addslotsrange)));
    "cluster|delslots"              -3 [Admin Stale NoAsyncLoading] node(Cluster(Assign(Delslots)));
    "cluster|delslotsrange"         -4 [Admin Stale NoAsyncLoading] node(Cluster(Assign(Delslotsrange)));
    "cluster|flushslots"             2 [Admin Stale NoAsyncLoading] node(Cluster(Assign(Flushslots)));
    "cluster|help"                   2 [Loading Stale] node(Help);
}
