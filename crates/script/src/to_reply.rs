//! A script's result as the reply to its client. Tables are read raw, so none of the script's code runs here. Hot path.

use kvorum_protocol::{Protocol, REPLY_BYTES_MAX, Reply};

use crate::bridge::{BYTES_PER_WORK, Bridge};
use crate::failure::bounded_text;
use crate::host::Stop;
use crate::stack::{Table, Value};

/// Nesting of a script's reply. A table that lies deeper becomes an error element, as in Redis.
pub const DEPTH_MAX: usize = 256;
/// Walking a table takes time for its empty slots too, which cannot be counted, so each table counts as much work.
const TABLE_WORK: usize = 256;

pub fn write(bridge: &Bridge, value: &Value<'_>, reply: &mut Reply) -> mlua::Result<()> {
    Writer { bridge, start: reply.len(), reply }.value(value, 0)
}

struct Writer<'a> {
    bridge: &'a Bridge,
    reply: &'a mut Reply,
    /// Where this reply begins in `reply`.
    start: usize,
}

/// What follows the head of a table in the reply.
enum Members<'a> {
    None,
    Entries(Table<'a>),
    Keys(Table<'a>),
    Elements { count: usize },
}

impl Writer<'_> {
    fn value(&mut self, value: &Value<'_>, depth: usize) -> mlua::Result<()> {
        self.charge(0)?;
        match value {
            Value::String(text) => {
                self.charge(text.len())?;
                self.reply.bulk(text);
            }
            // Redis on x86-64 gives the least integer for NaN and for every number that is out of range.
            Value::Number(number) if number.abs() < i64::MAX as f64 => self.reply.integer(*number as i64),
            Value::Number(_) => self.reply.integer(i64::MIN),
            Value::Boolean(value) if self.bridge.protocol() == Protocol::Resp3 => self.reply.boolean(*value),
            Value::Boolean(true) => self.reply.integer(1),
            Value::Table(_) if depth >= DEPTH_MAX => self.reply.error("ERR reached lua stack limit"),
            Value::Table(table) => self.table(table, depth + 1)?,
            Value::Nil | Value::Null | Value::Boolean(false) | Value::Other(_) => self.reply.null(),
        }
        Ok(())
    }

    /// § A small heap can describe a huge reply, because tables can share or contain each other.
    fn charge(&self, bytes: usize) -> mlua::Result<()> {
        let total = self.reply.len() - self.start + bytes;
        if total > REPLY_BYTES_MAX {
            return Err(self.bridge.stop(Stop::MemoryLimit));
        }
        self.bridge.check_buffer(total)?;
        self.bridge.spend(4 + bytes / BYTES_PER_WORK)
    }

    /// § The functions that recurse stay small, so that the deepest reply fits the stack of an unoptimised build too.
    fn table(&mut self, table: &Table<'_>, depth: usize) -> mlua::Result<()> {
        match self.head(table)? {
            Members::None => Ok(()),
            Members::Entries(map) => self.entries(&map, depth),
            Members::Keys(set) => self.keys(&set, depth),
            Members::Elements { count } => self.elements(table, count, depth),
        }
    }

    fn entries(&mut self, map: &Table<'_>, depth: usize) -> mlua::Result<()> {
        while let Some((key, value)) = map.next_entry()? {
            self.value(&key, depth)?;
            self.value(&value, depth)?;
        }
        Ok(())
    }

    fn keys(&mut self, set: &Table<'_>, depth: usize) -> mlua::Result<()> {
        while let Some((member, _)) = set.next_entry()? {
            self.value(&member, depth)?;
        }
        Ok(())
    }

    fn elements(&mut self, array: &Table<'_>, count: usize, depth: usize) -> mlua::Result<()> {
        for index in 1..=count {
            self.value(&array.element(index)?, depth)?;
        }
        Ok(())
    }

    /// Writes all of a table but its members.
    fn head<'s>(&mut self, table: &Table<'s>) -> mlua::Result<Members<'s>> {
        self.bridge.spend(TABLE_WORK)?;
        if self.scalar(table)? {
            return Ok(Members::None);
        }
        if let Value::Table(map) = table.field("map")? {
            self.reply.map(entry_count(&map)?);
            return Ok(Members::Entries(map));
        }
        if let Value::Table(set) = table.field("set")? {
            self.reply.set(entry_count(&set)?);
            return Ok(Members::Keys(set));
        }
        // An array ends at its first nil.
        let mut count = 0;
        while !matches!(table.element(count + 1)?, Value::Nil) {
            count += 1;
        }
        self.reply.array(count);
        Ok(Members::Elements { count })
    }

    /// Writes a table that stands for a single value, such as `{ok = "OK"}`. False if `table` is none of those.
    fn scalar(&mut self, table: &Table<'_>) -> mlua::Result<bool> {
        if let Value::String(text) = table.field("err")? {
            self.reply.error(&bounded_text(text));
        } else if let Value::String(text) = table.field("ok")? {
            self.line(b"+", text)?;
        } else if let Value::Number(number) = table.field("double")? {
            self.reply.double(number);
        } else if let Value::String(digits) = table.field("big_number")? {
            match self.reply.protocol() {
                Protocol::Resp2 => self.line(format!("${}\r\n", digits.len()).as_bytes(), digits)?,
                Protocol::Resp3 => self.line(b"(", digits)?,
            }
        } else if let Value::Table(verbatim) = table.field("verbatim_string")?
            && let Value::String(format) = verbatim.field("format")?
            && let Value::String(text) = verbatim.field("string")?
        {
            let letter = |index| format.get(index).copied().filter(u8::is_ascii_graphic).map_or(' ', char::from);
            self.charge(text.len())?;
            self.reply.verbatim(&(0..3).map(letter).collect::<String>(), text);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// § Line breaks in `text` become spaces, so that a script cannot forge a second reply.
    fn line(&mut self, header: &[u8], text: &[u8]) -> mlua::Result<()> {
        self.charge(text.len())?;
        self.reply.append_raw(header);
        for (index, part) in text.split(|byte| matches!(byte, b'\r' | b'\n')).enumerate() {
            self.reply.append_raw(if index == 0 { b"" } else { b" " });
            self.reply.append_raw(part);
        }
        self.reply.append_raw(b"\r\n");
        Ok(())
    }
}

fn entry_count(table: &Table<'_>) -> mlua::Result<usize> {
    let mut count = 0;
    while table.next_entry()?.is_some() {
        count += 1;
    }
    Ok(count)
}
