//! Users that come from an ACL file or from the `user` directives of a redis.conf.
//!
//! ```text
//! # a comment
//! user NAME RULE ...
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use kvorum_config::{Config, PubsubDefault, Secret};
use kvorum_topology::{FileRecord, USERS_BYTES_MAX, UserRules};
use sha2::{Digest, Sha256};

use super::error::{FileError, Mistake, RuleError};
use super::user::{User, check_name, split_words};
use crate::WireError;

/// Larger than the limit on the users themselves, to allow for comments.
const FILE_BYTES_MAX: u64 = 4 * USERS_BYTES_MAX as u64;

#[derive(Debug, Clone, Default)]
pub struct UserFile {
    pub(super) users: BTreeMap<Vec<u8>, UserRules>,
    bytes: usize,
    /// An ACL file lists all users. Directives leave alone the users that they have never named.
    pub(super) is_complete: bool,
}

/// A user as a line of ACL LIST or of an ACL file.
pub fn user_line(name: &[u8], rules: &UserRules) -> Vec<u8> {
    [b"user", name, &rules.0.join(&b' ')].join(&b' ')
}

impl UserFile {
    /// The users that a node is started with, if it is given any. Blocks.
    pub fn of_config(config: &Config) -> Result<Option<Self>, FileError> {
        match (&config.aclfile, config.users.as_slice()) {
            (None, []) => Ok(None),
            (Some(path), []) => Self::read(path, config.acl_pubsub_default).map(Some),
            (Some(_), _) => Err(FileError::TwoSources),
            (None, directives) => Self::of_directives(directives, config.acl_pubsub_default).map(Some),
        }
    }

    fn of_directives(directives: &[Vec<Secret>], channels: PubsubDefault) -> Result<Self, FileError> {
        let mut file = Self::default();
        for (index, words) in directives.iter().enumerate() {
            let words: Vec<&[u8]> = words.iter().map(|word| word.0.as_bytes()).collect();
            file.add(&words, format!("user directive {}", index + 1), channels)?;
        }
        Ok(file)
    }

    /// For CONFIG REWRITE: the `user` lines for the node's own file, and the record of what its next start will read.
    pub fn into_directives(mut self, config: &Config) -> Result<(Vec<u8>, FileRecord), FileError> {
        let elsewhere = Self::of_directives(&config.unwritable_users, config.acl_pubsub_default)?;
        for (name, rules) in &elsewhere.users {
            if self.users.remove(name).as_ref() != Some(rules) {
                return Err(FileError::Unwritable(WireError::echo(name)));
            }
        }
        // A start would ignore this line.
        self.users.retain(|name, rules| name != super::DEFAULT_USER || *rules != User::unrestricted().rules());
        let text = self.text();
        self.users.extend(elsewhere.users);
        Ok((text, Self { is_complete: false, ..self }.record()))
    }

    /// Reads an ACL file. Blocks.
    pub fn read(path: &Path, channels: PubsubDefault) -> Result<Self, FileError> {
        let mut text = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut text))
            .map_err(|error| FileError::Unreadable { path: path.display().to_string(), error })?;
        if text.len() as u64 > FILE_BYTES_MAX {
            return Err(FileError::TooLarge);
        }
        Self::parse(&text, path, channels)
    }

    /// Parses the text of an ACL file. `path` is only used in errors.
    pub(super) fn parse(text: &[u8], path: &Path, channels: PubsubDefault) -> Result<Self, FileError> {
        let mut file = Self { is_complete: true, ..Self::default() };
        for (index, line) in lines(text).enumerate() {
            let place = || format!("{}:{}", path.display(), index + 1);
            match split_words(line).collect::<Vec<_>>().as_slice() {
                [] | [[b'#', ..], ..] => (),
                [b"user", words @ ..] => file.add(words, place(), channels)?,
                [[0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..], ..] => {
                    return Err(FileError::ByteOrderMark { place: place() });
                }
                _ => return Err(FileError::NotAUser { place: place() }),
            }
        }
        Ok(file)
    }

    /// What ACL SAVE writes. § Fails unless every user would be read back as it is.
    pub fn of_users<'a>(users: impl Iterator<Item = (&'a [u8], &'a User)>) -> Result<Self, FileError> {
        let mut file = Self { is_complete: true, ..Self::default() };
        for (name, user) in users {
            let rules = user.rules();
            let words = UserRules(rules.0.iter().flat_map(|rule| split_words(rule)).map(Vec::from).collect());
            if User::from_rules(&words).as_ref() != Ok(user) {
                return Err(FileError::Ambiguous(WireError::echo(name)));
            }
            file.insert(name, rules)?;
        }
        Ok(file)
    }

    pub fn text(&self) -> Vec<u8> {
        self.users.iter().flat_map(|(name, rules)| user_line(name, rules).into_iter().chain(*b"\n")).collect()
    }

    /// Comments, spacing and the order of lines do not change the record.
    pub fn record(&self) -> FileRecord {
        let names = if self.is_complete { Vec::new() } else { self.users.keys().cloned().collect() };
        FileRecord { digest: Sha256::digest(self.text()).into(), names }
    }

    /// `words` are a name and its rules.
    fn add(&mut self, words: &[&[u8]], place: String, channels: PubsubDefault) -> Result<(), FileError> {
        let Some((name, rules)) = words.split_first() else { return Err(FileError::NotAUser { place }) };
        if self.users.contains_key(*name) {
            return Err(FileError::Duplicate { place, name: WireError::echo(name) });
        }
        match check_name(name).and_then(|()| User::new(channels).with(rules, channels)) {
            Ok(user) => self.insert(name, user.rules()),
            Err(RuleError::Modifier { mistake: Mistake::Syntax, .. }) => Err(FileError::Syntax { place }),
            Err(error) => Err(FileError::Rule { place, error }),
        }
    }

    fn insert(&mut self, name: &[u8], rules: UserRules) -> Result<(), FileError> {
        self.bytes += name.len() + rules.bytes();
        if self.bytes > USERS_BYTES_MAX {
            return Err(FileError::TooLarge);
        }
        self.users.insert(name.to_vec(), rules);
        Ok(())
    }
}

/// § A lone CR ends a line too. Otherwise a comment would swallow the users after it, and their passwords with them.
fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    lines.flat_map(|line| line.split(|byte| *byte == b'\r'))
}
