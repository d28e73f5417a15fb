//! Taking elements from an end of a list: LPOP, RPOP, LMPOP and their blocking forms. Hot path.

use kvorum_keyspace::ValueType;
use kvorum_keyspace::types::list::{End, List};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::families::list::ends::{end_of, pop_event};
use crate::parse::{Argv, MultiPop, blocking_multi_pop_keys, multi_pop_keys, pop_count};
use crate::spec::{DbMut, Wait, commands};

// The multi-pops are long writes once they have enough arguments to hold a COUNT.
commands! { [List]
    "lpop" -2 [Write Fast] key(1, Take) counted_write(148, lpop, 1) by_request(0, 1) pops(Argument, Left);
    "rpop" -2 [Write Fast] key(1, Take) counted_write(149, rpop, 1) by_request(0, 1) pops(Argument, Right);
    "lmpop" -4 [Write] counted_keys(1, 1, Take, multi_pop_keys) counted_write(150, lmpop, 4) by_request(0, 1)
        pops(OptionOrOne, Keyword);
    "blpop" -3 [Write Blocking] keys(1, -2, 1, Take) write(151, blpop) by_request(0, 1) timeout(Last) pops(One, Left);
    "brpop" -3 [Write Blocking] keys(1, -2, 1, Take) write(152, brpop) by_request(0, 1) timeout(Last) pops(One, Right);
    "blmpop" -5 [Write Blocking] counted_keys(2, 1, Take, blocking_multi_pop_keys) counted_write(153, blmpop, 5)
        by_request(0, 1) timeout(First) pops(OptionOrOne, Keyword);
}

#[derive(Debug, Clone, Copy)]
struct Pop {
    end: End,
    /// With a count the reply is an array. Without a count it is one element.
    count: Option<usize>,
    /// Whether the reply is a pair whose first half is the key.
    names_key: bool,
}

fn lpop(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    pop_one_key(End::Left, args, db, reply)
}

fn rpop(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    pop_one_key(End::Right, args, db, reply)
}

fn pop_one_key(end: End, mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    if args.len() > 2 {
        return Err(WireError::WrongArity(if end == End::Left { "lpop" } else { "rpop" }));
    }
    let key = args.word()?;
    let count = args.next().map(pop_count).transpose()?;
    match (Pop { end, count, names_key: false }.take([key], db, reply)?, count) {
        (true, _) => (),
        (false, Some(_)) => reply.null_array(),
        (false, None) => reply.null(),
    }
    Ok(())
}

fn lmpop(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let MultiPop { keys, end, count } = MultiPop::parse(args, end_of)?;
    if !(Pop { end, count: Some(count), names_key: true }).take(keys, db, reply)? {
        reply.null_array();
    }
    Ok(())
}

fn blpop(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    blocking_pop(End::Left, args, db, reply)
}

fn brpop(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    blocking_pop(End::Right, args, db, reply)
}

fn blocking_pop(end: End, mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key_count = args.len().saturating_sub(1);
    let keys = args.clone().take(key_count);
    let timeout = args.nth(key_count).ok_or(WireError::Syntax)?;
    Pop { end, count: None, names_key: true }.take_or_wait(keys, timeout, db, reply)
}

fn blmpop(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let timeout = args.word()?;
    let MultiPop { keys, end, count } = MultiPop::parse(args, end_of)?;
    Pop { end, count: Some(count), names_key: true }.take_or_wait(keys, timeout, db, reply)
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
            db.wait(Wait { count_max: self.count.unwrap_or(1), ..Wait::new(keys, ValueType::List, timeout_ms) });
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
        let bytes = |list: &List| list.copy_bytes(list.ranks_at(self.end, self.count.unwrap_or(1)));
        for key in keys {
            if db.update_long(key, bytes, |list| Ok(self.take_from(key, list, reply)))? {
                db.notify_if(self.count != Some(0), pop_event(self.end), key);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn take_from(self, key: &[u8], list: &mut List, reply: &mut Reply) -> bool {
        if list.is_empty() {
            return false;
        }
        let ranks = list.ranks_at(self.end, self.count.unwrap_or(1));
        if !reply.is_discarded() {
            if self.names_key {
                reply.array(2);
                reply.bulk(key);
            }
            if self.count.is_some() {
                reply.array(ranks.len());
            }
            let items = list.range(ranks.clone());
            match self.end {
                End::Left => items.for_each(|item| reply.bulk(&item)),
                End::Right => items.rev().for_each(|item| reply.bulk(&item)),
            }
        }
        list.remove(ranks);
        true
    }
}
