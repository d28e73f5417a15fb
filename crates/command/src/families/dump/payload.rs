//! DUMP and RESTORE.

use std::time::Duration;

use kvorum_keyspace::rdb::{
    self, DumpError, Footprint, Input, Output, Version, check_trailer, stated_version, with_trailer,
};
use kvorum_keyspace::types::bloom::BloomFilter;
use kvorum_keyspace::types::count_min::CountMinSketch;
use kvorum_keyspace::types::cuckoo::CuckooFilter;
use kvorum_keyspace::types::list::List;
use kvorum_keyspace::types::vector_set::VectorSet;
use kvorum_keyspace::{AnyValue, Collection, Entry, Event, HashSecret, MemberHasher, ValueType};
use kvorum_protocol::{REPLY_BYTES_MAX, Reply};
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};
use kvorum_runtime::feature::Formerly;

use crate::errors::WireError;
use crate::families::time_series::unlink_unreachable;
use crate::parse::{Argv, integer_argument};
use crate::spec::{
    Db, DbMut, Expiry, Precision, Size, Sizing, UNBOUNDED, WorstCase, check_scratch, commands, reply_or_error,
};

commands! { [Keyspace]
    "dump"     2 [Readonly]      key(1, Read) tips(Varies) long_read(dump);
    "restore" -4 [Write DenyOom] acl(Dangerous) key(1, Replace) long_write(285, restore) by_keys(restore_worst_case)
        whole_value(Restored) pads(restore_padding) is(ReplacesKey);
}

/// What a payload may expand to, as `Input` counts it. § Replicas must agree on it.
const EXPANDED_BYTES_MAX: u64 = 2 << 30;
/// Serializing a byte of memory, or restoring a byte of a payload, takes about as long as copying this many.
const DUMP_WORK_PER_BYTE: usize = 8;
const RESTORE_WORK_PER_BYTE: usize = 64;
/// Linking a vector into a graph compares it with about this many others.
const LINKING_WORK_PER_BYTE: usize = 1024;
/// The same for a byte of a time series, in memory or in a payload.
const SERIES_WORK_PER_BYTE: usize = 1024;
/// What a vector's links take, in the graph and in the payload, for each of the set's `M`.
const LINK_BYTES: usize = 32;
/// Buffer space for a payload's trailer, and for the lengths that pass its limit.
const SPARE_BYTES: usize = 256;
/// So much of a payload is looked at before it is logged.
const MEASURED_BYTES_MAX: usize = 256 << 10;
/// A longer payload is walked only off the worker.
const WALKED_BYTES_MAX: usize = 2 << 20;
/// Derived from `Footprint`, which counts more than this for each element of a list, set, sorted set, hash or stream.
const RESTORED_ELEMENT_BYTES_MIN: u64 = 4;

#[derive(Debug, Default)]
struct Options {
    replaces: bool,
    is_ttl_absolute: bool,
    idle_seconds: Option<u64>,
    frequency: Option<u8>,
}

/// What the meaning of a payload depends on.
#[derive(Debug, Clone, Copy)]
struct Reading {
    hasher: MemberHasher,
    due_at: Timestamp,
    offset: ClockOffset,
    has_level_2_streams: bool,
}

fn dump(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let entry = db.peek(key);
    let value = if entry.is_some_and(|entry| entry.is_string()) {
        db.string(key)?.map(|string| AnyValue::String(string.into_shared()))
    } else {
        db.collection(key)?.map(AnyValue::Collection)
    };
    let Some((entry, value)) = entry.zip(value) else {
        reply.null();
        return Ok(());
    };
    let (likely_bytes, work_bytes) = dumped_bytes(entry);
    let offset = db.time().offset;
    db.compute(work_bytes.saturating_mul(DUMP_WORK_PER_BYTE), reply, move |reply| {
        reply_or_error(reply, |reply| {
            let payload = seal(&value, offset, likely_bytes, reply)?;
            reply.bulk_made(payload);
            Ok(())
        });
    });
    Ok(())
}

