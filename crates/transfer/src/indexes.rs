//! Carries the definitions of search indexes into a cluster, which then builds the indexes from its keys.
//!
//! § An index that is not created is named in the report, with the reason. That never fails an import or a migration,
//! because no key depends on an index.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_keyspace::rdb::file::{IndexNames, shown_key};
use kvorum_protocol::Frame;
use kvorum_runtime::collections::CollectTree;
use kvorum_search::{Definition, SearchError};
use kvorum_topology::{IndexEdit, IndexRefusal, StoredIndexes};

use super::check::Existing;
use super::error::TransferError;
use super::index_info::words_of_info;
use super::target::Target;
use crate::client::{ClientError, Connection};

/// The indexes that the sources have.
#[derive(Debug, Default)]
pub struct FoundIndexes {
    pub definitions: StoredIndexes,
    /// A line of the report for each index whose definition could not be read.
    left_out: String,
    /// The names that a running source has listed, as the report shows them.
    listed: BTreeSet<String>,
    /// The indexes in Redis's files, whose definitions are not read.
    unread: BTreeSet<String>,
    /// How many more of those there are, whose names were not found.
    unnamed_count: u64,
}

impl FoundIndexes {
    /// Adds the indexes of a running Redis. A server without the search module has none.
    pub fn read_from(&mut self, source: &mut Connection) -> Result<(), ClientError> {
        let names = match source.call(&[b"FT._LIST"]) {
            Ok(Frame::Array(names)) => names,
            Err(ClientError::Refused { message, .. }) if message.starts_with("NOPERM") => {
                self.left_out += "Left out any search indexes, because the source refuses FT._LIST.\n";
                return Ok(());
            }
            Ok(_) | Err(ClientError::Refused { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        for name in &names {
            let (Frame::Simple(name) | Frame::Bulk(name)) = name else { return Err(source.malformed()) };
            self.listed.insert(shown_key(name));
            let info = source.try_call(&[b"FT.INFO", name])?.ok_or_else(|| "the source refuses FT.INFO".to_owned());
            if let Err(reason) = info.and_then(|info| words_of_info(name, &info)).and_then(|words| self.add(words)) {
                self.left_out += &left_out(name, &reason);
            }
        }
        Ok(())
    }

    pub fn note_unread(&mut self, found: IndexNames) {
        self.unread.extend(found.names);
        // The primaries of a Redis Cluster all have the same indexes.
        self.unnamed_count = self.unnamed_count.max(found.unnamed_count);
    }

    /// The lines of the report for the indexes that have no definition here.
    fn report_left_out(&self) -> String {
        const REASON: &str = "only an import from the running server can copy it";
        let defined: BTreeSet<String> = self.definitions.iter().map(|index| shown_key(&index.words[0])).collect_tree();
        let names = self.unread.difference(&self.listed).filter(|name| !defined.contains(*name));
        let mut text = self.left_out.clone();
        text.extend(names.map(|name| format!("Left out the search index {name}: {REASON}.\n")));
        if self.listed.is_empty() {
            text += &counted("Also left out", self.unnamed_count as usize);
        }
        text
    }

    /// Of several definitions with one name, the first counts.
    fn add(&mut self, words: Vec<Bytes>) -> Result<(), String> {
        let result = self.definitions.try_edit(&IndexEdit::Create { words });
        let fits = matches!(result, Ok(()) | Err(IndexRefusal::IndexExists));
        if fits { Ok(()) } else { Err("a cluster cannot hold that many definitions".to_owned()) }
    }

    /// The report of a dry run.
    pub fn announce(&self) -> String {
        counted("Ready to create", self.definitions.iter().len()) + &self.report_left_out()
    }

    /// Creates the indexes and their aliases, and returns the report. Safe to repeat.
    pub fn create(&self, existing: Existing, target: &mut Target) -> Result<String, TransferError> {
        let mut call = |words: &[&[u8]]| target.call(0, words).map(|outcome| outcome.reply);
        let mut created_count = 0;
        let mut text = self.report_left_out();
        let is_taken = |message: &str| message == SearchError::IndexExists.to_string();
        for index in self.definitions.iter() {
            let name = &index.words[0][..];
            let words = words_to_create(&index.words);
            let create: Vec<&[u8]> =
                [&b"FT.CREATE"[..]].into_iter().chain(words.iter().map(|word| &word[..])).collect();
            let mut reply = call(&create)?;
            // FT.CREATE checks the definition before the name, so an index is dropped only for a valid replacement.
            if existing == Existing::Replace
                && reply.as_ref().is_err_and(|message| is_taken(message))
                && call(&[b"FT.DROPINDEX", name])?.is_ok()
            {
                reply = call(&create)?;
            }
            match reply {
                Ok(_) => created_count += 1,
                Err(message) if is_taken(&message) => {
                    text += &format!("Kept the search index {}, which existed already.\n", shown_key(name));
                }
                Err(message) => text += &left_out(name, &message),
            }
        }
        let command: &[u8] = if existing == Existing::Replace { b"FT.ALIASUPDATE" } else { b"FT.ALIASADD" };
        for (alias, name) in self.definitions.aliases() {
            if let Err(message) = call(&[command, alias, name])? {
                text += &format!("Left out the alias {} of a search index: {message}.\n", shown_key(alias));
            }
        }
        Ok(counted("Created", created_count) + &text)
    }
}

/// § FT.CREATE refuses SKIPINITIALSCAN, and an index that was created with it must still arrive. The option concerned
/// only the moment of that creation. A definition that does not parse is left to the cluster, whose error goes into the
/// report.
fn words_to_create(words: &[Bytes]) -> Vec<Bytes> {
    match Definition::parse(&words.iter().map(|word| &word[..]).collect::<Vec<_>>()) {
        Ok(definition) if definition.has_skip_initial_scan() => definition.without_skip_initial_scan().to_words(),
        Ok(_) | Err(_) => words.to_vec(),
    }
}

fn left_out(name: &[u8], reason: &str) -> String {
    format!("Left out the search index {}: {}.\n", shown_key(name), reason.escape_debug())
}

fn counted(opening: &str, count: usize) -> String {
    match count {
        0 => String::new(),
        1 => format!("{opening} 1 search index.\n"),
        count => format!("{opening} {count} search indexes.\n"),
    }
}
