//! What HRANDFIELD, SRANDMEMBER and ZRANDMEMBER share: their arguments, the choice of ranks and the reply's form.

use std::collections::BTreeMap;

use kvorum_keyspace::Dice;
use kvorum_protocol::{Protocol, Reply};

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::read_view::Db;
use crate::spec::replies::{check_reply_size, check_scratch};

/// Finding an element takes about as long as copying this many bytes.
pub(super) const ELEMENT_WORK_BYTES: usize = 64;
/// The length of an empty bulk string in a reply.
const BULK_BYTES_MIN: usize = 6;
/// What a shuffle takes for each moved position. At most about a quarter of them are moved at a time.
const MOVED_BYTES: usize = 32;

/// A request for random elements.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// Negative if elements may repeat. Without a count, the reply is one element and not an array.
    count: Option<i64>,
    pub with_values: bool,
}

/// A random permutation of `0..len`, made step by step (Fisher and Yates). Its memory grows with the steps taken.
#[derive(Debug)]
struct Shuffle {
    len: usize,
    /// The positions below `len` that hold another rank than their own.
    moved: BTreeMap<usize, usize>,
}

impl Sample {
    /// Parses what follows the key: `[count [option]]`, where `option` asks for values too.
    pub fn parse(mut args: Argv<'_>, option: Option<&str>) -> Result<Self, WireError> {
        if args.is_empty() {
            return Ok(Self { count: None, with_values: false });
        }
        if option.is_none() && args.len() > 1 {
            return Err(WireError::Syntax);
        }
        let count = args.integer()?;
        if count == i64::MIN {
            return Err(WireError::OutOfRange { min: -i64::MAX, max: i64::MAX });
        }
        let with_values = match (args.next(), option) {
            (None, _) => false,
            (Some(word), Some(option)) if args.is_empty() && word.eq_ignore_ascii_case(option.as_bytes()) => true,
            (Some(_), _) => return Err(WireError::Syntax),
        };
        if with_values && count.abs() > i64::MAX / 2 {
            return Err(WireError::ValueOutOfRange);
        }
        Ok(Self { count: Some(count), with_values })
    }

    /// Writes the whole reply for a collection of `len` elements, which is 0 for a missing key. `write` is given each
    /// chosen rank. It writes the member with [`reply_element`], and then the value if that was asked for.
    pub fn reply(
        self,
        len: usize,
        db: &mut Db<'_>,
        reply: &mut Reply,
        mut write: impl FnMut(usize, &mut Db<'_>, &mut Reply) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        let mut dice = db.dice();
        let Some(count) = self.count else {
            if len == 0 {
                reply.null();
                return Ok(());
            }
            return write(dice.below(len), db, reply);
        };
        let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        let may_repeat = count < 0 && len > 0;
        let chosen = if may_repeat { wanted } else { wanted.min(len) };
        let word_count = chosen.saturating_mul(1 + usize::from(self.with_values));
        check_reply_size(reply, word_count.saturating_mul(BULK_BYTES_MIN))?;
        if !may_repeat && chosen < len {
            db.work(chosen * MOVED_BYTES)?;
            check_scratch(reply, chosen.min(len / 4) * MOVED_BYTES)?;
        }
        let has_pairs = self.with_values && reply.protocol() == Protocol::Resp3;
        reply.array(if has_pairs { chosen } else { word_count });
        let mut shuffle = Shuffle { len, moved: BTreeMap::new() };
        for index in 0..chosen {
            let rank = match may_repeat {
                true => dice.below(len),
                false if chosen == len => index,
                false => shuffle.draw(&mut dice),
            };
            if has_pairs {
                reply.array(2);
            }
            write(rank, db, reply)?;
        }
        Ok(())
    }
}

impl Shuffle {
    /// A rank that was not drawn before. Call it at most as often as there are ranks.
    fn draw(&mut self, dice: &mut Dice) -> usize {
        let position = dice.below(self.len);
        self.len -= 1;
        let last = self.moved.remove(&self.len).unwrap_or(self.len);
        if position == self.len { last } else { self.moved.insert(position, last).unwrap_or(position) }
    }
}

/// Writes a part of an element as a bulk string, after announcing the work and checking the reply's size.
#[inline]
pub fn reply_element(bytes: &[u8], db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    db.work(ELEMENT_WORK_BYTES + bytes.len())?;
    check_reply_size(reply, bytes.len())?;
    reply.bulk(bytes);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_permutation_is_about_equally_likely() {
        let mut dice = Dice::new(1);
        let mut counts = BTreeMap::new();
        for _ in 0..4800 {
            let mut shuffle = Shuffle { len: 4, moved: BTreeMap::new() };
            let ranks = [(); 4].map(|()| shuffle.draw(&mut dice));
            assert!((0..4).all(|rank| ranks.contains(&rank)), "{ranks:?}");
            *counts.entry(ranks).or_insert(0) += 1;
        }
        assert!(counts.len() == 24 && counts.values().all(|count| (150..250).contains(count)), "{counts:?}");
    }
}
