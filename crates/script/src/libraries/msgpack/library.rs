//! The functions of `cmsgpack` and their arguments.

use mlua::{Lua, Table};

use super::pack::Packer;
use super::unpack::Unpacker;
use crate::libraries::call::Call;
use crate::libraries::error::{ArgumentFault, LibraryError};
use crate::libraries::export::Exporter;
use crate::libraries::limits::{Output, VALUES_MAX};
use crate::stack::Step;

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
fn pack(call: &mut Call<'_>) -> Result<(), LibraryError> {
    if call.argument_count() == 0 {
        return Err(call.bad_argument(0, ArgumentFault::NothingToPack));
    }
    let mut packer = Packer { output: Output::default(), meter: &mut call.meter };
    for position in 1..=call.builder.stack.argument_count() {
        packer.value(&call.builder.stack.argument(position)?, 0)?;
    }
    let packed = packer.output.into_step();
    call.push(packed)
}

/// The offset at which to go on (-1 at the end of the input), followed by the values in `window`.
fn unpack(call: &mut Call<'_>, window: Window) -> Result<(), LibraryError> {
    let input = call.string(1)?;
    let (Ok(offset), Ok(limit)) = (usize::try_from(window.offset), usize::try_from(window.limit)) else {
        return Err(LibraryError::MsgpackNegativeRange { offset: window.offset, limit: window.limit });
    };
    let rest = input.get(offset..).ok_or(LibraryError::MsgpackOffset { offset, length: input.len() })?;
    if window != Window::WHOLE {
        call.push(Step::Number(-1.0))?;
    }
    let mut unpacker = Unpacker { call, rest };
    let mut count = 0;
    while !unpacker.rest.is_empty() && (window == Window::WHOLE || count < limit) {
        if count == VALUES_MAX {
            return Err(LibraryError::MsgpackTooManyValues);
        }
        unpacker.value()?;
        count += 1;
    }
    if !unpacker.rest.is_empty() {
        let next = input.len() - unpacker.rest.len();
        call.push(Step::Number(next as f64))?;
        call.push(Step::ReplaceFirst)?;
    }
    Ok(())
}
