//! Reads JSON into a Lua value. Tables are filled one key at a time, as in Redis: a table that was sized in advance
//! would give its keys to `pairs` in another order.

use mlua::{Lua, Table, Value};

use super::settings::{ARRAY_MARK, Settings};
use super::tokens::{Token, Tokens};
use crate::script::libraries::error::LibraryError;
use crate::script::libraries::limits::{JSON_DEPTH_MAX, Meter};

/// A table whose elements are being read, and the place of the element that comes next.
enum OpenTable {
    Array { table: Table, index: usize },
    Object { table: Table, key: Value },
}

pub fn decode(lua: &Lua, text: &[u8], settings: Settings, meter: &mut Meter<'_>) -> Result<Value, LibraryError> {
    if let [0, _, ..] | [_, 0, ..] = text {
        return Err(LibraryError::JsonWideEncoding);
    }
    let depth_max = settings.decode_depth_max.min(JSON_DEPTH_MAX);
    // A script can change a metatable, so calls do not share one.
    let array_metatable = settings.marks_arrays.then(|| lua.create_table_from([(ARRAY_MARK, true)])).transpose()?;
    let mut tokens = Tokens::new(lua, text, settings, meter);
    let mut open = Vec::new();
    let mut token = tokens.read()?;
    loop {
        let mut value = match token {
            Token::Scalar(value) => value,
            Token::ArrayBegin | Token::ObjectBegin if open.len() == depth_max => {
                return Err(LibraryError::JsonDecodeDepth { depth: depth_max + 1, character: tokens.character() });
            }
            Token::ArrayBegin => {
                let table = lua.create_table()?;
                if array_metatable.is_some() {
                    table.set_metatable(array_metatable.clone())?;
                }
                token = tokens.read()?;
                if !matches!(token, Token::ArrayEnd) {
                    open.push(OpenTable::Array { table, index: 1 });
                    continue;
                }
                Value::Table(table)
            }
            Token::ObjectBegin => {
                let table = lua.create_table()?;
                token = tokens.read()?;
                if !matches!(token, Token::ObjectEnd) {
                    open.push(OpenTable::Object { table, key: read_key(token, &mut tokens)? });
                    token = tokens.read()?;
                    continue;
                }
                Value::Table(table)
            }
            _ => return Err(tokens.unexpected(&token, "value")),
        };
        // The value may be the last one of its table, and that table the last value of the next.
        loop {
            let Some(innermost) = open.pop() else {
                return match tokens.read()? {
                    Token::End => Ok(value),
                    token => Err(tokens.unexpected(&token, "the end")),
                };
            };
            match innermost.add(value, &mut tokens)? {
                Added::Last(table) => value = Value::Table(table),
                Added::MoreFollow(innermost) => break open.push(innermost),
            }
        }
        token = tokens.read()?;
    }
}

enum Added {
    Last(Table),
    MoreFollow(OpenTable),
}

impl OpenTable {
    /// Stores an element, and reads up to the next element or to the end of the table.
    fn add(self, value: Value, tokens: &mut Tokens<'_, '_>) -> Result<Added, LibraryError> {
        match self {
            Self::Array { table, index } => {
                table.raw_seti(index, value)?;
                match tokens.read()? {
                    Token::ArrayEnd => Ok(Added::Last(table)),
                    Token::Comma => Ok(Added::MoreFollow(Self::Array { table, index: index + 1 })),
                    token => Err(tokens.unexpected(&token, "comma or array end")),
                }
            }
            Self::Object { table, key } => {
                table.raw_set(key, value)?;
                match tokens.read()? {
                    Token::ObjectEnd => Ok(Added::Last(table)),
                    Token::Comma => {
                        Ok(Added::MoreFollow(Self::Object { table, key: read_key(tokens.read()?, tokens)? }))
                    }
                    token => Err(tokens.unexpected(&token, "comma or object end")),
                }
            }
        }
    }
}

/// Takes `token` as a key, and reads the colon after it.
fn read_key(token: Token, tokens: &mut Tokens<'_, '_>) -> Result<Value, LibraryError> {
    let Token::Scalar(key @ Value::String(_)) = token else {
        return Err(tokens.unexpected(&token, "object key string"));
    };
    match tokens.read()? {
        Token::Colon => Ok(key),
        token => Err(tokens.unexpected(&token, "colon")),
    }
}
