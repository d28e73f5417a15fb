//! Reading the fields and values of a hash. Hot path.

use kvorum_keyspace::Collection;
use kvorum_keyspace::types::hash::{Field, Hash};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::{Db, Sample, Scan, commands, reply_element};

commands! { [Hash]
    "hget"        3 [Readonly Fast] key(1, Read) long_read(hget);
    "hmget"      -3 [Readonly Fast] key(1, Read) long_read(hmget);
    "hexists"     3 [Readonly Fast] key(1, Peek) long_read(hexists);
    "hstrlen"     3 [Readonly Fast] key(1, Peek) long_read(hstrlen);
    "hlen"        2 [Readonly Fast] key(1, Peek) read(hlen);
    "hgetall"     2 [Readonly]      key(1, Read) tips(Unordered) long_read(hgetall);
    "hkeys"       2 [Readonly]      key(1, Read) tips(Unordered) long_read(hkeys);
    "hvals"       2 [Readonly]      key(1, Read) tips(Unordered) long_read(hvals);
    "hrandfield" -2 [Readonly]      key(1, Read) tips(Varies) long_read(hrandfield);
    "hscan"      -3 [Readonly]      key(1, Read) tips(Varies) long_read(hscan);
}

/// Looks a field up, after announcing the work. A field that is due counts as missing.
pub fn find<'a>(hash: Option<&'a Hash>, name: &'a [u8], db: &mut Db<'_>) -> Result<Option<Field<'a>>, WireError> {
    let Some(hash) = hash else { return Ok(None) };
    db.work(hash.lookup_bytes() + name.len())?;
    Ok(hash.get(name).filter(|field| !field.is_due(db.time().stamp)))
}

fn hget(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let hash = db.get_with_due::<Hash>(args.word()?)?;
    for name in args {
        match find(hash.as_ref(), name, db)? {
            Some(field) => reply_element(field.value, db, reply)?,
            None => reply.null(),
        }
    }
    Ok(())
}

fn hmget(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.array(args.len().saturating_sub(1));
    hget(args, db, reply)
}

fn hexists(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let hash = db.get_with_due::<Hash>(args.word()?)?;
    reply.integer(find(hash.as_ref(), args.word()?, db)?.is_some().into());
    Ok(())
}

fn hstrlen(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let hash = db.get_with_due::<Hash>(args.word()?)?;
    reply.integer(find(hash.as_ref(), args.word()?, db)?.map_or(0, |field| field.value.len() as i64));
    Ok(())
}

fn hlen(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let hash = db.get_with_due::<Hash>(args.word()?)?;
    reply.integer(hash.map_or(0, |hash| hash.len() - Collection::from(hash).due_count(db.time().stamp)) as i64);
    Ok(())
}

fn hgetall(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_all(args, db, reply, Reply::map, |field| [field.name, field.value])
}

fn hkeys(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_all(args, db, reply, Reply::array, |field| [field.name])
}

fn hvals(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_all(args, db, reply, Reply::array, |field| [field.value])
}

fn reply_all<const N: usize>(
    mut args: Argv<'_>,
    db: &mut Db<'_>,
    reply: &mut Reply,
    header: fn(&mut Reply, usize),
    words_of: impl Fn(Field<'_>) -> [&[u8]; N],
) -> Result<(), WireError> {
    let hash = db.get::<Hash>(args.word()?)?;
    header(reply, hash.as_ref().map_or(0, Hash::len));
    hash.iter().flat_map(Hash::iter).flat_map(words_of).try_for_each(|word| reply_element(word, db, reply))
}

fn hrandfield(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let sample = Sample::parse(args, Some("withvalues"))?;
    let hash = db.get::<Hash>(key)?;
    sample.reply(hash.as_ref().map_or(0, Hash::len), db, reply, |rank, db, reply| {
        let field = hash.as_ref().and_then(|hash| hash.at(rank)).expect("the rank is below the length");
        reply_element(field.name, db, reply)?;
        if sample.with_values { reply_element(field.value, db, reply) } else { Ok(()) }
    })
}

fn hscan(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let Some((hash, scan)) = Scan::begin::<Hash>(args, db, reply)? else { return Ok(()) };
    let write = |field: Field<'_>, db: &mut Db<'_>, reply: &mut Reply| {
        reply_element(field.name, db, reply)?;
        if scan.with_values { reply_element(field.value, db, reply) } else { Ok(()) }
    };
    scan.answer(hash.scan(scan.cursor, scan.count), |field| field.name, db, reply, write)
}
