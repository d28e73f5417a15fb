//! `COMMAND DOCS`: summaries and arguments, from the rows.

use std::collections::BTreeSet;

use kvorum_protocol::{Args, Reply};

use crate::names::CommandNames;
use crate::spec::{Argument, ArgumentType, Row};

/// Documents the named commands, each once and unknown ones left out, or all.
pub(super) fn reply(commands: &CommandNames, args: &Args<'_>, reply: &mut Reply) {
    let rows: Vec<&Row> = if args.len() == 2 {
        commands.rows().collect()
    } else {
        let mut named = BTreeSet::new();
        args.iter().skip(2).filter_map(|name| commands.lookup_full(name)).filter(|row| named.insert(row.name)).collect()
    };
    reply.map(rows.len());
    for row in rows {
        reply_row(row, reply);
    }
}

/// One key and value of a map.
fn reply_row(row: &Row, reply: &mut Reply) {
    reply.bulk(row.name.as_bytes());
    let docs = &row.docs;
    reply.map(4 + usize::from(!docs.arguments.is_empty()) + usize::from(row.is_container()));
    reply_pair("summary", docs.summary, reply);
    reply_pair("since", docs.since, reply);
    reply_pair("group", docs.group.text(), reply);
    reply_pair("complexity", docs.complexity, reply);
    if !docs.arguments.is_empty() {
        reply.bulk(b"arguments");
        reply_arguments(docs.arguments, reply);
    }
    if row.is_container() {
        reply.bulk(b"subcommands");
        reply.map(row.subcommands.len());
        for subcommand in row.subcommands {
            reply_row(subcommand, reply);
        }
    }
}

/// A set of simple strings.
pub(super) fn reply_words(words: impl ExactSizeIterator<Item = &'static str>, reply: &mut Reply) {
    reply.set(words.len());
    for word in words {
        reply.simple(word);
    }
}

fn reply_pair(name: &str, value: &str, reply: &mut Reply) {
    reply.bulk(name.as_bytes());
    reply.bulk(value.as_bytes());
}

fn reply_arguments(arguments: &[Argument], reply: &mut Reply) {
    reply.array(arguments.len());
    for argument in arguments {
        reply_argument(argument, reply);
    }
}

fn reply_argument(argument: &Argument, reply: &mut Reply) {
    // Redis 7.2 adds the text to display, for all arguments that are not made of others.
    let display_text = match argument.kind {
        ArgumentType::OneOf | ArgumentType::Block => None,
        ArgumentType::String
        | ArgumentType::Integer
        | ArgumentType::Double
        | ArgumentType::Key
        | ArgumentType::Pattern
        | ArgumentType::UnixTime
        | ArgumentType::PureToken => Some(argument.name),
    };
    let optional = usize::from(display_text.is_some())
        + usize::from(argument.token.is_some())
        + usize::from(argument.key_spec.is_some())
        + usize::from(!argument.flags.is_empty())
        + usize::from(!argument.arguments.is_empty());
    reply.map(2 + optional);
    reply_pair("name", argument.name, reply);
    reply_pair("type", argument.kind.text(), reply);
    reply_optional("display_text", display_text, reply);
    if let Some(index) = argument.key_spec {
        reply.bulk(b"key_spec_index");
        reply.integer(i64::from(index));
    }
    reply_optional("token", argument.token, reply);
    if !argument.flags.is_empty() {
        reply.bulk(b"flags");
        reply_words(argument.flags.iter().map(|flag| flag.text()), reply);
    }
    if !argument.arguments.is_empty() {
        reply.bulk(b"arguments");
        reply_arguments(argument.arguments, reply);
    }
}

fn reply_optional(name: &str, text: Option<&str>, reply: &mut Reply) {
    if let Some(text) = text {
        reply_pair(name, text, reply);
    }
}
