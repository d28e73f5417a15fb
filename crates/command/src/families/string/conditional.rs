//! Compare-and-set and compare-and-delete: SET with IFEQ and its kin, DELIFEQ and DELEX. DIGEST gives the hash that
//! IFDEQ and IFDNE compare.

use bytes::Bytes;
use kvorum_keyspace::{SharedValue, Value};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::feature::Formerly;
use xxhash_rust::xxh3::Xxh3Default;

use crate::errors::{StringError, WireError};
use crate::families::string::options::{Comparison, Form, GET, NX, Options, XX};
use crate::parse::{Argv, Keyword};
use crate::spec::{Access, Db, DbMut, OpCode, commands, reply_value};

commands! { [String]
    "delifeq" 3 [Write Fast]    key(1, Delete) write(35, delifeq) by_request(0, 1);
    "delex"  -2 [Write Fast]    key(1, Shrink) access_by(delex_access) counted_write(351, delex, 1) by_request(0, 1);
    "digest"  2 [Readonly Fast] key(1, Read) long_read(digest);
}

/// The op of a SET with IFEQ, which SET's own op cannot express.
pub const SET_IF_EQUAL: OpCode = OpCode(34);
/// The op of a SET with another comparison.
pub const SET_IF: OpCode = OpCode(350);

const DIGEST_DIGITS: usize = 16;

pub fn set_if(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let value = args.value()?;
    let options = Options::parse(args, Form::Set)?;
    let asks_existence = options.has(NX | XX);
    if asks_existence {
        db.refuse_formerly(Formerly::FixedOptionOrders)?;
    }
    let expiry = options.expiry(db.moment(), "set")?;
    let (comparison, operand) = options.condition.ok_or(WireError::Syntax)?;
    // As in Redis, a key that NX or XX rules out is not compared, and so may have any type.
    let is_ruled_out = asks_existence && db.entry(key).is_some() != options.has(XX);
    let is_met = !is_ruled_out && compare(key, comparison, operand, db)?;
    let value = match value {
        // A value that shared the entry's memory would keep the old one alive beside it, where nothing counts it.
        Value::Shared(shared) if is_met && operand.len() > shared.len() / 8 => {
            Value::Shared(db.compute(shared.len(), || Bytes::copy_from_slice(&shared.to_bytes())).into())
        }
        Value::Shared(_) | Value::Slice(_) => value,
    };
    if options.has(GET) {
        reply_value(db.read_string(key, reply)?.as_ref(), reply);
    } else if is_met {
        reply.ok();
    } else {
        reply.null();
    }
    if is_met {
        db.set(key, value, expiry);
    }
    Ok(())
}

fn delifeq(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let expected = args.word()?;
    reply.integer(i64::from(holds(key, expected, db)? && db.delete(key)));
    Ok(())
}

fn delex_access(args: &Args<'_>) -> Access {
    if args.len() > 2 { Access::Shrink } else { Access::Delete }
}

fn delex(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let is_met = match (args.len(), db.entry(key).map(|entry| entry.is_string())) {
        (0, _) => true,
        (2, None) => false,
        (2, Some(false)) => return Err(StringError::ConditionOnCollection.into()),
        (2, Some(true)) => {
            let comparison = Comparison::of_option(Keyword::new(args.word()?).as_bytes());
            compare(key, comparison.ok_or(StringError::UnknownCondition)?, args.word()?, db)?
        }
        _ => return Err(WireError::WrongArity("delex")),
    };
    reply.integer(i64::from(is_met && db.delete(key)));
    Ok(())
}

fn digest(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    match db.string(args.word()?)?.map(Value::into_shared) {
        Some(value) => db.compute(value.len(), reply, move |reply| reply.bulk(digest_of(&value).as_bytes())),
        None => reply.null(),
    }
    Ok(())
}

/// A missing key is unequal to everything.
fn compare(key: &[u8], comparison: Comparison, operand: &[u8], db: &mut DbMut<'_, '_>) -> Result<bool, WireError> {
    Ok(match comparison {
        Comparison::Equal => holds(key, operand, db)?,
        Comparison::Unequal => !holds(key, operand, db)?,
        Comparison::DigestEqual => has_digest(key, operand, db)?,
        Comparison::DigestUnequal => !has_digest(key, operand, db)?,
    })
}

/// Whether the key exists and its string is `expected`.
fn holds(key: &[u8], mut expected: &[u8], db: &mut DbMut<'_, '_>) -> Result<bool, WireError> {
    match db.string(key)?.filter(|value| value.len() == expected.len()) {
        None => Ok(false),
        Some(Value::Slice(bytes)) => Ok(bytes == expected),
        Some(Value::Shared(value)) => Ok(db.compute(value.len(), || {
            value.slices(0..value.len()).all(|slice| expected.split_off(..slice.len()) == Some(slice))
        })),
    }
}

fn has_digest(key: &[u8], expected: &[u8], db: &mut DbMut<'_, '_>) -> Result<bool, WireError> {
    let Some(value) = db.string(key)?.map(Value::into_shared) else { return Ok(false) };
    if expected.len() != DIGEST_DIGITS {
        return Err(StringError::DigestLength.into());
    }
    Ok(db.compute(value.len(), || digest_of(&value)).as_bytes().eq_ignore_ascii_case(expected))
}

/// § XXH3's 64 bits in hexadecimal. Clients compute the same hash, and logged conditions depend on it.
fn digest_of(value: &SharedValue) -> String {
    let mut hasher = Xxh3Default::new();
    value.slices(0..value.len()).for_each(|slice| hasher.update(slice));
    format!("{:0DIGEST_DIGITS$x}", hasher.digest())
}
