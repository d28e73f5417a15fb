//! VSIM and VLINKS: the reads by distance. Hot path.

use kvorum_keyspace::types::vector_set::{StoredVector, VectorSet};
use kvorum_protocol::{Protocol, Reply};

use super::filter::Filter;
use super::graphs::VectorGraphs;
use super::input::{EFFORTS, parse_values, project, projection_bytes, within};
use super::nearest::{Hit, Query};
use super::read::reply_attributes;
use crate::errors::{VectorSetError, WireError};
use crate::parse::{Argv, parse_double};
use crate::spec::{Db, check_scratch, commands, reply_element};

commands! { []
    "vsim"   -4 [Readonly]      key(1, Read) long_read(vsim);
    "vlinks" -3 [Readonly Fast] key(1, Read) long_read(vlinks);
}

const COUNT_DEFAULT: usize = 10;
const EFFORT_DEFAULT: usize = 100;
const DISTANCE_MAX: f32 = 2.0;
/// Parsing a byte of a request takes about as long as copying this many.
const WORK_PER_ARGUMENT_BYTE: usize = 8;
/// The most work that a filter may need for all elements of a set.
const FILTER_WORK_BYTES_MAX: usize = 1 << 38;
/// Derived: the heap of the best hits may have doubled, and a walk of the graph keeps one more such heap.
const HIT_COPIES: usize = 4;

#[derive(Debug)]
struct Options<'a> {
    with_scores: bool,
    with_attributes: bool,
    count: usize,
    distance_max: f32,
    filter: Option<Filter<'a>>,
    effort: usize,
    is_exact: bool,
}

fn vsim(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let Some(set) = db.get::<VectorSet>(key)? else {
        reply.array(0);
        return Ok(());
    };
    let argument_bytes = args.clone().map(<[u8]>::len).sum::<usize>() * WORK_PER_ARGUMENT_BYTE;
    db.work(set.vectors().work_bytes() + projection_bytes(set.settings()) + argument_bytes)?;
    let vector = parse_vector(&mut args, &set)?;
    let options = Options::parse(args)?;
    let Options { with_scores, with_attributes, count, distance_max, .. } = options;
    if let Some(filter) = &options.filter {
        let bytes = Some(filter.work_bytes(&set)).filter(|bytes| *bytes <= FILTER_WORK_BYTES_MAX);
        db.work(bytes.ok_or(VectorSetError::FilterWork)?)?;
    }
    let query = Query { vector: StoredVector(&vector), count, distance_max, filter: options.filter.as_ref() };
    check_scratch(reply, count.max(options.effort).min(set.len()) * HIT_COPIES * size_of::<Hit>())?;
    let hits = if options.is_exact { query.scan(&set) } else { search(key, &set, query, options.effort, db) };
    let extra_count = usize::from(with_scores) + usize::from(with_attributes);
    let is_map = extra_count > 0 && reply.protocol() == Protocol::Resp3;
    if is_map {
        reply.map(hits.len())
    } else {
        reply.array(hits.len() * (1 + extra_count))
    }
    for hit in hits {
        let label = set.label(hit.number);
        reply_element(label.name, db, reply)?;
        if is_map && extra_count > 1 {
            reply.array(extra_count);
        }
        if with_scores {
            reply.double(1.0 - f64::from(hit.distance) / 2.0);
        }
        if with_attributes {
            reply_attributes(label.attributes, db, reply)?;
        }
    }
    Ok(())
}

