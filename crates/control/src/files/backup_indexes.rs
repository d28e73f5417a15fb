//! The definitions and aliases of search indexes in a backup. They are the text of one field of the RDB file, which
//! Redis ignores. A backup without indexes has no such field.
//!
//! ```text
//! index NAME WORD ... LF      the arguments of FT.CREATE
//! alias ALIAS NAME LF
//! ```
//! Words are percent-encoded, and may be empty.

use bytes::Bytes;
use kvorum_topology::{INDEXES_BYTES_MAX, IndexEdit, IndexRefusal, StoredIndexes};
use percent_encoding::{percent_decode, percent_encode};

use super::backup_settings::ENCODED;

pub const INDEXES_FIELD: &[u8] = b"kvorum-indexes";
/// Enough for the largest set of definitions with every byte encoded.
const FIELD_BYTES_MAX: usize = 4 * INDEXES_BYTES_MAX;

/// The name and the value of the field, for `file_head`. It must come after `own_fields`.
pub fn indexes_field(indexes: &StoredIndexes) -> Option<(&'static [u8], String)> {
    let line = |kind: &str, words: &[Bytes]| {
        let words: Vec<String> = words.iter().map(|word| percent_encode(word, ENCODED).to_string()).collect();
        format!("{kind} {}\n", words.join(" "))
    };
    let aliases = indexes.aliases().iter().map(|(alias, name)| line("alias", &[alias.clone(), name.clone()]));
    let text: String = indexes.iter().map(|index| line("index", &index.words)).chain(aliases).collect();
    (!text.is_empty()).then_some((INDEXES_FIELD, text))
}

/// Adds the field's definitions and aliases, except for names that are taken. `None` if the field is damaged, or the
/// result would be more than a cluster can hold.
pub fn add_carried_indexes(text: &[u8], indexes: &mut StoredIndexes) -> Option<()> {
    if text.len() > FIELD_BYTES_MAX {
        return None;
    }
    for line in text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let mut words = line.split(|byte| *byte == b' ').map(|word| percent_decode(word).collect::<Bytes>());
        let kind = words.next()?;
        let words = words.collect::<Vec<_>>();
        let edit = match (&kind[..], &words[..]) {
            (b"index", [_, ..]) => IndexEdit::Create { words },
            (b"alias", [alias, name]) => IndexEdit::AddAlias { alias: alias.clone(), id: indexes.find(name)?.id },
            _ => return None,
        };
        let result = indexes.try_edit(&edit);
        matches!(result, Ok(()) | Err(IndexRefusal::IndexExists | IndexRefusal::AliasExists)).then_some(())?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_words_are_read_back_and_damage_is_refused() {
        let mut indexes = StoredIndexes::default();
        let mut read = StoredIndexes::default();
        assert_eq!(indexes_field(&indexes), None);
        let words = [&b"a b"[..], b"", b"%41\n\xff", b""].map(Bytes::from_static).to_vec();
        indexes.try_edit(&IndexEdit::Create { words }).unwrap();
        indexes.try_edit(&IndexEdit::AddAlias { alias: "x y".into(), id: 1 }).unwrap();
        let (_, text) = indexes_field(&indexes).unwrap();
        for _ in 0..2 {
            assert_eq!(add_carried_indexes(text.as_bytes(), &mut read), Some(()));
            assert_eq!(read, indexes);
        }
        for damaged in ["index", "alias x missing", "other a"] {
            assert_eq!(add_carried_indexes(damaged.as_bytes(), &mut read), None, "{damaged}");
        }
    }
}
