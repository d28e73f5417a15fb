//! The reads that answer one question about each match of a path.
//!
//! With a legacy path they answer for the first match only. Redis's commands differ in what they say if the key or the
//! match is missing, and each [`Question`] follows its command.

use kvorum_keyspace::types::json::{Kind, Node, Number, Text};
use kvorum_protocol::Reply;

use super::compare::are_equal;
use super::path::{LEGACY_ROOT, Path};
use super::render::{Format, is_resp3, reply_count};
use super::select::Found;
use super::work::{VISIT_BYTES, Work, document, read};
use crate::errors::JsonError::{self, Expected, NoKey, NoPath, NoPathOr};
use crate::errors::WireError;
use crate::parse::{Argv, integer_argument, rank_of};
use crate::spec::{Db, WORK_PER_BODY_BYTE, commands};

commands! { [Json]
    "json.type"         -2 [Readonly] key(1, Read) long_read(json_type);
    "json.strlen"       -2 [Readonly] key(1, Read) long_read(json_strlen);
    "json.arrlen"       -2 [Readonly] key(1, Read) long_read(json_arrlen);
    "json.arrindex"     -4 [Readonly] key(1, Read) long_read(json_arrindex);
    "json.objlen"       -2 [Readonly] key(1, Read) long_read(json_objlen);
    "json.objkeys"      -2 [Readonly] key(1, Read) long_read(json_objkeys);
    "json.resp"         -2 [Readonly] key(1, Read) long_read(json_resp);
    "json.debug"        -2 [];
    "json.debug|memory" -3 [Readonly] key(2, Read) long_read(json_debug_memory);
    "json.debug|help"    2 [Loading Stale] node(Help);
}

/// A fixed reply or an error.
type Fallback = Result<fn(&mut Reply), JsonError>;
const NULL: Fallback = Ok(Reply::null);

struct Question {
    /// The kind of value that has an answer, and a legacy path's error for another kind. Other paths get a null.
    kind: Option<(Kind, JsonError)>,
    no_key: Fallback,
    legacy_no_key: Fallback,
    legacy_no_match: Fallback,
}

const USUAL: Question = Question { kind: None, no_key: Err(NoKey), legacy_no_key: NULL, legacy_no_match: Err(NoPath) };

fn json_type(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if is_resp3(reply) {
        reply.array(1);
    }
    Question { no_key: NULL, legacy_no_match: NULL, ..USUAL }.ask(args, db, reply, |node, _, reply| {
        reply.bulk(match node.kind() {
            Kind::Null => b"null",
            Kind::Boolean => b"boolean",
            Kind::Number if matches!(node.number(), Some(Number::Integer(_))) => b"integer",
            Kind::Number => b"number",
            Kind::String => b"string",
            Kind::Array => b"array",
            Kind::Object => b"object",
        });
        Ok(())
    })
}

fn json_strlen(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    Question { kind: Some((Kind::String, Expected("string"))), ..USUAL }.ask(args, db, reply, reply_len)
}

fn json_arrlen(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    Question { kind: Some((Kind::Array, NoPathOr("not an array"))), ..USUAL }.ask(args, db, reply, reply_len)
}

fn json_objlen(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let kind = Some((Kind::Object, Expected("object")));
    let no_key = Err(NoPathOr("not an object"));
    Question { kind, no_key, legacy_no_match: NULL, ..USUAL }.ask(args, db, reply, reply_len)
}

fn json_objkeys(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let kind = Some((Kind::Object, NoPathOr("not an object")));
    Question { kind, legacy_no_match: NULL, ..USUAL }.ask(args, db, reply, |object, work, reply| {
        reply.array(object.child_count());
        object.children().try_for_each(|member| {
            work.spend(VISIT_BYTES + member.label.len()).map(|()| reply.bulk(member.name().as_bytes()))
        })
    })
}

