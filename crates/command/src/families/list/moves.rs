//! Moving one element from a list to another: LMOVE, RPOPLPUSH and their blocking forms. Hot path.

use kvorum_keyspace::ValueType;
use kvorum_keyspace::types::list::{End, List};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::families::list::ends::{parse_end, pop_event, push_event};
use crate::parse::Argv;
use crate::spec::{DbMut, Wait, commands};

commands! { [List]
    "lmove" 5 [Write DenyOom] key(1, Take) key(2, Grow) write(154, lmove) by_element() lists(One);
    "rpoplpush" 3 [Write DenyOom] key(1, Take) key(2, Grow) write(155, rpoplpush) by_element() lists(One);
    "blmove" 6 [Write DenyOom Blocking] key(1, Take) key(2, Grow) write(156, blmove) by_element() timeout(Last)
        pops(One, BehindKeys) is(NullWithoutWait);
    "brpoplpush" 4 [Write DenyOom Blocking] key(1, Take) key(2, Grow) write(157, brpoplpush) by_element() timeout(Last)
        pops(One, Right) is(NullWithoutWait);
}

#[derive(Debug, Clone, Copy)]
struct Move<'a> {
    source: &'a [u8],
    destination: &'a [u8],
    from: End,
    to: End,
}

fn lmove(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    Move::parse(&mut args)?.make_or_null(db, reply)
}

fn rpoplpush(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    Move::right_to_left(&mut args)?.make_or_null(db, reply)
}

fn blmove(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    Move::parse(&mut args)?.make_or_wait(args.word()?, db, reply)
}

fn brpoplpush(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    Move::right_to_left(&mut args)?.make_or_wait(args.word()?, db, reply)
}

impl<'a> Move<'a> {
    fn parse(args: &mut Argv<'a>) -> Result<Self, WireError> {
        Ok(Self { source: args.word()?, destination: args.word()?, from: parse_end(args)?, to: parse_end(args)? })
    }

    fn right_to_left(args: &mut Argv<'a>) -> Result<Self, WireError> {
        Ok(Self { source: args.word()?, destination: args.word()?, from: End::Right, to: End::Left })
    }

    fn make_or_null(self, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
        if !self.make(db, reply)? {
            reply.null();
        }
        Ok(())
    }

    fn make_or_wait(self, timeout: &[u8], db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
        let timeout_ms = Wait::parse_seconds(timeout, db.now())?;
        if !self.make(db, reply)? {
            db.wait(Wait::new([self.source], ValueType::List, timeout_ms));
            reply.null_array();
        }
        Ok(())
    }

    /// If there is no source, this returns false and writes no reply.
    ///
    /// § The push comes before the pop. A destination of another type then fails before anything has changed, and a
    /// list that is rotated onto itself is never empty, so it keeps its expiry.
    fn make(self, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<bool, WireError> {
        let Some(source) = db.get::<List>(self.source)? else { return Ok(false) };
        let Some(item) = source.get(source.ranks_at(self.from, 1).start) else { return Ok(false) };
        let push = |list: &mut List| {
            list.push(self.to, &item);
            reply.bulk(&item);
            Ok(())
        };
        db.update_long(self.destination, |_| item.len(), push)?;
        db.notify(push_event(self.to), self.destination);
        drop(source);
        db.update(self.source, |list: &mut List| {
            list.remove(list.ranks_at(self.from, 1));
            Ok(())
        })?;
        db.notify(pop_event(self.from), self.source);
        Ok(true)
    }
}
