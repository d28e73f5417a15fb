//! `COMMAND` in all its forms, answered from the table alone. `COMMAND DOCS` is in `docs.rs`.

use kvorum_protocol::{Args, Reply};

use crate::errors::WireError;
use crate::introspection::docs::{self, reply_words};
use crate::modules::is_in_module;
use crate::names::CommandNames;
use crate::parse::{GLOB_STEPS_MAX, Keyword, glob_matches_ignoring_case};
use crate::spec::{CommandCommand, KeyBegin, KeyFind, KeyFlag, KeyRange, KeySpec, NodeCommand, Row, Run};
use crate::table;

/// A request that names commands over and over gets null for those beyond this many bytes of reply.
const INFO_BYTES_MAX: usize = 1 << 20;

/// Answers `COMMAND` or one of its subcommands (`HELP` aside).
pub fn reply(which: CommandCommand, args: &Args<'_>, reply: &mut Reply) {
    reply_with(&CommandNames::default(), which, args, reply);
}

/// Like [`reply`], on a node that may have renamed commands.
pub fn reply_with(commands: &CommandNames, which: CommandCommand, args: &Args<'_>, reply: &mut Reply) {
    match which {
        CommandCommand::All => reply_all(commands, reply),
        CommandCommand::Count => reply.integer(commands.rows().count() as i64),
        CommandCommand::Info => reply_info(commands, args, reply),
        CommandCommand::Docs => docs::reply(commands, args, reply),
        CommandCommand::List => reply_list(commands, args, reply),
        CommandCommand::Getkeys => reply_keys(commands, args, reply, |key, _, reply| reply.bulk(key)),
        CommandCommand::Getkeysandflags => reply_keys(commands, args, reply, |key, flags, reply| {
            reply.array(2);
            reply.bulk(key);
            reply_words(flags.iter().map(|flag| flag.text()), reply);
        }),
    }
}

fn reply_all(commands: &CommandNames, reply: &mut Reply) {
    reply.array(commands.rows().count());
    for row in commands.rows() {
        reply_row(row, reply);
    }
}

fn reply_info(commands: &CommandNames, args: &Args<'_>, reply: &mut Reply) {
    if args.len() == 2 {
        return reply_all(commands, reply);
    }
    reply.array(args.len() - 2);
    let begin = reply.len();
    for name in args.iter().skip(2) {
        match commands.lookup_full(name) {
            Some(row) if reply.len() - begin < INFO_BYTES_MAX => reply_row(row, reply),
            Some(_) | None => reply.null(),
        }
    }
}

fn reply_row(row: &Row, reply: &mut Reply) {
    reply.array(10);
    reply.bulk(row.name.as_bytes());
    reply.integer(i64::from(row.arity));
    reply_words(row.flags.iter().map(|flag| flag.text()), reply);
    let KeyRange { first, last, step } = row.keys;
    for number in [first, last, step] {
        reply.integer(i64::from(number));
    }
    reply_words(row.categories.iter().map(|category| category.text()), reply);
    reply.set(row.tips.len());
    for tip in row.tips {
        reply.bulk(tip.as_bytes());
    }
    reply.set(row.key_specs.len());
    for spec in row.key_specs {
        reply_key_spec(spec, reply);
    }
    // As Redis does: the empty list is a set.
    if row.subcommands.is_empty() {
        return reply.set(0);
    }
    reply.array(row.subcommands.len());
    for subcommand in row.subcommands {
        reply_row(subcommand, reply);
    }
}

fn reply_key_spec(spec: &KeySpec, reply: &mut Reply) {
    reply.map(3 + usize::from(spec.notes.is_some()));
    if let Some(notes) = spec.notes {
        reply.bulk(b"notes");
        reply.bulk(notes.as_bytes());
    }
    reply.bulk(b"flags");
    reply_words(spec.flags.iter().map(|flag| flag.text()), reply);
    reply.bulk(b"begin_search");
    match spec.begin {
        KeyBegin::Index(index) => reply_search("index", None, &[("index", index)], reply),
        KeyBegin::Keyword { keyword, from } => reply_search("keyword", Some(keyword), &[("startfrom", from)], reply),
    }
    reply.bulk(b"find_keys");
    let (kind, numbers) = match spec.find {
        KeyFind::Range { last, step, limit } => ("range", [("lastkey", last), ("keystep", step), ("limit", limit)]),
        KeyFind::Counted { step } => ("keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", step)]),
    };
    reply_search(kind, None, &numbers, reply);
}

