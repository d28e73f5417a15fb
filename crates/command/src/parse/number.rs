//! Arguments that are integers. Hot path.

use kvorum_keyspace::DATABASE_COUNT;
pub use kvorum_protocol::{IntegerText, parse_integer};

use crate::errors::WireError;

/// An argument that must be an integer.
pub fn integer_argument(text: &[u8]) -> Result<i64, WireError> {
    parse_integer(text).ok_or(WireError::NotAnInteger)
}

/// An argument that must be the number of a database.
pub fn database_argument(text: &[u8]) -> Result<u8, WireError> {
    let min = i32::MIN.into();
    let max = i32::MAX.into();
    let number = i32::try_from(integer_argument(text)?).map_err(|_| WireError::OutOfRange { min, max })?;
    u8::try_from(number).ok().filter(|number| usize::from(*number) < DATABASE_COUNT).ok_or(WireError::DbOutOfRange)
}
