//! Reads that are not about a range: the size, scores and ranks of members, random members, and ZSCAN. Hot path.

use kvorum_keyspace::types::zset::SortedSet;
use kvorum_protocol::{Reply, with_double_text};

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::{Db, Sample, Scan, commands, reply_element};

commands! { [SortedSet]
    "zcard" 2 [Readonly Fast] key(1, Peek) read(zcard);
    "zscore" 3 [Readonly Fast] key(1, Read) long_read(zscore);
    "zmscore" -3 [Readonly Fast] key(1, Read) long_read(zmscore);
    "zrank" -3 [Readonly Fast] key(1, Read) long_read(zrank);
    "zrevrank" -3 [Readonly Fast] key(1, Read) long_read(zrevrank);
    "zrandmember" -2 [Readonly] key(1, Read) tips(Varies) long_read(zrandmember);
    "zscan" -3 [Readonly] key(1, Read) tips(Varies) long_read(zscan);
}

/// Answers `key member...` with an array, in which `write` makes one element of each member's score.
pub fn reply_per_member(
    mut args: Argv<'_>,
    db: &mut Db<'_>,
    reply: &mut Reply,
    write: impl Fn(Option<f64>, &mut Reply),
) -> Result<(), WireError> {
    let zset = db.get::<SortedSet>(args.word()?)?;
    db.work(zset.as_ref().map_or(0, |zset| zset.search_work_bytes(args.len())))?;
    reply.array(args.len());
    for member in args {
        db.work(member.len())?;
        write(zset.as_ref().and_then(|zset| zset.score(member)), reply);
    }
    Ok(())
}

fn zcard(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(db.get::<SortedSet>(args.word()?)?.map_or(0, |zset| zset.len() as i64));
    Ok(())
}

fn zscore(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let zset = db.get::<SortedSet>(args.word()?)?;
    let member = args.word()?;
    db.work(member.len())?;
    reply_score(zset.and_then(|zset| zset.score(member)), reply);
    Ok(())
}

fn zmscore(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_per_member(args, db, reply, reply_score)
}

fn reply_score(score: Option<f64>, reply: &mut Reply) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

fn zrank(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_rank(args, "zrank", |rank, _| rank, db, reply)
}

fn zrevrank(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_rank(args, "zrevrank", |rank, len| len - 1 - rank, db, reply)
}

/// `shown` turns the member's rank and the set's length into the rank to answer with.
fn reply_rank(
    mut args: Argv<'_>,
    command: &'static str,
    shown: fn(usize, usize) -> usize,
    db: &mut Db<'_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let key = args.word()?;
    let member = args.word()?;
    let with_score = match args.keyword() {
        None => false,
        Some(_) if !args.is_empty() => return Err(WireError::WrongArity(command)),
        Some(option) if option.as_bytes() == b"withscore" => true,
        Some(_) => return Err(WireError::Syntax),
    };
    let zset = db.get::<SortedSet>(key)?;
    db.work(member.len())?;
    let found = zset.and_then(|zset| zset.rank(member).map(|(rank, score)| (shown(rank, zset.len()) as i64, score)));
    match (found, with_score) {
        (None, false) => reply.null(),
        (None, true) => reply.null_array(),
        (Some((rank, _)), false) => reply.integer(rank),
        (Some((rank, score)), true) => {
            reply.array(2);
            reply.integer(rank);
            reply.double(score);
        }
    }
    Ok(())
}

fn zrandmember(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let sample = Sample::parse(args, Some("withscores"))?;
    let zset = db.get::<SortedSet>(key)?;
    sample.reply(zset.as_ref().map_or(0, SortedSet::len), db, reply, |rank, db, reply| {
        let (member, score) = zset.as_ref().and_then(|zset| zset.get(rank)).expect("the rank is below the length");
        reply_element(member, db, reply)?;
        if sample.with_values {
            reply.double(score);
        }
        Ok(())
    })
}

fn zscan(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let Some((zset, scan)) = Scan::begin::<SortedSet>(args, db, reply)? else { return Ok(()) };
    let write = |(member, score): (&[u8], f64), db: &mut Db<'_>, reply: &mut Reply| {
        reply_element(member, db, reply)?;
        if scan.with_values {
            // A string in RESP3 too.
            with_double_text(score, |text| reply.bulk(text));
        }
        Ok(())
    };
    scan.answer(zset.scan(scan.cursor, scan.count), |(member, _)| member, db, reply, write)
}
