//! Taking the lowest or highest members: ZPOPMIN, ZPOPMAX, ZMPOP and their blocking forms. Hot path.

use std::ops::Range;

use kvorum_keyspace::types::zset::SortedSet;
use kvorum_keyspace::{Event, ValueType};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::families::zset::results::Layout;
use crate::families::zset::selection::Direction::{self, Ascending, Descending};
use crate::parse::{Argv, MultiPop, blocking_multi_pop_keys, multi_pop_keys, pop_count};
use crate::spec::{DbMut, Wait, commands};

// The multi-pops are long writes once they have enough arguments to hold a COUNT.
commands! { [SortedSet]
    "zpopmin" -2 [Write Fast] key(1, Take) counted_write(197, zpopmin, 1) by_request(0, 1) touches(Popped)
        pops(Argument, Left);
    "zpopmax" -2 [Write Fast] key(1, Take) counted_write(198, zpopmax, 1) by_request(0, 1) touches(Popped)
        pops(Argument, Left);
    "zmpop" -4 [Write] counted_keys(1, 1, Take, multi_pop_keys) counted_write(199, zmpop, 4) by_request(0, 1)
        touches(Popped) pops(OptionOrOne, Left);
    "bzpopmin" -3 [Write Blocking Fast] keys(1, -2, 1, Take) write(200, bzpopmin) by_request(0, 1) timeout(Last)
        touches(OnePopped) pops(One, Left);
    "bzpopmax" -3 [Write Blocking Fast] keys(1, -2, 1, Take) write(201, bzpopmax) by_request(0, 1) timeout(Last)
        touches(OnePopped) pops(One, Left);
    "bzmpop" -5 [Write Blocking] counted_keys(2, 1, Take, blocking_multi_pop_keys) counted_write(202, bzmpop, 5)
        by_request(0, 1) timeout(First) touches(Popped) pops(OptionOrOne, Left);
}

#[derive(Debug, Clone, Copy)]
struct Pop {
    direction: Direction,
    count: usize,
    answer: Answer,
}

/// The form of the reply.
#[derive(Debug, Clone, Copy)]
enum Answer {
    Members(Layout),
    /// The key, one member and its score, in one array.
    KeyAndMember,
    /// The key and an array of pairs.
    KeyAndPairs,
}

fn zpopmin(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    pop_one_key(Ascending, args, db, reply)
}

fn zpopmax(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    pop_one_key(Descending, args, db, reply)
}

fn pop_one_key(
    direction: Direction,
    mut args: Argv<'_>,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    if args.len() > 2 {
        return Err(WireError::Syntax);
    }
    let key = args.word()?;
    let count = args.next().map(pop_count).transpose()?;
    let layout = if count.is_some() { Layout::with_scores(reply) } else { Layout::Flat };
    if !(Pop { direction, count: count.unwrap_or(1), answer: Answer::Members(layout) }).take([key], db, reply)? {
        reply.array(0);
    }
    Ok(())
}

fn zmpop(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let MultiPop { keys, end: direction, count } = MultiPop::parse(args, direction_of)?;
    if !(Pop { direction, count, answer: Answer::KeyAndPairs }).take(keys, db, reply)? {
        reply.null_array();
    }
    Ok(())
}

fn bzpopmin(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    blocking_pop(Ascending, args, db, reply)
}

fn bzpopmax(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    blocking_pop(Descending, args, db, reply)
}

fn blocking_pop(
    direction: Direction,
    mut args: Argv<'_>,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let key_count = args.len().saturating_sub(1);
    let keys = args.clone().take(key_count);
    let timeout = args.nth(key_count).ok_or(WireError::Syntax)?;
    Pop { direction, count: 1, answer: Answer::KeyAndMember }.take_or_wait(keys, timeout, db, reply)
}

fn bzmpop(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let timeout = args.word()?;
    let MultiPop { keys, end: direction, count } = MultiPop::parse(args, direction_of)?;
    Pop { direction, count, answer: Answer::KeyAndPairs }.take_or_wait(keys, timeout, db, reply)
}

fn direction_of(word: &[u8]) -> Option<Direction> {
    match word {
        b"min" => Some(Ascending),
        b"max" => Some(Descending),
        _ => None,
    }
}

impl Pop {
    fn take_or_wait<'a>(
        self,
        keys: impl Iterator<Item = &'a [u8]> + Clone,
        timeout: &[u8],
        db: &mut DbMut<'_, '_>,
        reply: &mut Reply,
    ) -> Result<(), WireError> {
        let timeout_ms = Wait::parse_seconds(timeout, db.now())?;
        if !self.take(keys.clone(), db, reply)? {
            db.wait(Wait { count_max: self.count, ..Wait::new(keys, ValueType::SortedSet, timeout_ms) });
            reply.null_array();
        }
        Ok(())
    }

    /// Pops from the first of `keys` that exists. If none does, this returns false and writes no reply.
    fn take<'a>(
        self,
        keys: impl IntoIterator<Item = &'a [u8]>,
        db: &mut DbMut<'_, '_>,
        reply: &mut Reply,
    ) -> Result<bool, WireError> {
        let work_bytes = |zset: &SortedSet| zset.range_work_bytes(self.ranks(zset));
        for key in keys {
            if db.update_long(key, work_bytes, |zset| Ok(self.take_from(key, zset, reply)))? {
                let event = if self.direction == Ascending { Event::Zpopmin } else { Event::Zpopmax };
                db.notify_if(self.count > 0, event, key);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn ranks(self, zset: &SortedSet) -> Range<usize> {
        let count = self.count.min(zset.len());
        match self.direction {
            Ascending => 0..count,
            Descending => zset.len() - count..zset.len(),
        }
    }

    fn take_from(self, key: &[u8], zset: &mut SortedSet, reply: &mut Reply) -> bool {
        if zset.is_empty() {
            return false;
        }
        if !reply.is_discarded() {
            self.reply(key, zset, reply);
        }
        zset.remove_range(self.ranks(zset));
        true
    }

    fn reply(self, key: &[u8], zset: &SortedSet, reply: &mut Reply) {
        let members = zset.range(self.ranks(zset));
        let layout = match self.answer {
            Answer::Members(layout) => {
                layout.begin(members.len(), reply);
                layout
            }
            Answer::KeyAndMember => {
                reply.array(3);
                reply.bulk(key);
                Layout::Flat
            }
            Answer::KeyAndPairs => {
                reply.array(2);
                reply.bulk(key);
                Layout::Pairs.begin(members.len(), reply);
                Layout::Pairs
            }
        };
        match self.direction {
            Ascending => members.for_each(|scored| layout.write(scored, reply)),
            Descending => members.rev().for_each(|scored| layout.write(scored, reply)),
        }
    }
}
