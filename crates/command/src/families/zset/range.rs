//! Reading, counting, storing and removing a range of ranks, scores or members. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::zset::SortedSet;
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::families::zset::results::{Layout, store_members};
use crate::families::zset::selection::Direction::{Ascending, Descending};
use crate::families::zset::selection::{By, Form, Selection};
use crate::families::zset::worst_case;
use crate::parse::Argv;
use crate::spec::{Db, DbMut, Sizing, WorstCase, commands};

commands! { [SortedSet]
    "zrange" -4 [Readonly] key(1, Read) long_read(zrange);
    "zrevrange" -4 [Readonly] key(1, Read) long_read(zrevrange);
    "zrangebyscore" -4 [Readonly] key(1, Read) long_read(zrangebyscore);
    "zrevrangebyscore" -4 [Readonly] key(1, Read) long_read(zrevrangebyscore);
    "zrangebylex" -4 [Readonly] key(1, Read) long_read(zrangebylex);
    "zrevrangebylex" -4 [Readonly] key(1, Read) long_read(zrevrangebylex);
    "zcount" 4 [Readonly Fast] key(1, Read) long_read(zcount);
    "zlexcount" 4 [Readonly Fast] key(1, Read) long_read(zlexcount);
    "zrangestore" -5 [Write DenyOom] key(1, Replace) key(2, Read) long_write(193, zrangestore)
        by_keys(zrangestore_worst_case) is(ReplacesKey);
    "zremrangebyrank" 4 [Write] key(1, Shrink) long_write(194, zremrangebyrank) by_request(0, 1) plain(Walking)
        touches(Range(|args, zset| unlisted_count(args, By::Rank, zset)));
    "zremrangebyscore" 4 [Write] key(1, Shrink) long_write(195, zremrangebyscore) by_request(0, 1) plain(Walking)
        touches(Range(|args, zset| unlisted_count(args, By::Score, zset)));
    "zremrangebylex" 4 [Write] key(1, Shrink) long_write(196, zremrangebylex) by_request(0, 1) plain(Walking)
        touches(Range(|args, zset| unlisted_count(args, By::Member, zset)));
}

fn zrange(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::General, db, reply)
}

fn zrevrange(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::Fixed(By::Rank, Descending), db, reply)
}

fn zrangebyscore(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::Fixed(By::Score, Ascending), db, reply)
}

fn zrevrangebyscore(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::Fixed(By::Score, Descending), db, reply)
}

fn zrangebylex(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::Fixed(By::Member, Ascending), db, reply)
}

fn zrevrangebylex(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(args, Form::Fixed(By::Member, Descending), db, reply)
}

fn read(mut args: Argv<'_>, form: Form, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let selection = Selection::parse(args, form)?;
    let Some(zset) = db.get::<SortedSet>(key)? else {
        reply.array(0);
        return Ok(());
    };
    let members = zset.range(selection.ranks(&zset));
    let layout = if selection.with_scores { Layout::with_scores(reply) } else { Layout::Members };
    match selection.direction {
        Ascending => layout.reply(members, db, reply),
        Descending => layout.reply(members.rev(), db, reply),
    }
}

fn zcount(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    count(args, By::Score, db, reply)
}

fn zlexcount(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    count(args, By::Member, db, reply)
}

fn count(mut args: Argv<'_>, by: By, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let selection = Selection::parse(args, Form::Fixed(by, Ascending))?;
    reply.integer(db.get::<SortedSet>(key)?.map_or(0, |zset| selection.ranks(&zset).len() as i64));
    Ok(())
}

fn zrangestore_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let destination = args.next()?;
    let source = args.next()?;
    let selection = Selection::parse(args, Form::Store).ok()?;
    let ranks = sizing.collection::<SortedSet>(source).map(|zset| selection.ranks(&zset));
    Some(worst_case::of_selection((destination, source), ranks.as_slice(), usize::MAX, sizing))
}

fn zrangestore(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let destination = args.word()?;
    let source = args.word()?;
    let selection = Selection::parse(args, Form::Store)?;
    let zset = db.get::<SortedSet>(source)?.unwrap_or_else(|| db.empty());
    let ranks = selection.ranks(&zset);
    store_members(destination, zset.range(ranks.clone()), zset.range_work_bytes(ranks), Event::Zrangestore, db, reply);
    Ok(())
}

fn zremrangebyrank(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    remove(args, By::Rank, db, reply)
}

fn zremrangebyscore(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    remove(args, By::Score, db, reply)
}

fn zremrangebylex(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    remove(args, By::Member, db, reply)
}

/// How many members a ZREMRANGE command removes one by one from the table of members. An emptied set drops that table
/// whole. `None` if the request is malformed.
fn unlisted_count(mut args: Argv<'_>, by: By, zset: &SortedSet) -> Option<usize> {
    args.next()?;
    let count = Selection::parse(args, Form::Fixed(by, Ascending)).ok()?.ranks(zset).len();
    Some(if count == zset.len() { 0 } else { count })
}

fn remove(mut args: Argv<'_>, by: By, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let selection = Selection::parse(args, Form::Fixed(by, Ascending))?;
    let work_bytes = |zset: &SortedSet| zset.range_work_bytes(selection.ranks(zset));
    let removed = db.update_long(key, work_bytes, |zset| {
        let ranks = selection.ranks(zset);
        zset.remove_range(ranks.clone());
        Ok(ranks.len())
    })?;
    let event = match by {
        By::Rank => Event::Zremrangebyrank,
        By::Score => Event::Zremrangebyscore,
        By::Member => Event::Zremrangebylex,
    };
    db.notify_if(removed > 0, event, key);
    reply.integer(removed as i64);
    Ok(())
}
