//! The filters of CLIENT LIST and CLIENT KILL.
//!
//! Peers of every release evaluate a [`ClientFilter`]. This node tests all other conditions on the lines that they
//! list.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_command::{Argv, FilterError, Keyword, WireError, parse_integer};
use kvorum_keyspace::DATABASE_COUNT;
use kvorum_protocol::Args;
use kvorum_runtime::collections::CollectTree;

use crate::access::Users;
use crate::clients::ClientFilter;

/// The letters that Valkey knows. Kvorum's clients never have some of these flags.
const FLAG_LETTERS: &[u8] = b"ABEIMNOPRSTUbcdeirtux";
const CAPABILITY_LETTERS: &[u8] = b"r";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    List,
    Kill,
}

#[derive(Debug, Default)]
pub struct Selection {
    pub filter: ClientFilter,
    excluded_ids: BTreeSet<u64>,
    /// By their option's name, so a repeated option replaces the earlier one. `not-` negates the test.
    tests: BTreeMap<Vec<u8>, Test>,
}

/// A condition on a line of CLIENT LIST, mostly with the name of its field.
#[derive(Debug)]
enum Test {
    Equals(&'static str, Vec<u8>),
    AtLeast(&'static str, i64),
    HasLetters(&'static str, BTreeSet<u8>),
    Ip(Vec<u8>),
    /// `None` stands for a type of client that Kvorum lacks.
    IsSubscriber(Option<bool>),
}

impl Selection {
    pub fn parse(args: &Args<'_>, purpose: Purpose, own_id: u64) -> Result<Self, WireError> {
        let mut args = Argv::of_words(args.behind(2));
        let mut selection = Self::default();
        let filter = &mut selection.filter;
        filter.except = (purpose == Purpose::Kill).then_some(own_id);
        while let Some(option) = args.keyword() {
            match option.as_bytes() {
                b"id" => take_ids(&mut args, purpose, filter.ids.get_or_insert_default())?,
                b"not-id" => take_ids(&mut args, purpose, &mut selection.excluded_ids)?,
                b"addr" => filter.addr = Some(args.word()?.into()),
                b"laddr" => filter.laddr = Some(args.word()?.into()),
                b"user" => filter.user = Some(args.word()?.into()),
                b"type" => {
                    filter.is_subscriber = parse_type(args.word()?)?;
                    filter.nobody = filter.is_subscriber.is_none();
                }
                b"skipme" => match args.keyword().ok_or(WireError::Syntax)?.as_bytes() {
                    b"yes" => filter.except = Some(own_id),
                    b"no" => filter.except = None,
                    _ => return Err(WireError::Syntax),
                },
                name => drop(selection.tests.insert(name.to_vec(), Test::parse(name, args.word()?)?)),
            }
        }
        Ok(selection)
    }

    /// § A misspelt name behind NOT-USER would select every client.
    pub fn check_users(&self, users: &Users) -> Result<(), WireError> {
        let excluded = self
            .tests
            .values()
            .filter_map(|test| if let Test::Equals("user", name) = test { Some(&name[..]) } else { None });
        let unknown = excluded.chain(self.filter.user.as_deref()).find(|name| users.get(name).is_none());
        unknown.map_or(Ok(()), |name| Err(WireError::NoSuchUser(WireError::echo(name))))
    }

    /// Whether there are conditions beside `filter`.
    pub fn needs_lines(&self) -> bool {
        !self.tests.is_empty() || !self.excluded_ids.is_empty()
    }

    /// Whether a client meets the conditions beside `filter`.
    pub fn accepts(&self, id: u64, line: &[u8]) -> bool {
        !self.excluded_ids.contains(&id)
            && self.tests.iter().all(|(option, test)| test.holds(line) != option.starts_with(b"not-"))
    }
}

impl Test {
    fn parse(option: &[u8], value: &[u8]) -> Result<Self, WireError> {
        let equals = |field| Self::Equals(field, value.to_vec());
        let letters = |field, known: &[u8], filter| {
            if value.iter().all(|letter| known.contains(letter)) {
                Ok(Self::HasLetters(
                    field,
                    known.iter().copied().filter(|letter| value.contains(letter)).collect_tree(),
                ))
            } else {
                Err(FilterError::UnknownLetters { field, filter, letters: WireError::echo(value) })
            }
        };
        let database = |filter| match parse_integer(value).ok_or(FilterError::NotAnInteger(filter))? {
            number if (0..DATABASE_COUNT as i64).contains(&number) => Ok(equals("db")),
            _ => Err(FilterError::NoSuchDatabase { filter, last: DATABASE_COUNT - 1 }),
        };
        Ok(match option {
            b"name" | b"not-name" => equals("name"),
            b"lib-name" | b"not-lib-name" => equals("lib-name"),
            b"lib-ver" | b"not-lib-ver" => equals("lib-ver"),
            b"not-addr" => equals("addr"),
            b"not-laddr" => equals("laddr"),
            b"not-user" => equals("user"),
            b"not-type" => Self::IsSubscriber(parse_type(value)?),
            b"ip" | b"not-ip" => Self::Ip(value.to_vec()),
            b"db" => database("DB")?,
            b"not-db" => database("NOT-DB")?,
            b"flags" => letters("flags", FLAG_LETTERS, "provided")?,
            b"not-flags" => letters("flags", FLAG_LETTERS, "NOT-FLAGS")?,
            b"capa" => letters("capa", CAPABILITY_LETTERS, "provided")?,
            b"not-capa" => letters("capa", CAPABILITY_LETTERS, "NOT-CAPA")?,
            b"maxage" => match parse_integer(value).ok_or(WireError::MaxageNotAnInteger)? {
                ..=0 => return Err(WireError::MaxageNotPositive),
                seconds => Self::AtLeast("age", seconds),
            },
            b"idle" => match parse_integer(value).ok_or(FilterError::NotAnInteger("idle"))? {
                ..=0 => return Err(FilterError::IdleNotPositive.into()),
                seconds => Self::AtLeast("idle", seconds),
            },
            _ => return Err(WireError::Syntax),
        })
    }

    fn holds(&self, line: &[u8]) -> bool {
        let field = |name: &str| {
            let mut words = line.split(|byte| matches!(byte, b' ' | b'\n'));
            words.find_map(|word| word.strip_prefix(name.as_bytes())?.strip_prefix(b"=")).unwrap_or_default()
        };
        match self {
            // A field that is not set equals nothing. A line shows a user's name as UTF-8, which never shortens it.
            Self::Equals(name, value) => {
                (1..=field(name).len()).contains(&value.len())
                    && field(name) == String::from_utf8_lossy(value).as_bytes()
            }
            Self::AtLeast(name, least) => parse_integer(field(name)) >= Some(*least),
            Self::HasLetters(name, letters) => letters.iter().all(|letter| field(name).contains(letter)),
            Self::Ip(ip) => {
                let address = String::from_utf8_lossy(field("addr"));
                address.rsplit_once(':').is_some_and(|(host, _)| host.trim_matches(['[', ']']).as_bytes() == ip)
            }
            Self::IsSubscriber(wanted) => *wanted == Some(field("flags").contains(&b'P')),
        }
    }
}

/// Takes one id, and as many more as follow. As in Redis, a number that no client can have is an error only in KILL.
fn take_ids(args: &mut Argv<'_>, purpose: Purpose, ids: &mut BTreeSet<u64>) -> Result<(), WireError> {
    loop {
        match (parse_integer(args.word()?), purpose) {
            (None | Some(..=0), Purpose::Kill) => return Err(WireError::ClientIdNotPositive),
            (None, Purpose::List) => return Err(WireError::InvalidClientId),
            (Some(id), _) => ids.extend(u64::try_from(id)),
        }
        if args.clone().integer().is_err() {
            return Ok(());
        }
    }
}

/// See [`Test::IsSubscriber`].
fn parse_type(word: &[u8]) -> Result<Option<bool>, WireError> {
    match Keyword::new(word).as_bytes() {
        b"normal" => Ok(Some(false)),
        b"pubsub" => Ok(Some(true)),
        b"master" | b"primary" | b"replica" | b"slave" => Ok(None),
        _ => Err(WireError::UnknownClientType(WireError::echo(word))),
    }
}
