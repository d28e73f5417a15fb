//! The first line of a script (`#!lua flags=no-writes`) or of a library (`#!lua name=queue`).

use crate::error::{ScriptError, error_text};
use crate::program::{Flags, checked_name};

pub fn script_flags(source: &[u8]) -> Result<Flags, ScriptError> {
    if !source.starts_with(b"#!") {
        return Ok(Flags::default());
    }
    let words = split(first_line(source).ok_or(ScriptError::ShebangUnterminated)?).ok_or(ScriptError::ShebangQuotes)?;
    if words[0] != b"#!lua" {
        return Err(ScriptError::ShebangEngine(error_text(&words[0])));
    }
    let mut flags = Flags::declared();
    for word in &words[1..] {
        let names = word.strip_prefix(b"flags=").ok_or_else(|| ScriptError::ShebangOption(error_text(word)))?;
        for name in names.split(|byte| *byte == b',').filter(|_| !names.is_empty()) {
            flags = flags.with(name).ok_or_else(|| ScriptError::ShebangFlag(error_text(name)))?;
        }
    }
    Ok(flags)
}

pub fn library_name(source: &[u8]) -> Result<String, ScriptError> {
    if !source.starts_with(b"#!") {
        return Err(ScriptError::MetadataMissing);
    }
    let words = first_line(source).and_then(split).ok_or(ScriptError::MetadataInvalid)?;
    let mut name = None;
    for word in &words[1..] {
        let Some((_, value)) = word.split_at_checked(5).filter(|(key, _)| key.eq_ignore_ascii_case(b"name=")) else {
            return Err(ScriptError::MetadataValue(error_text(word)));
        };
        if name.replace(value).is_some() {
            return Err(ScriptError::NameRepeated);
        }
    }
    let name = checked_name(name.ok_or(ScriptError::NameMissing)?)?;
    let engine = &words[0][2..];
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(ScriptError::EngineUnknown(error_text(engine)));
    }
    Ok(name)
}

/// The Lua code of `source`. The shebang's line break stays, so that line numbers are those of the source.
pub fn body(source: &[u8]) -> &[u8] {
    let shebang = if source.starts_with(b"#!") { first_line(source) } else { None };
    &source[shebang.map_or(0, <[u8]>::len)..]
}

fn first_line(source: &[u8]) -> Option<&[u8]> {
    Some(&source[..source.iter().position(|byte| *byte == b'\n')?])
}

/// Splits at white space outside quotes, and removes the quotes. `None` if a quote is not closed.
fn split(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    let mut word: Option<Vec<u8>> = None;
    let mut quote = None;
    for &byte in line {
        match quote {
            Some(open) if byte == open => quote = None,
            None if byte == b'"' || byte == b'\'' => quote = Some(byte),
            None if byte.is_ascii_whitespace() => words.extend(word.take()),
            Some(_) | None => word.get_or_insert_default().push(byte),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}
