//! CLIENT and its subcommands.

use crate::spec::ClientCommand::*;
use crate::spec::commands;

commands! { [Connection]
    "client"                     -2 [] is(KeepsCaching);
    "client|id"                   2 [Noscript Loading Stale] node(Client(Id));
    "client|info"                 2 [Noscript Loading Stale] tips(Varies) node(Client(Info));
    "client|list"                -2 [Admin Noscript Loading Stale] tips(Varies) node(Client(List));
    "client|setname"              3 [Noscript Loading Stale] tips(ToAllNodes AllOk) node(Client(Setname));
    "client|getname"              2 [Noscript Loading Stale] node(Client(Getname));
    "client|setinfo"              4 [Noscript Loading Stale] tips(ToAllNodes AllOk) node(Client(Setinfo));
    "client|reply"                3 [Noscript Loading Stale] node(Client(Reply));
    "client|kill"                -3 [Admin Noscript Loading Stale] node(Client(Kill));
    "client|pause"               -3 [Admin Noscript Loading Stale] node(Client(Pause));
    "client|unpause"              2 [Admin Noscript Loading Stale] node(Client(Unpause));
    "client|no-evict"             3 [Admin Noscript Loading Stale] node(Client(NoEvict));
    "client|no-touch"             3 [Noscript Loading Stale] node(Client(NoTouch));
    "client|maint_notifications" -3 [Noscript Loading Stale] node(Client(MaintNotifications));
    "client|unblock"             -3 [Admin Noscript Loading Stale] node(Client(Unblock));
    "client|tracking"            -3 [Noscript Loading Stale] node(Client(Tracking));
    "client|trackinginfo"         2 [Noscript Loading Stale] node(Client(Trackinginfo));
    "client|getredir"             2 [Noscript Loading Stale] node(Client(Getredir));
    "client|caching"              3 [Noscript Loading Stale] node(Client(Caching));
    "client|capa"                -3 [Noscript Loading Stale] node(Client(Capa));
    "client|help"                 2 [Loading Stale] node(Help);
}
