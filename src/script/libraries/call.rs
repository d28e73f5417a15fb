//! One call of a library function: its arguments, checked and converted as Lua's C functions do it.

use mlua::{Lua, LuaString, MultiValue, Value};

use super::error::{ArgumentFault, LibraryError};
use super::limits::Meter;

/// Positions of arguments count from 1, as in Lua's error messages.
pub struct Call<'a> {
    pub lua: &'a Lua,
    pub function: &'static str,
    pub arguments: MultiValue,
    pub meter: Meter<'a>,
}

impl Call<'_> {
    /// The argument, unless it is absent or nil.
    pub fn optional(&self, position: usize) -> Option<&Value> {
        self.arguments.get(position - 1).filter(|value| !value.is_nil())
    }

    /// A number, or a string that spells one.
    pub fn number(&self, position: usize) -> Result<f64, LibraryError> {
        let number = match self.optional(position) {
            Some(text @ Value::String(_)) => self.lua.coerce_number(text.clone())?,
            other => other.and_then(as_number),
        };
        number.ok_or_else(|| self.wrong_type(position, "number"))
    }

    /// A number without its fraction.
    pub fn integer(&self, position: usize) -> Result<i64, LibraryError> {
        Ok(self.number(position)? as i64)
    }

    pub fn optional_integer(&self, position: usize) -> Result<Option<i64>, LibraryError> {
        self.optional(position).map(|_| self.integer(position)).transpose()
    }

    /// A string, or a number as `tostring` writes it.
    pub fn string(&self, position: usize) -> Result<LuaString, LibraryError> {
        let value = self.optional(position).cloned().unwrap_or(Value::Nil);
        self.lua.coerce_string(value)?.ok_or_else(|| self.wrong_type(position, "string"))
    }

    pub fn bad_argument(&self, position: usize, fault: ArgumentFault) -> LibraryError {
        LibraryError::Argument { function: self.function, position, fault }
    }

    fn wrong_type(&self, position: usize, expected: &'static str) -> LibraryError {
        let found = self.arguments.get(position - 1).map_or("no value", type_name);
        self.bad_argument(position, ArgumentFault::Type { expected, found })
    }
}

/// Lua 5.1 has only doubles, but mlua presents the whole ones as integers.
pub fn as_number(value: &Value) -> Option<f64> {
    match *value {
        Value::Integer(integer) => Some(integer as f64),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// The key as an index of an array: a whole number from 1 to the largest that Lua's arrays have.
pub fn as_array_index(key: &Value) -> Option<usize> {
    let index = i32::try_from(key.as_integer()?).ok()?;
    usize::try_from(index).ok().filter(|index| *index > 0)
}

/// The name that Lua's `type` gives.
pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) | Value::Error(_) | Value::Other(_) => "userdata",
        other => other.type_name(),
    }
}
