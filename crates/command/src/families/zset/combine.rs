//! ZUNION, ZINTER and ZDIFF, their STORE forms, and ZINTERCARD. `inputs.rs` computes the results.

use std::iter::Take;

use kvorum_keyspace::Event;
use kvorum_protocol::Reply;
use kvorum_runtime::feature::Formerly;

use crate::errors::{SortedSetError, WireError};
use crate::families::zset::inputs::{Aggregate, Inputs, Operation, Sources};
use crate::families::zset::results::{Layout, store_members};
use crate::families::zset::worst_case;
use crate::parse::{Argv, Keyword, count_from, parse_double};
use crate::spec::{Db, DbMut, Sizing, WorstCase, commands};

commands! { [SortedSet]
    "zunion" -3 [Readonly] counted_keys(1, 1, Read, zunion_keys) long_read(zunion);
    "zinter" -3 [Readonly] counted_keys(1, 1, Read, zinter_keys) long_read(zinter);
    "zdiff" -3 [Readonly] counted_keys(1, 1, Read, zdiff_keys) long_read(zdiff);
    "zintercard" -3 [Readonly] counted_keys(1, 1, Read, zintercard_keys) long_read(zintercard);
    "zunionstore" -4 [Write DenyOom] key(1, Replace) counted_keys(2, 1, Read, zunionstore_keys)
        long_write(203, zunionstore) by_keys(zunionstore_worst_case) is(ReplacesKey);
    "zinterstore" -4 [Write DenyOom] key(1, Replace) counted_keys(2, 1, Read, zinterstore_keys)
        long_write(204, zinterstore) by_keys(zinterstore_worst_case) is(ReplacesKey);
    "zdiffstore" -4 [Write DenyOom] key(1, Replace) counted_keys(2, 1, Read, zdiffstore_keys)
        long_write(205, zdiffstore) by_keys(zdiffstore_worst_case) is(ReplacesKey);
}

type Keys<'a> = Take<Argv<'a>>;

#[derive(Debug, Default)]
struct Options {
    /// One for each key, or none.
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    /// § Release 0.2 refuses AGGREGATE COUNT, even if a later AGGREGATE replaces it.
    names_count: bool,
}

/// Takes `numkeys key...`. Each command has a function for this, because the error names the command.
fn input_keys<'a>(args: &mut Argv<'a>, command: &'static str) -> Result<Keys<'a>, WireError> {
    let count = usize::try_from(args.integer()?).ok().filter(|count| *count > 0);
    let count = count.ok_or(SortedSetError::NoInputKeys(command))?;
    let keys = args.clone().take(count);
    args.nth(count - 1).map(|_| keys).ok_or(WireError::Syntax)
}

fn zunion_keys<'a>(args: &mut Argv<'a>) -> Result<Keys<'a>, WireError> {
    input_keys(args, "zunion")
}

fn zinter_keys<'a>(args: &mut Argv<'a>) -> Result<Keys<'a>, WireError> {
    input_keys(args, "zinter")
}

fn zdiff_keys<'a>(args: &mut Argv<'a>) -> Result<Keys<'a>, WireError> {
    input_keys(args, "zdiff")
}

fn zintercard_keys<'a>(args: &mut Argv<'a>) -> Result<Keys<'a>, WireError> {
    input_keys(args, "zintercard")
}

fn zunionstore_keys<'a>(args: &mut Argv<'a>) -> Result<(&'a [u8], Keys<'a>), WireError> {
    Ok((args.word()?, input_keys(args, "zunionstore")?))
}

fn zinterstore_keys<'a>(args: &mut Argv<'a>) -> Result<(&'a [u8], Keys<'a>), WireError> {
    Ok((args.word()?, input_keys(args, "zinterstore")?))
}

fn zdiffstore_keys<'a>(args: &mut Argv<'a>) -> Result<(&'a [u8], Keys<'a>), WireError> {
    Ok((args.word()?, input_keys(args, "zdiffstore")?))
}

fn zunion(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(Operation::Union, zunion_keys(&mut args)?, args, db, reply)
}

fn zinter(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(Operation::Intersection, zinter_keys(&mut args)?, args, db, reply)
}

fn zdiff(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    read(Operation::Difference, zdiff_keys(&mut args)?, args, db, reply)
}

