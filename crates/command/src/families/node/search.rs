//! FT.*. None of these commands names a key, so clients send them to any node.

use crate::spec::{SearchCommand, commands};

commands! { [Search]
    "ft.search"      -3 [Readonly Noscript] acl(Read) node(Search(SearchCommand::Search));
    "ft.aggregate"   -3 [Readonly Noscript] acl(Read) node(Search(SearchCommand::Aggregate));
    "ft.hybrid"      -7 [Readonly Noscript] acl(Read) node(Search(SearchCommand::Hybrid));
    "ft.tagvals"      3 [Readonly Noscript] acl(Read Dangerous) node(Search(SearchCommand::TagValues));
    "ft.info"         2 [Readonly Noscript] node(Search(SearchCommand::Info));
    "ft._list"        1 [Readonly Noscript] acl(Admin) node(Search(SearchCommand::List));

    "ft.cursor"      -2 [];
    "ft.cursor|read" -4 [Readonly Noscript] acl(Read) node(Search(SearchCommand::CursorRead));
    "ft.cursor|del"   4 [Readonly Noscript] acl(Read) node(Search(SearchCommand::CursorDelete));
    "ft.cursor|help"  2 [Loading Stale] node(Help);

    "ft.create"      -2 [Write DenyOom Noscript NoMulti] node(Search(SearchCommand::Create));
    "ft.alter"       -2 [Write DenyOom Noscript NoMulti] node(Search(SearchCommand::Alter));
    "ft.dropindex"   -2 [Write Noscript NoMulti] acl(Write Dangerous) node(Search(SearchCommand::Drop));
    "ft.aliasadd"     3 [Write Noscript NoMulti] node(Search(SearchCommand::AliasAdd));
    "ft.aliasupdate"  3 [Write Noscript NoMulti] node(Search(SearchCommand::AliasUpdate));
    "ft.aliasdel"     2 [Write Noscript NoMulti] node(Search(SearchCommand::AliasDelete));
}
