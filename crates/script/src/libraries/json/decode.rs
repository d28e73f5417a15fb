//! Reads JSON into a Lua value. Tables are filled one key at a time, as in Redis: a table that was sized in advance
//! would give its keys to `pairs` in another order.

use smallvec::SmallVec;

use super::settings::{ARRAY_MARK, Settings};
use super::tokens::{Token, Tokens};
use crate::libraries::call::Call;
use crate::libraries::error::LibraryError;
use crate::libraries::limits::JSON_DEPTH_MAX;
use crate::stack::Step;

/// A table on the stack whose elements are being read. The key of an object's next element lies above the object.
enum OpenTable {
    Array { index: usize },
    Object,
}

/// Pushes the value that `text` holds.
pub fn decode<'a>(call: &mut Call<'a>, text: &'a [u8], settings: Settings) -> Result<(), LibraryError> {
    if let [0, _, ..] | [_, 0, ..] = text {
        return Err(LibraryError::JsonWideEncoding);
    }
    if !settings.marks_arrays {
        return read_value(&mut Tokens::new(call, text, settings), settings);
    }
    // The arrays' metatable is the first result until the value replaces it. A script can change a metatable, so calls
    // do not share one.
    call.builder.wrapped(ARRAY_MARK, |builder| builder.push(Step::Boolean(true)))?;
    read_value(&mut Tokens::new(call, text, settings), settings)?;
    call.push(Step::ReplaceFirst)
}

fn read_value(tokens: &mut Tokens<'_, '_>, settings: Settings) -> Result<(), LibraryError> {
    let depth_max = settings.decode_depth_max.min(JSON_DEPTH_MAX);
    let mut open = SmallVec::<OpenTable, 8>::new();
    let mut token = tokens.read()?;
    loop {
        match token {
            Token::Scalar(value) => tokens.call.push(value)?,
            Token::ArrayBegin | Token::ObjectBegin if open.len() == depth_max => {
                return Err(LibraryError::JsonDecodeDepth { depth: depth_max + 1, character: tokens.character() });
            }
            Token::ArrayBegin => {
                tokens.call.push(Step::Table { elements: 0, fields: 0 })?;
                if settings.marks_arrays {
                    tokens.call.push(Step::SetMetatable)?;
                }
                token = tokens.read()?;
                if !matches!(token, Token::ArrayEnd) {
                    open.push(OpenTable::Array { index: 1 });
                    continue;
                }
            }
            Token::ObjectBegin => {
                tokens.call.push(Step::Table { elements: 0, fields: 0 })?;
                token = tokens.read()?;
                if !matches!(token, Token::ObjectEnd) {
                    read_key(token, tokens)?;
                    open.push(OpenTable::Object);
                    token = tokens.read()?;
                    continue;
                }
            }
            _ => return Err(tokens.unexpected(&token, "value")),
        }
        // The value may be the last one of its table, and that table the last value of the next.
        loop {
            let Some(innermost) = open.last_mut() else {
                return match tokens.read()? {
                    Token::End => Ok(()),
                    token => Err(tokens.unexpected(&token, "the end")),
                };
            };
            match innermost.add(tokens)? {
                Added::Last => open.pop(),
                Added::MoreFollow => break,
            };
        }
        token = tokens.read()?;
    }
}

enum Added {
    Last,
    MoreFollow,
}

impl OpenTable {
    /// Stores the element that was pushed last, and reads up to the next element or to the end of the table.
    fn add(&mut self, tokens: &mut Tokens<'_, '_>) -> Result<Added, LibraryError> {
        match self {
            Self::Array { index } => {
                tokens.call.push(Step::SetElement(*index))?;
                *index += 1;
                match tokens.read()? {
                    Token::ArrayEnd => Ok(Added::Last),
                    Token::Comma => Ok(Added::MoreFollow),
                    token => Err(tokens.unexpected(&token, "comma or array end")),
                }
            }
            Self::Object => {
                tokens.call.push(Step::SetField)?;
                match tokens.read()? {
                    Token::ObjectEnd => Ok(Added::Last),
                    Token::Comma => read_key(tokens.read()?, tokens).map(|()| Added::MoreFollow),
                    token => Err(tokens.unexpected(&token, "comma or object end")),
                }
            }
        }
    }
}

/// Pushes `token` as a key, and reads the colon after it.
fn read_key<'a>(token: Token<'a>, tokens: &mut Tokens<'_, 'a>) -> Result<(), LibraryError> {
    let Token::Scalar(key @ Step::String(_)) = token else {
        return Err(tokens.unexpected(&token, "object key string"));
    };
    tokens.call.push(key)?;
    match tokens.read()? {
        Token::Colon => Ok(()),
        token => Err(tokens.unexpected(&token, "colon")),
    }
}
