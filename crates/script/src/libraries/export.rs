//! Turns Rust functions into functions that scripts call. The engine gives their errors to a script as strings.

use std::sync::Arc;

use mlua::{Lua, Table};

use super::call::Call;
use super::error::{ArgumentFault, LibraryError};
use super::limits::{Meter, VALUES_MAX};
use crate::builder::Builder;
use crate::sandbox::Context;
use crate::stack;

#[derive(Clone)]
pub struct Exporter(pub(crate) Arc<Context>);

impl Exporter {
    /// Adds `function` to `library`. It returns what `body` pushes.
    pub fn add(
        &self,
        lua: &Lua,
        library: &Table,
        function: &'static str,
        body: impl Fn(&mut Call<'_>) -> Result<(), LibraryError> + Send + Sync + 'static,
    ) -> mlua::Result<()> {
        let context = Arc::clone(&self.0);
        let callback = stack::function(lua, move |stack| {
            check_argument_count(function, stack.argument_count())?;
            let meter = Meter::new(&context.bridge, stack.heap_bytes());
            let mut call = Call { function, absent: "no value", builder: Builder::new(stack, &context.bridge), meter };
            body(&mut call)?;
            call.builder.flush()
        })?;
        library.raw_set(function, callback)
    }
}

pub(crate) fn check_argument_count(function: &'static str, count: usize) -> Result<(), LibraryError> {
    if count > VALUES_MAX {
        return Err(LibraryError::Argument { function, position: VALUES_MAX + 1, fault: ArgumentFault::OverLimit });
    }
    Ok(())
}
