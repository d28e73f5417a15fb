//! Transactions, and the commands that run scripts and functions.

use crate::errors::{EvalError, WireError};
use crate::parse::{Argv, integer_argument, parse_integer};
use crate::spec::ScriptSource::{Function, Sha, Text};
use crate::spec::TransactionCommand::{Discard, Exec, Multi};
use crate::spec::commands;

commands! { []
    "multi"    1 [Noscript Loading Stale Fast AllowBusy] acl(Transaction) node(Transaction(Multi));
    "exec"     1 [Noscript Loading Stale SkipSlowlog]    acl(Transaction) node(Transaction(Exec));
    "discard"  1 [Noscript Loading Stale Fast AllowBusy] acl(Transaction) node(Transaction(Discard));
    "watch"   -2 [Noscript Loading Stale Fast AllowBusy] acl(Transaction) keys(1, -1, 1, Peek) node(Watch);
    "unwatch"  1 [Noscript Loading Stale Fast AllowBusy] acl(Transaction) node(Unwatch);

    "eval"       -3 [Noscript Stale SkipMonitor NoMandatoryKeys]
        acl(Scripting) counted_keys(2, 1, Update, check_script) node(Eval(Text));
    "evalsha"    -3 [Noscript Stale SkipMonitor NoMandatoryKeys]
        acl(Scripting) counted_keys(2, 1, Update, check_script) node(Eval(Sha));
    "fcall"      -3 [Noscript Stale SkipMonitor NoMandatoryKeys]
        acl(Scripting) counted_keys(2, 1, Update, check_function) node(Eval(Function));
    "eval_ro"    -3 [Readonly Noscript Stale SkipMonitor NoMandatoryKeys]
        acl(Scripting) counted_keys(2, 1, Read, check_script) node(Eval(Text));
    "evalsha_ro" -3 [Readonly Noscript Stale SkipMonitor NoMandatoryKeys]
        acl(Scripting) counted_keys(2, 1, Read, check_script) node(Eval(Sha));
    "fcall_ro"   -3 [Readonly Noscript Stale SkipMonitor NoMandatoryKeys]
        acl(Scripting) counted_keys(2, 1, Read, check_function) node(Eval(Function));
}

fn check_script(args: &mut Argv<'_>) -> Result<(), WireError> {
    args.word()?;
    check_key_count(integer_argument(args.word()?)?, args)
}

fn check_function(args: &mut Argv<'_>) -> Result<(), WireError> {
    args.word()?;
    check_key_count(parse_integer(args.word()?).ok_or(EvalError::BadKeyCount)?, args)
}

fn check_key_count(count: i64, rest: &Argv<'_>) -> Result<(), WireError> {
    let count = usize::try_from(count).map_err(|_| EvalError::NegativeKeyCount)?;
    if count <= rest.len() { Ok(()) } else { Err(WireError::NumkeysTooLarge) }
}