fn restore(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let ttl = args.word()?;
    let payload = args.word()?;
    let Moment { clock: now, offset } = db.moment();
    let options = Options::parse(args)?;
    if !options.replaces && db.entry(key).is_some() {
        return Err(DumpError::KeyExists.into());
    }
    let expiry = match integer_argument(ttl)? {
        ..0 => return Err(DumpError::Ttl.into()),
        0 => Expiry::Never,
        ms if options.is_ttl_absolute => Expiry::At(offset.to_group(Timestamp(ms))),
        ms => Expiry::At(now.saturating_add(Duration::from_millis(ms.unsigned_abs()))),
    };
    if stated_version(payload).is_some_and(Version::is_later) || rdb::is_module_payload(payload) {
        db.refuse_formerly(Formerly::NoLaterPayloads)?;
    }
    if let Some(level) = rdb::payload_level(payload) {
        db.require_level(level)?;
    }
    let has_level_2_streams = db.formerly(Formerly::PlainStreams);
    let hasher = Collection::from(db.empty::<List>()).hasher();
    let due_at = db.due_at();
    let mut value = db.compute(restore_work_bytes(payload), || {
        open(payload, Reading { hasher, due_at, offset, has_level_2_streams })
    })?;
    unlink_unreachable(&mut value, key, db);
    if db.recreate(key, value, expiry) {
        db.notify(Event::Restore, key);
    }
    if (options.idle_seconds.is_some() || options.frequency.is_some())
        && let Some(entry) = db.entry(key)
    {
        entry.mark().restore(now, options.idle_seconds.unwrap_or(0), options.frequency);
    }
    reply.ok();
    Ok(())
}

fn restore_padding(mut args: Argv<'_>) -> Option<usize> {
    let payload = args.nth(1)?;
    (restored_bytes_min(payload) as usize).checked_sub(payload.len())
}

/// What the start of a payload takes once its strings are decompressed. Nothing is decoded or checked.
fn restored_bytes_min(payload: &[u8]) -> u64 {
    rdb::expanded_bytes(&payload[..payload.len().min(MEASURED_BYTES_MAX)])
}

/// The value of a payload, unless it is a string or damaged.
pub(crate) fn restored_collection(payload: &[u8], hasher: MemberHasher) -> Option<Collection> {
    match open(payload, Reading { hasher, due_at: Timestamp(0), offset: ClockOffset::NONE, has_level_2_streams: false })
        .ok()?
    {
        AnyValue::Collection(collection) => Some(collection),
        AnyValue::String(_) => None,
    }
}

/// A byte of a time series can hold four samples, each of which is coded anew. Its start shows whether it is long.
fn restore_work_bytes(payload: &[u8]) -> usize {
    let series_bytes = if rdb::is_series_payload(payload) { restored_bytes_min(payload) as usize } else { 0 };
    payload.len().saturating_mul(RESTORE_WORK_PER_BYTE).max(series_bytes.saturating_mul(SERIES_WORK_PER_BYTE))
}

fn restore_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let payload = args.nth(1)?;
    let Footprint { stored_bytes, working_bytes } = match sizing.precision {
        Precision::Quick if payload.len() > WALKED_BYTES_MAX => Footprint { stored_bytes: UNBOUNDED, working_bytes: 0 },
        Precision::Quick => Footprint::of_outline(payload),
        Precision::Exact { bytes_max } => {
            let version = check_trailer(payload).ok()?.1;
            let hasher = MemberHasher::new(HashSecret([0; 4]));
            let measured = Footprint::measure(payload, version.nearest_known(), bytes_max, hasher);
            measured.unwrap_or_else(|| Footprint::of_outline(payload))
        }
    };
    sizing.replace(key, Size { bytes: stored_bytes, len: stored_bytes / RESTORED_ELEMENT_BYTES_MIN });
    Some(WorstCase::keeping(stored_bytes).and_working(working_bytes))
}

