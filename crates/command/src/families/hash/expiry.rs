//! Setting, reading and removing the expiry of a hash's fields. Each command answers with one integer per field.

use std::iter::Take;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::hash::{FIELD_EXPIRY_MAX, Hash};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::{Moment, Timestamp};
use kvorum_runtime::feature::Formerly;

use crate::errors::{HashError, WireError};
use crate::families::hash::read::find;
use crate::parse::{Argv, ExpireUnit, Keyword, parse_integer};
use crate::spec::{Db, DbMut, commands};

// Changing an expiry copies the field's value, so a write is long if it names more than a few fields.
commands! { [Hash]
    "hexpire"      -6 [Write DenyOom Fast] key(1, Edit) counted_write(106, hexpire, 12) by_element();
    "hpexpire"     -6 [Write DenyOom Fast] key(1, Edit) counted_write(107, hpexpire, 12) by_element();
    "hexpireat"    -6 [Write DenyOom Fast] key(1, Edit) counted_write(108, hexpireat, 12) by_element();
    "hpexpireat"   -6 [Write DenyOom Fast] key(1, Edit) counted_write(109, hpexpireat, 12) by_element();
    "hpersist"     -5 [Write Fast]         key(1, Edit) counted_write(110, hpersist, 12) by_element();
    "httl"         -5 [Readonly Fast]      key(1, Read) long_read(httl);
    "hpttl"        -5 [Readonly Fast]      key(1, Read) long_read(hpttl);
    "hexpiretime"  -5 [Readonly Fast]      key(1, Read) long_read(hexpiretime);
    "hpexpiretime" -5 [Readonly Fast]      key(1, Read) long_read(hpexpiretime);
}

const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// When a field's expiry may be replaced by a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    HasNone,
    HasOne,
    IsLater,
    IsEarlier,
}

/// What follows the time in HEXPIRE and its kin.
#[derive(Debug)]
struct ExpireOptions<'a> {
    names: Take<Argv<'a>>,
    condition: Option<Condition>,
    /// The condition is repeated, or stands behind the fields.
    is_reordered: bool,
}

/// Takes `FIELDS count`, and checks that exactly so many words remain.
pub fn take_field_count(args: &mut Argv<'_>) -> Result<usize, WireError> {
    if !args.word()?.eq_ignore_ascii_case(b"fields") {
        return Err(HashError::FieldsMissing.into());
    }
    let count = parse_integer(args.word()?).filter(|count| *count > 0).ok_or(HashError::FieldCountNotPositive)?;
    if count == args.len() as i64 { Ok(args.len()) } else { Err(HashError::FieldCountMismatch.into()) }
}

/// The time at which a field is to expire, which may have passed.
pub fn expire_time(amount: i64, unit: ExpireUnit, now: Moment, command: &'static str) -> Result<Timestamp, WireError> {
    if amount < 0 {
        return Err(HashError::NegativeExpireTime.into());
    }
    unit.absolute(amount, now)
        .filter(|at| now.offset.to_wall(*at) <= FIELD_EXPIRY_MAX)
        .ok_or(WireError::InvalidExpire(command))
}

