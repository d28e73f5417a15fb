//! The options that SET, GETEX and MSETEX share. Hot path.

use kvorum_runtime::clock::{Moment, Timestamp};

use crate::errors::WireError;
use crate::parse::{ExpireUnit, Keyword};
use crate::spec::Expiry;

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

/// How a condition compares the key's string with its operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    Unequal,
    DigestEqual,
    DigestUnequal,
}

#[derive(Debug, Default)]
pub struct Options<'a> {
    pub flags: u8,
    /// Set only if the key's string compares so with this operand.
    pub condition: Option<(Comparison, &'a [u8])>,
    expire: Option<(ExpireUnit, &'a [u8])>,
}

impl Comparison {
    /// The comparison of the option `name`, in lower case.
    pub fn of_option(name: &[u8]) -> Option<Self> {
        match name {
            b"ifeq" => Some(Self::Equal),
            b"ifne" => Some(Self::Unequal),
            b"ifdeq" => Some(Self::DigestEqual),
            b"ifdne" => Some(Self::DigestUnequal),
            _ => None,
        }
    }
}

impl<'a> Options<'a> {
    /// As in Redis an option may be repeated, and then the last one counts. NX or XX may follow a comparison, but may
    /// not precede it.
    #[inline]
    pub fn parse(mut words: impl Iterator<Item = &'a [u8]>, form: Form) -> Result<Self, WireError> {
        let mut options = Self::default();
        while let Some(word) = words.next() {
            match (Keyword::new(word).as_bytes(), form) {
                (b"nx", Form::Set | Form::Msetex) => options.flags |= NX,
                (b"xx", Form::Set | Form::Msetex) => options.flags |= XX,
                (b"keepttl", Form::Set | Form::Msetex) => options.flags |= KEEP_TTL,
                (b"get", Form::Set) => options.flags |= GET,
                (name, Form::Set) if let Some(comparison) = Comparison::of_option(name) => {
                    let earlier = options.condition.replace((comparison, words.next().ok_or(WireError::Syntax)?));
                    if options.has(NX | XX) || earlier.is_some_and(|(earlier, _)| earlier != comparison) {
                        return Err(WireError::Syntax);
                    }
                }
                (b"persist", Form::Getex) => options.flags |= PERSIST,
                (name, _) => {
                    let is_only_unit = |unit: &ExpireUnit| options.expire.is_none_or(|(given, _)| given == *unit);
                    let unit = ExpireUnit::of_option(name).filter(is_only_unit);
                    options.expire = Some(unit.zip(words.next()).ok_or(WireError::Syntax)?);
                }
            }
            if (options.has(NX) && options.has(XX)) || (options.expire.is_some() && options.has(KEEP_TTL | PERSIST)) {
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
    pub fn expire_at(&self, now: Moment, command: &'static str) -> Result<Option<Timestamp>, WireError> {
        self.expire.map(|(unit, text)| unit.parse_positive(text, now, command)).transpose()
    }

    pub fn expiry(&self, now: Moment, command: &'static str) -> Result<Expiry, WireError> {
        let otherwise = if self.has(KEEP_TTL) { Expiry::Keep } else { Expiry::Never };
        Ok(self.expire_at(now, command)?.map_or(otherwise, Expiry::At))
    }
}
