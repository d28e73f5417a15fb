//! A command's reply, in RESP2 or RESP3, as the Lua value that `redis.call` returns. Hot path.

use kvorum_protocol::parse_integer;

use crate::builder::Builder;
use crate::failure::raise;
use crate::stack::Step;

/// Nesting of a command's reply. No command comes near it.
const DEPTH_MAX: usize = 32;
/// What Lua allocates for an element of an array.
pub(crate) const ELEMENT_BYTES: usize = 16;

pub(crate) fn push<'a>(builder: &mut Builder<'a>, reply: &'a [u8]) -> mlua::Result<()> {
    Reader { rest: reply }.value(builder, 0)
}

fn malformed() -> mlua::Error {
    raise("ERR The command's reply cannot be converted to a Lua value")
}

fn parse_count(line: &[u8]) -> mlua::Result<usize> {
    parse_integer(line).and_then(|count| usize::try_from(count).ok()).ok_or_else(malformed)
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, builder: &mut Builder<'a>, depth: usize) -> mlua::Result<()> {
        let end = self.rest.iter().position(|byte| *byte == b'\r').filter(|_| depth <= DEPTH_MAX);
        let (kind, line) = self.take(end.ok_or_else(malformed)?)?.split_first().ok_or_else(malformed)?;
        match kind {
            b':' => builder.push(Step::Number(parse_integer(line).ok_or_else(malformed)? as f64)),
            b'$' | b'*' if line == b"-1" => builder.push(Step::Boolean(false)),
            b'$' => builder.string(self.take(parse_count(line)?)?),
            b'+' => builder.wrapped("ok", |builder| builder.string(line)),
            b'-' => builder.wrapped("err", |builder| builder.string(line)),
            b'_' => builder.push(Step::Nil),
            b'#' => builder.push(Step::Boolean(line == b"t")),
            b',' => {
                let number = str::from_utf8(line).ok().and_then(|text| text.parse().ok()).ok_or_else(malformed)?;
                builder.wrapped("double", |builder| builder.push(Step::Number(number)))
            }
            b'(' => builder.wrapped("big_number", |builder| builder.string(line)),
            b'=' => builder.wrapped("verbatim_string", |builder| self.verbatim(builder, line)),
            b'*' | b'>' => {
                let count = parse_count(line)?;
                builder.bridge.check_heap(builder.stack.heap_bytes(), count.saturating_mul(ELEMENT_BYTES))?;
                builder.push(Step::Table { elements: count, fields: 0 })?;
                (1..=count).try_for_each(|index| {
                    self.value(builder, depth + 1)?;
                    builder.push(Step::SetElement(index))
                })
            }
            b'%' | b'~' => {
                let field = if *kind == b'%' { "map" } else { "set" };
                builder.wrapped(field, |builder| self.entries(builder, *kind, line, depth + 1))
            }
            // Scripts do not see attributes.
            b'|' => {
                self.entries(builder, *kind, line, depth + 1)?;
                builder.push(Step::Pop)?;
                self.value(builder, depth + 1)
            }
            _ => Err(malformed()),
        }
    }

    fn verbatim(&mut self, builder: &mut Builder<'a>, length: &[u8]) -> mlua::Result<()> {
        let (format, text) = self.take(parse_count(length)?)?.split_at_checked(4).ok_or_else(malformed)?;
        builder.push(Step::Table { elements: 0, fields: 2 })?;
        [("format", &format[..3]), ("string", text)].into_iter().try_for_each(|(field, value)| {
            builder.string(field.as_bytes())?;
            builder.string(value)?;
            builder.push(Step::SetField)
        })
    }

    /// The entries of a map or an attribute, or the members of a set, each of which has the value true.
    fn entries(&mut self, builder: &mut Builder<'a>, kind: u8, count: &[u8], depth: usize) -> mlua::Result<()> {
        builder.push(Step::Table { elements: 0, fields: 0 })?;
        (0..parse_count(count)?).try_for_each(|_| {
            self.value(builder, depth)?;
            if kind == b'~' { builder.push(Step::Boolean(true)) } else { self.value(builder, depth) }?;
            builder.push(Step::SetField)
        })
    }

    /// Takes `count` bytes and skips the line break after them.
    fn take(&mut self, count: usize) -> mlua::Result<&'a [u8]> {
        let (bytes, rest) = self.rest.split_at_checked(count).ok_or_else(malformed)?;
        self.rest = rest.strip_prefix(b"\r\n").ok_or_else(malformed)?;
        Ok(bytes)
    }
}
