//! Follows the changes of search indexes. § Each step does nothing if its effect is in place, so it is safe to repeat.
//!
//! A definition that Kvorum cannot hold is named in the log and left out, because no key depends on it.

use bytes::Bytes;
use kvorum_keyspace::rdb::file::shown_key;
use kvorum_protocol::Args;
use kvorum_search::{Definition, SearchError};
use kvorum_topology::{IndexEdit, StoredIndexes};

pub enum IndexStep {
    /// The arguments of FT.CREATE.
    Create(Vec<Bytes>),
    /// The arguments of FT.ALTER.
    Alter(Vec<Bytes>),
    Drop(Bytes),
    DropAll,
    SetAlias {
        alias: Bytes,
        name: Bytes,
    },
    DeleteAlias(Bytes),
}

impl IndexStep {
    /// `None` for any other command. Redis sends most of these under names of their own.
    pub fn of(args: &Args<'_>) -> Option<Self> {
        let (start, command) = args.get(0)?.split_at_checked(3)?;
        start.eq_ignore_ascii_case(b"ft.").then_some(())?;
        let words: Vec<Bytes> = args.iter().skip(1).map(Bytes::copy_from_slice).collect();
        let keeps_keys = |word: &Bytes| matches!(&word.to_ascii_lowercase()[..], b"keepdocs" | b"_forcekeepdocs");
        Some(match (&command.to_ascii_lowercase()[..], &words[..]) {
            (b"create" | b"_createifnx", [_, ..]) => Self::Create(words),
            (b"alter" | b"_alterifnx", [_, ..]) => Self::Alter(words),
            (b"dropindex" | b"_dropindexifx", [name]) => Self::Drop(name.clone()),
            // § A drop that also deletes keys stays unknown. Redis sends those deletions as commands of their own.
            (b"dropindex" | b"_dropindexifx" | b"drop" | b"_dropifx", [name, option]) if keeps_keys(option) => {
                Self::Drop(name.clone())
            }
            (b"aliasadd" | b"_aliasaddifnx" | b"aliasupdate", [alias, name]) => {
                Self::SetAlias { alias: alias.clone(), name: name.clone() }
            }
            (b"aliasdel" | b"_aliasdelifx", [alias]) => Self::DeleteAlias(alias.clone()),
            _ => return None,
        })
    }

    /// The edit that is still to be made, if any.
    pub fn edit(&self, indexes: &StoredIndexes) -> Option<IndexEdit> {
        match self {
            Self::Create(words) if indexes.find(&words[0]).is_some() => None,
            Self::Create(words) => {
                Some(IndexEdit::Create { words: stored_words(words, Definition::parse(&borrowed(words)))? })
            }
            Self::Alter(words) => {
                let index = indexes.find(&words[0])?;
                let altered = Definition::parse(&borrowed(&index.words)).ok()?.with_fields(&borrowed(&words[1..]));
                let is_in_place = matches!(altered, Err(SearchError::DuplicateField(_)));
                (!is_in_place).then_some(())?;
                Some(IndexEdit::Alter { id: index.id, words: stored_words(words, altered)? })
            }
            Self::Drop(name) => Some(IndexEdit::Drop { id: indexes.find(name)?.id }),
            Self::DropAll => indexes.iter().next().map(|_| IndexEdit::DropAll),
            Self::SetAlias { alias, name } => {
                let id = indexes.find(name)?.id;
                let is_free = indexes.find(alias).is_none() || indexes.aliases().contains_key(alias);
                is_free.then(|| IndexEdit::UpdateAlias { alias: alias.clone(), id })
            }
            Self::DeleteAlias(alias) => Some(IndexEdit::DeleteAlias {
                alias: alias.clone(),
                id: indexes.find(indexes.aliases().get(alias)?)?.id,
            }),
        }
    }
}

fn borrowed(words: &[Bytes]) -> Vec<&[u8]> {
    words.iter().map(|word| &word[..]).collect()
}

fn stored_words(given: &[Bytes], definition: Result<Definition, SearchError>) -> Option<Vec<Bytes>> {
    let report = |error| tracing::warn!(%error, index = %shown_key(&given[0]), "a search index is not copied");
    definition.map(|definition| definition.to_words()).map_err(report).ok()
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    fn step(line: &str) -> Option<IndexStep> {
        IndexStep::of(&OwnedArgs::from_words(&line.split(' ').collect::<Vec<_>>()).args())
    }

    #[test]
    fn each_step_takes_effect_once() {
        let mut indexes = StoredIndexes::default();
        // The ids that the names i and a lead to.
        for (line, ids) in [
            ("FT._CREATEIFNX i FILTER @n>1 SCHEMA n NUMERIC", [0, 0]),
            ("FT._CREATEIFNX i SCHEMA n NUMERIC", [1, 0]),
            ("FT._ALIASADDIFNX a i", [1, 1]),
            ("FT._ALTERIFNX a SCHEMA ADD t TAG", [2, 2]),
            ("FT._ALIASDELIFX a", [2, 0]),
            ("FT._DROPINDEXIFX i _FORCEKEEPDOCS", [0, 0]),
        ] {
            for _ in 0..2 {
                step(line).unwrap().edit(&indexes).inspect(|edit| indexes.try_edit(edit).unwrap());
                assert_eq!([b"i", b"a"].map(|name| indexes.find(name).map_or(0, |index| index.id)), ids, "{line}");
            }
        }
        assert!(
            ["FT._DROPINDEXIFX i DD", "FT.DROP i", "FT.CREATE", "FT.SUGADD k a 1", "ft"]
                .map(step)
                .iter()
                .all(Option::is_none)
        );
    }
}
