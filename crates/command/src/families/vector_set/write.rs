//! Adding, changing and removing elements. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::vector_set::{
    DIMENSIONS_MAX, Label, M_DEFAULT, M_RANGE, Projection, Quantization, Settings, StoredVector, VectorSet,
};
use kvorum_protocol::Reply;

use super::input::{EFFORTS, parse_values, project, projection_bytes, within};
use crate::errors::{VectorSetError, WireError};
use crate::parse::Argv;
use crate::spec::{DbMut, commands};

commands! { []
    "vadd"    -5 [Write DenyOom] key(1, Edit) long_write(580, vadd) by_request(2, 3);
    "vrem"     3 [Write]         key(1, Shrink) write(581, vrem) by_request(0, 0);
    "vsetattr" 4 [Write DenyOom Fast] key(1, Edit) write(582, vsetattr) by_request(1, 2);
}

/// The words of VADD behind the key.
#[derive(Debug)]
struct Addition<'a> {
    reduced: Option<usize>,
    vector: Given<'a>,
    name: &'a [u8],
    attributes: Option<&'a [u8]>,
    quantization: Quantization,
    m: usize,
}

#[derive(Debug)]
enum Given<'a> {
    Values(Vec<f32>),
    /// Our own form, for a set that exists. An import sends a large set this way, because quantizing a vector again
    /// would change it.
    Stored(&'a [u8]),
}

fn vadd(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let addition = Addition::parse(args)?;
    let existing = db.get::<VectorSet>(key)?.map(|set| (set.settings(), set.projection()));
    let (settings, vector) = match &addition.vector {
        Given::Stored(bytes) => {
            let (settings, _) = existing.filter(|_| addition.reduced.is_none()).ok_or(VectorSetError::Vector)?;
            (settings, (bytes.len() == settings.vector_bytes()).then(|| bytes.to_vec()).ok_or(VectorSetError::Vector)?)
        }
        Given::Values(values) => {
            let settings = addition.settings(values.len(), existing.as_ref().map(|(settings, _)| *settings))?;
            let projection = existing.map_or_else(|| Projection::usual(settings), |(_, projection)| projection);
            let vector = settings.quantize(match addition.reduced {
                Some(_) => db.compute(projection_bytes(settings), || project(values, settings, &projection))?,
                None => values.clone(),
            });
            // Redis stores such a vector, and a write that it has made cannot be refused.
            if StoredVector(&vector).norm().is_nan() && !db.is_from_redis() {
                return Err(VectorSetError::NotFinite.into());
            }
            (settings, vector)
        }
    };
    let is_new = db.update(key, |set: &mut VectorSet| {
        if set.is_empty() {
            set.create(settings);
        }
        Ok(set.put(addition.name, StoredVector(&vector), addition.attributes))
    })?;
    db.notify(Event::Silent, key);
    reply.boolean(is_new);
    Ok(())
}

fn vrem(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let is_last = db.get::<VectorSet>(key)?.is_some_and(|set| set.len() == 1 && set.number_of(name).is_some());
    // As in Redis, no `del` is published for the emptied set.
    let existed = if is_last { db.remove(key) } else { db.update(key, |set: &mut VectorSet| Ok(set.remove(name)))? };
    db.notify_if(existed, Event::Silent, key);
    reply.boolean(existed);
    Ok(())
}

fn vsetattr(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let label = Label { name: args.word()?, attributes: args.word()? };
    let exists = db.update(key, |set: &mut VectorSet| Ok(set.set_attributes(label)))?;
    db.notify_if(exists, Event::Silent, key);
    reply.boolean(exists);
    Ok(())
}

impl<'a> Addition<'a> {
    fn parse(mut args: Argv<'a>) -> Result<Self, WireError> {
        let reduced = option(&mut args, b"reduce").map(|word| within(word, 1..=DIMENSIONS_MAX));
        let reduced = reduced.map(|dimensions| dimensions.ok_or(VectorSetError::Vector)).transpose()?;
        let vector = match option(&mut args, b"stored") {
            Some(bytes) => Given::Stored(bytes),
            None => Given::Values(parse_values(&mut args)?),
        };
        if matches!(&vector, Given::Values(values) if reduced > Some(values.len())) {
            return Err(VectorSetError::Vector.into());
        }
        let name = args.next().ok_or(WireError::WrongArity("VADD"))?;
        let mut attributes = None;
        let mut quantization = Quantization::Int8;
        let mut m = M_DEFAULT;
        while let Some(keyword) = args.keyword() {
            match (keyword.as_bytes(), args.len()) {
                (b"noquant", _) => quantization = Quantization::Float32,
                (b"q8", _) => quantization = Quantization::Int8,
                (b"bin", _) => quantization = Quantization::Binary,
                (b"setattr", 1..) => attributes = args.next(),
                (b"m", 1..) => m = within(args.word()?, M_RANGE).ok_or(VectorSetError::Invalid("M"))?,
                // These two say how Redis links the element while its client waits. Here no write waits for that.
                (b"cas", _) => (),
                (b"ef", 1..) => _ = within(args.word()?, EFFORTS).ok_or(VectorSetError::Invalid("EF"))?,
                _ => return Err(VectorSetError::Invalid("option after element").into()),
            }
        }
        Ok(Self { reduced, vector, name, attributes, quantization, m })
    }

    /// The settings of the set that gets `count` values. As in Redis, each VADD must repeat those of an existing set.
    fn settings(&self, count: usize, existing: Option<Settings>) -> Result<Settings, VectorSetError> {
        let (dimensions, input_dimensions) = self.reduced.map_or((count, 0), |reduced| (reduced, count));
        let asked = Settings { quantization: self.quantization, m: self.m, dimensions, input_dimensions };
        let Some(existing) = existing else {
            return asked.is_within_limits().then_some(asked).ok_or(VectorSetError::ProjectionSize);
        };
        let compared = if existing.input_dimensions == 0 { Some(count) } else { self.reduced };
        if asked.quantization != existing.quantization {
            Err(VectorSetError::Mismatch("quantization"))
        } else if asked.m != existing.m {
            Err(VectorSetError::Mismatch("M value"))
        } else if compared != Some(existing.dimensions) {
            Err(VectorSetError::Dimensions { got: count, expected: existing.dimensions })
        } else if existing.input_dimensions == 0 && self.reduced.is_some() {
            Err(VectorSetError::NoProjection)
        } else {
            Ok(existing)
        }
    }
}

/// Takes the next two words if the first is `keyword`, and returns the second.
fn option<'a>(args: &mut Argv<'a>, keyword: &[u8]) -> Option<&'a [u8]> {
    if args.clone().next()?.eq_ignore_ascii_case(keyword) { args.nth(1) } else { None }
}
