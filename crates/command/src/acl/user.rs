//! One user: whether it may log in, its passwords and its selectors. A password is hashed as soon as it is parsed.

use std::fmt;

use kvorum_config::PubsubDefault;
use kvorum_topology::UserRules;
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};

use super::error::{Mistake, NAME_BYTES_MAX, RULE_COUNT_MAX, RULES_BYTES_MAX, RuleError};
use super::selector::{Selector, has_separator};
use crate::WireError;

/// The user that a connection has before AUTH.
pub const DEFAULT_USER: &[u8] = b"default";
const REDACTED: &str = "(redacted)";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub is_on: bool,
    /// Any password is right.
    pub is_nopass: bool,
    /// Only kept to be printed: RESTORE always checks its payload.
    skips_sanitizing: bool,
    passwords: Vec<PasswordHash>,
    /// The first one holds the rules that are not in parentheses.
    selectors: Vec<Selector>,
}

/// SHA-256 in lower-case hex digits, as in Redis.
#[derive(Clone, PartialEq, Eq)]
struct PasswordHash(Vec<u8>);

pub fn check_name(name: &[u8]) -> Result<(), RuleError> {
    match name.len() {
        1..=NAME_BYTES_MAX if has_separator(name) => Err(RuleError::NameCharacters),
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(RuleError::NameLength),
    }
}

impl User {
    /// A user that is off and may run nothing.
    pub fn new(channels: PubsubDefault) -> Self {
        let selectors = vec![Selector::new(channels)];
        Self { is_on: false, is_nopass: false, skips_sanitizing: false, passwords: Vec::new(), selectors }
    }

    /// The default user until it is changed.
    pub fn unrestricted() -> Self {
        let channels = PubsubDefault::Allchannels;
        Self::new(channels).with(&["on", "nopass", "~*", "+@all"], channels).expect("these rules are valid")
    }

    /// The reverse of [`Self::rules`].
    pub fn from_rules(rules: &UserRules) -> Result<Self, RuleError> {
        Self::new(PubsubDefault::Resetchannels).with(&rules.0, PubsubDefault::Resetchannels)
    }

    /// The user after these rules. A selector may be one word or several.
    pub fn with(mut self, words: &[impl AsRef<[u8]>], channels: PubsubDefault) -> Result<Self, RuleError> {
        check_size(words)?;
        let mut follows_secret = false;
        for rule in join_selectors(words)? {
            self.apply(&rule, channels).map_err(|mistake| {
                // A stray word may be the second half of a password.
                let is_hidden = follows_secret && mistake == Mistake::Syntax;
                RuleError::Modifier { shown: if is_hidden { REDACTED.to_owned() } else { shown(&rule) }, mistake }
            })?;
            follows_secret = has_secret(&rule);
        }
        check_size(&self.rules().0)?;
        Ok(self)
    }

    pub fn add_password(&mut self, password: &[u8]) {
        self.add_hash(PasswordHash::of(password));
    }

    /// The user with this password alone, or with `nopass` if it is empty. Redis's `requirepass` does the same.
    pub fn with_only_password(mut self, password: &[u8]) -> Self {
        self.is_nopass = true;
        self.passwords = Vec::new();
        if !password.is_empty() {
            self.add_password(password);
        }
        self
    }

    /// Whether the user may log in with this password. The time taken does not depend on which hash matches.
    pub fn accepts(&self, password: &[u8]) -> bool {
        let given = PasswordHash::of(password);
        let is_known = self.passwords.iter().fold(Choice::from(0), |found, hash| found | hash.0.ct_eq(&given.0));
        self.is_on && (self.is_nopass || is_known.into())
    }

