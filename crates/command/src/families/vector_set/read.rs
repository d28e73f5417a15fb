//! Reading a set's elements and figures by name or by rank. `similar.rs` has the reads by distance.

use std::ops::Bound;

use kvorum_keyspace::types::vector_set::{Quantization, VectorSet};
use kvorum_protocol::Reply;

use crate::errors::{VectorSetError, WireError};
use crate::parse::{Argv, parse_integer};
use crate::spec::{Db, Sample, commands, reply_element};

commands! { []
    "vcard"        2 [Readonly Fast] key(1, Read) read(vcard);
    "vdim"         2 [Readonly Fast] key(1, Read) read(vdim);
    "vemb"        -3 [Readonly Fast] key(1, Read) long_read(vemb);
    "vgetattr"     3 [Readonly Fast] key(1, Read) long_read(vgetattr);
    "vinfo"        2 [Readonly Fast] key(1, Read) read(vinfo);
    "vismember"    3 [Readonly]      key(1, Read) read(vismember);
    "vrandmember" -2 [Readonly]      key(1, Read) tips(Varies) long_read(vrandmember);
    "vrange"      -4 [Readonly]      key(1, Read) long_read(vrange);
}

/// Printing a number takes about as long as copying this many bytes.
const NUMBER_WORK_BYTES: usize = 128;

/// Writes attributes, or null if they are empty.
pub fn reply_attributes(attributes: &[u8], db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if attributes.is_empty() {
        reply.null();
        return Ok(());
    }
    reply_element(attributes, db, reply)
}

fn vcard(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(db.get::<VectorSet>(args.word()?)?.map_or(0, |set| set.len() as i64));
    Ok(())
}

fn vdim(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(db.get::<VectorSet>(args.word()?)?.ok_or(VectorSetError::NoKey)?.settings().dimensions as i64);
    Ok(())
}

fn vemb(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let is_raw = !args.is_empty();
    if !args.all(|word| word.eq_ignore_ascii_case(b"raw")) {
        return Err(VectorSetError::Invalid("option").into());
    }
    let Some((number, set)) = db.get::<VectorSet>(key)?.and_then(|set| Some((set.number_of(name)?, set))) else {
        reply.null();
        return Ok(());
    };
    let settings = set.settings();
    let vectors = set.vectors();
    let vector = vectors.get(number).expect("every element has a vector");
    if is_raw {
        let range = (settings.quantization == Quantization::Int8).then(|| vector.range());
        reply.array(3 + usize::from(range.is_some()));
        reply.simple(settings.quantization.name());
        reply.bulk(vector.components());
        [vector.norm()].into_iter().chain(range).for_each(|figure| reply.double(figure.into()));
    } else {
        db.work(settings.dimensions * NUMBER_WORK_BYTES)?;
        reply.array(settings.dimensions);
        settings.values(vector).into_iter().for_each(|value| reply.double(value.into()));
    }
    Ok(())
}

fn vgetattr(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let set = db.get::<VectorSet>(args.word()?)?;
    let name = args.word()?;
    let attributes = set.as_ref().and_then(|set| Some(set.label(set.number_of(name)?).attributes));
    reply_attributes(attributes.unwrap_or_default(), db, reply)
}

/// A set has no stored graph and no id, so those two figures are 0.
fn vinfo(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let Some(set) = db.get::<VectorSet>(args.word()?)? else {
        reply.null_array();
        return Ok(());
    };
    let settings = set.settings();
    let figures = [
        ("hnsw-m", settings.m as u64),
        ("vector-dim", settings.dimensions as u64),
        ("projection-input-dim", settings.input_dimensions as u64),
        ("size", set.len() as u64),
        ("max-level", 0),
        ("attributes-count", set.attributed_count()),
        ("vset-uid", 0),
        ("hnsw-max-node-uid", set.vectors().last_number()),
    ];
    reply.map(1 + figures.len());
    reply.simple("quant-type");
    reply.simple(settings.quantization.name());
    for (title, figure) in figures {
        reply.simple(title);
        reply.integer(figure as i64);
    }
    Ok(())
}

fn vismember(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let set = db.get::<VectorSet>(args.word()?)?;
    let name = args.word()?;
    reply.boolean(set.is_some_and(|set| set.number_of(name).is_some()));
    Ok(())
}

fn vrandmember(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    if args.len() > 1 {
        return Err(WireError::WrongArity("VRANDMEMBER"));
    }
    let count = args.clone().next().map(|word| parse_integer(word).ok_or(VectorSetError::Count)).transpose()?;
    // As in Redis, the key is not looked at for a count of 0.
    let set = if count == Some(0) { None } else { db.get::<VectorSet>(key)? };
    Sample::parse(args, None)?.reply(set.as_ref().map_or(0, VectorSet::len), db, reply, |rank, db, reply| {
        set.iter().flat_map(|set| set.names(rank..rank + 1)).try_for_each(|name| reply_element(name, db, reply))
    })
}

fn vrange(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let start = args.word()?;
    let end = args.word()?;
    if args.len() > 1 {
        return Err(WireError::WrongArity("VRANGE"));
    }
    let count = args.next().map_or(Some(-1), parse_integer).ok_or(VectorSetError::Invalid("COUNT value"))?;
    let lower = bound(start).ok_or(VectorSetError::Invalid("start range format"))?;
    let upper = bound(end).ok_or(VectorSetError::Invalid("end range format"))?;
    if start == b"+" || end == b"-" {
        return Err(VectorSetError::RangeEnds.into());
    }
    let Some(set) = db.get::<VectorSet>(key)? else {
        reply.array(0);
        return Ok(());
    };
    let first = match lower {
        Bound::Included(bound) => set.partition_point(|name| name < bound),
        Bound::Excluded(bound) => set.partition_point(|name| name <= bound),
        Bound::Unbounded => 0,
    };
    let behind = match upper {
        Bound::Included(bound) => set.partition_point(|name| name <= bound),
        Bound::Excluded(bound) => set.partition_point(|name| name < bound),
        Bound::Unbounded => set.len(),
    };
    let len = behind.saturating_sub(first).min(usize::try_from(count).unwrap_or(usize::MAX));
    reply.array(len);
    set.names(first..first + len).try_for_each(|name| reply_element(name, db, reply))
}

fn bound(word: &[u8]) -> Option<Bound<&[u8]>> {
    match word {
        b"-" | b"+" => Some(Bound::Unbounded),
        [b'[', name @ ..] if !name.is_empty() => Some(Bound::Included(name)),
        [b'(', name @ ..] if !name.is_empty() => Some(Bound::Excluded(name)),
        _ => None,
    }
}
