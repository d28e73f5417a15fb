//! What HSCAN, SSCAN and ZSCAN share: the cursor, the options, the pattern and the start of the reply.
//!
//! A command calls [`Scan::begin`], takes a page from its collection (a small one is a single page), and passes that
//! to [`Scan::answer`].

use kvorum_keyspace::{CollectionType, ValueType};
use kvorum_protocol::Reply;

use crate::errors::{HashError, SortedSetError, WireError};
use crate::parse::{Argv, GLOB_STEPS_MAX, IntegerText, glob_matches};
use crate::spec::read_view::Db;
use crate::spec::sample::ELEMENT_WORK_BYTES;

const COUNT_DEFAULT: usize = 10;
/// Each byte of a member adds this many steps to what matching may take, so an ordinary pattern never runs out.
const GLOB_STEPS_PER_BYTE: usize = 64;

#[derive(Debug, Clone, Copy)]
pub struct Scan<'a> {
    pub cursor: u64,
    pub count: usize,
    /// Whether a value follows each member in the reply.
    pub with_values: bool,
    pattern: Option<&'a [u8]>,
}

impl<'a> Scan<'a> {
    /// Parses all arguments and fetches the collection. If there is none, the reply is complete.
    pub fn begin<T: CollectionType>(
        mut args: Argv<'a>,
        db: &mut Db<'_>,
        reply: &mut Reply,
    ) -> Result<Option<(T, Self)>, WireError> {
        let key = args.word()?;
        let cursor = str::from_utf8(args.word()?).ok().and_then(|text| text.parse().ok());
        let cursor = cursor.ok_or(WireError::InvalidCursor)?;
        // As in Redis, the options are not checked if the key is missing.
        let Some(collection) = db.get::<T>(key)? else {
            reply_cursor(0, reply);
            reply.array(0);
            return Ok(None);
        };
        let mut scan = Self { cursor, count: COUNT_DEFAULT, with_values: T::TYPE != ValueType::Set, pattern: None };
        while let Some(option) = args.keyword() {
            match option.as_bytes() {
                b"count" => {
                    let count = usize::try_from(args.integer()?).ok();
                    scan.count = count.filter(|count| *count > 0).ok_or(WireError::Syntax)?;
                }
                b"match" => scan.pattern = Some(args.word()?).filter(|pattern| *pattern != b"*"),
                b"novalues" if T::TYPE == ValueType::Hash => scan.with_values = false,
                b"novalues" => return Err(HashError::NoValuesOutsideHscan.into()),
                b"noscores" if T::TYPE == ValueType::SortedSet => scan.with_values = false,
                b"noscores" => return Err(SortedSetError::NoScoresOutsideZscan.into()),
                _ => return Err(WireError::Syntax),
            }
        }
        Ok(Some((collection, scan)))
    }

    /// Takes the next cursor and a page of elements. Writes the reply, in which `write` adds the words of each
    /// element whose member matches.
    pub fn answer<E>(
        &self,
        (next_cursor, page): (u64, impl Iterator<Item = E>),
        member_of: impl Fn(&E) -> &[u8],
        db: &mut Db<'_>,
        reply: &mut Reply,
        write: impl Fn(E, &mut Db<'_>, &mut Reply) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        reply_cursor(next_cursor, reply);
        let start = reply.len();
        let mut count = 0;
        let mut steps = GLOB_STEPS_MAX;
        for element in page {
            let member = member_of(&element);
            let steps_max = self.pattern.map_or(0, |pattern| pattern.len().saturating_mul(member.len() + 1));
            db.work(steps_max.saturating_add(ELEMENT_WORK_BYTES))?;
            steps = steps.saturating_add(GLOB_STEPS_PER_BYTE * (member.len() + 1));
            if self.pattern.map_or(Ok(true), |pattern| glob_matches(pattern, member, &mut steps))? {
                write(element, db, reply)?;
                count += 1;
            }
        }
        reply.array_since(start, count * (1 + usize::from(self.with_values)));
        Ok(())
    }
}

fn reply_cursor(next_cursor: u64, reply: &mut Reply) {
    reply.array(2);
    reply.bulk(IntegerText::new(next_cursor.cast_signed()).as_bytes());
}
