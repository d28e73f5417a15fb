//! Reading one set. Hot path.

use kvorum_keyspace::types::set::Set;
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::{Db, Sample, Scan, commands, reply_element};

commands! { [Set]
    "scard"        2 [Readonly Fast] key(1, Peek) read(scard);
    "sismember"    3 [Readonly Fast] key(1, Peek) long_read(sismember);
    "smismember"  -3 [Readonly Fast] key(1, Read) long_read(smismember);
    "smembers"     2 [Readonly]      key(1, Read) tips(Unordered) long_read(smembers);
    "srandmember" -2 [Readonly]      key(1, Read) tips(Varies) long_read(srandmember);
    "sscan"       -3 [Readonly]      key(1, Read) tips(Varies) long_read(sscan);
}

/// Answers with all members; a missing set has none.
pub fn reply_members(set: Option<&Set>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.set(set.map_or(0, Set::len));
    set.into_iter().flat_map(Set::iter).try_for_each(|member| reply_element(&member, db, reply))
}

fn scard(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(db.get::<Set>(args.word()?)?.map_or(0, |set| set.len() as i64));
    Ok(())
}

fn sismember(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let set = db.get::<Set>(args.word()?)?;
    for member in args {
        db.work(Set::LOOKUP_BYTES + member.len())?;
        reply.integer(set.as_ref().is_some_and(|set| set.contains(member)).into());
    }
    Ok(())
}

fn smismember(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.array(args.len().saturating_sub(1));
    sismember(args, db, reply)
}

fn smembers(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_members(db.get::<Set>(args.word()?)?.as_ref(), db, reply)
}

fn srandmember(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let sample = Sample::parse(args, None)?;
    let set = db.get::<Set>(key)?;
    sample.reply(set.as_ref().map_or(0, Set::len), db, reply, |rank, db, reply| {
        reply_element(&set.as_ref().and_then(|set| set.at(rank)).expect("the rank is below the length"), db, reply)
    })
}

fn sscan(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let Some((set, scan)) = Scan::begin::<Set>(args, db, reply)? else { return Ok(()) };
    let page = set.scan(scan.cursor, scan.count);
    scan.answer(page, |member| member, db, reply, |member, db, reply| reply_element(&member, db, reply))
}
