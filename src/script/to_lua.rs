//! A command's reply, in RESP2 or RESP3, as the Lua value that `redis.call` returns. Hot path.

use mlua::{IntoLua, Lua, Value};

use crate::script::bridge::Bridge;
use crate::script::failure::raise;

/// Nesting of a command's reply. No command comes near it.
const DEPTH_MAX: usize = 32;

pub fn read(lua: &Lua, bridge: &Bridge, reply: &[u8]) -> mlua::Result<Value> {
    // The reader checks the heap itself. That is much faster than mlua's protected call per allocation.
    let limit = lua.set_memory_limit(0)?;
    let value = Reader { lua, bridge, rest: reply }.value(0);
    lua.set_memory_limit(limit)?;
    value
}

/// The table `{[field] = text}`.
pub fn field_table(lua: &Lua, field: &str, text: &[u8]) -> mlua::Result<Value> {
    wrapped(lua, field, lua.create_string(text)?)
}

fn wrapped(lua: &Lua, field: &str, value: impl IntoLua) -> mlua::Result<Value> {
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set(field, value)?;
    Ok(Value::Table(table))
}

fn malformed() -> mlua::Error {
    raise("ERR The command's reply cannot be converted to a Lua value")
}

fn parse<T: std::str::FromStr>(line: &[u8]) -> mlua::Result<T> {
    str::from_utf8(line).ok().and_then(|text| text.parse().ok()).ok_or_else(malformed)
}

struct Reader<'a> {
    lua: &'a Lua,
    bridge: &'a Bridge,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        let lua = self.lua;
        let end = self.rest.iter().position(|byte| *byte == b'\r').filter(|_| depth <= DEPTH_MAX);
        let (kind, line) = self.take(end.ok_or_else(malformed)?)?.split_first().ok_or_else(malformed)?;
        match kind {
            b':' => Ok(Value::Number(parse::<i64>(line)? as f64)),
            b'$' | b'*' if line == b"-1" => Ok(Value::Boolean(false)),
            b'$' => lua.create_string(self.bulk(line)?).map(Value::String),
            b'+' => field_table(lua, "ok", line),
            b'-' => field_table(lua, "err", line),
            b'_' => Ok(Value::Nil),
            b'#' => Ok(Value::Boolean(line == b"t")),
            b',' => wrapped(lua, "double", parse::<f64>(line)?),
            b'(' => field_table(lua, "big_number", line),
            b'=' => {
                let (format, text) = self.bulk(line)?.split_at_checked(4).ok_or_else(malformed)?;
                let fields = [("format", lua.create_string(&format[..3])?), ("string", lua.create_string(text)?)];
                wrapped(lua, "verbatim_string", lua.create_table_from(fields)?)
            }
            b'*' | b'>' => {
                let count: usize = parse(line)?;
                self.bridge.check_heap(lua, count.saturating_mul(16))?;
                let array = lua.create_table_with_capacity(count, 0)?;
                for index in 1..=count {
                    array.raw_seti(index, self.element(depth)?)?;
                }
                Ok(Value::Table(array))
            }
            b'%' => wrapped(lua, "map", self.entries(line, depth, |reader| reader.element(depth))?),
            b'~' => wrapped(lua, "set", self.entries(line, depth, |_| Ok(Value::Boolean(true)))?),
            // Scripts do not see attributes.
            b'|' => self.entries(line, depth, |reader| reader.element(depth)).and_then(|_| self.element(depth)),
            _ => Err(malformed()),
        }
    }

    fn element(&mut self, depth: usize) -> mlua::Result<Value> {
        self.bridge.check_heap(self.lua, 0)?;
        self.bridge.spend(1)?;
        self.value(depth + 1)
    }

    fn entries(
        &mut self,
        count: &[u8],
        depth: usize,
        value: impl Fn(&mut Self) -> mlua::Result<Value>,
    ) -> mlua::Result<mlua::Table> {
        let table = self.lua.create_table()?;
        for _ in 0..parse::<usize>(count)? {
            let key = self.element(depth)?;
            table.raw_set(key, value(self)?)?;
        }
        Ok(table)
    }

    fn bulk(&mut self, length: &[u8]) -> mlua::Result<&'a [u8]> {
        self.take(parse(length)?)
    }

    /// Takes `count` bytes and skips the line break after them.
    fn take(&mut self, count: usize) -> mlua::Result<&'a [u8]> {
        let (bytes, rest) = self.rest.split_at_checked(count).ok_or_else(malformed)?;
        self.rest = rest.strip_prefix(b"\r\n").ok_or_else(malformed)?;
        Ok(bytes)
    }
}
