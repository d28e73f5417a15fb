//! The setting `evict-only`: the list that divides all keys into the *cache* and the *protected* keys.
//!
//! § Only a key's present database and name decide. The longest matching prefix wins, and otherwise the database does.
//! The one exception is [`EvictOnly::protects_persistent_sets`].

use std::cmp::Reverse;
use std::fmt::{self, Write};
use std::str::FromStr;

pub const ENTRY_COUNT_MAX: usize = 64;
/// The limit on a prefix, once its escapes are resolved.
const PREFIX_BYTES_MAX: usize = 256;
const DATABASE_COUNT: u8 = 16;
const EMPTY: &str = "none";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EvictOnly {
    /// In the order in which they were given.
    entries: Vec<Entry>,
}

/// A set of a list's entries, with one bit for each position.
pub type EntrySet = u64;

const _: () = assert!(ENTRY_COUNT_MAX <= EntrySet::BITS as usize);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// `PREFIX`: these keys are cache in every database.
    Cache(Vec<u8>),
    /// `keep=PREFIX`: these keys are protected in every database.
    Keep(Vec<u8>),
    /// `db=NUMBER`
    Database(u8),
}

impl EvictOnly {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn is_cache(&self, database: u8, key: &[u8]) -> bool {
        self.classify(database, key).0
    }

    /// Whether the key is cache, and all entries that match it.
    pub fn classify(&self, database: u8, key: &[u8]) -> (bool, EntrySet) {
        let mut deciding: Option<&Entry> = None;
        let mut matching = 0;
        for (position, entry) in self.entries.iter().enumerate().filter(|(_, entry)| entry.matches(database, key)) {
            matching |= 1 << position;
            deciding = deciding.into_iter().chain([entry]).min_by_key(|entry| Reverse(entry.prefix().len()));
        }
        (matches!(deciding, Some(Entry::Cache(_) | Entry::Database(_))), matching)
    }

    /// Whether every key of the database that begins with `prefix` is cache.
    pub fn is_all_cache(&self, database: u8, prefix: &[u8]) -> bool {
        let is_exception = |entry: &Entry| matches!(entry, Entry::Keep(kept) if kept.starts_with(prefix));
        self.is_cache(database, prefix) && !self.entries.iter().any(is_exception)
    }

    pub fn has_database(&self, database: u8) -> bool {
        self.entries.contains(&Entry::Database(database))
    }

    /// § Whether the database's sets and sorted sets without an expiry are protected, whatever their names.
    ///
    /// Outside the listed databases, INFO says `noeviction`. Libraries such as Symfony then keep the keys of each tag
    /// in such a set, and without that set the tagged keys could never be invalidated.
    pub fn protects_persistent_sets(&self, database: u8) -> bool {
        !self.is_empty() && !self.has_database(database)
    }
}

impl Entry {
    /// Empty for a database, so that every prefix wins over it.
    fn prefix(&self) -> &[u8] {
        match self {
            Self::Cache(prefix) | Self::Keep(prefix) => prefix,
            Self::Database(_) => &[],
        }
    }

    fn matches(&self, database: u8, key: &[u8]) -> bool {
        match self {
            Self::Cache(prefix) | Self::Keep(prefix) => key.starts_with(prefix),
            Self::Database(number) => *number == database,
        }
    }
}

impl FromStr for EvictOnly {
    type Err = String;

    /// Takes entries with commas between them. An empty text and `none` are the empty list.
    fn from_str(text: &str) -> Result<Self, String> {
        if text.is_empty() || text.eq_ignore_ascii_case(EMPTY) {
            return Ok(Self::default());
        }
        if text.split(',').count() > ENTRY_COUNT_MAX {
            return Err(format!("give at most {ENTRY_COUNT_MAX} entries"));
        }
        let mut entries: Vec<Entry> = Vec::new();
        for word in text.split(',') {
            let entry: Entry = word.parse()?;
            if entries.contains(&entry) {
                continue;
            }
            if !entry.prefix().is_empty() && entries.iter().any(|earlier| earlier.prefix() == entry.prefix()) {
                return Err(format!("{word:?} is listed both as cache and with keep=; give only one of them"));
            }
            entries.push(entry);
        }
        if entries.iter().all(|entry| matches!(entry, Entry::Keep(_))) {
            return Err("keep= only makes exceptions; also name the cache, by a prefix or as in db=1".to_owned());
        }
        Ok(Self { entries })
    }
}

impl FromStr for Entry {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        if word.len() > "keep=".len() + "%00".len() * PREFIX_BYTES_MAX {
            return Err(too_long());
        }
        match word.split_once('=') {
            Some((name, number)) if name.eq_ignore_ascii_case("db") => {
                let database = number.parse().ok().filter(|number| *number < DATABASE_COUNT);
                database.map(Self::Database).ok_or_else(|| format!("{word:?} names no database; give db=0 to db=15"))
            }
            Some((name, prefix)) if name.eq_ignore_ascii_case("keep") => match prefix.split_once('=') {
                Some((name, _)) if name.eq_ignore_ascii_case("db") => {
                    Err(format!("{word:?}: keep= takes a prefix; a database is protected unless it is listed"))
                }
                Some(_) | None => unescaped(prefix).map(Self::Keep),
            },
            Some(_) | None => match misreading_of(word) {
                Some(advice) => Err(format!("{word:?} {advice}, or escape the prefix's first byte, as in %41 for A")),
                None => unescaped(word).map(Self::Cache),
            },
        }
    }
}

fn too_long() -> String {
    format!("a prefix may have at most {PREFIX_BYTES_MAX} bytes")
}