fn reply_search(kind: &str, keyword: Option<&str>, numbers: &[(&str, i16)], reply: &mut Reply) {
    reply.map(2);
    reply.bulk(b"type");
    reply.bulk(kind.as_bytes());
    reply.bulk(b"spec");
    reply.map(numbers.len() + usize::from(keyword.is_some()));
    if let Some(keyword) = keyword {
        reply.bulk(b"keyword");
        reply.bulk(keyword.as_bytes());
    }
    for (name, number) in numbers {
        reply.bulk(name.as_bytes());
        reply.integer(i64::from(*number));
    }
}

fn reply_list(commands: &CommandNames, args: &Args<'_>, reply: &mut Reply) {
    let names = match listed_names(commands, args) {
        Ok(names) => names,
        Err(error) => return error.reply(reply),
    };
    reply.array(names.len());
    for name in names {
        reply.bulk(name.as_bytes());
    }
}

fn listed_names(commands: &CommandNames, args: &Args<'_>) -> Result<Vec<&'static str>, WireError> {
    let filter = list_filter(args)?;
    let mut steps = GLOB_STEPS_MAX;
    let mut names = Vec::new();
    for row in commands.rows().flat_map(|row| std::iter::once(row).chain(row.subcommands)) {
        if filter.lets_through(row, &mut steps)? {
            names.push(row.name);
        }
    }
    Ok(names)
}

enum ListFilter<'a> {
    None,
    Module(&'a [u8]),
    Category(&'a [u8]),
    Pattern(&'a [u8]),
}

fn list_filter<'a>(args: &Args<'a>) -> Result<ListFilter<'a>, WireError> {
    let (Some(by), Some(kind), Some(value), 5) = (args.get(2), args.get(3), args.get(4), args.len()) else {
        return if args.len() == 2 { Ok(ListFilter::None) } else { Err(WireError::Syntax) };
    };
    if !by.eq_ignore_ascii_case(b"filterby") {
        return Err(WireError::Syntax);
    }
    match Keyword::new(kind).as_bytes() {
        b"module" => Ok(ListFilter::Module(value)),
        b"aclcat" => Ok(ListFilter::Category(value)),
        b"pattern" => Ok(ListFilter::Pattern(value)),
        _ => Err(WireError::Syntax),
    }
}

impl ListFilter<'_> {
    /// `steps`: of matching; see `glob.rs`.
    fn lets_through(&self, row: &Row, steps: &mut usize) -> Result<bool, WireError> {
        Ok(match self {
            Self::None => true,
            Self::Module(name) => is_in_module(row, name),
            Self::Category(name) => {
                row.categories.iter().any(|category| category.text().as_bytes()[1..].eq_ignore_ascii_case(name))
            }
            Self::Pattern(pattern) => glob_matches_ignoring_case(pattern, row.name.as_bytes(), steps)?,
        })
    }
}

/// Answers with the keys of the request that begins at the third word, each as `reply_key` writes it.
fn reply_keys(
    commands: &CommandNames,
    args: &Args<'_>,
    reply: &mut Reply,
    reply_key: fn(&[u8], &[KeyFlag], &mut Reply),
) {
    let request = args.behind(2);
    match key_uses(commands, &request) {
        Err(error) => error.reply(reply),
        Ok(uses) => {
            reply.array(uses.len());
            uses.into_iter().for_each(|(position, flags)| reply_key(&request[position], flags, reply));
        }
    }
}

/// The position of each key, and what the request does to it.
fn key_uses(commands: &CommandNames, request: &Args<'_>) -> Result<Vec<(usize, &'static [KeyFlag])>, WireError> {
    let row = request.get(0).and_then(|name| commands.lookup(name)).ok_or(WireError::GetkeysUnknown)?;
    let row = match request.get(1) {
        Some(word) if row.is_container() => table::subcommand(row, word).ok_or(WireError::GetkeysUnknown)?,
        Some(_) | None => row,
    };
    if row.key_specs.iter().all(|spec| spec.flags.contains(&KeyFlag::NotKey)) {
        return Err(WireError::GetkeysWithoutKeys);
    }
    if !row.accepts(request.len()) {
        return Err(WireError::GetkeysArity);
    }
    let mut uses = Vec::new();
    // Only a script may have a count of no keys.
    if matches!(row.run, Run::Node(NodeCommand::Eval(_))) && request.get(2) == Some(b"0") {
        return Ok(uses);
    }
    for spec in row.key_specs {
        let flags = spec.flags_for(request);
        uses.extend(spec.positions(request).ok_or(WireError::GetkeysInvalid)?.map(|position| (position, flags)));
    }
    if uses.is_empty() { Err(WireError::GetkeysInvalid) } else { Ok(uses) }
}
