//! The functions of `cmsgpack` and their arguments.

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::pack::Packer;
use super::unpack::Unpacker;
use crate::script::libraries::call::Call;
use crate::script::libraries::error::{ArgumentFault, LibraryError};
use crate::script::libraries::export::Exporter;
use crate::script::libraries::limits::{Output, VALUES_MAX};

/// The part of the input to unpack: at most `limit` values, from byte `offset` (counted from 0).
#[derive(PartialEq)]
struct Window {
    offset: i64,
    limit: i64,
}

impl Window {
    /// All of the input. The results do not begin with an offset then.
    const WHOLE: Self = Self { offset: 0, limit: 0 };
}

pub fn library(lua: &Lua, exporter: &Exporter) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    exporter.add(lua, &library, "pack", pack)?;
    exporter.add(lua, &library, "unpack", |call| unpack(call, Window::WHOLE))?;
    exporter.add(lua, &library, "unpack_one", |call| {
        let offset = call.optional_integer(2)?.unwrap_or(0);
        unpack(call, Window { offset, limit: 1 })
    })?;
    exporter.add(lua, &library, "unpack_limit", |call| {
        let limit = call.integer(2)?;
        let offset = call.optional_integer(3)?.unwrap_or(0);
        unpack(call, Window { offset, limit })
    })?;
    library.raw_set("_NAME", "cmsgpack")?;
    // The version whose interface this library has.
    library.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    Ok(library)
}

/// The arguments, packed one after another.
fn pack(call: &mut Call<'_>) -> Result<LuaString, LibraryError> {
    if call.arguments.is_empty() {
        return Err(call.bad_argument(0, ArgumentFault::NothingToPack));
    }
    let mut packer = Packer { output: Output::default(), meter: &mut call.meter };
    for value in &call.arguments {
        packer.value(value, 0)?;
    }
    Ok(call.lua.create_string(packer.output.bytes())?)
}

/// The offset at which to go on (-1 at the end of the input), followed by the values in `window`.
fn unpack(call: &mut Call<'_>, window: Window) -> Result<MultiValue, LibraryError> {
    // Surplus arguments would hold references that the results need.
    call.arguments.truncate(1);
    let input = call.string(1)?.as_bytes();
    let (Ok(offset), Ok(limit)) = (usize::try_from(window.offset), usize::try_from(window.limit)) else {
        return Err(LibraryError::MsgpackNegativeRange { offset: window.offset, limit: window.limit });
    };
    let rest = input.get(offset..).ok_or(LibraryError::MsgpackOffset { offset, length: input.len() })?;
    let mut unpacker = Unpacker { lua: call.lua, meter: &mut call.meter, rest };
    let mut values = Vec::new();
    while !unpacker.rest.is_empty() && (window == Window::WHOLE || values.len() < limit) {
        if values.len() == VALUES_MAX {
            return Err(LibraryError::MsgpackTooManyValues);
        }
        values.push(unpacker.value()?);
    }
    if window != Window::WHOLE {
        let next = if unpacker.rest.is_empty() { -1.0 } else { (input.len() - unpacker.rest.len()) as f64 };
        values.insert(0, Value::Number(next));
    }
    Ok(values.into())
}