/// Why this word is probably not meant as a prefix.
fn misreading_of(word: &str) -> Option<&'static str> {
    let lower = word.to_ascii_lowercase();
    let number = lower.strip_prefix("db").unwrap_or(&lower);
    if !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()) {
        Some("looks like a database; write it as in db=1")
    } else if lower == EMPTY {
        Some("means an empty list; give it alone")
    } else if lower.starts_with("db=") || lower.starts_with("keep=") {
        Some("is no prefix")
    } else {
        None
    }
}

fn unescaped(word: &str) -> Result<Vec<u8>, String> {
    if word.is_empty() || word == "*" {
        return Err("a prefix must not be empty or *; to evict any key, set maxmemory-policy instead".to_owned());
    }
    if word.contains('*') {
        return Err(format!("{word:?} is a pattern; give only the beginning of the keys, or %2A for a star"));
    }
    if word.contains(|letter: char| letter.is_whitespace() || letter.is_control()) {
        return Err(format!("{word:?} has a blank; put commas between entries, and write %20 for a blank in a prefix"));
    }
    let mut prefix = Vec::new();
    let mut bytes = word.bytes();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16).map(|digit| digit as u8);
        let byte = if byte == b'%' { digit().zip(digit()).map(|(high, low)| high << 4 | low) } else { Some(byte) };
        prefix.push(byte.ok_or_else(|| format!("{word:?} has a % without two hexadecimal digits; write %25 for it"))?);
    }
    if prefix.len() > PREFIX_BYTES_MAX { Err(too_long()) } else { Ok(prefix) }
}

impl fmt::Display for EvictOnly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<String> = self.entries.iter().map(Entry::to_string).collect();
        f.write_str(&if words.is_empty() { EMPTY.to_owned() } else { words.join(",") })
    }
}

/// Writes printable ASCII that parses to the same entry, and that needs no quotes in a config file.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Database(number) => return write!(f, "db={number}"),
            Self::Keep(_) => f.write_str("keep=")?,
            Self::Cache(_) => (),
        }
        let is_ambiguous = str::from_utf8(self.prefix()).is_ok_and(|word| misreading_of(word).is_some());
        for (position, byte) in self.prefix().iter().enumerate() {
            if !byte.is_ascii_graphic() || br#"%,*"'"#.contains(byte) || (position == 0 && is_ambiguous) {
                write!(f, "%{byte:02X}")?;
            } else {
                f.write_char(char::from(*byte))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> EvictOnly {
        text.parse().unwrap()
    }

    #[test]
    fn the_longest_prefix_decides_and_otherwise_the_database() {
        let list = list("keep=c:s,c:,db=1,c:s:page,keep=lock");
        for (database, key, is_cache) in [
            (0, "c:1", true),
            (5, "c:", true),
            (0, "c", false),
            (0, "c:session", false),
            (1, "c:session", false),
            (0, "c:s:page:1", true),
            (1, "", true),
            (1, "lock:1", false),
            (2, "other", false),
        ] {
            assert_eq!(list.is_cache(database, key.as_bytes()), is_cache, "{database} {key}");
        }
        assert_eq!(list.classify(1, b"c:session"), (false, 0b111));
    }

    #[test]
    fn a_prefix_is_all_cache_unless_it_reaches_a_protected_key() {
        let list = list("c:,keep=c:s,db=1");
        for (database, prefix, is_all) in
            [(0, "c:p", true), (0, "c:", false), (0, "c", false), (0, "c:s1", false), (1, "x", true), (1, "", false)]
        {
            assert_eq!(list.is_all_cache(database, prefix.as_bytes()), is_all, "{database} {prefix}");
        }
    }

    #[test]
    fn a_list_is_printed_so_that_it_parses_to_itself() {
        for (given, shown) in [
            ("", "none"),
            ("NONE", "none"),
            ("a%20b,DB=03,a%20b", "a%20b,db=3"),
            ("é,%2c%25%2A%ff%22", "%C3%A9,%2C%25%2A%FF%22"),
            ("%31,%64b1,%6Eone,db%3D1,keep%3Da", "%31,%64b1,%6Eone,%64b=1,%6Beep=a"),
            (":1:,keep=:1:a=b,keep=%64b=1", ":1:,keep=:1:a=b,keep=%64b=1"),
        ] {
            assert_eq!(list(given).to_string(), shown);
            assert_eq!(list(shown), list(given));
        }
        let longest = format!("keep={},{}", "%00".repeat(256), "a".repeat(256));
        assert_eq!(list(&longest).to_string(), longest);
    }

    #[test]
    fn a_likely_mistake_is_refused_with_advice() {
        let many = (0..65).map(|number| format!("p{number}")).collect::<Vec<_>>().join(",");
        for (text, advice) in [
            ("a,", "must not be empty"),
            ("*", "maxmemory-policy"),
            ("a,keep=", "must not be empty"),
            ("cache:*", "pattern"),
            ("1", "db=1"),
            ("db1", "db=1"),
            ("db=16", "db=0 to db=15"),
            ("a,keep=db=1", "unless it is listed"),
            ("keep=a", "only makes exceptions"),
            ("a,none", "alone"),
            ("a b", "commas"),
            ("100%", "%25"),
            ("a,keep=a", "both"),
            (&"a".repeat(257), "256 bytes"),
            (&many, "64 entries"),
        ] {
            let error = text.parse::<EvictOnly>().unwrap_err();
            assert!(error.contains(advice), "{text}: {error}");
        }
    }
}
