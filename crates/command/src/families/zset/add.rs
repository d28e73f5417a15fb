//! Adding and removing members by name: ZADD, ZINCRBY and ZREM. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::zset::{Scored, SortedSet};
use kvorum_protocol::Reply;
use smallvec::SmallVec;

use crate::errors::{SortedSetError, WireError};
use crate::parse::{Argv, Keyword, double_argument};
use crate::spec::{DbMut, commands};

commands! { [SortedSet]
    "zadd" -4 [Write DenyOom Fast] key(1, Edit) write(190, zadd) by_request(2, 2) plain(Always) pushes(SortedSet, 2);
    "zincrby" 4 [Write DenyOom Fast] key(1, Update) write(191, zincrby) by_request(2, 2) plain(Always);
    "zrem" -3 [Write Fast] key(1, Shrink) write(192, zrem) by_request(0, 1) plain(Always);
}

/// NX, XX, GT, LT, CH and INCR.
#[derive(Debug, Clone, Copy, Default)]
pub struct AddOptions {
    pub only_new: bool,
    pub only_existing: bool,
    pub only_greater: bool,
    pub only_less: bool,
    pub counts_changed: bool,
    pub increments: bool,
}

/// Adds `members` to the key's sorted set and writes ZADD's reply. An increment takes a single member.
pub fn add_members(
    key: &[u8],
    members: &[Scored<'_>],
    options: AddOptions,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let work_bytes = |zset: &SortedSet| zset.search_work_bytes(members.len());
    let mut is_changed = false;
    db.update_long(key, work_bytes, |zset| {
        zset.reserve(members.len());
        let mut count = 0;
        let mut new = None;
        for (member, score) in members {
            let old = zset.update(member, |old| {
                new = options.new_score(old, *score);
                new
            });
            is_changed |= new.is_some() && new != old;
            count += i64::from(new.is_some() && (old.is_none() || (options.counts_changed && new != old)));
        }
        match (options.increments, new) {
            (false, _) => reply.integer(count),
            // `update` has not stored it.
            (true, Some(score)) if score.is_nan() => return Err(SortedSetError::ScoreNotANumber.into()),
            (true, Some(score)) => reply.double(score),
            (true, None) => reply.null(),
        }
        Ok(())
    })?;
    db.notify_if(is_changed, if options.increments { Event::Zincr } else { Event::Zadd }, key);
    Ok(())
}

fn zadd(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    parse_and_add(args, AddOptions::default(), db, reply)
}

fn zincrby(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    parse_and_add(args, AddOptions { increments: true, ..AddOptions::default() }, db, reply)
}

fn parse_and_add(
    mut args: Argv<'_>,
    mut options: AddOptions,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let key = args.word()?;
    while let Some(word) = args.clone().next() {
        match Keyword::new(word).as_bytes() {
            b"nx" => options.only_new = true,
            b"xx" => options.only_existing = true,
            b"gt" => options.only_greater = true,
            b"lt" => options.only_less = true,
            b"ch" => options.counts_changed = true,
            b"incr" => options.increments = true,
            _ => break,
        }
        args.next();
    }
    if args.is_empty() || !args.len().is_multiple_of(2) {
        return Err(WireError::Syntax);
    }
    options.check(args.len() / 2)?;
    let mut members = SmallVec::<_, 8>::new();
    while let Some(score) = args.next() {
        members.push((args.word()?, double_argument(score)?));
    }
    add_members(key, &members, options, db, reply)
}

fn zrem(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let count = args.len();
    let work_bytes = |zset: &SortedSet| zset.search_work_bytes(count);
    let removed = db.update_long(key, work_bytes, |zset| Ok(args.filter(|member| zset.remove(member)).count()))?;
    db.notify_if(removed > 0, Event::Zrem, key);
    reply.integer(removed as i64);
    Ok(())
}

impl AddOptions {
    fn check(self, member_count: usize) -> Result<(), SortedSetError> {
        if self.only_new && self.only_existing {
            Err(SortedSetError::NxWithXx)
        } else if u8::from(self.only_new) + u8::from(self.only_greater) + u8::from(self.only_less) > 1 {
            Err(SortedSetError::NxGtLt)
        } else if self.increments && member_count > 1 {
            Err(SortedSetError::IncrementOfSeveral)
        } else {
            Ok(())
        }
    }

    /// `None` if an option forbids the change, and NaN if opposite infinities are added.
    fn new_score(self, old: Option<f64>, given: f64) -> Option<f64> {
        let Some(old) = old else { return (!self.only_existing).then_some(given) };
        let new = if self.increments { old + given } else { given };
        let is_forbidden = self.only_new || (self.only_greater && new <= old) || (self.only_less && new >= old);
        (!is_forbidden).then_some(new)
    }
}
