//! Turns Rust functions into functions that scripts call. The engine gives their errors to a script as strings.

use mlua::{Function, IntoLuaMulti, Lua, MultiValue, Table};

use super::call::Call;
use super::error::{ArgumentFault, LibraryError};
use super::limits::{Meter, VALUES_MAX};
use crate::script::failure::BUILTIN_CHUNK;

#[derive(Clone)]
pub struct Exporter {
    /// Executes [`Meter::BATCH`] instructions.
    spin: Function,
    /// Lua's `next`, with which a traversal can be suspended without recursion.
    pub next: Function,
}

impl Exporter {
    pub fn new(lua: &Lua) -> mlua::Result<Self> {
        let spin = lua.load(format!("for _ = 1, {} do end", Meter::BATCH)).set_name(format!("={BUILTIN_CHUNK}"));
        Ok(Self { spin: spin.into_function()?, next: lua.globals().get("next")? })
    }

    /// Adds `function` to `library`.
    pub fn add<R: IntoLuaMulti>(
        &self,
        lua: &Lua,
        library: &Table,
        function: &'static str,
        body: impl Fn(&mut Call<'_>) -> Result<R, LibraryError> + Send + 'static,
    ) -> mlua::Result<()> {
        let spin = self.spin.clone();
        let callback = lua.create_function(move |lua, arguments: MultiValue| {
            let mut call = Call { lua, function, arguments, meter: Meter::new(&spin) };
            if call.arguments.len() > VALUES_MAX {
                return Err(call.bad_argument(VALUES_MAX + 1, ArgumentFault::OverLimit).into());
            }
            Ok(body(&mut call)?)
        })?;
        library.raw_set(function, callback)
    }
}
