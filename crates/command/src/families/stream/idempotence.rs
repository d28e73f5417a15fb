//! Idempotent producers: XADD's options IDMP and IDMPAUTO, XCFGSET and XIDMPRECORD.

use std::borrow::Cow;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::stream::{Idempotence, Receipt, Stream, StreamId};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Timestamp;
use xxhash_rust::xxh3::Xxh3Default;

use crate::errors::{StreamError, WireError};
use crate::families::stream::ids::parse_id;
use crate::families::stream::range::LOOKUP_WORK_BYTES;
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, commands};

commands! { [Stream]
    "xcfgset"    -2 [Write Fast]         key(1, Edit) long_write(356, xcfgset) by_request(1, 1) touches(Pending);
    "xidmprecord" 5 [Write DenyOom Fast] key(1, Edit) write(357, xidmprecord) by_request(3, 2);
}

/// The longest name of a producer or of a request. Every receipt stores both three times.
const NAME_BYTES_MAX: usize = 4096;

/// Who sends an XADD.
#[derive(Debug, Clone, Copy)]
pub struct Producer<'a> {
    pub name: &'a [u8],
    /// `None` for IDMPAUTO.
    request: Option<&'a [u8]>,
}

impl<'a> Producer<'a> {
    /// Takes the arguments of `keyword`, which is IDMP or IDMPAUTO.
    pub fn parse(keyword: Keyword, args: &mut Argv<'a>) -> Result<Self, WireError> {
        let mut take = |option, what| check_name(args.word()?, StreamError::OptionNeedsName { option, what });
        Ok(match keyword.as_bytes() {
            b"idmp" => Self { name: take("IDMP", "producer")?, request: Some(take("IDMP", "idempotent")?) },
            _ => Self { name: take("IDMPAUTO", "producer")?, request: None },
        })
    }

    /// The name that the producer has given to the request, or else a hash of the entry's fields.
    pub fn request_name(self, fields: Argv<'_>, db: &mut DbMut<'_, '_>) -> Cow<'a, [u8]> {
        match self.request {
            Some(name) => name.into(),
            None => {
                db.compute(fields.clone().map(<[u8]>::len).sum(), || hash_fields(fields)).to_le_bytes().to_vec().into()
            }
        }
    }
}

/// If the request has a receipt, counts a duplicate and returns the receipt's id.
pub fn note_repeat(stream: &mut Stream, producer: &[u8], request: &[u8], now: Timestamp) -> Option<StreamId> {
    let id = remembered_id(stream, producer, request, now)?;
    let old = stream.idempotence()?;
    stream.set_idempotence(Idempotence { duplicate_count: old.duplicate_count.wrapping_add(1), ..old });
    Some(id)
}

/// Adds a receipt and counts it.
pub fn record(stream: &mut Stream, receipt: Receipt<'_>) {
    let old = stream.idempotence().unwrap_or_default();
    stream.add_receipt(receipt, &old);
    stream.set_idempotence(Idempotence { added_count: old.added_count.wrapping_add(1), ..old });
}

/// As in Redis, changing a setting drops all receipts.
fn xcfgset(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let old = db.get::<Stream>(key)?.ok_or(WireError::NoSuchKey)?.idempotence();
    if args.is_empty() {
        return Err(StreamError::NoSetting.into());
    }
    let mut seconds = None;
    let mut size = None;
    while let Some(keyword) = args.keyword() {
        let (setting, name, max, unit) = match (keyword.as_bytes(), args.len()) {
            (b"idmp-duration", 1..) => (&mut seconds, "IDMP-DURATION", Idempotence::SECONDS_MAX, "seconds"),
            (b"idmp-maxsize", 1..) => (&mut size, "IDMP-MAXSIZE", Idempotence::RECEIPTS_PER_PRODUCER_MAX, "entries"),
            _ => return Err(WireError::Syntax),
        };
        if setting.is_some() {
            return Err(StreamError::SettingRepeated(name).into());
        }
        let value = u64::try_from(args.integer()?).ok().filter(|value| (1..=max).contains(value));
        *setting = Some(value.ok_or(StreamError::SettingOutOfRange { name, max, unit })?);
    }
    let mut new = old.unwrap_or_default();
    new.seconds = seconds.unwrap_or(new.seconds);
    new.receipts_per_producer = size.unwrap_or(new.receipts_per_producer);
    if old != Some(new) {
        let change = |stream: &mut Stream| {
            stream.clear_receipts();
            stream.set_idempotence(new);
            Ok(())
        };
        db.update_long(key, |stream: &Stream| stream.receipt_count() * LOOKUP_WORK_BYTES, change)?;
        db.notify(Event::Silent, key);
    }
    reply.ok();
    Ok(())
}

fn xidmprecord(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let producer = args.word()?;
    let request = args.word()?;
    let id = parse_id(args.word()?)?;
    check_name(producer, StreamError::EmptyName("producer"))?;
    check_name(request, StreamError::EmptyName("idempotent"))?;
    let now = db.now();
    let is_new = db.update(key, |stream: &mut Stream| match remembered_id(stream, producer, request, now) {
        _ if !stream.exists() => Err(WireError::NoSuchKey),
        _ if stream.entry(id).is_none() => Err(StreamError::NoSuchEntry.into()),
        Some(known) if known == id => Ok(false),
        Some(_) => Err(StreamError::ReceiptForOtherEntry.into()),
        None => {
            stream.expire_receipts(now);
            record(stream, Receipt { producer, request, id });
            Ok(true)
        }
    })?;
    db.notify_if(is_new, Event::Silent, key);
    reply.ok();
    Ok(())
}

fn remembered_id(stream: &Stream, producer: &[u8], request: &[u8], now: Timestamp) -> Option<StreamId> {
    let oldest_id = stream.idempotence()?.oldest_id(now);
    stream.receipt_id(producer, request).filter(|id| *id >= oldest_id)
}

fn check_name(name: &[u8], if_empty: StreamError) -> Result<&[u8], WireError> {
    match name.len() {
        0 => Err(if_empty.into()),
        1..=NAME_BYTES_MAX => Ok(name),
        _ => Err(StreamError::NameTooLong(NAME_BYTES_MAX).into()),
    }
}

/// § Receipts store this hash, so it never changes. It is a sum because the order of the fields must not count.
fn hash_fields(mut fields: Argv<'_>) -> u128 {
    let mut sum = 0_u128;
    while let (Some(name), Some(value)) = (fields.next(), fields.next()) {
        let mut hasher = Xxh3Default::new();
        [&(name.len() as u64).to_le_bytes(), name, value].into_iter().for_each(|bytes| hasher.update(bytes));
        sum = sum.wrapping_add(hasher.digest128());
    }
    sum
}