/// Like `DbMut::update`, for a change that may copy the values of the fields that `args` name. The change
/// returns its event, if it has changed anything.
pub fn update_fields(
    mut args: Argv<'_>,
    db: &mut DbMut<'_, '_>,
    change: impl FnOnce(&mut Hash, Argv<'_>) -> Result<Option<Event>, WireError>,
) -> Result<(), WireError> {
    let key = args.word()?;
    let count = args.len();
    if let Some(event) = db.update_long(key, |hash: &Hash| hash.work_bytes(count), |hash| change(hash, args))? {
        db.notify(event, key);
    }
    Ok(())
}

fn hexpire(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    expire(args, db, reply, ExpireUnit::Seconds, "hexpire")
}

fn hpexpire(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    expire(args, db, reply, ExpireUnit::Milliseconds, "hpexpire")
}

fn hexpireat(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    expire(args, db, reply, ExpireUnit::UnixSeconds, "hexpireat")
}

fn hpexpireat(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    expire(args, db, reply, ExpireUnit::UnixMilliseconds, "hpexpireat")
}

fn expire(
    args: Argv<'_>,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
    unit: ExpireUnit,
    command: &'static str,
) -> Result<(), WireError> {
    let now = db.moment();
    let due_at = db.due_at();
    let may_reorder = db.refuse_formerly(Formerly::FixedOptionOrders);
    update_fields(args, db, |hash, mut args| {
        let at = expire_time(args.integer()?, unit, now, command)?;
        let ExpireOptions { names, condition, is_reordered } = ExpireOptions::parse(args)?;
        // § Earlier releases logged such a request too, and then refused it without a change.
        if is_reordered {
            may_reorder?;
        }
        reply.array(names.len());
        hash.allow_expiry();
        let is_allowed = |old| condition.is_none_or(|condition| condition.allows(old, at));
        let mut event = None;
        for name in names {
            reply.integer(match hash.get(name).map(|field| is_allowed(field.expire_at)) {
                None => NO_FIELD,
                Some(false) => UNCHANGED,
                Some(true) if at <= due_at => {
                    hash.remove(name);
                    event = Some(Event::Hdel);
                    DELETED
                }
                Some(true) => {
                    hash.set_expiry(name, Some(at));
                    event = Some(Event::Hexpire);
                    CHANGED
                }
            });
        }
        Ok(event)
    })
}

impl Condition {
    fn allows(self, old: Option<Timestamp>, new: Timestamp) -> bool {
        match self {
            Self::HasNone => old.is_none(),
            Self::HasOne => old.is_some(),
            Self::IsLater => old.is_some_and(|old| new > old),
            Self::IsEarlier => old.is_none_or(|old| new < old),
        }
    }
}

impl<'a> ExpireOptions<'a> {
    /// Takes the condition and the list of fields in any order, as Redis 8.8 does.
    fn parse(mut args: Argv<'a>) -> Result<Self, WireError> {
        let mut names = None;
        let mut condition = None;
        let mut is_reordered = false;
        let mut has_conflict = false;
        while let Some(word) = args.next() {
            let given = match Keyword::new(word).as_bytes() {
                b"nx" => Condition::HasNone,
                b"xx" => Condition::HasOne,
                b"gt" => Condition::IsLater,
                b"lt" => Condition::IsEarlier,
                b"fields" if names.is_some() => return Err(HashError::FieldsRepeated.into()),
                b"fields" => {
                    names = Some(take_names(&mut args)?);
                    continue;
                }
                _ => return Err(HashError::UnknownArgument(WireError::echo(word)).into()),
            };
            is_reordered |= names.is_some() || condition.is_some();
            has_conflict |= condition.replace(given).is_some_and(|earlier| earlier != given);
        }
        let names = names.ok_or(HashError::NoFields)?;
        if has_conflict {
            return Err(HashError::SeveralExpireConditions.into());
        }
        Ok(Self { names, condition, is_reordered })
    }
}

/// Takes a count and so many names.
fn take_names<'a>(args: &mut Argv<'a>) -> Result<Take<Argv<'a>>, WireError> {
    if args.len() < 2 {
        return Err(HashError::ExpireFieldsCutOff.into());
    }
    let count = parse_integer(args.word()?).and_then(|count| i32::try_from(count).ok()).filter(|count| *count > 0);
    let count = count.ok_or(HashError::ExpireFieldCountNotPositive)? as usize;
    let names = args.clone().take(count);
    args.nth(count - 1).ok_or(HashError::TooFewFields)?;
    Ok(names)
}

fn hpersist(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    update_fields(args, db, |hash, mut args| {
        reply.array(take_field_count(&mut args)?);
        let mut is_changed = false;
        for name in args {
            let outcome = hash.get(name).map_or(NO_FIELD, |field| field.expire_at.map_or(NO_EXPIRY, |_| CHANGED));
            reply.integer(outcome);
            is_changed |= outcome == CHANGED;
            hash.set_expiry(name, None);
        }
        Ok(is_changed.then_some(Event::Hpersist))
    })
}

fn httl(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let now = db.time().clock;
    reply_times(args, db, reply, |at| seconds_rounded_up(at.as_ms() - now.as_ms()))
}

fn hpttl(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let now = db.time().clock;
    reply_times(args, db, reply, |at| at.as_ms() - now.as_ms())
}

fn hexpiretime(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let offset = db.time().offset;
    reply_times(args, db, reply, |at| seconds_rounded_up(offset.to_wall(at).as_ms()))
}

fn hpexpiretime(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let offset = db.time().offset;
    reply_times(args, db, reply, |at| offset.to_wall(at).as_ms())
}

fn reply_times(
    mut args: Argv<'_>,
    db: &mut Db<'_>,
    reply: &mut Reply,
    convert: impl Fn(Timestamp) -> i64,
) -> Result<(), WireError> {
    let hash = db.get_with_due::<Hash>(args.word()?)?;
    reply.array(take_field_count(&mut args)?);
    for name in args {
        let field = find(hash.as_ref(), name, db)?;
        reply.integer(field.map_or(NO_FIELD, |field| field.expire_at.map_or(NO_EXPIRY, &convert)));
    }
    Ok(())
}

/// Redis rounds a field's times up, although it rounds a key's to the nearest second.
fn seconds_rounded_up(ms: i64) -> i64 {
    (ms + 999) / 1000
}
