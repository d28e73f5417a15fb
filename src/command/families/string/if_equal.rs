//! Compare-and-set and compare-and-delete: SET with IFEQ, and DELIFEQ.

use bytes::Bytes;

use crate::command::errors::WireError;
use crate::command::families::string::options::{Form, GET, Options};
use crate::command::parse::Argv;
use crate::command::spec::{DbMut, OpCode, commands, reply_value};
use crate::keyspace::Value;
use crate::protocol::Reply;

commands! { [String]
    "delifeq" 3 [Write Fast] key(1, Delete) write(35, delifeq);
}

/// The op of a SET with IFEQ, which SET's own op cannot express.
pub const SET_IF_EQUAL: OpCode = OpCode(34);

pub fn set_if_equal(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let (key, value) = (args.word()?, args.value()?);
    let options = Options::parse(args, Form::Set)?;
    let expiry = options.expiry(db.now(), "set")?;
    let expected = options.if_equal.ok_or(WireError::Syntax)?;
    let is_equal = holds(key, expected, db)?;
    let value = match value {
        // A value that shared the entry's memory would keep the old one alive beside it, where nothing counts it.
        Value::Shared(shared) if is_equal && expected.len() > shared.len() / 8 => {
            Value::Shared(db.compute(shared.len(), || Bytes::copy_from_slice(&shared.to_bytes())).into())
        }
        Value::Shared(_) | Value::Slice(_) => value,
    };
    if options.has(GET) {
        reply_value(db.read_string(key, reply)?.as_ref(), reply);
    } else if is_equal {
        reply.ok();
    } else {
        reply.null();
    }
    if is_equal {
        db.set(key, value, expiry);
    }
    Ok(())
}

fn delifeq(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let (key, expected) = (args.word()?, args.word()?);
    reply.integer(i64::from(holds(key, expected, db)? && db.delete(key)));
    Ok(())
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