/// Redis shows its graph. No graph is part of a set here, so this shows the links that an ideal layer 0 would have.
fn vlinks(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let option = args.keyword();
    if !args.is_empty() || option.is_some_and(|option| option.as_bytes() != b"withscores") {
        return Err(WireError::WrongArity("VLINKS"));
    }
    let Some((number, set)) = db.get::<VectorSet>(key)?.and_then(|set| Some((set.number_of(name)?, set))) else {
        reply.null();
        return Ok(());
    };
    let vectors = set.vectors();
    let link_count = 2 * set.settings().m;
    db.work(vectors.work_bytes())?;
    let vector = vectors.get(number).expect("every element has a vector");
    let query = Query { vector, count: link_count + 1, distance_max: DISTANCE_MAX, filter: None };
    let mut hits = search(key, &set, query, EFFORT_DEFAULT, db);
    hits.retain(|hit| hit.number != number);
    hits.truncate(link_count);
    reply.array(1);
    if option.is_some() {
        reply.map(hits.len())
    } else {
        reply.array(hits.len())
    }
    for hit in hits {
        reply_element(set.label(hit.number).name, db, reply)?;
        if option.is_some() {
            reply.double((1.0 - hit.distance / 2.0).into());
        }
    }
    Ok(())
}

/// Walks the replica's graph of the set if there is one, and else scans. The caller has announced the work of a scan,
/// so no bucket is locked while a large set is searched.
fn search(key: &[u8], set: &VectorSet, query: Query<'_>, effort: usize, db: &Db<'_>) -> Vec<Hit> {
    let graphs = db.attached::<VectorGraphs>(key);
    let hits = graphs.and_then(|(graphs, database)| graphs.search((database, key), set, query, effort));
    hits.unwrap_or_else(|| query.scan(set))
}

/// Parses `ELE element` or a vector, and returns it in the set's stored form. As in Redis, a vector that has the set's
/// own dimensions is not projected.
fn parse_vector(args: &mut Argv<'_>, set: &VectorSet) -> Result<Vec<u8>, WireError> {
    let settings = set.settings();
    if args.clone().word()?.eq_ignore_ascii_case(b"ele") {
        let number = args.nth(1).and_then(|name| set.number_of(name)).ok_or(VectorSetError::NoElement)?;
        return Ok(settings.quantize(settings.values(set.vectors().get(number).expect("every element has a vector"))));
    }
    let vector = settings.quantize(match parse_values(args)? {
        values if values.len() == settings.dimensions => values,
        values if settings.input_dimensions > 0 => project(&values, settings, &set.projection())?,
        values => return Err(VectorSetError::Dimensions { got: values.len(), expected: settings.dimensions }.into()),
    });
    if StoredVector(&vector).norm().is_nan() { Err(VectorSetError::NotFinite.into()) } else { Ok(vector) }
}

impl<'a> Options<'a> {
    fn parse(mut args: Argv<'a>) -> Result<Self, WireError> {
        let mut options = Self {
            with_scores: false,
            with_attributes: false,
            count: COUNT_DEFAULT,
            distance_max: DISTANCE_MAX,
            filter: None,
            effort: EFFORT_DEFAULT,
            is_exact: false,
        };
        let number = |word, range, name| within(word, range).ok_or(VectorSetError::Invalid(name));
        while let Some(keyword) = args.keyword() {
            match (keyword.as_bytes(), args.len()) {
                (b"withscores", _) => options.with_scores = true,
                (b"withattribs", _) => options.with_attributes = true,
                (b"count", 1..) => options.count = number(args.word()?, 1..=usize::MAX, "COUNT")?,
                (b"epsilon", 1..) => {
                    let epsilon = parse_double(args.word()?).filter(|epsilon| *epsilon > 0.0);
                    options.distance_max = 2.0 * epsilon.ok_or(VectorSetError::Invalid("EPSILON"))? as f32;
                }
                (b"filter", 1..) => options.filter = Some(Filter::parse(args.word()?)?),
                (b"ef", 1..) => options.effort = number(args.word()?, EFFORTS, "EF")?,
                (b"truth", _) => options.is_exact = true,
                // Redis gives up on a filter after this much effort. Here a search goes on until it has its results.
                (b"filter-ef", 1..) => _ = number(args.word()?, 1..=usize::MAX, "FILTER-EF")?,
                (b"nothread", _) => (),
                _ => return Err(VectorSetError::Syntax.into()),
            }
        }
        Ok(options)
    }
}