fn json_arrindex(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if args.len() > 5 {
        return Err(WireError::WrongArity("json.arrindex"));
    }
    let word = |index| args.clone().nth(index);
    let json = word(2).ok_or(WireError::Syntax)?;
    let start = word(3).map_or(Ok(0), integer_argument)?;
    let stop = word(4).map_or(Ok(0), integer_argument)?;
    let kind = Some((Kind::Array, Expected("array")));
    let question = Question { kind, no_key: Err(NoPath), legacy_no_key: Err(NoPath), ..USUAL };
    question.ask(args, db, reply, |array, work, reply| {
        work.spend(json.len() * WORK_PER_BODY_BYTE)?;
        let wanted = Text::parse(json)?;
        let len = array.child_count();
        let start = rank_of(start, len).unwrap_or(0).min(len.saturating_sub(1));
        let end = if stop == 0 { len } else { rank_of(stop, len).unwrap_or(0) };
        for (index, element) in (start..end).zip(array.children().skip(start)) {
            if are_equal(wanted.node(), element.node, work)? {
                reply_count(index, reply);
                return Ok(());
            }
        }
        reply.integer(-1);
        Ok(())
    })
}

fn json_resp(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    Question { no_key: NULL, ..USUAL }.ask(args, db, reply, reply_nested)
}

fn json_debug_memory(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let question =
        Question { no_key: Ok(|reply| reply.array(0)), legacy_no_key: Ok(|reply| reply.integer(0)), ..USUAL };
    question.ask(args, db, reply, |node, work, reply| work.measure(node).map(|bytes| reply_count(bytes, reply)))
}

impl Question {
    /// `args` start with the key and an optional path.
    fn ask(
        self,
        mut args: Argv<'_>,
        db: &mut Db<'_>,
        reply: &mut Reply,
        answer: impl Fn(Node<'_>, &mut Work, &mut Reply) -> Result<(), JsonError>,
    ) -> Result<(), WireError> {
        let key = args.word()?;
        let path = Path::parse(args.next().unwrap_or(LEGACY_ROOT))?;
        let Some(document) = document(db, key)? else {
            let fallback = if path.is_legacy { self.legacy_no_key } else { self.no_key };
            return Ok(fallback.map(|write| write(reply))?);
        };
        read(db, reply, |work, reply| {
            let mut found = Found::new(&path.steps, document.root(), work)?;
            match (path.is_legacy, found.count) {
                (true, 0) => self.legacy_no_match.clone()?(reply),
                (true, _) => found.keep_first(),
                (false, count) => reply.array(count),
            }
            found.for_each(work, &mut |node, work| {
                work.visit(node)?;
                match self.kind.as_ref().filter(|(kind, _)| *kind != node.kind()) {
                    Some((_, error)) if path.is_legacy => return Err(error.clone()),
                    Some(_) => reply.null(),
                    None => answer(node, work, reply)?,
                }
                Ok(())
            })
        })
    }
}

fn reply_len(node: Node<'_>, _: &mut Work, reply: &mut Reply) -> Result<(), JsonError> {
    reply_count(node.string().map_or_else(|| node.child_count(), |string| string.len()), reply);
    Ok(())
}

/// A container becomes an array that starts with its opening bracket.
fn reply_nested(node: Node<'_>, work: &mut Work, reply: &mut Reply) -> Result<(), JsonError> {
    match node.kind() {
        Kind::Null | Kind::Number | Kind::String => Format::Expand.reply(node, reply),
        Kind::Boolean => reply.simple(if node.is_true() { "true" } else { "false" }),
        Kind::Array => {
            reply.array(1 + node.child_count());
            reply.simple("[");
        }
        Kind::Object => {
            reply.array(1 + 2 * node.child_count());
            reply.simple("{");
        }
    }
    node.children().try_for_each(|child| {
        work.spend(child.label.len()).and_then(|()| work.visit(child.node))?;
        if node.kind() == Kind::Object {
            reply.bulk(child.name().as_bytes());
        }
        reply_nested(child.node, work, reply)
    })
}
