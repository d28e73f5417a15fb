//! Turns Rust functions into functions that scripts call.
//!
//! mlua raises a callback's error as userdata, but a script's `pcall` expects a string. So a callback here returns its
//! message, and a small Lua function around it raises the message. That function also counts the arguments, before
//! mlua spends a reference on each.

use mlua::{Function, IntoLua, Lua, MultiValue, Table, Value};

use super::call::Call;
use super::error::{ArgumentFault, LibraryError};
use super::limits::{Meter, VALUES_MAX};

/// An error's level names the script's frame. `finish` is reached by a tail call, which counts as a level.
const WRAPPERS: &str = "
local error, select, arguments_max, batch = ...
local function wrap_single(callback, over_limit)
    return function(...)
        if select('#', ...) > arguments_max then error(over_limit, 2) end
        local result, message = callback(...)
        if message then error(message, 2) end
        return result
    end
end
local function finish(message, ...)
    if message then error(message, 3) end
    return ...
end
local function wrap_multiple(callback, over_limit)
    return function(...)
        if select('#', ...) > arguments_max then error(over_limit, 2) end
        return finish(callback(...))
    end
end
local function spin()
    for _ = 1, batch do end
end
return wrap_single, wrap_multiple, spin
";

#[derive(Clone)]
pub struct Exporter {
    wrap_single: Function,
    wrap_multiple: Function,
    spin: Function,
    /// Lua's `next`, with which a traversal can be suspended without recursion.
    pub next: Function,
}

impl Exporter {
    pub fn new(lua: &Lua) -> mlua::Result<Self> {
        let base = |name| lua.globals().get::<Function>(name);
        let chunk = lua.load(WRAPPERS).set_name("=builtin").set_environment(lua.create_table()?);
        let (wrap_single, wrap_multiple, spin) =
            chunk.call((base("error")?, base("select")?, VALUES_MAX, Meter::BATCH))?;
        Ok(Self { wrap_single, wrap_multiple, spin, next: base("next")? })
    }

    /// Adds a function with one result to `library`.
    pub fn single<R: IntoLua>(
        &self,
        lua: &Lua,
        library: &Table,
        function: &'static str,
        body: impl Fn(&mut Call<'_>) -> Result<R, LibraryError> + Send + 'static,
    ) -> mlua::Result<()> {
        let spin = self.spin.clone();
        let callback = lua.create_function(move |lua, arguments| {
            Ok(match body(&mut Call { lua, function, arguments, meter: Meter::new(&spin) }) {
                Ok(result) => (Some(result), None),
                Err(error) => (None, Some(message(error)?)),
            })
        })?;
        library.raw_set(function, self.wrap_single.call::<Value>((callback, over_limit(function)))?)
    }

    /// Adds a function with any number of results to `library`.
    pub fn multiple(
        &self,
        lua: &Lua,
        library: &Table,
        function: &'static str,
        body: impl Fn(&mut Call<'_>) -> Result<Vec<Value>, LibraryError> + Send + 'static,
    ) -> mlua::Result<()> {
        let spin = self.spin.clone();
        let callback = lua.create_function(move |lua, arguments| {
            Ok(match body(&mut Call { lua, function, arguments, meter: Meter::new(&spin) }) {
                Ok(results) => (None, MultiValue::from_vec(results)),
                Err(error) => (Some(message(error)?), MultiValue::new()),
            })
        })?;
        library.raw_set(function, self.wrap_multiple.call::<Value>((callback, over_limit(function)))?)
    }
}

/// The message for the script. The interpreter's own errors stay errors, so that the engine recognises its limits.
fn message(error: LibraryError) -> mlua::Result<String> {
    if let LibraryError::Lua(error) = error { Err(error) } else { Ok(error.to_string()) }
}

fn over_limit(function: &'static str) -> String {
    LibraryError::Argument { function, position: VALUES_MAX + 1, fault: ArgumentFault::OverLimit }.to_string()
}
