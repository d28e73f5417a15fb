//! Creating sketches, and asking for their figures.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::count_min::{CountMinSketch, Dimensions};
use kvorum_protocol::Reply;

use crate::errors::{CountMinError, WireError};
use crate::parse::{Argv, parse_double, parse_integer};
use crate::spec::{Db, DbMut, Size, Sizing, WorstCase, commands};

commands! { [CountMin]
    "cms.initbydim"  4 [Write DenyOom Fast] key(1, Create) write(530, cms_initbydim) by_keys(create_worst_case)
        pads(initbydim_padding);
    "cms.initbyprob" 4 [Write DenyOom Fast] key(1, Create) write(531, cms_initbyprob) by_keys(create_worst_case)
        pads(initbyprob_padding);
    "cms.info"       2 [Readonly Fast]      key(1, Peek) read(cms_info);
}

type ParseFn = fn(Argv<'_>) -> Result<Dimensions, WireError>;

/// A new sketch takes its memory only as items arrive, but one CMS.INCRBY or DUMP can then need nearly all of it.
fn initbydim_padding(args: Argv<'_>) -> Option<usize> {
    parse_sizes(args).ok().map(Dimensions::counter_bytes)
}

fn initbyprob_padding(args: Argv<'_>) -> Option<usize> {
    parse_rates(args).ok().map(Dimensions::counter_bytes)
}

fn cms_initbydim(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    create(parse_sizes, args, db, reply)
}

fn cms_initbyprob(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    create(parse_rates, args, db, reply)
}

fn create(parse: ParseFn, mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    if db.entry(key).is_some() {
        return Err(CountMinError::Exists.into());
    }
    let dimensions = parse(args)?;
    let mut sketch = db.empty::<CountMinSketch>();
    sketch.create(dimensions, 0, &[]);
    db.store(key, sketch, Event::Silent);
    reply.ok();
    Ok(())
}

fn cms_info(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let sketch: CountMinSketch = db.get(args.word()?)?.ok_or(CountMinError::NotFound)?;
    let width = sketch.dimensions().width();
    let depth = sketch.dimensions().depth();
    reply.map(3);
    for (title, figure) in [("width", width.into()), ("depth", depth.into()), ("count", sketch.total().cast_signed())] {
        reply.simple(title);
        reply.integer(figure);
    }
    Ok(())
}

fn create_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    sizing.replace(args.next()?, Size::default());
    Some(WorstCase::default())
}

fn parse_sizes(mut args: Argv<'_>) -> Result<Dimensions, WireError> {
    let size = |word, name| parse_integer(word).filter(|size| *size > 0).ok_or(CountMinError::Invalid(name));
    dimensions_of([size(args.word()?, "width")?.unsigned_abs(), size(args.word()?, "depth")?.unsigned_abs()])
}

/// § Redis computes the depth in single precision. libm's logarithm gives the same bits on every replica.
fn parse_rates(mut args: Argv<'_>) -> Result<Dimensions, WireError> {
    let rate =
        |word, name| parse_double(word).filter(|rate| *rate > 0.0 && *rate < 1.0).ok_or(CountMinError::Invalid(name));
    let error = rate(args.word()?, "overestimation value")?;
    let probability = rate(args.word()?, "prob value")?;
    let depth = libm::log10f(probability as f32) / libm::log10f(0.5);
    dimensions_of([(2.0 / error).ceil() as u64, depth.ceil() as u64])
}

fn dimensions_of([width, depth]: [u64; 2]) -> Result<Dimensions, WireError> {
    if !(1..=i64::MAX.unsigned_abs()).contains(&width.saturating_mul(depth)) {
        return Err(CountMinError::Invalid("init arguments").into());
    }
    Ok(Dimensions::new([width, depth]).ok_or(CountMinError::CannotCreate)?)
}