fn zunionstore(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    store(Operation::Union, zunionstore_keys(&mut args)?, args, db, reply)
}

fn zinterstore(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    store(Operation::Intersection, zinterstore_keys(&mut args)?, args, db, reply)
}

fn zdiffstore(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    store(Operation::Difference, zdiffstore_keys(&mut args)?, args, db, reply)
}

fn zintercard(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let keys = zintercard_keys(&mut args)?;
    let sources = Sources::fetch(keys.clone(), |key| db.collection(key))?;
    let mut limit = 0;
    while let Some(option) = args.keyword() {
        if option.as_bytes() != b"limit" {
            return Err(WireError::Syntax);
        }
        limit = count_from(0, args.word()?).ok_or(WireError::LimitNegative)?;
    }
    let inputs = Inputs::new(Operation::Intersection, &sources, keys, &[]);
    db.work(inputs.work_bytes())?;
    let count = inputs.intersection(Aggregate::Sum).take(if limit == 0 { usize::MAX } else { limit }).count();
    reply.integer(count as i64);
    Ok(())
}

fn read(
    operation: Operation,
    keys: Keys<'_>,
    options: Argv<'_>,
    db: &mut Db<'_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let sources = Sources::fetch(keys.clone(), |key| db.collection(key))?;
    let options = Options::parse(options, operation, keys.len(), |option| option.as_bytes() == b"withscores")?;
    let inputs = Inputs::new(operation, &sources, keys, &options.weights);
    db.work(inputs.work_bytes())?;
    let layout = if options.with_scores { Layout::with_scores(reply) } else { Layout::Members };
    layout.reply(inputs.combine(options.aggregate, reply)?.iter().map(|(member, score)| (&**member, *score)), db, reply)
}

fn store(
    operation: Operation,
    (destination, keys): (&[u8], Keys<'_>),
    options: Argv<'_>,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let fetch = |key: &[u8]| db.entry(key).map(|entry| entry.collection().ok_or(WireError::WrongType)).transpose();
    let sources = Sources::fetch(keys.clone(), fetch)?;
    let options = Options::parse(options, operation, keys.len(), |_| false)?;
    if options.names_count {
        db.refuse_formerly(Formerly::NoRedis8Options)?;
    }
    let inputs = Inputs::new(operation, &sources, keys, &options.weights);
    let members = db.compute(inputs.work_bytes(), || inputs.combine(options.aggregate, &mut Reply::discard()))?;
    let scored = members.iter().map(|(member, score)| (&**member, *score));
    let event = match operation {
        Operation::Intersection => Event::Zinterstore,
        Operation::Union => Event::Zunionstore,
        Operation::Difference => Event::Zdiffstore,
    };
    store_members(destination, scored, inputs.work_bytes(), event, db, reply);
    Ok(())
}

impl Options {
    fn parse(
        mut args: Argv<'_>,
        operation: Operation,
        key_count: usize,
        asks_for_scores: fn(Keyword) -> bool,
    ) -> Result<Self, WireError> {
        let mut options = Self::default();
        let combines_scores = operation != Operation::Difference;
        while let Some(option) = args.keyword() {
            match option.as_bytes() {
                b"weights" if combines_scores && args.len() >= key_count => {
                    let weights: Option<_> = args.by_ref().take(key_count).map(parse_double).collect();
                    options.weights = weights.ok_or(SortedSetError::Weight)?;
                }
                b"aggregate" if combines_scores => {
                    options.aggregate = match Keyword::new(args.word()?).as_bytes() {
                        b"sum" => Aggregate::Sum,
                        b"min" => Aggregate::Min,
                        b"max" => Aggregate::Max,
                        b"count" => {
                            options.names_count = true;
                            Aggregate::Count
                        }
                        _ => return Err(WireError::Syntax),
                    };
                }
                _ if asks_for_scores(option) => options.with_scores = true,
                _ => return Err(WireError::Syntax),
            }
        }
        Ok(options)
    }
}

fn zunionstore_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    worst_case::of_operation(Operation::Union, zunionstore_keys(&mut args).ok()?, sizing)
}

fn zinterstore_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    worst_case::of_operation(Operation::Intersection, zinterstore_keys(&mut args).ok()?, sizing)
}

fn zdiffstore_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    worst_case::of_operation(Operation::Difference, zdiffstore_keys(&mut args).ok()?, sizing)
}
