//! The patterns of BY and GET, which say where to find a value for each element.

use kvorum_keyspace::Place;
use kvorum_protocol::slot::{KeySlot, Spread};

use crate::errors::{SortError, WireError};
use crate::families::sort::texts::Texts;
use crate::families::sort::view::View;

/// The most bytes of keys and values that BY, and that all GETs together, look up. Patterns can ask for far more than
/// is stored. § A constant, since replicas must agree on the outcome.
pub(super) const LOOKED_UP_BYTES_MAX: usize = 1 << 30;
/// What each value counts towards that limit beside its bytes.
pub(super) const VALUE_OVERHEAD_BYTES: usize = 16;
/// Finding a key takes about as long as copying this many bytes.
pub(super) const LOOKUP_WORK_BYTES: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pattern<'a> {
    /// `#`: the element itself.
    Element,
    /// Any other pattern without a `*` finds nothing.
    Constant,
    /// `prefix*suffix` names a string, and `prefix*suffix->field` a field of a hash. The element replaces the `*`.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
}

/// Collects the values of patterns.
struct Lookup<'v, V> {
    view: &'v mut V,
    values: Texts,
    bytes: usize,
    /// Reused for every key.
    key: Vec<u8>,
    /// The cold strings, each with the index of the blank that it will fill.
    cold: Vec<(usize, Place)>,
}

impl<'a> Pattern<'a> {
    pub fn parse(word: &'a [u8]) -> Self {
        let Some(star) = word.iter().position(|byte| *byte == b'*') else {
            return if word == b"#" { Self::Element } else { Self::Constant };
        };
        let prefix = &word[..star];
        let rest = &word[star + 1..];
        // An arrow at the very end is a part of the key.
        match rest.windows(3).position(|window| window.starts_with(b"->")) {
            Some(arrow) => Self::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    pub fn forms_keys(&self) -> bool {
        matches!(self, Self::Key { .. })
    }

    /// Whether every key that the pattern can form lies in `key_slot`. § That needs a whole hash tag before the `*`,
    /// since an element can contain braces. At home, it needs a beginning that no spread key has.
    pub fn stays_in(self, key_slot: KeySlot) -> bool {
        let Self::Key { prefix, .. } = self else { return true };
        if let Some(spread) = Spread::in_force().filter(|_| key_slot == KeySlot::HOME) {
            return !spread.reaches(prefix);
        }
        let mut behind_brace = prefix.iter().skip_while(|byte| **byte != b'{').skip(1);
        matches!(behind_brace.position(|byte| *byte == b'}'), Some(1..)) && KeySlot::of_key(prefix) == key_slot
    }
}

/// For each element, the value of each pattern. A key of another type counts as missing.
pub fn look_up(patterns: &[Pattern<'_>], elements: &Texts, view: &mut impl View) -> Result<Texts, WireError> {
    if elements.len().saturating_mul(patterns.len()) > LOOKED_UP_BYTES_MAX / VALUE_OVERHEAD_BYTES {
        return Err(SortError::PatternsTooLarge.into());
    }
    let mut lookup = Lookup { view, values: Texts::default(), bytes: 0, key: Vec::new(), cold: Vec::new() };
    for element in elements.iter() {
        patterns.iter().try_for_each(|pattern| lookup.add(*pattern, element))?;
    }
    if !lookup.cold.is_empty() {
        lookup.view.wait(|| lookup.values.fill_in(lookup.cold))?;
    }
    Ok(lookup.values)
}

impl<V: View> Lookup<'_, V> {
    fn add(&mut self, pattern: Pattern<'_>, element: &[u8]) -> Result<(), WireError> {
        let (prefix, suffix, field) = match pattern {
            Pattern::Element => return self.push(Some(element)),
            Pattern::Constant => return self.push(None),
            Pattern::Key { prefix, suffix, field } => (prefix, suffix, field),
        };
        let name_bytes = prefix.len() + element.len() + suffix.len() + field.map_or(0, <[u8]>::len);
        count(&mut self.bytes, name_bytes)?;
        self.view.compute(LOOKUP_WORK_BYTES + name_bytes, || {
            self.key.clear();
            [prefix, element, suffix].iter().for_each(|part| self.key.extend_from_slice(part));
        })?;
        if let Some(name) = field {
            let hash = self.view.hash(&self.key);
            let field = hash.as_ref().and_then(|hash| hash.get(name)).filter(|field| !field.is_due(self.view.stamp()));
            return self.push(field.map(|field| field.value));
        }
        let Some(entry) = self.view.string(&self.key) else { return self.push(None) };
        self.cold.extend(entry.place().map(|place| (self.values.len(), place.clone())));
        let bytes = entry.value_len();
        let hot = entry.place().is_none().then(|| entry.value().into_shared());
        count(&mut self.bytes, VALUE_OVERHEAD_BYTES + bytes)?;
        self.view.admit(|| self.values.growth_bytes(bytes))?;
        self.view.compute(bytes, || match hot {
            Some(string) => self.values.push(string.slices(0..bytes)),
            None => self.values.push_blank(bytes),
        })
    }

    fn push(&mut self, value: Option<&[u8]>) -> Result<(), WireError> {
        let bytes = VALUE_OVERHEAD_BYTES + value.map_or(0, <[u8]>::len);
        count(&mut self.bytes, bytes)?;
        self.view.admit(|| self.values.growth_bytes(bytes - VALUE_OVERHEAD_BYTES))?;
        self.view.compute(bytes, || match value {
            Some(value) => self.values.push([value]),
            None => self.values.push_missing(),
        })
    }
}

fn count(total: &mut usize, bytes: usize) -> Result<(), SortError> {
    *total = total.saturating_add(bytes);
    if *total > LOOKED_UP_BYTES_MAX { Err(SortError::PatternsTooLarge) } else { Ok(()) }
}
