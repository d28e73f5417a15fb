//! JSON values as replies. Hot path.

use kvorum_keyspace::types::json::{Kind, Node, Number, string_len};
use kvorum_protocol::{Protocol, Reply};

use super::path::Path;
use super::work::Work;
use crate::errors::JsonError;
use crate::parse::Keyword;

/// The values of the FORMAT option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// All matches in one JSON text.
    String,
    /// Each match as JSON text.
    Strings,
    /// Scalars in RESP3's types, and containers as JSON text.
    Expand1,
    /// Everything in RESP3's types.
    Expand,
}

/// The white space that JSON.GET adds.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Spacing<'a> {
    pub indent: &'a [u8],
    pub newline: &'a [u8],
    pub space: &'a [u8],
}

impl Format {
    pub fn parse(word: &[u8]) -> Result<Self, JsonError> {
        match Keyword::new(word).as_bytes() {
            b"string" => Ok(Self::String),
            b"strings" => Ok(Self::Strings),
            b"expand1" => Ok(Self::Expand1),
            b"expand" => Ok(Self::Expand),
            _ => Err(JsonError::ReplyFormat),
        }
    }

    /// The caller has paid for a walk over the value.
    pub fn reply(self, node: Node<'_>, reply: &mut Reply) {
        match (self, node.kind()) {
            (Self::String | Self::Strings, _) | (Self::Expand1, Kind::Array | Kind::Object) => {
                reply_text(node.to_text(), reply);
            }
            (Self::Expand, Kind::Array) => {
                reply.array(node.child_count());
                node.children().for_each(|child| self.reply(child.node, reply));
            }
            (Self::Expand, Kind::Object) => {
                reply.map(node.child_count());
                for child in node.children() {
                    reply.bulk(child.name().as_bytes());
                    self.reply(child.node, reply);
                }
            }
            (_, Kind::Boolean) => reply.boolean(node.is_true()),
            (_, Kind::String) => reply.bulk(node.string().unwrap_or_default().as_bytes()),
            (_, Kind::Number | Kind::Null) => reply_optional(node.number(), reply, reply_number),
        }
    }
}

impl Spacing<'_> {
    /// Adds the white space to canonical text.
    pub fn apply(&self, text: Vec<u8>, work: &mut Work) -> Result<Vec<u8>, JsonError> {
        if *self == Self::default() {
            return Ok(text);
        }
        // The text itself has been paid for.
        work.refund(text.len());
        let measure = |_: &mut Work, bytes_max: usize| {
            let mut bytes = 0;
            let counted = self.write(&text, |piece, times| {
                bytes += piece.len() * times;
                if bytes <= bytes_max { Ok(()) } else { Err(JsonError::TooMuchWork) }
            });
            counted.map(|()| bytes)
        };
        let mut out = Work::buffer(work.admit_text(measure)?)?;
        self.write(&text, |piece, times| {
            let times = if piece.is_empty() { 0 } else { times };
            (0..times).try_for_each(|_| work.append(piece, &mut out))
        })?;
        Ok(out)
    }

    /// Hands `sink` each piece of the result, and how often it is repeated.
    fn write(&self, text: &[u8], mut sink: impl FnMut(&[u8], usize) -> Result<(), JsonError>) -> Result<(), JsonError> {
        let mut rest = text;
        let mut depth = 0;
        while !rest.is_empty() {
            let token;
            (token, rest) = rest.split_at(match rest {
                [b'"', ..] => string_len(rest),
                [b'[' | b'{', b']' | b'}', ..] => 2,
                _ => 1,
            });
            if matches!(token, b"]" | b"}") {
                depth -= 1;
                sink(self.newline, 1).and_then(|()| sink(self.indent, depth))?;
            }
            sink(token, 1)?;
            depth += usize::from(matches!(token, b"[" | b"{"));
            match token {
                b"[" | b"{" | b"," => sink(self.newline, 1).and_then(|()| sink(self.indent, depth))?,
                b":" => sink(self.space, 1)?,
                _ => (),
            }
        }
        Ok(())
    }
}

pub fn is_resp3(reply: &Reply) -> bool {
    reply.protocol() == Protocol::Resp3
}

pub fn reply_text(text: Vec<u8>, reply: &mut Reply) {
    reply.bulk_made(text);
}

pub fn reply_count(count: usize, reply: &mut Reply) {
    reply.integer(count as i64);
}

pub fn reply_number(number: Number, reply: &mut Reply) {
    match number {
        Number::Integer(integer) if let Ok(integer) = i64::try_from(integer) => reply.integer(integer),
        Number::Integer(_) | Number::Float(_) => reply.double(number.as_f64()),
    }
}

pub fn reply_optional<T>(result: Option<T>, reply: &mut Reply, write: impl Fn(T, &mut Reply)) {
    match result {
        Some(result) => write(result, reply),
        None => reply.null(),
    }
}

/// Answers a write with one result per match. A legacy path gets only the last result, or an error with `complaint`.
pub fn reply_results<T>(
    path: &Path,
    results: Vec<Option<T>>,
    complaint: &'static str,
    reply: &mut Reply,
    write: impl Fn(T, &mut Reply),
) -> Result<(), JsonError> {
    if path.is_legacy {
        write(results.into_iter().flatten().next_back().ok_or(JsonError::NoPathOr(complaint))?, reply);
    } else {
        reply.array(results.len());
        results.into_iter().for_each(|result| reply_optional(result, reply, &write));
    }
    Ok(())
}
