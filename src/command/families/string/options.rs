//! The options that SET, GETEX and MSETEX share. Hot path.

use crate::clock::Timestamp;
use crate::command::errors::WireError;
use crate::command::parse::{ExpireUnit, Keyword};
use crate::command::spec::Expiry;

// § These bits are logged in the ops of SET and GETEX, so their values never change. `set.rs` has the other three.
/// Set only if the key does not exist.
pub const NX: u8 = 1;
/// Set only if the key exists.
pub const XX: u8 = 2;
/// Answer the old value.
pub const GET: u8 = 4;
/// Keep the old expire time.
pub const KEEP_TTL: u8 = 8;
/// Remove the expire time.
pub const PERSIST: u8 = 32;

/// The command whose options are parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Set,
    Getex,
    Msetex,
}

#[derive(Debug, Default)]
pub struct Options<'a> {
    pub flags: u8,
    /// Set only if the key holds this value.
    pub if_equal: Option<&'a [u8]>,
    expire: Option<(ExpireUnit, &'a [u8])>,
}

impl<'a> Options<'a> {
    /// As in Redis an option may be repeated, and then the last one counts.
    #[inline]
    pub fn parse(mut words: impl Iterator<Item = &'a [u8]>, form: Form) -> Result<Self, WireError> {
        let mut options = Self::default();
        while let Some(word) = words.next() {
            match (Keyword::new(word).as_bytes(), form) {
                (b"nx", Form::Set | Form::Msetex) => options.flags |= NX,
                (b"xx", Form::Set | Form::Msetex) => options.flags |= XX,
                (b"keepttl", Form::Set | Form::Msetex) => options.flags |= KEEP_TTL,
                (b"get", Form::Set) => options.flags |= GET,
                (b"ifeq", Form::Set) => options.if_equal = Some(words.next().ok_or(WireError::Syntax)?),
                (b"persist", Form::Getex) => options.flags |= PERSIST,
                (name, _) => {
                    let is_only_unit = |unit: &ExpireUnit| options.expire.is_none_or(|(given, _)| given == *unit);
                    let unit = ExpireUnit::of_option(name).filter(is_only_unit);
                    options.expire = Some(unit.zip(words.next()).ok_or(WireError::Syntax)?);
                }
            }
            let conditions = [options.has(NX), options.has(XX), options.if_equal.is_some()];
            let has_two_conditions = conditions.iter().filter(|given| **given).count() > 1;
            if has_two_conditions || (options.expire.is_some() && options.has(KEEP_TTL | PERSIST)) {
                return Err(WireError::Syntax);
            }
        }
        Ok(options)
    }

    /// Whether any of these flags was given.
    pub fn has(&self, flags: u8) -> bool {
        self.flags & flags != 0
    }

    #[inline]
    pub fn expire_at(&self, now: Timestamp, command: &'static str) -> Result<Option<Timestamp>, WireError> {
        self.expire.map(|(unit, text)| unit.parse_positive(text, now, command)).transpose()
    }

    pub fn expiry(&self, now: Timestamp, command: &'static str) -> Result<Expiry, WireError> {
        let otherwise = if self.has(KEEP_TTL) { Expiry::Keep } else { Expiry::Never };
        Ok(self.expire_at(now, command)?.map_or(otherwise, Expiry::At))
    }
}
