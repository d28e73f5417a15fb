//! SCRIPT and FUNCTION.

use crate::spec::{FunctionCommand, ScriptCommand, commands};

commands! { [Scripting]
    "script"        -2 [];
    "script|load"    3 [Noscript Stale] tips(ToAllNodes AllOk) node(Script(ScriptCommand::Load));
    "script|exists" -3 [Noscript] tips(ToAllLeaders And) node(Script(ScriptCommand::Exists));
    "script|flush"  -2 [Noscript] tips(ToAllNodes AllOk) node(Script(ScriptCommand::Flush));
    "script|kill"    2 [Noscript AllowBusy] tips(ToAllLeaders OneOk) node(Script(ScriptCommand::Kill));
    "script|debug"   3 [Noscript] node(Script(ScriptCommand::Debug));
    "script|show"    3 [Noscript Stale] node(Script(ScriptCommand::Show));
    "script|help"    2 [Loading Stale] node(Help);

    "function"         -2 [];
    "function|load"    -3 [Write DenyOom Noscript] tips(ToAllLeaders AllOk) node(Function(FunctionCommand::Load));
    "function|delete"   3 [Write Noscript] tips(ToAllLeaders AllOk) node(Function(FunctionCommand::Delete));
    "function|flush"   -2 [Write Noscript] tips(ToAllLeaders AllOk) node(Function(FunctionCommand::Flush));
    "function|list"    -2 [Noscript] tips(Unordered) node(Function(FunctionCommand::List));
    "function|dump"     2 [Noscript] node(Function(FunctionCommand::Dump));
    "function|restore" -3 [Write DenyOom Noscript] tips(ToAllLeaders AllOk) node(Function(FunctionCommand::Restore));
    "function|stats"    2 [Noscript AllowBusy] tips(Varies ToAllLeaders SpecialMerge) node(Function(FunctionCommand::Stats));
    "function|kill"     2 [Noscript AllowBusy] tips(ToAllLeaders OneOk) node(Function(FunctionCommand::Kill));
    "function|help"     2 [Loading Stale] node(Help);
}
