//! The commands of the Sentinel port, and COMMAND, which lists them.
//!
//! § PUBLISH must never be among them: clients connect to whatever address a `+switch-master` message names.

use kvorum_command::WireError;
use kvorum_protocol::{Args, Reply};

use crate::sentinel::subscriptions::Kind;

#[derive(Clone, Copy)]
pub enum Verb {
    Auth,
    Client,
    Command,
    Hello,
    Info,
    Ping,
    Quit,
    Role,
    Sentinel,
    Subscribe(Kind),
    Unsubscribe(Kind),
}

pub struct Row {
    pub name: &'static str,
    /// The number of words with the name, or the negated minimum.
    arity: i8,
    pub verb: Verb,
}

const ROWS: &[Row] = &[
    Row { name: "auth", arity: -2, verb: Verb::Auth },
    Row { name: "client", arity: -2, verb: Verb::Client },
    Row { name: "command", arity: -1, verb: Verb::Command },
    Row { name: "hello", arity: -1, verb: Verb::Hello },
    Row { name: "info", arity: -1, verb: Verb::Info },
    Row { name: "ping", arity: -1, verb: Verb::Ping },
    Row { name: "psubscribe", arity: -2, verb: Verb::Subscribe(Kind::Pattern) },
    Row { name: "punsubscribe", arity: -1, verb: Verb::Unsubscribe(Kind::Pattern) },
    Row { name: "quit", arity: -1, verb: Verb::Quit },
    Row { name: "role", arity: 1, verb: Verb::Role },
    Row { name: "sentinel", arity: -2, verb: Verb::Sentinel },
    Row { name: "subscribe", arity: -2, verb: Verb::Subscribe(Kind::Channel) },
    Row { name: "unsubscribe", arity: -1, verb: Verb::Unsubscribe(Kind::Channel) },
];

/// Finds the request's command, and checks the number of its words.
pub fn row_of(args: &Args<'_>) -> Result<&'static Row, WireError> {
    let row = lookup(&args[0]).ok_or_else(|| WireError::unknown_command(args))?;
    let word_count = usize::from(row.arity.unsigned_abs());
    let fits = args.len() == word_count || (row.arity < 0 && args.len() > word_count);
    if fits { Ok(row) } else { Err(WireError::WrongArity(row.name)) }
}

pub fn command(args: &Args<'_>, reply: &mut Reply) -> Result<(), WireError> {
    match (args.get(1).unwrap_or(b"info").to_ascii_lowercase().as_slice(), args.len()) {
        (b"info", 1 | 2) => describe(ROWS.iter().map(Some), reply),
        (b"info", _) => describe(args.behind(2).iter().map(lookup), reply),
        (b"count", 2) => reply.integer(ROWS.len() as i64),
        (b"list", 2) => {
            reply.array(ROWS.len());
            ROWS.iter().for_each(|row| reply.bulk(row.name.as_bytes()));
        }
        _ => return Err(WireError::subcommand_or_arity("COMMAND", &args[1])),
    }
    Ok(())
}

fn lookup(name: &[u8]) -> Option<&'static Row> {
    ROWS.iter().find(|row| name.eq_ignore_ascii_case(row.name.as_bytes()))
}

fn describe(rows: impl ExactSizeIterator<Item = Option<&'static Row>>, reply: &mut Reply) {
    reply.array(rows.len());
    for row in rows {
        let Some(row) = row else {
            reply.null();
            continue;
        };
        reply.array(10);
        reply.bulk(row.name.as_bytes());
        reply.integer(row.arity.into());
        // Flags; the first key, the last key and the step; ACL categories, tips, key specifications and subcommands.
        reply.set(0);
        (0..3).for_each(|_| reply.integer(0));
        (0..4).for_each(|_| reply.set(0));
    }
}
