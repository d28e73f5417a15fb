//! BITFIELD and BITFIELD_RO: several reads and writes of integer fields in one string.

use kvorum_keyspace::{DOUBLING_FACTOR, Event, Value};
use kvorum_protocol::{Args, Reply};

use crate::errors::WireError;
use crate::families::bitmap::field::{Field, Overflow};
use crate::parse::{Argv, Keyword};
use crate::spec::{Access, Db, DbMut, Sizing, WorstCase, commands};

commands! { [Bitmap]
    "bitfield"    -2 [Write DenyOom] key(1, Update) access_by(bitfield_access) edit(33, bitfield)
        by_keys(bitfield_worst_case) touches(PiecePerEdit) pads(bitfield_padding);
    "bitfield_ro" -2 [Readonly Fast] key(1, Read) read(bitfield_ro);
}

#[derive(Debug, Clone, Copy)]
struct Step {
    field: Field,
    /// `None` for a GET.
    change: Option<Change>,
    overflow: Overflow,
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Set(i64),
    Add(i64),
}

fn bitfield(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let steps = parse_steps(args)?;
    let Some(end) = written_end(&steps) else {
        reply_fields(&steps, db.read_string(key, reply)?, reply);
        return Ok(());
    };
    let grows = db.string(key)?.is_none_or(|string| string.len() < end);
    let mut event = grows.then_some(Event::Silent);
    // As in Redis the string grows to hold every written field, even one whose write then fails. This is also the last
    // step that can be refused.
    db.prepare_edits(key, end, written_offsets(&steps))?;
    reply.array(steps.len());
    for Step { field, change, overflow } in steps {
        let old = field.get(db.string(key)?.as_ref());
        let wanted = match change {
            None => {
                reply.integer(old);
                continue;
            }
            // Redis takes a negative number for an unsigned field as a very large one.
            Some(Change::Set(number)) if !field.is_signed() => i128::from(number as u64),
            Some(Change::Set(number)) => i128::from(number),
            Some(Change::Add(increment)) => i128::from(old) + i128::from(increment),
        };
        let Some(new) = field.fit(wanted, overflow) else {
            reply.null();
            continue;
        };
        field.set(key, new, db)?;
        if grows || old != new {
            event = Some(Event::Setbit);
        }
        reply.integer(if matches!(change, Some(Change::Set(_))) { old } else { new });
    }
    if let Some(event) = event {
        db.notify(event, key);
    }
    Ok(())
}

fn bitfield_ro(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let steps = parse_steps(args)?;
    if written_end(&steps).is_some() {
        return Err(WireError::BitfieldReadOnly);
    }
    reply_fields(&steps, db.string(key)?, reply);
    Ok(())
}

fn bitfield_padding(args: Argv<'_>) -> Option<usize> {
    written_offsets(&parse_steps(args).ok()?).max()
}

fn bitfield_access(args: &Args<'_>) -> Access {
    let only_reads = parse_steps(Argv::of_request(args.behind(1))).is_ok_and(|steps| written_end(&steps).is_none());
    if only_reads { Access::Read } else { Access::Update }
}

fn parse_steps(mut args: Argv<'_>) -> Result<Vec<Step>, WireError> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::Wrap;
    while let Some(keyword) = args.keyword() {
        let change: Option<fn(i64) -> Change> = match (keyword.as_bytes(), args.len()) {
            (b"get", 2..) => None,
            (b"set", 3..) => Some(Change::Set),
            (b"incrby", 3..) => Some(Change::Add),
            (b"overflow", _) => {
                overflow = match Keyword::new(args.word()?).as_bytes() {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err(WireError::BitfieldOverflow),
                };
                continue;
            }
            _ => return Err(WireError::Syntax),
        };
        let field = Field::parse(args.word()?, args.word()?)?;
        steps.push(Step { field, change: change.map(|change| args.integer().map(change)).transpose()?, overflow });
    }
    Ok(steps)
}

/// The length of string that the writes need; `None` if every step is a GET.
fn written_end(steps: &[Step]) -> Option<usize> {
    steps.iter().filter(|step| step.change.is_some()).map(|step| step.field.end_byte()).max()
}

/// The first and the last byte of each field that is written.
fn written_offsets(steps: &[Step]) -> impl Iterator<Item = usize> {
    let fields = steps.iter().filter(|step| step.change.is_some()).map(|step| step.field);
    fields.flat_map(|field| [field.first_byte(), field.end_byte() - 1])
}

fn reply_fields(steps: &[Step], string: Option<Value<'_>>, reply: &mut Reply) {
    reply.array(steps.len());
    steps.iter().for_each(|step| reply.integer(step.field.get(string.as_ref())));
}

fn bitfield_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let steps = parse_steps(args).ok()?;
    let mut offsets: Vec<usize> = written_offsets(&steps).collect();
    offsets.sort_unstable();
    let end = offsets.last().map_or(0, |last| *last as u64 + 1);
    Some(
        sizing
            .edit_string(key, end, &offsets, 0)
            .and_working(DOUBLING_FACTOR * (steps.len() * size_of::<Step>()) as u64),
    )
}
