//! Commands with which a client sets up its connection and learns what the server offers.

use crate::spec::CommandCommand::{All, Count, Docs, Getkeys, Getkeysandflags, Info, List};
use crate::spec::commands;

commands! { [Connection]
    "ping"      -1 [Fast] tips(ToAllLeaders AllOk) node(Ping);
    "echo"       2 [Loading Stale Fast] node(Echo);
    "hello"     -1 [Noscript Loading Stale Fast NoAuth AllowBusy] node(Hello);
    "auth"      -2 [Noscript Loading Stale Fast NoAuth AllowBusy] node(Auth);
    "select"     2 [Loading Stale Fast] node(Select);
    "quit"      -1 [Noscript Loading Stale Fast NoAuth AllowBusy] node(Quit);
    "reset"      1 [Noscript Loading Stale Fast NoAuth AllowBusy] node(Reset);
    "readonly"   1 [Loading Stale Fast] node(Readonly);
    "readwrite"  1 [Loading Stale Fast] node(Readwrite);
    "asking"     1 [Fast] node(Asking);
    "wait"       3 [Blocking] tips(ToAllLeaders Min) node(Wait);
    "waitaof"    4 [Blocking] tips(ToAllLeaders Min) node(Wait);

    "command"                 -1 [Loading Stale] tips(Unordered) node(Command(All));
    "command|count"            2 [Loading Stale] node(Command(Count));
    "command|info"            -2 [Loading Stale] tips(Unordered) node(Command(Info));
    "command|docs"            -2 [Loading Stale] tips(Unordered) node(Command(Docs));
    "command|list"            -2 [Loading Stale] tips(Unordered) node(Command(List));
    "command|getkeys"         -3 [Loading Stale] node(Command(Getkeys));
    "command|getkeysandflags" -3 [Loading Stale] node(Command(Getkeysandflags));
    "command|help"             2 [Loading Stale] node(Help);
}
