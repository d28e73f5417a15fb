//! The table `cjson`, and the copies of it with settings of their own that `cjson.new` makes.

use mlua::{Lua, MultiValue, Table, Value};

use super::decode::decode;
use super::encode::encode;
use super::settings::{ACCESSORS, SharedSettings};
use crate::script::libraries::call::Call;
use crate::script::libraries::error::{ArgumentFault, LibraryError};
use crate::script::libraries::export::Exporter;

pub fn library(lua: &Lua, exporter: &Exporter, settings: &SharedSettings) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let (shared, next) = (settings.clone(), exporter.next.clone());
    exporter.add(lua, &library, "encode", move |call| {
        check_one_argument(call)?;
        let output = encode(call.arguments[0].clone(), shared.get(), &next, &mut call.meter)?;
        Ok(call.lua.create_string(output.bytes())?)
    })?;
    let shared = settings.clone();
    exporter.add(lua, &library, "decode", move |call| {
        check_one_argument(call)?;
        decode(call.lua, &call.string(1)?.as_bytes(), shared.get(), &mut call.meter)
    })?;
    for (name, argument_count_max, access) in ACCESSORS {
        let shared = settings.clone();
        exporter.add(lua, &library, name, move |call| {
            if call.arguments.len() > argument_count_max {
                return Err(call.bad_argument(argument_count_max + 1, ArgumentFault::Surplus));
            }
            let mut settings = shared.get();
            let values = access(call, &mut settings)?;
            shared.set(settings);
            Ok(MultiValue::from_vec(values))
        })?;
    }
    let for_copies = exporter.clone();
    exporter
        .add(lua, &library, "new", move |call| Ok(self::library(call.lua, &for_copies, &SharedSettings::default())?))?;
    library.raw_set("null", Value::NULL)?;
    library.raw_set("_NAME", "cjson")?;
    // The version whose interface this library has.
    library.raw_set("_VERSION", "2.1.0")?;
    Ok(library)
}

fn check_one_argument(call: &Call<'_>) -> Result<(), LibraryError> {
    if call.arguments.len() == 1 { Ok(()) } else { Err(call.bad_argument(1, ArgumentFault::NotExactlyOne)) }
}
