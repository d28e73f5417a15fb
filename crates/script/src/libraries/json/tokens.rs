//! Splits JSON text into tokens. As in Redis, a zero byte ends the text, and other control characters may stand
//! unescaped in a string.

use super::number::{is_invalid_number, read_number};
use super::settings::Settings;
use crate::libraries::call::Call;
use crate::libraries::error::LibraryError;
use crate::libraries::limits::Output;
use crate::stack::Step;

pub(crate) enum Token<'a> {
    /// A string, a number, a boolean or null.
    Scalar(Step<'a>),
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Colon,
    Comma,
    End,
    /// Says what is wrong with the text.
    Malformed(&'static str),
}

pub(crate) struct Tokens<'call, 'a> {
    pub(crate) call: &'call mut Call<'a>,
    reads_invalid_numbers: bool,
    text: &'a [u8],
    /// Where the next token is looked for.
    offset: usize,
    /// Where the last token began, or where it is malformed.
    token_offset: usize,
}

impl<'call, 'a> Tokens<'call, 'a> {
    pub fn new(call: &'call mut Call<'a>, text: &'a [u8], settings: Settings) -> Self {
        Self { call, reads_invalid_numbers: settings.decodes_invalid_numbers, text, offset: 0, token_offset: 0 }
    }

    pub fn read(&mut self) -> Result<Token<'a>, LibraryError> {
        let start = self.offset;
        self.offset += self.text[start..].iter().take_while(|byte| b" \t\n\r".contains(byte)).count();
        self.token_offset = self.offset;
        let rest = &self.text[self.offset..];
        let (token, length) = match rest {
            [] | [0, ..] => (Token::End, 0),
            [b'{', ..] => (Token::ObjectBegin, 1),
            [b'}', ..] => (Token::ObjectEnd, 1),
            [b'[', ..] => (Token::ArrayBegin, 1),
            [b']', ..] => (Token::ArrayEnd, 1),
            [b':', ..] => (Token::Colon, 1),
            [b',', ..] => (Token::Comma, 1),
            [b'"', ..] => self.string(rest)?,
            [b'-' | b'0'..=b'9', ..] => self.number(rest)?,
            _ if rest.starts_with(b"true") => (Token::Scalar(Step::Boolean(true)), 4),
            _ if rest.starts_with(b"false") => (Token::Scalar(Step::Boolean(false)), 5),
            _ if rest.starts_with(b"null") => (Token::Scalar(Step::Null), 4),
            _ if self.reads_invalid_numbers && is_invalid_number(rest) => self.number(rest)?,
            _ => (Token::Malformed("invalid token"), 0),
        };
        self.offset += length;
        if let Token::Malformed(_) = token {
            self.token_offset = self.offset;
        }
        self.call.meter.count_value()?;
        self.call.meter.count_bytes(self.offset - start)?;
        Ok(token)
    }

    /// The position of the last token, counted from 1.
    pub fn character(&self) -> usize {
        self.token_offset + 1
    }

    /// The error for `token`, the last one read, where the grammar wants something else.
    pub fn unexpected(&self, token: &Token<'_>, expected: &'static str) -> LibraryError {
        let found = match token {
            Token::Scalar(Step::String(_)) => "T_STRING",
            Token::Scalar(Step::Number(_)) => "T_NUMBER",
            Token::Scalar(Step::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Malformed(fault) => fault,
        };
        LibraryError::JsonSyntax { expected, found, character: self.character() }
    }

    fn number(&mut self, text: &[u8]) -> Result<(Token<'a>, usize), LibraryError> {
        let is_allowed = self.reads_invalid_numbers || !is_invalid_number(text);
        Ok(match read_number(&mut self.call.builder.stack, text)? {
            Some((number, length)) if is_allowed => (Token::Scalar(Step::Number(number)), length),
            _ => (Token::Malformed("invalid number"), 0),
        })
    }

    /// The string whose opening quote starts `text` and its length, or a fault and its offset.
    fn string(&mut self, text: &'a [u8]) -> Result<(Token<'a>, usize), LibraryError> {
        // Stays empty, and unallocated, for a string without escapes.
        let mut unescaped = Output::default();
        let mut at = 1;
        loop {
            let length = text[at..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)).count();
            let plain = &text[at..at + length];
            at += length;
            let (character, length) = match &text[at..] {
                [b'"', ..] => {
                    if unescaped.bytes().is_empty() {
                        return Ok((Token::Scalar(Step::String(plain.into())), at + 1));
                    }
                    unescaped.push(plain)?;
                    return Ok((Token::Scalar(unescaped.into_step()), at + 1));
                }
                escape @ [b'\\', b'u', ..] => match unicode_escape(escape) {
                    Some(character_and_length) => character_and_length,
                    None => return Ok((Token::Malformed("invalid unicode escape code"), at)),
                },
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
                [b'\\', b'b', ..] => ('\x08', 2),
                [b'\\', b'f', ..] => ('\x0c', 2),
                [b'\\', b't', ..] => ('\t', 2),
                [b'\\', b'n', ..] => ('\n', 2),
                [b'\\', b'r', ..] => ('\r', 2),
                [b'\\', ..] => return Ok((Token::Malformed("invalid escape code"), at)),
                _ => return Ok((Token::Malformed("unexpected end of string"), at)),
            };
            unescaped.push(plain)?;
            unescaped.push(character.encode_utf8(&mut [0; 4]).as_bytes())?;
            self.call.meter.count_value()?;
            at += length;
        }
    }
}

/// The character that one `\u` escape or a surrogate pair of them stands for, and the length of the escapes.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        let mut digits = escape.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0_u16, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}
