//! PFADD, PFCOUNT and PFMERGE. Hot path.

use std::collections::HashSet;

use kvorum_keyspace::{Event, Value};
use kvorum_protocol::Reply;
use smallvec::SmallVec;

use crate::errors::WireError;
use crate::families::hyperloglog::estimate::Histogram;
use crate::families::hyperloglog::registers::{Observation, Registers};
use crate::families::hyperloglog::sketch::{
    self, HEADER_BYTES, Layout, SPARSE_BYTES_MAX, STALE_AT, STALE_BIT, Sketch, WORK_BYTES,
};
use crate::families::hyperloglog::worst_case::{add_worst_case, merge_worst_case};
use crate::families::hyperloglog::{dense, sparse};
use crate::parse::Argv;
use crate::spec::{Db, DbMut, Expiry, commands, reply_or_error};

commands! { [HyperLogLog]
    "pfadd" -2 [Write DenyOom Fast] key(1, Grow) write(260, pfadd) by_keys(add_worst_case) touches(Pieces(1));
    "pfcount" -2 [Readonly] keys(1, -1, 1, Read) long_read(pfcount) is(PausedAsWrite);
    "pfmerge" -2 [Write DenyOom] key(1, Merge) keys(2, -1, 1, Read) long_write(261, pfmerge) by_keys(merge_worst_case);
}

/// PFADD edits the sketch for each of so many elements. With more elements it is quicker to decode the sketch once.
/// § The two ways can cut a sparse run differently, so the choice depends on nothing but the request and the sketch.
const EDITS_MAX: usize = 32;
/// Hashing an element takes about as long as copying this many bytes, beside the element's own.
const ELEMENT_WORK_BYTES: usize = 32;

fn pfadd(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let elements = args;
    let bytes = elements.clone().map(|element| element.len() + ELEMENT_WORK_BYTES).sum();
    let is_changed = if elements.len() <= EDITS_MAX {
        let seen: SmallVec<_, 4> = db.compute(bytes, || elements.map(Observation::of).collect());
        add_each(key, &seen, db)?
    } else {
        add_all(key, elements.map(Observation::of), bytes, db)?
    };
    db.notify_if(is_changed, Event::Pfadd, key);
    reply.integer(is_changed.into());
    Ok(())
}

/// Says whether the key has changed.
fn add_each(key: &[u8], seen: &[Observation], db: &mut DbMut<'_, '_>) -> Result<bool, WireError> {
    let string = db.string(key)?;
    let sketch = Sketch::or_empty(string.as_ref())?;
    if sketch.layout == Layout::Dense {
        let flags = sketch.header[STALE_AT];
        // A shared string would have to be copied before it is edited.
        drop(string);
        return add_to_dense(key, seen, flags, db);
    }
    if seen.iter().all(|seen| seen.value <= sparse::VALUE_MAX) {
        let mut edited = [&sketch.header, sketch.body].concat();
        let mut is_changed = string.is_none();
        for seen in seen {
            is_changed |= sparse::raise(&mut edited, HEADER_BYTES, *seen)?;
        }
        if !is_changed {
            return Ok(false);
        }
        if edited.len() <= SPARSE_BYTES_MAX {
            return store_changed(key, edited, db).map(|()| true);
        }
    }
    add_all(key, seen.iter().copied(), 0, db)
}

fn add_to_dense(key: &[u8], seen: &[Observation], flags: u8, db: &mut DbMut<'_, '_>) -> Result<bool, WireError> {
    let mut is_changed = false;
    for seen in seen {
        let edit = db.string(key)?.and_then(|string| dense::raised(&string.as_slice()?[HEADER_BYTES..], *seen));
        if let Some((offset, bytes)) = edit {
            db.edit_string(key, HEADER_BYTES + offset, &bytes)?;
            is_changed = true;
        }
    }
    if is_changed && flags & STALE_BIT == 0 {
        db.edit_string(key, STALE_AT, &[flags | STALE_BIT])?;
    }
    Ok(is_changed)
}

/// Like [`add_each`], by way of decoded registers. Running `seen` is work of `bytes` bytes.
fn add_all(
    key: &[u8],
    seen: impl Iterator<Item = Observation>,
    bytes: usize,
    db: &mut DbMut<'_, '_>,
) -> Result<bool, WireError> {
    let string = db.string(key)?;
    let sketch = Sketch::or_empty(string.as_ref())?;
    let header = sketch.header;
    let layout = sketch.layout;
    let mut registers = sketch.registers()?;
    let is_changed = db.compute(bytes, || seen.filter(|seen| registers.raise(*seen)).count() > 0);
    if is_changed {
        store_changed(key, sketch::encode(header, layout, &registers), db)?;
    }
    Ok(is_changed)
}

fn pfcount(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if args.len() == 1 {
        reply.integer(Sketch::or_empty(db.string(args.word()?)?.as_ref())?.estimate()?);
        return Ok(());
    }
    // A key is taken once, so that repeating it cannot multiply the memory for copies.
    let mut taken = HashSet::new();
    let mut strings = Vec::new();
    let fetched: Result<(), WireError> = args.filter(|key| taken.insert(*key)).try_for_each(|key| {
        strings.extend(db.string(key)?.map(Value::into_shared));
        Ok(())
    });
    db.compute(strings.len().saturating_mul(WORK_BYTES), reply, move |reply| {
        reply_or_error(reply, |reply| {
            let mut union = Registers::new();
            for string in strings {
                Sketch::of(&Value::Shared(string))?.merge_into(&mut union)?;
            }
            // The first key with a fault decides the error.
            fetched?;
            reply.integer(Histogram::of_quads(union.0.as_chunks().0.iter().copied()).estimate());
            Ok(())
        });
    });
    Ok(())
}

fn pfmerge(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let destination = args.clone().word()?;
    let header = Sketch::or_empty(db.string(destination)?.as_ref())?.header;
    let mut union = Registers::new();
    let mut layout = Layout::Sparse;
    for key in args {
        let Some(string) = db.read_string(key, reply)?.map(Value::into_shared).map(Value::Shared) else { continue };
        let sketch = Sketch::of(&string)?;
        if sketch.layout == Layout::Dense {
            layout = Layout::Dense;
        }
        db.compute(WORK_BYTES, || sketch.merge_into(&mut union))?;
    }
    reply.ok();
    store_changed(destination, sketch::encode(header, layout, &union), db)?;
    db.notify(Event::Pfadd, destination);
    Ok(())
}

/// Stores a sketch whose cached estimate no longer holds. The key keeps its expiry.
fn store_changed(key: &[u8], string: Vec<u8>, db: &mut DbMut<'_, '_>) -> Result<(), WireError> {
    db.set_string(key, Value::Slice(&string), Expiry::Keep);
    // The edit also makes OBJECT ENCODING answer `raw`, as in Redis.
    db.edit_string(key, STALE_AT, &[string[STALE_AT] | STALE_BIT])
}
