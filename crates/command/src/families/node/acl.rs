//! ACL and its subcommands.

use crate::spec::AclCommand::*;
use crate::spec::commands;

commands! { []
    "acl"         -2 [];
    "acl|setuser" -3 [Admin Noscript Loading Stale] node(Acl(Setuser));
    "acl|deluser" -3 [Admin Noscript Loading Stale] node(Acl(Deluser));
    "acl|getuser"  3 [Admin Noscript Loading Stale] node(Acl(Getuser));
    "acl|list"     2 [Admin Noscript Loading Stale] node(Acl(List));
    "acl|users"    2 [Admin Noscript Loading Stale] node(Acl(Users));
    "acl|load"     2 [Admin Noscript Loading Stale] node(Acl(Load));
    "acl|save"     2 [Admin Noscript Loading Stale] node(Acl(Save));
    "acl|log"     -2 [Admin Noscript Loading Stale] node(Acl(Log));
    "acl|dryrun"  -4 [Admin Noscript Loading Stale] node(Acl(Dryrun));
    "acl|whoami"   2 [Noscript Loading Stale] node(Acl(Whoami));
    "acl|cat"     -2 [Noscript Loading Stale] node(Acl(Cat));
    "acl|genpass" -2 [Noscript Loading Stale] node(Acl(Genpass));
    "acl|help"     2 [Loading Stale] node(Help);
}
