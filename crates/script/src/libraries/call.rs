//! One call of a library function: its arguments, checked and converted as Lua's C functions do it, and its results.

use super::error::{ArgumentFault, LibraryError};
use super::limits::Meter;
use crate::builder::Builder;
use crate::stack::{Step, Value};

/// Positions of arguments count from 1, as in Lua's error messages.
pub struct Call<'a> {
    pub function: &'static str,
    /// What an error calls an argument that is absent.
    pub(crate) absent: &'static str,
    pub(crate) builder: Builder<'a>,
    pub meter: Meter<'a>,
}

impl<'a> Call<'a> {
    pub(crate) fn argument_count(&self) -> usize {
        self.builder.stack.argument_count()
    }

    /// The argument, unless it is absent or nil.
    pub(crate) fn optional(&self, position: usize) -> Result<Option<Value<'_>>, LibraryError> {
        Ok(Some(self.builder.stack.argument(position)?).filter(|value| !matches!(value, Value::Nil)))
    }

    /// A number, or a string that spells one.
    pub fn number(&self, position: usize) -> Result<f64, LibraryError> {
        self.builder.stack.number(position).ok_or_else(|| self.wrong_type(position, "number"))
    }

    /// A number without its fraction.
    pub fn integer(&self, position: usize) -> Result<i64, LibraryError> {
        Ok(self.number(position)? as i64)
    }

    pub fn optional_integer(&self, position: usize) -> Result<Option<i64>, LibraryError> {
        self.optional(position)?.map(|_| self.integer(position)).transpose()
    }

    /// A string, or a number as `tostring` writes it.
    pub fn string(&mut self, position: usize) -> Result<&'a [u8], LibraryError> {
        self.builder.stack.string(position)?.ok_or_else(|| self.wrong_type(position, "string"))
    }

    /// Adds a step to the results.
    #[inline]
    pub(crate) fn push(&mut self, step: Step<'a>) -> Result<(), LibraryError> {
        Ok(self.builder.push(step)?)
    }

    pub fn bad_argument(&self, position: usize, fault: ArgumentFault) -> LibraryError {
        LibraryError::Argument { function: self.function, position, fault }
    }

    fn wrong_type(&self, position: usize, expected: &'static str) -> LibraryError {
        let found = match self.builder.stack.argument(position) {
            Ok(_) if position > self.argument_count() => self.absent,
            Ok(value) => type_name(&value),
            Err(error) => return error.into(),
        };
        self.bad_argument(position, ArgumentFault::Type { expected, found })
    }
}

/// The key as an index of an array: a whole number from 1 to the largest that Lua's arrays have.
pub(crate) fn as_array_index(key: &Value<'_>) -> Option<usize> {
    let Value::Number(number) = *key else { return None };
    (number >= 1.0 && f64::from(number as i32) == number).then_some(number as usize)
}

/// The name that Lua's `type` gives.
pub(crate) fn type_name(value: &Value<'_>) -> &'static str {
    match value {
        Value::Nil => "nil",
        Value::Null => "userdata",
        Value::Boolean(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Table(_) => "table",
        Value::Other(name) => name,
    }
}
