//! Checks JSON and rewrites it as canonical text, without building a tree of values. Hot path.
//!
//! § Canonical text is stored, so it must not change between releases. It has no white space, escapes only what JSON
//! requires, and spells each number in one way. Of several members with one name, it keeps the first's place and the
//! last's value. `tests/transcripts/json.txt` fixes all of this.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use smallvec::SmallVec;

use crate::murmur::murmur_hash_64a;
use crate::types::json::node::Node;
use crate::types::json::number::Number;
use crate::types::json::scan::string_len;

/// How deeply arrays and objects may nest. serde_json enforces the same limit while it parses.
pub const DEPTH_MAX: usize = 127;
/// The most bytes of a document's text.
pub const DOCUMENT_BYTES_MAX: usize = 256 << 20;

/// One value as canonical text.
#[derive(Debug, Clone)]
pub struct Text {
    pub bytes: Vec<u8>,
    /// How deeply its arrays and objects nest; 0 for a scalar.
    pub depth: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("ERR Couldn't parse as UTF-8 string")]
    Encoding,
    /// What the parser expected, and where.
    #[error("ERR {0}")]
    Malformed(String),
    /// Our own.
    #[error("ERR the JSON document would exceed {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge,
}

/// Visiting a value appends it to `out` and yields its depth.
struct Writer {
    out: Vec<u8>,
    /// For each member of the open objects: the hash of its name, and where it starts in `out`.
    members: SmallVec<(u32, u32), 64>,
}

impl Text {
    pub fn parse(json: &[u8]) -> Result<Self, TextError> {
        if json.len() > DOCUMENT_BYTES_MAX {
            return Err(TextError::TooLarge);
        }
        let mut parser = serde_json::Deserializer::from_str(str::from_utf8(json).map_err(|_| TextError::Encoding)?);
        let mut writer = Writer { out: Vec::with_capacity(json.len() + 1), members: SmallVec::new() };
        match writer.deserialize(&mut parser).and_then(|depth| parser.end().map(|()| depth)) {
            _ if writer.out.len() > DOCUMENT_BYTES_MAX => Err(TextError::TooLarge),
            Ok(depth) => Ok(Self { bytes: writer.out, depth }),
            Err(error) => Err(TextError::Malformed(error.to_string())),
        }
    }

    /// `bytes` must be canonical.
    pub fn of_scalar(bytes: impl Into<Vec<u8>>) -> Self {
        Self { bytes: bytes.into(), depth: 0 }
    }

    pub fn node(&self) -> Node<'_> {
        Node::of_text(&self.bytes)
    }
}

/// The canonical text of a string.
pub fn quote(string: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(string.len() + 2);
    write_scalar(&string, &mut out);
    out
}

/// The inverse of [`quote`].
pub fn unquote(text: &[u8]) -> Cow<'_, str> {
    if text.contains(&b'\\') {
        Cow::Owned(serde_json::from_slice(text).expect("the text is a canonical string"))
    } else {
        String::from_utf8_lossy(&text[1..text.len() - 1])
    }
}

pub(super) fn write_scalar(scalar: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, scalar).expect("writing to a vector cannot fail");
}

impl Writer {
    fn scalar<E>(&mut self, scalar: impl Serialize) -> Result<usize, E> {
        write_scalar(&scalar, &mut self.out);
        Ok(0)
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    /// Looks at the innermost open object, whose members begin with number `first`.
    fn drop_repeated_names(&mut self, first: usize) {
        let members = &mut self.members[first..];
        members.sort_unstable_by_key(|(hash, _)| *hash);
        if members.windows(2).all(|pair| pair[0].0 != pair[1].0) {
            return;
        }
        let mut starts: Vec<usize> = members.iter().map(|(_, start)| *start as usize).chain([self.out.len()]).collect();
        starts.sort_unstable();
        let texts = starts.windows(2).map(|pair| &self.out[pair[0]..pair[1]]);
        let named = texts.map(|member| (&member[..string_len(member)], member));
        let mut latest = BTreeMap::new();
        latest.extend(named.clone());
        let kept = named.filter_map(|(name, _)| latest.remove(name)).collect::<Vec<_>>().concat();
        self.out.truncate(starts[0]);
        self.out.extend(kept);
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<usize, D::Error> {
        // Canonical text can be longer than its source, as 1e15 is.
        if self.out.len() > DOCUMENT_BYTES_MAX {
            return Err(D::Error::custom(TextError::TooLarge));
        }
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Writer {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<usize, E> {
        self.scalar(())
    }

    fn visit_bool<E>(self, value: bool) -> Result<usize, E> {
        self.scalar(value)
    }

    fn visit_i64<E>(self, value: i64) -> Result<usize, E> {
        self.scalar(value)
    }

    fn visit_u64<E>(self, value: u64) -> Result<usize, E> {
        self.scalar(value)
    }

    fn visit_f64<E>(self, value: f64) -> Result<usize, E> {
        Number::Float(value).write(&mut self.out);
        Ok(0)
    }

    fn visit_str<E>(self, value: &str) -> Result<usize, E> {
        self.scalar(value)
    }

    /// The parser lends a string only if it has no escapes, so it needs none.
    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<usize, E> {
        self.out.push(b'"');
        self.out.extend_from_slice(value.as_bytes());
        self.out.push(b'"');
        Ok(0)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<usize, A::Error> {
        let mut deepest = 0;
        self.out.push(b'[');
        while let Some(depth) = array.next_element_seed(&mut *self)? {
            deepest = deepest.max(depth);
            self.out.push(b',');
        }
        self.close(b']');
        Ok(deepest + 1)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<usize, A::Error> {
        self.out.push(b'{');
        let first = self.members.len();
        let mut start = self.out.len();
        let mut deepest = 0;
        while object.next_key_seed(&mut *self)?.is_some() {
            self.members.push((murmur_hash_64a(&self.out[start..], 0) as u32, start as u32));
            self.out.push(b':');
            deepest = deepest.max(object.next_value_seed(&mut *self)?);
            self.out.push(b',');
            start = self.out.len();
        }
        self.drop_repeated_names(first);
        self.members.truncate(first);
        self.close(b'}');
        Ok(deepest + 1)
    }
}
