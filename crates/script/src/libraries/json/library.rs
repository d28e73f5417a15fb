//! The table `cjson`, and the copies of it with settings of their own that `cjson.new` makes.

use mlua::{Lua, MultiValue, Table, Value};

use super::decode::decode;
use super::encode::encode;
use super::settings::{ACCESSORS, SharedSettings};
use crate::libraries::call::Call;
use crate::libraries::error::{ArgumentFault, LibraryError};
use crate::libraries::export::{Exporter, check_argument_count};

pub fn library(lua: &Lua, exporter: &Exporter, settings: &SharedSettings) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let shared = settings.clone();
    exporter.add(lua, &library, "encode", move |call| {
        check_one_argument(call)?;
        let output = encode(call.builder.stack.argument(1)?, shared.get(), &mut call.meter)?;
        call.push(output.into_step())
    })?;
    let shared = settings.clone();
    exporter.add(lua, &library, "decode", move |call| {
        check_one_argument(call)?;
        let text = call.string(1)?;
        decode(call, text, shared.get())
    })?;
    for (name, argument_count_max, access) in ACCESSORS {
        let shared = settings.clone();
        exporter.add(lua, &library, name, move |call| {
            if call.argument_count() > argument_count_max {
                return Err(call.bad_argument(argument_count_max + 1, ArgumentFault::Surplus));
            }
            let mut settings = shared.get();
            access(call, &mut settings)?;
            shared.set(settings);
            Ok(())
        })?;
    }
    let for_copies = exporter.clone();
    let new = lua.create_function(move |lua, arguments: MultiValue| {
        check_argument_count("new", arguments.len())?;
        self::library(lua, &for_copies, &SharedSettings::default())
    })?;
    library.raw_set("new", new)?;
    library.raw_set("null", Value::NULL)?;
    library.raw_set("_NAME", "cjson")?;
    // The version whose interface this library has.
    library.raw_set("_VERSION", "2.1.0")?;
    Ok(library)
}

fn check_one_argument(call: &Call<'_>) -> Result<(), LibraryError> {
    if call.argument_count() == 1 { Ok(()) } else { Err(call.bad_argument(1, ArgumentFault::NotExactlyOne)) }
}
