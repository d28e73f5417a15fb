//! Adding places and reading them by name: GEOADD, GEOPOS, GEOHASH and GEODIST.

use kvorum_keyspace::types::zset::SortedSet;
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::families::geo::point::{Point, Unit};
use crate::families::zset::{AddOptions, add_members, reply_per_member};
use crate::parse::{Argv, Keyword};
use crate::spec::{Db, DbMut, Scores, commands};

commands! { [Geo]
    "geoadd" -5 [Write DenyOom] key(1, Edit) write(270, geoadd) by_scores(geoadd_scores);
    "geopos" -2 [Readonly] key(1, Read) long_read(geopos);
    "geohash" -2 [Readonly] key(1, Read) long_read(geohash);
    "geodist" -4 [Readonly] key(1, Read) long_read(geodist);
}

fn geoadd(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let (key, options, places) = parse_geoadd(args)?;
    add_members(key, &places, options, db, reply)
}

fn geoadd_scores(args: Argv<'_>) -> Option<Scores<'_>> {
    parse_geoadd(args).ok().map(|(.., places)| places)
}

fn parse_geoadd(mut args: Argv<'_>) -> Result<(&[u8], AddOptions, Scores<'_>), WireError> {
    let key = args.word()?;
    let mut options = AddOptions::default();
    while let Some(word) = args.clone().next() {
        match Keyword::new(word).as_bytes() {
            b"nx" => options.only_new = true,
            b"xx" => options.only_existing = true,
            b"ch" => options.counts_changed = true,
            _ => break,
        }
        args.next();
    }
    if args.is_empty() || !args.len().is_multiple_of(3) || (options.only_new && options.only_existing) {
        return Err(WireError::Syntax);
    }
    let mut places = Scores::new();
    while !args.is_empty() {
        let score = Point::parse(&mut args)?.score();
        places.push((args.word()?, score));
    }
    Ok((key, options, places))
}

fn geopos(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_per_member(args, db, reply, |score, reply| match score {
        Some(score) => Point::of_score(score).reply(reply),
        None => reply.null_array(),
    })
}

fn geohash(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_per_member(args, db, reply, |score, reply| match score {
        Some(score) => reply.bulk(&Point::of_score(score).geohash()),
        None => reply.null(),
    })
}

fn geodist(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let from = args.word()?;
    let to = args.word()?;
    if args.len() > 1 {
        return Err(WireError::Syntax);
    }
    let unit = args.next().map_or(Ok(Unit::METER), Unit::parse)?;
    let zset = db.get::<SortedSet>(key)?;
    db.work(from.len() + to.len())?;
    let position = |member| Some(Point::of_score(zset.as_ref()?.score(member)?));
    match position(from).zip(position(to)) {
        Some((from, to)) => unit.reply(from.meters_to(to), reply),
        None => reply.null(),
    }
    Ok(())
}