    pub fn flags(&self) -> Vec<&'static str> {
        let state = if self.is_on { "on" } else { "off" };
        let sanitizing = if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" };
        [state].into_iter().chain(self.is_nopass.then_some("nopass")).chain([sanitizing]).collect()
    }

    pub fn hashes(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.passwords.iter().map(|hash| &hash.0[..])
    }

    /// Never empty: the rules outside parentheses come first.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// The rules that build this user, as ACL LIST prints them.
    pub fn rules(&self) -> UserRules {
        let flags = self.flags().into_iter().map(Vec::from);
        let hashes = self.hashes().map(|hash| [b"#", hash].concat());
        UserRules(flags.chain(hashes).chain(self.selector_rules()).collect())
    }

    pub(super) fn selector_rules(&self) -> impl Iterator<Item = Vec<u8>> {
        let enclosed = |selector: &Selector| [b"(", &selector.rules().join(&b' ')[..], b")"].concat();
        self.selectors[0].rules().into_iter().chain(self.selectors[1..].iter().map(enclosed))
    }

    fn apply(&mut self, rule: &[u8], channels: PubsubDefault) -> Result<(), Mistake> {
        match rule.to_ascii_lowercase().as_slice() {
            b"" => (),
            b"on" => self.is_on = true,
            b"off" => self.is_on = false,
            b"nopass" => (self.is_nopass, self.passwords) = (true, Vec::new()),
            b"resetpass" => (self.is_nopass, self.passwords) = (false, Vec::new()),
            b"sanitize-payload" => self.skips_sanitizing = false,
            b"skip-sanitize-payload" => self.skips_sanitizing = true,
            b"clearselectors" => self.selectors.truncate(1),
            b"reset" => *self = Self::new(channels),
            [b'>', ..] => self.add_password(&rule[1..]),
            [b'#', ..] => self.add_hash(PasswordHash::parse(&rule[1..])?),
            [b'<', ..] => self.remove_hash(&PasswordHash::of(&rule[1..]))?,
            [b'!', ..] => self.remove_hash(&PasswordHash::parse(&rule[1..])?)?,
            [b'(', .., b')'] => {
                let mut selector = Selector::new(channels);
                split_words(&rule[1..rule.len() - 1]).try_for_each(|rule| selector.apply(rule))?;
                self.selectors.push(selector);
            }
            _ => self.selectors[0].apply(rule)?,
        }
        Ok(())
    }

    fn add_hash(&mut self, hash: PasswordHash) {
        self.is_nopass = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
    }

    fn remove_hash(&mut self, hash: &PasswordHash) -> Result<(), Mistake> {
        let index = self.passwords.iter().position(|known| known == hash).ok_or(Mistake::NoSuchPassword)?;
        self.passwords.remove(index);
        Ok(())
    }
}

impl PasswordHash {
    fn of(password: &[u8]) -> Self {
        Self(const_hex::encode(Sha256::digest(password)).into_bytes())
    }

    fn parse(digits: &[u8]) -> Result<Self, Mistake> {
        let is_valid = digits.len() == 64 && digits.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        is_valid.then(|| Self(digits.to_vec())).ok_or(Mistake::BadHash)
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

pub fn split_words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty())
}

fn check_size(words: &[impl AsRef<[u8]>]) -> Result<(), RuleError> {
    let words = words.iter().map(AsRef::as_ref);
    let fits = words.clone().map(|word| word.len() + 1).sum::<usize>() <= RULES_BYTES_MAX
        && words.flat_map(split_words).count() <= RULE_COUNT_MAX;
    if fits { Ok(()) } else { Err(RuleError::TooLarge) }
}

/// Makes one rule of the words from an opening parenthesis to the closing one.
fn join_selectors(words: &[impl AsRef<[u8]>]) -> Result<Vec<Vec<u8>>, RuleError> {
    let mut words = words.iter().map(AsRef::as_ref);
    let mut rules = Vec::new();
    while let Some(first) = words.next() {
        let mut rule = first.to_vec();
        while rule.starts_with(b"(") && !rule.ends_with(b")") {
            rule.push(b' ');
            rule.extend_from_slice(words.next().ok_or_else(|| RuleError::Unmatched(shown(first)))?);
        }
        rules.push(rule);
    }
    Ok(rules)
}

/// Looks at every byte, because a password may be misplaced inside a selector or inside a quoted run of rules.
fn has_secret(rule: &[u8]) -> bool {
    rule.iter().any(|byte| b"><#!".contains(byte))
}

/// A rule as an error may repeat it.
fn shown(rule: &[u8]) -> String {
    if has_secret(rule) { REDACTED.to_owned() } else { WireError::echo(rule) }
}