impl Options {
    fn parse(mut args: Argv<'_>) -> Result<Self, WireError> {
        let mut options = Self::default();
        while let Some(keyword) = args.keyword() {
            match keyword.as_bytes() {
                b"replace" => options.replaces = true,
                b"absttl" => options.is_ttl_absolute = true,
                b"idletime" if options.frequency.is_none() => {
                    options.idle_seconds = Some(args.integer()?.try_into().map_err(|_| DumpError::IdleTime)?);
                }
                b"freq" if options.idle_seconds.is_none() => {
                    options.frequency = Some(args.integer()?.try_into().map_err(|_| DumpError::Frequency)?);
                }
                _ => return Err(WireError::Syntax),
            }
        }
        Ok(options)
    }
}

/// The likely size of the payload, and that of a plain value that takes as long to write. The payload of a filter or
/// sketch also holds the pages that are not stored.
fn dumped_bytes(entry: Entry<'_>) -> (usize, usize) {
    if let Some(set) = entry.collection().filter(|set| set.value_type() == ValueType::VectorSet).map(VectorSet::from) {
        // Its payload also holds a graph, which has to be made, and the matrix of its projection.
        let bytes = entry.memory_bytes();
        let matrix_bytes = set.settings().weight_count() * size_of::<f32>();
        let graph_bytes = set.len() * set.settings().m.min(set.len()) * LINK_BYTES;
        return (bytes + graph_bytes + matrix_bytes, bytes * set.len().min(LINKING_WORK_PER_BYTE) + matrix_bytes);
    }
    let bytes = match entry.collection() {
        Some(value) if value.value_type() == ValueType::Bloom => BloomFilter::from(value).bitmap_bytes(),
        Some(value) if value.value_type() == ValueType::Cuckoo => CuckooFilter::from(value).header().table_bytes(),
        Some(value) if value.value_type() == ValueType::CountMin => {
            CountMinSketch::from(value).dimensions().counter_bytes()
        }
        Some(value) if value.value_type() == ValueType::TimeSeries => {
            return (entry.memory_bytes(), entry.memory_bytes() * (SERIES_WORK_PER_BYTE / DUMP_WORK_PER_BYTE));
        }
        Some(_) | None => entry.memory_bytes(),
    };
    (bytes, bytes)
}

/// The buffer's memory is reserved before it is filled, so a payload that outgrows the buffer is begun again in a
/// larger one.
fn seal(value: &AnyValue, offset: ClockOffset, likely_bytes: usize, reply: &mut Reply) -> Result<Vec<u8>, WireError> {
    let mut bytes_max = (likely_bytes + likely_bytes / 8 + SPARE_BYTES).min(REPLY_BYTES_MAX);
    loop {
        check_scratch(reply, bytes_max)?;
        let mut output = Output::new(bytes_max);
        output.offset = offset;
        output.bytes.reserve(bytes_max + SPARE_BYTES);
        match rdb::append_value(None, value.clone(), &mut output) {
            Some(()) => return Ok(with_trailer(output.bytes, output.version)),
            None if bytes_max == REPLY_BYTES_MAX => return Err(WireError::ReplyTooLarge),
            None => bytes_max = (2 * bytes_max).min(REPLY_BYTES_MAX),
        }
    }
}

/// The payload's value, without the hash fields that are due at `due_at`.
fn open(
    payload: &[u8],
    Reading { hasher, due_at, offset, has_level_2_streams }: Reading,
) -> Result<AnyValue, DumpError> {
    let (body, version) = check_trailer(payload)?;
    let mut input = Input::new(body, EXPANDED_BYTES_MAX);
    input.has_level_2_streams = has_level_2_streams;
    input.offset = offset;
    let kind = input.byte()?;
    if version.is_later() && version.unread_type(kind).is_some() {
        return Err(DumpError::Format);
    }
    let mut value = rdb::read_value(kind, version.nearest_known(), &mut input, hasher)?;
    if !input.is_empty() {
        return Err(DumpError::Format);
    }
    if let AnyValue::Collection(collection) = &mut value {
        collection.remove_due(due_at);
    }
    Ok(value)
}
