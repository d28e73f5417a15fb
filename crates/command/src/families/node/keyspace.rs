//! Commands over all keys.

use crate::spec::commands;

commands! { [Keyspace]
    "keys"       2 [Readonly]      acl(Dangerous) tips(ToAllLeaders Unordered) node(Keys);
    "scan"      -2 [Readonly]      tips(Varies SpecialRoute SpecialMerge) node(Scan);
    "randomkey"  1 [Readonly]      tips(ToAllLeaders SpecialMerge Varies) node(Randomkey);
    "dbsize"     1 [Readonly Fast] tips(ToAllLeaders Sum) node(Dbsize);
    "flushall"  -1 [Write]         acl(Dangerous) tips(ToAllLeaders AllOk) node(Flushall);
    "flushdb"   -1 [Write]         acl(Dangerous) tips(ToAllLeaders AllOk) node(Flushdb);
    "migrate"   -6 [Write]         acl(Dangerous) tips(Varies) node(Migrate);

    "clusterscan" -2 [Readonly Noscript NoMulti] tips(Varies) node(Clusterscan);
}
