//! JSON documents as values of a module.
//!
//! ```text
//! ReJSON-RL 3   JSON text
//! ReJSON-RL 4   CBOR (`cbor.rs`); never written, since only Redis 8.8 and later read it
//! ```

use std::borrow::Cow;

use crate::rdb::cbor;
use crate::rdb::error::DumpError;
use crate::rdb::input::Input;
use crate::rdb::modules::items::{END, begin, begin_string, string};
use crate::rdb::output::Output;
use crate::types::json::{Document, Text, TextError};
use crate::{Collection, MemberHasher, ValueType};

pub const JSON_TEXT: u64 = 0x45E2_5238_DF91_2C03;
pub const JSON_CBOR: u64 = 0x45E2_5238_DF91_2C04;

/// The JSON text of a module's value, or `Some(None)` for another type. `None` if the value is malformed, or if its
/// text could take more than `bytes_max`.
pub fn json_of<'a>(input: &mut Input<'a>, bytes_max: u64) -> Option<Option<Cow<'a, [u8]>>> {
    // A byte of CBOR makes up to six of text, whose buffer may have doubled.
    const BYTES_PER_CBOR_BYTE: u64 = 14;
    match input.length().ok()? {
        JSON_TEXT => string(input).ok().map(Some),
        JSON_CBOR => {
            let cbor = string(input).ok().filter(|cbor| cbor.len() as u64 * BYTES_PER_CBOR_BYTE <= bytes_max)?;
            cbor::to_json(&cbor).ok().map(|json| Some(json.into()))
        }
        _ => Some(None),
    }
}

pub fn write_document(document: &Document, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    begin(JSON_TEXT, key, output)?;
    begin_string(document.root().text_len(usize::MAX)?, output)?;
    document.root().write(&mut |piece| output.raw(piece).ok_or(())).ok()?;
    output.length(END);
    Some(())
}

pub fn document_of(json: &[u8], hasher: MemberHasher) -> Result<Document, DumpError> {
    let text = Text::parse(json).map_err(|error| match error {
        TextError::TooLarge => DumpError::TooLarge,
        TextError::Encoding | TextError::Malformed(_) => DumpError::Format,
    })?;
    let mut document = Document::from(Collection::new(ValueType::Json, hasher));
    document.set_root(&text.bytes);
    Ok(document)
}
