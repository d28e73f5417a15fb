//! Rows of the command table: the subcommands of CLIENT about client-side caching. Facts as Redis 7.2 prints them in `COMMAND` and `COMMAND DOCS`.

use crate::command::spec::node_command::{ClientCommand, NodeCommand};
use crate::command::spec::row::{
    ArgumentFlag, ArgumentType, Category, Docs, Flag, Group, KeyRange, Row, Run, argument, one_of, token,
};

const OPTIONAL: &[ArgumentFlag] = &[ArgumentFlag::Optional];
/// The token is repeated before each value.
const ANY_NUMBER: &[ArgumentFlag] = &[ArgumentFlag::Optional, ArgumentFlag::Multiple, ArgumentFlag::MultipleToken];

pub(super) const CLIENT_TRACKING: Row = Row {
    name: "client|tracking",
    arity: -3,
    flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
    categories: &[Category::Slow, Category::Connection],
    keys: KeyRange::NONE,
    key_specs: &[],
    tips: &[],
    docs: Docs {
        summary: "Enable or disable server assisted client side caching support",
        since: "6.0.0",
        group: Group::Connection,
        complexity: "O(1). Some options may introduce additional complexity.",
        deprecated: None,
        history: &[],
        arguments: &[
            one_of("status", &[token("on", "ON"), token("off", "OFF")]),
            argument("client-id", ArgumentType::Integer).token("REDIRECT").flags(OPTIONAL),
            argument("prefix", ArgumentType::String).token("PREFIX").flags(ANY_NUMBER),
            token("bcast", "BCAST").flags(OPTIONAL),
            token("optin", "OPTIN").flags(OPTIONAL),
            token("optout", "OPTOUT").flags(OPTIONAL),
            token("noloop", "NOLOOP").flags(OPTIONAL),
        ],
    },
    subcommands: &[],
    run: Run::Node(NodeCommand::Client(ClientCommand::Tracking)),
};

pub(super) const CLIENT_TRACKINGINFO: Row = Row {
    name: "client|trackinginfo",
    arity: 2,
    flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
    categories: &[Category::Slow, Category::Connection],
    keys: KeyRange::NONE,
    key_specs: &[],
    tips: &[],
    docs: Docs {
        summary: "Return information about server assisted client side caching for the current connection",
        since: "6.2.0",
        group: Group::Connection,
        complexity: "O(1)",
        deprecated: None,
        history: &[],
        arguments: &[],
    },
    subcommands: &[],
    run: Run::Node(NodeCommand::Client(ClientCommand::Trackinginfo)),
};

pub(super) const CLIENT_GETREDIR: Row = Row {
    name: "client|getredir",
    arity: 2,
    flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
    categories: &[Category::Slow, Category::Connection],
    keys: KeyRange::NONE,
    key_specs: &[],
    tips: &[],
    docs: Docs {
        summary: "Get tracking notifications redirection client ID if any",
        since: "6.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        deprecated: None,
        history: &[],
        arguments: &[],
    },
    subcommands: &[],
    run: Run::Node(NodeCommand::Client(ClientCommand::Getredir)),
};

pub(super) const CLIENT_CACHING: Row = Row {
    name: "client|caching",
    arity: 3,
    flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
    categories: &[Category::Slow, Category::Connection],
    keys: KeyRange::NONE,
    key_specs: &[],
    tips: &[],
    docs: Docs {
        summary: "Instruct the server about tracking or not keys in the next request",
        since: "6.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        deprecated: None,
        history: &[],
        arguments: &[one_of("mode", &[token("yes", "YES"), token("no", "NO")])],
    },
    subcommands: &[],
    run: Run::Node(NodeCommand::Client(ClientCommand::Caching)),
};
