//! The labels that a reply shows for one series. A query holds them for up to a million series, so they share one
//! allocation.
//!
//! ```text
//! for each label    name's length: u32, name, value's length: u32, value
//! ```
//!
//! The length `NO_VALUE` marks a selected label that the series lacks. Between nodes the labels are a list of pairs.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

const LENGTH_BYTES: usize = size_of::<u32>();
const NO_VALUE: u32 = u32::MAX;

/// A name, and its value if the series has that label.
type Label<'a> = (&'a [u8], Option<&'a [u8]>);

#[derive(Debug)]
pub(super) struct ShownLabels(Box<[u8]>);

impl ShownLabels {
    pub fn new<'a>(labels: impl Iterator<Item = Label<'a>> + Clone) -> Self {
        let words = labels.flat_map(|(name, value)| [Some(name), value]);
        let mut packed = Vec::with_capacity(words.clone().map(|word| LENGTH_BYTES + word.map_or(0, <[u8]>::len)).sum());
        for word in words {
            let length = word.map_or(NO_VALUE, |word| u32::try_from(word.len()).expect("a label fits in a request"));
            packed.extend_from_slice(&length.to_le_bytes());
            packed.extend_from_slice(word.unwrap_or_default());
        }
        Self(packed.into_boxed_slice())
    }

    pub fn iter(&self) -> impl Iterator<Item = Label<'_>> {
        let mut rest = &self.0[..];
        let mut next_word = move || {
            let (length, after) = rest.split_first_chunk::<LENGTH_BYTES>()?;
            let length = Some(u32::from_le_bytes(*length)).filter(|length| *length != NO_VALUE);
            let (word, after) = after.split_at(length.unwrap_or(0) as usize);
            rest = after;
            Some(length.map(|_| word))
        };
        std::iter::from_fn(move || Some((next_word()??, next_word()?)))
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.len()
    }
}

impl Serialize for ShownLabels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.iter().collect::<Vec<_>>().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ShownLabels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pairs = Vec::<(Vec<u8>, Option<Vec<u8>>)>::deserialize(deserializer)?;
        Ok(Self::new(pairs.iter().map(|(name, value)| (&name[..], value.as_deref()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_travel_as_the_list_of_pairs_that_earlier_releases_send() {
        let pairs = vec![(b"a".to_vec(), Some(b"1".to_vec())), (b"lacking".to_vec(), None), (vec![], Some(vec![]))];
        let sent = postcard::to_vec(&pairs).unwrap();
        let labels: ShownLabels = postcard::from_bytes(&sent).unwrap();
        assert!(labels.iter().eq(pairs.iter().map(|(name, value)| (&name[..], value.as_deref()))));
        assert_eq!(postcard::to_vec(&labels).unwrap(), sent);
    }
}
