//! `redis.register_function`, by which a library that is being loaded declares its functions.

use std::collections::HashSet;

use mlua::{Function, Lua, LuaString, MultiValue, RegistryKey, Table, Value};

use crate::failure::raise;
use crate::program::{Flags, FunctionInfo, checked_name};
use crate::sandbox::{Context, Exports};

/// What a registered function takes outside Lua's heap, besides its name and description. An estimate.
const REGISTRATION_BYTES: usize = 128;

/// The functions that a library has registered so far.
#[derive(Default)]
pub struct Registrations {
    pub functions: Vec<FunctionInfo>,
    /// One for each of `functions`.
    pub callbacks: Vec<RegistryKey>,
    lowercase_names: HashSet<String>,
    bytes: usize,
}

struct Declaration {
    name: LuaString,
    callback: Function,
    description: Option<LuaString>,
    flags: Flags,
}

pub fn export(native: &Exports<'_>) -> mlua::Result<()> {
    native.add("register_function", register_function)
}

fn register_function(lua: &Lua, context: &Context, args: MultiValue) -> mlua::Result<()> {
    if context.registrations.lock().is_none() {
        return Err(raise("ERR redis.register_function can only be called on FUNCTION LOAD command"));
    }
    let Declaration { name, callback, description, flags } = match args.into_vec().as_slice() {
        [Value::Table(table)] => named_arguments(lua, table)?,
        [_] => {
            return Err(raise(
                "ERR calling redis.register_function with a single argument is only applicable to Lua table \
                 (representing named arguments).",
            ));
        }
        [name, callback] => Declaration {
            name: string(lua, name, "first argument to")?,
            callback: function(callback, "second argument to")?,
            description: None,
            flags: Flags::declared(),
        },
        _ => return Err(raise("ERR wrong number of arguments to redis.register_function")),
    };
    let name = checked_name(&name.as_bytes()).map_err(|error| raise(error.to_string()))?;
    let description = description.map(|text| text.as_bytes().to_vec());
    let callback = lua.create_registry_value(callback)?;

    let mut registrations = context.registrations.lock();
    let registrations = registrations.as_mut().expect("it was checked above");
    if !registrations.lowercase_names.insert(name.to_ascii_lowercase()) {
        return Err(raise("ERR Function already exists in the library"));
    }
    registrations.bytes += REGISTRATION_BYTES + name.len() + description.as_ref().map_or(0, Vec::len);
    registrations.functions.push(FunctionInfo { name, description, flags });
    registrations.callbacks.push(callback);
    context.bridge.check_buffer(registrations.bytes)
}

fn named_arguments(lua: &Lua, table: &Table) -> mlua::Result<Declaration> {
    let mut name = None;
    let mut callback = None;
    let mut description = None;
    let mut flags = Flags::declared();
    table.for_each(|key: Value, value: Value| {
        let key = lua.coerce_string(key)?;
        let key =
            key.ok_or_else(|| raise("ERR named argument key given to redis.register_function is not a string"))?;
        match key.as_bytes().to_ascii_lowercase().as_slice() {
            b"function_name" => name = Some(string(lua, &value, "function_name argument given to")?),
            b"description" => description = Some(string(lua, &value, "description argument given to")?),
            b"callback" => callback = Some(function(&value, "callback argument given to")?),
            b"flags" => flags = flag_list(&value)?,
            _ => return Err(raise("ERR unknown argument given to redis.register_function")),
        }
        Ok(())
    })?;
    Ok(Declaration {
        name: name.ok_or_else(|| raise("ERR redis.register_function must get a function name argument"))?,
        callback: callback.ok_or_else(|| raise("ERR redis.register_function must get a callback argument"))?,
        description,
        flags,
    })
}

fn flag_list(list: &Value) -> mlua::Result<Flags> {
    let list = list.as_table().ok_or_else(|| {
        raise("ERR flags argument to redis.register_function must be a table representing function flags")
    })?;
    list.sequence_values::<Value>().try_fold(Flags::declared(), |flags, name| {
        let flags = name?.as_string().and_then(|name| flags.with(&name.as_bytes().to_ascii_lowercase()));
        flags.ok_or_else(|| raise("ERR unknown flag given"))
    })
}

fn string(lua: &Lua, value: &Value, role: &str) -> mlua::Result<LuaString> {
    lua.coerce_string(value.clone())?
        .ok_or_else(|| raise(format!("ERR {role} redis.register_function must be a string")))
}

fn function(value: &Value, role: &str) -> mlua::Result<Function> {
    value.as_function().cloned().ok_or_else(|| raise(format!("ERR {role} redis.register_function must be a function")))
}
